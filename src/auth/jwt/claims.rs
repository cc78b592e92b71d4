//! JWT claims: validation of times and audience, and claim mappings.

use super::{ClaimError, Leeways};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use tribune_types::GoDuration;

/// Default leeway in seconds for deriving a missing `exp` or `nbf`.
const DEFAULT_LEEWAY: i64 = 150;
/// Default clock skew tolerance in seconds.
const DEFAULT_SKEW: i64 = 60;

/// A token's time claims as Unix timestamps. 0 means absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// `exp`.
    pub expiry: i64,
    /// `nbf`.
    pub not_before: i64,
    /// `iat`.
    pub issued_at: i64,
}

impl Times {
    /// Extracts the time claims.
    ///
    /// # Errors
    /// Returns an error if one is not a valid timestamp.
    pub fn from_claims(claims: &Map<String, Value>) -> Result<Times, ClaimError> {
        let time = |name: &'static str| match claims.get(name) {
            None | Some(Value::Null) => Ok(0),
            Some(value) => value
                .as_f64()
                .filter(|seconds| seconds.abs() < 1e15)
                .map(|seconds| seconds as i64)
                .ok_or(ClaimError::InvalidTime(name)),
        };
        Ok(Times { expiry: time("exp")?, not_before: time("nbf")?, issued_at: time("iat")? })
    }

    /// Checks the time claims that are present against `now`, allowing `skew` seconds of clock
    /// skew.
    ///
    /// # Errors
    /// Returns an error if the token is expired, not yet valid, or issued in the future.
    pub fn check_present(self, skew: i64, now: i64) -> Result<(), ClaimError> {
        if self.not_before != 0 && now + skew < self.not_before {
            return Err(ClaimError::NotYetValid);
        }
        if self.expiry != 0 && now - skew > self.expiry {
            return Err(ClaimError::Expired);
        }
        if self.issued_at != 0 && now + skew < self.issued_at {
            return Err(ClaimError::IssuedInFuture);
        }
        Ok(())
    }

    /// Checks that the token is valid at `now`, deriving missing claims from the others.
    ///
    /// # Errors
    /// Returns an error if the token has no time claims, is expired, is not yet valid, or was
    /// issued in the future.
    pub fn check(mut self, leeways: Leeways, now: i64) -> Result<(), ClaimError> {
        if self == Times::default() {
            return Err(ClaimError::NoTimes);
        }
        let seconds = |configured: GoDuration, default: i64| match configured.0 {
            0 => default,
            negative if negative < 0 => 0,
            nanos => nanos / 1_000_000_000,
        };
        if self.expiry == 0 {
            self.expiry = self.issued_at.max(self.not_before) + seconds(leeways.expiration, DEFAULT_LEEWAY);
        }
        if self.not_before == 0 {
            self.not_before = match self.issued_at {
                0 => self.expiry - seconds(leeways.not_before, DEFAULT_LEEWAY),
                issued_at => issued_at,
            };
        }
        self.check_present(seconds(leeways.clock_skew, DEFAULT_SKEW), now)
    }
}

/// Returns whether a token names an audience (RFC 7519, section 4.1.3).
pub(super) fn has_audience(claims: &Map<String, Value>) -> bool {
    claims.get("aud").is_some_and(|audience| audience.as_array().is_none_or(|names| !names.is_empty()))
}

/// Checks that the token has one of the bound audiences, if any are configured.
///
/// # Errors
/// Returns an error if no audience matches.
pub(super) fn check_audience(claims: &Map<String, Value>, bound: &[String]) -> Result<(), ClaimError> {
    if bound.is_empty() {
        return Ok(());
    }
    let is_bound = |value: &Value| value.as_str().is_some_and(|name| bound.iter().any(|audience| audience == name));
    let has_bound_audience = match claims.get("aud") {
        Some(Value::Array(names)) => names.iter().any(is_bound),
        Some(value) => is_bound(value),
        None => false,
    };
    if has_bound_audience { Ok(()) } else { Err(ClaimError::AudienceMismatch) }
}

/// Looks up a claim by name, or by JSON pointer if `path` starts with a slash.
fn claim<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let Some(pointer) = path.strip_prefix('/') else { return claims.get(path) };
    let unescape = |part: &str| part.replace("~1", "/").replace("~0", "~");
    let mut parts = pointer.split('/');
    let mut value = claims.get(&unescape(parts.next().unwrap_or_default()))?;
    for part in parts {
        value = match value {
            Value::Object(members) => members.get(&unescape(part))?,
            Value::Array(items) => items.get(part.parse::<usize>().ok()?)?,
            _ => return None,
        };
    }
    Some(value)
}

/// Converts a scalar claim to a string.
fn claim_to_string(path: &str, value: &Value) -> Result<String, ClaimError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Bool(flag) => Ok(flag.to_string()),
        Value::Number(number) => Ok(match number.as_f64() {
            Some(whole) if whole.fract() == 0.0 && whole.abs() < 9e15 => (whole as i64).to_string(),
            _ => number.to_string(),
        }),
        _ => Err(ClaimError::NotScalar(path.to_owned())),
    }
}

/// Returns the path, mapped name and value of each mapped claim that is present and not null.
fn mapped_claims<'a>(
    claims: &'a Map<String, Value>,
    mappings: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = (&'a str, &'a String, &'a Value)> {
    mappings.iter().filter_map(|(path, name)| {
        claim(claims, path).filter(|value| !value.is_null()).map(|value| (path.as_str(), name, value))
    })
}

/// Returns the scalar claims under their mapped names. Absent and null claims are omitted.
///
/// # Errors
/// Returns an error if a mapped claim is a list or an object.
pub(super) fn values(
    claims: &Map<String, Value>,
    mappings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, ClaimError> {
    mapped_claims(claims, mappings)
        .map(|(path, name, value)| Ok((name.clone(), claim_to_string(path, value)?)))
        .collect()
}

/// Returns the list claims under their mapped names. Absent and null claims are omitted, and a
/// string becomes a one-element list.
///
/// # Errors
/// Returns an error if a mapped claim is neither a string nor a list of scalars.
pub(super) fn lists(
    claims: &Map<String, Value>,
    mappings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, Vec<String>>, ClaimError> {
    let list = |path: &str, value: &Value| match value {
        Value::Array(items) => items.iter().map(|item| claim_to_string(path, item)).collect(),
        Value::String(text) => Ok(vec![text.clone()]),
        _ => Err(ClaimError::NotList(path.to_owned())),
    };
    mapped_claims(claims, mappings).map(|(path, name, value)| Ok((name.clone(), list(path, value)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn map(value: Value) -> Map<String, Value> {
        serde_json::from_value(value).expect("an object")
    }

    #[test]
    fn missing_time_claims_are_derived_from_others() {
        let times = |expiry, not_before, issued_at| Times { expiry, not_before, issued_at };
        let (none, tight) = (
            Leeways::default(),
            Leeways { expiration: GoDuration(-1), not_before: GoDuration(-1), clock_skew: GoDuration(-1) },
        );
        // Times, leeways, now, valid.
        let cases = [
            (times(1000, 0, 0), none, 1000, true),
            (times(1000, 0, 0), none, 1060, true),
            (times(1000, 0, 0), none, 1061, false),
            (times(1000, 0, 0), none, 790, true),
            (times(1000, 0, 0), none, 789, false),
            (times(0, 0, 1000), none, 1000 + 150 + 60, true),
            (times(0, 0, 1000), none, 1000 + 150 + 61, false),
            (times(0, 1000, 0), none, 939, false),
            (times(0, 1000, 0), none, 940, true),
            (times(2000, 1000, 1500), none, 1439, false),
            (times(2000, 1000, 1500), none, 1440, true),
            (times(1000, 900, 0), tight, 1000, true),
            (times(1000, 900, 0), tight, 1001, false),
            (times(1000, 900, 0), tight, 899, false),
        ];
        for (times, leeways, now, valid) in cases {
            assert_eq!(times.check(leeways, now).is_ok(), valid, "{times:?} at {now}");
        }
        assert!(Times::default().check(none, 0).is_err());
        assert!(Times::from_claims(&map(json!({"exp": "x"}))).is_err());
        assert!(Times::from_claims(&map(json!({"exp": 1e300}))).is_err());
    }

    #[test]
    fn claims_are_found_by_name_or_pointer() {
        let claims = map(json!({"sub": "bob", "n": 7, "f": 1.5, "t": true, "a/b": "x", "o": {"k": ["p", {"q": "r"}]}}));
        let mappings = |paths: &[&str]| paths.iter().map(|path| ((*path).to_owned(), (*path).to_owned())).collect();
        let found = values(&claims, &mappings(&["sub", "n", "f", "t", "/a~1b", "/o/k/1/q", "/o/k/9", "none"]));
        let found: Vec<String> = found.expect("values").into_values().collect();
        assert_eq!(found, ["x", "r", "1.5", "7", "bob", "true"]);
        assert!(values(&claims, &mappings(&["o"])).is_err());
        let found = lists(&map(json!({"g": ["a", 1], "s": "one"})), &mappings(&["g", "s", "none"])).expect("lists");
        let found: Vec<Vec<String>> = found.into_values().collect();
        assert_eq!(found, [vec!["a".to_owned(), "1".to_owned()], vec!["one".to_owned()]]);
        assert!(lists(&claims, &mappings(&["n"])).is_err());
    }

    #[test]
    fn one_audience_must_match() {
        let bound = ["a".to_owned(), "b".to_owned()];
        for (claims, valid) in [
            (json!({"aud": "a"}), true),
            (json!({"aud": ["x", "b"]}), true),
            (json!({"aud": "x"}), false),
            (json!({}), false),
        ] {
            assert_eq!(check_audience(&map(claims.clone()), &bound).is_ok(), valid, "{claims}");
        }
        assert!(check_audience(&map(json!({})), &[]).is_ok());
    }
}
