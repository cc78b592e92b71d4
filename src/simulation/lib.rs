//! Deterministic simulation of a cluster of servers; see `docs/simulation.md`.
//!
//! The simulation itself is the test target in `tests/`. This library contains the part that the
//! fault tests with real processes also use: the [`linearizability`] checker.

pub mod linearizability;
