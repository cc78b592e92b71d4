// Actions on instances, nodes and sessions. Each opens a confirmation dialog that describes the consequences.

import { get, path, put } from './api.js';
import { confirm } from './dialog.js';
import { copyable, toast } from './parts.js';
import { h } from './view.js';

const done = (page, text) => (toast(text), page.refresh());

/** Fetches the node name of the agent that serves the UI, or an empty string if the token cannot read it. */
const localNodeName = () =>
    get('agent/self').then(
        self => self.Config.NodeName,
        () => '',
    );

/** Returns whether the node runs an agent, whose anti-entropy sync owns its catalog entries. */
const hasAgent = checks => checks.some(check => check.CheckID === 'serfHealth');
const isAlive = checks => checks.some(check => check.CheckID === 'serfHealth' && check.Status === 'passing');

const reason = { name: 'reason', label: 'Reason', hint: 'Shown in the maintenance check.', autofocus: true };

/** Builds the registration of a critical maintenance check, for a node without an agent. */
const maintenanceCheck = (node, checkId, service, text) => ({
    Node: node.Node,
    Address: node.Address,
    SkipNodeUpdate: true,
    Check: {
        Node: node.Node,
        CheckID: checkId,
        Name: 'Maintenance mode',
        Status: 'critical',
        Notes: text,
        Output: '',
        ServiceID: service,
    },
});

/** Enables or disables maintenance mode for an instance, or for the whole node if `service` is omitted. */
export async function setMaintenance(page, { node, service, checks, enable }) {
    const what = service ? service.ID : node.Node;
    const isLocal = (await localNodeName()) === node.Node;
    if (!isLocal && hasAgent(checks)) return showRemoteCommand(node, service, enable);
    const checkId = service ? `_service_maintenance:${service.ID}` : '_node_maintenance';
    const change = ({ reason = '' }) => {
        if (isLocal) {
            const endpoint = service ? path`agent/service/maintenance/${service.ID}` : 'agent/maintenance';
            return put(endpoint, undefined, { query: { enable: String(enable), reason: reason || undefined } });
        }
        return enable
            ? put('catalog/register', maintenanceCheck(node, checkId, service?.ID, reason))
            : put('catalog/deregister', { Node: node.Node, CheckID: checkId });
    };
    const prompt = enable
        ? {
              title: `Maintenance for ${what}`,
              text: ['It is excluded from DNS and health queries until maintenance ends.'],
              fields: [reason],
              action: 'Begin maintenance',
          }
        : {
              title: `End maintenance of ${what}?`,
              text: ['It receives requests again as soon as its checks pass.'],
              action: 'End maintenance',
          };
    if (await confirm({ ...prompt, act: change }))
        done(page, enable ? `${what} is in maintenance` : `${what} is out of maintenance`);
}

/** Shows the command to run on another node, since only a node's own agent can change its maintenance mode. */
function showRemoteCommand(node, service, enable) {
    const args = [
        'tribune maint',
        enable ? '-enable' : '-disable',
        service && `-service=${service.ID}`,
        enable && '-reason="…"',
    ];
    const text = [
        `Only the agent on ${node.Node} can change this. Run this command on that node:`,
        h('p', {}, copyable(args.filter(Boolean).join(' '))),
    ];
    return confirm({ title: enable ? 'Begin maintenance' : 'End maintenance', text, action: 'Close', act: () => {} });
}

/** Removes an instance from the catalog. */
export async function deregister(page, { node, service, checks }) {
    const isLocal = (await localNodeName()) === node.Node;
    const comesBack = !isLocal && isAlive(checks);
    const text = [
        `${service.ID} on ${node.Node} disappears from DNS and from the catalog.`,
        comesBack &&
            `The agent on ${node.Node} is alive and will register it again within about a minute. To remove it permanently, run this command on that node:`,
        comesBack && h('p', {}, copyable(`tribune services deregister -id=${service.ID}`)),
        isLocal && "If it is defined in this agent's configuration files, the next reload registers it again.",
    ];
    const act = () =>
        isLocal
            ? put(path`agent/service/deregister/${service.ID}`)
            : put('catalog/deregister', { Node: node.Node, ServiceID: service.ID });
    if (await confirm({ title: `Deregister ${service.ID}?`, text, action: 'Deregister', danger: true, act }))
        done(page, `Deregistered ${service.ID}`);
}

/** Removes a node and everything registered on it. */
export async function remove(page, { node, services, checks }) {
    const alive = isAlive(checks);
    const text = [
        services.length
            ? `This also removes its ${services.length === 1 ? 'instance' : `${services.length} instances`}: ${services.join(', ')}.`
            : 'It has no services.',
        alive && 'Its agent is alive and will register everything again within about a minute. Stop the agent first.',
    ];
    const act = async () => {
        if (hasAgent(checks)) await put(path`agent/force-leave/${node.Node}`).catch(() => {});
        await put('catalog/deregister', { Node: node.Node });
    };
    return confirm({ title: `Remove ${node.Node}?`, text, action: 'Remove', danger: true, act });
}

/** Destroys a session, which releases or deletes its keys depending on its behavior. */
export async function destroySession(page, session) {
    const text = [
        session.Behavior === 'delete' ? 'The keys that it holds are deleted.' : 'Its locks are released.',
        'The application that owns the session is not notified and may act as if it still held the locks.',
    ];
    const act = () => put(path`session/destroy/${session.ID}`);
    if (
        await confirm({
            title: `Destroy session ${session.Name || session.ID}?`,
            text,
            action: 'Destroy session',
            danger: true,
            act,
        })
    )
        done(page, 'Session destroyed');
}
