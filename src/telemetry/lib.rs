//! Metrics and logging.
//!
//! - [`metrics`]: counters, gauges and samples, with Prometheus and StatsD output.
//! - [`logging`]: hclog-compatible output to the console, rotated files, syslog and live monitors.
//! - [`audit`]: the audit log.
//! - [`limits`]: counters of how often each resource limit is exceeded.

pub mod audit;
pub mod limits;
pub mod logging;
pub mod metrics;
