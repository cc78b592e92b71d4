//! Metrics with the reference's names and aggregation: counters, gauges and samples over wall-clock intervals of ten
//! seconds (`spec/agent-config.md` 9, `spec/http-api.md` 3.2.7).
//!
//! Names carry no prefix: `kvs.apply` is shown as `consul.kvs.apply`. A hot path holds a static handle
//! ([`Counter`], [`Gauge`], [`Sample`]) and pays a few relaxed atomics; the functions with a name pay a hash lookup more.
//! Nothing allocates once a series exists.
//!
//! Labels with text from outside belong only to what exists: there is room for so many series, and anybody can make up names.

mod cell;
mod prometheus;
mod registry;
mod runtime;
mod settings;
mod sinks;
mod summary;

pub use registry::Registry;
pub use runtime::own_memory;
pub use settings::Settings;
pub use summary::{Aggregate, GaugeValue, Summary};

use crate::limits;
use arc_swap::ArcSwapOption;
use registry::SeriesKind;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Length of an aggregation interval.
pub const INTERVAL: Duration = Duration::from_secs(10);

/// Labels of a series, in the order in which they are shown.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// The registry of this process.
pub fn registry() -> &'static Registry {
    static REGISTRY: OnceLock<Registry> = OnceLock::new();
    REGISTRY.get_or_init(Registry::new)
}

/// Adds `n` to a counter.
pub fn counter(name: &str, n: u64) {
    registry().record(SeriesKind::Counter, name, &[], n as f64);
}

/// Adds `n` to a labelled counter.
pub fn counter_labels(name: &str, n: u64, labels: Labels) {
    registry().record(SeriesKind::Counter, name, labels, n as f64);
}

/// Whether something was counted under these labels lately.
pub fn has_counter(name: &str, labels: Labels) -> bool {
    registry().has(SeriesKind::Counter, name, labels)
}

/// Sets a gauge.
pub fn gauge(name: &str, value: f64) {
    registry().record(SeriesKind::Gauge, name, &[], value);
}

/// Sets a labelled gauge.
pub fn gauge_labels(name: &str, value: f64, labels: Labels) {
    registry().record(SeriesKind::Gauge, name, labels, value);
}

/// Records one value of a distribution; timers are in milliseconds.
pub fn sample(name: &str, value: f64) {
    registry().record(SeriesKind::Sample, name, &[], value);
}

/// Records one value of a labelled distribution; timers are in milliseconds.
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
            /// A handle for a series without labels; it appears with its first value.
            pub const fn new(name: &'static str) -> Self {
                Self { name, series: OnceLock::new() }
            }
            fn record(&self, value: f64) {
                let series = || registry().series($kind, self.name, &[]).expect("without labels there is no bound");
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

    /// Records the milliseconds from now to the end of the timer's life, however the work ends.
    pub fn timer(&self) -> Timer<'_> {
        Timer { sample: self, start: Instant::now() }
    }
}

/// Handle of a distribution with labels. It appears with its first value, and again with the next one after it was silent for so long that it was
/// forgotten.
pub struct LabelledSample<const LABELS: usize> {
    name: &'static str,
    labels: [(&'static str, &'static str); LABELS],
    series: ArcSwapOption<registry::Series>,
}

impl<const LABELS: usize> LabelledSample<LABELS> {
    /// A handle for a series with these labels.
    pub const fn new(name: &'static str, labels: [(&'static str, &'static str); LABELS]) -> Self {
        Self { name, labels, series: ArcSwapOption::const_empty() }
    }

    /// Records the milliseconds since `start`.
    pub fn since(&self, start: impl Into<Instant>) {
        let value = millis(start.into().elapsed());
        if let Some(series) = self.series.load().as_ref().filter(|series| !series.is_forgotten()) {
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

/// Measures a time, see [`Sample::timer`].
#[must_use = "it measures its own life"]
pub struct Timer<'a> {
    sample: &'a Sample,
    start: Instant,
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.sample.since(self.start);
    }
}

/// The last complete interval, or the current one while there is no other.
pub fn summary() -> Arc<Summary> {
    registry().summary()
}

/// A receiver that gets every interval as it completes.
pub fn subscribe() -> tokio::sync::watch::Receiver<Arc<Summary>> {
    registry().subscribe()
}

/// The Prometheus text of all series, or `None` when `prometheus_retention_time` is 0.
pub fn prometheus_text() -> Option<String> {
    registry().prometheus_text()
}

/// Applies the settings, opens the sinks, and closes intervals on wall-clock boundaries until the runtime ends.
pub fn start(settings: Settings) {
    let registry = registry();
    let sinks = sinks::Sinks::open(&settings);
    registry.configure(settings);
    tokio::spawn(registry::close_intervals(registry, sinks));
}
