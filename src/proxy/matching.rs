//! Matches requests by path, headers, query parameters and method, for routes and L7 intentions.

use crate::http::heads::is_same_variable;
use hyper::header::{HOST, HeaderMap, HeaderName};
use hyper::http::request::Parts;
use hyper::{Method, Uri};
use percent_encoding::percent_decode_str;
use regex::Regex;
use std::borrow::Cow;
use tribune_filter::go_regex::{RegexError, compile_whole};
use tribune_mesh::proxy_state::{Action, FieldMatch, PathMatch, Permission, RequestMatch, ValueMatch};

/// The ways in which applications interpret a path. Intentions must allow a request under each.
pub const INTERPRETATIONS: [fn(&str) -> Cow<'_, str>; 3] = [loose, envoy_normalized, decoded];

/// Why match criteria do not compile.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MatchError {
    /// A regular expression is invalid.
    #[error(transparent)]
    Regex(#[from] RegexError),
    /// This is not a valid header name.
    #[error("invalid header name {0:?}")]
    HeaderName(String),
    /// This is not a valid method.
    #[error("invalid method {0:?}")]
    Method(String),
}

/// A compiled [`RequestMatch`].
#[derive(Debug)]
pub struct Matcher {
    path: StringMatcher,
    /// The path condition under each of the [`INTERPRETATIONS`].
    interpreted_paths: Vec<StringMatcher>,
    /// The percent-decoded path condition of a deny, for requests that encode nothing.
    decoded_path: Option<StringMatcher>,
    headers: Vec<Field<HeaderName>>,
    query: Vec<Field<String>>,
    methods: Vec<Method>,
}

/// A condition on a string.
#[derive(Clone, Debug)]
enum StringMatcher {
    Any,
    Exact(String),
    Prefix(String),
    Suffix(String),
    Contains(String),
    Regex(Box<Regex>),
    /// A case-insensitive match. The inner pattern is in lowercase.
    Folded(Box<StringMatcher>),
}

#[derive(Debug)]
struct Field<N> {
    name: N,
    value: StringMatcher,
    invert: bool,
    repeat_mode: RepeatMode,
}

/// How a condition applies to a repeated header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RepeatMode {
    /// The values joined with commas must match.
    Joined,
    /// Any value must match, including an element of a comma-separated line.
    Any,
    /// Every value must match, and so must the joined values.
    Every,
}

/// The pseudo-header that is treated as `Host`.
const AUTHORITY: &str = ":authority";

impl StringMatcher {
    fn regex(expression: &str, ignore_case: bool) -> Result<StringMatcher, MatchError> {
        Ok(StringMatcher::Regex(Box::new(compile_whole(expression, ignore_case)?)))
    }

    fn folded(self, ignore_case: bool) -> StringMatcher {
        let lower = |text: String| text.to_lowercase();
        match (ignore_case, self) {
            (false, text)
            | (true, text @ (StringMatcher::Any | StringMatcher::Regex(_) | StringMatcher::Folded(_))) => text,
            (true, StringMatcher::Exact(text)) => StringMatcher::Folded(Box::new(StringMatcher::Exact(lower(text)))),
            (true, StringMatcher::Prefix(text)) => StringMatcher::Folded(Box::new(StringMatcher::Prefix(lower(text)))),
            (true, StringMatcher::Suffix(text)) => StringMatcher::Folded(Box::new(StringMatcher::Suffix(lower(text)))),
            (true, StringMatcher::Contains(text)) => {
                StringMatcher::Folded(Box::new(StringMatcher::Contains(lower(text))))
            }
        }
    }

    /// Compiles a path condition. `interpret` is applied to its literal value, as it is to request
    /// paths.
    fn from_path_match(
        path: &PathMatch,
        ignore_case: bool,
        interpret: fn(&str) -> Cow<'_, str>,
    ) -> Result<StringMatcher, MatchError> {
        Ok(match path {
            PathMatch::Any => StringMatcher::Any,
            PathMatch::Exact(text) => StringMatcher::Exact(interpret(text).into_owned()).folded(ignore_case),
            PathMatch::Prefix(text) => StringMatcher::Prefix(interpret(text).into_owned()).folded(ignore_case),
            PathMatch::Regex(text) => StringMatcher::regex(text, ignore_case)?,
        })
    }

    fn from_value_match(value: &ValueMatch, ignore_case: bool) -> Result<StringMatcher, MatchError> {
        Ok(match value {
            ValueMatch::Present => StringMatcher::Any,
            ValueMatch::Exact(text) => StringMatcher::Exact(text.clone()).folded(ignore_case),
            ValueMatch::Prefix(text) => StringMatcher::Prefix(text.clone()).folded(ignore_case),
            ValueMatch::Suffix(text) => StringMatcher::Suffix(text.clone()).folded(ignore_case),
            ValueMatch::Contains(text) => StringMatcher::Contains(text.clone()).folded(ignore_case),
            ValueMatch::Regex(text) => StringMatcher::regex(text, ignore_case)?,
        })
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            StringMatcher::Any => true,
            StringMatcher::Exact(pattern) => text == pattern,
            StringMatcher::Prefix(pattern) => text.starts_with(pattern),
            StringMatcher::Suffix(pattern) => text.ends_with(pattern),
            StringMatcher::Contains(pattern) => text.contains(pattern),
            StringMatcher::Regex(pattern) => pattern.is_match(text),
            StringMatcher::Folded(pattern) => pattern.matches(&text.to_lowercase()),
        }
    }

    /// Returns the length of the matched prefix, which a rewrite replaces.
    fn matched_len(&self) -> Option<usize> {
        match self {
            StringMatcher::Any => Some(0),
            StringMatcher::Exact(text) | StringMatcher::Prefix(text) => Some(text.len()),
            StringMatcher::Folded(text) => text.matched_len(),
            _ => None,
        }
    }
}

impl<N> Field<N> {
    fn new(name: N, field: &FieldMatch) -> Result<Field<N>, MatchError> {
        let value = StringMatcher::from_value_match(&field.value, field.ignore_case)?;
        Ok(Field { name, value, invert: field.invert, repeat_mode: RepeatMode::Joined })
    }

    /// Evaluates the condition. A missing value matches only an inverted presence condition.
    fn matches(&self, value: Option<Cow<'_, str>>) -> bool {
        match value {
            Some(value) => self.value.matches(&value) != self.invert,
            None => matches!(self.value, StringMatcher::Any) && self.invert,
        }
    }
}

impl Field<HeaderName> {
    /// Returns whether a request meets the condition. In a permission, a header that swaps `-` and
    /// `_` in its name can trigger a deny or prevent an allow, but never the reverse.
    fn matches_request(&self, head: &Parts) -> bool {
        match (self.repeat_mode, self.invert) {
            (RepeatMode::Joined, _) => self.matches_exact_name(head),
            // The condition belongs to a deny.
            (RepeatMode::Any, false) | (RepeatMode::Every, true) => {
                self.matches_exact_name(head) || self.has_adverse_alias(head)
            }
            // The condition belongs to an allow.
            (RepeatMode::Any, true) | (RepeatMode::Every, false) => {
                self.matches_exact_name(head) && !self.has_adverse_alias(head)
            }
        }
    }

    /// Returns whether a header in another spelling of the name has a value that counts against the
    /// caller.
    fn has_adverse_alias(&self, head: &Parts) -> bool {
        let aliases = head.headers.iter().filter(|(name, _)| **name != self.name && is_same_variable(name, &self.name));
        aliases.map(|(_, line)| String::from_utf8_lossy(line.as_bytes())).any(|line| match self.repeat_mode {
            RepeatMode::Every => !self.value.matches(&line),
            _ => self.value.matches(&line) || line.split(',').any(|part| self.value.matches(part.trim())),
        })
    }

    /// Checks the headers with exactly this name. The application may read any one of them.
    fn matches_exact_name(&self, head: &Parts) -> bool {
        let joined = header(head, &self.name);
        let Some(all) = joined.as_deref().filter(|_| self.repeat_mode != RepeatMode::Joined) else {
            return self.matches(joined);
        };
        let fits = |text: &str| self.value.matches(text);
        let mut lines = head.headers.get_all(&self.name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
        let is_match = match self.repeat_mode {
            RepeatMode::Every => fits(all) && lines.all(|line| fits(&line)),
            _ => fits(all) || lines.any(|line| fits(&line) || line.split(',').any(|part| fits(part.trim()))),
        };
        is_match != self.invert
    }
}

impl Matcher {
    /// Compiles the criteria of a permission, so that a caller gains nothing by repeating a header.
    ///
    /// # Errors
    /// Returns the errors of [`Matcher::new`].
    pub fn from_permission(permission: &Permission) -> Result<Matcher, MatchError> {
        let mut matcher = Matcher::new(&permission.matches)?;
        let RequestMatch { path, ignore_case, .. } = &permission.matches;
        let is_encoded = matches!(path, PathMatch::Exact(text) | PathMatch::Prefix(text) if text.contains('%'));
        if is_encoded && permission.action == Action::Deny {
            let decoded = StringMatcher::from_path_match(path, *ignore_case, |text| {
                percent_decode_str(text).decode_utf8_lossy()
            })?;
            matcher.decoded_path = Some(decoded);
        }
        for (field, condition) in matcher.headers.iter_mut().zip(&permission.matches.headers) {
            field.repeat_mode =
                if permission.match_is_adverse(condition) { RepeatMode::Any } else { RepeatMode::Every };
        }
        Ok(matcher)
    }

    /// Compiles match criteria.
    ///
    /// # Errors
    /// Returns an error if a regular expression, header name or method is invalid.
    pub fn new(criteria: &RequestMatch) -> Result<Matcher, MatchError> {
        let header = |field: &FieldMatch| {
            let name = if field.name.eq_ignore_ascii_case(AUTHORITY) { "host" } else { &field.name };
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| MatchError::HeaderName(name.to_owned()))?;
            Field::new(name, field)
        };
        let method = |name: &String| {
            Method::from_bytes(name.to_ascii_uppercase().as_bytes()).map_err(|_| MatchError::Method(name.clone()))
        };
        let path = StringMatcher::from_path_match(&criteria.path, criteria.ignore_case, |text| text.into())?;
        let interpreted = |interpret| match &path {
            StringMatcher::Regex(_) => Ok(path.clone()),
            _ => StringMatcher::from_path_match(&criteria.path, criteria.ignore_case, interpret),
        };
        Ok(Matcher {
            interpreted_paths: INTERPRETATIONS.into_iter().map(interpreted).collect::<Result<_, _>>()?,
            path,
            decoded_path: None,
            headers: criteria.headers.iter().map(header).collect::<Result<_, _>>()?,
            query: criteria
                .query
                .iter()
                .map(|field| Field::new(field.name.clone(), field))
                .collect::<Result<_, _>>()?,
            methods: criteria.methods.iter().map(method).collect::<Result<_, _>>()?,
        })
    }

    /// Returns whether a request matches.
    pub fn matches(&self, head: &Parts) -> bool {
        let fits = |path: &StringMatcher| path.matches(head.uri.path());
        (fits(&self.path) || self.decoded_path.as_ref().is_some_and(fits)) && self.matches_rest(head)
    }

    /// Returns whether a request matches, given its `path` under one of the [`INTERPRETATIONS`].
    pub fn matches_interpreted(&self, interpretation: usize, path: &str, head: &Parts) -> bool {
        self.interpreted_paths[interpretation].matches(path) && self.matches_rest(head)
    }

    fn matches_rest(&self, head: &Parts) -> bool {
        (self.methods.is_empty() || self.methods.contains(&head.method))
            && self.headers.iter().all(|field| field.matches_request(head))
            && self.query.iter().all(|field| field.matches(parameter(&head.uri, &field.name)))
    }

    /// Returns the number of bytes of the path that a rewrite replaces.
    pub fn matched_len(&self) -> Option<usize> {
        self.path.matched_len()
    }
}

/// Returns the host of a request.
pub fn host(head: &Parts) -> Option<&str> {
    let named = head.headers.get(HOST).and_then(|host| host.to_str().ok());
    head.uri.authority().map(|authority| authority.as_str()).or(named)
}

/// Returns the value of a header. Repeated headers are joined with commas.
pub fn header<'a>(head: &'a Parts, name: &HeaderName) -> Option<Cow<'a, str>> {
    if *name == HOST {
        return host(head).map(Cow::Borrowed);
    }
    joined(&head.headers, name)
}

fn joined<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<Cow<'a, str>> {
    let mut all = headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    let first = all.next()?;
    Some(all.fold(first, |text, next| Cow::Owned(format!("{text},{next}"))))
}

/// Returns the decoded value of the first query parameter with this name.
pub fn parameter<'a>(uri: &'a Uri, name: &str) -> Option<Cow<'a, str>> {
    let decoded = |text: &'a str| percent_decode_str(text).decode_utf8_lossy();
    uri.query()?.split('&').find_map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decoded(key) == name).then(|| decoded(value))
    })
}

/// Normalizes a path (RFC 3986 6.2.2), so that rules see what the application will see: `/a/../b`,
/// `/./b`, `/%62` and `/a\..\b` all become `/b`.
pub fn normalize_path(path: &str) -> Cow<'_, str> {
    let path = decode_unreserved(path);
    let bytes = path.as_bytes();
    let needs_normalizing = |at: usize| bytes[at] == b'\\' || bytes[at] == b'/' && bytes.get(at + 1) == Some(&b'.');
    if !(0..bytes.len()).any(needs_normalizing) {
        return path;
    }
    let path = path.replace('\\', "/");
    let mut resolved: Vec<&str> = Vec::new();
    let mut segments = path.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        let is_last = segments.peek().is_none();
        match segment {
            "." | ".." => {
                if segment == ".." {
                    resolved.pop();
                }
                if is_last {
                    resolved.push("");
                }
            }
            _ => resolved.push(segment),
        }
    }
    Cow::Owned(format!("/{}", resolved.join("/")))
}

/// Returns the path as lenient applications interpret it: slashes are merged, escaped slashes are
/// decoded, and `;` parameters are dropped. `//admin`, `/%2fadmin` and `/x/..;/admin` all become
/// `/admin`.
pub fn loose(path: &str) -> Cow<'_, str> {
    if !path.contains(['%', ';', '\\']) && !path.contains("//") {
        return Cow::Borrowed(path);
    }
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let mut merged = String::with_capacity(decoded.len());
    for segment in decoded.split(['/', '\\']) {
        let name = segment.split(';').next().unwrap_or_default();
        if !name.is_empty() {
            merged.extend(["/", name]);
        }
    }
    if merged.is_empty() || decoded.ends_with(['/', '\\']) {
        merged.push('/');
    }
    Cow::Owned(normalize_path(&merged).into_owned())
}

/// Returns the path that Envoy gives to intentions: it unescapes slashes, removes dot segments, and
/// then merges slashes. Unlike [`loose`], it treats `..;` as an ordinary segment.
pub fn envoy_normalized(path: &str) -> Cow<'_, str> {
    if !path.contains(['%', '\\']) && !path.contains("//") && !path.contains("/.") {
        return Cow::Borrowed(path);
    }
    Cow::Owned(merge_slashes(&normalize_path(&unescape_slashes(path))))
}

/// Returns the path that a WSGI or ASGI router sees: decoded, but with its dot segments. There,
/// `/admin%2F..%2Fx` is below `/admin/`.
fn decoded(path: &str) -> Cow<'_, str> {
    if !path.contains('%') && !path.contains("//") {
        return Cow::Borrowed(path);
    }
    Cow::Owned(merge_slashes(&percent_decode_str(path).decode_utf8_lossy()))
}

/// Decodes percent-encoded slashes and backslashes.
pub fn unescape_slashes(path: &str) -> Cow<'_, str> {
    let forms = [("%2F", "/"), ("%2f", "/"), ("%5C", "\\"), ("%5c", "\\")];
    let mut plain = Cow::Borrowed(path);
    for (escape, slash) in forms {
        if plain.contains(escape) {
            plain = plain.replace(escape, slash).into();
        }
    }
    plain
}

/// Merges consecutive slashes.
pub fn merge_slashes(path: &str) -> String {
    let mut merged = String::with_capacity(path.len());
    merged.extend(
        path.chars()
            .scan('\0', |before, now| Some((std::mem::replace(before, now), now)))
            .filter_map(|(before, now)| (before != '/' || now != '/').then_some(now)),
    );
    merged
}

/// Decodes percent-encoded unreserved characters: letters, digits, `-`, `.`, `_` and `~`.
fn decode_unreserved(path: &str) -> Cow<'_, str> {
    let unreserved_at = |at: usize| {
        let digits = path.get(at + 1..at + 3)?;
        let byte = u8::from_str_radix(digits, 16).ok()?;
        (byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)).then_some(char::from(byte))
    };
    let mut rest = 0;
    let mut text = String::new();
    for (at, _) in path.match_indices('%') {
        if let Some(letter) = unreserved_at(at) {
            text.push_str(&path[rest..at]);
            text.push(letter);
            rest = at + 3;
        }
    }
    if rest == 0 { Cow::Borrowed(path) } else { Cow::Owned(text + &path[rest..]) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    fn head(method: &str, uri: &str, headers: &[(&str, &str)]) -> Parts {
        let builder = Request::builder().method(method).uri(uri);
        let builder = headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, *value));
        builder.body(()).expect("a request").into_parts().0
    }

    fn field(name: &str, value: ValueMatch) -> FieldMatch {
        FieldMatch { name: name.into(), value, ignore_case: false, invert: false }
    }

    fn matches(criteria: &RequestMatch, head: &Parts) -> bool {
        Matcher::new(criteria).expect("valid").matches(head)
    }

    #[test]
    fn paths_are_compared_without_the_query() {
        let path = |path| RequestMatch { path, ..RequestMatch::default() };
        let request = head("GET", "/admin/users?x=/other", &[]);
        for (condition, expected) in [
            (PathMatch::Any, true),
            (PathMatch::Exact("/admin/users".into()), true),
            (PathMatch::Exact("/admin".into()), false),
            (PathMatch::Prefix("/adm".into()), true),
            (PathMatch::Prefix("/ADM".into()), false),
            (PathMatch::Regex("/admin/[a-z]+".into()), true),
            (PathMatch::Regex("/admin".into()), false),
        ] {
            assert_eq!(matches(&path(condition.clone()), &request), expected, "{condition:?}");
        }
        let folded = RequestMatch { ignore_case: true, ..path(PathMatch::Prefix("/ADM".into())) };
        assert!(matches(&folded, &request));
    }

    #[test]
    fn headers_parameters_and_methods_must_all_match() {
        let criteria = RequestMatch {
            headers: vec![field("x-a", ValueMatch::Contains("b".into())), field(":authority", ValueMatch::Present)],
            query: vec![field("q", ValueMatch::Exact("a b".into()))],
            methods: vec!["get".into()],
            ..RequestMatch::default()
        };
        let headers = [("x-a", "a"), ("x-a", "b"), ("host", "db")];
        assert!(matches(&criteria, &head("GET", "/?p=1&q=a%20b", &headers)));
        assert!(!matches(&criteria, &head("PUT", "/?q=a%20b", &headers)));
        assert!(!matches(&criteria, &head("GET", "/?q=a", &headers)));
        assert!(!matches(&criteria, &head("GET", "/?q=a%20b", &headers[..1])));
    }

    #[test]
    fn missing_header_matches_only_inverted_presence() {
        let inverted = |value| RequestMatch {
            headers: vec![FieldMatch { invert: true, ..field("x-a", value) }],
            ..RequestMatch::default()
        };
        let (with, without) = (head("GET", "/", &[("x-a", "b")]), head("GET", "/", &[]));
        assert!(!matches(&inverted(ValueMatch::Present), &with) && matches(&inverted(ValueMatch::Present), &without));
        let other = inverted(ValueMatch::Exact("a".into()));
        assert!(matches(&other, &with) && !matches(&other, &without));
    }

    #[test]
    fn normalization_removes_dot_segments() {
        for (path, normalized) in [
            ("/a/b", "/a/b"),
            ("/a.b/.c", "/a.b/.c"),
            ("/public/../admin", "/admin"),
            ("/public/%2E%2e/admin", "/admin"),
            ("/public/.%2e/admin/", "/admin/"),
            ("/public\\..\\admin", "/admin"),
            ("/../../a", "/a"),
            ("/a/./b/.", "/a/b/"),
            ("/a/b/..", "/a/"),
            ("/a//b", "/a//b"),
            ("/%61dmin/%2f%C3%A4%", "/admin/%2f%C3%A4%"),
            ("*", "*"),
        ] {
            assert_eq!(normalize_path(path), normalized, "{path}");
        }
    }

    #[test]
    fn paths_can_be_read_loosely() {
        for (path, loose_path) in [
            ("/a/b", "/a/b"),
            ("//admin", "/admin"),
            ("/%2fadmin/", "/admin/"),
            ("/x/..;/admin", "/admin"),
            ("/admin;a=b/x", "/admin/x"),
            ("/x%5c..%5cadmin", "/admin"),
            ("/x%2f%2e%2e%2fadmin%2F", "/admin/"),
            ("/my%20file%", "/my file%"),
            ("//", "/"),
            ("*", "*"),
        ] {
            assert_eq!(loose(path), loose_path, "{path}");
        }
    }

    #[test]
    fn invalid_criteria_are_rejected() {
        let path = RequestMatch { path: PathMatch::Regex("(".into()), ..RequestMatch::default() };
        assert!(Matcher::new(&path).is_err());
        let header = RequestMatch { headers: vec![field("a b", ValueMatch::Present)], ..RequestMatch::default() };
        assert_eq!(Matcher::new(&header).map(drop), Err(MatchError::HeaderName("a b".into())));
    }
}
