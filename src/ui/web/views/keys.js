// A KV prefix: its keys, a search under it, and bulk actions.

import { download } from '../bytes.js';
import { crumbs, parentPrefix, keyLink, lastPart } from '../crumbs.js';
import { confirm } from '../dialog.js';
import { attempt } from '../editor.js';
import { listEntries, compare, containing, toExportJson, keyPath, removeAll, save, store, transfer } from '../kv.js';
import { filter, list, matching } from '../list.js';
import { count, icon, toast, size } from '../parts.js';
import { link } from '../routes.js';
import { h } from '../view.js';

const prefixOf = params => params.prefix ?? '';

export const title = params => (params.prefix ? prefixOf(params) : 'Keys');
export const live = params => `internal/ui/keys/${keyPath(prefixOf(params))}`;
export const isEmpty = data => !data?.length;
/** Fetches the sessions, if any listed key is locked. */
export const more = (params, data) => (data?.some(({ Session }) => Session) ? { sessions: 'session/list' } : {});
export const rights = params => ({ write: ['key', prefixOf(params), 'write'] });

export function show(page) {
    const prefix = prefixOf(page.params);
    const all = page.data ?? [];
    const sessions = Array.isArray(page.more.sessions) ? page.more.sessions : [];
    const keys = [...all.filter(({ Count }) => Count), ...all.filter(({ Count }) => !Count)];
    const found = matching(keys, page.query.filter ?? '', ({ Key }) => ({ key: lastPart(Key) }));
    return [
        prefix && crumbs(prefix),
        h('h1', {}, prefix ? lastPart(prefix) : 'Keys'),
        page.query.new
            ? creation(page, prefix)
            : h(
                  'div.tools',
                  {},
                  filter(page, 'Filter keys at this level'),
                  page.may.write && h('a.button', { href: `${prefix ? keyLink(prefix) : link`kv`}?new=1` }, 'New key'),
              ),
        list(
            page,
            found.map(one => ({ ...one, holder: one.Session && sessions.find(({ ID }) => ID === one.Session) })),
            { key: ({ Key }) => Key, row: one => row(prefix, one), name: 'keys', label: 'Keys' },
        ),
        !found.length &&
            h(
                'p.empty',
                {},
                all.length
                    ? 'No key at this level matches the filter.'
                    : prefix
                      ? 'There are no keys under this prefix.'
                      : 'There are no keys yet, or your token may not see any.',
            ),
        page.query.filter && valueSearch(page, prefix, all),
        all.length > 0 && actions(page, prefix),
    ];
}

function row(prefix, { Key: key, Count: number, Size: bytes, Session: session, holder }) {
    const who = holder ? `${holder.Name || 'a session'} on ${holder.Node}` : 'a session';
    return h(
        'div.line',
        {},
        icon(number ? 'directory' : 'key'),
        h('a.name', { href: keyLink(key) }, key === prefix ? '(the prefix itself)' : lastPart(key)),
        // Consul servers return only the names.
        bytes !== undefined && h('span.quiet', {}, number ? `${count(number, 'key')}, ${size(bytes)}` : size(bytes)),
        session &&
            h(
                'span.state.maintenance',
                {},
                icon('lock'),
                ' locked by ',
                holder ? h('a', { href: link`nodes/${holder.Node}/lock-sessions` }, who) : who,
            ),
    );
}

/** Maximum total size of the values that are downloaded for a search. */
const MAX_SEARCH_BYTES = 4_000_000;

/** Offers a recursive search of names and values, since the filter matches only the listed names. */
function valueSearch(page, prefix, all) {
    const { state, query } = page;
    const bytes = all.reduce((sum, { Size = 0 }) => sum + Size, 0);
    const number = all.reduce((sum, { Count }) => sum + (Count || 1), 0);
    if (!number) return null;
    if (bytes > MAX_SEARCH_BYTES)
        return h('p.quiet', {}, `The values under this prefix are too large to search: ${size(bytes)}.`);
    const search = async () => {
        const found = await attempt(page, async () => containing(await listEntries(prefix), query.filter));
        state.inside = found && { text: query.filter, found };
        page.redraw();
    };
    const inside = state.inside?.text === query.filter && state.inside.found;
    return h(
        'section',
        {},
        inside
            ? [
                  h('h2', {}, `${count(inside.length, 'key')} with “${query.filter}”`),
                  list(page, inside, { key: ({ Key }) => Key, row: match, name: 'matches', label: 'Search results' }),
              ]
            : h('button', { onclick: search }, `Search names and values of ${count(number, 'key')} under this prefix`),
    );
}

const match = ({ Key, line }) =>
    h('div.line', {}, icon('key'), h('a.name', { href: keyLink(Key) }, Key), h('code.quiet', {}, line));

/** Renders the form for a new key, which must not exist yet. */
function creation(page, prefix) {
    const submit = async event => {
        event.preventDefault();
        const { key, value } = Object.fromEntries(new FormData(event.target));
        // Form data uses CRLF line endings.
        const bytes = new TextEncoder().encode(value.replace(/\r\n/g, '\n'));
        const isDone = await attempt(page, () => save(key, bytes, { index: 0 }));
        if (isDone) return (toast('Created'), page.go(keyLink(key), true));
        if (isDone === false) page.state.failure = `${key} already exists. Nothing was changed.`;
        page.redraw();
    };
    return h(
        'form.editor',
        { onsubmit: submit, autocomplete: 'off' },
        h(
            'div.field',
            {},
            h('label', { for: 'new-key' }, 'Key path'),
            h('input', {
                id: 'new-key',
                name: 'key',
                value: prefix,
                required: true,
                spellcheck: 'false',
                mounted: node => setTimeout(() => node.focus()),
            }),
        ),
        h(
            'div.field',
            {},
            h('label', { for: 'new-value' }, 'Value'),
            h('textarea', { id: 'new-value', name: 'value', spellcheck: 'false', rows: '6' }),
        ),
        page.state.failure && h('p.notice', { role: 'alert' }, icon('critical'), ' ', page.state.failure),
        h(
            'div.buttons',
            {},
            h('button.main', {}, 'Create'),
            h('button', { type: 'button', onclick: () => page.set({ new: '' }) }, 'Cancel'),
        ),
    );
}

function actions(page, prefix) {
    const name = prefix ? lastPart(prefix).slice(0, -1) : 'keys';
    const save = async () => download(`${name}.json`, toExportJson(await listEntries(prefix)), 'application/json');
    return h(
        'div.buttons',
        {},
        h('button', { onclick: () => attempt(page, save) }, 'Export'),
        page.may.write &&
            h(
                'label.button',
                {},
                'Import…',
                h('input.sr-only', {
                    type: 'file',
                    accept: '.json',
                    onchange: event => importFile(page, prefix, event.target),
                }),
            ),
        page.may.write &&
            prefix && [
                h('button', { key: 'copy', onclick: () => moveOrCopy(page, prefix, false) }, 'Duplicate prefix…'),
                h('button', { key: 'move', onclick: () => moveOrCopy(page, prefix, true) }, 'Rename prefix…'),
                h('button.danger', { key: 'delete', onclick: () => confirmDelete(page, prefix) }, 'Delete prefix…'),
            ],
        page.state.failure && h('p.notice', { role: 'alert' }, page.state.failure),
    );
}

async function moveOrCopy(page, prefix, isMove) {
    const entries = await attempt(page, () => listEntries(prefix));
    if (!entries) return;
    const fields = [{ name: 'to', label: 'New prefix', value: prefix, required: true }];
    const text = [
        `${count(entries.length, 'key')} will be ${isMove ? 'renamed' : 'copied'}. Existing keys are not overwritten.`,
    ];
    let target;
    const act = ({ to }) => transfer(entries, prefix, (target = to.endsWith('/') ? to : `${to}/`), isMove);
    const title = `${isMove ? 'Rename' : 'Duplicate'} ${prefix}`;
    if (await confirm({ title, text, fields, action: isMove ? 'Rename' : 'Duplicate', act })) page.go(keyLink(target));
}

async function confirmDelete(page, prefix) {
    const entries = await attempt(page, () => listEntries(prefix));
    if (!entries) return;
    const text = [
        `${count(entries.length, 'key')} under ${prefix} will be permanently deleted. Export them first if you need a backup.`,
    ];
    const action = `Delete ${count(entries.length, 'key')}`;
    const act = () => removeAll(entries);
    if (await confirm({ title: `Delete ${prefix}?`, text, action, danger: true, act })) {
        toast(`Deleted ${prefix}`);
        page.go(keyLink(parentPrefix(prefix)));
    }
}

async function importFile(page, prefix, input) {
    const plan = await attempt(page, async () => compare(await input.files[0].text(), prefix));
    input.value = '';
    if (!plan) return;
    const { created, changed, same } = plan;
    const text = [
        `New: ${created.length}. Changed: ${changed.length}. Unchanged: ${same}.`,
        changed.length > 0 &&
            `Will overwrite: ${changed
                .slice(0, 10)
                .map(({ Key }) => Key)
                .join(', ')}${changed.length > 10 ? ' and more' : ''}.`,
    ];
    const act = () => store([...created, ...changed]);
    if (await confirm({ title: `Import into ${prefix || 'all keys'}`, text, action: 'Import', act })) {
        toast('Imported');
        page.refresh();
    }
}
