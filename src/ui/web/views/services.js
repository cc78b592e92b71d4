// The home page: current problems with their cause, duration and impact, followed by all services.

import { settings } from '../api.js';
import { since } from '../checks.js';
import { healthyLabel } from '../health.js';
import { choices, filter, list, matching } from '../list.js';
import { ago, count, icon, state, states, tag } from '../parts.js';
import { link } from '../routes.js';
import { h } from '../view.js';

export const title = () => 'Services';
export const live = () => 'internal/ui/overview';
export const isEmpty = ({ Services: all }) => !all.length;
export const rights = () => ({ services: ['service', '', 'read'], nodes: ['node', '', 'read'] });

/** Maximum number of problems shown. The service list below still reflects the rest. */
const MAX_PROBLEMS = 50;
/** Maximum number of failing checks and affected services shown per problem. */
const MAX_CHECKS = 3;
const MAX_AFFECTED = 20;

/** Puts the number of problems in the window title, where it is visible from other tabs. */
export function badge({ data }) {
    const broken = data ? data.Problems.length + data.MoreProblems : 0;
    return broken ? `✕ ${broken}` : '';
}

/** Returns a service's state. It is `partial` rather than `critical` while some instances are healthy. */
function stateOf({ Total, Passing, Warning, Critical, Maintenance }) {
    if (Critical) return Passing + Warning ? 'partial' : 'critical';
    return Warning ? 'warning' : Maintenance ? 'maintenance' : Total ? 'passing' : 'none';
}

/** Returns the services with their states. Sidecar proxies are omitted; a failing one is listed under problems. */
const read = ({ Services: all }) =>
    all.filter(({ Kind }) => Kind !== 'connect-proxy').map(one => ({ ...one, state: stateOf(one.Instances) }));

export function show(page) {
    const { data, query } = page;
    const services = page.once('services', [data], () => read(data));
    const found = matching(services, query.filter ?? '', searchFields);
    const chosen = query.status ? found.filter(one => one.state === query.status) : found;
    const numbers = {};
    for (const { state } of found) numbers[state] = (numbers[state] ?? 0) + 1;
    const kinds = Object.entries(states).map(([name, word]) => [name, word, numbers[name] ?? 0, name]);
    return [
        h('h1.sr-only', {}, 'Services'),
        !page.isLeaderless && clusterStatus(data.Servers),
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
        !chosen.length && h('p.empty', {}, services.length ? 'No service matches the filter.' : nothing()),
    ];
}

const nothing = () =>
    settings.ACLsEnabled
        ? 'No service is registered yet, or your token may not see any.'
        : 'No service is registered yet.';

const searchFields = one => ({
    name: one.Name,
    tag: one.Tags.join('\n'),
    node: one.Nodes.join('\n'),
    address: one.Addresses.join('\n'),
    meta: one.Meta.join('\n'),
});

/** Renders the health of the servers. */
function clusterStatus(servers) {
    if (!servers) return null;
    const { Total: all, Healthy: good, FailureTolerance: more, Leader: leader, LeaderSince: begun } = servers;
    const summary = h('a', { href: link`overview` }, `${good} of ${count(all, 'server')} healthy`);
    if (good === all) {
        return h('p.registry', {}, icon('passing'), ' Cluster: ', summary, `, ${leader} is leader `, since(begun));
    }
    const risk = more < 1 && 'If another server fails, the cluster will lose quorum and writes will fail.';
    return h('p.notice', { role: 'alert' }, icon('critical'), ' The server cluster is degraded: ', summary, '. ', risk);
}

/** Returns configuration faults, each with a remedy. */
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
            isPart ? ' No problems are visible to your token.' : ' No problems found.',
        );
    }
    const more = all.length + unlisted - MAX_PROBLEMS;
    return h(
        'section',
        {},
        h('h2', {}, 'Current problems'),
        h('ul.problems', {}, all.slice(0, MAX_PROBLEMS).map(problem)),
        more > 0 && h('p.affected', {}, `and ${count(more, 'more problem')}; see the services below for their impact`),
    );
}

/** Renders a failing check once for all nodes where it fails, with the services it affects. */
function problem(one) {
    const { Service: service, Name: name, Places: checks, Count: all } = one;
    const isAlone = !service && all === 1;
    const subject = service
        ? h('a.name', { href: link`services/${service}` }, service)
        : isAlone
          ? h('a.name', { href: link`nodes/${checks[0].Node}` }, checks[0].Node)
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
            checks.slice(0, MAX_CHECKS).map(check => outcome(check, one)),
        ),
        all > MAX_CHECKS && h('p.affected', {}, `and ${all - MAX_CHECKS} more`),
        !service && affected(one),
    );
}

/** Renders a check's output on one node, and its duration if that differs from the problem's. */
const outcome = ({ Node: node, CheckID: id, Output: text, Since: begun }, { Service, Count, Since }) =>
    h(
        'div',
        { key: `${node} ${id}` },
        (Service || Count > 1) && [h('a', { href: link`nodes/${node}` }, node), ' '],
        text || 'no output',
        begun && Since && ago(begun) !== ago(Since) && h('span.quiet', {}, ` ${ago(begun)}`),
    );

/** Renders the services affected by a node check. */
function affected({ Status: status, Affects: all, MoreAffected: unlisted = 0 }) {
    if (!all.length) return null;
    const one = ({ Service, Down, Total }) =>
        h('a', { key: Service, href: link`services/${Service}` }, Service, h('span.quiet', {}, ` ${Down} of ${Total}`));
    const more = all.length + unlisted - MAX_AFFECTED;
    return h(
        'p.affected',
        {},
        status === 'critical' ? 'Takes down ' : 'Affects ',
        all.slice(0, MAX_AFFECTED).map(one),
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
            healthyLabel(healthy, instances.Total),
            healthy < instances.Total && one.Since && h('span.quiet', {}, `, ${ago(one.Since)}`),
        ),
        h('span.tags', {}, one.Tags.map(tag)),
        h('span.quiet', {}, nodes.length > 4 ? count(nodes.length, 'node') : nodes.join(', ')),
        reasons.map(({ Node, Text }) => h('p.reason.maintenance', { key: Node }, `${Node}: ${Text || 'maintenance'}`)),
    );
}
