//! The storage engine under the tables: persistent radix trees, keys, indexes and watches.

pub(crate) mod index;
pub(crate) mod key;
pub(crate) mod radix;
pub(crate) mod tables;
pub(crate) mod watch;
