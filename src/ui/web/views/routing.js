// The discovery chain of a service: its routers, splitters and resolvers.

import { path, settings } from '../api.js';
import { healthy, healthyLabel, worstState } from '../health.js';
import { copyable, icon } from '../parts.js';
import { conditions } from '../requests.js';
import { link } from '../routes.js';
import { heading } from '../tabs.js';
import { h } from '../view.js';

export const title = ({ service }) => service;
export const live = ({ service }) => path`discovery-chain/${service}`;

/** Maximum number of targets whose instances are counted. */
const MAX_COUNTED_TARGETS = 20;

/** Fetches the instances of local targets. Those in other datacenters or peers are not counted. */
export function more(params, data) {
    const { Datacenter, Targets } = data?.Chain ?? {};
    const own = Object.values(Targets ?? {}).filter(one => one.Datacenter === Datacenter && !one.Peer);
    return Object.fromEntries(own.slice(0, MAX_COUNTED_TARGETS).map(one => [one.ID, instances(one)]));
}

function instances({ Service, Subset }) {
    const { Filter, OnlyPassing } = Subset ?? {};
    const only = [Filter && `filter=${encodeURIComponent(Filter)}`, OnlyPassing && 'passing'].filter(Boolean);
    return path`health/connect/${Service}?` + only.join('&');
}

export function show(page) {
    const { service } = page.params;
    const chain = page.data?.Chain;
    const top = heading(service, '/routing');
    if (!chain) return [top, h('p.empty', {}, 'This service has no discovery chain.')];
    const kinds = new Set(Object.values(chain.Nodes ?? {}).map(({ Type }) => Type));
    const entries = ['router', 'splitter', 'resolver'].filter(kind => kinds.has(kind));
    return [
        top,
        h(
            'p.summary',
            {},
            h('span', {}, `Routing of mesh requests to ${service}`),
            h('span', {}, `protocol ${chain.Protocol}`),
        ),
        h('div.chain', {}, step({ page, chain, left: { steps: MAX_CHAIN_NODES } }, chain.StartNode)),
        chain.Default
            ? h('p.quiet', {}, 'Default routing: no config entries apply.')
            : h(
                  'p.quiet',
                  {},
                  'Defined by these config entries: ',
                  entries.map(kind =>
                      h('div', { key: kind }, copyable(`tribune config read -kind service-${kind} -name ${service}`)),
                  ),
              ),
    ];
}

/** Maximum number of chain nodes rendered, since a node can be reached by many paths. */
const MAX_CHAIN_NODES = 300;

/** Renders a chain node and its successors. */
function step(context, id) {
    const node = context.chain.Nodes?.[id];
    if (!node || context.left.steps-- <= 0) return h('p.quiet', {}, 'and more');
    return { router, splitter, resolver }[node.Type]?.(context, node) ?? null;
}

/** Describes a route's rewrite, timeout and retry settings. */
function changes({ PrefixRewrite, RequestTimeout, NumRetries } = {}) {
    return [
        PrefixRewrite && `prefix rewritten to ${PrefixRewrite}`,
        RequestTimeout && RequestTimeout !== '0s' && `request timeout ${RequestTimeout}`,
        NumRetries && `up to ${NumRetries + 1} attempts`,
    ].filter(Boolean);
}

function router(context, { Routes: routes }) {
    const row = ({ Definition: { Match, Destination }, NextNode }, at) => {
        const all = at ? 'all other requests' : 'all requests';
        return h(
            'li',
            { key: at },
            h(
                'p.way',
                {},
                h('b', {}, conditions(Match?.HTTP).join(', ') || all),
                changes(Destination).map(one => `; ${one}`),
            ),
            step(context, NextNode),
        );
    };
    return h('ol', {}, routes.map(row));
}

function splitter(context, { Splits: splits }) {
    const row = ({ Weight, NextNode }, at) =>
        h('li', { key: at }, h('p.way', {}, h('b', {}, `${Weight} %`), ' of requests'), step(context, NextNode));
    return h('ul', {}, splits.map(row));
}

function resolver(context, { Resolver: { Target, Failover, ConnectTimeout }, LoadBalancer: balancer }) {
    const policy = balancer?.Policy?.replace('_', ' ');
    return [
        target(context, Target),
        h(
            'p.quiet',
            {},
            [policy && `${policy} load balancing`, ConnectTimeout && `connect timeout ${ConnectTimeout}`]
                .filter(Boolean)
                .join(', '),
        ),
        Failover?.Targets?.map(id =>
            h('div.failover', { key: id }, h('p.way', {}, 'failover if none is healthy'), target(context, id)),
        ),
    ];
}

/** Renders a target and its number of healthy instances. */
function target({ page, chain }, id) {
    const { Service, ServiceSubset, Subset, Datacenter, Peer } = chain.Targets[id] ?? { Service: id };
    const found = page.more[id];
    const isHere = Datacenter === chain.Datacenter && !Peer;
    const states = Array.isArray(found) ? found.map(({ Checks }) => worstState(Checks)) : [];
    const good = healthy(states);
    const name = isHere ? h('a.name', { href: link`services/${Service}` }, Service) : h('b', {}, Service);
    return h(
        'p.target',
        {},
        isHere &&
            Array.isArray(found) &&
            icon(good === states.length && good ? 'passing' : good ? 'partial' : 'critical'),
        ' ',
        name,
        ' ',
        ServiceSubset && h('span.tag', { title: Subset?.Filter }, ServiceSubset),
        Peer ? ` in peer ${Peer}` : !isHere && ` in ${Datacenter}`,
        isHere &&
            Array.isArray(found) &&
            ` ${states.length ? healthyLabel(good, states.length) : 'no instance in the mesh'}`,
    );
}
