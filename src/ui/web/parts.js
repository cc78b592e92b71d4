// Shared components and formatters: icons, states, times, copy buttons and tags.

import { draw, h } from './view.js';

/** SVG paths on a 16x16 grid. Overlapping parts are holes (even-odd fill). */
const icons = {
    critical:
        'M8 .5a7.5 7.5 0 1 0 0 15 7.5 7.5 0 0 0 0-15ZM5.4 4 8 6.6 10.6 4 12 5.4 9.4 8l2.6 2.6-1.4 1.4L8 9.4 5.4 12 4 10.6 6.6 8 4 5.4Z',
    partial: 'M3.6 2.2 8 6.6l4.4-4.4 1.4 1.4L9.4 8l4.4 4.4-1.4 1.4L8 9.4l-4.4 4.4-1.4-1.4L6.6 8 2.2 3.6Z',
    warning: 'M8 1 .4 14.6h15.2ZM7.1 5.8h1.8v4.4H7.1Zm0 5.4h1.8V13H7.1Z',
    passing: 'M6.3 13.1 1.5 8.6 3 7.1l3.2 3L12.9 3l1.6 1.4Z',
    maintenance: 'M3.5 2.5h3v11h-3Zm6 0h3v11h-3Z',
    none: 'M3.5 7h9v2h-9Z',
    copy: 'M5 1h9v10h-3v4H2V5h3Zm1.5 1.5V5H11v4.5h1.5v-7ZM3.5 6.5v7h6v-7Z',
    search: 'M7 1a6 6 0 1 0 3.5 10.8l3.3 3.4 1.4-1.4-3.4-3.3A6 6 0 0 0 7 1Zm0 2a4 4 0 1 1 0 8 4 4 0 0 1 0-8Z',
    directory: 'M1 2.5h5l1.5 2H15v9H1ZM2.5 6v6h11V6Z',
    key: 'M3 2h10v12H3Zm1.5 1.5v9h7v-9ZM6 6h4v1.3H6Zm0 2.7h4V10H6Z',
    lock: 'M4 6V4.5a4 4 0 0 1 8 0V6h1.5v9h-11V6Zm1.6 0h4.8V4.5a2.4 2.4 0 0 0-4.8 0Z',
    person: 'M8 1.5a3.5 3.5 0 1 0 0 7 3.5 3.5 0 0 0 0-7ZM1.5 15c0-3.6 2.9-5.5 6.5-5.5s6.5 1.9 6.5 5.5Z',
    cross: 'M3.4 2 8 6.6 12.6 2 14 3.4 9.4 8l4.6 4.6-1.4 1.4L8 9.4 3.4 14 2 12.6 6.6 8 2 3.4Z',
    menu: 'M2 3h12v1.8H2Zm0 4.1h12v1.8H2Zm0 4.1h12V13H2Z',
};

/** Renders a decorative icon. It is hidden from screen readers, so it needs a label next to it. */
export const icon = name =>
    h(
        `svg.icon.${name}`,
        { viewBox: '0 0 16 16', 'aria-hidden': 'true' },
        h('path', { d: icons[name], 'fill-rule': 'evenodd' }),
    );

/** State labels, worst first. */
export const states = {
    critical: 'critical',
    partial: 'partly critical',
    warning: 'warning',
    maintenance: 'maintenance',
    passing: 'healthy',
    none: 'no checks',
};

/** Renders a state's icon and label. With `quiet`, the label is for screen readers only. */
export const state = (name, quiet) =>
    quiet
        ? h(`span.state.${name}`, { role: 'img', 'aria-label': states[name] }, icon(name))
        : h(`span.state.${name}`, {}, icon(name), ` ${states[name]}`);

/** Runs a callback when the browser is idle. */
export const idle = window.requestIdleCallback ?? setTimeout;

const today = date => date.toDateString() === new Date().toDateString();
const two = number => String(number).padStart(2, '0');

/** Formats a time as `02:58`, with the date unless it is today. */
export function clock(time) {
    const date = new Date(time);
    const hour = `${two(date.getHours())}:${two(date.getMinutes())}`;
    return today(date) ? hour : `${date.getDate()} ${date.toLocaleString('en', { month: 'short' })} ${hour}`;
}

/** Formats the time elapsed since `time`, such as `14 min`. */
export function ago(time) {
    const seconds = Math.max(0, (Date.now() - new Date(time)) / 1000);
    const units = [
        [60, 's'],
        [3600, 'min'],
        [172800, 'h'],
        [Infinity, 'days'],
    ];
    const sizes = [1, 60, 3600, 86400];
    const at = units.findIndex(([limit]) => seconds < limit);
    return `${Math.floor(seconds / sizes[at])} ${units[at][1]}`;
}

const numberFormat = new Intl.NumberFormat('en');

/** Formats a count with its noun: `1 node`, `3 nodes`. */
export const count = (number, one, many = `${one}s`) => `${numberFormat.format(number)} ${number === 1 ? one : many}`;

/** Formats a byte size, such as `1.5 KB`. */
export function size(bytes) {
    if (bytes < 1000) return count(bytes, 'byte');
    return bytes < 1e6 ? `${(bytes / 1000).toFixed(bytes < 1e4 ? 1 : 0)} KB` : `${(bytes / 1e6).toFixed(1)} MB`;
}

/** Shows a brief status message, which screen readers also announce. */
export function toast(text) {
    const container =
        document.getElementById('toast') ??
        document.body.appendChild(Object.assign(document.createElement('div'), { id: 'toast' }));
    container.setAttribute('role', 'status');
    draw(container, text);
    clearTimeout(toast.timer);
    toast.timer = setTimeout(() => draw(container), 3000);
}

/** Copies text to the clipboard. Falls back to `execCommand`, since the Clipboard API needs a secure context. */
export async function copy(text) {
    if (navigator.clipboard) {
        await navigator.clipboard.writeText(text);
    } else {
        const field = document.createElement('textarea');
        field.value = text;
        (document.querySelector('dialog[open]') ?? document.body).append(field);
        field.select();
        document.execCommand('copy');
        field.remove();
    }
    toast(`Copied: ${text.length > 60 ? `${text.slice(0, 60)}…` : text}`);
}

/** Renders a value as code with a copy button. */
export function copyable(text, shown = text) {
    const button = h(
        'button.copy',
        { type: 'button', title: 'Copy', 'aria-label': `Copy ${text}`, onclick: () => copy(text) },
        icon('copy'),
    );
    return h('span.copied', {}, h('code', {}, shown), button);
}

/** Renders name and value pairs as a description list. */
export const detailList = pairs =>
    h(
        'dl.facts',
        {},
        pairs
            .filter(Boolean)
            .map(([name, ...value]) => h('div', { key: name }, h('dt', {}, name), h('dd', {}, ...value))),
    );

/** Renders a user-supplied value, as a link if it is an HTTP or HTTPS URL. */
export function value(text) {
    const address = /^https?:[/]{2}\S+$/i.test(text) && URL.canParse(text);
    return address ? h('a', { href: text, target: '_blank', rel: 'noreferrer noopener' }, text) : text;
}

export const tag = name => h('span.tag', { key: name, title: name }, name);
