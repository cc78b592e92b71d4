// Modal dialogs. The native `<dialog>` element traps focus, closes on Esc and restores focus afterwards.

import { draw, h } from './view.js';
import { icon } from './parts.js';

/** Opens a dialog that `show({ close, redraw, state })` renders. Resolves to the value passed to `close`. */
export function dialog(name, label, show) {
    return new Promise(done => {
        const node = document.createElement('dialog');
        node.className = name;
        node.setAttribute('aria-label', label);
        const context = { state: {}, close: result => ((context.result = result), node.close()) };
        context.redraw = () => draw(node, show(context));
        node.addEventListener('close', () => (node.remove(), done(context.result)));
        node.addEventListener('mousedown', event => event.target === node && node.close());
        document.body.append(node);
        context.redraw();
        node.showModal();
    });
}

/**
 * Opens a confirmation dialog that runs `act(values)`, and stays open with the error if that fails. `text` is a list of
 * paragraphs, and `fields` a list of `{ name, label, value, hint, required }`. Resolves to true on success.
 */
export function confirm({ title, text = [], fields = [], action, danger, act }) {
    return dialog('prompt', title, context => {
        const { state, close, redraw } = context;
        const submit = async event => {
            event.preventDefault();
            if (state.busy) return;
            Object.assign(state, { busy: true, failure: null });
            redraw();
            try {
                await act(Object.fromEntries(new FormData(event.target)));
                close(true);
            } catch (error) {
                Object.assign(state, { busy: false, failure: error.message });
                redraw();
            }
        };
        return h(
            'form',
            { onsubmit: submit, autocomplete: 'off' },
            h('h2', {}, title),
            text.filter(Boolean).map(part => (part.tag ? part : h('p', {}, part))),
            fields.map(field),
            state.failure && h('p.notice', { role: 'alert' }, icon('critical'), ' ', state.failure),
            h(
                'div.buttons',
                {},
                h(danger ? 'button.danger' : 'button.main', { disabled: state.busy }, state.busy ? 'Working…' : action),
                // Focus Cancel for destructive actions, so that an extra Enter is harmless.
                h('button', { type: 'button', autofocus: danger, onclick: () => close(false) }, 'Cancel'),
            ),
        );
    });
}

/** Renders a form field with a label and an optional hint. */
export function field({ name, label, value = '', hint, area, ...rest }) {
    const attributes = {
        id: `field-${name}`,
        name,
        value,
        'aria-describedby': hint && `hint-${name}`,
        spellcheck: 'false',
        ...rest,
    };
    return h(
        'div.field',
        { key: name },
        h('label', { for: attributes.id }, label),
        h(area ? 'textarea' : 'input', attributes),
        hint && h('p.hint', { id: `hint-${name}` }, hint),
    );
}
