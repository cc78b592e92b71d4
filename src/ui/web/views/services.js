// The first page: what is broken, why, since when, what it takes down; then all services.

import { settings } from '../api.js';
import { since } from '../checks.js';
import { share } from '../health.js';
import { choices, filter, list, matching } from '../list.js';
import { ago, count, icon, state, states, tag } from '../parts.js';
import { link } from '../routes.js';
import { h } from '../view.js';

export const title = () => 'Services';
export const live = () => 'internal/ui/overview';
export const isEmpty = ({ Services: all }) => !all.length;
export const rights = () => ({ services: ['service', '', 'read'], nodes: ['node', '', 'read'] });

/** Problems that are drawn; what they mean for services stands below in any case. */
const PROBLEMS = 50;
/** Places and services of a problem that are drawn. */
const PLACES = 3;
const AFFECTED = 20;

/** Broken things in the title of the window: it is read while another one is looked at. */
export function sign({ data }) {
    const broken = data ? data.Problems.length + data.MoreProblems : 0;
    return broken ? `✕ ${broken}` : '';
}

/** One critical instance of forty does not make a service red. */
function stateOf({ Total, Passing, Warning, Critical, Maintenance }) {
    if (Critical) return Passing + Warning ? 'partial' : 'critical';
    return Warning ? 'warning' : Maintenance ? 'maintenance' : Total ? 'passing' : 'none';
}

/** The services with their states. The proxy beside a service is a part of it; when one fails, it stands above. */
const read = ({ Services: all }) =>
    all.filter(({ Kind }) => Kind !== 'connect-proxy').map(one => ({ ...one, state: stateOf(one.Instances) }));

export function show(page) {
    const { data, query } = page;
    const services = page.once('services', [data], () => read(data));
    const found = matching(services, query.filter ?? '', searched);
    const chosen = query.status ? found.filter(one => one.state === query.status) : found;
    const numbers = {};
    for (const { state } of found) numbers[state] = (numbers[state] ?? 0) + 1;
    const kinds = Object.entries(states).map(([name, word]) => [name, word, numbers[name] ?? 0, name]);
    return [
        h('h1.unseen', {}, 'Services'),
        !page.isLeaderless && registry(data.Servers),
        faults(data.Servers).map(fault),
        (!page.isLeaderless || data.Problems.length > 0) && problems(data, page.may),
        h('h2', {}, 'Services'),
        h(
            'div.tools',
            {},
            filter(page, 'Filter by name, tag, node, meta, address'),
            choices(page, 'status', [
                ['', 'all', found.length],
                ...kinds.filter(([name, , n]) => n || name === query.status),
            ]),
        ),
        list(page, chosen, { key: one => one.Name, row, name: 'services', label: 'Services' }),
        !chosen.length && h('p.empty', {}, services.length ? 'No service fits the filter.' : nothing()),
    ];
}

const nothing = () =>
    settings.ACLsEnabled
        ? 'No service is registered yet, or your token may not see any.'
        : 'No service is registered yet.';

const searched = one => ({
    name: one.Name,
    tag: one.Tags.join('\n'),
    node: one.Nodes.join('\n'),
    address: one.Addresses.join('\n'),
    meta: one.Meta.join('\n'),
});

/** Whether the registry itself can be trusted. */
function registry(servers) {
    if (!servers) return null;
    const { Total: all, Healthy: good, FailureTolerance: more, Leader: leader, LeaderSince: begun } = servers;
    const words = h('a', { href: link`overview` }, `${good} of ${count(all, 'server')} healthy`);
    if (good === all) {
        return h('p.registry', {}, icon('passing'), ' Registry: ', words, `, ${leader} leads `, since(begun));
    }
    const risk = more < 1 && 'If another server fails, nothing can be written any more.';
    return h('p.notice', { role: 'alert' }, icon('critical'), ' The registry itself is ill: ', words, '. ', risk);
}

/** What somebody has set up so that it cannot work, and what to do. */
const faults = servers => servers?.Faults ?? [];

const fault = ({ Text: text, Remedy: remedy }) =>
    h('p.notice.warning', { key: text }, icon('warning'), ` ${text}: `, remedy);

function problems({ Problems: all, MoreProblems: unlisted, Servers: servers }, { services, nodes }) {
    if (!all.length) {
        if (faults(servers).length) return null;
        const isPart = services === false || nodes === false;
        return h(
            'p.fine',
            {},
            icon('passing'),
            isPart ? ' Nothing that you may see is broken.' : ' Nothing is broken.',
        );
    }
    const more = all.length + unlisted - PROBLEMS;
    return h(
        'section',
        {},
        h('h2', {}, 'Broken now'),
        h('ul.problems', {}, all.slice(0, PROBLEMS).map(problem)),
        more > 0 && h('p.affected', {}, `and ${count(more, 'more problem')}: the services below tell what they mean`),
    );
}

/** A failing check is said once, wherever it fails, with what goes down with it. */
function problem(one) {
    const { Service: service, Name: name, Places: places, Count: all } = one;
    const isAlone = !service && all === 1;
    const subject = service
        ? h('a.name', { href: link`services/${service}` }, service)
        : isAlone
          ? h('a.name', { href: link`nodes/${places[0].Node}` }, places[0].Node)
          : h('b', {}, name);
    const [own] = one.Affects;
    const extent = service ? own && `${own.Down} of ${count(own.Total, 'instance')}` : !isAlone && count(all, 'node');
    return h(
        `li.${one.Status}`,
        { key: `${service} ${name} ${one.Status}` },
        h(
            'div.line',
            {},
            state(one.Status, true),
            subject,
            extent && h('span', {}, extent),
            (service || isAlone) && h('span', {}, name),
            since(one.Since),
        ),
        h(
            'pre',
            {},
            places.slice(0, PLACES).map(place => outcome(place, one)),
        ),
        all > PLACES && h('p.affected', {}, `and ${all - PLACES} more`),
        !service && affected(one),
    );
}

/** What a check says at a place, and since when if that is another time there. */
const outcome = ({ Node: node, CheckID: id, Output: text, Since: begun }, { Service, Count, Since }) =>
    h(
        'div',
        { key: `${node} ${id}` },
        (Service || Count > 1) && [h('a', { href: link`nodes/${node}` }, node), ' '],
        text || 'no output',
        begun && Since && ago(begun) !== ago(Since) && h('span.quiet', {}, ` ${ago(begun)}`),
    );

/** Services that a node takes down. */
function affected({ Status: status, Affects: all, MoreAffected: unlisted = 0 }) {
    if (!all.length) return null;
    const one = ({ Service, Down, Total }) =>
        h('a', { key: Service, href: link`services/${Service}` }, Service, h('span.quiet', {}, ` ${Down} of ${Total}`));
    const more = all.length + unlisted - AFFECTED;
    return h(
        'p.affected',
        {},
        status === 'critical' ? 'Takes down ' : 'Concerns ',
        all.slice(0, AFFECTED).map(one),
        more > 0 && `and ${more} more`,
    );
}

function row(one) {
    const { Instances: instances, Nodes: nodes, Reasons: reasons = [] } = one;
    const healthy = instances.Passing + instances.Warning;
    return h(
        'div.line',
        {},
        state(one.state, true),
        h('a.name', { href: link`services/${one.Name}` }, one.Name),
        h(
            'span',
            {},
            share(healthy, instances.Total),
            healthy < instances.Total && one.Since && h('span.quiet', {}, `, ${ago(one.Since)}`),
        ),
        h('span.tags', {}, one.Tags.map(tag)),
        h('span.quiet', {}, nodes.length > 4 ? count(nodes.length, 'node') : nodes.join(', ')),
        reasons.map(({ Node, Text }) => h('p.reason.maintenance', { key: Node }, `${Node}: ${Text || 'maintenance'}`)),
    );
}
