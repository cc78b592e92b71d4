// Request and error rates of a service over the last 30 minutes, from Envoy's metrics in Prometheus or from a custom
// provider.

import { path, settings } from './api.js';
import { detailList, icon } from './parts.js';
import { hasCustomProvider, callProvider } from './custom-metrics.js';
import { h } from './view.js';

/** Time range and resolution of the charts. */
const RANGE_SECONDS = 1800;
const STEP_SECONDS = 60;

/** Returns the named paths to fetch first, or none if no metrics provider is configured. */
export function metricQueries(service) {
    if (!settings.Metrics) return {};
    // A custom provider needs the service's protocol.
    if (hasCustomProvider) return { mesh: path`internal/ui/service-topology/${service}?kind=` };
    const end = Math.floor(Date.now() / 1000 / STEP_SECONDS) * STEP_SECONDS;
    // The sidecar forwards inbound traffic to the `local_app` cluster.
    const labels = `local_cluster=${JSON.stringify(service)},envoy_cluster_name="local_app"`;
    const rateQuery = (metric, more = '') =>
        path`internal/ui/metrics-proxy/api/v1/query_range?query=${`sum(rate(${metric}{${labels}${more}}[2m]))`}&start=${end - RANGE_SECONDS}&end=${end}&step=${STEP_SECONDS}`;
    return {
        requests: rateQuery('envoy_cluster_upstream_rq_total'),
        errors: rateQuery('envoy_cluster_upstream_rq_xx', ',envoy_response_code_class="5"'),
    };
}

/** Returns the provider calls to make once the protocol is known. */
export function providerCalls({ mesh }, service) {
    if (!hasCustomProvider) return {};
    const protocol = mesh?.Protocol ?? '';
    return {
        timeSeries: () => callProvider('serviceRecentSummarySeries', service, protocol),
        summary: () => callProvider('serviceRecentSummaryStats', service, protocol),
    };
}

const series = response =>
    (response?.data?.result?.[0]?.values ?? []).map(([, value]) => Number(value)).filter(Number.isFinite);

/** Formats a number as `0.25`, `3.4` or `120`. */
const formatNumber = number => (number < 1 ? number.toFixed(2) : number < 10 ? number.toFixed(1) : Math.round(number));

/** Renders a sparkline. It is decorative; the text next to it gives the values. */
function sparkline(values) {
    const peak = Math.max(...values) || 1;
    const points = values.map((value, at) => `${(at * 100) / (values.length - 1 || 1)} ${19 - (value / peak) * 18}`);
    const line = h('path', { d: `M${points.join('L')}` });
    return h('svg.curve', { viewBox: '0 0 100 20', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, line);
}

/** Renders the traffic section, or nothing if metrics are not configured or access is denied. */
export function traffic(more) {
    const responses = [more.requests, more.timeSeries, more.summary].filter(Boolean);
    if (!responses.length || responses.some(one => one.isDenied)) return null;
    const failure = responses.find(one => one instanceof Error);
    const body = failure
        ? h('p.quiet', {}, failure.message)
        : hasCustomProvider
          ? providerTraffic(more)
          : prometheusTraffic(more);
    return h('section', {}, h('h2', {}, 'Traffic'), body);
}

function prometheusTraffic({ requests: response, errors }) {
    const requests = series(response);
    if (!requests.length) return h('p.quiet', {}, 'Prometheus has no metrics for the proxies of this service.');
    const failed = series(errors);
    const now = requests.at(-1);
    const share = now ? ((failed.at(-1) ?? 0) / now) * 100 : 0;
    const peak = Math.max(...requests);
    return detailList([
        [
            'Requests',
            sparkline(requests),
            `${formatNumber(now)} per second, peak ${formatNumber(peak)} in the last 30 minutes`,
        ],
        [
            'Errors',
            failed.length > 0 && sparkline(failed),
            share >= 1 && [icon('warning'), ' '],
            `${formatNumber(share)} % of responses are 5xx`,
        ],
    ]);
}

/** Limits on the points per series, the number of series, and the stats per service. */
const MAX_POINTS = 500;
const MAX_SERIES = 10;
const MAX_STATS = 4;

/** Renders the series and stats of a custom provider, with its own labels. */
function providerTraffic({ timeSeries, summary }) {
    const points = (timeSeries?.data ?? []).slice(-MAX_POINTS);
    const at = name => points.map(point => Number(point[name]) || 0);
    const names = Object.keys(timeSeries?.labels ?? {}).filter(name => name !== 'Total');
    const line = name => {
        const values = at(name);
        return [
            name,
            sparkline(values),
            h(
                'span',
                { title: timeSeries.labels[name] },
                `${formatNumber(values.at(-1))}${timeSeries.unitSuffix ?? ''}`,
            ),
        ];
    };
    const lines = points.length ? names.slice(0, MAX_SERIES).map(line) : [];
    const single = ({ label, desc, value }) => [label, String(value), desc && h('span.quiet', {}, ` ${desc}`)];
    const all = [...lines, ...(summary?.stats ?? []).slice(0, MAX_STATS).map(single)];
    return all.length ? detailList(all) : h('p.quiet', {}, 'The metrics provider returned no data.');
}

/** Renders the stats of an upstream or downstream on one line. */
export const inlineStats = (response, name) =>
    (response?.stats?.[name] ?? [])
        .slice(0, MAX_STATS)
        .map(({ label, desc, value }) => h('span', { key: label, title: desc }, `, ${label} ${value}`));
