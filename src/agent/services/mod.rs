//! The lifecycle of local services and checks: registration, persistence and anti-entropy.

pub(crate) mod anti_entropy;
pub(crate) mod catalog;
pub(crate) mod corrupt_checks;
pub(crate) mod exposed;
pub(crate) mod loading;
pub mod maintenance;
pub(crate) mod persist;
pub(crate) mod reaper;
pub(crate) mod registration;
pub(crate) mod registration_limits;
pub(crate) mod results;
