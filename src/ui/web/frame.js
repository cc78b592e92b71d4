// The frame around every page: header, navigation, and error and login states.

import { account, form } from './account.js';
import { root, settings, token } from './api.js';
import { clock, icon } from './parts.js';
import { palette } from './palette.js';
import { link, menu } from './routes.js';
import { h } from './view.js';

/** Returns a page's name, for its heading and the window title. */
export const title = page => page.code?.title(page.params) ?? 'Page not found';

/** Renders the whole screen. `go` navigates to a URL, and `changed` is called when the token changes. */
export function frame({ page, datacenters, go, changed }) {
    return [
        h('a.skip', { href: '#content', onclick: skip }, 'Skip to content'),
        h(
            'header',
            {},
            h('a.brand', { href: link`services` }, 'Tribune'),
            datacenter(page, datacenters, go),
            navigation(page),
            search(go),
            account(changed),
        ),
        h('main', { id: 'content', tabindex: '-1' }, notice(page), content(page, changed)),
    ];
}

function skip(event) {
    event.preventDefault();
    document.getElementById('content').focus();
}

function datacenter(page, datacenters, go) {
    const known = datacenters.includes(page.datacenter) ? datacenters : [page.datacenter, ...datacenters];
    if (known.length < 2) return h('span.datacenter', { title: 'Datacenter' }, page.datacenter);
    const change = event => go(new URL(`${encodeURIComponent(event.target.value)}/${page.section}`, root));
    const option = name => h('option', { key: name, value: name }, name);
    return h(
        'select.datacenter',
        { 'aria-label': 'Datacenter', value: page.datacenter, onchange: change },
        known.map(option),
    );
}

function navigation(page) {
    const item = ([address, name]) => {
        const isCurrent = address.split('/')[0] === page.section;
        return h('a', { key: address, href: link([address]), 'aria-current': isCurrent && 'page' }, name);
    };
    return h('nav', { 'aria-label': 'Pages' }, menu.map(item));
}

/** Renders the search button. On small screens it doubles as the menu, since an empty search lists all pages. */
function search(go) {
    const name = 'Search everything, all pages';
    const children = [icon('menu'), icon('search'), h('span', {}, 'Search'), ' ', h('kbd', {}, 'Ctrl K')];
    return h('button.search', { onclick: () => palette(go), title: name }, ...children);
}

function notice({ failure, lastContact, isLeaderless }) {
    if (isLeaderless && !failure) {
        const what = ' No cluster leader: writes will fail, and the data shown may be stale.';
        return h('p.notice', { role: 'alert' }, icon('critical'), what);
    }
    if (!failure || failure.isDenied) return null;
    const old = lastContact && ` No response since ${clock(lastContact)}: the data shown is stale.`;
    return h('p.notice', { role: 'alert' }, icon('critical'), ' ', failure.message, old, ' Retrying.');
}

function content(page, changed) {
    if (!page.code) return notFound();
    if (page.failure?.isDenied) return denied(page, changed);
    if (!page.code.live || page.data !== undefined)
        return needsLogin(page) ? loginPrompt(page, changed) : page.code.show(page);
    // CSS delays this message, because most responses arrive before it could be read.
    return [h('h1', {}, title(page)), !page.failure && h('p.waiting', {}, 'Loading…')];
}

/** Returns whether a page is probably empty only because the user is not logged in. */
const needsLogin = page =>
    settings.ACLsEnabled && !token.get() && !page.may.write && (page.code.isEmpty?.(page.data) ?? false);

const loginPrompt = (page, changed) => [
    h('h1', {}, title(page)),
    h('p', {}, 'You are not logged in. Log in to see this page.'),
    form(page, changed),
];

/** Explains why access was denied and offers the login form. */
function denied(page, changed) {
    const heading = h('h1', {}, title(page));
    if (!settings.ACLsEnabled) {
        return [heading, h('p', {}, 'ACLs are disabled, so all operations are allowed.')];
    }
    const { message } = page.failure;
    const isUnknown = /(^|: )ACL not found/.test(message);
    const why = isUnknown ? 'Your token is no longer valid: it has expired or was deleted.' : message;
    return [heading, h('p', {}, why), form(page, changed)];
}

function notFound() {
    const homeLink = h('a', { href: link`services` }, 'All services');
    return [h('h1', {}, 'Page not found'), h('p', {}, 'There is no page at this URL. ', homeLink)];
}
