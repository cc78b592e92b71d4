// Editor for the L7 permissions of an intention.

import { icon } from './parts.js';
import { comparisons, paths, tokens, matcherOf } from './requests.js';
import { h } from './view.js';

/** Header matchers that support `IgnoreCase`. */
const cased = ['Exact', 'Prefix', 'Suffix', 'Contains'];

/** Converts API permissions to the editor's form. Unknown fields are passed through. */
export const read = all =>
    all.map(({ Action, HTTP, ...others }) => {
        const how = matcherOf(paths, HTTP ?? {}) ?? 'PathPrefix';
        return {
            action: Action,
            how,
            path: HTTP?.[how] ?? '/',
            methods: (HTTP?.Methods ?? []).join(', '),
            headers: (HTTP?.Header ?? []).map(({ Name, Invert, IgnoreCase, ...one }) => {
                const how = matcherOf(comparisons, one) ?? 'Present';
                const value = how === 'Present' ? '' : one[how];
                return { name: Name, how, value, isInverted: !!Invert, ignoresCase: !!IgnoreCase };
            }),
            others,
        };
    });

/** Converts the editor's permissions to the API's form. */
export const write = all =>
    all.map(({ action, how, path, methods, headers, others }) => ({
        ...others,
        Action: action,
        HTTP: {
            [how]: path.trim() || '/',
            Methods: methods
                .toUpperCase()
                .split(/[\s,]+/)
                .filter(Boolean),
            Header: headers.map(({ name, how, value, isInverted, ignoresCase }) => ({
                Name: name.trim(),
                [how]: how === 'Present' || value,
                Invert: isInverted,
                IgnoreCase: ignoresCase && cased.includes(how),
            })),
        },
    }));

/** Returns a new permission that allows every request. */
export const newPermission = () => ({
    action: 'allow',
    how: 'PathPrefix',
    path: '/',
    methods: '',
    headers: [],
    others: {},
});

const select = (label, value, options, change) =>
    h(
        'select',
        { 'aria-label': label, value, onchange: event => change(event.target.value) },
        Object.entries(options).map(([name, text]) => h('option', { key: name, value: name }, text)),
    );

const text = (label, value, change, attributes) =>
    h('input', {
        'aria-label': label,
        placeholder: label,
        value,
        spellcheck: 'false',
        autocomplete: 'off',
        oninput: event => change(event.target.value),
        ...attributes,
    });

/** Returns a copy of a list with the item at `at` replaced or removed. */
const replaced = (list, at, ...items) => [...list.slice(0, at), ...items, ...list.slice(at + 1)];

const remove = (label, act) => h('button.copy', { type: 'button', 'aria-label': label, onclick: act }, icon('cross'));

function header(one, at, set) {
    const change = name => value => set({ ...one, [name]: value });
    return h(
        'div.condition',
        { key: at },
        select('Condition', one.isInverted ? 'unless' : 'if', { if: 'if', unless: 'unless' }, value =>
            set({ ...one, isInverted: value === 'unless' }),
        ),
        text('Header', one.name, change('name'), { required: true }),
        select('Comparison', one.how, comparisons, change('how')),
        one.how !== 'Present' && text('Value', one.value, change('value'), { required: true }),
        cased.includes(one.how) &&
            h(
                'label',
                {},
                h('input', {
                    type: 'checkbox',
                    checked: one.ignoresCase,
                    onchange: event => change('ignoresCase')(event.target.checked),
                }),
                ' ignore case',
            ),
        remove(`Remove the condition on ${one.name || 'a header'}`, () => set()),
    );
}

function permission(one, at, all, change) {
    const set = (...items) => change(replaced(all, at, ...items));
    const to = name => value => set({ ...one, [name]: value });
    const setHeader = index => item => to('headers')(replaced(one.headers, index, ...(item ? [item] : [])));
    const moveUp = () => change([...all.slice(0, at - 1), one, all[at - 1], ...all.slice(at + 1)]);
    return h(
        'fieldset.permission',
        { key: at },
        h('legend', {}, at ? 'Otherwise' : 'First'),
        h(
            'div.condition',
            {},
            select('Action', one.action, { allow: 'allow', deny: 'deny' }, to('action')),
            text('Methods (default: all)', one.methods, to('methods')),
            h('span', {}, 'path'),
            select('Path comparison', one.how, paths, to('how')),
            text('Path', one.path, to('path'), { required: true }),
        ),
        one.headers.map((two, index) => header(two, index, setHeader(index))),
        tokens(one.others.JWT).map(line => h('p.hint', { key: line }, line)),
        h(
            'div.snippets',
            {},
            h(
                'button',
                {
                    type: 'button',
                    onclick: () =>
                        to('headers')([
                            ...one.headers,
                            { name: '', how: 'Exact', value: '', isInverted: false, ignoresCase: false },
                        ]),
                },
                'Add a header',
            ),
            at > 0 && h('button', { type: 'button', onclick: moveUp }, 'Move up'),
            all.length > 1 && h('button', { type: 'button', onclick: () => set() }, 'Remove'),
        ),
    );
}

/** Renders the editor. `change` receives the new list of permissions. */
export const editor = (all, change) =>
    h(
        'div.field',
        {},
        all.map((one, at) => permission(one, at, all, change)),
        h('button', { type: 'button', onclick: () => change([...all, newPermission()]) }, 'Add a permission'),
        h(
            'p.hint',
            {},
            'The first permission that matches a request applies; if none does, the default policy applies. Both services need an HTTP protocol in their service-defaults.',
        ),
    );
