// Cluster peerings: their state, and their imported and exported services.

import { path, put } from '../api.js';
import { confirm, dialog } from '../dialog.js';
import { sorted } from '../health.js';
import { list } from '../list.js';
import { ago, copyable, count, detailList, icon, toast, tag, value } from '../parts.js';
import { link } from '../routes.js';
import { h } from '../view.js';

export const title = () => 'Peers';
export const live = () => 'peerings';
export const isEmpty = data => !data?.length;
export const rights = () => ({ write: ['peering', '', 'write'] });

/** Maps each peering state to a display state and a label. */
const states = {
    ACTIVE: ['passing', 'connected'],
    FAILING: ['critical', 'failing'],
    TERMINATED: ['critical', 'terminated by the peer'],
    ESTABLISHING: ['warning', 'connecting'],
    PENDING: ['none', 'pending'],
    DELETING: ['maintenance', 'deleting'],
};
const stateOf = ({ State }) => (states[State] ?? ['none'])[0];

export function badge({ data }) {
    const broken = (data ?? []).filter(one => stateOf(one) === 'critical').length;
    return broken ? `✕ ${broken}` : '';
}

export function show(page) {
    const { data, params: place, may } = page;
    const heading = h('h1', {}, 'Peers');
    if (!data) return [heading, h('p.empty', {}, 'Cluster peering is not available on these servers.')];
    const peers = sorted(data, stateOf).map(one => ({ ...one, isOpen: one.Name === place.peer }));
    return [
        heading,
        h(
            'p.summary',
            {},
            'Peered clusters can use the services listed for them in the exported-services config entry.',
        ),
        may.write &&
            h(
                'div.tools',
                {},
                h('button', { onclick: () => generateToken(page) }, 'Generate a peering token…'),
                h('button', { onclick: () => establish(page) }, 'Establish a peering…'),
            ),
        list(page, peers, { key: one => one.ID, row: one => row(page, one), name: 'peers', label: 'Peers' }),
        !peers.length && h('p.empty', {}, 'There are no peers.'),
    ];
}

/** Returns the names of the imported and exported services. */
const sharedServices = ({ StreamStatus: stream }) => [stream?.ImportedServices ?? [], stream?.ExportedServices ?? []];

function row(page, one) {
    const { Name: name, State: state, StreamStatus: stream, isOpen } = one;
    const sign = stateOf(one);
    const [imported, exported] = sharedServices(one);
    const lastContact = stream?.LastHeartbeat ?? stream?.LastReceive;
    return [
        h(
            'div.line',
            {},
            h(`span.state.${sign}`, {}, icon(sign), ` ${states[state]?.[1] ?? state.toLowerCase()}`),
            h('a.name', { href: isOpen ? link`peers` : link`peers/${name}`, 'aria-expanded': String(isOpen) }, name),
            h('span', {}, `${count(imported.length, 'service')} imported, ${exported.length} exported`),
            h('span.quiet', {}, lastContact && `last contact ${ago(lastContact)} ago`),
        ),
        isOpen && details(page, one),
    ];
}

function details(page, one) {
    const { Name: name, PeerServerAddresses: addresses, Remote: remote } = one;
    const [imported, exported] = sharedServices(one);
    const names = (name, all) => all.length > 0 && [name, h('span.tags', {}, [...all].sort().map(tag))];
    return [
        detailList([
            names('Imported', imported),
            names('Exported', exported),
            remote?.Datacenter && ['Datacenter', remote.Datacenter],
            addresses?.length > 0 && ['Servers', addresses.map(to => h('div', { key: to }, copyable(to)))],
            ...Object.entries(one.Meta ?? {}).map(([key, text]) => [key, value(text)]),
        ]),
        page.may.write && h('div.buttons', {}, h('button.danger', { onclick: () => remove(page, name) }, 'Remove…')),
    ];
}

const nameField = { name: 'name', label: 'Peer name', required: true, autofocus: true };
const post = (path, body) => put(path, body, { method: 'POST' });

/** Generates a peering token for another cluster. */
async function generateToken(page) {
    const title = 'Generate a peering token';
    const text = [
        'Anyone who has the token can use it once to establish the peering. Share it only with the operators of the other cluster.',
    ];
    const hint = 'Optional. Addresses that the peer dials instead of the servers, for example lb.example.com:8503';
    const fields = [nameField, { name: 'addresses', label: 'External server addresses', hint }];
    let token;
    const act = async ({ name, addresses }) => {
        const ServerExternalAddresses = addresses.split(/[\s,]+/).filter(Boolean);
        const body = { PeerName: name.trim(), ...(ServerExternalAddresses.length && { ServerExternalAddresses }) };
        ({ PeeringToken: token } = await (await post('peering/token', body)).json());
    };
    if (!(await confirm({ title, text, fields, action: 'Generate token', act }))) return;
    page.refresh();
    const command = `tribune peering establish -name ${page.datacenter} -peering-token`;
    const beginning = `${token.slice(0, 24)}…`;
    await dialog('prompt', title, ({ close }) => [
        h('h2', {}, 'Peering token'),
        h(
            'p',
            {},
            'The token is shown only once. Paste it into “Establish a peering” in the other cluster, or run this command there:',
        ),
        h('p', {}, copyable(`${command} ${token}`, `${command} ${beginning}`)),
        h('p', {}, copyable(token, beginning)),
        h('div.buttons', {}, h('button.main', { onclick: () => close() }, 'Done')),
    ]);
}

/** Establishes a peering with a token from another cluster. */
async function establish(page) {
    const fields = [nameField, { name: 'token', label: 'Peering token', required: true, area: true }];
    const act = ({ name, token }) =>
        post('peering/establish', { PeerName: name.trim(), PeeringToken: token.replace(/\s+/g, '') });
    if (await confirm({ title: 'Establish a peering', fields, action: 'Establish', act })) {
        toast('Peering established');
        page.refresh();
    }
}

async function remove(page, name) {
    const text = ['The two clusters will no longer be able to use the services of each other. Cleanup takes a moment.'];
    const act = () => put(path`peering/${name}`, undefined, { method: 'DELETE' });
    if (await confirm({ title: `Remove ${name}?`, text, action: 'Remove', danger: true, act })) {
        page.go(link`peers`);
    }
}
