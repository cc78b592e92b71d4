// Details of an intention, and the form that creates or edits it.

import { get, path, put } from '../api.js';
import { confirm, field } from '../dialog.js';
import { attempt } from '../editor.js';
import { sourceOf, effectOf, serviceOptions, serviceInput, permissions, describeIntention } from '../intentions.js';
import { copyable, icon, toast } from '../parts.js';
import { newPermission, editor, read, write } from '../permissions.js';
import { link } from '../routes.js';
import { h } from '../view.js';

const plain = text => {
    try {
        return decodeURIComponent(text);
    } catch {
        return text;
    }
};

/**
 * Returns the source and destination, or nothing for a new intention. Consul's URLs also contain partitions and
 * namespaces.
 */
function names({ source, destination, id }) {
    if (!id) return source && { source, destination };
    const parts = id.split(':').map(plain);
    return parts[0] === 'peer'
        ? { source: `peer:${parts[1]}/${parts[3]}`, destination: parts[6] }
        : { source: parts[2], destination: parts[5] };
}

const exact = ({ source, destination }) => path`connect/intentions/exact?source=${source}&destination=${destination}`;

/** The API treats a slash as a namespace separator, so names with one can be read only from the config entry. */
const isInEntryAlone = ({ source, destination }) =>
    [source, destination].some(name => name?.replace(/^peer:[^/]*\//, '').includes('/'));

/** Extracts one source's intention from a `service-intentions` config entry. */
function inEntry({ Name, Sources }, { source }) {
    const found = Sources.map(({ Name: SourceName, Peer: SourcePeer, ...one }) => ({ ...one, SourceName, SourcePeer }));
    const one = found.find(one => sourceOf(one) === source);
    return one && { ...one, DestinationName: Name };
}

export const title = params => (names(params) ? 'Intention' : 'New intention');
export function live(params) {
    const pair = names(params);
    if (pair && isInEntryAlone(pair)) return path`config/service-intentions/${pair.destination}`;
    // Legacy URLs contain an ID. A new intention needs service names to suggest.
    return pair ? (pair.destination ? exact(pair) : path`connect/intentions/${params.id}`) : 'catalog/services';
}
export const rights = params => ({
    write: ['intention', names(params)?.destination ?? params.service ?? '', 'write'],
});

export function show(page) {
    const pair = names(page.params);
    const isNew = !pair;
    const isInEntry = !isNew && isInEntryAlone(pair);
    const stored = isNew ? null : isInEntry && page.data ? inEntry(page.data, pair) : page.data;
    const above = page.params.service ? link`services/${page.params.service}/intentions` : link`intentions`;
    const heading = [h('nav.crumbs', { 'aria-label': 'Breadcrumb' }, h('a', { href: above }, 'Intentions'))];
    if (!isNew && !stored) return [heading, h('h1', {}, 'No such intention'), h('p', {}, 'It may have been deleted.')];
    heading.push(h('h1', {}, isNew ? 'New intention' : describeIntention(stored)));
    if (stored?.SourcePeer || isInEntry) return [heading, permissions(stored.Permissions), foreign(stored)];
    if (!page.may.write) return [heading, stored && [h('p', {}, stored.Description), permissions(stored.Permissions)]];
    return [heading, managed(stored), form(page, stored, above)];
}

/** Warns that an external tool manages the intention and may overwrite changes. */
function managed(stored) {
    const owner = stored?.Meta?.['external-source'];
    return (
        owner &&
        h(
            'p.notice.warning',
            {},
            icon('warning'),
            ` This intention is managed by ${owner}, which may overwrite your changes.`,
        )
    );
}

/** Explains that the intention can be edited only through its config entry. */
const foreign = ({ DestinationName: name, SourcePeer: peer }) => [
    h(
        'p',
        {},
        peer ? 'The source is in a peered cluster.' : 'A service name contains a slash.',
        ' Edit this intention in its config entry:',
    ),
    h('p', {}, copyable(`tribune config read -kind service-intentions -name ${name}`)),
];

/** Converts a stored intention to a form draft. */
const draftOf = stored => ({
    source: sourceOf(stored),
    destination: stored.DestinationName,
    effect: effectOf(stored),
    permissions: read(stored.Permissions ?? []),
    description: stored.Description ?? '',
});

const effects = { allow: 'Allow', deny: 'Deny', some: 'Use L7 permissions' };

function form(page, stored, above) {
    const { state, query, params } = page;
    const { source = '', destination = params.service ?? '' } = query;
    const draft =
        state.draft ??
        draftOf(stored ?? { SourceName: source, DestinationName: destination, Action: 'allow', Description: '' });
    const change = values => {
        state.base ??= stored;
        state.draft = { ...draft, ...values };
        page.redraw();
    };
    const type = name => event => change({ [name]: event.target.value });
    const submit = async event => {
        event.preventDefault();
        if (!(await attempt(page, () => save(draft, state.base ?? stored)))) return;
        toast('Saved');
        page.go(above);
    };
    const hint = 'The name of a service, or * for all services that no other intention matches.';
    return h(
        'form.grant',
        { onsubmit: submit, autocomplete: 'off' },
        !stored && [
            field({
                ...serviceInput,
                name: 'source',
                label: 'Source service',
                value: draft.source,
                hint,
                oninput: type('source'),
            }),
            field({
                ...serviceInput,
                name: 'destination',
                label: 'Destination service',
                value: draft.destination,
                oninput: type('destination'),
            }),
            serviceOptions(page.data),
        ],
        choice(draft, change),
        draft.effect === 'some' && editor(draft.permissions, all => change({ permissions: all })),
        field({
            name: 'description',
            label: 'Description',
            value: draft.description,
            maxlength: '512',
            oninput: type('description'),
        }),
        state.failure && h('p.notice', { role: 'alert' }, icon('critical'), ' ', state.failure),
        h(
            'div.buttons',
            {},
            h('button.main', {}, stored ? 'Save' : 'Create'),
            stored && h('button.danger', { type: 'button', onclick: () => remove(page, stored, above) }, 'Delete…'),
        ),
    );
}

function choice(draft, change) {
    const choose = effect => () =>
        change({ effect, permissions: draft.permissions.length ? draft.permissions : [newPermission()] });
    const option = ([effect, text]) => {
        const isImpossible = effect === 'some' && draft.destination.trim() === '*';
        return h(
            'label',
            { key: effect },
            h('input', {
                type: 'radio',
                name: 'effect',
                value: effect,
                checked: draft.effect === effect,
                disabled: isImpossible,
                onchange: choose(effect),
            }),
            ` ${text}${isImpossible ? ' (not available for a wildcard destination)' : ''}`,
        );
    };
    return h(
        'fieldset.field.effects',
        {},
        h('legend', {}, `Calls from ${draft.source || 'the source'}`),
        Object.entries(effects).map(option),
    );
}

/** Serializes the fields that are compared to detect a concurrent edit. */
const content = one => one && JSON.stringify([one.Action, one.Permissions, one.Description]);

/** Saves a draft that started from `base`. Without `base`, the intention must not exist yet. */
async function save(draft, base) {
    const pair = { source: draft.source.trim(), destination: draft.destination.trim() };
    const now = await get(exact(pair)).catch(error => {
        if (error.status !== 404) throw error;
        return null;
    });
    if (!base && now) throw new Error(`An intention already exists for these services: ${describeIntention(now)}.`);
    if (content(now) !== content(base))
        throw new Error('Not saved: the intention was modified since you opened it. Reload the page.');
    const effect = draft.effect === 'some' ? { Permissions: write(draft.permissions) } : { Action: draft.effect };
    return put(exact(pair), { SourceType: 'consul', Description: draft.description, ...effect });
}

async function remove(page, stored, above) {
    const text = ['The remaining intentions or the default policy will apply to these calls.'];
    const pair = { source: sourceOf(stored), destination: stored.DestinationName };
    const act = () => put(exact(pair), undefined, { method: 'DELETE' });
    const title = `Delete “${describeIntention(stored)}”?`;
    if (await confirm({ title, text, action: 'Delete', danger: true, act })) {
        toast('Deleted');
        page.go(above);
    }
}
