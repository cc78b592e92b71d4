//! Converts literals to typed values, with the error messages of Go's `strconv`.

/// A literal is not a valid boolean or integer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("strconv.{function}: parsing {literal:?}: {reason}")]
pub struct CoerceError {
    /// The Go function that reports this error in Consul.
    function: &'static str,
    pub(crate) literal: String,
    reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Reason {
    #[error("invalid syntax")]
    Syntax,
    #[error("value out of range")]
    Range,
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub fn parse_bool(text: &str) -> Result<bool, CoerceError> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
        _ => Err(CoerceError { function: "ParseBool", literal: text.to_owned(), reason: Reason::Syntax }),
    }
}

/// Parses an integer like Go's `strconv.ParseInt(text, 0, 64)`. Accepts the prefixes `0x`, `0o`,
/// `0` and `0b`, and `_` between digits.
pub fn parse_int(text: &str) -> Result<i64, CoerceError> {
    let error = |reason| CoerceError { function: "ParseInt", literal: text.to_owned(), reason };
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    let value = magnitude(digits).map_err(error)?;
    let signed = if negative { -i128::from(value) } else { i128::from(value) };
    i64::try_from(signed).map_err(|_| error(Reason::Range))
}

/// Parses an unsigned integer like Go's `strconv.ParseUint(text, 0, bits)`.
pub fn parse_uint(text: &str, bits: u32) -> Result<u64, CoerceError> {
    let error = |reason| CoerceError { function: "ParseUint", literal: text.to_owned(), reason };
    let value = magnitude(text).map_err(error)?;
    if bits < 64 && value >> bits != 0 { Err(error(Reason::Range)) } else { Ok(value) }
}

fn magnitude(text: &str) -> Result<u64, Reason> {
    let prefixed = |prefixes: [&str; 2]| prefixes.iter().find_map(|prefix| text.strip_prefix(prefix));
    let (radix, digits) = if let Some(rest) = prefixed(["0x", "0X"]) {
        (16, rest)
    } else if let Some(rest) = prefixed(["0b", "0B"]) {
        (2, rest)
    } else if let Some(rest) = prefixed(["0o", "0O"]) {
        (8, rest)
    } else if text.len() > 1 && text.starts_with('0') {
        (8, &text[1..])
    } else {
        (10, text)
    };
    // An underscore is allowed only between digits or after the base prefix.
    let lacks_leading_digit = if radix == 10 { digits.starts_with('_') } else { digits.is_empty() };
    if lacks_leading_digit || digits.is_empty() || digits.ends_with('_') || digits.contains("__") {
        return Err(Reason::Syntax);
    }
    let mut value: u64 = 0;
    let mut overflow = false;
    for c in digits.chars().filter(|c| *c != '_') {
        let digit = c.to_digit(radix).ok_or(Reason::Syntax)?;
        match value.checked_mul(u64::from(radix)).and_then(|v| v.checked_add(u64::from(digit))) {
            Some(next) => value = next,
            None => overflow = true,
        }
    }
    if overflow { Err(Reason::Range) } else { Ok(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_in_every_base() {
        for (text, value) in [
            ("8080", 8080),
            ("8_080", 8080),
            ("0x1f90", 8080),
            ("0x_1F90", 8080),
            ("017620", 8080),
            ("0o17620", 8080),
            ("0b11", 3),
            ("-5", -5),
            ("+5", 5),
            ("0", 0),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(parse_int(text), Ok(value), "{text}");
        }
    }

    #[test]
    fn invalid_numbers_return_go_error_messages() {
        for (text, reason) in [
            ("", Reason::Syntax),
            ("x", Reason::Syntax),
            ("1.5", Reason::Syntax),
            ("_1", Reason::Syntax),
            ("1_", Reason::Syntax),
            ("1__0", Reason::Syntax),
            ("08", Reason::Syntax),
            ("0x", Reason::Syntax),
            ("9223372036854775808", Reason::Range),
            ("99999999999999999999", Reason::Range),
        ] {
            let error = parse_int(text).expect_err(text);
            assert_eq!(error.to_string(), format!("strconv.ParseInt: parsing {text:?}: {reason}"));
        }
        let message = |text| parse_uint(text, 8).expect_err(text).to_string();
        assert_eq!(message("256"), "strconv.ParseUint: parsing \"256\": value out of range");
        assert_eq!(message("-1"), "strconv.ParseUint: parsing \"-1\": invalid syntax");
    }
}
