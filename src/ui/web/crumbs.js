// Breadcrumbs and URLs for KV keys and prefixes.

import { keyPath } from './kv.js';
import { link } from './routes.js';
import { h } from './view.js';

/** Returns the page URL of a key, or of a prefix if it ends with a slash. */
export function keyLink(key) {
    const path = keyPath(key);
    return path === encodeURIComponent(key) ? link`kv/${key}` : link`kv/` + path;
}

/** Returns the prefix that contains a key; empty at the root. */
export const parentPrefix = key => (key.length < 2 ? '' : key.slice(0, key.lastIndexOf('/', key.length - 2) + 1));

/** Returns the last segment of a key. */
export const lastPart = key => key.slice(parentPrefix(key).length);

/** Renders links to a key's parent prefixes. */
export function crumbs(key) {
    const prefixes = [];
    for (let prefix = parentPrefix(key); prefix; prefix = parentPrefix(prefix)) prefixes.unshift(prefix);
    const part = prefix => [
        h('span', { key: `${prefix} ` }, '/'),
        h('a', { key: prefix, href: keyLink(prefix) }, lastPart(prefix).slice(0, -1) || '(empty)'),
    ];
    return h('nav.crumbs', { 'aria-label': 'Breadcrumb' }, h('a', { href: link`kv` }, 'Keys'), prefixes.flatMap(part));
}
