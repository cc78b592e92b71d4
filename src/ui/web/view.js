// A minimal virtual DOM. Existing nodes are reused, which preserves focus, selection, scroll positions and open
// details. Strings always become text nodes, never markup, which prevents XSS.

/**
 * Creates a virtual node. Children are nodes, strings, numbers or arrays of these. `null`, `false` and `undefined`
 * reserve a position, so that later siblings retain their identity. Attributes that start with `on` are event handlers,
 * `key` identifies a list item, and `mounted` is called once with the new DOM node. `h('p.quiet.small', ...)` has two
 * classes.
 */
export function h(name, attributes, ...children) {
    const [tag, ...classes] = name.split('.');
    const { key, mounted, ...rest } = attributes ?? {};
    if (classes.length) rest.class = [...classes, rest.class].filter(Boolean).join(' ');
    return { tag, key, mounted, attributes: rest, children };
}

/** Renders `children` as the content of `node`. */
export function draw(node, ...children) {
    const active = document.activeElement;
    node.drawn = patch(node, node.drawn ?? new Map(), children);
    if (active !== document.activeElement && active?.isConnected) active.focus({ preventScroll: true });
}

/** Unicode bidirectional controls, which could be used to spoof a name. */
const bidiControls = /[\u202a-\u202e\u2066-\u2069]/g;
const visible = text =>
    text.replace(bidiControls, character => `‹U+${character.codePointAt(0).toString(16).toUpperCase()}›`);

/** Flattens children into a map, keyed by position or by their `key` within a nested array. */
function flatten(children, before = '', found = new Map()) {
    children.forEach((child, at) => {
        if (child == null || child === false || child === true) return;
        const slot = before + (child.key === undefined ? at : `:${child.key}`);
        if (Array.isArray(child)) flatten(child, `${slot}/`, found);
        else found.set(slot, typeof child === 'object' ? child : visible(String(child)));
    });
    return found;
}

function patch(parent, before, children) {
    const after = new Map();
    for (const [slot, vnode] of flatten(children)) {
        const old = before.get(slot);
        const isReusable =
            old && (typeof vnode === 'string' ? old.vnode.tag === undefined : old.vnode.tag === vnode.tag);
        after.set(slot, isReusable ? update(old, vnode) : make(vnode));
    }
    if (before.size) {
        const retained = new Set(after.values());
        for (const node of before.values()) if (!retained.has(node)) node.remove();
    }
    let next = parent.firstChild;
    for (const node of after.values()) {
        if (node !== next && next && node === next.nextSibling) {
            // The node in between has moved down; it is inserted again when its turn comes.
            next.remove();
            next = node;
        }
        if (node === next) next = next.nextSibling;
        else parent.insertBefore(node, next);
    }
    return after;
}

const svgTags = ['svg', 'path', 'circle'];

function make(vnode) {
    if (typeof vnode === 'string') return Object.assign(document.createTextNode(vnode), { vnode });
    const node = svgTags.includes(vnode.tag)
        ? document.createElementNS('http://www.w3.org/2000/svg', vnode.tag)
        : document.createElement(vnode.tag);
    node.vnode = vnode;
    node.drawn = patch(node, new Map(), vnode.children);
    for (const [name, value] of Object.entries(vnode.attributes)) set(node, name, value);
    vnode.mounted?.(node);
    return node;
}

/** Updates a rendered node to match `vnode`, which must have the same tag. */
export function update(node, vnode) {
    const was = node.vnode;
    if (was === vnode) return node;
    node.vnode = vnode;
    if (typeof vnode === 'string') {
        node.data = vnode;
        return node;
    }
    node.drawn = patch(node, node.drawn, vnode.children);
    for (const name of Object.keys(was.attributes)) if (!(name in vnode.attributes)) set(node, name, null);
    for (const [name, value] of Object.entries(vnode.attributes)) {
        if (value !== was.attributes[name]) set(node, name, value);
    }
    return node;
}

/** User-editable state must be set as a DOM property, since the attribute is only the initial value. */
const properties = ['value', 'checked', 'selected', 'indeterminate'];

function set(node, name, value) {
    // Discard the handler's result, because returning `false` would prevent the default action.
    if (name.startsWith('on')) node[name] = value && (event => void value(event));
    else if (properties.includes(name)) {
        if (node[name] !== value) node[name] = value ?? '';
    } else if (value == null || value === false) node.removeAttribute(name);
    else node.setAttribute(name, value === true ? '' : value);
}
