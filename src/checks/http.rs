//! HTTP checks: one request per run on a new connection (`spec/services-and-checks.md` 4, http).

use super::dial::{self, DialError, HandshakeError, TlsOptions, errno_message};
use super::output::Tail;
use super::proxy::{self, TunnelError};
use super::runner::{Outcome, Probe};
use super::tls::{Alpn, CheckTls};
use super::url::{Url, UrlError};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tribune_types::CheckStatus;
use tribune_types::check::Headers;

/// Maximum number of redirects to follow.
const MAX_REDIRECTS: usize = 10;

/// Largest number of response headers.
const MAX_HEADERS: usize = 256;

/// An HTTP check.
pub struct Http {
    /// The URL to request.
    pub url: String,
    /// `GET` when empty.
    pub method: String,
    /// Extra headers; `Host` sets the host of the request.
    pub headers: Headers,
    /// The request body.
    pub body: String,
    /// Evaluate a redirect response instead of following it.
    pub disable_redirects: bool,
    /// TLS options of `https`.
    pub tls_options: TlsOptions,
    /// TLS clients.
    pub tls: Arc<CheckTls>,
    /// Default `User-Agent`.
    pub user_agent: Arc<str>,
    /// Time limit of a run.
    pub timeout: Duration,
    /// Output limit, bytes.
    pub output_max_size: usize,
}

impl Probe for Http {
    fn run<'a>(&'a self, report: &'a mut (dyn FnMut(Outcome) + Send)) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            report(match self.check().await {
                Ok(outcome) => outcome,
                Err(error) => Outcome::critical(error.to_string()),
            });
        })
    }
}

/// Why an HTTP check has no response to evaluate.
#[derive(Debug, thiserror::Error)]
enum HttpError {
    /// This method is not a valid token.
    #[error("net/http: invalid method \"{0}\"")]
    Method(String),
    /// The URL is malformed.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// This header name is invalid.
    #[error("net/http: invalid header field name {0:?}")]
    HeaderName(String),
    /// A value of this header is invalid.
    #[error("net/http: invalid header field value for {0:?}")]
    HeaderValue(String),
    /// A request in the redirect chain failed.
    #[error("{} \"{url}\": {source}", verb(.method.as_str()))]
    Request {
        method: Method,
        url: String,
        /// The cause.
        source: Box<RequestError>,
    },
}

/// Why one request in a redirect chain failed.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    /// This scheme is neither `http` nor `https`.
    #[error("unsupported protocol scheme \"{0}\"")]
    Scheme(String),
    /// The URL has no host.
    #[error("http: no Host in request URL")]
    NoHost,
    /// The server is unreachable.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The proxy is unreachable.
    #[error("proxyconnect tcp: {0}")]
    ProxyDial(#[source] DialError),
    /// The proxy did not open a tunnel.
    #[error(transparent)]
    Tunnel(#[from] TunnelError),
    /// The TLS handshake failed.
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    /// The target or the host is not valid in a request.
    #[error("net/http: {0}")]
    Build(#[from] hyper::http::Error),
    /// The HTTP exchange failed.
    #[error("{}", error_message(.0))]
    Exchange(#[from] hyper::Error),
    /// No response arrived before the deadline.
    #[error("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")]
    Timeout,
    /// A redirect with this status has no target.
    #[error("{0} response missing Location header")]
    NoLocation(u16),
    /// The target of a redirect is malformed.
    #[error("failed to parse Location header {location:?}: {source}")]
    Location {
        location: String,
        /// The cause.
        source: UrlError,
    },
    /// The redirect limit is reached.
    #[error("stopped after {MAX_REDIRECTS} redirects")]
    TooManyRedirects,
}

/// One request in a redirect chain.
struct Hop {
    url: Url,
    /// The URL as error messages show it.
    display_url: String,
    method: Method,
    headers: HeaderMap,
    host: Option<HeaderValue>,
    body: Bytes,
}

impl Hop {
    fn failed(&self, source: RequestError) -> HttpError {
        HttpError::Request { method: self.method.clone(), url: self.display_url.clone(), source: Box::new(source) }
    }
}

type Incoming = Response<hyper::body::Incoming>;

impl Http {
    fn method(&self) -> &str {
        if self.method.is_empty() { "GET" } else { &self.method }
    }

    async fn check(&self) -> Result<Outcome, HttpError> {
        let deadline = Instant::now() + self.timeout;
        let mut hop = self.first_hop()?;
        let mut redirects = 0;
        let response = loop {
            // Give the dial a later deadline so that the error names the client timeout.
            let sent = timeout_at(deadline, self.send(&hop, deadline + self.timeout)).await;
            let response = sent.unwrap_or(Err(RequestError::Timeout)).map_err(|error| hop.failed(error))?;
            if self.disable_redirects {
                break response;
            }
            let Some(next) = redirect(&hop, &response) else { break response };
            hop = next.map_err(|error| hop.failed(error))?;
            redirects += 1;
            if redirects >= MAX_REDIRECTS {
                return Err(hop.failed(RequestError::TooManyRedirects));
            }
        };
        Ok(self.evaluate(response, deadline).await)
    }

    async fn evaluate(&self, response: Incoming, deadline: Instant) -> Outcome {
        let code = response.status();
        let reason = match response.extensions().get::<hyper::ext::ReasonPhrase>() {
            Some(phrase) => String::from_utf8_lossy(phrase.as_bytes()).into_owned(),
            None => code.canonical_reason().unwrap_or_default().to_owned(),
        };
        let mut tail = Tail::new(self.output_max_size);
        let mut body = response.into_body();
        let read = async {
            while let Some(frame) = body.frame().await {
                if let Some(data) = frame?.data_ref() {
                    tail.write(data);
                }
            }
            Ok::<_, hyper::Error>(())
        };
        // A truncated body does not change the result, which depends only on the status code.
        match timeout_at(deadline, read).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(target: "agent", url = %self.url, %error, "Check error while reading body")
            }
            Err(_) => {
                tracing::warn!(target: "agent", url = %self.url, error = "timeout", "Check error while reading body")
            }
        }
        let status = match code {
            code if code.is_success() => CheckStatus::Passing,
            StatusCode::TOO_MANY_REQUESTS => CheckStatus::Warning,
            _ => CheckStatus::Critical,
        };
        let (method, url, code, body) = (self.method(), &self.url, code.as_u16(), tail.text());
        Outcome::new(status, format!("HTTP {method} {url}: {code} {reason} Output: {body}"))
    }

    fn first_hop(&self) -> Result<Hop, HttpError> {
        let method =
            Method::from_bytes(self.method().as_bytes()).map_err(|_| HttpError::Method(self.method().to_owned()))?;
        let url = Url::parse(&self.url)?;
        let mut headers = HeaderMap::new();
        let mut host = None;
        for (name, values) in self.headers.iter().flatten() {
            for value in values {
                let value = HeaderValue::from_str(value).map_err(|_| HttpError::HeaderValue(name.clone()))?;
                if name.eq_ignore_ascii_case("host") {
                    host.get_or_insert(value);
                    continue;
                }
                let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| HttpError::HeaderName(name.clone()))?;
                headers.append(name, value);
            }
        }
        let mut default = |name, value: &str| {
            if !headers.contains_key(&name)
                && let Ok(value) = HeaderValue::from_str(value)
            {
                headers.insert(name, value);
            }
        };
        default(header::USER_AGENT, &self.user_agent);
        default(header::ACCEPT, "text/plain, text/*, */*");
        if let Some(basic) = url.basic_auth() {
            default(header::AUTHORIZATION, &basic);
        }
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        let display_url = url.redacted(&self.url);
        Ok(Hop { url, display_url, method, headers, host, body: Bytes::from(self.body.clone()) })
    }

    async fn send(&self, hop: &Hop, deadline: Instant) -> Result<Incoming, RequestError> {
        let url = &hop.url;
        if !matches!(url.scheme.as_str(), "http" | "https") {
            return Err(RequestError::Scheme(url.scheme.clone()));
        }
        if url.host.is_empty() {
            return Err(RequestError::NoHost);
        }
        let http_proxy = proxy::for_url(url);
        let address = url.address();
        let (mut stream, absolute) = match &http_proxy {
            Some(proxy) => (dial::tcp(&proxy.address(), deadline).await.map_err(RequestError::ProxyDial)?, true),
            None => (dial::tcp(&address, deadline).await?, false),
        };
        if url.scheme == "https" {
            if let Some(proxy) = &http_proxy {
                proxy::tunnel(&mut stream, &address, proxy).await?;
            }
            let tls = dial::handshake(stream, &url.host, &self.tls_options, Alpn::Http1, &self.tls, deadline).await?;
            return exchange(TokioIo::new(tls), self.request(hop, false)?).await;
        }
        exchange(TokioIo::new(stream), self.request(hop, absolute)?).await
    }

    fn request(&self, hop: &Hop, absolute: bool) -> Result<Request<Full<Bytes>>, RequestError> {
        let target = if absolute { hop.url.absolute() } else { hop.url.target.clone() };
        let mut request = Request::builder().method(&hop.method).uri(target).body(Full::new(hop.body.clone()))?;
        let host = match &hop.host {
            Some(host) => host.clone(),
            None => HeaderValue::from_str(&hop.url.authority()).map_err(hyper::http::Error::from)?,
        };
        request.headers_mut().insert(header::HOST, host);
        for (name, value) in &hop.headers {
            request.headers_mut().append(name, value.clone());
        }
        Ok(request)
    }
}

/// Sends one request on a new connection, which is driven until the body is read or dropped.
async fn exchange<S>(stream: TokioIo<S>, request: Request<Full<Bytes>>) -> Result<Incoming, RequestError>
where
    TokioIo<S>: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
{
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .max_headers(MAX_HEADERS)
        .title_case_headers(true)
        .handshake(stream)
        .await?;
    // The task ends once both the sender and the response body are dropped.
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?)
}

fn error_message(error: &hyper::Error) -> String {
    const BROKEN: &str = "net/http: HTTP/1.x transport connection broken";
    if error.is_incomplete_message() || error.is_closed() || error.is_canceled() {
        return "EOF".to_owned();
    }
    if error.is_parse() {
        return format!("{BROKEN}: malformed HTTP response");
    }
    match error.source().and_then(|source| source.downcast_ref::<std::io::Error>()) {
        Some(source) => errno_message(source),
        None => format!("{BROKEN}: {error}"),
    }
}

/// Formats a method as in Go's URL errors, such as `Get` or `Post`.
fn verb(method: &str) -> String {
    let (first, rest) = method.split_at(1.min(method.len()));
    format!("{first}{}", rest.to_ascii_lowercase())
}

/// Returns the next hop if the response is a redirect.
fn redirect(hop: &Hop, response: &Incoming) -> Option<Result<Hop, RequestError>> {
    let code = response.status().as_u16();
    let keeps_method = match code {
        301..=303 => false,
        307 | 308 => true,
        _ => return None,
    };
    let location = match response.headers().get(header::LOCATION) {
        Some(location) => String::from_utf8_lossy(location.as_bytes()).into_owned(),
        // A 307 or 308 without a location is treated as the final response.
        None if keeps_method => return None,
        None => return Some(Err(RequestError::NoLocation(code))),
    };
    let url = match hop.url.join(&location) {
        Ok(url) => url,
        Err(source) => return Some(Err(RequestError::Location { location, source })),
    };
    let same_host = url.host == hop.url.host;
    let mut headers = hop.headers.clone();
    if !same_host {
        headers.remove(header::AUTHORIZATION);
        headers.remove(header::COOKIE);
    }
    let keep_body = keeps_method || matches!(hop.method, Method::GET | Method::HEAD);
    Some(Ok(Hop {
        display_url: location,
        method: if keep_body { hop.method.clone() } else { Method::GET },
        headers,
        host: if same_host { hop.host.clone() } else { None },
        body: if keeps_method { hop.body.clone() } else { Bytes::new() },
        url,
    }))
}
