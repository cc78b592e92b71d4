// The KV value editor. Drafts survive navigation, and saving uses check-and-set so that concurrent writes are not lost.

import { scope } from './api.js';
import { asText, fromBase64, detectFormat } from './bytes.js';
import { differences, restoreLineEndings } from './diff.js';
import { save } from './kv.js';
import { icon, toast } from './parts.js';
import { h } from './view.js';

/** Drafts, as `{ base, text, index, flags }`, by datacenter and key. */
const drafts = new Map();
const id = key => `${scope.datacenter} ${key}`;

export const isEdited = key => drafts.has(id(key));

/** Normalizes line endings as a text field does. */
const normalizeEndings = text => text.replace(/\r\n?/g, '\n');

const isChanged = draft => draft.text !== normalizeEndings(draft.base);

/** Returns whether any draft has unsaved changes. */
export const hasDrafts = () => [...drafts.values()].some(isChanged);

/** Starts a draft for a key. */
export function edit(key, { ModifyIndex: index, Flags: flags }, base) {
    drafts.set(id(key), { base, text: normalizeEndings(base), index, flags });
}

/** Renders a diff. */
export function diffView(before, after, label) {
    const rows = differences(before, after);
    const labels = { '+': 'added: ', '-': 'removed: ' };
    const row = ([sign, text], at) =>
        h(
            sign === '+' ? 'ins' : sign === '-' ? 'del' : 'span',
            { key: at },
            h('span.sr-only', {}, labels[sign]),
            h('i', { 'aria-hidden': 'true' }, `${sign} `),
            text,
            '\n',
        );
    return h('pre.difference', { 'aria-label': label }, rows.map(row));
}

/** Renders the editor for a key's draft. `entry` is the stored entry, if it still exists. */
export function editor(page, key, entry) {
    const draft = drafts.get(id(key));
    const stored = entry ? asText(fromBase64(entry.Value)) : null;
    // Acquiring or releasing a lock changes the index but not the value.
    if (entry && stored === draft.base) draft.index = entry.ModifyIndex;
    const isBehind = draft.index !== (entry?.ModifyIndex ?? 0);
    const text = restoreLineEndings(draft.base, draft.text);
    const end = () => (drafts.delete(id(key)), page.redraw());
    const submit = async event => {
        event.preventDefault();
        // Read the draft again, since it may have changed after this render.
        const typed = draft.text;
        const sent = restoreLineEndings(draft.base, typed);
        const isDone = await attempt(page, () => save(key, new TextEncoder().encode(sent), draft));
        if (isDone) {
            if (draft.text === typed) drafts.delete(id(key));
            else draft.base = sent;
            toast('Saved');
        } else if (isDone === false) {
            page.state.failure = 'Not saved: the key was modified concurrently.';
        }
        page.refresh();
    };
    const type = event => {
        const before = isChanged(draft);
        draft.text = event.target.value;
        clearTimeout(draft.timer);
        // Update the buttons immediately, but debounce the diff.
        if (isChanged(draft) !== before) page.redraw();
        else draft.timer = setTimeout(page.redraw, 150);
    };
    const shortcut = event => event.key === 'Enter' && (event.ctrlKey || event.metaKey) && submit(event);
    return h(
        'form.editor',
        { onsubmit: submit, onkeydown: shortcut },
        isBehind && conflict(page, draft, entry, stored, end),
        h('textarea', {
            'aria-label': `Value of ${key}`,
            value: draft.text,
            oninput: type,
            spellcheck: 'false',
            rows: Math.min(30, draft.text.split('\n').length + 2),
            mounted: node => setTimeout(() => node.focus()),
        }),
        jsonWarning(draft.base, text),
        text !== draft.base && [h('h2', {}, 'Changes'), diffView(draft.base, text, 'Changes')],
        page.state.failure && h('p.notice', { role: 'alert' }, icon('critical'), ' ', page.state.failure),
        h(
            'div.buttons',
            {},
            h('button.main', { disabled: text === draft.base || isBehind }, 'Save'),
            h('button', { type: 'button', onclick: end }, text === draft.base ? 'Close' : 'Discard'),
        ),
    );
}

/** Runs `change` and shows any error in the form. Returns `null` on failure. */
export async function attempt(page, change) {
    page.state.failure = null;
    try {
        return await change();
    } catch (error) {
        page.state.failure = error.message;
        page.redraw();
        return null;
    }
}

/** Warns if a value that was valid JSON no longer is. */
function jsonWarning(before, after) {
    if (detectFormat(before) !== 'JSON') return null;
    try {
        JSON.parse(after);
        return null;
    } catch (error) {
        return h(
            'p.notice.warning',
            { role: 'status' },
            icon('warning'),
            ` This is no longer valid JSON: ${error.message}`,
        );
    }
}

/** Renders the notice for a concurrent modification. */
function conflict(page, draft, entry, stored, end) {
    const keep = () => {
        Object.assign(draft, {
            index: entry?.ModifyIndex ?? 0,
            flags: entry?.Flags ?? draft.flags,
            base: stored ?? '',
        });
        page.redraw();
    };
    const what = entry
        ? 'This key was modified while you were editing.'
        : 'This key was deleted while you were editing.';
    return h(
        'div.notice.conflict',
        { role: 'alert' },
        h('p', {}, icon('warning'), ` ${what} Your draft is preserved.`),
        entry &&
            (stored === null
                ? h('p', {}, 'The stored value is now binary.')
                : diffView(draft.base, stored, 'Concurrent changes')),
        h(
            'div.buttons',
            {},
            h('button', { type: 'button', onclick: keep }, entry ? 'Keep my draft' : 'Recreate from my draft'),
            h('button', { type: 'button', onclick: end }, entry ? 'Use the stored value' : 'Discard my draft'),
        ),
    );
}
