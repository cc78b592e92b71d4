// The intentions tab of a service: those with it as destination, and as source.

import { path } from '../api.js';
import { fallback, key, matched, checkForm, defaultPolicyNote, row } from '../intentions.js';
import { list } from '../list.js';
import { link } from '../routes.js';
import { heading } from '../tabs.js';
import { h } from '../view.js';

export const title = ({ service }) => service;
export const live = ({ service }) => path`connect/intentions/match?by=destination&name=${service}`;
export const more = ({ service }) => ({
    calls: path`connect/intentions/match?by=source&name=${service}`,
    services: 'catalog/services',
    fallback,
});
export const rights = ({ service }) => ({ write: ['intention', service, 'write'] });

export function show(page) {
    const { service } = page.params;
    const all = matched(page.data, service);
    const calls = matched(page.more.calls, service);
    // For each destination, only the first intention applies.
    const isDecisive = ({ DestinationName: name }, at) =>
        name !== service && calls.findIndex(two => two.DestinationName === name) === at;
    const decisive = calls.filter(isDecisive);
    return [
        heading(service, '/intentions'),
        h(
            'div.tools',
            {},
            h('h2', {}, 'As destination'),
            page.may.write && h('a.button', { href: link`services/${service}/intentions/create` }, 'New intention'),
        ),
        list(page, all, { key, row, name: 'intentions', label: 'As destination' }),
        !all.length && h('p.empty', {}, 'No intentions have this service as their destination.'),
        defaultPolicyNote(all, page.more.fallback),
        checkForm(page, service),
        decisive.length > 0 && [
            h('h2', {}, 'As source'),
            list(page, decisive, { key, row, name: 'calls', label: 'As source' }),
        ],
    ];
}
