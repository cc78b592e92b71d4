//! An error that reports several failures together.

use std::fmt;
use tribune_types::validate::error_list;

/// One or more errors, displayed like Go's multierror: a count, then one line per error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorList<E>(Vec<E>);

impl<E> ErrorList<E> {
    /// Returns `Ok` if there are no errors, and the list otherwise.
    pub(crate) fn check(errors: impl IntoIterator<Item = E>) -> Result<(), ErrorList<E>> {
        let errors: Vec<E> = errors.into_iter().collect();
        if errors.is_empty() { Ok(()) } else { Err(ErrorList(errors)) }
    }

    /// Returns the errors in the order in which they were found.
    pub fn errors(&self) -> &[E] {
        &self.0
    }
}

impl<E: fmt::Display> fmt::Display for ErrorList<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let messages: Vec<String> = self.0.iter().map(E::to_string).collect();
        f.write_str(&error_list(&messages).unwrap_or_default())
    }
}

impl<E: std::error::Error> std::error::Error for ErrorList<E> {}
