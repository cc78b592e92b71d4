// The ACL lists: tokens, policies, roles, auth methods and binding rules.

import { kinds } from '../access.js';
import { filter, list, matching } from '../list.js';
import { count } from '../parts.js';
import { link } from '../routes.js';
import { tabs } from '../tabs.js';
import { h } from '../view.js';

/** `/acls` without a kind shows the tokens. */
const kindOf = params => kinds[params.kind] ?? kinds.tokens;

export const title = params => kindOf(params).many;
export const live = params => kindOf(params).all;
/** Fetches the objects that can link to the listed ones. */
export const more = params =>
    params.kind === 'policies'
        ? { tokens: kinds.tokens.all, roles: kinds.roles.all }
        : params.kind === 'roles'
          ? { tokens: kinds.tokens.all }
          : {};
export const rights = () => ({ write: ['acl', '', 'write'] });

const pages = Object.entries(kinds).map(([address, { many }]) => [address, many]);

export function show(page) {
    const current = page.params.kind ?? 'tokens';
    const kind = kindOf(page.params);
    const all = page.data.map(item => ({ ...item, users: users(page, current, item[kind.id]) }));
    const name = item => kind.name(item).toLowerCase();
    const found = matching(all, page.query.filter ?? '', item => searchFields(kind, item)).sort((a, b) =>
        name(a) < name(b) ? -1 : 1,
    );
    return [
        h('h1', {}, 'Access'),
        tabs(
            'Access',
            pages.map(([address, name]) => [link`acls/${address}`, name]),
            link`acls/${current}`,
        ),
        h(
            'div.tools',
            {},
            filter(page, `Filter ${kind.many.toLowerCase()}`),
            page.may.write && h('a.button', { href: link`acls/${current}/create` }, `New ${kind.one}`),
        ),
        list(page, found, {
            key: item => item[kind.id],
            row: item => row(current, kind, item),
            name: 'grants',
            label: kind.many,
        }),
        !found.length && h('p.empty', {}, all.length ? 'Nothing matches the filter.' : `There is no ${kind.one} yet.`),
    ];
}

const linked = (kind, item) =>
    Object.entries(kind.uses(item)).flatMap(([other, all]) => (all ?? []).map(one => ({ other, ...one })));

const searchFields = (kind, item) => ({
    name: kind.name(item),
    id: item[kind.id],
    about: kind.summary(item).filter(Boolean).join('\n'),
    policy: linked(kind, item)
        .map(({ Name }) => Name)
        .join('\n'),
});

/** Counts the tokens and roles that link to a policy, or the tokens that link to a role. */
function users(page, current, id) {
    const having = all =>
        Array.isArray(all)
            ? all.filter(item => (current === 'policies' ? item.Policies : item.Roles)?.some(one => one.ID === id))
                  .length
            : 0;
    const [tokens, roles] = [having(page.more.tokens), having(page.more.roles)];
    return [tokens && count(tokens, 'token'), roles && count(roles, 'role')].filter(Boolean).join(', ');
}

function row(current, kind, item) {
    const summary = kind.summary(item).filter(Boolean);
    return h(
        'div.line',
        {},
        h('a.name', { href: link`acls/${current}/${item[kind.id]}` }, kind.name(item)),
        h('span.quiet', {}, summary.join(', ')),
        h(
            'span.tags',
            {},
            linked(kind, item).map(({ other, ID, Name }) =>
                h('a.tag', { key: `${other} ${ID}`, href: link`acls/${other}/${ID}` }, Name),
            ),
            item.ServiceIdentities?.map(({ ServiceName }) =>
                h('span.tag', { key: `s ${ServiceName}` }, `service ${ServiceName}`),
            ),
            item.NodeIdentities?.map(({ NodeName }) => h('span.tag', { key: `n ${NodeName}` }, `node ${NodeName}`)),
            item.users && h('span.quiet', {}, `used by ${item.users}`),
        ),
    );
}
