//! Redaction of secrets.

/// The placeholder for a secret that the reader may not see.
pub const REDACTED: &str = "<hidden>";

/// Returns the `Debug` placeholder for a secret, which reveals only whether it is set. Every secret
/// field uses it through `#[debug("{}", hidden(field))]`.
pub fn hidden<T: Default + PartialEq>(secret: &T) -> &'static str {
    if *secret == T::default() { "<none>" } else { REDACTED }
}
