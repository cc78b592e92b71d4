//! The registry of metric series: lookup, filtering, interval aggregation and eviction.

use super::cell::{Cell, Totals};
use super::settings::Settings;
use super::sinks::Sinks;
use super::summary::{Aggregate, GaugeValue, Summary};
use super::{INTERVAL, Labels, prometheus};
use crate::limits;
use arc_swap::ArcSwap;
use foldhash::quality::RandomState;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;

/// Maximum number of labeled series, which bounds cardinality.
const MAX_SERIES: usize = 20_000;
/// Maximum size of the labels of one series, in bytes. Clients choose some label values, such as
/// tags.
const MAX_LABEL_BYTES: usize = 2 << 10;
/// The counter that is exempt from the series limits, because it reports when they are exceeded.
const EXEMPT_COUNTER: &str = "limits.exceeded";
/// Inactivity after which a labeled counter or sample is evicted, unless the Prometheus retention
/// time is longer.
const IDLE_TIMEOUT: Duration = super::settings::RETENTION;

/// Kind of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SeriesKind {
    /// A value that stays until it is set again.
    Gauge,
    /// A sum.
    Counter,
    /// A distribution.
    Sample,
}

/// One name with one set of labels.
pub struct Series {
    /// The metric type.
    pub kind: SeriesKind,
    /// Name without prefix.
    pub name: String,
    /// Labels in the order given.
    pub labels: Vec<(String, String)>,
    cell: Cell,
    gauge: AtomicU64,
    allowed: AtomicBool,
    /// Whether the series was evicted for inactivity and is no longer collected.
    evicted: AtomicBool,
    lifetime: Mutex<Lifetime>,
}

/// The state of a series that persists across intervals.
#[derive(Clone, Copy)]
pub struct Lifetime {
    /// Totals of all complete intervals.
    pub totals: Totals,
    /// Totals of the last complete interval.
    pub last: Totals,
    /// End of the last interval in which a value was recorded.
    pub last_active: SystemTime,
}

impl Series {
    fn new(kind: SeriesKind, name: &str, labels: Labels, settings: &Settings) -> Series {
        let series = Series {
            kind,
            name: name.to_owned(),
            labels: labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            cell: Cell::new(),
            gauge: AtomicU64::new(f64::NAN.to_bits()),
            allowed: AtomicBool::new(true),
            evicted: AtomicBool::new(false),
            lifetime: Mutex::new(Lifetime {
                totals: Totals::EMPTY,
                last: Totals::EMPTY,
                last_active: SystemTime::now(),
            }),
        };
        series.configure(settings);
        series
    }

    fn configure(&self, settings: &Settings) {
        self.allowed.store(settings.allows(&self.name), Relaxed);
        if self.kind == SeriesKind::Sample && (settings.scraped || settings.prometheus_retention.is_some()) {
            self.cell.keep_recent();
        }
    }

    /// Records a value.
    pub fn record(&self, value: f64) {
        if !self.allowed.load(Relaxed) {
            return;
        }
        match self.kind {
            SeriesKind::Gauge => self.gauge.store(value.to_bits(), Relaxed),
            SeriesKind::Counter | SeriesKind::Sample => self.cell.record(value),
        }
    }

    /// Returns whether the series was evicted. If so, the holder must look it up again.
    pub fn is_evicted(&self) -> bool {
        self.evicted.load(Relaxed)
    }

    /// Returns the gauge's value, if it has been set and is not filtered out.
    pub fn gauge(&self) -> Option<f64> {
        let value = f64::from_bits(self.gauge.load(Relaxed));
        (!value.is_nan() && self.allowed.load(Relaxed)).then_some(value)
    }

    /// Returns the lifetime totals including the current interval, and recent values for quantiles.
    pub fn lifetime(&self) -> (Lifetime, Vec<f32>) {
        // Hold the lock while reading the current interval. Otherwise it could close between the
        // two reads and its values would be missed.
        let guard = self.lifetime.lock();
        let (mut lifetime, running) = (*guard, self.cell.peek());
        drop(guard);
        lifetime.totals.merge(&running);
        if running.count > 0 {
            lifetime.last_active = SystemTime::now();
        }
        (lifetime, self.cell.newest(running.count + lifetime.last.count))
    }

    fn close(&self, now: SystemTime) -> Totals {
        let mut lifetime = self.lifetime.lock();
        let totals = self.cell.drain();
        lifetime.totals.merge(&totals);
        lifetime.last = totals;
        if totals.count > 0 || self.kind == SeriesKind::Gauge {
            lifetime.last_active = now;
        }
        totals
    }
}

type Table = std::collections::HashMap<u64, Vec<Arc<Series>>>;

/// All series of a process.
pub struct Registry {
    table: ArcSwap<Table>,
    /// Number of labeled series. The lock also serializes changes to the table.
    writer: Mutex<usize>,
    hasher: RandomState,
    settings: ArcSwap<Settings>,
    host: String,
    published: watch::Sender<Arc<Summary>>,
    complete: AtomicBool,
}

impl Default for Registry {
    fn default() -> Self {
        Registry::new()
    }
}

impl Registry {
    /// Creates an empty registry with default settings.
    pub fn new() -> Registry {
        let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default();
        Registry {
            table: ArcSwap::default(),
            writer: Mutex::new(0),
            hasher: RandomState::default(),
            settings: ArcSwap::from_pointee(Settings::default()),
            host,
            published: watch::Sender::new(Arc::default()),
            complete: AtomicBool::new(false),
        }
    }

    /// Replaces the settings. Series that the new filter blocks stop recording.
    pub fn configure(&self, settings: Settings) {
        let _writer = self.writer.lock();
        let table = self.table.load();
        table.values().flatten().for_each(|series| series.configure(&settings));
        self.settings.store(Arc::new(settings));
    }

    /// Replaces `prefix_filter` and `filter_default`, for a reload.
    pub fn set_filter(&self, prefix_filter: Vec<String>, filter_default: bool) {
        let settings = Settings { prefix_filter, filter_default, ..Settings::clone(&self.settings.load()) };
        self.configure(settings);
    }

    fn hash(&self, kind: SeriesKind, name: &str, labels: Labels) -> u64 {
        self.hasher.hash_one((kind, name, labels))
    }

    fn find<'a>(table: &'a Table, hash: u64, kind: SeriesKind, name: &str, labels: Labels) -> Option<&'a Arc<Series>> {
        let same = |series: &Series| {
            series.kind == kind
                && series.name == name
                && series.labels.len() == labels.len()
                && series.labels.iter().zip(labels).all(|(a, b)| a.0 == b.0 && a.1 == b.1)
        };
        table.get(&hash)?.iter().find(|series| same(series))
    }

    /// Returns the series, creating it if needed. Returns `None` if a labeled series would exceed
    /// [`MAX_SERIES`] or the label size limit. Unlabeled series have static names, so they are
    /// never limited or evicted.
    pub fn series(&self, kind: SeriesKind, name: &str, labels: Labels) -> Option<Arc<Series>> {
        let hash = self.hash(kind, name, labels);
        let mut labeled_count = self.writer.lock();
        let old = self.table.load();
        if let Some(series) = Self::find(&old, hash, kind, name, labels) {
            return Some(series.clone());
        }
        if !labels.is_empty() {
            let bytes: usize =
                labels.iter().map(|(key, value)| size_of::<(String, String)>() + key.len() + value.len()).sum();
            if (*labeled_count >= MAX_SERIES || bytes > MAX_LABEL_BYTES) && name != EXEMPT_COUNTER {
                return None;
            }
            *labeled_count += 1;
        }
        let series = Arc::new(Series::new(kind, name, labels, &self.settings.load()));
        let mut table = Table::clone(&old);
        table.entry(hash).or_default().push(series.clone());
        self.table.store(Arc::new(table));
        Some(series)
    }

    /// Records a value by name.
    pub fn record(&self, kind: SeriesKind, name: &str, labels: Labels, value: f64) {
        if let Some(series) = Self::find(&self.table.load(), self.hash(kind, name, labels), kind, name, labels) {
            return series.record(value);
        }
        match self.series(kind, name, labels) {
            Some(series) => series.record(value),
            None => limits::METRIC_SERIES.exceeded(),
        }
    }

    /// Returns whether the series exists.
    pub fn has(&self, kind: SeriesKind, name: &str, labels: Labels) -> bool {
        Self::find(&self.table.load(), self.hash(kind, name, labels), kind, name, labels).is_some()
    }

    /// Evicts labeled counters and samples that have been idle for too long. They restart from 0 if
    /// used again.
    fn evict_idle(&self, now: SystemTime) {
        let retention = IDLE_TIMEOUT.max(self.settings.load().retention().unwrap_or_default());
        let oldest = now.checked_sub(retention).unwrap_or(UNIX_EPOCH);
        let is_idle = |series: &Arc<Series>| {
            series.kind != SeriesKind::Gauge && !series.labels.is_empty() && series.lifetime.lock().last_active < oldest
        };
        let mut labeled_count = self.writer.lock();
        let old = self.table.load();
        if !old.values().flatten().any(is_idle) {
            return;
        }
        let mut table = Table::clone(&old);
        table.retain(|_, all| {
            all.retain(|series| {
                let evict = is_idle(series);
                series.evicted.store(evict, Relaxed);
                !evict
            });
            !all.is_empty()
        });
        *labeled_count = table.values().flatten().filter(|series| !series.labels.is_empty()).count();
        self.table.store(Arc::new(table));
    }

    /// Returns the exported name: the prefix, the host name (for gauges) and the series name.
    fn full_name(&self, settings: &Settings, series: &Series) -> String {
        let host = series.kind == SeriesKind::Gauge && !settings.disable_hostname && settings.has_sinks();
        match host && !self.host.is_empty() {
            true => format!("{}.{}.{}", settings.prefix, self.host, series.name),
            false => format!("{}.{}", settings.prefix, series.name),
        }
    }

    fn collect(&self, start: SystemTime, totals: impl Fn(&Series) -> Totals) -> Summary {
        let settings = self.settings.load();
        let mut summary = Summary {
            timestamp: chrono::DateTime::<chrono::Utc>::from(start).format("%Y-%m-%d %H:%M:%S +0000 UTC").to_string(),
            ..Summary::default()
        };
        for series in self.sorted() {
            let name = self.full_name(&settings, &series);
            let labels: BTreeMap<String, String> = series.labels.iter().cloned().collect();
            let totals = totals(&series);
            match series.kind {
                SeriesKind::Gauge => {
                    summary.gauges.extend(series.gauge().map(|value| GaugeValue { name, value, labels }));
                }
                SeriesKind::Counter if totals.count > 0 => summary.counters.push(Aggregate::new(name, &totals, labels)),
                SeriesKind::Sample if totals.count > 0 => summary.samples.push(Aggregate::new(name, &totals, labels)),
                SeriesKind::Counter | SeriesKind::Sample => {}
            }
        }
        summary
    }

    fn sorted(&self) -> Vec<Arc<Series>> {
        let table = self.table.load();
        let mut all: Vec<Arc<Series>> = table.values().flatten().cloned().collect();
        all.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
        all
    }

    /// Ends the interval that began at `start` and publishes it.
    pub fn close(&self, start: SystemTime, now: SystemTime) -> Arc<Summary> {
        let summary = Arc::new(self.collect(start, |series| series.close(now)));
        self.evict_idle(now);
        self.published.send_replace(summary.clone());
        self.complete.store(true, Relaxed);
        summary
    }

    /// Returns the last complete interval, or the current one if none has completed.
    pub fn summary(&self) -> Arc<Summary> {
        match self.complete.load(Relaxed) {
            true => self.published.borrow().clone(),
            false => Arc::new(self.collect(interval_start(SystemTime::now()), |series| series.cell.peek())),
        }
    }

    /// Subscribes to the summary of each completed interval.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Summary>> {
        self.published.subscribe()
    }

    /// Renders the Prometheus text format. Returns `None` if the retention time is 0.
    pub fn prometheus_text(&self) -> Option<String> {
        let settings = self.settings.load();
        let retention = settings.retention()?;
        if !settings.scraped {
            self.configure(Settings { scraped: true, ..Settings::clone(&settings) });
        }
        let oldest = SystemTime::now().checked_sub(retention).unwrap_or(UNIX_EPOCH);
        let rows = self.sorted().into_iter().map(|series| (self.full_name(&settings, &series), series));
        Some(prometheus::render(rows, oldest, &settings.prefix))
    }
}

/// Returns the start of the wall-clock interval that contains `now`.
fn interval_start(now: SystemTime) -> SystemTime {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let length = INTERVAL.as_nanos();
    UNIX_EPOCH + Duration::from_nanos((since.as_nanos() / length * length) as u64)
}

/// Closes intervals at wall-clock boundaries and sends them to the sinks. Never returns.
pub async fn close_intervals(registry: &'static Registry, mut sinks: Sinks) {
    loop {
        let start = interval_start(SystemTime::now());
        let remaining = (start + INTERVAL).duration_since(SystemTime::now()).unwrap_or_default();
        tokio::time::sleep(remaining).await;
        super::runtime::update();
        let summary = registry.close(start, SystemTime::now());
        sinks.send(&summary).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(registry: &Registry) -> Arc<Summary> {
        registry.close(UNIX_EPOCH + Duration::from_secs(1_795_213_120), SystemTime::now())
    }

    #[test]
    fn interval_contains_only_its_own_values() {
        let registry = Registry::new();
        for value in [1.0, 2.0, 6.0] {
            registry.record(SeriesKind::Sample, "kvs.apply", &[], value);
        }
        (0..7).for_each(|_| registry.record(SeriesKind::Counter, "client.rpc", &[], 1.0));
        registry.record(SeriesKind::Gauge, "server.isLeader", &[], 1.0);
        let document = serde_json::to_string(&closed(&registry)).expect("a summary is JSON");
        assert_eq!(
            document,
            concat!(
                r#"{"Timestamp":"2026-11-20 22:18:40 +0000 UTC","#,
                r#""Gauges":[{"Name":"consul.server.isLeader","Value":1,"Labels":{}}],"Points":[],"#,
                r#""Counters":[{"Name":"consul.client.rpc","Count":7,"Rate":0.7,"Sum":7,"Min":1,"Max":1,"Mean":1,"Stddev":0,"Labels":{}}],"#,
                r#""Samples":[{"Name":"consul.kvs.apply","Count":3,"Rate":0.9,"Sum":9,"Min":1,"Max":6,"Mean":3,"Stddev":2.6457513110645907,"Labels":{}}]}"#
            )
        );
        let next = closed(&registry);
        assert!(next.counters.is_empty() && next.samples.is_empty());
        assert_eq!(next.gauges.len(), 1, "a gauge stays");
    }

    #[test]
    fn series_are_sorted_by_name_and_distinguished_by_labels() {
        let registry = Registry::new();
        for (method, path) in [("PUT", "v1_kv"), ("GET", "v1_kv"), ("GET", "v1_kv")] {
            registry.record(SeriesKind::Sample, "api.http", &[("method", method), ("path", path)], 1.0);
        }
        registry.record(SeriesKind::Sample, "acl.ResolveToken", &[], 1.0);
        let summary = closed(&registry);
        let rows: Vec<_> =
            summary.samples.iter().map(|row| (row.name.as_str(), row.labels.get("method"), row.count)).collect();
        let text = |text: &str| text.to_owned();
        assert_eq!(
            rows,
            [
                ("consul.acl.ResolveToken", None, 1),
                ("consul.api.http", Some(&text("GET")), 2),
                ("consul.api.http", Some(&text("PUT")), 1)
            ]
        );
    }

    #[test]
    fn idle_labeled_series_are_evicted() {
        let registry = Registry::new();
        let names: Vec<String> = (0..200).map(|number| format!("made-up-{number}")).collect();
        names.iter().for_each(|name| registry.record(SeriesKind::Counter, "x.query", &[("service", name)], 1.0));
        registry.record(SeriesKind::Counter, "client.rpc", &[], 1.0);
        registry.record(SeriesKind::Gauge, "version", &[("version", "1")], 1.0);
        assert_eq!(closed(&registry).counters.len(), 201);
        let later = SystemTime::now() + IDLE_TIMEOUT + INTERVAL;
        registry.record(SeriesKind::Counter, "x.query", &[("service", "made-up-7")], 1.0);
        registry.close(UNIX_EPOCH, later);
        assert_eq!(registry.sorted().len(), 3, "active series, unlabeled series and gauges remain");
        assert!(registry.has(SeriesKind::Counter, "x.query", &[("service", "made-up-7")]));
    }

    #[test]
    fn only_labeled_series_are_limited() {
        let registry = Registry::new();
        assert!(registry.series(SeriesKind::Counter, "x.query", &[("tag", &"x".repeat(MAX_LABEL_BYTES))]).is_none());
        assert!(registry.series(SeriesKind::Counter, "x.query", &[("tag", ""); 100]).is_none());
        *registry.writer.lock() = MAX_SERIES;
        assert!(registry.series(SeriesKind::Counter, "x.query", &[("service", "one-more")]).is_none());
        assert!(registry.series(SeriesKind::Counter, "client.rpc", &[]).is_some());
        assert!(registry.series(SeriesKind::Counter, EXEMPT_COUNTER, &[("limit", "x")]).is_some());
        registry.record(SeriesKind::Counter, "x.query", &[("service", "one-more")], 1.0);
        let label = [("limit", limits::METRIC_SERIES.name)];
        assert!(
            crate::metrics::registry().has(SeriesKind::Counter, EXEMPT_COUNTER, &label),
            "the violation is counted"
        );
    }

    #[test]
    fn a_filter_applies_to_series_that_exist() {
        let registry = Registry::new();
        registry.record(SeriesKind::Counter, "raft.apply", &[], 1.0);
        closed(&registry);
        registry.set_filter(vec!["-consul.raft".into()], true);
        registry.record(SeriesKind::Counter, "raft.apply", &[], 1.0);
        assert!(closed(&registry).counters.is_empty());
    }

    #[test]
    fn gauges_carry_the_host_name_once_there_is_a_sink() {
        let registry = Registry::new();
        registry.configure(Settings { prometheus_retention: Some(Duration::from_secs(60)), ..Settings::default() });
        registry.record(SeriesKind::Gauge, "runtime.alloc_bytes", &[], 5.0);
        registry.record(SeriesKind::Counter, "client.rpc", &[], 5.0);
        let summary = closed(&registry);
        assert_eq!(summary.gauges[0].name, format!("consul.{}.runtime.alloc_bytes", registry.host));
        assert_eq!(summary.counters[0].name, "consul.client.rpc");
    }

    #[test]
    fn prometheus_totals_accumulate_across_intervals() {
        let registry = Registry::new();
        registry.configure(Settings {
            prometheus_retention: Some(Duration::from_secs(60)),
            disable_hostname: true,
            ..Settings::default()
        });
        for value in 1..=10 {
            registry.record(SeriesKind::Sample, "kvs.apply", &[("op", "a\"b")], f64::from(value));
            registry.record(SeriesKind::Counter, "client.rpc", &[], 1.0);
        }
        closed(&registry);
        registry.record(SeriesKind::Counter, "client.rpc", &[], 1.0);
        let text = registry.prometheus_text().expect("Prometheus output is enabled");
        for line in [
            "# TYPE consul_client_rpc counter",
            "consul_client_rpc 11",
            "consul_kvs_apply{op=\"a\\\"b\",quantile=\"0.5\"} 5",
            "consul_kvs_apply{op=\"a\\\"b\",quantile=\"0.99\"} 10",
            "consul_kvs_apply_sum{op=\"a\\\"b\"} 55",
            "consul_kvs_apply_count{op=\"a\\\"b\"} 10",
        ] {
            assert!(text.lines().any(|have| have == line), "{line} is missing in\n{text}");
        }
    }

    #[test]
    fn counter_never_decreases_while_interval_closes() {
        let series = Series::new(SeriesKind::Counter, "a", &[], &Settings::default());
        series.record(1.0);
        std::thread::scope(|scope| {
            let ends = scope.spawn(|| {
                for _ in 0..20_000 {
                    series.record(1.0);
                    series.close(SystemTime::now());
                }
            });
            let mut last = 1;
            while !ends.is_finished() {
                let (lifetime, _) = series.lifetime();
                assert!(lifetime.totals.count >= last, "{} after {last}", lifetime.totals.count);
                last = lifetime.totals.count;
            }
        });
    }

    #[test]
    fn prometheus_output_is_enabled_by_default() {
        let registry = Registry::new();
        assert!(registry.prometheus_text().is_some());
        registry.record(SeriesKind::Sample, "kvs.apply", &[], 5.0);
        registry.record(SeriesKind::Gauge, "runtime.alloc_bytes", &[], 5.0);
        let text = registry.prometheus_text().expect("Prometheus output is enabled");
        assert!(text.contains("\nconsul_kvs_apply{quantile=\"0.5\"} 5\n"), "{text}");
        assert!(text.contains("\nconsul_runtime_alloc_bytes 5\n"), "no host name by default: {text}");
        registry.configure(Settings { prometheus_retention: Some(Duration::ZERO), ..Settings::default() });
        assert!(registry.prometheus_text().is_none());
    }

    #[test]
    fn declared_counter_persists_while_others_expire() {
        let registry = Registry::new();
        registry.configure(Settings { prometheus_retention: Some(Duration::from_nanos(1)), ..Settings::default() });
        registry.record(SeriesKind::Counter, "client.rpc", &[], 3.0);
        registry.record(SeriesKind::Counter, "cache.bypass", &[], 3.0);
        closed(&registry);
        let text = registry.prometheus_text().expect("Prometheus output is enabled");
        assert!(text.contains("\nconsul_client_rpc 3\n"), "{text}");
        assert!(!text.contains("consul_cache_bypass"), "{text}");
    }
}
