// Virtualized lists for thousands of rows, with filtering. Only rows that changed are rendered again.

import { h, update } from './view.js';
import { icon, idle } from './parts.js';

/** Rows per block. Blocks near the viewport are rendered; the others are empty placeholders. */
const BLOCK_ROWS = 10;
/** Blocks rendered per step beyond the viewport, so that no step takes long. */
const STEP_BLOCKS = 2;
/** Blocks rendered above and below the viewport. */
const OVERSCAN_BLOCKS = 3;
/** Lists of at most this many blocks are fully rendered, so that the browser's find-in-page works. */
const FULL_RENDER_BLOCKS = 30;
/** How long scrolling must stop before blocks outside the viewport are rendered. */
const SCROLL_IDLE_MS = 100;

/** Block heights by URL and list, so that the scroll position can be restored. */
const heights = new Map();

/** Freezes the row order while the list is hovered or focused. New rows go last in the meantime. */
function stableOrder(listState, items, key) {
    if (!listState.node?.isConnected || !listState.node.matches(':hover, :focus-within')) return items;
    const position = new Map(listState.order.map((name, at) => [name, at]));
    return [...items].sort((a, b) => (position.get(key(a)) ?? Infinity) - (position.get(key(b)) ?? Infinity) || 0);
}

/** Finds the first block below a vertical position by binary search, since measuring every block is slow. */
function firstBlockBelow(blocks, line, edge) {
    let [low, high] = [0, blocks.length];
    while (low < high) {
        const middle = (low + high) >> 1;
        if (blocks[middle].getBoundingClientRect()[edge] > line) high = middle;
        else low = middle + 1;
    }
    return low;
}

/**
 * Renders the blocks in the viewport, then one more step around it, and empties distant blocks. Does not render the
 * rest of the page.
 */
function renderVisible(page, listState, delay = 0) {
    const { node, range, sizes } = listState;
    if (!page.open || !node?.isConnected) return;
    const blocks = node.children;
    const [first, last] = [firstBlockBelow(blocks, 0, 'bottom'), firstBlockBelow(blocks, innerHeight, 'top')];
    const spare = blocks.length > FULL_RENDER_BLOCKS ? OVERSCAN_BLOCKS : FULL_RENDER_BLOCKS;
    const [top, end] = [Math.max(0, first - spare), Math.min(blocks.length, last + spare)];
    const isFar = first > range[1] || last < range[0];
    let [from, to] = isFar ? [first, last] : [Math.min(range[0], first), Math.max(range[1], last)];
    if (from === range[0] && to === range[1]) {
        // Each step has a fixed cost, so take only full steps while scrolling.
        const least = delay ? STEP_BLOCKS : 1;
        if (end - to >= least) to += STEP_BLOCKS;
        else if (from - top >= least) from -= STEP_BLOCKS;
        else return;
    }
    [from, to] = [Math.max(from, top), Math.min(to, end)];
    for (let at = range[0]; at < range[1]; at++) if (blocks[at]) sizes[at] = blocks[at].offsetHeight;
    const seen = blocks[first];
    const before = seen?.getBoundingClientRect().top;
    listState.range = [from, to];
    listState.held = focusedBlock(listState);
    for (let at = 0; at < blocks.length; at++) {
        const isNear = (at >= from && at < to) || at === listState.held;
        if (isNear !== listState.blocks[at].isNear) update(blocks[at], listState.block(at).element);
    }
    // Compensate for blocks above whose real height differs from the estimate.
    if (seen && first > from) scrollBy(0, seen.getBoundingClientRect().top - before);
    scheduleRender(page, listState, delay);
}

function scheduleRender(page, listState, delay) {
    clearTimeout(listState.timer);
    listState.timer = setTimeout(renderVisible, delay, page, listState);
}

/**
 * Renders a list. `key` identifies an item and `row` renders it. Rows are cached, so `row` may depend only on the item
 * and the token's permissions. `name` distinguishes the lists of a page.
 */
export function list(page, items, { key, row, name = 'rows', label }) {
    const listState = (page.state[name] ??= initList(page, name));
    const arranged = stableOrder(listState, items, key);
    listState.order = arranged.map(key);
    // Rows show relative times, so invalidate the cache every minute.
    const around = JSON.stringify([page.may, Math.floor(Date.now() / 60_000)]);
    if (around !== listState.around) listState.rows.clear();
    const query = JSON.stringify(page.query);
    if (listState.query && query !== listState.query) listState.range = [0, STEP_BLOCKS];
    Object.assign(listState, { around, query });
    const element = (item, at) => {
        const cached = listState.rows.get(listState.order[at]);
        if (cached && (cached.item === item || cached.text === JSON.stringify(item))) {
            cached.item = item;
            return cached.element;
        }
        const created = h('li', { key: listState.order[at], role: 'listitem' }, row(item));
        listState.rows.set(listState.order[at], { item, text: JSON.stringify(item), element: created });
        return created;
    };
    listState.held = focusedBlock(listState);
    listState.blocks.length = Math.ceil(arranged.length / BLOCK_ROWS);
    listState.block = blockRenderer(listState, arranged, element, name);
    scheduleRender(page, listState, 0);
    const created = node => (listState.node = node);
    const blocks = Array.from(listState.blocks, (_, at) => listState.block(at).element);
    return h('div', { role: 'list', 'aria-label': label, onclick: open, mounted: created }, blocks);
}

/** Returns a function that renders a block, reusing the previous one if no row changed. */
function blockRenderer(listState, items, element, name) {
    const { sizes, blocks: before } = listState;
    return at => {
        const isNear = (at >= listState.range[0] && at < listState.range[1]) || at === listState.held;
        const start = at * BLOCK_ROWS;
        const part = isNear
            ? items.slice(start, start + BLOCK_ROWS).map((item, position) => element(item, start + position))
            : [];
        const old = before[at];
        if (
            old?.isNear === isNear &&
            old.part.length === part.length &&
            part.every((one, position) => one === old.part[position])
        )
            return old;
        const kind = isNear ? (part.length === BLOCK_ROWS ? `${name}.block` : name) : `${name}.block.far`;
        const created = node => sizes[at] && (node.style.containIntrinsicHeight = `auto ${sizes[at]}px`);
        before[at] = {
            part,
            isNear,
            element: h(`ul.rows.${kind}`, { key: at, role: 'presentation', mounted: created }, part),
        };
        return before[at];
    };
}

/** Returns the index of the focused block, which stays rendered regardless of scrolling. */
function focusedBlock({ node }) {
    let found = document.activeElement;
    while (found && found.parentNode !== node) found = found.parentNode;
    return found ? [...node.children].indexOf(found) : -1;
}

function initList(page, name) {
    const position = location.pathname + name;
    if (!heights.has(position)) heights.set(position, []);
    const listState = { order: [], rows: new Map(), blocks: [], range: [0, STEP_BLOCKS], sizes: heights.get(position) };
    addEventListener('scroll', () => renderVisible(page, listState, SCROLL_IDLE_MS), {
        passive: true,
        signal: page.signal,
    });
    return listState;
}

/** Makes the whole row clickable, while its text can still be selected. */
function open(event) {
    const line = event.target.closest('li > .line');
    if (!line || event.target.closest('a, button, input, select') || String(getSelection())) return;
    const { ctrlKey, metaKey, shiftKey } = event;
    const click = new MouseEvent('click', { bubbles: true, cancelable: true, ctrlKey, metaKey, shiftKey });
    (line.querySelector('button.opens') ?? line.querySelector('a.name'))?.dispatchEvent(click);
}

/** Lowercase search text of each item, cached across keystrokes. */
const cached = new WeakMap();

function texts(item, fields) {
    if (cached.has(item)) return cached.get(item);
    const found = Object.values(fields(item)).join('\n').toLowerCase();
    // Strings cannot be WeakMap keys.
    if (typeof item === 'object') cached.set(item, found);
    return found;
}

/** Fills the search text cache in idle-time batches, so that the first keystroke is fast. */
function prepare(items, fields, at = 0) {
    const some = items.slice(at, at + 200);
    if (typeof some.at(-1) === 'object' && !cached.has(some.at(-1))) {
        idle(() => {
            some.forEach(item => texts(item, fields));
            prepare(items, fields, at + some.length);
        });
    }
    return items;
}

/**
 * Filters items by terms that must all match, such as `web v2`. `a|b` matches either, `-x` negates, and `tag:v2`
 * searches only that field. `fields(item)` returns the searchable text by field name.
 */
export function matching(items, text, fields) {
    const terms = text.toLowerCase().split(/\s+/).filter(Boolean);
    if (!terms.length || !items.length) return prepare(items, fields);
    const names = Object.keys(fields(items[0]));
    const has = term => {
        const [name, ...rest] = term.split(':');
        if (!rest.length || !names.includes(name)) return item => texts(item, fields).includes(term);
        const needle = rest.join(':');
        return item => String(fields(item)[name]).toLowerCase().includes(needle);
    };
    const matches = term => {
        if (term[0] === '-' && term[1]) {
            const other = matches(term.slice(1));
            return item => !other(item);
        }
        const alternatives = term.split('|').map(has);
        return item => alternatives.some(alternative => alternative(item));
    };
    const conditions = terms.map(matches);
    return items.filter(item => conditions.every(matches => matches(item)));
}

/** Renders the filter input that `/` focuses. Its value is stored in the URL. */
export function filter(page, hint) {
    const type = event => page.set({ filter: event.target.value });
    const attributes = {
        type: 'search',
        value: page.query.filter ?? '',
        placeholder: hint,
        'aria-label': hint,
        oninput: type,
        autocomplete: 'off',
    };
    return h(
        'label.filter',
        {},
        icon('search'),
        h('input', { ...attributes, spellcheck: 'false' }),
        h('kbd', { 'aria-hidden': 'true' }, '/'),
    );
}

/** Renders mutually exclusive filter links, each with its number of matches. */
export function choices(page, name, options) {
    const chosen = page.query[name] ?? '';
    const choose = value => event => (event.preventDefault(), event.stopPropagation(), page.set({ [name]: value }));
    const option = ([value, text, number, sign]) => {
        const current = value === chosen && 'true';
        const url = new URL(location);
        url.searchParams.set(name, value);
        return h(
            'a',
            { key: value, href: url.href, 'aria-current': current, onclick: choose(value) },
            sign && icon(sign),
            text,
            ' ',
            h('b', {}, number),
        );
    };
    return h('div.choices', { role: 'group' }, options.map(option));
}
