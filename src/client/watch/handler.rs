//! Watch handlers: a child process or an HTTP request per change (`spec/semantics.md` 21.3).

use crate::os_text;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::process::Stdio;
use tokio::io::AsyncWriteExt;
use tokio::process::{ChildStdin, Command};
use tribune_process::{self as process, Running, Tail, script_command};
use tribune_types::GoDuration;
use tribune_types::secret::hidden;

/// Number of trailing bytes of a handler's output that are captured for the log.
const TAIL: usize = 4096;

/// Where the output of a child goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// To this process's own stdout and stderr.
    Inherit,
    /// The last 4 KiB are captured.
    Tail,
}

/// The handler that is invoked on each change.
#[derive(Clone, Debug, PartialEq)]
pub enum Handler {
    /// A shell command.
    Shell(String),
    /// A program and its arguments.
    Args(Vec<String>),
    /// An HTTP request.
    Http(HttpHandler),
}

/// Settings of an HTTP handler.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct HttpHandler {
    /// URL.
    pub path: String,
    /// Method, `POST` when empty.
    pub method: String,
    /// Time limit, 10 s when zero.
    pub timeout: GoDuration,
    /// Headers.
    #[debug("{}", hidden(header))]
    pub header: BTreeMap<String, Vec<String>>,
    /// Do not verify the server's certificate.
    pub tls_skip_verify: bool,
}

impl Handler {
    /// Parses the handler of a watch in the agent's configuration.
    ///
    /// # Errors
    /// Returns an error unless exactly one valid handler is defined. An HTTP handler needs a
    /// `path`.
    pub fn parse(params: &Map<String, Value>) -> Result<Handler, String> {
        let kind = params.get("handler_type").and_then(Value::as_str).unwrap_or("script");
        let args = params.get("args").filter(|args| !args.is_null());
        let script = params.get("handler").filter(|script| !script.is_null());
        match (kind, args, script) {
            ("http", None, None) => {
                let config = params
                    .get("http_handler_config")
                    .ok_or("Handler type 'http' requires 'http_handler_config' to be set")?;
                let handler: HttpHandler = serde_json::from_value(config.clone())
                    .map_err(|error| format!("Failed to parse 'http_handler_config': {error}"))?;
                match handler.path.is_empty() {
                    true => Err("Requires 'path' to be set".into()),
                    false => Ok(Handler::Http(handler)),
                }
            }
            ("http", ..) | ("script" | "", Some(_), Some(_)) => Err("Only one watch handler allowed".into()),
            ("script" | "", None, None) => Err("Must define a watch handler".into()),
            ("script" | "", Some(args), None) => {
                let argv = args.as_array().map(|argv| argv.iter().map(|word| word.as_str().map(str::to_string)));
                let argv: Option<Vec<String>> = argv.and_then(Iterator::collect);
                argv.filter(|argv| !argv.is_empty())
                    .map(Handler::Args)
                    .ok_or_else(|| "Watch args must be a list of strings".into())
            }
            ("script" | "", None, Some(script)) => script
                .as_str()
                .map(|text| Handler::Shell(text.into()))
                .ok_or_else(|| "Watch handler must be a string".into()),
            (other, ..) => Err(format!("Handler type '{other}' not recognized")),
        }
    }

    /// Invokes the handler. Returns the child's output (empty with [`Output::Inherit`]) or the HTTP
    /// response body.
    ///
    /// # Errors
    /// Returns an error if the child cannot start or fails (`exit status 1`), or if the request
    /// fails or returns a non-2xx status.
    pub async fn run(&self, index: u64, data: &Value, output: Output) -> Result<String, String> {
        match self {
            Handler::Shell(script) => run_child(script_command(script), index, data, output).await,
            Handler::Args(argv) => {
                let (program, args) = argv.split_first().ok_or("need an executable to run")?;
                let mut command = Command::new(program);
                command.args(args);
                run_child(command, index, data, output).await
            }
            Handler::Http(handler) => handler.send(index, data).await,
        }
    }
}

/// Runs a child to completion. It is not killed on drop, because an interrupted handler would leave
/// its work half done.
async fn run_child(mut command: Command, index: u64, data: &Value, output: Output) -> Result<String, String> {
    command.env("CONSUL_INDEX", index.to_string()).stdin(Stdio::piped());
    let mut tail = Tail::new(TAIL);
    let status = match output {
        Output::Inherit => {
            let child = process::spawn(&mut command);
            let mut child = child.map_err(|error| process::start_error(&command, &error))?;
            feed(child.stdin.take(), data, child.wait()).await
        }
        Output::Tail => {
            let running = Running::start(&mut command);
            let mut running = running.map_err(|error| process::start_error(&command, &error))?;
            feed(running.child.stdin.take(), data, running.finish(|bytes| tail.write(bytes))).await
        }
    };
    let status = status.map_err(|error| os_text(&error))?;
    if status.success() { Ok(tail.captured()) } else { Err(process::describe(status)) }
}

/// Writes `data` to the child's stdin while waiting for `end`. The child does not have to read it.
async fn feed<T>(stdin: Option<ChildStdin>, data: &Value, end: impl Future<Output = T>) -> T {
    let writing = async {
        if let Some(mut stdin) = stdin {
            let _ = stdin.write_all((crate::go_json(data) + "\n").as_bytes()).await;
        }
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        end = end => end,
        never = writing => match never {},
    }
}

impl HttpHandler {
    async fn send(&self, index: u64, data: &Value) -> Result<String, String> {
        let timeout = if self.timeout.is_zero() { GoDuration::secs(10) } else { self.timeout };
        let client = crate::plain_http(self.tls_skip_verify, timeout.to_std())?;
        let method = if self.method.is_empty() { "POST" } else { &self.method };
        let method = reqwest::Method::from_bytes(method.as_bytes()).map_err(|error| error.to_string())?;
        let mut request = client
            .request(method, &self.path)
            .header("Content-Type", "application/json")
            .header("X-Consul-Index", index.to_string())
            .body(crate::go_json(data) + "\n");
        for (name, values) in &self.header {
            for value in values {
                request = request.header(name, value);
            }
        }
        let response = request.send().await.map_err(|error| error.without_url().to_string())?;
        let status = response.status();
        let body = response.text().await.unwrap_or_default();
        if status.is_success() { Ok(body) } else { Err(format!("unexpected status {}: {body}", status.as_u16())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(params: Value) -> Result<Handler, String> {
        Handler::parse(params.as_object().expect("an object"))
    }

    #[test]
    fn exactly_one_handler_is_required() {
        assert_eq!(parse(json!({})), Err("Must define a watch handler".into()));
        assert_eq!(parse(json!({"args": ["a"], "handler": "b"})), Err("Only one watch handler allowed".into()));
        assert_eq!(parse(json!({"handler_type": "x"})), Err("Handler type 'x' not recognized".into()));
        assert_eq!(parse(json!({"args": ["a", "b"]})), Ok(Handler::Args(vec!["a".into(), "b".into()])));
        let http = parse(json!({"handler_type": "http", "http_handler_config": {"path": "http://h", "timeout": "1s"}}));
        let expected = HttpHandler { path: "http://h".into(), timeout: GoDuration::secs(1), ..HttpHandler::default() };
        assert_eq!(http, Ok(Handler::Http(expected)));
    }

    #[tokio::test]
    async fn a_child_reads_json_and_the_index() {
        let script = Handler::Args(["sh", "-c", "cat; echo $CONSUL_INDEX"].map(String::from).to_vec());
        let printed = script.run(7, &json!({"a": "<"}), Output::Tail).await;
        assert_eq!(printed, Ok("{\"a\":\"\\u003c\"}\n7\n".into()));
    }

    #[tokio::test]
    async fn a_failing_child_is_described() {
        let fail = |script: &str| Handler::Args(["sh", "-c", script].map(String::from).to_vec());
        assert_eq!(fail("exit 3").run(1, &json!(null), Output::Tail).await, Err("exit status 3".into()));
        assert_eq!(fail("kill -9 $$").run(1, &json!(null), Output::Tail).await, Err("signal: killed".into()));
    }

    #[tokio::test]
    async fn handler_finishes_despite_unread_stdin_and_background_process() {
        let script = "exec 3<&0; (exec sleep 600 <&3) & echo $!; exit 4";
        let large = json!("x".repeat(1 << 20));
        let script = format!("{{ {script}; }} >$0");
        let file = tempfile::NamedTempFile::new().expect("a file");
        let argv = ["sh", "-c", &script, &file.path().to_string_lossy()].map(String::from).to_vec();
        let handler = Handler::Args(argv);
        let ended = handler.run(1, &large, Output::Inherit);
        let ended = tokio::time::timeout(std::time::Duration::from_secs(60), ended).await;
        let background_pid = std::fs::read_to_string(file.path()).expect("its id");
        std::process::Command::new("kill").arg(background_pid.trim()).status().expect("kill");
        assert_eq!(ended, Ok(Err("exit status 4".into())));
    }

    #[tokio::test]
    async fn long_output_keeps_its_end() {
        let script =
            Handler::Args(["sh", "-c", "head -c 5000 /dev/zero | tr '\\0' x; echo end"].map(String::from).to_vec());
        let printed = script.run(1, &json!(null), Output::Tail).await.expect("success");
        assert!(printed.starts_with("Captured 4096 of 5004 bytes\n"), "{}", &printed[..40]);
        assert!(printed.ends_with("xend\n"));
    }
}
