//! Query string parsing: decoding, flags and query options (`spec/http-api.md` 1.7 to 1.14).

use percent_encoding::percent_decode_str;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::collections::BTreeMap;
use tribune_types::{Error, GoDuration, QueryOptions, Result};

/// The query parameters of a request, in order.
#[derive(Debug, Default)]
pub struct Params<'a>(SmallVec<[(Cow<'a, str>, Cow<'a, str>); 4]>);

/// Returns whether every `%` is followed by two hex digits.
pub fn escapes_are_valid(text: &str) -> bool {
    let bytes = text.as_bytes();
    let digit = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_hexdigit);
    !bytes.contains(&b'%') || (0..bytes.len()).all(|at| bytes[at] != b'%' || (digit(at + 1) && digit(at + 2)))
}

/// Decodes escapes; bytes that are not UTF-8 become U+FFFD.
pub fn unescape(text: &str) -> Cow<'_, str> {
    if text.contains('%') { percent_decode_str(text).decode_utf8_lossy() } else { Cow::Borrowed(text) }
}

fn unescape_query(text: &str) -> Cow<'_, str> {
    if text.contains('+') { Cow::Owned(unescape(&text.replace('+', " ")).into_owned()) } else { unescape(text) }
}

impl<'a> Params<'a> {
    /// Splits and decodes a query string; `None` when it is malformed (a bad escape, a semicolon).
    pub fn parse(query: Option<&'a str>) -> Option<Params<'a>> {
        let query = query.unwrap_or("");
        if query.contains(';') || !escapes_are_valid(query) {
            return None;
        }
        let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (unescape_query(name), unescape_query(value))
        });
        Some(Params(pairs.collect()))
    }

    /// Returns the first value of a parameter, if present.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
    }

    /// Returns the first value of a parameter, or an empty string.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or("")
    }

    /// Returns whether a parameter is present, with or without a value.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Returns all names and values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns all values of a parameter.
    pub fn all<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| &**value)
    }

    /// Encodes the parameters as Go does, sorted by name.
    pub fn encode(&self) -> String {
        let mut pairs: Vec<_> = self.0.iter().collect();
        pairs.sort_by(|(a, _), (b, _)| a.cmp(b));
        let escape =
            |text: &str| percent_encoding::utf8_percent_encode(text, QUERY_ESCAPES).to_string().replace("%20", "+");
        let encoded: Vec<String> =
            pairs.into_iter().map(|(name, value)| format!("{}={}", escape(name), escape(value))).collect();
        encoded.join("&")
    }

    /// Returns the target datacenter, or an empty string if none is given.
    pub fn datacenter(&self) -> &str {
        match self.text("datacenter") {
            "" => self.text("dc"),
            datacenter => datacenter,
        }
    }

    /// Parses all `?node-meta=k:v` parameters.
    pub fn node_meta(&self) -> BTreeMap<String, String> {
        let pair = |text: &str| {
            let (key, value) = text.split_once(':').unwrap_or((text, ""));
            (key.to_owned(), value.to_owned())
        };
        self.all("node-meta").map(pair).collect()
    }

    /// Parses the consistency mode and the blocking query options.
    ///
    /// # Errors
    /// Returns 400 with the messages in `spec/http-api.md` 1.8 and 1.10.
    pub fn options(&self, discovery_max_stale: GoDuration) -> Result<QueryOptions> {
        let mut options = QueryOptions {
            allow_stale: self.has("stale"),
            require_consistent: self.has("consistent"),
            ..QueryOptions::default()
        };
        let cached = self.has("cached");
        let mut defaults = !(options.allow_stale || options.require_consistent || cached || self.has("leader"));
        match self.text("max_stale") {
            "" => {}
            text => {
                let max_stale: GoDuration = text
                    .parse()
                    .map_err(|_| Error::bad_request(format!("Invalid max_stale value {}", go_quote(text))))?;
                options.max_stale_duration = max_stale;
                options.allow_stale |= max_stale.0 > 0;
                defaults &= max_stale.0 <= 0;
            }
        }
        if defaults && discovery_max_stale.0 > 0 {
            options.allow_stale = true;
            options.max_stale_duration = discovery_max_stale;
        }
        let conflict =
            |flag| Err(Error::bad_request(format!("Cannot specify ?{flag} with ?consistent, conflicting semantics.")));
        match (options.require_consistent, options.allow_stale, cached) {
            (true, true, _) => return conflict("stale"),
            (true, _, true) => return conflict("cached"),
            _ => {}
        }
        match self.text("wait") {
            "" => {}
            text => options.max_query_time = text.parse().map_err(|_| Error::bad_request("Invalid wait time"))?,
        }
        match self.text("index") {
            "" => {}
            text => options.min_query_index = text.parse().map_err(|_| Error::bad_request("Invalid index"))?,
        }
        Ok(options)
    }
}

/// Parses `max-age`, `must-revalidate` and `stale-if-error` from a `Cache-Control` header.
///
/// # Errors
/// Returns 400 if a number of seconds is invalid.
pub fn cache_control(header: &str) -> Result<(GoDuration, bool, GoDuration)> {
    let seconds = |text: &str| -> Result<GoDuration> {
        let seconds: i64 = text.parse().map_err(|_| Error::bad_request("Invalid Cache-Control header."))?;
        Ok(GoDuration(seconds.clamp(0, i64::MAX / 1_000_000_000) * 1_000_000_000))
    };
    let (mut max_age, mut must_revalidate, mut stale_if_error) = (GoDuration::ZERO, false, GoDuration::ZERO);
    for directive in header.to_ascii_lowercase().split(',') {
        let directive = directive.trim();
        if directive == "must-revalidate" {
            must_revalidate = true;
        } else if let Some(age) = directive.strip_prefix("max-age=") {
            max_age = seconds(age)?;
            must_revalidate |= max_age.is_zero();
        } else if let Some(age) = directive.strip_prefix("stale-if-error=") {
            stale_if_error = seconds(age)?;
        }
    }
    Ok((max_age, must_revalidate, stale_if_error))
}

/// The characters that Go escapes in a query component. A space becomes `+` afterwards.
const QUERY_ESCAPES: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

use crate::decode::shape::go_quote;

/// Parses a boolean like Go's `strconv.ParseBool`.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a decimal number like Go's `strconv.ParseUint`.
///
/// # Errors
/// Returns Go's error message, without an HTTP status.
pub fn parse_uint(text: &str) -> Result<u64> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let reason = if digits { "value out of range" } else { "invalid syntax" };
    match text.parse() {
        Ok(number) if digits => Ok(number),
        _ => Err(Error::new(format!("strconv.ParseUint: parsing {}: {reason}", go_quote(text)))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(query: &str) -> Result<QueryOptions> {
        Params::parse(Some(query)).expect("well formed").options(GoDuration::ZERO)
    }

    #[test]
    fn query_is_decoded_and_rejected_if_malformed() {
        let params = Params::parse(Some("a=1&b=%2Fx+y&raw&a=2&=z")).expect("well formed");
        assert_eq!((params.get("a"), params.get("b"), params.get("raw")), (Some("1"), Some("/x y"), Some("")));
        assert_eq!(params.all("a").collect::<Vec<_>>(), ["1", "2"]);
        assert!(!params.has("c"));
        for bad in ["a=%zz", "a=%2", "a;b"] {
            assert!(Params::parse(Some(bad)).is_none(), "{bad}");
        }
    }

    #[test]
    fn options_of_reads_and_their_errors() {
        let read = options("stale&index=7&wait=10s").expect("valid");
        assert!(read.allow_stale && !read.require_consistent);
        assert_eq!((read.min_query_index, read.max_query_time), (7, GoDuration::secs(10)));
        assert!(options("max_stale=5s").expect("valid").allow_stale);
        assert!(!options("max_stale=0s").expect("valid").allow_stale);
        let cases = [
            ("index=-1", "Invalid index"),
            ("wait=10", "Invalid wait time"),
            ("wait=x&index=x", "Invalid wait time"),
            ("stale&consistent", "Cannot specify ?stale with ?consistent, conflicting semantics."),
            ("cached&consistent", "Cannot specify ?cached with ?consistent, conflicting semantics."),
            ("max_stale=xx", "Invalid max_stale value \"xx\""),
        ];
        for (query, text) in cases {
            assert_eq!(options(query), Err(Error::bad_request(text)), "{query}");
        }
    }

    #[test]
    fn discovery_reads_become_stale_unless_a_mode_is_specified() {
        let bound = GoDuration::secs(3);
        let allow = |query| Params::parse(Some(query)).expect("well formed").options(bound).expect("valid").allow_stale;
        assert!(allow(""));
        for query in ["leader", "consistent", "cached"] {
            assert!(!allow(query), "{query}");
        }
    }

    #[test]
    fn cache_control_header_is_parsed() {
        let (zero, five) = (GoDuration::ZERO, GoDuration::secs(5));
        let cases = [
            ("", (zero, false, zero)),
            ("no-cache", (zero, false, zero)),
            ("Max-Age=5", (five, false, zero)),
            ("max-age=0", (zero, true, zero)),
            ("must-revalidate, stale-if-error=5,max-age=5", (five, true, five)),
        ];
        for (header, expected) in cases {
            assert_eq!(cache_control(header), Ok(expected), "{header}");
        }
        for header in ["max-age=", "max-age=1s", "stale-if-error=x"] {
            assert_eq!(cache_control(header), Err(Error::bad_request("Invalid Cache-Control header.")), "{header}");
        }
    }

    #[test]
    fn parameters_are_encoded_again_in_order_of_their_names() {
        let params = Params::parse(Some("cas=0&acquire=a%2Fb&x")).expect("well formed");
        assert_eq!(params.encode(), "acquire=a%2Fb&cas=0&x=");
    }

    #[test]
    fn parse_uint_errors_match_go() {
        assert_eq!(parse_uint("18446744073709551615"), Ok(u64::MAX));
        let cases =
            [("abc", "invalid syntax"), ("+1", "invalid syntax"), ("99999999999999999999", "value out of range")];
        for (text, reason) in cases {
            let expected = format!("strconv.ParseUint: parsing \"{text}\": {reason}");
            assert_eq!(parse_uint(text), Err(Error::new(expected)));
        }
    }
}
