//! Retry backoff and rate limiting.
//!
//! [`Backoff`] computes the delays between retries, and [`TokenBucket`] enforces a [`RateLimit`].
//!
//! Both take randomness from [`tribune_env`] and time from [`tokio::time`], so that a simulation
//! replays from its seed. That is why they are not taken from a library, which would bring its own
//! random source or clock.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod backoff;
mod token_bucket;

pub use backoff::{Backoff, jitter};
pub use token_bucket::{RateLimit, TokenBucket};
