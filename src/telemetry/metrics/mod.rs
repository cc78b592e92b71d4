//! Metrics with Consul's names and aggregation: counters, gauges and samples over 10-second
//! wall-clock intervals (`spec/agent-config.md` 9, `spec/http-api.md` 3.2.7).
//!
//! Names omit the prefix, so `kvs.apply` is exported as `consul.kvs.apply`. Hot paths use a static
//! handle ([`Counter`], [`Gauge`], [`Sample`]), which costs a few relaxed atomics. The functions
//! that take a name add a hash lookup. Nothing allocates once a series exists.
//!
//! Use a client-supplied string as a label only if it names something that exists. The number of
//! series is limited, and clients could otherwise exhaust it with arbitrary names.

mod cell;
mod prometheus;
mod registry;
mod runtime;
mod settings;
mod sinks;
mod summary;

pub use registry::Registry;
pub use settings::Settings;
pub use summary::{Aggregate, GaugeValue, Summary};

use crate::limits;
use arc_swap::ArcSwapOption;
use registry::SeriesKind;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Length of an aggregation interval.
pub const INTERVAL: Duration = Duration::from_secs(10);

/// The labels of a series, in display order.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// Returns the process-wide registry.
pub fn registry() -> &'static Registry {
    static REGISTRY: OnceLock<Registry> = OnceLock::new();
    REGISTRY.get_or_init(Registry::new)
}

/// Adds `n` to a counter.
pub fn counter(name: &str, n: u64) {
    registry().record(SeriesKind::Counter, name, &[], n as f64);
}

/// Adds `n` to a labeled counter.
pub fn counter_labels(name: &str, n: u64, labels: Labels) {
    registry().record(SeriesKind::Counter, name, labels, n as f64);
}

/// Returns whether a counter with these labels exists and has not been evicted.
pub fn has_counter(name: &str, labels: Labels) -> bool {
    registry().has(SeriesKind::Counter, name, labels)
}

/// Sets a gauge.
pub fn gauge(name: &str, value: f64) {
    registry().record(SeriesKind::Gauge, name, &[], value);
}

/// Sets a labeled gauge.
pub fn gauge_labels(name: &str, value: f64, labels: Labels) {
    registry().record(SeriesKind::Gauge, name, labels, value);
}

/// Records one value of a distribution; timers are in milliseconds.
pub fn sample(name: &str, value: f64) {
    registry().record(SeriesKind::Sample, name, &[], value);
}

/// Records one value of a labeled distribution; timers are in milliseconds.
pub fn sample_labels(name: &str, value: f64, labels: Labels) {
    registry().record(SeriesKind::Sample, name, labels, value);
}

/// Records the milliseconds since `start`.
pub fn measure_since(name: &str, start: impl Into<Instant>) {
    sample(name, millis(start.into().elapsed()));
}

/// Records the milliseconds since `start` under labels.
pub fn measure_since_labels(name: &str, start: impl Into<Instant>, labels: Labels) {
    sample_labels(name, millis(start.into().elapsed()), labels);
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

macro_rules! handles {
    ($($(#[$doc:meta])* $name:ident, $kind:expr;)*) => {$(
        $(#[$doc])*
        pub struct $name {
            name: &'static str,
            series: OnceLock<Arc<registry::Series>>,
        }
        impl $name {
            /// Creates a handle for an unlabeled series, which is registered on first use.
            pub const fn new(name: &'static str) -> Self {
                Self { name, series: OnceLock::new() }
            }
            fn record(&self, value: f64) {
                let series = || registry().series($kind, self.name, &[]).expect("unlabeled series are not limited");
                self.series.get_or_init(series).record(value);
            }
        }
    )*};
}

handles! {
    /// Handle of a counter.
    Counter, SeriesKind::Counter;
    /// Handle of a gauge.
    Gauge, SeriesKind::Gauge;
    /// Handle of a distribution.
    Sample, SeriesKind::Sample;
}

impl Counter {
    /// Adds `n`.
    pub fn add(&self, n: u64) {
        self.record(n as f64);
    }
}

impl Gauge {
    /// Sets the value.
    pub fn set(&self, value: f64) {
        self.record(value);
    }
}

impl Sample {
    /// Records a value; timers are in milliseconds.
    pub fn add(&self, value: f64) {
        self.record(value);
    }

    /// Records the milliseconds since `start`.
    pub fn since(&self, start: impl Into<Instant>) {
        self.record(millis(start.into().elapsed()));
    }

    /// Starts a timer that records its elapsed milliseconds when dropped.
    pub fn timer(&self) -> Timer<'_> {
        Timer { sample: self, start: Instant::now() }
    }
}

/// Handle of a labeled distribution. The series is registered on first use, and again if it was
/// evicted for inactivity.
pub struct LabeledSample<const LABELS: usize> {
    name: &'static str,
    labels: [(&'static str, &'static str); LABELS],
    series: ArcSwapOption<registry::Series>,
}

impl<const LABELS: usize> LabeledSample<LABELS> {
    /// Creates a handle for the series with these labels.
    pub const fn new(name: &'static str, labels: [(&'static str, &'static str); LABELS]) -> Self {
        Self { name, labels, series: ArcSwapOption::const_empty() }
    }

    /// Records the milliseconds since `start`.
    pub fn since(&self, start: impl Into<Instant>) {
        let value = millis(start.into().elapsed());
        if let Some(series) = self.series.load().as_ref().filter(|series| !series.is_evicted()) {
            return series.record(value);
        }
        match registry().series(SeriesKind::Sample, self.name, &self.labels) {
            Some(series) => {
                series.record(value);
                self.series.store(Some(series));
            }
            None => limits::METRIC_SERIES.exceeded(),
        }
    }
}

/// A drop guard that measures elapsed time. See [`Sample::timer`].
#[must_use = "the timer records when it is dropped"]
pub struct Timer<'a> {
    sample: &'a Sample,
    start: Instant,
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.sample.since(self.start);
    }
}

/// Returns the last complete interval, or the current one if none has completed.
pub fn summary() -> Arc<Summary> {
    registry().summary()
}

/// Subscribes to the summary of each completed interval.
pub fn subscribe() -> tokio::sync::watch::Receiver<Arc<Summary>> {
    registry().subscribe()
}

/// Renders all series in the Prometheus text format. Returns `None` if `prometheus_retention_time`
/// is 0.
pub fn prometheus_text() -> Option<String> {
    registry().prometheus_text()
}

/// Applies the settings, opens the sinks, and spawns the task that closes intervals on wall-clock
/// boundaries.
pub fn start(settings: Settings) {
    let registry = registry();
    let sinks = sinks::Sinks::open(&settings);
    registry.configure(settings);
    tokio::spawn(registry::close_intervals(registry, sinks));
}
