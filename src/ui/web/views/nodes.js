// The list of nodes, unhealthy ones first.

import { remove } from '../actions.js';
import { checkSummaries } from '../checks.js';
import { checkState, failing, sorted, worstState } from '../health.js';
import { choices, filter, list, matching } from '../list.js';
import { copyable, count, state, states } from '../parts.js';
import { link } from '../routes.js';
import { h } from '../view.js';

export const title = () => 'Nodes';
export const live = () => 'internal/ui/nodes';
export const isEmpty = data => !data?.length;
export const more = () => ({ leader: 'status/leader' });
export const rights = () => ({ write: ['node', '', 'write'] });

/** Returns a node's state, ignoring service checks. */
const stateOf = node => worstState(node.Checks.filter(check => !check.ServiceID));
const nameOf = node => node.Node;
/** Includes the peer, since peered clusters may have nodes with the same name. */
const keyOf = ({ Node: node, PeerName: peer }) => (peer ? `${peer}/${node}` : node);
const linkOf = ({ Node: node, PeerName: peer }) => (peer ? link`peers/${peer}/nodes/${node}` : link`nodes/${node}`);

const searchFields = node => ({
    node: node.Node,
    cluster: node.PeerName ?? '',
    address: node.Address,
    meta: Object.entries(node.Meta ?? {})
        .map(pair => pair.join('='))
        .join('\n'),
    service: node.Services.map(({ Service }) => Service).join('\n'),
    state: states[stateOf(node)],
});

export function show(page) {
    const nodes = sorted(page.data, stateOf, nameOf);
    const found = matching(nodes, page.query.filter ?? '', searchFields);
    const { status } = page.query;
    const chosen = status ? found.filter(node => stateOf(node) === status) : found;
    const kinds = Object.entries(states).map(([name, word]) => [
        name,
        word,
        found.filter(node => stateOf(node) === name).length,
        name,
    ]);
    const leader = typeof page.more.leader === 'string' ? page.more.leader.replace(/:\d+$/, '') : '';
    return [
        h('h1', {}, 'Nodes'),
        h(
            'div.tools',
            {},
            filter(page, 'Filter by name, address, service, meta'),
            choices(page, 'status', [
                ['', 'all', found.length],
                ...kinds.filter(([name, , number]) => number || name === status),
            ]),
        ),
        list(
            page,
            chosen.map(node => ({ ...node, leads: !node.PeerName && node.Address === leader })),
            { key: keyOf, row: node => row(page, node), name: 'nodes', label: 'Nodes' },
        ),
        !chosen.length &&
            h('p.empty', {}, nodes.length ? 'No node matches the filter.' : 'Your token may not see any node.'),
    ];
}

function row(page, node) {
    const wrong = failing(node.Checks.filter(check => !check.ServiceID));
    const isFailing = check => check.ServiceID && ['critical', 'warning'].includes(checkState(check));
    const bad = new Set(node.Checks.filter(isFailing).map(({ ServiceID }) => ServiceID)).size;
    const dead = wrong.some(check => check.CheckID === 'serfHealth' && check.Status === 'critical');
    const target = { node, services: node.Services.map(service => service.ID), checks: node.Checks };
    const take = async () => (await remove(page, target)) && page.refresh();
    return h(
        'div.line',
        {},
        state(stateOf(node), true),
        h('a.name', { href: linkOf(node) }, node.Node, node.leads && h('span.tag', {}, 'leader')),
        node.PeerName && h('span.tag', {}, `cluster ${node.PeerName}`),
        h('span.address', {}, copyable(node.Address)),
        h('span.amount', {}, count(node.Services.length, 'service'), bad > 0 && `, ${bad} failing`),
        h('span.quiet', {}, node.Meta?.['consul-version']),
        dead && !node.PeerName && page.may.write && h('button', { onclick: take }, 'Remove…'),
        checkSummaries(wrong),
    );
}
