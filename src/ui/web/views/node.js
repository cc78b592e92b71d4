// A node: its checks, services and sessions. For a node in a peered cluster, shows the imported data.

import { path, settings } from '../api.js';
import { destroySession, setMaintenance, remove } from '../actions.js';
import { checks, withSince, checkSummaries } from '../checks.js';
import { keyLink } from '../crumbs.js';
import { failing, sorted, worstState } from '../health.js';
import { list } from '../list.js';
import { copyable, count, detailList, icon, state, tag, value } from '../parts.js';
import { link } from '../routes.js';
import { h } from '../view.js';

export const title = ({ node }) => node;
export const live = ({ node, peer }) =>
    peer ? path`internal/ui/node/${node}?peer=${peer}` : path`internal/ui/node/${node}`;
export const isEmpty = data => !data;
export const more = ({ node, peer }) =>
    !peer && {
        sessions: path`session/node/${node}`,
        since: path`internal/ui/since?node=${node}`,
    };
/** Maximum number of sessions whose locks are fetched. */
const MAX_SHOWN = 20;
export const after = ({ sessions }) =>
    Object.fromEntries(
        listed(sessions)
            .slice(0, MAX_SHOWN)
            .map(({ ID }) => [ID, path`internal/ui/keys/?session=${ID}`]),
    );
export const rights = ({ node, peer }) =>
    peer
        ? {}
        : {
              write: ['node', node, 'write'],
              session: ['session', node, 'write'],
              operator: ['operator', '', 'write'],
          };

export function show(page) {
    if (!page.data) return missing(page.params.node);
    const node = { ...page.data, Checks: withSince(page.data.Checks, page.more.since) };
    const own = node.Checks.filter(check => !check.ServiceID);
    const failingChecks = failing(own);
    const passingChecks = own.filter(check => check.Status === 'passing');
    return [
        h('h1', {}, node.Node),
        h(
            'p.summary',
            {},
            state(worstState(own)),
            node.PeerName && h('a', { href: link`peers/${node.PeerName}` }, `cluster ${node.PeerName}`),
            copyable(node.Address),
            node.Meta?.['consul-version'] && `version ${node.Meta['consul-version']}`,
        ),
        checks(failingChecks),
        // Sessions come first when the URL points at them.
        page.params.tab === 'lock-sessions' && sessions(page),
        services(page, node),
        page.params.tab !== 'lock-sessions' && sessions(page),
        passingChecks.length > 0 && [h('h2', {}, 'Passing checks'), checks(passingChecks)],
        about(node),
        page.may.write && actions(page, node),
    ];
}

function missing(name) {
    return [
        h('h1', {}, name),
        h('p', {}, 'There is no such node, or your token may not see it.'),
        h('p', {}, h('a', { href: link`nodes` }, 'All nodes')),
    ];
}

function services(page, node) {
    const of = id => node.Checks.filter(check => check.ServiceID === id);
    // A failing node check affects every service on the node.
    const own = of('');
    const all = sorted(
        node.Services.map(service => ({
            ...service,
            checks: of(service.ID),
            state: worstState([...own, ...of(service.ID)]),
        })),
        service => service.state,
        service => service.ID,
    );
    const row = service =>
        h(
            'div.line',
            {},
            state(service.state, true),
            node.PeerName
                ? h('span.name', {}, service.ID)
                : h(
                      'a.name',
                      { href: link`services/${service.Service}/instances/${node.Node}/${service.ID}` },
                      service.ID,
                  ),
            copyable(`${service.Address || node.Address}:${service.Port}`),
            h('span.tags', {}, service.Tags?.map(tag)),
            checkSummaries(failing(service.checks)),
        );
    return [
        h('h2', {}, count(all.length, 'service')),
        list(page, all, { key: service => service.ID, row, name: 'services', label: 'Services' }),
    ];
}

const listed = response => (Array.isArray(response) ? response : []);

/** Renders the keys that a session has locked. */
function held(locks) {
    const key = ({ Key }) => h('a.tag', { key: Key, href: keyLink(Key) }, Key);
    return h(
        'span.tags',
        {},
        icon('lock'),
        ' ',
        locks.length ? locks.slice(0, MAX_SHOWN).map(key) : h('span.quiet', {}, 'no locks'),
        locks.length > MAX_SHOWN && `and ${locks.length - MAX_SHOWN} more`,
    );
}

function sessions(page) {
    const all = listed(page.more.sessions).map(session => ({ ...session, locks: listed(page.more[session.ID]) }));
    if (!all.length) return null;
    const row = session =>
        h(
            'div.line',
            {},
            h('span.name', {}, session.Name || 'Unnamed'),
            copyable(session.ID),
            h('span.quiet', {}, session.TTL && `TTL ${session.TTL}`),
            h('span.quiet', {}, session.Behavior === 'delete' ? 'deletes its keys' : 'releases its keys'),
            held(session.locks),
            page.may.session && h('button', { onclick: () => destroySession(page, session) }, 'Destroy…'),
        );
    return [
        h('h2', {}, count(all.length, 'session')),
        list(page, all, { key: session => session.ID, row, name: 'sessions', label: 'Sessions' }),
    ];
}

/** Returns the peer labels that precede the domain in a peered node's DNS name. */
const peerLabels = ({ PeerName: peer }) => (peer ? `${peer}.peer.` : '');

function about(node) {
    const meta = Object.entries(node.Meta ?? {}).filter(([, text]) => text);
    const addresses = Object.entries(node.TaggedAddresses ?? {}).filter(([, address]) => address !== node.Address);
    return h(
        'section',
        {},
        h('h2', {}, 'About'),
        detailList([
            ['DNS', copyable(`${node.Node}.node.${peerLabels(node)}${settings.Domain ?? 'consul'}`)],
            node.ID && ['ID', copyable(node.ID)],
            ...addresses.map(([name, address]) => [name, copyable(address)]),
            ...meta.map(([name, text]) => [name, value(text)]),
        ]),
    );
}

function actions(page, node) {
    const inMaintenance = node.Checks.some(check => check.CheckID === '_node_maintenance');
    const take = async () => {
        const target = { node, services: node.Services.map(service => service.ID), checks: node.Checks };
        if (await remove(page, target)) page.go(link`nodes`);
    };
    return h(
        'div.buttons',
        {},
        h(
            'button',
            { onclick: () => setMaintenance(page, { node, checks: node.Checks, enable: !inMaintenance }) },
            inMaintenance ? 'End maintenance' : 'Maintenance…',
        ),
        h('button.danger', { onclick: take }, 'Remove…'),
    );
}
