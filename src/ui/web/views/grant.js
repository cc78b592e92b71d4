// Details and edit form of a token, policy, role, auth method or binding rule.

import { get, put, scope, token } from '../api.js';
import { kinds } from '../access.js';
import { confirm } from '../dialog.js';
import { attempt } from '../editor.js';
import { copyable, detailList, icon, toast } from '../parts.js';
import { permissionCheckForm } from '../authorize.js';
import { link } from '../routes.js';
import { editor } from '../rules.js';
import { h } from '../view.js';

const kindOf = params => kinds[params.kind];
const isNew = params => params.id === 'create';

export const title = params => (isNew(params) ? `New ${kindOf(params).one}` : kindOf(params).one);
export const live = params => (isNew(params) ? kindOf(params).all : kindOf(params).at(params.id));
/** Fetches the objects that the form can link to. */
export const more = params =>
    Object.fromEntries(
        kindOf(params)
            .fields.filter(field => field.links)
            .map(field => [field.links, kinds[field.links].all]),
    );
export const rights = () => ({ write: ['acl', '', 'write'] });

export function show(page) {
    const { params, data, state } = page;
    const kind = kindOf(params);
    if (!isNew(params) && !data)
        return [h('h1', {}, `No such ${kind.one}`), h('p', {}, h('a', { href: link`acls/${params.kind}` }, kind.many))];
    state.draft ??= isNew(params) ? initialDraft(kind) : structuredClone(data);
    const isFixed = !page.may.write || kind.isFixed?.(state.draft);
    return [
        h('nav.crumbs', { 'aria-label': 'Breadcrumb' }, h('a', { href: link`acls/${params.kind}` }, kind.many)),
        h('h1', {}, isNew(params) ? title(params) : kind.name(data)),
        !isNew(params) && about(page, kind, data),
        form(page, kind, isFixed),
        params.kind === 'tokens' &&
            data.SecretID &&
            data.SecretID !== '<hidden>' &&
            permissionCheckForm(page, data.SecretID),
    ];
}

/** Returns the initial draft of a new object, with the first option of each select field. */
const initialDraft = ({ fields }) =>
    Object.fromEntries(fields.filter(({ options }) => options).map(({ name, options }) => [name, options[0]]));

function about(page, kind, data) {
    const { SecretID: secret } = data;
    const isShown = secret && secret !== '<hidden>';
    const isOwn = isShown && secret === token.get();
    const reveal = () => ((page.state.secret = true), page.redraw());
    return [
        h('p.summary', {}, kind.summary(data).filter(Boolean).join(', ')),
        kind.id !== 'Name' &&
            detailList([
                [kind.id === 'AccessorID' ? 'Accessor ID' : 'ID', copyable(data[kind.id])],
                isShown && ['Secret', page.state.secret ? copyable(secret) : h('button', { onclick: reveal }, 'Show')],
                isOwn && ['', 'You are logged in with this token.'],
            ]),
    ];
}

function form(page, kind, isFixed) {
    const { state, params } = page;
    const submit = async event => {
        event.preventDefault();
        const saved = await attempt(page, () => save(page, kind));
        if (!saved) return;
        toast('Saved');
        state.draft = undefined;
        if (isNew(params)) page.go(link`acls/${params.kind}/${saved[kind.id]}`, true);
        else page.refresh();
    };
    const fields = kind.fields.filter(field => isNew(params) || field.name in state.draft || !field.first);
    return h(
        'form.grant',
        { onsubmit: submit, autocomplete: 'off' },
        fields.map(field => input(page, field, isFixed || (field.first && !isNew(params)))),
        state.failure && h('p.notice', { role: 'alert' }, icon('critical'), ' ', state.failure),
        !isFixed &&
            h(
                'div.buttons',
                {},
                h('button.main', {}, isNew(params) ? 'Create' : 'Save'),
                !isNew(params) &&
                    params.kind === 'tokens' &&
                    h('button', { type: 'button', onclick: () => clone(page, kind) }, 'Clone'),
                !isNew(params) && h('button.danger', { type: 'button', onclick: () => remove(page, kind) }, 'Delete…'),
            ),
    );
}

/** Saves the draft, unless the object was modified since it was read. */
async function save(page, kind) {
    const { draft, texts = {} } = page.state;
    const body = { ...draft };
    for (const field of kind.fields) {
        if (field.json) body[field.name] = JSON.parse(texts[field.name] ?? JSON.stringify(body[field.name] ?? {}));
        else if (field.write && field.name in texts)
            body[field.name] = field.write(texts[field.name], scope.datacenter);
    }
    if (isNew(page.params)) return (await put(kind.make, body)).json();
    const now = await get(kind.at(page.params.id));
    if (now.ModifyIndex !== draft.ModifyIndex)
        throw new Error('It was modified since you opened it. Copy your changes and reload the page.');
    return (await put(kind.at(page.params.id), body)).json();
}

function input(page, field, disabled) {
    const { draft } = page.state;
    const texts = (page.state.texts ??= {});
    const id = `field-${field.name}`;
    const change = value => ((draft[field.name] = value), page.redraw());
    const attributes = {
        id,
        disabled,
        required: field.required && !disabled,
        spellcheck: 'false',
        'aria-describedby': field.hint && `${id}-hint`,
    };
    const control = () => {
        if (field.links) return linkPicker(page, field, disabled, id);
        if (field.rules) return editor({ id, disabled, value: draft[field.name] ?? '', change });
        if (field.options)
            return h(
                'select',
                { ...attributes, value: draft[field.name], onchange: event => change(event.target.value) },
                field.options.map(option => h('option', { key: option, value: option }, option)),
            );
        const shown = field.json
            ? JSON.stringify(draft[field.name] ?? {}, null, 2)
            : field.read
              ? field.read(draft[field.name])
              : (draft[field.name] ?? '');
        const type = event =>
            field.json || field.write
                ? (texts[field.name] = event.target.value)
                : (draft[field.name] = event.target.value);
        return h(field.json ? 'textarea' : 'input', {
            ...attributes,
            value: texts[field.name] ?? shown,
            oninput: type,
            rows: field.json && 8,
        });
    };
    if (field.yes) {
        const check = event => change(event.target.checked);
        const box = h('input', { id, disabled, type: 'checkbox', checked: !!draft[field.name], onchange: check });
        return h('p.field', { key: field.name }, box, ' ', h('label.beside', { for: id }, field.label));
    }
    return h(
        'div.field',
        { key: field.name },
        h('label', { for: id }, field.label),
        control(),
        field.hint && h('p.hint', { id: `${id}-hint` }, field.hint),
    );
}

/** Renders the linked policies or roles, and a select for adding more. */
function linkPicker(page, field, disabled, id) {
    const { draft } = page.state;
    const links = draft[field.name] ?? [];
    const all = Array.isArray(page.more[field.links]) ? page.more[field.links] : [];
    const rest = all.filter(one => !links.some(({ ID }) => ID === one.ID)).sort((a, b) => (a.Name < b.Name ? -1 : 1));
    const set = list => ((draft[field.name] = list), page.redraw());
    const add = event =>
        set([...links, rest.find(one => one.ID === event.target.value)].map(({ ID, Name }) => ({ ID, Name })));
    const drop = ID => set(links.filter(one => one.ID !== ID));
    return h(
        'div.links',
        {},
        links.map(({ ID, Name }) =>
            h(
                'span.tag',
                { key: ID },
                h('a', { href: link`acls/${field.links}/${ID}` }, Name),
                !disabled &&
                    h(
                        'button.copy',
                        { type: 'button', 'aria-label': `Remove ${Name}`, onclick: () => drop(ID) },
                        icon('cross'),
                    ),
            ),
        ),
        !disabled &&
            h(
                'select',
                { key: `add ${links.length}`, id, onchange: add },
                h('option', { value: '' }, 'Add…'),
                rest.map(one => h('option', { key: one.ID, value: one.ID }, one.Name)),
            ),
    );
}

async function clone(page, kind) {
    const copy = await attempt(page, async () =>
        (await put(`${kind.at(page.params.id)}/clone`, { Description: `Copy of ${page.data.Description}` })).json(),
    );
    if (copy) page.go(link`acls/tokens/${copy.AccessorID}`);
}

async function remove(page, kind) {
    const name = kind.name(page.data);
    const text = [
        {
            tokens: 'Requests that use this token are denied immediately.',
            policies: 'Linked tokens and roles lose its permissions.',
            roles: 'Linked tokens lose its permissions.',
            'auth-methods': 'This also deletes its binding rules and all tokens that it issued.',
            'binding-rules': 'Tokens that were already issued are not affected.',
        }[page.params.kind],
    ];
    const act = () => put(kind.at(page.params.id), undefined, { method: 'DELETE' });
    if (await confirm({ title: `Delete ${name}?`, text, action: 'Delete', danger: true, act })) {
        toast(`Deleted ${name}`);
        page.go(link`acls/${page.params.kind}`);
    }
}
