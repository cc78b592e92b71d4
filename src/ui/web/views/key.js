// A KV key: view, edit, duplicate, rename and delete.

import { path } from '../api.js';
import { asText, download, fromBase64, hexDump, detectFormat, formatJson } from '../bytes.js';
import { crumbs, parentPrefix, keyLink, lastPart } from '../crumbs.js';
import { confirm } from '../dialog.js';
import { attempt, edit, editor, hasDrafts, isEdited } from '../editor.js';
import { keyPath, remove, save, transfer } from '../kv.js';
import { copyable, copy, icon, toast, size } from '../parts.js';
import { link } from '../routes.js';
import { h } from '../view.js';

export const title = params => params.key;
export const live = params => `kv/${keyPath(params.key)}`;
export const more = (params, data) => (data?.[0].Session ? { holder: path`session/info/${data[0].Session}` } : {});
export const rights = params => ({ write: ['key', params.key, 'write'] });

/** Maximum number of bytes shown for a binary value. */
const MAX_HEX_BYTES = 4096;

addEventListener('beforeunload', event => hasDrafts() && event.preventDefault());

export function show(page) {
    const key = page.params.key;
    const entry = page.data?.[0];
    const heading = [crumbs(key), h('h1', {}, copyable(key, lastPart(key)))];
    if (isEdited(key)) return [heading, editor(page, key, entry)];
    if (!entry) return [heading, missing(page, key)];
    const bytes = fromBase64(entry.Value);
    const text = asText(bytes);
    return [
        heading,
        about(page, entry, bytes, text),
        value(page, bytes, text),
        page.may.write && actions(page, entry, bytes, text),
    ];
}

function missing(page, key) {
    const known = /^(.*)[/](edit|create)$/.exec(`/${key}`);
    if (known) {
        // URLs of Consul's UI: `…/edit` opens the preceding key, and `…/create` creates a key under that prefix.
        const [, before, word] = known;
        const address =
            word === 'edit' ? keyLink(before.slice(1)) : `${keyLink(before && `${before.slice(1)}/`)}?new=1`;
        setTimeout(() => page.open && page.go(address, true));
        return null;
    }
    const create = () => (edit(key, { ModifyIndex: 0, Flags: 0 }, ''), page.redraw());
    return [
        h('p', {}, 'There is no such key.'),
        page.may.write && h('div.buttons', {}, h('button', { onclick: create }, 'Create it')),
    ];
}

function about(page, entry, bytes, text) {
    const holder = page.more.holder?.[0];
    return h(
        'p.summary',
        {},
        h('span', {}, `${detectFormat(text)}, ${size(bytes.length)}`),
        h('span', {}, `changed at index ${entry.ModifyIndex}`),
        entry.Flags > 0 && h('span', {}, `flags ${entry.Flags}`),
        entry.Session &&
            h(
                'span.state.maintenance',
                {},
                icon('lock'),
                ' locked by ',
                holder
                    ? h(
                          'a',
                          { href: link`nodes/${holder.Node}/lock-sessions` },
                          `${holder.Name || holder.ID} on ${holder.Node}`,
                      )
                    : entry.Session,
            ),
    );
}

function value(page, bytes, text) {
    if (!bytes.length) return h('p.empty', {}, 'The value is empty.');
    if (text === null) {
        const rest =
            bytes.length > MAX_HEX_BYTES &&
            h('p.quiet', {}, `The first ${size(MAX_HEX_BYTES)} of ${size(bytes.length)}.`);
        return [h('pre.value', { tabindex: '0' }, hexDump(bytes.subarray(0, MAX_HEX_BYTES))), rest];
    }
    const spaced = detectFormat(text) === 'JSON' ? formatJson(text) : text;
    const isStored = page.state.stored || spaced === text;
    const change = () => ((page.state.stored = !isStored), page.redraw());
    return [
        h('pre.value', { tabindex: '0' }, isStored ? text : spaced),
        spaced !== text && h('button.plain', { onclick: change }, isStored ? 'Show formatted' : 'Show raw'),
    ];
}

function actions(page, entry, bytes, text) {
    const { Key: key } = entry;
    const begin = () => (edit(key, entry, text), page.redraw());
    const name = lastPart(key);
    return h(
        'div.buttons',
        {},
        text !== null && h('button.main', { onclick: begin }, 'Edit'),
        text !== null && h('button', { onclick: () => copy(text) }, 'Copy value'),
        h('button', { onclick: () => download(name, bytes) }, 'Download'),
        text === null && replacement(page, entry),
        h('button', { onclick: () => moveOrCopy(page, entry, false) }, 'Duplicate…'),
        h('button', { onclick: () => moveOrCopy(page, entry, true) }, 'Rename…'),
        h('button.danger', { onclick: () => confirmDelete(page, entry) }, 'Delete…'),
        page.state.failure && h('p.notice', { role: 'alert' }, page.state.failure),
    );
}

/** Renders the button that replaces a binary value with an uploaded file. */
function replacement(page, entry) {
    const take = async event => {
        const bytes = new Uint8Array(await event.target.files[0].arrayBuffer());
        const isDone = await attempt(page, () =>
            save(entry.Key, bytes, { index: entry.ModifyIndex, flags: entry.Flags }),
        );
        if (isDone === false) page.state.failure = 'Not saved: the key was modified concurrently.';
        else if (isDone) toast('Saved');
        page.refresh();
    };
    return h('label.button', {}, 'Replace with a file…', h('input.sr-only', { type: 'file', onchange: take }));
}

async function moveOrCopy(page, entry, isMove) {
    const title = isMove ? `Rename ${entry.Key}` : `Duplicate ${entry.Key}`;
    const text = [
        'Existing keys are not overwritten.',
        isMove && entry.Session && 'The lock does not move to the new key.',
    ];
    const fields = [{ name: 'key', label: 'New key path', value: entry.Key, required: true }];
    let target;
    const act = ({ key }) => transfer([entry], entry.Key, (target = key), isMove);
    if (await confirm({ title, text, fields, action: isMove ? 'Rename' : 'Duplicate', act })) page.go(keyLink(target));
}

async function confirmDelete(page, entry) {
    const text = [entry.Session && 'This key is locked. The lock holder is not notified.'];
    if (
        await confirm({ title: `Delete ${entry.Key}?`, text, action: 'Delete', danger: true, act: () => remove(entry) })
    ) {
        toast('Deleted');
        page.go(keyLink(parentPrefix(entry.Key)));
    }
}
