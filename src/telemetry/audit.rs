//! The audit log, with one JSON object per line (`docs/audit.md`).
//!
//! A write operation is logged twice, when it starts and when it completes. A denied operation is
//! logged at least on completion. Callers are identified by their token's accessor ID, never by its
//! secret.

use super::logging::{LogFile, Rotation};
use super::metrics::{self, Counter};
use arc_swap::ArcSwapOption;
use chrono::{DateTime, Local, SecondsFormat};
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

static EVENTS: Counter = Counter::new("audit.events");

/// Selects which operations are logged, and where.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Whether to log requests that arrive on the RPC port.
    pub rpc: bool,
    /// Whether to log all reads, instead of only denied ones.
    pub reads: bool,
    /// Named log files. If empty, the audit log is disabled.
    pub sinks: Vec<(String, Rotation)>,
}

/// The request details in an audit record.
#[derive(Clone, Debug, Serialize)]
pub struct Request {
    /// The HTTP method, or `read` or `write` for an RPC.
    pub operation: String,
    /// The URL path without its query, or the RPC method name.
    pub endpoint: String,
    /// Address of the caller, or of the server that forwarded the RPC. `@` for Unix sockets.
    pub remote_addr: String,
    /// The `User-Agent` header.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user_agent: String,
    /// The `Host` header.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// Query parameters, excluding the token.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub query_params: BTreeMap<String, Vec<String>>,
}

/// The interface through which an operation arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum EventType {
    /// The HTTP API.
    #[serde(rename = "HTTPEvent")]
    Http,
    /// The RPC port.
    #[serde(rename = "RPCEvent")]
    Rpc,
    /// A mesh proxy running inside the agent.
    #[serde(rename = "MeshEvent")]
    Mesh,
}

#[derive(Serialize)]
struct Line<'a> {
    created_at: &'a str,
    event_type: &'static str,
    payload: Payload<'a>,
}

#[derive(Serialize)]
struct Payload<'a> {
    id: &'a str,
    version: &'static str,
    r#type: EventType,
    timestamp: &'a str,
    auth: Auth<'a>,
    request: &'a Request,
    #[serde(skip_serializing_if = "Option::is_none")]
    response: Option<Response<'a>>,
    stage: &'static str,
}

/// The caller's identity: an ACL token's accessor ID, or a mesh certificate's SPIFFE ID.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Auth<'a> {
    AccessorId(&'a str),
    SpiffeId(&'a str),
}

#[derive(Serialize)]
struct Response<'a> {
    status: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    error: &'a str,
}

struct Sink {
    name: String,
    file: LogFile,
    /// Whether the last write failed.
    failing: bool,
}

/// An open audit log.
pub struct Auditor {
    settings: Settings,
    sinks: Mutex<Vec<Sink>>,
}

static CURRENT: ArcSwapOption<Auditor> = ArcSwapOption::const_empty();

impl Auditor {
    /// Opens all sinks.
    ///
    /// # Errors
    /// Returns an error if a file cannot be opened, such as `audit sink "x": open
    /// /var/log/audit.json: permission denied`.
    pub fn open(settings: Settings) -> Result<Auditor, String> {
        let sinks = settings.sinks.iter().map(|(name, rotation)| {
            let file = LogFile::open(rotation.clone()).map_err(|error| format!("audit sink {name:?}: {error}"))?;
            Ok(Sink { name: name.clone(), file, failing: false })
        });
        let sinks = Mutex::new(sinks.collect::<Result<_, String>>()?);
        Ok(Auditor { settings, sinks })
    }

    /// Returns whether operations of this kind are logged when they start.
    pub fn logs_start(&self, kind: EventType, write: bool) -> bool {
        self.covers(kind) && (write || self.settings.reads)
    }

    /// Returns whether denied operations of this kind are logged.
    pub fn covers(&self, kind: EventType) -> bool {
        kind != EventType::Rpc || self.settings.rpc
    }

    fn write(&self, line: &Line<'_>) {
        let mut text = serde_json::to_vec(line).expect("audit records serialize to JSON");
        text.push(b'\n');
        EVENTS.add(1);
        for sink in self.sinks.lock().iter_mut() {
            let written = sink.file.write(&text, SystemTime::now());
            sink.record_result(written);
        }
    }

    /// Reopens any file that another program has moved.
    fn reopen(&self) {
        for sink in self.sinks.lock().iter_mut() {
            if let Err(error) = sink.file.reopen() {
                sink.record_result(Err(error));
            }
        }
    }
}

impl Sink {
    /// Counts failed writes, and logs when the sink starts or stops failing.
    fn record_result(&mut self, result: std::io::Result<()>) {
        let name = &self.name;
        match result {
            Ok(()) if self.failing => {
                self.failing = false;
                tracing::info!(target: "agent.audit", sink = %name, "audit log is writable again");
            }
            Ok(()) => {}
            Err(error) => {
                metrics::counter_labels("audit.sink.failed", 1, &[("sink", name)]);
                if !self.failing {
                    tracing::error!(target: "agent.audit", sink = %name, error = %error, "failed to write audit log");
                }
                self.failing = true;
            }
        }
    }
}

/// Replaces the process-wide audit log, or disables it if there are no sinks.
///
/// # Errors
/// Returns an error if a sink cannot be opened. The previous audit log then stays active.
pub fn configure(settings: Settings) -> Result<(), String> {
    let unchanged = CURRENT.load().as_ref().is_some_and(|current| current.settings == settings);
    if !unchanged {
        let auditor = if settings.sinks.is_empty() { None } else { Some(Arc::new(Auditor::open(settings)?)) };
        CURRENT.store(auditor);
    }
    Ok(())
}

/// Reopens any audit log file that another program has moved.
pub fn reopen() {
    current().into_iter().for_each(|auditor| auditor.reopen());
}

/// Returns the audit log, if it is enabled.
pub fn current() -> Option<Arc<Auditor>> {
    CURRENT.load_full()
}

/// One operation in the audit log.
pub struct AuditedOperation {
    auditor: Arc<Auditor>,
    id: String,
    kind: EventType,
    started_at: String,
    caller: String,
    request: Request,
}

/// Returns the current time in the audit log's format.
fn now() -> String {
    DateTime::<Local>::from(SystemTime::now()).to_rfc3339_opts(SecondsFormat::Micros, false)
}

impl AuditedOperation {
    /// Creates an operation without logging it yet. `caller` is a token's accessor ID, or a SPIFFE
    /// ID for mesh events.
    pub fn new(auditor: Arc<Auditor>, kind: EventType, caller: String, request: Request) -> AuditedOperation {
        AuditedOperation { auditor, id: uuid::Uuid::new_v4().to_string(), kind, started_at: now(), caller, request }
    }

    /// Logs the start of the operation.
    pub fn begin(self) -> AuditedOperation {
        self.write(&self.started_at, "OperationStart", None);
        self
    }

    /// Logs the completion of the operation. `error` is empty on success.
    pub fn end(self, status: &str, error: &str) {
        self.write(&now(), "OperationComplete", Some(Response { status, error }));
    }

    fn write(&self, created_at: &str, stage: &'static str, response: Option<Response<'_>>) {
        let payload = Payload {
            id: &self.id,
            version: "1",
            r#type: self.kind,
            timestamp: &self.started_at,
            auth: if self.kind == EventType::Mesh {
                Auth::SpiffeId(&self.caller)
            } else {
                Auth::AccessorId(&self.caller)
            },
            request: &self.request,
            response,
            stage,
        };
        self.auditor.write(&Line { created_at, event_type: "audit", payload });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;
    use std::path::Path;
    use std::time::Duration;

    fn settings(path: &Path) -> Settings {
        let rotation =
            Rotation { path: path.to_owned(), duration: Duration::ZERO, bytes: 0, max_files: 0, mode: 0o600 };
        Settings { rpc: false, reads: false, sinks: vec![("main".to_owned(), rotation)] }
    }

    fn request() -> Request {
        Request {
            operation: "PUT".into(),
            endpoint: "/v1/kv/a".into(),
            remote_addr: "127.0.0.1:4000".into(),
            user_agent: String::new(),
            host: "localhost".into(),
            query_params: BTreeMap::from([("dc".to_owned(), vec!["dc1".to_owned()])]),
        }
    }

    #[test]
    fn operation_is_logged_as_two_lines_with_one_id() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.json");
        let auditor = Arc::new(Auditor::open(settings(&path)).expect("a file"));
        assert!(auditor.logs_start(EventType::Http, true) && !auditor.logs_start(EventType::Http, false));
        assert!(!auditor.covers(EventType::Rpc));
        AuditedOperation::new(auditor, EventType::Http, "some-accessor".into(), request())
            .begin()
            .end("500", "no \"luck\"");
        let text = std::fs::read_to_string(&path).expect("written");
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let [start, end] = &lines[..] else { panic!("{text}") };
        assert_eq!((&start["event_type"], &start["payload"]["stage"]), (&"audit".into(), &"OperationStart".into()));
        assert_eq!(start["payload"]["auth"]["accessor_id"], "some-accessor");
        assert_eq!(start["payload"]["request"]["query_params"]["dc"][0], "dc1");
        assert_eq!(start["payload"]["response"], Value::Null);
        assert_eq!(end["payload"]["response"], serde_json::json!({"status": "500", "error": "no \"luck\""}));
        assert_eq!(start["payload"]["id"], end["payload"]["id"]);
        let time = start["created_at"].as_str().expect("a time");
        assert!(DateTime::parse_from_rfc3339(time).is_ok(), "{time}");
        use std::os::unix::fs::PermissionsExt;
        let mode = std::fs::metadata(&path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn open_error_names_sink() {
        let error = Auditor::open(settings(Path::new("/nonexistent/audit.json"))).err().expect("no such directory");
        assert_eq!(error, "audit sink \"main\": open /nonexistent/audit.json: no such file or directory");
    }
}
