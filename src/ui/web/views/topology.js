// The topology of a service: its upstreams and downstreams, and whether intentions allow each connection.

import { path } from '../api.js';
import { firstMatch, effectOf, matched, intentionLink } from '../intentions.js';
import { list } from '../list.js';
import { count, icon, state } from '../parts.js';
import { link } from '../routes.js';
import { hasCustomProvider, callProvider } from '../custom-metrics.js';
import { heading } from '../tabs.js';
import { inlineStats } from '../traffic.js';
import { h } from '../view.js';

export const title = ({ service }) => service;
export const live = ({ service }) => path`internal/ui/service-topology/${service}?kind=`;
export const more = ({ service }) => ({
    callers: path`connect/intentions/match?by=destination&name=${service}`,
    calls: path`connect/intentions/match?by=source&name=${service}`,
    ...(hasCustomProvider && {
        downstreams: () => callProvider('downstreamRecentSummaryStats', service),
        upstreams: () => callProvider('upstreamRecentSummaryStats', service, ''),
    }),
});
export const rights = ({ service }) => ({ write: ['intention', service, 'write'] });

const byName = all => [...(all ?? [])].sort((a, b) => (a.Name < b.Name ? -1 : 1));

/** Returns whether a configured upstream is denied, which means that real traffic fails. */
const isDenied = one => one.Source === 'proxy-registration' && !one.Intention.Allowed && !one.Intention.HasPermissions;

export function badge({ data }) {
    const denied = [...(data?.Upstreams ?? []), ...(data?.Downstreams ?? [])].filter(isDenied).length;
    return denied ? `✕ ${denied}` : '';
}

export function show(page) {
    const { params, data, more: found } = page;
    const { service } = params;
    const callers = matched(found.callers, service);
    // Intentions for this destination or the wildcard, in order of precedence.
    const about = name => matched(found.calls, service).filter(one => ['*', name].includes(one.DestinationName));
    const downstreams = byName(data?.Downstreams).map(one => ({
        ...one,
        stats: found.downstreams,
        pair: [one.Name, service],
        decides: firstMatch(callers, one.Name),
    }));
    const upstreams = byName(data?.Upstreams).map(one => ({
        ...one,
        stats: found.upstreams,
        pair: [service, one.Name],
        decides: about(one.Name)[0],
    }));
    return [
        heading(service, '/topology'),
        h(
            'p.summary',
            {},
            data?.Protocol && h('span', {}, `protocol ${data.Protocol}`),
            data?.TransparentProxy && h('span', {}, 'transparent proxy'),
            data?.FilteredByACLs && h('span', {}, 'your token may not see everything'),
        ),
        section(page, 'Downstreams', 'downstreams', downstreams, 'No known downstream services.'),
        section(page, 'Upstreams', 'upstreams', upstreams, 'No upstream services.'),
    ];
}

const section = (page, heading, name, all, nothing) => [
    h('h2', {}, heading),
    list(page, all, {
        key: one => `${one.Name} ${one.Datacenter}`,
        row: one => row(page, one),
        name: `${name}.topology`,
        label: heading,
    }),
    !all.length && h('p.empty', {}, nothing),
];

const sources = {
    'proxy-registration': 'configured upstream',
    'specific-intention': 'by an intention',
    'wildcard-intention': 'by a wildcard intention',
    'default-allow': 'by default',
    'routing-config': 'via routing configuration',
};

/** Derives a state from aggregated check counts, which include node and proxy checks. */
function healthOf({ InstanceCount: all, ChecksPassing: good, ChecksWarning: warning, ChecksCritical: bad }) {
    if (bad) return good && all > 1 ? 'partial' : 'critical';
    return warning ? 'warning' : good ? 'passing' : 'none';
}

function row(page, one) {
    const { Name: name, Datacenter: datacenter, InstanceCount: instances, ChecksCritical: bad } = one;
    const isElsewhere = datacenter && datacenter !== page.datacenter;
    return h(
        'div.line',
        {},
        state(healthOf(one), true),
        h('a.name', { href: link`services/${name}/topology` }, name, isElsewhere && h('span.tag', {}, datacenter)),
        h('span', {}, count(instances, 'instance'), bad > 0 && `, ${count(bad, 'check')} critical`),
        verdict(page, one),
        h('span.quiet', {}, sources[one.Source], inlineStats(one.stats, name)),
    );
}

/** Renders whether the connection is allowed, linking to the matching intention or to creating one. */
function verdict(page, { Intention: { Allowed, HasPermissions }, pair, decides, ...one }) {
    const [source, destination] = pair;
    const isMixed = HasPermissions || (decides && effectOf(decides) === 'some');
    const label = isMixed ? 'some requests allowed' : Allowed ? 'allowed' : 'denied';
    const isBad = isDenied({ ...one, Intention: { Allowed, HasPermissions } });
    return h(
        'span',
        { class: isBad && 'state critical' },
        isBad && [icon('critical'), ' '],
        decides ? h('a', { href: intentionLink(decides) }, label) : `${label} by default`,
        !decides &&
            !Allowed &&
            page.may.write && [
                ' ',
                h(
                    'a',
                    {
                        href: `${link`intentions/create`}?source=${encodeURIComponent(source)}&destination=${encodeURIComponent(destination)}`,
                    },
                    'allow it',
                ),
            ],
    );
}
