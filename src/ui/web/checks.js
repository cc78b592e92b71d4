// Renders health checks with their full output.

import { checkState, firstLine } from './health.js';
import { ago, clock, icon, states } from './parts.js';
import { h } from './view.js';

const kind = check =>
    [check.ServiceID ? '' : 'node check', check.Type, check.Interval && `every ${check.Interval}`]
        .filter(Boolean)
        .join(', ');

/** Renders the time of the last status change, if known. */
export const since = time =>
    time && h('span.quiet', { title: new Date(time).toString() }, `since ${clock(time)}, ${ago(time)}`);

/**
 * Adds the time of the last status change to each check. `times` is the response of `internal/ui/since`, which older
 * servers do not support.
 */
export function withSince(all, times) {
    if (!Array.isArray(times)) return all;
    if (!sinceCache.has(times)) {
        sinceCache.set(times, new Map(times.map(({ Node, CheckID, Since }) => [`${Node} ${CheckID}`, Since])));
    }
    const found = sinceCache.get(times);
    return all.map(check => ({ ...check, Since: found.get(`${check.Node} ${check.CheckID}`) }));
}

/** Lookup table for each `times` response, cached across renders. */
const sinceCache = new WeakMap();

/** Renders a list of checks with their output. */
export function checks(all) {
    if (!all.length) return null;
    const row = check => {
        const name = checkState(check);
        return h(
            `li.${name}`,
            { key: `${check.ServiceID}/${check.CheckID}` },
            h(
                'div.line',
                {},
                h(
                    'span.name',
                    {},
                    icon(name),
                    h('span.sr-only', {}, `${states[name]}: `),
                    ' ',
                    check.Name || check.CheckID,
                ),
                h('span.quiet', {}, kind(check)),
                since(check.Since),
            ),
            check.Notes && h('p', {}, check.Notes),
            check.Output.trim() && h('pre', {}, check.Output.trim()),
        );
    };
    return h('ul.checks', {}, all.map(row));
}

/** Renders one line per check, for list rows. */
export const checkSummaries = all =>
    all.map(check =>
        h(
            `p.reason.${checkState(check)}`,
            { key: check.CheckID },
            h('b', {}, check.Name || check.CheckID),
            ' ',
            firstLine(check.Output) || check.Notes,
            check.Since && h('span.quiet', {}, `, ${ago(check.Since)}`),
        ),
    );
