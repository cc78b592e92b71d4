//! Logging: a `tracing-subscriber` layer for hclog's text and JSON formats (`spec/cli.md` 10.5).
//!
//! An event's target is the logger name, as in `tracing::info!(target: "agent.server", service =
//! %id, "Synced service")`. Library events are logged only at the error level. Lines go to stdout
//! and, if configured, to a file and syslog. Each monitor receives lines at its own level.
//!
//! The fields of enclosing spans follow an event's own, innermost span first. Create a span with
//! `error_span!` and a logger name as its target: a span of a lower level would be missing from
//! warnings and errors while that level is disabled. Do not put a span around lines that must match
//! Consul's. The spans of libraries are always disabled.

mod file;
mod format;
mod syslog;

pub use file::{LogFile, MODE, Rotation};

use super::limits;
use format::{Fields, Record};
use parking_lot::Mutex;
use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;
use syslog::Syslog;
use tokio::sync::mpsc;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber, span};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::Registry;

/// Number of lines buffered for a slow monitor. Further lines are dropped.
pub const MONITOR_BUFFER: usize = 512;

/// Maximum number of lines buffered until the startup banner is printed.
const HELD_LINES: usize = 1024;

/// Log outputs and format.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Minimum level to log.
    pub level: Level,
    /// Whether to log one JSON object per line.
    pub json: bool,
    /// Optional log file with rotation.
    pub file: Option<Rotation>,
    /// Syslog facility, if syslog is enabled.
    pub syslog_facility: Option<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings { level: Level::INFO, json: false, file: None, syslog_facility: None }
    }
}

/// Dispatches log records to all outputs.
pub struct Hub {
    level: AtomicUsize,
    max_verbosity: AtomicUsize,
    json: bool,
    outputs: Mutex<Outputs>,
    monitors: Mutex<Vec<MonitorSink>>,
}

struct Outputs {
    held: Option<Vec<String>>,
    console: Box<dyn Write + Send>,
    file: Option<LogFile>,
    /// Whether the last write to the file failed.
    file_failing: bool,
    syslog: Option<Syslog>,
}

struct MonitorSink {
    level: Level,
    json: bool,
    lines: mpsc::Sender<String>,
}

/// Returns a level's verbosity, from 1 (error) to 5 (trace).
fn verbosity(level: Level) -> usize {
    match level {
        Level::ERROR => 1,
        Level::WARN => 2,
        Level::INFO => 3,
        Level::DEBUG => 4,
        Level::TRACE => 5,
    }
}

impl Hub {
    /// Opens the outputs. Console lines are buffered until [`Hub::release`].
    ///
    /// # Errors
    /// Returns an error if the log file or syslog cannot be opened.
    pub fn open(settings: &Settings, console: Box<dyn Write + Send>) -> std::io::Result<Hub> {
        let file = settings.file.clone().map(LogFile::open).transpose()?;
        let syslog = settings.syslog_facility.as_deref().map(Syslog::open).transpose()?;
        Ok(Hub {
            level: AtomicUsize::new(verbosity(settings.level)),
            max_verbosity: AtomicUsize::new(verbosity(settings.level)),
            json: settings.json,
            outputs: Mutex::new(Outputs { held: Some(Vec::new()), console, file, file_failing: false, syslog }),
            monitors: Mutex::new(Vec::new()),
        })
    }

    /// Flushes the buffered lines to the console and stops buffering.
    pub fn release(&self) {
        let mut outputs = self.outputs.lock();
        for line in outputs.held.take().into_iter().flatten() {
            let _ = outputs.console.write_all(line.as_bytes());
        }
        let _ = outputs.console.flush();
    }

    /// Reopens the log file if another program has moved it.
    pub fn reopen(&self) {
        let mut outputs = self.outputs.lock();
        if let Some(Err(error)) = outputs.file.as_mut().map(LogFile::reopen) {
            self.report_file_status(&mut outputs, Err(error));
        }
    }

    /// Reports on the console when writing to the log file starts or stops failing.
    fn report_file_status(&self, outputs: &mut Outputs, result: std::io::Result<()>) {
        let fails = result.is_err();
        if std::mem::replace(&mut outputs.file_failing, fails) == fails {
            return;
        }
        let record = match result {
            Ok(()) => Record::internal(Level::INFO, "log file is writable again", None),
            Err(error) => Record::internal(Level::ERROR, "failed to write log file", Some(error.to_string())),
        };
        outputs.write_console(self.line(&record));
    }

    fn line(&self, record: &Record) -> String {
        if self.json { record.json() } else { record.text() }
    }

    /// Sets the log level. Monitors are not affected.
    pub fn set_level(&self, level: Level) {
        self.level.store(verbosity(level), Relaxed);
        self.refresh();
    }

    /// Adds a live log monitor.
    pub fn monitor(&self, level: Level, json: bool) -> Monitor {
        let (sender, lines) = mpsc::channel(MONITOR_BUFFER);
        self.monitors.lock().push(MonitorSink { level, json, lines: sender });
        self.refresh();
        Monitor { lines }
    }

    /// Returns the number of connected monitors.
    pub fn monitors(&self) -> usize {
        self.monitors.lock().iter().filter(|monitor| !monitor.lines.is_closed()).count()
    }

    fn refresh(&self) {
        let monitors = self.monitors.lock().iter().map(|monitor| verbosity(monitor.level)).max();
        let max = self.level.load(Relaxed).max(monitors.unwrap_or(0));
        if self.max_verbosity.swap(max, Relaxed) != max {
            tracing::callsite::rebuild_interest_cache();
        }
    }

    fn is_enabled(&self, metadata: &Metadata<'_>) -> bool {
        let level = verbosity(*metadata.level());
        level <= self.max_verbosity.load(Relaxed)
            && (format::is_tribune_target(metadata.target()) || (level == 1 && metadata.is_event()))
    }

    fn write(&self, record: &Record) {
        let level = verbosity(record.level);
        if level <= self.level.load(Relaxed) {
            let line = self.line(record);
            let mut outputs = self.outputs.lock();
            if let Some(file) = &mut outputs.file {
                let written = file.write(line.as_bytes(), SystemTime::now());
                self.report_file_status(&mut outputs, written);
            }
            if let Some(syslog) = &outputs.syslog {
                syslog.write(record, &line);
            }
            outputs.write_console(line);
        }
        self.feed_monitors(record, level);
    }

    fn feed_monitors(&self, record: &Record, level: usize) {
        let mut has_closed_monitor = false;
        for monitor in self.monitors.lock().iter().filter(|monitor| level <= verbosity(monitor.level)) {
            let line = if monitor.json { record.json() } else { record.text() };
            match monitor.lines.try_send(line) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Full(_)) => limits::MONITOR_LINES.exceeded(),
                Err(mpsc::error::TrySendError::Closed(_)) => has_closed_monitor = true,
            }
        }
        if has_closed_monitor {
            self.monitors.lock().retain(|monitor| !monitor.lines.is_closed());
            self.refresh();
        }
    }
}

impl Outputs {
    /// Writes a line to the console, or buffers it until the startup banner is printed.
    fn write_console(&mut self, line: String) {
        match &mut self.held {
            Some(held) if held.len() < HELD_LINES => held.push(line),
            Some(_) => {}
            None => {
                let _ = self.console.write_all(line.as_bytes()).and_then(|()| self.console.flush());
            }
        }
    }
}

/// Returns a `tracing` subscriber that writes to `hub`.
fn subscriber(hub: Arc<Hub>) -> impl Subscriber {
    Registry::default().with(HubLayer(hub))
}

/// Forwards events to a [`Hub`], and stores the fields of each span in the registry.
///
/// The layer filters for the whole subscriber, so `tracing` caches the decision at each call site
/// and a disabled event or span never reaches the registry.
struct HubLayer(Arc<Hub>);

impl Layer<Registry> for HubLayer {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, Registry>) -> bool {
        self.0.is_enabled(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        const LEVELS: [LevelFilter; 5] =
            [LevelFilter::ERROR, LevelFilter::WARN, LevelFilter::INFO, LevelFilter::DEBUG, LevelFilter::TRACE];
        LEVELS.get(self.0.max_verbosity.load(Relaxed).saturating_sub(1)).copied()
    }

    fn on_new_span(&self, attributes: &span::Attributes<'_>, id: &span::Id, context: Context<'_, Registry>) {
        let Some(span) = context.span(id) else { return };
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        span.extensions_mut().insert(fields);
    }

    fn on_record(&self, id: &span::Id, values: &span::Record<'_>, context: Context<'_, Registry>) {
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<Fields>()
        {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, Registry>) {
        let mut record = Record::from_event(event);
        for span in context.event_scope(event).into_iter().flatten() {
            if let Some(fields) = span.extensions().get::<Fields>() {
                record.inherit(fields);
            }
        }
        self.0.write(&record);
    }
}

/// Returns the process-wide hub. Before [`start`] there is none, and events are discarded.
fn hub() -> Option<&'static Arc<Hub>> {
    HUB.get()
}

static HUB: OnceLock<Arc<Hub>> = OnceLock::new();

/// Starts process-wide logging. Console lines are buffered until [`release`].
///
/// # Errors
/// Returns an error if an output cannot be opened or logging was already started.
pub fn start(settings: &Settings) -> std::io::Result<()> {
    let hub = Arc::new(Hub::open(settings, Box::new(std::io::stdout()))?);
    let already_started = || std::io::Error::other("logging was already started");
    HUB.set(hub.clone()).map_err(|_| already_started())?;
    tracing::subscriber::set_global_default(subscriber(hub)).map_err(|_| already_started())
}

/// Flushes the buffered lines to the console and stops buffering.
pub fn release() {
    hub().into_iter().for_each(|hub| hub.release());
}

/// Reopens the log file if another program has moved it.
pub fn reopen() {
    hub().into_iter().for_each(|hub| hub.reopen());
}

/// Sets the log level.
pub fn set_level(level: Level) {
    hub().into_iter().for_each(|hub| hub.set_level(level));
}

/// A live stream of log lines. Dropping it unsubscribes.
pub struct Monitor {
    lines: mpsc::Receiver<String>,
}

impl Monitor {
    /// Returns the next line with its newline, or `None` if logging has stopped.
    pub async fn next(&mut self) -> Option<String> {
        self.lines.recv().await
    }
}

/// Subscribes to log lines at `level` and above, regardless of the configured log level.
pub fn monitor(level: Level, json: bool) -> Monitor {
    match hub() {
        Some(hub) => hub.monitor(level, json),
        None => Monitor { lines: mpsc::channel(1).1 },
    }
}

/// Returns the number of connected monitors.
pub fn monitors() -> usize {
    hub().map_or(0, |hub| hub.monitors())
}

/// Parses a case-insensitive level name from the configuration or the API.
pub fn parse_level(text: &str) -> Option<Level> {
    match text.to_ascii_uppercase().as_str() {
        "TRACE" => Some(Level::TRACE),
        "DEBUG" => Some(Level::DEBUG),
        "INFO" => Some(Level::INFO),
        "WARN" => Some(Level::WARN),
        "ERR" | "ERROR" => Some(Level::ERROR),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// A console that a test can read.
    #[derive(Clone, Default)]
    struct Console(Arc<Mutex<Vec<u8>>>);

    impl Write for Console {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    impl Console {
        fn messages(&self) -> Vec<String> {
            let text = String::from_utf8(self.0.lock().clone()).expect("text");
            text.lines().map(|line| line.rsplit(": ").next().unwrap_or(line).to_owned()).collect()
        }
    }

    fn log(level: Level) -> (Arc<Hub>, Console, tracing::subscriber::DefaultGuard) {
        let console = Console::default();
        let hub = Hub::open(&Settings { level, ..Settings::default() }, Box::new(console.clone())).expect("no files");
        let hub = Arc::new(hub);
        let guard = tracing::subscriber::set_default(subscriber(hub.clone()));
        (hub, console, guard)
    }

    #[test]
    fn lines_wait_for_the_banner() {
        let (hub, console, _guard) = log(Level::INFO);
        tracing::info!(target: "agent", "early");
        assert!(console.messages().is_empty());
        hub.release();
        tracing::info!(target: "agent", "late");
        assert_eq!(console.messages(), ["early", "late"]);
    }

    #[test]
    fn the_level_can_change_while_running() {
        let (hub, console, _guard) = log(Level::WARN);
        hub.release();
        let log_info = |text: &str| tracing::info!(target: "agent", "{text}");
        log_info("quiet");
        hub.set_level(Level::INFO);
        log_info("loud");
        hub.set_level(Level::ERROR);
        log_info("quiet again");
        assert_eq!(console.messages(), ["loud"]);
    }

    #[test]
    fn log_file_failure_is_reported_once_and_logging_continues() {
        let dir = tempfile::tempdir().expect("a directory");
        let (logs, away) = (dir.path().join("logs"), dir.path().join("away"));
        std::fs::create_dir(&logs).expect("made");
        let path = logs.join("agent.log");
        let rotation = Rotation { path: path.clone(), duration: Duration::ZERO, bytes: 0, max_files: 0, mode: MODE };
        let console = Console::default();
        let settings = Settings { file: Some(rotation), ..Settings::default() };
        let hub = Arc::new(Hub::open(&settings, Box::new(console.clone())).expect("a file"));
        let _guard = tracing::subscriber::set_default(subscriber(hub.clone()));
        hub.release();
        std::fs::rename(&logs, &away).expect("moved");
        hub.reopen();
        tracing::info!(target: "agent", "one");
        std::fs::create_dir(&logs).expect("made");
        hub.reopen();
        tracing::info!(target: "agent", "two");
        let messages = console.messages();
        assert_eq!(messages, ["no such file or directory\"", "one", "log file is writable again", "two"]);
        assert!(std::fs::read_to_string(&path).expect("a new file").ends_with("two\n"));
    }

    #[test]
    fn library_events_are_logged_only_at_error_level() {
        let (hub, console, _guard) = log(Level::TRACE);
        hub.release();
        tracing::warn!(target: "openraft::core", "chatter");
        tracing::error!(target: "openraft::core", "failure");
        assert_eq!(console.messages(), ["failure"]);
    }

    #[tokio::test]
    async fn span_fields_follow_the_event_fields_in_text_and_json() {
        let (hub, console, _guard) = log(Level::ERROR);
        hub.release();
        let mut monitor = hub.monitor(Level::ERROR, true);
        let outer = tracing::error_span!(target: "proxy", "outer", proxy = "web", port = 1, kind = "outer").entered();
        let inner = tracing::error_span!(target: "proxy", "inner", port = 2, peer = tracing::field::Empty).entered();
        inner.record("peer", "east");
        inner.record("port", 3);
        tracing::error!(target: "proxy", kind = "event", "inside");
        drop((inner, outer));
        tracing::error!(target: "proxy", "outside");
        assert_eq!(console.messages(), ["kind=event port=3 peer=east proxy=web", "outside"]);
        let json = monitor.next().await.expect("a line");
        assert!(json.trim_end().ends_with(r#""kind":"event","peer":"east","port":3,"proxy":"web"}"#), "{json}");
    }

    #[test]
    fn library_spans_are_disabled_and_add_no_fields() {
        let (hub, console, _guard) = log(Level::TRACE);
        hub.release();
        let _ours = tracing::error_span!(target: "agent", "ours", peer = "east").entered();
        let foreign = tracing::error_span!(target: "h2::proto", "connection", stream = 7).entered();
        assert!(foreign.is_disabled());
        tracing::info!(target: "agent", "inside");
        assert_eq!(console.messages(), ["peer=east"]);
    }

    #[tokio::test]
    async fn monitor_has_own_level_and_format_and_drops_overflow() {
        let (hub, console, _guard) = log(Level::WARN);
        hub.release();
        let mut monitor = hub.monitor(Level::DEBUG, true);
        for number in 0..MONITOR_BUFFER + 10 {
            tracing::debug!(target: "agent.dns", number, "query");
        }
        let first = monitor.next().await.expect("a line");
        assert!(first.starts_with(r#"{"@level":"debug","@message":"query","@module":"agent.dns","#), "{first}");
        assert_eq!(monitor.lines.len(), MONITOR_BUFFER - 1);
        assert!(console.messages().is_empty());
        drop(monitor);
        tracing::debug!(target: "agent.dns", "no subscribers");
        assert_eq!((hub.monitors(), hub.max_verbosity.load(Relaxed)), (0, verbosity(Level::WARN)));
    }
}
