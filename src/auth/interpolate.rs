//! Interpolation of `${...}` in the bind names of binding rules.

use std::collections::BTreeMap;

/// Why a string cannot be interpolated. Columns are byte offsets that start at 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InterpolateError {
    /// A placeholder has no closing brace.
    #[error("1:{column}: expected '}}' to end the interpolation")]
    Unterminated {
        /// The start of the placeholder.
        column: usize,
    },
    /// A placeholder is empty.
    #[error("1:{column}: expected expression but found \"}}\"")]
    Empty {
        /// The start of the placeholder.
        column: usize,
    },
    /// A placeholder names a variable that does not exist.
    #[error("1:{column}: unknown variable accessed: {name}")]
    UnknownVariable {
        /// The position after `$` and the opening brace.
        column: usize,
        /// The variable.
        name: String,
    },
}

/// Replaces each `${name}` with the variable's lowercased value. `$${` is an escaped `${`.
///
/// # Errors
/// Returns an error if a placeholder is unterminated or refers to an unknown variable.
pub fn interpolate(text: &str, variables: &BTreeMap<String, String>) -> Result<String, InterpolateError> {
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("${") {
        let column = text.len() - rest.len() + at + 1;
        if rest[..at].ends_with('$') {
            filled.push_str(&rest[..at - 1]);
            filled.push_str("${");
            rest = &rest[at + 2..];
            continue;
        }
        filled.push_str(&rest[..at]);
        let inner = &rest[at + 2..];
        let end = inner.find('}').ok_or(InterpolateError::Unterminated { column })?;
        let name = inner[..end].trim();
        let value = variables.get(name).ok_or_else(|| {
            if name.is_empty() {
                InterpolateError::Empty { column }
            } else {
                InterpolateError::UnknownVariable { column: column + 2, name: name.to_owned() }
            }
        })?;
        filled.push_str(&value.to_lowercase());
        rest = &inner[end + 1..];
    }
    filled.push_str(rest);
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_with_lowercase_values() {
        let variables = BTreeMap::from([("serviceaccount.name".to_owned(), "Web".to_owned())]);
        let cases = [
            ("k8s-${serviceaccount.name}", Ok("k8s-web")),
            ("${ serviceaccount.name }${serviceaccount.name}", Ok("webweb")),
            ("Plain", Ok("Plain")),
            ("$${serviceaccount.name}", Ok("${serviceaccount.name}")),
            ("a$b", Ok("a$b")),
            ("${x}", Err("1:3: unknown variable accessed: x")),
            ("a${", Err("1:2: expected '}' to end the interpolation")),
            ("${}", Err("1:1: expected expression but found \"}\"")),
        ];
        for (text, expected) in cases {
            let filled = interpolate(text, &variables).map_err(|error| error.to_string());
            assert_eq!(filled.as_deref().map_err(String::as_str), expected, "{text}");
        }
    }
}
