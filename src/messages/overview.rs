//! Replies with the datacenter overview. Specific to Tribune (`docs/ui.md`).

use crate::requests::replies;
use tribune_types::overview::{CheckTime, Overview};

replies! {
    /// An overview.
    IndexedOverview {
        /// The overview.
        overview: Overview,
    }
    /// When checks last changed status.
    IndexedCheckTimes {
        /// The checks for which the time is known.
        checks: Vec<CheckTime>,
    }
}
