// Client for the agent's HTTP API, and storage of the ACL token.

/** Settings that the agent injected into the page's head. */
export const settings = JSON.parse(document.querySelector('meta[name=settings]')?.content ?? '{}');

/** The UI's root URL, with a trailing slash. A reverse proxy may serve it under any path. */
export const root = new URL('.', document.baseURI);

const api = new URL(settings.API ?? '../v1/', root);

/**
 * Returns the URL of an API path. Browsers normalize `.` and `..` segments even if they are escaped, so in a path with
 * such a segment the slashes are escaped instead; the agent decodes them.
 */
export const address = path =>
    new URL(
        path.replace(/^[^?]*[/]\.{1,2}(?=[/?]|$)[^?]*/, matched => matched.replaceAll('/', '%2F')),
        api,
    );

/** The datacenter that requests go to. */
export const scope = { datacenter: settings.Datacenter };

/** Template tag that escapes the values in a path: `path`catalog/node/${name}`` */
export const path = (parts, ...values) => String.raw({ raw: parts }, ...values.map(encodeURIComponent));

/** A failed request. `status` is 0 if there was no response. */
export class Failure extends Error {
    constructor(status, text) {
        super(text.trim() || `The agent returned status ${status} with no error message.`);
        this.status = status;
    }

    /** Whether the token is invalid or lacks permission. */
    get isDenied() {
        return this.status === 403 || this.status === 401;
    }
}

const key = `tribune-token ${root.pathname}`;

/** The ACL token, in local or session storage. It is sent only in a header, never in a URL. */
export const token = {
    get: () => sessionStorage.getItem(key) ?? localStorage.getItem(key) ?? '',
    set(secret, stay) {
        token.clear();
        (stay ? localStorage : sessionStorage).setItem(key, secret);
    },
    clear() {
        sessionStorage.removeItem(key);
        localStorage.removeItem(key);
    },
    /** Calls back when another tab logs in or out. */
    watch: onChange => addEventListener('storage', event => event.key === key && onChange()),
};

/** Builds a query string. `true` gives a bare name; `false`, `null` and `undefined` are omitted. */
function query(parameters) {
    const given = Object.entries(parameters).filter(
        ([, value]) => value !== undefined && value !== null && value !== false,
    );
    return given.map(([name, value]) => (value === true ? name : `${name}=${encodeURIComponent(value)}`)).join('&');
}

/**
 * Sends a request and returns the response. Throws a `Failure` unless the status is 2xx or in `options.accept`. Other
 * options: `method`, `body` (a string, bytes, or an object sent as JSON), `query`, `signal`, `secret` (overrides the
 * stored token) and `datacenter`.
 */
export async function request(path, options = {}) {
    const { method = 'GET', body, signal, accept = [], secret = token.get(), datacenter = scope.datacenter } = options;
    const remote = datacenter !== settings.Datacenter && { dc: datacenter };
    const parameters = query({ ...options.query, ...remote });
    const isObject = body && typeof body === 'object' && !(body instanceof Blob) && !ArrayBuffer.isView(body);
    let response;
    try {
        response = await fetch(address(parameters ? `${path}${path.includes('?') ? '&' : '?'}${parameters}` : path), {
            method,
            signal,
            body: isObject ? JSON.stringify(body) : body,
            headers: {
                // Passes the agent's CSRF check even if a proxy hides the origin: another site cannot send this
                // content type without a CORS preflight.
                ...(method === 'POST' && { 'Content-Type': 'application/json' }),
                ...(secret && { 'X-Consul-Token': secret }),
            },
            cache: 'no-store',
            credentials: 'same-origin',
        });
    } catch (error) {
        if (signal?.aborted) throw error;
        throw new Failure(0, 'The agent is not responding.');
    }
    if (response.ok || accept.includes(response.status)) return response;
    throw new Failure(response.status, await response.text());
}

/** Sends a request and parses the JSON response. */
export const get = async (path, options) => (await request(path, options)).json();

/** Sends a write request, PUT by default. */
export const put = (path, body, options) => request(path, { method: 'PUT', body, ...options });
