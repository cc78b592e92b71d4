// The state of the current page: its route, its loaded data and its user input.

import { Failure, get, put, scope, settings } from './api.js';
import { watch, sleep } from './live.js';

/** LRU cache of the last response per path, so that going back renders immediately. */
const responseCache = new Map();
const MAX_CACHED_RESPONSES = 30;

function cacheResponse(path, response) {
    responseCache.delete(path);
    responseCache.set(path, response);
    if (responseCache.size > MAX_CACHED_RESPONSES) responseCache.delete(responseCache.keys().next().value);
}

/** Age after which the page is rendered again to refresh relative times such as "14 min". */
const REDRAW_AGE_MS = 30_000;
/** How long to wait for the `more` requests before rendering without them. */
const MORE_TIMEOUT_MS = 1000;

/**
 * A page. Its view module exports:
 * - `title(params)`: the window title, also used as the heading while loading;
 * - `live(params)`: the API path to watch; without it, the page renders immediately;
 * - `more(params, data)`: named paths or functions to fetch after each response;
 * - `after(responses, params)`: further requests that depend on the results of `more`;
 * - `rights(params)`: named `[resource, segment, access]` ACL checks, used to hide buttons that the token cannot use;
 * - `isEmpty(data)`: whether the response is empty, possibly because of ACL filtering;
 * - `badge(page)`: a prefix for the window title;
 * - `show(page)`: the page's elements.
 */
export class Page {
    #lifetime = new AbortController();
    #reading = new AbortController();
    #drawn = 0;
    #made = new Map();

    /** `redraw` renders the current state, and `go` navigates to another URL. */
    constructor(found, code, { redraw, go }) {
        Object.assign(this, found, { code, go });
        this.redraw = isUpdate => {
            this.#drawn = Date.now();
            if (this.open) redraw(isUpdate);
        };
        /** User input and UI state. */
        this.state = {};
        this.#clear();
    }

    #clear() {
        /** The JSON of the live response and of the `more` responses. A failed request is stored as a `Failure`. */
        Object.assign(this, { data: undefined, text: undefined, more: {} });
        /** Results of the `rights` checks. */
        this.may = {};
        /** The current error, and the time of the last successful response. */
        Object.assign(this, { failure: null, lastContact: null, isLeaderless: false });
    }

    /** Aborts when another page is opened. */
    get signal() {
        return this.#lifetime.signal;
    }

    /** True while this page is on the screen. */
    get open() {
        return !this.signal.aborted;
    }

    start() {
        const path = this.code?.live?.(this.params);
        if (this.code?.rights) this.#checkRights(this.code.rights(this.params));
        if (path) {
            Object.assign(this, responseCache.get(`${scope.datacenter} ${path}`));
            this.#watch(path, this.#reading.signal);
        }
        this.redraw();
    }

    stop() {
        this.#reading.abort();
        this.#lifetime.abort();
    }

    /** Reloads the data immediately, after a change made on this page. */
    refresh() {
        if (!this.open) return;
        this.#reading.abort();
        this.#reading = new AbortController();
        this.start();
    }

    /** Discards all data loaded with the previous token and reloads. User input is preserved. */
    reset() {
        responseCache.clear();
        this.#clear();
        this.refresh();
    }

    #watch(path, signal) {
        const onData = async ({ data, text, headers }) => {
            const isUpdate = text !== this.text || this.failure;
            const more = {};
            const rest = this.#fetchMore(data, signal, more).then(() => true);
            const isComplete = await Promise.race([rest, sleep(MORE_TIMEOUT_MS, signal)]);
            if (signal.aborted) return;
            // Show the previous results until the remaining requests finish.
            const known = { ...(!isComplete && this.more), ...more };
            const isOther = JSON.stringify(known) !== JSON.stringify(this.more);
            const isLeaderless = headers.get('X-Consul-KnownLeader') === 'false';
            if (isUpdate) Object.assign(this, { data, text });
            Object.assign(this, { more: known, isLeaderless, failure: null, lastContact: new Date() });
            cacheResponse(`${scope.datacenter} ${path}`, { data: this.data, text, more: known });
            if (isUpdate || isOther || Date.now() - this.#drawn > REDRAW_AGE_MS) this.redraw(true);
            if (isComplete) return;
            await rest;
            if (signal.aborted) return;
            this.more = more;
            this.redraw(true);
        };
        const failed = failure => {
            this.failure = failure;
            this.redraw(true);
        };
        watch(path, { signal, accept: [404], onData, failed });
    }

    /** Fetches `more` and `after` into `responses`, storing each result as it arrives. */
    async #fetchMore(data, signal, responses) {
        const read = async ([name, source]) => {
            const response = typeof source === 'function' ? source() : get(source, { signal });
            responses[name] = await response.catch(error => (error instanceof Failure ? error : null));
        };
        const all = (sources = {}) => Promise.all(Object.entries(sources).map(read));
        await all(this.code.more?.(this.params, data));
        await all(this.code.after?.(responses, this.params));
    }

    async #checkRights(rights) {
        const names = Object.keys(rights);
        const allowed = await authorize(names.map(name => rights[name]));
        this.may = Object.fromEntries(names.map((name, at) => [name, allowed[at]]));
        this.redraw();
    }

    /** Memoizes `make` across renders for as long as its `sources` are identical. */
    once(name, sources, make) {
        const known = this.#made.get(name);
        if (known && sources.every((one, at) => one === known.sources[at])) return known.made;
        const made = make();
        this.#made.set(name, { sources, made });
        return made;
    }

    /** Stores filters, sort order and tabs in the URL, so that a view can be shared. */
    set(parameters) {
        const url = new URL(location);
        for (const [name, value] of Object.entries(parameters)) {
            if (value) url.searchParams.set(name, value);
            else url.searchParams.delete(name);
        }
        history.replaceState(history.state, '', url);
        this.query = Object.fromEntries(url.searchParams);
        this.redraw();
    }
}

/** Checks the token's permissions. If the request fails, denies everything; the page shows the error itself. */
async function authorize(rights) {
    if (!settings.ACLsEnabled) return rights.map(() => true);
    const body = rights.map(([Resource, Segment, Access]) => ({ Resource, Segment, Access }));
    const responses = await put('internal/acl/authorize', body, { method: 'POST' }).catch(() => null);
    return responses ? (await responses.json()).map(({ Allow }) => Allow) : rights.map(() => false);
}
