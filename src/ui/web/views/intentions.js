// The list of all intentions in the datacenter.

import {
    sourceOf,
    effectOf,
    fallback,
    key,
    checkForm,
    defaultPolicyNote,
    row,
    describeIntention,
} from '../intentions.js';
import { filter, list, matching } from '../list.js';
import { link } from '../routes.js';
import { h } from '../view.js';

export const title = () => 'Intentions';
export const live = () => 'connect/intentions';
export const isEmpty = data => !data?.length;
export const more = () => ({ services: 'catalog/services', fallback });
export const rights = () => ({ write: ['intention', '', 'write'] });

/** Groups intentions by destination, with the wildcard last, and sorts each group by precedence. */
function arranged(all) {
    const about = one => `${one.DestinationName === '*' ? 1 : 0}${one.DestinationName}`;
    return [...all].sort((a, b) => (about(a) < about(b) ? -1 : about(a) > about(b) ? 1 : b.Precedence - a.Precedence));
}

const searchFields = one => ({
    source: sourceOf(one),
    destination: one.DestinationName,
    action: effectOf(one),
    about: `${describeIntention(one)}\n${one.Description ?? ''}`,
});

export function show(page) {
    const all = page.data ?? [];
    const found = matching(arranged(all), page.query.filter ?? '', searchFields);
    return [
        h('h1', {}, 'Intentions'),
        h(
            'p.summary',
            {},
            'Intentions control which services in the mesh may call each other. The most specific one applies.',
        ),
        h(
            'div.tools',
            {},
            filter(page, 'Filter by service, allow, deny, description'),
            page.may.write && h('a.button', { href: link`intentions/create` }, 'New intention'),
        ),
        list(page, found, { key, row, name: 'intentions', label: 'Intentions' }),
        !found.length && h('p.empty', {}, all.length ? 'No intention matches the filter.' : 'There are no intentions.'),
        defaultPolicyNote(all, page.more.fallback, true),
        checkForm(page),
    ];
}
