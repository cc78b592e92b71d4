//! Client for the HTTP API of a Tribune or Consul agent.
//!
//! [`Settings`] resolves the address, ACL token and TLS options from flags and the environment, and
//! [`Client`] sends requests built from a [`Path`] and [`Params`]. The modules [`acl`], [`kv`],
//! [`session`], [`lock`] and [`watch`] add typed calls on top. The crate does not depend on the
//! CLI; the agent also uses it to run its configured watches.

pub mod acl;
pub mod aws;
mod error;
pub mod kv;
pub mod lock;
mod path;
pub mod session;
mod settings;
mod tls;
pub mod watch;

pub use error::{Error, os_text};
pub use path::Path;
pub use settings::{Endpoint, Overrides, Settings};

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, HeaderValue, LOCATION};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs};
use tribune_types::secret::hidden;

pub use reqwest::Method;

/// Result of a request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Maximum number of redirects that a GET follows.
const MAX_REDIRECTS: usize = 5;

/// Characters to escape in a query, matching Go's `url.Values.Encode`. A space becomes `+`.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');

/// Query parameters, sorted by name as they are sent.
#[derive(Clone, Debug, Default)]
pub struct Params(BTreeMap<String, Vec<String>>);

impl Params {
    /// Creates an empty set of parameters.
    pub fn new() -> Params {
        Params::default()
    }

    /// Adds a value.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl ToString) -> Params {
        self.0.entry(name.to_string()).or_default().push(value.to_string());
        self
    }

    /// Adds a value if `condition` is true.
    #[must_use]
    pub fn with_if(self, condition: bool, name: &str, value: impl ToString) -> Params {
        if condition { self.with(name, value) } else { self }
    }

    fn encode(&self) -> String {
        let escape = |text: &str| utf8_percent_encode(text, QUERY).to_string().replace(' ', "+");
        let pairs = self.0.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
        pairs.map(|(name, value)| format!("{}={}", escape(name), escape(value))).collect::<Vec<_>>().join("&")
    }
}

/// A fully read response with any status.
#[derive(Clone, derive_more::Debug)]
pub struct Response {
    /// HTTP status.
    pub status: u16,
    /// `X-Consul-Index`, 0 when absent.
    pub index: u64,
    /// Headers.
    #[debug("{}", hidden(headers))]
    pub headers: HeaderMap,
    /// Body.
    #[debug("{}", hidden(body))]
    pub body: Bytes,
}

impl Response {
    /// Decodes the body.
    ///
    /// # Errors
    /// Returns an error if the body is not valid JSON for `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.body).map_err(|error| Error::Other(error.to_string()))
    }

    /// Returns the response if its status is 200.
    ///
    /// # Errors
    /// Returns [`Error::Status`] for any other status.
    pub fn success(self) -> Result<Response> {
        if self.status == 200 {
            return Ok(self);
        }
        Err(Error::Status { code: self.status, body: String::from_utf8_lossy(&self.body).trim().to_string() })
    }
}

/// A client of one agent.
#[derive(Clone, Debug)]
pub struct Client {
    http: reqwest::Client,
    settings: Settings,
    base: String,
    display_base: String,
    host: Option<String>,
}

impl Client {
    /// Creates a client without opening a connection.
    ///
    /// # Errors
    /// Returns an error if the TLS settings are invalid (`spec/cli.md` 4.7).
    pub fn new(settings: Settings) -> Result<Client, String> {
        let https = matches!(settings.endpoint, Endpoint::Tcp { https: true, .. });
        let builder = reqwest::Client::builder().tls_backend_preconfigured(tls::config(&settings, https)?);
        let builder = builder.redirect(reqwest::redirect::Policy::none());
        let (builder, base, display_base, host) = match &settings.endpoint {
            Endpoint::Unix(path) => {
                let base = "http://localhost".to_string();
                (builder.no_proxy().unix_socket(path.clone()), base.clone(), base, None)
            }
            Endpoint::Tcp { https, authority, prefix } => {
                let scheme = if *https { "https" } else { "http" };
                let display_base = format!("{scheme}://{authority}{prefix}");
                let builder = if is_local(authority) { builder.no_proxy() } else { builder };
                match settings.tls_server_name.as_str() {
                    name if *https && !name.is_empty() => {
                        let port = authority.rsplit_once(':').map_or("443", |(_, port)| port);
                        let addresses: Vec<_> = authority.to_socket_addrs().into_iter().flatten().collect();
                        let builder = builder.resolve_to_addrs(name, &addresses).http1_only();
                        (builder, format!("{scheme}://{name}:{port}{prefix}"), display_base, Some(authority.clone()))
                    }
                    _ => (builder, display_base.clone(), display_base, None),
                }
            }
        };
        let http = builder.build().map_err(|error| error.to_string())?;
        Ok(Client { http, settings, base, display_base, host })
    }

    /// Returns the client's settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sends a request and returns the response with its body unread. GET requests follow redirects
    /// to the same host.
    ///
    /// # Errors
    /// Returns [`Error::Transport`] if there is no response. Also fails if the path contains an
    /// invalid name, or if a write is redirected, since repeating it at another URL could have
    /// unintended effects.
    pub async fn open(
        &self,
        method: Method,
        path: impl Into<Path>,
        params: Params,
        body: Option<Body>,
    ) -> Result<reqwest::Response> {
        self.send_following_redirects(method, path.into().encoded()?, params, body).await
    }

    async fn send_following_redirects(
        &self,
        method: Method,
        path: String,
        params: Params,
        mut body: Option<Body>,
    ) -> Result<reqwest::Response> {
        let shared = [
            ("dc", &self.settings.datacenter),
            ("ns", &self.settings.namespace),
            ("partition", &self.settings.partition),
        ];
        let params = shared.iter().fold(params, |params, (name, value)| match params.0.contains_key(*name) {
            true => params,
            false => params.with_if(!value.is_empty(), name, value),
        });
        let query = params.encode();
        let separator = if query.is_empty() { "" } else { "?" };
        let tail = format!("{path}{separator}{query}");
        let display_url = format!("{}{tail}", self.display_base);
        let mut url = format!("{}{tail}", self.base);
        for _ in 0..=MAX_REDIRECTS {
            let mut request = self.http.request(method.clone(), &url).headers(self.headers());
            if let Some(body) = body.take() {
                request = request.header(CONTENT_TYPE, body.content_type).body(body.data);
            }
            let response = match request.send().await {
                Ok(response) => response,
                Err(error) => return Err(error::transport(method.as_str(), &display_url, &self.settings, error).await),
            };
            let Some(target) = redirection(&response) else { return Ok(response) };
            if method != Method::GET || target.host_str() != response.url().host_str() {
                let code = response.status().as_u16();
                return Err(Error::Other(format!("Unexpected response code: {code} (a redirect to {target})")));
            }
            url = target.into();
        }
        Err(Error::Transport(format!("Get {display_url:?}: stopped after {MAX_REDIRECTS} redirects")))
    }

    /// Sends a request and reads the whole response, regardless of its status.
    ///
    /// # Errors
    /// Returns [`Error::Transport`] if there is no response.
    pub async fn send(
        &self,
        method: Method,
        path: impl Into<Path>,
        params: Params,
        body: Option<Body>,
    ) -> Result<Response> {
        let response = self.open(method, path, params, body).await?;
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let index = headers.get("x-consul-index").and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or(0);
        let body = response.bytes().await.map_err(|error| Error::Other(format!("unexpected EOF: {error}")))?;
        Ok(Response { status, index, headers, body })
    }

    /// Sends a GET request and decodes the JSON response.
    ///
    /// # Errors
    /// Returns an error if the request fails, the status is not 200, or the body does not decode.
    pub async fn get<T: DeserializeOwned>(&self, path: impl Into<Path>, params: Params) -> Result<T> {
        self.send(Method::GET, path, params, None).await?.success()?.json()
    }

    /// Sends a PUT request and returns the response body.
    ///
    /// # Errors
    /// Returns an error if the request fails or the status is not 200.
    pub async fn put(&self, path: impl Into<Path>, params: Params, body: Option<Body>) -> Result<Bytes> {
        Ok(self.send(Method::PUT, path, params, body).await?.success()?.body)
    }

    fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let mut insert = |name: reqwest::header::HeaderName, value: &str| {
            if let Ok(value) = HeaderValue::from_str(value) {
                headers.insert(name, value);
            }
        };
        if !self.settings.token.is_empty() {
            insert(reqwest::header::HeaderName::from_static("x-consul-token"), &self.settings.token);
        }
        if let Some((user, password)) = &self.settings.auth {
            let pair = format!("{user}:{}", password.as_deref().unwrap_or(""));
            insert(AUTHORIZATION, &format!("Basic {}", base64_text(pair.as_bytes())));
        }
        if let Some(host) = &self.host {
            insert(HOST, host);
        }
        headers
    }
}

/// Returns the target of a redirect response.
fn redirection(response: &reqwest::Response) -> Option<reqwest::Url> {
    let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection())?;
    response.url().join(location.to_str().ok()?).ok()
}

/// Compact JSON as Go prints it, with `<`, `>` and `&` escaped.
fn go_json(value: &serde_json::Value) -> String {
    let text = value.to_string();
    [("<", "\\u003c"), (">", "\\u003e"), ("&", "\\u0026")].iter().fold(text, |text, (from, to)| text.replace(from, to))
}

/// Creates an HTTP client for servers other than the agent, using this crate's TLS setup.
fn plain_http(skip_verify: bool, timeout: std::time::Duration) -> Result<reqwest::Client, String> {
    let settings = Settings { insecure: skip_verify, ..Settings::for_address("")? };
    let builder = reqwest::Client::builder().tls_backend_preconfigured(tls::config(&settings, true)?);
    builder.timeout(timeout).build().map_err(|error| error.to_string())
}

fn base64_text(bytes: &[u8]) -> String {
    use base64::Engine;
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

/// Returns whether the host is loopback, for which HTTP proxies are bypassed.
fn is_local(authority: &str) -> bool {
    let host = settings::without_port(authority);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// A request body.
#[derive(Debug)]
pub struct Body {
    content_type: &'static str,
    data: reqwest::Body,
}

impl Body {
    /// Creates a JSON body.
    pub fn json(value: &impl serde::Serialize) -> Body {
        let text = serde_json::to_vec(value).expect("requests are made of plain structs");
        Body { content_type: "application/json", data: text.into() }
    }

    /// Creates a body of raw bytes.
    pub fn bytes(data: impl Into<Bytes>) -> Body {
        Body { content_type: "application/octet-stream", data: data.into().into() }
    }

    /// Creates a body that streams a file.
    pub fn file(file: std::fs::File) -> Body {
        let stream = tokio_util::io::ReaderStream::new(tokio::fs::File::from_std(file));
        Body { content_type: "application/octet-stream", data: reqwest::Body::wrap_stream(stream) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_sorted_and_escaped() {
        let params = Params::new().with("recurse", "").with("dc", "a b/c").with("dc", "2").with_if(false, "x", 1);
        assert_eq!(params.encode(), "dc=a+b%2Fc&dc=2&recurse=");
    }

    #[tokio::test]
    async fn connection_refused_error_matches_go() {
        let port = std::net::TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr()).expect("free port").port();
        let address = format!("127.0.0.1:{port}");
        let client = Client::new(Settings::for_address(&address).expect("valid")).expect("client");
        let error =
            client.get::<serde_json::Value>(Path::from("/v1/kv").key("a b"), Params::new().with("keys", "")).await;
        let expected =
            format!("Get \"http://{address}/v1/kv/a%20b?keys=\": dial tcp {address}: connect: connection refused");
        assert_eq!(error.expect_err("the port is closed").to_string(), expected);
    }

    #[tokio::test]
    async fn a_missing_socket_is_named() {
        let client = Client::new(Settings::for_address("unix:///nonexistent/x.sock").expect("valid")).expect("client");
        let error = client.put("/v1/kv/a", Params::new(), None).await.expect_err("no socket").to_string();
        assert_eq!(
            error,
            "Put \"http://localhost/v1/kv/a\": dial unix /nonexistent/x.sock: connect: no such file or directory"
        );
    }
}
