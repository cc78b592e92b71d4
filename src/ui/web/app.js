// Entry point: client-side routing, history and rendering.

import { loadToken } from './account.js';
import { get, root, scope, token } from './api.js';
import { frame, title } from './frame.js';
import { Page } from './page.js';
import { visit } from './palette.js';
import { idle } from './parts.js';
import { files, find, link, load, redirectTarget } from './routes.js';
import { listen } from './shortcuts.js';
import { draw } from './view.js';

let page = null;
let datacenters = [];

/** Renders the page. On a live update, scrolls so that the hovered or focused row stays in place. */
function redraw(isUpdate) {
    const anchorRow =
        isUpdate && (document.querySelector('main li:focus-within') ?? document.querySelector('main li:hover'));
    const before = anchorRow && anchorRow.getBoundingClientRect().top;
    draw(document.body, frame({ page, datacenters, go, changed }));
    document.title = [page.code?.badge?.(page), title(page), page.datacenter, 'Tribune'].filter(Boolean).join(' · ');
    if (anchorRow?.isConnected) scrollBy(0, anchorRow.getBoundingClientRect().top - before);
}

/** Reloads the page's data after the token has changed. */
async function changed() {
    await loadToken();
    page.reset();
}

/** Placeholder view for when a view's module cannot be fetched. */
const unavailableView = {
    title: () => 'Not loaded',
    show: () => 'This page could not be loaded because the agent is not responding. Reload it in a moment.',
};

let navigations = 0;

/** Shows the page for the current URL. */
async function show() {
    const navigation = ++navigations;
    const address = redirectTarget(new URL(location));
    if (address) history.replaceState(history.state, '', address);
    const found = find(new URL(location));
    const code = found.file && (await load(found.file).catch(() => unavailableView));
    // A newer navigation started while the module was loading.
    if (navigation !== navigations) return;
    page?.stop();
    scope.datacenter = found.datacenter;
    page = new Page(found, code, { redraw, go });
    page.start();
    if (code) visit(title(page), location.pathname + location.search);
}

/** Goes back in history, or to the parent page if there is no history. */
function back() {
    if (history.state?.depth) return history.back();
    const above = location.pathname.replace(/[^/]+[/]?$/, '');
    if (above.length > link``.length) go(above.replace(/[/]$/, ''));
}

/** Navigates to an internal URL. With `instead`, replaces the current history entry. */
async function go(address, instead) {
    const depth = history.state?.depth ?? 0;
    if (instead) {
        history.replaceState({ depth }, '', address);
    } else {
        history.replaceState({ depth, scroll: scrollY }, '');
        history.pushState({ depth: depth + 1 }, '', address);
    }
    await show();
    scrollTo(0, 0);
    // Move focus so that screen readers start at the new content, not at the menu.
    if (!document.activeElement?.closest('main, dialog')) document.getElementById('content').focus();
}

/** Handles clicks on internal links without a page load. */
function onLinkClick(event) {
    const anchor = event.target.closest?.('a[href]');
    const isPlain = event.button === 0 && !event.metaKey && !event.ctrlKey && !event.shiftKey && !event.altKey;
    if (event.defaultPrevented || !isPlain || !anchor || anchor.target || anchor.download) return;
    if (!anchor.href.startsWith(root.href)) return;
    event.preventDefault();
    go(anchor.href);
}

async function open() {
    history.scrollRestoration = 'manual';
    addEventListener('click', onLinkClick);
    addEventListener('popstate', async event => {
        await show();
        scrollTo(0, event.state?.scroll ?? 0);
    });
    token.watch(changed);
    listen({ go, back });
    await show();
    [datacenters] = await Promise.all([get('catalog/datacenters').catch(() => []), loadToken()]);
    page.redraw();
    // Preload all views, so that navigation still works while the agent is unreachable.
    idle(() => files.forEach(file => load(file).catch(() => {})));
}

open();
