// Tab navigation between related pages.

import { link } from './routes.js';
import { h } from './view.js';

/** Renders tabs from `[address, name]` pairs. */
export const tabs = (label, pages, current) =>
    h(
        'nav.tabs',
        { 'aria-label': label },
        pages.map(([address, name]) =>
            h('a', { key: address, href: address, 'aria-current': address === current && 'page' }, name),
        ),
    );

/** Renders a service's heading and tabs. `tab` is the URL suffix of the current tab. */
export function heading(service, tab = '') {
    const at = place => link`services/${service}` + place;
    const pages = [
        [at(''), 'Instances'],
        [at('/topology'), 'Topology'],
        [at('/routing'), 'Routing'],
        [at('/intentions'), 'Intentions'],
    ];
    return [h('h1', {}, service), tabs('Service pages', pages, at(tab))];
}
