// A form that checks a token's permissions with the servers' authorize endpoint.

import { request } from './api.js';
import { attempt } from './editor.js';
import { icon } from './parts.js';
import { h } from './view.js';

const resources = [
    'service',
    'node',
    'key',
    'session',
    'query',
    'event',
    'agent',
    'intention',
    'operator',
    'acl',
    'keyring',
    'mesh',
    'peering',
];
const accesses = resource => (resource === 'key' ? ['read', 'list', 'write'] : ['read', 'write']);
const hasName = resource => resources.indexOf(resource) < 8;

/** Renders the permission check form for the token with this secret. */
export function permissionCheckForm(page, secret) {
    const check = (page.state.permissionCheck ??= { resource: 'service', name: '' });
    const submit = async event => {
        event.preventDefault();
        const { resource, name = '' } = Object.fromEntries(new FormData(event.target));
        const body = accesses(resource).map(Access => ({ Resource: resource, Segment: name, Access }));
        const results = await attempt(page, async () =>
            (await request('internal/acl/authorize', { method: 'POST', body, secret })).json(),
        );
        if (results) Object.assign(check, { resource, name, results });
        page.redraw();
    };
    const choose = event => (Object.assign(check, { resource: event.target.value, results: null }), page.redraw());
    return h(
        'section',
        {},
        h('h2', {}, 'Check permissions'),
        h(
            'form.tools',
            { onsubmit: submit, autocomplete: 'off' },
            h(
                'select',
                { name: 'resource', 'aria-label': 'Resource', value: check.resource, onchange: choose },
                resources.map(name => h('option', { key: name, value: name }, name)),
            ),
            hasName(check.resource) &&
                h('input.short', {
                    name: 'name',
                    'aria-label': 'Resource name',
                    placeholder: 'name',
                    value: check.name,
                    spellcheck: 'false',
                }),
            h('button', {}, 'Check'),
        ),
        check.results &&
            h(
                'p',
                { role: 'status' },
                check.results.map(({ Access, Allow }) =>
                    h(
                        `span.state.${Allow ? 'passing' : 'critical'}`,
                        { key: Access },
                        icon(Allow ? 'passing' : 'critical'),
                        ` ${Allow ? 'may' : 'may not'} ${Access} `,
                    ),
                ),
                h('b', {}, [check.resource, check.name].join(' ')),
            ),
    );
}
