// Keyboard shortcuts for all views. Single-key shortcuts are disabled while a form field has focus.

import { dialog } from './dialog.js';
import { palette } from './palette.js';
import { h } from './view.js';

const shortcuts = [
    ['/', 'filter the list'],
    ['↓ ↑', 'move between rows'],
    ['Enter', 'open the row, or the first row from the filter'],
    ['Esc', 'go back, or clear the filter'],
    ['Ctrl K', 'search everything'],
    ['Ctrl Enter', 'save the current edit'],
    ['?', 'show these shortcuts'],
];

const help = () =>
    dialog('prompt', 'Keyboard shortcuts', ({ close }) => [
        h('h2', {}, 'Keyboard shortcuts'),
        h(
            'dl.facts',
            {},
            shortcuts.map(([key, what]) =>
                h(
                    'div',
                    { key },
                    h(
                        'dt',
                        {},
                        key.split(' ').map((part, at) => [at > 0 && ' ', h('kbd', {}, part)]),
                    ),
                    h('dd', {}, what),
                ),
            ),
        ),
        h('div.buttons', {}, h('button', { onclick: () => close() }, 'Close')),
    ]);

const field = () => document.querySelector('main .filter input');
const rows = () => [...document.querySelectorAll('main li a.name')];

/** Moves focus by one row, or between the filter and the first row. */
function move(step) {
    const all = rows();
    const at = all.indexOf(document.activeElement.closest?.('li')?.querySelector('a.name'));
    const next = at < 0 ? all[0] : all[at + step];
    if (next) next.focus();
    else if (step < 0) field()?.focus();
}

/** Installs the key handler. `go` navigates to a URL, and `back` goes to the previous page. */
export function listen({ go, back }) {
    addEventListener('keydown', event => {
        if ((event.ctrlKey || event.metaKey) && event.key.toLowerCase() === 'k') {
            event.preventDefault();
            return palette(go);
        }
        if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return;
        const isFilter = event.target === field();
        if (event.target.matches?.('input, textarea, select') && !isFilter) return;
        const actions = {
            ...((isFilter || event.target.closest?.('main li')) && {
                ArrowDown: () => move(1),
                ArrowUp: () => move(-1),
            }),
            ...(isFilter
                ? {
                      Enter: () => rows()[0]?.click(),
                      Escape: () => (event.target.value ? clear(event.target) : event.target.blur()),
                  }
                : {
                      '/': () => field()?.focus(),
                      '?': help,
                      Escape: back,
                  }),
        };
        const act = actions[event.key];
        if (!act) return;
        event.preventDefault();
        act();
    });
}

function clear(input) {
    input.value = '';
    input.dispatchEvent(new Event('input'));
}
