// Live updates through blocking queries: one per page, and none while the tab is hidden.

import { request, Failure } from './api.js';

/** Wait time of a blocking query. It also bounds how long a dead connection goes unnoticed. */
const WAIT_SECONDS = 30;
/** Polling interval for endpoints that do not support blocking queries. */
const POLL_INTERVAL_MS = 5000;
/** Minimum delay between queries, so that a busy catalog does not overload the browser. */
const MIN_QUERY_INTERVAL_MS = 400;
/** How long to wait for a response before trying a stale read. */
const STALE_FALLBACK_MS = 1500;

/** Resolves after `time` milliseconds, or when the signal aborts. */
export const sleep = (time, signal) =>
    new Promise(done => {
        const timer = setTimeout(done, time);
        signal.addEventListener('abort', () => (clearTimeout(timer), done()), { once: true });
    });

const whenVisible = signal =>
    new Promise(done => {
        if (!document.hidden) return done();
        document.addEventListener('visibilitychange', done, { once: true, signal });
        signal.addEventListener('abort', done, { once: true });
    });

/** Returns a signal that aborts with the given one, when the tab is hidden, or after `seconds`. */
function withTimeout(signal, seconds) {
    const controller = new AbortController();
    const on = (target, event, end) => target.addEventListener(event, end, { signal: controller.signal });
    on(document, 'visibilitychange', () => document.hidden && controller.abort('hidden'));
    on(signal, 'abort', () => controller.abort('over'));
    const timer = setTimeout(() => controller.abort('silence'), seconds * 1000);
    return { signal: controller.signal, over: () => (clearTimeout(timer), controller.abort('over')) };
}

/** Runs one query. Returns the response, a `Failure`, or `null` if it was canceled. */
async function read(path, { signal, query, accept, index }) {
    const limit = withTimeout(signal, index ? WAIT_SECONDS * 1.1 + 5 : 15);
    try {
        const waiting = index ? { index, wait: `${WAIT_SECONDS}s` } : {};
        const response = await request(path, { query: { ...query, ...waiting }, signal: limit.signal, accept });
        const text = await response.text();
        const { status, headers } = response;
        // A 404 body is either plain text or empty.
        const isPlainText = status === 404 && headers.get('Content-Type')?.startsWith('text/plain');
        return { text, data: text && !isPlainText ? JSON.parse(text) : null, status, headers };
    } catch (error) {
        if (error instanceof Failure) return error;
        if (error instanceof SyntaxError)
            return new Failure(0, 'The response is not valid JSON. A proxy may have responded instead of the agent.');
        const { reason } = limit.signal;
        return reason === 'over' || reason === 'hidden' ? null : new Failure(0, 'The agent is not responding.');
    } finally {
        limit.over();
    }
}

/**
 * Shows a stale read if the first response is slow. Without a leader, servers wait for seconds before reporting the
 * error.
 */
async function readStaleIfSlow(reading, path, { signal, query, accept, onData }) {
    const isHere = reading.then(() => true);
    if (await Promise.race([isHere, sleep(STALE_FALLBACK_MS, signal)])) return;
    const old = await Promise.race([isHere, read(path, { signal, query: { ...query, stale: true }, accept })]);
    if (old?.headers && !signal.aborted) await onData(old);
}

/**
 * Reads `path` now and after each change, until `signal` aborts. `onData` receives `{ data, text, status, headers }`
 * and is awaited. `failed` receives a `Failure`. Retries use a backoff of 0.5, 1, 2 and then 4 seconds. A denied
 * request is not retried; changing the token restarts the watch.
 */
export async function watch(path, { signal, query = {}, accept = [], onData, failed }) {
    let [index, failures, stale] = [0, 0, false];
    while (!signal.aborted) {
        await whenVisible(signal);
        if (signal.aborted) return;
        const reading = read(path, { signal, query: { ...query, stale }, accept, index });
        if (!index && !stale) await readStaleIfSlow(reading, path, { signal, query, accept, onData });
        const response = await reading;
        if (signal.aborted) return;
        if (response instanceof Failure && !stale && response.message.includes('No cluster leader')) {
            // Fall back to stale reads, which any server can serve.
            [index, stale] = [0, true];
        } else if (response instanceof Failure) {
            [index, stale] = [0, false];
            failed(response);
            if (response.isDenied) return;
            await sleep(Math.min(500 * 2 ** failures++, 4000), signal);
        } else if (response) {
            [failures, stale] = [0, stale && response.headers.get('X-Consul-KnownLeader') === 'false'];
            const newIndex = Number(response.headers.get('X-Consul-Index'));
            // Reset the index if it went backwards.
            index = newIndex >= index && !stale ? newIndex : 0;
            await onData(response);
            await sleep(index ? MIN_QUERY_INTERVAL_MS : POLL_INTERVAL_MS, signal);
        } else {
            index = 0;
        }
    }
}
