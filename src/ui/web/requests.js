// Describes HTTP request matchers, which intentions and service routers share.

/** Labels of the path matchers, by API field. */
export const paths = { PathPrefix: 'begins with', PathExact: 'is', PathRegex: 'matches' };

/** Labels of the header and query parameter matchers, by API field. */
export const comparisons = {
    Exact: 'is',
    Prefix: 'begins with',
    Suffix: 'ends with',
    Contains: 'contains',
    Regex: 'matches',
    Present: 'is present',
};

/** Returns the name of the matcher that a condition uses. */
export const matcherOf = (matchers, condition) => Object.keys(matchers).find(name => condition[name]);

function compared(what, condition) {
    const how = matcherOf(comparisons, condition) ?? 'Present';
    const operand = how === 'Present' ? '' : ` ${condition[how]}`;
    return `${condition.Invert ? 'unless' : 'if'} ${what} ${condition.Name} ${comparisons[how]}${operand}`;
}

/** Describes an HTTP match as a list of strings. The list is empty if every request matches. */
export function conditions(http) {
    const { Methods: methods, Header: headers, QueryParam: parameters } = http ?? {};
    const how = matcherOf(paths, http ?? {});
    const isEverywhere = how === 'PathPrefix' && http[how] === '/';
    return [
        methods?.length && methods.join(' or '),
        how && !isEverywhere && `path ${paths[how]} ${http[how]}`,
        ...(headers ?? []).map(one => compared('header', one)),
        ...(parameters ?? []).map(one => compared('parameter', one)),
    ].filter(Boolean);
}

/** Describes the JWTs that a request must carry. */
export const tokens = jwt =>
    (jwt?.Providers ?? []).map(({ Name, VerifyClaims }) => {
        const claims = (VerifyClaims ?? []).map(({ Path, Value }) => `${Path?.join('.')} is ${Value}`);
        return `with a JWT from ${Name}${claims.length ? ` in which ${claims.join(' and ')}` : ''}`;
    });
