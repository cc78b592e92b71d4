// Describes intentions as sentences, and finds the intention that applies to a connection.

import { get, path } from './api.js';
import { attempt } from './editor.js';
import { icon } from './parts.js';
import { conditions, tokens } from './requests.js';
import { link } from './routes.js';
import { h } from './view.js';

/** Returns the source as the API names it, with a `peer:CLUSTER/` prefix for a peered service. */
export const sourceOf = ({ SourceName: name, SourcePeer: peer }) => (peer ? `peer:${peer}/${name}` : name);

/** Returns `allow`, `deny`, or `some` for an intention with L7 permissions. */
export const effectOf = ({ Action, Permissions }) => (Permissions?.length ? 'some' : Action);

const icons = { allow: 'passing', deny: 'cross', some: 'menu' };
const verbs = { allow: 'may call', deny: 'may not call', some: 'may send some requests to' };

/** Describes an intention. More specific intentions take precedence, so a wildcard reads as "other" services. */
export function describeIntention(intention) {
    const { SourceName: name, SourcePeer: peer, DestinationName: called } = intention;
    const effect = effectOf(intention);
    if (name === '*' && called === '*' && !peer)
        return `All other calls are ${effect === 'allow' ? 'allowed' : 'denied'}`;
    const isDenyAll = name === '*' && effect === 'deny';
    const sourceText = isDenyAll ? 'No other service' : name === '*' ? 'Any other service' : name;
    const destinationText = called === '*' ? 'any other service' : called;
    return `${sourceText}${peer ? ` in peer ${peer}` : ''} ${verbs[isDenyAll ? 'allow' : effect]} ${destinationText}`;
}

/** Returns the URL of an intention's page. */
export const intentionLink = one => link`intentions/${sourceOf(one)}/${one.DestinationName}`;

/** Renders L7 permissions in evaluation order. */
export const permissions = all =>
    h(
        'ol.permissions',
        {},
        (all ?? []).map((one, at) =>
            h(
                'li',
                { key: at },
                one.Action === 'allow' ? 'allowed: ' : 'denied: ',
                [...conditions(one.HTTP), ...tokens(one.JWT)].join(', ') || 'every other request',
            ),
        ),
    );

/** Renders an intention as a list row. */
export const row = one => {
    const effect = effectOf(one);
    return h(
        'div.line',
        {},
        icon(icons[effect]),
        h('a.name', { href: intentionLink(one) }, describeIntention(one)),
        h('span.quiet', {}, one.Description),
        h('span.quiet', {}, `precedence ${one.Precedence}`),
        effect === 'some' && permissions(one.Permissions),
    );
};

/** Returns an intention's unique list key. */
export const key = one => `${sourceOf(one)} ${one.DestinationName}`;

/** Query for the default intention policy. It uses a name that no service has. */
export const fallback = 'connect/intentions/check?source=-&destination=-';

/**
 * Describes the default policy, unless a wildcard in `all` covers everything. `response` is the result of `fallback`.
 */
export function defaultPolicyNote(all, response, isAnyDestination) {
    const isComplete = all.some(
        one => one.SourceName === '*' && !one.SourcePeer && (!isAnyDestination || one.DestinationName === '*'),
    );
    if (isComplete || typeof response?.Allowed !== 'boolean') return null;
    return h('p.quiet', {}, `Calls that match no intention are ${response.Allowed ? 'allowed' : 'denied'}.`);
}

/** Returns the intentions that matched `name`, or none if the request failed. */
export const matched = (response, name) => (Array.isArray(response?.[name]) ? response[name] : []);

/** Returns the first intention that matches a source. `all` must be sorted by precedence. */
export const firstMatch = (all, caller) =>
    all.find(one => !one.SourcePeer && (one.SourceName === '*' || one.SourceName === caller));

async function decide(source, destination) {
    const [{ Allowed }, found] = await Promise.all([
        get(path`connect/intentions/check?source=${source}&destination=${destination}`),
        get(path`connect/intentions/match?by=destination&name=${destination}`),
    ]);
    return { source, destination, isAllowed: Allowed, decides: firstMatch(matched(found, destination), source) };
}

function checkResult({ source, destination, isAllowed, decides }) {
    const isMixed = decides && effectOf(decides) === 'some';
    const call = isAllowed ? `Yes, ${source} may call ${destination}.` : `No, ${source} may not call ${destination}.`;
    return h(
        'div',
        { role: 'status' },
        h(
            'p',
            {},
            icon(isMixed ? 'menu' : isAllowed ? 'passing' : 'cross'),
            ' ',
            h('b', {}, isMixed ? 'It depends on the request.' : call),
            ' ',
            decides
                ? ['Matching intention: ', h('a', { href: intentionLink(decides) }, describeIntention(decides))]
                : 'No intention matches, so the default policy applies.',
        ),
        isMixed && permissions(decides.Permissions),
    );
}

/** Attributes of service name inputs. `serviceOptions` renders their suggestions. */
export const serviceInput = { list: 'services', required: true, spellcheck: 'false', autocomplete: 'off' };

/** Maximum number of suggestions, since the browser scans all of them on every keystroke. */
const MAX_SUGGESTIONS = 1000;

/** Renders service name suggestions from a catalog response, or none if the request failed. */
export function serviceOptions(services) {
    const names = services instanceof Error ? [] : Object.keys(services ?? {});
    const option = name => h('option', { key: name, value: name });
    return h('datalist', { id: 'services' }, names.slice(0, MAX_SUGGESTIONS).map(option));
}

/** Renders the form that checks whether one service may call another. `called` fixes the destination. */
export function checkForm(page, called) {
    const { state } = page;
    const submit = async event => {
        event.preventDefault();
        const { source, destination = called } = Object.fromEntries(new FormData(event.target));
        state.result = await attempt(page, () => decide(source.trim(), destination.trim()));
        page.redraw();
    };
    const field = (name, label) =>
        h('input.short', { ...serviceInput, key: name, name, 'aria-label': label, placeholder: label });
    return h(
        'section',
        {},
        h('h2', {}, called ? 'Check a source service' : 'Check a connection'),
        h(
            'form.tools',
            { onsubmit: submit },
            field('source', 'Source service'),
            !called && field('destination', 'Destination service'),
            h('button', {}, 'Check'),
            serviceOptions(page.more.services),
        ),
        state.result && checkResult(state.result),
        state.failure && h('p.notice', { role: 'alert' }, icon('critical'), ' ', state.failure),
    );
}
