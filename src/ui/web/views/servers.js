// The servers: Raft leader, failure tolerance, Autopilot settings and snapshot download.

import { request, scope } from '../api.js';
import { download } from '../bytes.js';
import { confirm } from '../dialog.js';
import { attempt } from '../editor.js';
import { list } from '../list.js';
import { ago, clock, copyable, count, detailList, icon, toast, state } from '../parts.js';
import { link } from '../routes.js';
import { h } from '../view.js';

export const title = () => 'Servers';
export const live = () => 'operator/autopilot/state';
export const more = () => ({ autopilot: 'operator/autopilot/configuration' });
export const rights = () => ({ write: ['operator', '', 'write'], snapshot: ['acl', '', 'write'] });

const stateOf = server => (server.Healthy ? 'passing' : 'critical');

export function badge({ data }) {
    return Object.values(data?.Servers ?? {}).every(server => server.Healthy) ? '' : '✕';
}

export function show(page) {
    const { data } = page;
    const servers = Object.values(data.Servers ?? {}).sort((a, b) => (a.Name < b.Name ? -1 : 1));
    const good = servers.filter(server => server.Healthy).length;
    return [
        h('h1', {}, 'Servers'),
        h(
            'p.summary',
            {},
            h('span', {}, `${good} of ${count(servers.length, 'server')} healthy`),
            tolerance(data, servers.length),
        ),
        list(page, servers, { key: server => server.ID, row, name: 'servers', label: 'Servers' }),
        h(
            'div.buttons',
            {},
            page.may.snapshot &&
                h(
                    'button',
                    { onclick: () => save(page), disabled: page.state.busy },
                    page.state.busy ? 'Downloading the snapshot…' : 'Download a snapshot',
                ),
            page.may.write &&
                servers.length > 1 &&
                h('button', { onclick: () => transfer(page, servers) }, 'Transfer leadership…'),
        ),
        page.state.failure && h('p.notice', { role: 'alert' }, icon('critical'), ' ', page.state.failure),
        autopilot(page.more.autopilot),
    ];
}

/** Describes the failure tolerance. */
function tolerance({ FailureTolerance: more }, all) {
    if (more > 0) return h('span', {}, `${count(more, 'more server')} can fail without losing quorum`);
    const what =
        all === 1
            ? 'If it fails, the cluster is unavailable.'
            : 'If another server fails, the cluster will lose quorum.';
    const why = all < 3 ? 'Three servers can tolerate one failure.' : 'Restore the failed servers first.';
    return h('span.state.warning', {}, icon('warning'), ` ${what} ${why}`);
}

function row(server) {
    const role = { leader: 'leader', voter: 'follower' }[server.Status] ?? server.Status;
    return h(
        'div.line',
        {},
        state(stateOf(server)),
        h('a.name', { href: link`nodes/${server.Name}` }, server.Name),
        h('span', {}, role),
        copyable(server.Address),
        h('span.quiet', {}, server.Version),
        h('span.quiet', {}, server.NodeStatus === 'alive' ? contact(server) : server.NodeStatus),
    );
}

const contact = ({ Status, LastContact, StableSince }) =>
    Status === 'leader'
        ? `stable since ${clock(StableSince)}, ${ago(StableSince)}`
        : `last leader contact ${rounded(LastContact)} ago`;

/** Drops the fraction of a Go duration: `19.007029ms` becomes `19ms`. */
const rounded = duration => duration.replace(/\.\d+/g, '');

/** Downloads a snapshot, like `tribune snapshot save`. */
async function save(page) {
    page.state.busy = true;
    page.redraw();
    await attempt(page, async () => {
        const archive = await (await request('snapshot')).blob();
        download(`${scope.datacenter}-${new Date().toISOString().slice(0, 16).replace(/\D/g, '-')}.snap`, archive);
        toast('Snapshot downloaded');
    });
    page.state.busy = false;
    page.redraw();
}

async function transfer(page, servers) {
    const others = servers.filter(server => server.Status !== 'leader' && server.Healthy);
    const choice = h(
        'div.field',
        {},
        h('label', { for: 'next' }, 'Next leader'),
        h(
            'select',
            { id: 'next', name: 'id' },
            h('option', { value: '' }, 'Choose automatically'),
            others.map(({ ID, Name }) => h('option', { key: ID, value: ID }, Name)),
        ),
    );
    const text = ['Writes pause briefly during the transfer. No data is lost.', choice];
    const act = ({ id }) =>
        request('operator/raft/transfer-leader', { method: 'POST', query: { id: id || undefined } });
    if (await confirm({ title: 'Transfer leadership', text, action: 'Transfer', act })) {
        toast('Leadership transferred');
        page.refresh();
    }
}

function autopilot(settings) {
    if (!settings?.LastContactThreshold) return null;
    return [
        h('h2', {}, 'Autopilot'),
        detailList([
            [
                'Dead servers',
                settings.CleanupDeadServers ? 'are removed when a new one joins' : 'must be removed manually',
            ],
            [
                'A server counts as healthy',
                `if it had leader contact within ${settings.LastContactThreshold} and trails by at most ${settings.MaxTrailingLogs} entries`,
            ],
            ['A new server votes', `after being healthy for ${settings.ServerStabilizationTime}`],
        ]),
    ];
}
