// The search palette for pages, services, nodes and keys. Opened with Ctrl+K or the menu button.

import { get, scope } from './api.js';
import { keyLink } from './crumbs.js';
import { dialog } from './dialog.js';
import { searchKeys } from './kv.js';
import { icon } from './parts.js';
import { link, menu } from './routes.js';
import { h } from './view.js';

/** Recently visited pages, newest first. */
const visited = [];
const MAX_RECENT = 6;
/** Maximum number of results shown. */
const MAX_RESULTS = 40;

/** Records a page visit. */
export function visit(name, address) {
    const at = visited.findIndex(one => one.address === address);
    if (at >= 0) visited.splice(at, 1);
    visited.unshift({ kind: 'recent', name, address });
    visited.length = Math.min(visited.length, MAX_RECENT + 1);
}

const pages = () => menu.map(([address, name]) => ({ kind: 'page', name, address: link([address]) }));

/** Fetches the services and nodes that the token can read. */
async function fetchItems() {
    const [services, nodes] = await Promise.all([
        get('catalog/services').catch(() => ({})),
        get('catalog/nodes').catch(() => []),
    ]);
    return [
        ...Object.keys(services).map(name => ({ kind: 'service', name, address: link`services/${name}` })),
        ...nodes.map(({ Node: name }) => ({ kind: 'node', name, address: link`nodes/${name}` })),
    ];
}

/** Ranks a name: a prefix match is best, then a match at a word boundary, then any substring. 0 means no match. */
function rank(name, terms) {
    const text = name.toLowerCase();
    if (!terms.every(term => text.includes(term))) return 0;
    if (text.startsWith(terms[0])) return 3;
    return new RegExp(`[^a-z0-9]${terms[0].replace(/[^a-z0-9]/g, '.')}`).test(text) ? 2 : 1;
}

function find(items, typed) {
    const terms = typed.toLowerCase().split(/\s+/).filter(Boolean);
    const ranked = items.map(item => ({ item, rank: rank(item.name, terms) })).filter(({ rank }) => rank);
    return ranked.sort((a, b) => b.rank - a.rank || a.item.name.length - b.item.name.length).map(({ item }) => item);
}

let isOpen = false;

/** Opens the palette. `go` navigates to the chosen result. */
export async function palette(go) {
    if (isOpen) return;
    isOpen = true;
    const here = location.pathname;
    let [items, keys, at, typed, timer] = [pages(), [], 0, '', 0];
    const address = await dialog('palette', 'Search', context => {
        if (!context.state.begun) {
            context.state.begun = true;
            fetchItems().then(found => ((items = [...pages(), ...found]), context.redraw()));
        }
        const found = (
            typed ? find([...items, ...keys], typed) : [...visited.filter(one => one.address !== here), ...pages()]
        ).slice(0, MAX_RESULTS);
        at = Math.max(0, Math.min(at, found.length - 1));
        const type = event => {
            [typed, at] = [event.target.value.trim(), 0];
            clearTimeout(timer);
            timer = setTimeout(async () => ((keys = await search(typed)), context.redraw()), 200);
            context.redraw();
        };
        const press = event => {
            const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
            if (step) at = (at + step + found.length) % (found.length || 1);
            else if (event.key === 'Escape') context.close();
            else if (event.key === 'Enter' && found[at]) return context.close(found[at].address);
            else return;
            event.preventDefault();
            context.redraw();
            document.getElementById(`found-${at}`)?.scrollIntoView({ block: 'nearest' });
        };
        const option = (one, index) =>
            h(
                'li',
                {
                    key: `${one.kind} ${one.address}`,
                    id: `found-${index}`,
                    role: 'option',
                    'aria-selected': String(index === at),
                    onclick: () => context.close(one.address),
                },
                h('span', {}, one.name),
                h('span.quiet', {}, one.kind),
            );
        return [
            h(
                'label.filter',
                {},
                icon('search'),
                h('input', {
                    type: 'search',
                    role: 'combobox',
                    'aria-label': 'Search pages, services, nodes, keys',
                    placeholder: 'Pages, services, nodes, keys',
                    autofocus: true,
                    'aria-expanded': 'true',
                    'aria-controls': 'found',
                    'aria-activedescendant': found.length ? `found-${at}` : null,
                    autocomplete: 'off',
                    spellcheck: 'false',
                    oninput: type,
                    onkeydown: press,
                }),
            ),
            h('ul', { id: 'found', role: 'listbox', 'aria-label': 'Results' }, found.map(option)),
            !found.length && h('p.empty', {}, 'No results.'),
        ];
    });
    isOpen = false;
    if (address) go(address);
}

/** Searches for keys by name. */
async function search(text) {
    if (text.length < 2) return [];
    const names = await searchKeys('', text).catch(() => []);
    return names.map(name => ({ kind: 'key', name, address: keyLink(name) }));
}
