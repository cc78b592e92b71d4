// Table of ACL object kinds: their API paths, labels and editable fields. The ACL lists and forms are generated from
// it.

import { path } from './api.js';
import { ago, clock } from './parts.js';

/** API paths of a kind: `all` lists, `make` creates, and `at(id)` addresses one object. */
const api = (all, make, at) => ({ all, make, at });

const links = (name, label, kind, hint) => ({ name, label, links: kind, hint });

/** Converts identities to and from one line of text, such as `web, api:dc2`. */
const services = {
    read: list =>
        (list ?? []).map(({ ServiceName, Datacenters }) => [ServiceName, ...(Datacenters ?? [])].join(':')).join(', '),
    write: text =>
        names(text).map(name => {
            const [ServiceName, ...Datacenters] = name.split(':');
            return Datacenters.length ? { ServiceName, Datacenters } : { ServiceName };
        }),
};
const nodes = {
    read: list => (list ?? []).map(({ NodeName, Datacenter }) => `${NodeName}:${Datacenter}`).join(', '),
    write: (text, datacenter) =>
        names(text).map(name => {
            const [NodeName, Datacenter = datacenter] = name.split(':');
            return { NodeName, Datacenter };
        }),
};
const names = text => text.split(/[\s,]+/).filter(Boolean);
const list = { read: values => (values ?? []).join(', '), write: text => names(text) };

const grants = [
    links('Policies', 'Policies', 'policies'),
    {
        name: 'ServiceIdentities',
        label: 'Service identities',
        ...services,
        hint: 'Names, or name:datacenter. Each may register itself and its sidecar, and discover everything.',
    },
    { name: 'NodeIdentities', label: 'Node identities', ...nodes, hint: 'Names, or name:datacenter.' },
];

/**
 * ACL object kinds, keyed by URL segment. `id` names the identifying field, `name` returns the display name, `summary`
 * the summary line, and `uses` the linked objects by kind. A field has either `links` to another kind, or `read` and
 * `write` to convert between the API value and text. Fields marked `first` can be set only on creation.
 */
export const kinds = {
    tokens: {
        one: 'token',
        many: 'Tokens',
        id: 'AccessorID',
        ...api('acl/tokens', 'acl/token', id => path`acl/token/${id}`),
        name: token => token.Description || `No description (${token.AccessorID.slice(0, 8)})`,
        summary: token => [
            token.ExpirationTime && `valid until ${clock(token.ExpirationTime)}`,
            token.AuthMethod && `issued by ${token.AuthMethod}`,
            token.Local && 'this datacenter only',
            `created ${ago(token.CreateTime)} ago`,
        ],
        uses: token => ({ policies: token.Policies, roles: token.Roles }),
        fields: [
            { name: 'Description', label: 'Description' },
            grants[0],
            links('Roles', 'Roles', 'roles'),
            ...grants.slice(1),
            {
                name: 'ExpirationTTL',
                label: 'Valid for',
                first: true,
                hint: 'For example 720h. Leave empty for a token that never expires.',
            },
            { name: 'Local', label: 'Valid in this datacenter only', first: true, yes: true },
        ],
    },
    policies: {
        one: 'policy',
        many: 'Policies',
        id: 'ID',
        ...api('acl/policies', 'acl/policy', id => path`acl/policy/${id}`),
        name: policy => policy.Name,
        summary: policy => [policy.Description, policy.Datacenters && `in ${policy.Datacenters.join(', ')}`],
        uses: () => ({}),
        isFixed: policy => policy.Name?.startsWith('builtin/') || policy.ID === '00000000-0000-0000-0000-000000000001',
        fields: [
            { name: 'Name', label: 'Name', required: true },
            { name: 'Description', label: 'Description' },
            { name: 'Rules', label: 'Rules', rules: true },
            { name: 'Datacenters', label: 'Valid datacenters', ...list, hint: 'Leave empty for all datacenters.' },
        ],
    },
    roles: {
        one: 'role',
        many: 'Roles',
        id: 'ID',
        ...api('acl/roles', 'acl/role', id => path`acl/role/${id}`),
        name: role => role.Name,
        summary: role => [role.Description],
        uses: role => ({ policies: role.Policies }),
        fields: [
            { name: 'Name', label: 'Name', required: true },
            { name: 'Description', label: 'Description' },
            ...grants,
        ],
    },
    'auth-methods': {
        one: 'auth method',
        many: 'Auth methods',
        id: 'Name',
        ...api('acl/auth-methods', 'acl/auth-method', name => path`acl/auth-method/${name}`),
        name: method => method.DisplayName || method.Name,
        summary: method => [
            method.Type,
            method.Description,
            method.MaxTokenTTL && method.MaxTokenTTL !== '0s' && `token TTL ${method.MaxTokenTTL}`,
        ],
        uses: () => ({}),
        fields: [
            { name: 'Name', label: 'Name', required: true, first: true },
            { name: 'Type', label: 'Type', first: true, options: ['jwt', 'kubernetes', 'aws-iam'] },
            { name: 'Description', label: 'Description' },
            { name: 'MaxTokenTTL', label: 'Maximum token TTL', hint: 'For example 30m.' },
            { name: 'Config', label: 'Configuration', json: true, hint: 'JSON. The fields depend on the type.' },
        ],
    },
    'binding-rules': {
        one: 'binding rule',
        many: 'Binding rules',
        id: 'ID',
        ...api('acl/binding-rules', 'acl/binding-rule', id => path`acl/binding-rule/${id}`),
        name: rule => `${rule.BindType} ${rule.BindName}`,
        summary: rule => [
            `auth method ${rule.AuthMethod}${rule.Selector ? `, selector ${rule.Selector}` : ''}`,
            rule.Description,
        ],
        uses: rule => ({ 'auth-methods': [{ ID: rule.AuthMethod, Name: rule.AuthMethod }] }),
        fields: [
            { name: 'AuthMethod', label: 'Auth method', first: true, required: true },
            {
                name: 'Selector',
                label: 'Selector',
                hint: 'A filter expression, for example value.project == "shop". Leave empty to match every login.',
            },
            {
                name: 'BindType',
                label: 'Bind type',
                options: ['service', 'node', 'role', 'policy', 'templated-policy'],
            },
            {
                name: 'BindName',
                label: 'Bind name',
                required: true,
                hint: 'May interpolate identity attributes: ${value.project}',
            },
            { name: 'Description', label: 'Description' },
        ],
    },
};
