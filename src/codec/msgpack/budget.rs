//! A memory budget for decoding untrusted input.
//!
//! One byte of msgpack can decode to a struct of a kilobyte, so a limit on the input's length does
//! not limit its cost. The decoder charges every element and struct before it is built. The budget
//! is thread-local because some requests contain msgpack inside a byte string, which their
//! `Deserialize` implementation decodes with a second decoder; serde has no way to pass state to
//! it.

use super::Error;
use std::cell::Cell;

/// Minimum charge for an element of an array or map, in bytes. It covers a small allocation or a
/// slot in a tree.
const MIN_ELEMENT_BYTES: usize = 32;

/// Charge for a non-empty map, in bytes: its first entry allocates a whole node.
pub(super) const MAP_BYTES: usize = 256;

/// Message of the error for an exhausted budget.
const EXHAUSTED: &str = "request has too many values";

thread_local! {
    /// Bytes left, or `None` outside [`with_budget`].
    static REMAINING: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Runs `decode` and fails all msgpack decoding inside it once the decoded values take more than
/// `bytes` of memory. The contents of strings are not counted, since they are no larger than the
/// input.
pub fn with_budget<T>(bytes: usize, decode: impl FnOnce() -> T) -> T {
    struct Restore(Option<usize>);
    impl Drop for Restore {
        fn drop(&mut self) {
            REMAINING.set(self.0);
        }
    }
    let _restore = Restore(REMAINING.replace(Some(bytes)));
    decode()
}

/// Charges the current budget, if there is one.
pub(super) fn charge(bytes: usize) -> Result<(), Error> {
    let Some(remaining) = REMAINING.get() else { return Ok(()) };
    let remaining = remaining.checked_sub(bytes.max(MIN_ELEMENT_BYTES));
    REMAINING.set(Some(remaining.unwrap_or(0)));
    remaining.map(drop).ok_or_else(|| Error(EXHAUSTED.into()))
}

impl Error {
    /// Returns whether decoding failed because the budget of [`with_budget`] was exhausted.
    pub fn is_over_budget(&self) -> bool {
        self.0.ends_with(EXHAUSTED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::msgpack::{from_slice, to_vec};
    use std::sync::Arc;

    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Large {
        _values: [u64; 32],
    }

    #[test]
    fn elements_are_charged_by_their_decoded_size() {
        let nils = to_vec(&vec![(); 1000]).expect("encodes");
        let budget = 1000 * MIN_ELEMENT_BYTES;
        assert!(with_budget(budget, || from_slice::<Vec<String>>(&nils)).is_ok());
        assert!(with_budget(budget, || from_slice::<Vec<Large>>(&nils)).is_err_and(|error| error.is_over_budget()));
        assert!(with_budget(budget, || from_slice::<Vec<Arc<Large>>>(&nils)).is_err());
        assert!(from_slice::<Vec<Large>>(&nils).is_ok(), "the budget ends with its closure");
    }

    #[test]
    fn decoders_share_one_budget() {
        let nils = to_vec(&vec![(); 1000]).expect("encodes");
        let decode = || from_slice::<Vec<String>>(&nils).is_ok();
        assert_eq!(with_budget(1500 * MIN_ELEMENT_BYTES, || (decode(), decode())), (true, false));
    }
}
