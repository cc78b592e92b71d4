// A service: its instances and their health, its traffic, and how to reach it.

import { address, path, settings } from '../api.js';
import { deregister, setMaintenance } from '../actions.js';
import { checks, withSince } from '../checks.js';
import { failing, healthy, healthyLabel, sorted, worstState } from '../health.js';
import { filter, list, matching } from '../list.js';
import { copyable, detailList, state, states, tag, value } from '../parts.js';
import { link } from '../routes.js';
import { heading } from '../tabs.js';
import { metricQueries, providerCalls, traffic } from '../traffic.js';
import { h } from '../view.js';

export const title = ({ service }) => service;
export const live = ({ service }) => path`health/service/${service}`;
export const isEmpty = data => !data?.length;
export const more = ({ service }) => ({ since: path`internal/ui/since?service=${service}`, ...metricQueries(service) });
export const after = (responses, { service }) => providerCalls(responses, service);
export const rights = ({ service }) => ({ write: ['service', service, 'write'] });

const stateOf = instance => worstState(instance.Checks);
const nameOf = ({ Node, Service }) => `${Node.Node}/${Service.ID}`;
const addressOf = ({ Node, Service }) => Service.Address || Node.Address;

/** Formats an instance's address as `10.0.0.7:80`, with brackets around an IPv6 address. */
function endpoint(instance) {
    const address = addressOf(instance);
    if (instance.Service.SocketPath) return instance.Service.SocketPath;
    return instance.Service.Port
        ? `${address.includes(':') ? `[${address}]` : address}:${instance.Service.Port}`
        : address;
}

export function badge({ data }) {
    const count = (data ?? []).filter(instance => stateOf(instance) === 'critical').length;
    return count ? `✕ ${count}` : '';
}

export function show(page) {
    const { params, data } = page;
    const { since } = page.more;
    const read = () =>
        sorted(
            data.map(one => ({ ...one, Checks: withSince(one.Checks, since) })),
            stateOf,
            nameOf,
        );
    const instances = page.once('all', [data, since], read);
    if (!instances.length) return missing(params.service);
    const good = healthy(instances.map(stateOf));
    const all = matching(instances, page.query.filter ?? '', searchFields);
    const isOpen = one => ({ ...one, isOpen: params.instance === one.Service.ID && params.node === one.Node.Node });
    return [
        heading(params.service),
        h(
            `p.summary.${good === instances.length ? 'passing' : good ? 'some' : 'critical'}`,
            {},
            healthyLabel(good, instances.length),
        ),
        instances.length > 8 && filter(page, 'Filter by node, address, tag, meta, state'),
        list(page, all.map(isOpen), {
            key: nameOf,
            row: instance => row(page, instance),
            name: 'instances',
            label: 'Instances',
        }),
        !all.length && h('p.empty', {}, 'No instance matches the filter.'),
        traffic(page.more),
        about(page, instances),
    ];
}

const searchFields = instance => ({
    node: instance.Node.Node,
    address: endpoint(instance),
    id: instance.Service.ID,
    tag: instance.Service.Tags?.join('\n') ?? '',
    meta: Object.entries(instance.Service.Meta ?? {})
        .map(pair => pair.join('='))
        .join('\n'),
    state: states[stateOf(instance)],
});

function missing(name) {
    return [
        h('h1', {}, name),
        h('p', {}, 'No instance of this service is registered, or your token may not see it.'),
        h('p', {}, h('a', { href: link`services` }, 'All services')),
    ];
}

function row(page, instance) {
    const { Node: node, Service: service, isOpen } = instance;
    return [
        h(
            'div.line',
            {},
            state(stateOf(instance)),
            h('a.name', { href: link`nodes/${node.Node}` }, node.Node),
            copyable(endpoint(instance)),
            h('span.tags', {}, service.Tags?.map(tag)),
            h(
                'button.plain.opens',
                {
                    'aria-expanded': String(isOpen),
                    'aria-label': `${isOpen ? 'Less' : 'Details'} of ${service.ID} on ${node.Node}`,
                    onclick: () => toggle(page, instance),
                },
                isOpen ? 'Less' : 'Details',
            ),
        ),
        checks(failing(instance.Checks)),
        isOpen && details(page, instance),
    ];
}

/** Expands or collapses an instance and records it in the URL, as Consul's UI does. */
function toggle(page, { Node: node, Service: service, isOpen }) {
    page.params = { service: service.Service, ...(isOpen || { node: node.Node, instance: service.ID }) };
    const { instance } = page.params;
    const address = instance
        ? link`services/${service.Service}/instances/${node.Node}/${instance}`
        : link`services/${service.Service}`;
    history.replaceState(history.state, '', address + location.search);
    page.redraw();
}

function details(page, instance) {
    const { Node: node, Service: service, Checks: all } = instance;
    const inMaintenance = all.some(check => check.CheckID.startsWith('_service_maintenance'));
    const target = { node, service, checks: all };
    return [
        checks(
            sorted(
                all.filter(check => check.Status === 'passing'),
                check => check.Status,
            ),
        ),
        detailList([
            ['ID', copyable(service.ID)],
            ...proxied(service.Proxy),
            ...Object.entries(service.Meta ?? {}).map(([name, text]) => [name, value(text)]),
            ...Object.entries(service.TaggedAddresses ?? {}).map(([name, to]) => [
                name,
                copyable(`${to.Address}:${to.Port}`),
            ]),
        ]),
        page.may.write &&
            h(
                'div.buttons',
                {},
                h(
                    'button',
                    { onclick: () => setMaintenance(page, { ...target, enable: !inMaintenance }) },
                    inMaintenance ? 'End maintenance' : 'Maintenance…',
                ),
                h('button.danger', { onclick: () => deregister(page, target) }, 'Deregister…'),
            ),
    ];
}

/** Returns the detail rows of a proxy: its destination service and upstreams. */
function proxied({ DestinationServiceName: name, Upstreams: upstreams } = {}) {
    if (!name) return [];
    const upstream = ({
        DestinationName: to,
        Datacenter,
        LocalBindAddress: address,
        LocalBindPort,
        LocalBindSocketPath,
    }) =>
        h(
            'div',
            { key: `${to} ${Datacenter}` },
            copyable(LocalBindSocketPath || `${address || '127.0.0.1'}:${LocalBindPort}`),
            ' routes to ',
            h('a', { href: link`services/${to}` }, to),
            Datacenter && ` in ${Datacenter}`,
        );
    return [
        ['Proxy of', h('a', { href: link`services/${name}` }, name)],
        upstreams?.length && ['Upstreams', upstreams.map(upstream)],
    ];
}

/** Renders the service's dashboard link, DNS names and API URL. */
function about(page, instances) {
    const { service } = page.params;
    const templates = settings.DashboardURLTemplates ?? {};
    // Use hasOwn, since a service may be named `constructor`.
    const dashboard = (Object.hasOwn(templates, service) ? templates[service] : undefined)
        ?.replaceAll('{{Service.Name}}', encodeURIComponent(service))
        .replaceAll('{{Datacenter}}', encodeURIComponent(page.datacenter));
    const tags = [...new Set(instances.flatMap(({ Service }) => Service.Tags ?? []))].sort();
    const domain = settings.Domain ?? 'consul';
    const names = [
        `${service}.service.${domain}`,
        ...tags.slice(0, 3).map(name => `${name}.${service}.service.${domain}`),
    ];
    return h(
        'section',
        {},
        h('h2', {}, 'How to connect'),
        detailList([
            dashboard && ['Dashboard', value(dashboard)],
            ['DNS', names.map(name => h('div', { key: name }, copyable(name)))],
            ['HTTP', copyable(`curl ${address(path`health/service/${service}`)}?passing`)],
        ]),
    );
}
