//! HTTP requests to AWS endpoints, with time and size limits and no redirects. Errors include only
//! the host, because the path of a container endpoint can be a secret.

use super::super::{Settings, tls};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Url};
use std::net::SocketAddr;
use std::time::Duration;
use tribune_pacing::Backoff;

/// Maximum response size.
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// Connect timeout for local metadata endpoints.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Request timeout for local metadata endpoints.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Request timeout for AWS APIs.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of attempts for a local metadata endpoint.
const MAX_ATTEMPTS: u32 = 3;
/// Backoff between those attempts.
const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(200), Duration::from_millis(400));

fn client(url: &Url, tune: impl FnOnce(reqwest::ClientBuilder) -> reqwest::ClientBuilder) -> Result<Client, String> {
    let tls = tls::config(&Settings::for_address("")?, url.scheme() == "https")?;
    let builder = Client::builder().tls_backend_preconfigured(tls).redirect(Policy::none());
    tune(builder).build().map_err(|error| error.to_string())
}

/// Creates a client for AWS APIs, which honors the proxy environment variables.
pub(super) fn remote_client(url: &Url) -> Result<Client, String> {
    client(url, |builder| builder.timeout(REMOTE_TIMEOUT))
}

/// Creates a client for a local metadata endpoint, which never uses a proxy. If `addresses` is not
/// empty, the URL's host is pinned to them.
pub(super) fn local_client(url: &Url, addresses: &[SocketAddr]) -> Result<Client, String> {
    client(url, |builder| {
        let builder = builder.no_proxy().connect_timeout(CONNECT_TIMEOUT).timeout(LOCAL_TIMEOUT);
        match url.host_str() {
            Some(host) if !addresses.is_empty() => builder.resolve_to_addrs(host, addresses),
            _ => builder,
        }
    })
}

/// A request that produced no usable response.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failure {
    text: String,
    /// Whether a connection was established.
    pub(super) reached: bool,
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        failure.text
    }
}

impl From<reqwest::Error> for Failure {
    /// Describes the error by its host and root cause.
    fn from(error: reqwest::Error) -> Failure {
        let host = error.url().and_then(Url::host_str).unwrap_or_default().to_owned();
        let error = error.without_url();
        let mut cause: &dyn std::error::Error = &error;
        while let Some(inner) = cause.source() {
            cause = inner;
        }
        let text = match error.is_timeout() {
            true => format!("request to {host} timed out"),
            false => format!("{host}: {cause}"),
        };
        Failure { text, reached: !error.is_connect() }
    }
}

/// Sends a request and returns the status and body.
pub(super) async fn send(request: RequestBuilder) -> Result<(u16, String), Failure> {
    let unusable = |text: String| Failure { text, reached: true };
    let mut response = request.send().await?;
    let status = response.status().as_u16();
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await? {
        if body.len() + piece.len() > MAX_RESPONSE_BYTES {
            return Err(unusable(format!("the response is larger than {MAX_RESPONSE_BYTES} bytes")));
        }
        body.extend_from_slice(&piece);
    }
    String::from_utf8(body)
        .map(|text| (status, text))
        .map_err(|_| unusable("the response is not valid UTF-8".to_owned()))
}

/// Sends a request, retrying connection failures and 5xx responses with backoff.
pub(super) async fn send_with_retries(make: impl Fn() -> RequestBuilder) -> Result<(u16, String), Failure> {
    let (mut tries, mut backoff) = (1, RETRY_BACKOFF);
    loop {
        match send(make()).await {
            Ok((500.., _)) | Err(Failure { reached: false, .. }) if tries < MAX_ATTEMPTS => {
                backoff.wait().await;
            }
            result => return result,
        }
        tries += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::serve;
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[tokio::test]
    async fn server_errors_are_retried_and_other_statuses_are_not() {
        let cases = [(503, 3), (500, 3), (404, 1), (302, 1), (200, 1)];
        for (status, attempts) in cases {
            let count = Arc::new(AtomicU32::new(0));
            let counted = Arc::clone(&count);
            let url = serve(move |_| {
                counted.fetch_add(1, Ordering::Relaxed);
                (status, String::new())
            });
            let http = local_client(&url, &[]).expect("a client");
            let (received, _) = send_with_retries(|| http.get(url.clone())).await.expect("a response");
            assert_eq!((received, count.load(Ordering::Relaxed)), (status, attempts));
        }
    }

    #[tokio::test]
    async fn errors_omit_the_path_and_response_size_is_limited() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let closed =
            Url::parse(&format!("http://{}/secret", listener.local_addr().expect("an address"))).expect("a URL");
        drop(listener);
        let Failure { text, reached } =
            send(local_client(&closed, &[]).expect("a client").get(closed)).await.expect_err("the port is closed");
        assert!(text.starts_with("127.0.0.1: ") && !text.contains("secret") && !reached, "{text}");
        let url = serve(|_| (200, "x".repeat(MAX_RESPONSE_BYTES + 1)));
        let error = send(local_client(&url, &[]).expect("a client").get(url)).await.expect_err("too large");
        assert_eq!(
            error,
            Failure { text: format!("the response is larger than {MAX_RESPONSE_BYTES} bytes"), reached: true }
        );
    }
}
