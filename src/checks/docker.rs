//! Docker checks, which run a command in a container through the Docker API
//! (`spec/services-and-checks.md` 4, docker).

use super::dial::errno_message;
use super::output::Tail;
use super::runner::{Outcome, Probe};
use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tribune_types::{CheckStatus, GoDuration};

/// The Docker daemon's address if `DOCKER_HOST` is unset.
const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

/// Maximum size of a JSON response from the Docker daemon.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// `DOCKER_HOST` names neither a Unix socket nor a TCP address.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("unable to parse docker host `{host}`")]
pub struct InvalidHost {
    host: String,
}

/// Why a command could not be run. `step` is `create`, `start` or `inspect`.
#[derive(Debug, thiserror::Error)]
enum DockerError {
    /// A call to the daemon failed.
    #[error("{step} exec failed for container {container}: {source}")]
    Api {
        step: &'static str,
        container: String,
        /// The cause.
        source: ApiError,
    },
    /// The container does not exist.
    #[error("create exec failed for unknown container {container}")]
    UnknownContainer { container: String },
    /// The container is not running.
    #[error("{step} exec failed since container {container} is paused or stopped")]
    NotRunning { step: &'static str, container: String },
    /// The daemon responded with an unexpected status.
    #[error("{step} exec failed for container {container} with status {}: {body}", .status.as_u16())]
    Status { step: &'static str, container: String, status: StatusCode, body: String },
}

/// Why a call to the Docker daemon failed.
#[derive(Debug, thiserror::Error)]
enum ApiError {
    /// There is no response.
    #[error("{verb} {url:?}: {source}")]
    Request {
        verb: &'static str,
        url: String,
        /// The cause.
        source: Box<RequestError>,
    },
    /// The body broke off or exceeds the size limit.
    #[error(transparent)]
    Body(Box<dyn std::error::Error + Send + Sync>),
    /// The body is not JSON.
    #[error(transparent)]
    Json(serde_json::Error),
    /// The body lacks this field.
    #[error("the response has no {0}")]
    MissingField(&'static str),
    /// The daemon does not know this exec instance.
    #[error("invalid exec id {0}")]
    UnknownExec(String),
}

/// Why a request to the Docker daemon got no response.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    /// The path or the host is not valid in a request.
    #[error(transparent)]
    Build(#[from] hyper::http::Error),
    /// The daemon is unreachable.
    #[error("dial {network} {address}: connect: {}", errno_message(.source))]
    Dial {
        network: &'static str,
        address: String,
        /// The cause.
        source: std::io::Error,
    },
    /// The HTTP exchange failed.
    #[error(transparent)]
    Exchange(#[from] hyper::Error),
}

/// A command in a container.
pub struct Docker {
    /// Container id or name.
    pub container: String,
    /// Program and arguments.
    pub args: Vec<String>,
    /// The Docker daemon's address.
    pub engine: Engine,
    /// Time limit of a run.
    pub timeout: Duration,
    /// Output limit, bytes.
    pub output_max_size: usize,
}

impl Probe for Docker {
    fn run<'a>(&'a self, report: &'a mut (dyn FnMut(Outcome) + Send)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            report(match tokio::time::timeout(self.timeout, self.check()).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(error)) => Outcome::critical(error.to_string()),
                Err(_) => Outcome::critical(format!("Timed out ({}) running check", GoDuration::from(self.timeout))),
            });
        })
    }
}

impl Docker {
    async fn check(&self) -> Result<Outcome, DockerError> {
        let exec = self.create().await?;
        let output = self.start(&exec).await?;
        Ok(match self.inspect(&exec).await? {
            0 => Outcome::new(CheckStatus::Passing, output),
            1 => Outcome::new(CheckStatus::Warning, output),
            _ => Outcome::critical(output),
        })
    }

    async fn create(&self) -> Result<String, DockerError> {
        let (step, container) = ("create", || self.container.clone());
        let failed = |source| DockerError::Api { step, container: container(), source };
        let body = json!({
            "AttachStdin": false, "AttachStdout": true, "AttachStderr": true, "Tty": false, "Cmd": self.args,
        });
        let response = self
            .engine
            .call("POST", &format!("/containers/{}/exec", self.container), Some(&body))
            .await
            .map_err(failed)?;
        let status = response.status();
        let text = read_text(response).await.map_err(failed)?;
        match status {
            StatusCode::CREATED => {
                let value: Value = serde_json::from_str(&text).map_err(|error| failed(ApiError::Json(error)))?;
                let id = value.get("Id").and_then(Value::as_str);
                id.map(str::to_owned).ok_or_else(|| failed(ApiError::MissingField("Id")))
            }
            StatusCode::NOT_FOUND => Err(DockerError::UnknownContainer { container: container() }),
            StatusCode::CONFLICT => Err(DockerError::NotRunning { step, container: container() }),
            status => Err(DockerError::Status { step, container: container(), status, body: text }),
        }
    }

    async fn start(&self, exec: &str) -> Result<String, DockerError> {
        let (step, container) = ("start", || self.container.clone());
        let failed = |source| DockerError::Api { step, container: container(), source };
        let body = json!({"Detach": false, "Tty": false});
        let response = self.engine.call("POST", &format!("/exec/{exec}/start"), Some(&body)).await.map_err(failed)?;
        match response.status() {
            StatusCode::OK => {
                let mut output =
                    Output { tail: Tail::new(self.output_max_size), pending: BytesMut::new(), framed: None };
                let mut body = response.into_body();
                while let Some(frame) = body.frame().await {
                    let frame = frame.map_err(|error| failed(ApiError::Body(error.into())))?;
                    if let Ok(data) = frame.into_data() {
                        output.write(&data);
                    }
                }
                Ok(output.finish())
            }
            StatusCode::NOT_FOUND => Err(failed(ApiError::UnknownExec(exec.to_owned()))),
            StatusCode::CONFLICT => Err(DockerError::NotRunning { step, container: container() }),
            status => {
                let text = read_text(response).await.map_err(failed)?;
                Err(DockerError::Status { step, container: container(), status, body: text })
            }
        }
    }

    async fn inspect(&self, exec: &str) -> Result<i64, DockerError> {
        let (step, container) = ("inspect", || self.container.clone());
        let failed = |source| DockerError::Api { step, container: container(), source };
        let response = self.engine.call("GET", &format!("/exec/{exec}/json"), None).await.map_err(failed)?;
        let status = response.status();
        let text = read_text(response).await.map_err(failed)?;
        match status {
            StatusCode::OK => {
                let value: Value = serde_json::from_str(&text).map_err(|error| failed(ApiError::Json(error)))?;
                value.get("ExitCode").and_then(Value::as_i64).ok_or_else(|| failed(ApiError::MissingField("ExitCode")))
            }
            StatusCode::NOT_FOUND => Err(failed(ApiError::UnknownExec(exec.to_owned()))),
            status => Err(DockerError::Status { step, container: container(), status, body: text }),
        }
    }
}

/// Demultiplexes a command's output. Without a TTY, Docker sends both streams in frames with a
/// header of a type byte, three zeros and a four-byte length. Output that does not start that way
/// is passed through.
struct Output {
    tail: Tail,
    pending: BytesMut,
    framed: Option<bool>,
}

const FRAME_HEADER: usize = 8;

impl Output {
    fn write(&mut self, data: &[u8]) {
        self.pending.extend_from_slice(data);
        if self.framed.is_none() && self.pending.len() >= FRAME_HEADER {
            self.framed = Some(self.pending[0] <= 2 && self.pending[1..4] == [0; 3]);
        }
        match self.framed {
            Some(false) => self.flush(),
            Some(true) => self.unframe(),
            None => {}
        }
    }

    /// Consumes complete frames. A partial frame is written through so that large frames are never
    /// buffered.
    fn unframe(&mut self) {
        while self.pending.len() >= FRAME_HEADER {
            let len = u32::from_be_bytes([self.pending[4], self.pending[5], self.pending[6], self.pending[7]]) as usize;
            let available = self.pending.len() - FRAME_HEADER;
            if available >= len {
                self.pending.advance(FRAME_HEADER);
                let payload = self.pending.split_to(len);
                self.tail.write(&payload);
            } else if available > 0 {
                let kind = [self.pending[0], 0, 0, 0];
                self.pending.advance(FRAME_HEADER);
                let chunk = std::mem::take(&mut self.pending);
                self.tail.write(&chunk);
                self.pending.extend_from_slice(&kind);
                self.pending.extend_from_slice(&((len - available) as u32).to_be_bytes());
                return;
            } else {
                return;
            }
        }
    }

    fn flush(&mut self) {
        self.tail.write(&std::mem::take(&mut self.pending));
    }

    fn finish(mut self) -> String {
        if self.framed != Some(true) {
            self.flush();
        }
        self.tail.captured()
    }
}

/// The address of the Docker daemon.
#[derive(Clone, Debug, PartialEq)]
pub enum Engine {
    /// Unix socket.
    Unix(String),
    /// `host:port`.
    Tcp(String),
}

impl Engine {
    /// Parses `DOCKER_HOST`, or returns the default socket for `None`.
    pub fn parse(host: Option<&str>) -> Result<Engine, InvalidHost> {
        let host = host.unwrap_or(DEFAULT_HOST);
        match host.split_once("://") {
            Some(("unix", path)) if !path.is_empty() => Ok(Engine::Unix(path.to_owned())),
            Some(("tcp" | "http", address)) if !address.is_empty() => {
                Ok(Engine::Tcp(address.trim_end_matches('/').to_owned()))
            }
            _ => Err(InvalidHost { host: host.to_owned() }),
        }
    }

    /// Formats the URL of a path as Consul's error messages show it.
    fn display_url(&self, path: &str) -> String {
        match self {
            Engine::Unix(socket) => format!("http://{}{path}", socket.replace('/', "%2F")),
            Engine::Tcp(address) => format!("http://{address}{path}"),
        }
    }

    async fn call(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Response<Incoming>, ApiError> {
        let verb = if method == "GET" { "Get" } else { "Post" };
        let failed = |source| ApiError::Request { verb, url: self.display_url(path), source: Box::new(source) };
        self.request(method, path, body).await.map_err(failed)
    }

    async fn request(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response<Incoming>, RequestError> {
        let host = match self {
            Engine::Unix(_) => "docker",
            Engine::Tcp(address) => address,
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", host)
            .header("content-type", "application/json")
            .body(Full::new(body.map_or_else(Bytes::new, |body| Bytes::from(body.to_string()))))?;
        let unreachable =
            |network, address: &str, source| RequestError::Dial { network, address: address.to_owned(), source };
        Ok(match self {
            Engine::Unix(socket) => {
                let stream = UnixStream::connect(socket).await.map_err(|error| unreachable("unix", socket, error))?;
                send(stream, request).await?
            }
            Engine::Tcp(address) => {
                let stream = TcpStream::connect(address).await.map_err(|error| unreachable("tcp", address, error))?;
                send(stream, request).await?
            }
        })
    }
}

async fn send<S>(stream: S, request: Request<Full<Bytes>>) -> hyper::Result<Response<Incoming>>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // Ends when the response has been read or dropped.
    tokio::spawn(connection);
    sender.send_request(request).await
}

async fn read_text(response: Response<Incoming>) -> Result<String, ApiError> {
    let body = http_body_util::Limited::new(response.into_body(), MAX_RESPONSE_BYTES);
    let bytes = body.collect().await.map_err(ApiError::Body)?.to_bytes();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_demultiplexed_at_any_split_point() {
        let stream = b"\x01\0\0\0\0\0\0\x03out\x02\0\0\0\0\0\0\x04err\n\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\x01!";
        for chunk in 1..stream.len() {
            let mut output = Output { tail: Tail::new(100), pending: BytesMut::new(), framed: None };
            for data in stream.chunks(chunk) {
                output.write(data);
            }
            assert_eq!(output.finish(), "outerr\n!", "{chunk}");
        }
        for plain in ["hi\n", "a longer line without frames\n"] {
            let mut output = Output { tail: Tail::new(100), pending: BytesMut::new(), framed: None };
            output.write(plain.as_bytes());
            assert_eq!(output.finish(), plain);
        }
    }

    #[test]
    fn docker_host_is_parsed() {
        assert_eq!(Engine::parse(None), Ok(Engine::Unix("/var/run/docker.sock".into())));
        assert_eq!(Engine::parse(Some("unix:///x.sock")), Ok(Engine::Unix("/x.sock".into())));
        assert_eq!(Engine::parse(Some("tcp://h:2375")), Ok(Engine::Tcp("h:2375".into())));
        assert_eq!(Engine::parse(Some("h:2375")), Err(InvalidHost { host: "h:2375".into() }));
    }
}
