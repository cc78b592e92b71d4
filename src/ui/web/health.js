// Aggregates check statuses into the health of an instance, node or service, consistently across pages.

/** States in display order, worst first. */
const order = ['critical', 'warning', 'maintenance', 'passing', 'none'];

const maintenance = /^_(node|service)_maintenance/;

/** Returns a check's state. */
export const checkState = check => (maintenance.test(check.CheckID) ? 'maintenance' : check.Status);

/** Returns the worst state of the checks. Maintenance takes precedence, since it explains other failures. */
export function worstState(checks) {
    const found = new Set(checks.map(checkState));
    return found.has('maintenance') ? 'maintenance' : (order.find(name => found.has(name)) ?? 'none');
}

/** Returns the checks that are not passing, worst first. */
export const failing = checks =>
    sorted(
        checks.filter(check => check.Status !== 'passing'),
        checkState,
    );

/** Sorts by state, then by name. */
export function sorted(items, state, name = item => item.Name) {
    const rank = item => order.indexOf(state(item));
    return [...items].sort((a, b) => rank(a) - rank(b) || (name(a) < name(b) ? -1 : 1));
}

/** Counts the instances that receive traffic, which includes those with warnings. */
export const healthy = states => states.filter(state => state !== 'critical' && state !== 'maintenance').length;

/** Formats `2 of 3 healthy`, or `3 healthy` if all are. */
export const healthyLabel = (good, all) => (good === all ? `${all} healthy` : `${good} of ${all} healthy`);

/** Returns the first line of a check's output that contains a word character. */
export const firstLine = output =>
    output
        .split('\n')
        .find(line => /\w/.test(line))
        ?.trim() ?? '';
