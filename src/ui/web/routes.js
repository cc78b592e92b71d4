// The route table. To add a page, add a file in views/ and a row here.

import { root, scope, settings } from './api.js';

/**
 * Routes under `/ui/:datacenter/`, as pattern, view file and menu label. `:x` matches one segment, `*x` the rest of the
 * path, and `*x/` the rest if it ends with a slash. The first match wins. URLs of Consul's UI open the equivalent page.
 */
const routes = [
    ['services', 'services', 'Services'],
    ['services/:service', 'service'],
    ['services/:service/instances/:node/:instance', 'service'],
    ['services/:service/instances/:node/:instance/:tab', 'service'],
    ['services/:service/topology', 'topology'],
    ['services/:service/routing', 'routing'],
    ['services/:service/intentions', 'callers'],
    ['services/:service/intentions/create', 'intention'],
    ['services/:service/intentions/:id', 'intention'],
    ['services/:service/:tab', 'service'],
    ['nodes', 'nodes', 'Nodes'],
    ['nodes/:node', 'node'],
    ['nodes/:node/:tab', 'node'],
    ['kv', 'keys', 'Keys'],
    ['kv/*prefix/', 'keys'],
    ['kv/*key', 'key'],
    ['intentions', 'intentions', 'Intentions'],
    ['intentions/create', 'intention'],
    ['intentions/:source/:destination', 'intention'],
    ['intentions/:id', 'intention'],
    ['peers', 'peers', 'Peers'],
    ['peers/:peer', 'peers'],
    ['peers/:peer/nodes/:node', 'node'],
    ['peers/:peer/:tab', 'peers'],
    ['overview', 'servers', 'Servers'],
    ['overview/:tab', 'servers'],
    ['acls', 'access', 'Access'],
    ['acls/:kind', 'access'],
    ['acls/:kind/:id', 'grant'],
    ['acls/:kind/:id/:tab', 'grant'],
    ['routing-config/:service', 'routing'],
];

/** The menu entries, as `[address, name]`. */
export const menu = routes
    .filter(([pattern, , name]) => name && (settings.ACLsEnabled || pattern !== 'acls'))
    .map(([pattern, , name]) => [pattern, name]);

/** Loads a view module. */
export const load = file => import(`./views/${file}.js`);

/** All view files. They are preloaded when idle, so that navigation works while the agent is unreachable. */
export const files = [...new Set(routes.map(([, file]) => file))];

/**
 * Encodes and decodes a name as a URL segment. Browsers normalize `.` and `..` even if they are escaped, so those names
 * get a leading slash, as do names that already look like that encoding.
 */
const encodeSegment = name => encodeURIComponent(/^[/]*\.{1,2}$/.test(name) ? `/${name}` : name);
const decodeSegment = part => decodeURIComponent(part).replace(/^[/](?=[/]*\.{1,2}$)/, '');

function matchRoute(pattern, parts) {
    const params = {};
    const segments = pattern.split('/');
    for (const [at, name] of segments.entries()) {
        if (name[0] === '*') {
            const rest = parts.slice(at).join('/');
            return segments[at + 1] === undefined || !rest || /([/]|%2f)$/i.test(rest)
                ? { ...params, [name.slice(1)]: decodeSegment(rest) }
                : null;
        }
        if (parts[at] === undefined || (name[0] !== ':' && name !== parts[at])) return null;
        if (name[0] === ':') params[name.slice(1)] = decodeSegment(parts[at]);
    }
    return parts.length === segments.length || (parts.length === segments.length + 1 && !parts.at(-1)) ? params : null;
}

/** Matches a URL to `{ datacenter, file, params, section, query }`. `file` is missing if no route matches. */
export function find(url) {
    const [datacenter, ...parts] = url.pathname.slice(root.pathname.length).split('/');
    const query = Object.fromEntries(url.searchParams);
    const found = { datacenter: decodeURIComponent(datacenter), section: parts[0], query, params: {} };
    for (const [pattern, file] of routes) {
        const params = matchRoute(pattern, parts);
        if (params) return { ...found, file, params };
    }
    return found;
}

/** Template tag that builds a page URL: `link`services/${name}`` */
export function link(parts, ...values) {
    return `${root.pathname}${encodeURIComponent(scope.datacenter)}/${String.raw({ raw: parts }, ...values.map(encodeSegment))}`;
}

/** Returns the redirect target for `/ui/`, `/ui/dc1` and legacy hash URLs such as `/ui/#/dc1/services/web`. */
export function redirectTarget(url) {
    if (url.hash.startsWith('#/')) return new URL(url.hash.slice(2), root).href;
    const [datacenter, section] = url.pathname.slice(root.pathname.length).split('/');
    if (section) return null;
    // There is no settings page: the option on Consul's is always enabled here.
    const isOwn = !datacenter || datacenter === 'settings';
    return `${root.pathname}${isOwn ? encodeURIComponent(settings.Datacenter) : datacenter}/services${url.search}`;
}
