// KV operations. Writes use check-and-set and preserve each key's flags.

import { request, get, path } from './api.js';
import { asText, fromBase64, toBase64 } from './bytes.js';

/**
 * Encodes a key for a URL. Slashes stay literal, which suits proxies, unless a segment is empty, `.` or `..`, which
 * browsers and proxies would normalize away.
 */
export const keyPath = key =>
    /(^|[/])\.{0,2}[/]|(^|[/])\.{1,2}$/.test(key)
        ? encodeURIComponent(key)
        : key.split('/').map(encodeURIComponent).join('/');

/** Limits per transaction, slightly below the servers' own. */
const MAX_TXN_OPERATIONS = 64;
const MAX_TXN_BYTES = 300_000;

const entry = (verb, { Key, Value, Flags, ModifyIndex }) => ({
    KV: { Verb: verb, Key, Value, Flags, Index: ModifyIndex },
});

/** Runs operations atomically. An error names the key and the reason. */
async function transact(operations) {
    const body = JSON.stringify(operations);
    // A value of maximum size does not fit in a transaction.
    if (body.length > MAX_TXN_BYTES * 1.7) return applyIndividually(operations);
    const response = await request('txn', { method: 'PUT', body, accept: [409] });
    const { Errors: errors } = await response.json();
    if (errors?.length) {
        const [{ OpIndex: at, What: why }] = errors;
        throw new Error(`${operations[at].KV.Key}: ${why}`);
    }
}

async function applyIndividually(operations) {
    for (const { KV } of operations) {
        const old = { Key: KV.Key, ModifyIndex: KV.Index };
        const isDone =
            KV.Verb === 'delete-cas'
                ? await remove(old).then(() => true)
                : await save(KV.Key, fromBase64(KV.Value), { index: KV.Index, flags: KV.Flags });
        if (!isDone) throw new Error(`${KV.Key}: the key was modified concurrently`);
    }
}

/** Runs operations in as many transactions as needed, never splitting a group. Returns the number of groups done. */
async function inBatches(groups, progress) {
    let [step, bytes, done] = [[], 0, 0];
    for (const [at, group] of groups.entries()) {
        step.push(...group);
        bytes += group.reduce((sum, { KV }) => sum + (KV.Value?.length ?? 0) + KV.Key.length, 0);
        const next = groups[at + 1]?.reduce((sum, { KV }) => sum + (KV.Value?.length ?? 0), 0) ?? Infinity;
        if (step.length + group.length <= MAX_TXN_OPERATIONS && bytes + next <= MAX_TXN_BYTES) continue;
        await transact(step);
        done = at + 1;
        progress?.(done);
        [step, bytes] = [[], 0];
    }
    return done;
}

/** Writes with check-and-set; an `index` of 0 requires a new key. Returns false on a conflict. */
export async function save(key, bytes, { index, flags }) {
    const response = await request(`kv/${keyPath(key)}`, {
        method: 'PUT',
        body: bytes,
        query: { cas: index, flags: flags || undefined },
    });
    return (await response.text()).trim() === 'true';
}

/** Deletes a key with check-and-set. */
export async function remove({ Key, ModifyIndex }) {
    const response = await request(`kv/${keyPath(Key)}`, { method: 'DELETE', query: { cas: ModifyIndex } });
    if ((await response.text()).trim() !== 'true')
        throw new Error('The key was just modified. Review it before deleting it.');
}

/** Fetches all entries under a prefix. */
export async function listEntries(prefix) {
    const response = await request(`kv/${keyPath(prefix)}`, { query: { recurse: true }, accept: [404] });
    return response.status === 404 ? [] : response.json();
}

/** Searches at any depth under a prefix for key names that contain all terms. The servers return at most 1000. */
export async function searchKeys(prefix, terms) {
    const response = await request(`kv/${keyPath(prefix)}`, { query: { keys: true, contains: terms }, accept: [404] });
    return response.status === 404 ? [] : response.json();
}

/** Copies entries, replacing the prefix `from` with `to`, without overwriting. With `move`, deletes the originals. */
export function transfer(entries, from, to, move) {
    const groups = entries.map(old => {
        const created = { ...old, Key: to + old.Key.slice(from.length), ModifyIndex: 0 };
        return [entry('cas', created), ...(move ? [entry('delete-cas', old)] : [])];
    });
    return inBatches(groups);
}

/** Deletes exactly these entries, with check-and-set. */
export const removeAll = entries => inBatches(entries.map(old => [entry('delete-cas', old)]));

/** Serializes entries in the format of `tribune kv export`. */
export const toExportJson = entries =>
    JSON.stringify(
        entries.map(({ Key, Flags, Value }) => ({ key: Key, flags: Flags, value: Value ?? '' })),
        null,
        '\t',
    );

/** Computes what importing an export file under `prefix` would change. */
export async function compare(text, prefix) {
    const file = JSON.parse(text);
    if (
        !Array.isArray(file) ||
        !file.every(({ key, value }) => typeof key === 'string' && typeof (value ?? '') === 'string')
    ) {
        throw new Error('Invalid export file: expected a list of objects with key, flags and value.');
    }
    const existing = new Map((await listEntries(prefix)).map(old => [old.Key, old]));
    const plan = { created: [], changed: [], same: 0 };
    for (const { key, flags = 0, value } of file) {
        const Key = key.startsWith(prefix) ? key : prefix + key;
        const old = existing.get(Key);
        const target = { Key, Flags: flags, Value: toBase64(fromBase64(value)), ModifyIndex: old?.ModifyIndex ?? 0 };
        if (!old) plan.created.push(target);
        else if ((old.Value ?? '') !== target.Value || old.Flags !== flags) plan.changed.push(target);
        else plan.same++;
    }
    return plan;
}

/** Writes the entries that `compare` returned. */
export const store = entries => inBatches(entries.map(target => [entry('cas', target)]));

/** Fetches the session that holds a lock. */
export const holder = async session => (await get(path`session/info/${session}`))[0];

/** Characters of context shown around a search match. */
const CONTEXT_CHARS = 80;

/** Returns the entries whose name or value contains `text`, with the matching line. */
export const containing = (entries, text) =>
    entries.flatMap(({ Key, Value }) => {
        const [value, target] = [asText(fromBase64(Value)) ?? '', text.toLowerCase()];
        const at = value.toLowerCase().indexOf(target);
        if (at < 0) return Key.toLowerCase().includes(target) ? [{ Key, line: '' }] : [];
        const start = Math.max(value.lastIndexOf('\n', at) + 1, at - CONTEXT_CHARS);
        return [{ Key, line: value.slice(start, at + text.length + CONTEXT_CHARS).split('\n')[0] }];
    });
