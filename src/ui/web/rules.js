// Editor for ACL policy rules, with snippets and basic linting.

import { h } from './view.js';

const levels = ['read', 'write', 'deny'];

/** Resources that take a name. Each also has a `_prefix` form. */
const named = ['agent', 'event', 'key', 'node', 'query', 'service', 'session'];
const plain = ['acl', 'keyring', 'mesh', 'operator', 'peering'];

/** Snippets for the most common rules. */
const examples = [
    ['service', 'service "" {\n  policy = "write"\n}\n'],
    ['service_prefix', 'service_prefix "" {\n  policy = "read"\n}\n'],
    ['node_prefix', 'node_prefix "" {\n  policy = "read"\n}\n'],
    ['key_prefix', 'key_prefix "" {\n  policy = "write"\n}\n'],
    ['key', 'key "" {\n  policy = "deny"\n}\n'],
    ['session_prefix', 'session_prefix "" {\n  policy = "write"\n}\n'],
    ['query_prefix', 'query_prefix "" {\n  policy = "read"\n}\n'],
    ['event_prefix', 'event_prefix "" {\n  policy = "write"\n}\n'],
    ['agent_prefix', 'agent_prefix "" {\n  policy = "read"\n}\n'],
    ['operator', 'operator = "read"\n'],
    ['acl', 'acl = "read"\n'],
];

/** Reports, by line, unknown keywords and access levels that the servers would ignore or reject. */
export function problems(text) {
    if (/^\s*\{/.test(text)) return [];
    const known = new Set([...plain, ...named.flatMap(name => [name, `${name}_prefix`])]);
    return text.split('\n').flatMap((line, at) => {
        const code = line.replace(/(#|[/]{2}).*$/, '');
        const [, word] = /^\s*([a-z_]+)\s*(?:=|"[^"]*"\s*\{)/i.exec(code) ?? [];
        const level = /(?:policy|intentions|^\s*(?:acl|keyring|mesh|operator|peering))\s*=\s*"([^"]*)"/i.exec(
            code,
        )?.[1];
        const isKnown = !word || known.has(word) || word === 'policy' || word === 'intentions';
        const fits = level === undefined || [...levels, 'list'].includes(level.toLowerCase());
        return [
            !isKnown && `Line ${at + 1}: unknown keyword ${word}`,
            !fits && `Line ${at + 1}: "${level}" is not read, write, deny or, for keys, list`,
        ].filter(Boolean);
    });
}

/** Renders a text area for rules, with buttons that insert snippets. */
export function editor({ id, value, disabled, change }) {
    const put = text => () => {
        const field = document.getElementById(id);
        const before = field.value && !field.value.endsWith('\n') ? '\n' : '';
        const start = field.value.length + before.length;
        change(field.value + before + text);
        field.focus();
        // Put the cursor between the quotes of the name.
        const at = text.indexOf('""');
        field.setSelectionRange(start + (at < 0 ? text.length : at + 1), start + (at < 0 ? text.length : at + 1));
    };
    const wrong = problems(value);
    return [
        h('textarea', {
            id,
            value,
            disabled,
            spellcheck: 'false',
            rows: Math.min(24, value.split('\n').length + 3),
            oninput: event => change(event.target.value),
            'aria-describedby': wrong.length > 0 && `${id}-wrong`,
        }),
        wrong.length > 0 &&
            h(
                'ul.notice.warning',
                { id: `${id}-wrong` },
                wrong.map(text => h('li', { key: text }, text)),
            ),
        !disabled &&
            h(
                'p.snippets',
                {},
                'Add: ',
                examples.map(([name, text]) => h('button', { key: name, type: 'button', onclick: put(text) }, name)),
            ),
    ];
}
