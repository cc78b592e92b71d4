//! Request errors, worded like those of Consul's Go client because scripts match on them
//! (`spec/cli.md` 7.2).

use super::settings::{Endpoint, Settings, without_port};
use std::error::Error as StdError;
use std::fmt;
use std::io::ErrorKind;
use std::net::ToSocketAddrs;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tribune_tls::go_errors::error_message;

/// The response of a Go HTTPS server to a plaintext request.
const PLAIN_TO_TLS: &str = "Client sent an HTTP request to an HTTPS server.";

/// Names the flag and variable that set the address, for hints.
const IN_ADDRESS: &str = "in -http-addr (CONSUL_HTTP_ADDR)";

/// Content type of a TLS alert record.
const ALERT: u8 = 21;

/// Time limit for probing whether a port uses TLS.
const TLS_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A failed API request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The agent responded with an unexpected status.
    Status {
        /// HTTP status.
        code: u16,
        /// Body, trimmed.
        body: String,
    },
    /// No response was received. The message includes the method and URL.
    Transport(String),
    /// Anything else, such as a body that does not decode.
    Other(String),
}

impl Error {
    /// Returns the HTTP status, if there was a response.
    pub fn status(&self) -> Option<u16> {
        match self {
            Error::Status { code, .. } => Some(*code),
            _ => None,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Status { code, body } => {
                write!(f, "Unexpected response code: {code} ({body})")?;
                if body == PLAIN_TO_TLS { write!(f, ": write https:// {IN_ADDRESS}") } else { Ok(()) }
            }
            Error::Transport(text) | Error::Other(text) => f.write_str(text),
        }
    }
}

impl StdError for Error {}

/// Formats an OS error like Go, for example `no such file or directory`.
pub fn os_text(error: &std::io::Error) -> String {
    if error.kind() == ErrorKind::TimedOut {
        return "i/o timeout".into();
    }
    tribune_types::error::os_message(error)
}

/// Builds the error for a request that got no response.
pub(super) async fn transport(method: &str, url: &str, settings: &Settings, error: reqwest::Error) -> Error {
    let mut chars = method.chars();
    let first = chars.next().map(|c| c.to_ascii_uppercase()).into_iter();
    let verb: String = first.chain(chars.map(|c| c.to_ascii_lowercase())).collect();
    let cause = match &settings.endpoint {
        Endpoint::Tcp { https: false, authority, prefix } if is_not_http(&error) && speaks_tls(authority).await => {
            format!("the port speaks TLS: write https://{authority}{prefix} {IN_ADDRESS}")
        }
        _ => reason(settings, &error),
    };
    Error::Transport(format!("{verb} {url:?}: {cause}"))
}

/// Returns whether the peer responded with something other than HTTP.
fn is_not_http(error: &reqwest::Error) -> bool {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.filter_map(|cause| cause.downcast_ref::<hyper::Error>()).any(hyper::Error::is_parse)
}

/// Returns whether a port responds to plaintext with a TLS alert.
async fn speaks_tls(authority: &str) -> bool {
    let first_byte = async {
        let mut stream = TcpStream::connect(with_port(authority, false)).await?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
        stream.read_u8().await
    };
    matches!(timeout(TLS_PROBE_TIMEOUT, first_byte).await, Ok(Ok(ALERT)))
}

fn reason(settings: &Settings, error: &reqwest::Error) -> String {
    let mut cause: Option<&(dyn StdError + 'static)> = Some(error);
    let mut last = error.to_string();
    while let Some(current) = cause {
        last = current.to_string();
        if let Some(io) = current.downcast_ref::<std::io::Error>() {
            return io_reason(settings, error.is_connect(), io);
        }
        if let Some(tls) = current.downcast_ref::<rustls::Error>() {
            return tls_reason(settings, tls);
        }
        if current.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_incomplete_message) {
            return "EOF".into();
        }
        cause = current.source();
    }
    if error.is_timeout() { "context deadline exceeded".into() } else { last }
}

fn io_reason(settings: &Settings, connecting: bool, error: &std::io::Error) -> String {
    if let Some(inner) = error.get_ref() {
        if let Some(tls) = inner.downcast_ref::<rustls::Error>() {
            return tls_reason(settings, tls);
        }
        if let Some(nested) = inner.downcast_ref::<std::io::Error>() {
            return io_reason(settings, connecting, nested);
        }
    }
    if error.kind() == ErrorKind::UnexpectedEof {
        return "EOF".into();
    }
    let step = if connecting { "connect" } else { "read" };
    let action = if connecting { "dial" } else { "read" };
    match &settings.endpoint {
        Endpoint::Unix(path) => format!("{action} unix {}: {step}: {}", path.display(), os_text(error)),
        Endpoint::Tcp { authority, https, .. } => {
            match with_port(authority, *https).to_socket_addrs().ok().and_then(|mut found| found.next()) {
                Some(address) if error.raw_os_error().is_some() || error.kind() == ErrorKind::TimedOut => {
                    format!("{action} tcp {address}: {step}: {}", os_text(error))
                }
                Some(_) => os_text(error),
                None => format!("dial tcp: lookup {}: no such host", without_port(authority)),
            }
        }
    }
}

fn with_port(authority: &str, https: bool) -> String {
    let has_port = authority.rsplit_once(':').is_some_and(|(_, port)| !port.contains(']'));
    match (has_port, https) {
        (true, _) => authority.to_string(),
        (false, true) => format!("{authority}:443"),
        (false, false) => format!("{authority}:80"),
    }
}

fn tls_reason(settings: &Settings, error: &rustls::Error) -> String {
    use rustls::AlertDescription::{BadCertificate, CertificateRequired};
    use rustls::CertificateError::{NotValidForName, NotValidForNameContext, UnknownIssuer};
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};
    let remedy = match error {
        InvalidMessage(_) => return "http: server gave HTTP response to HTTPS client".into(),
        InvalidCertificate(UnknownIssuer) => "set the trusted CA with -ca-file (CONSUL_CACERT)",
        InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            "set the expected name with -tls-server-name (CONSUL_TLS_SERVER_NAME)"
        }
        AlertReceived(CertificateRequired | BadCertificate) if settings.client_cert.is_empty() => {
            "the agent requires a client certificate: set -client-cert and -client-key (CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY)"
        }
        _ => "",
    };
    let name = match settings.tls_server_name.as_str() {
        "" => settings.endpoint.host(),
        name => name.to_owned(),
    };
    let text = error_message(error, &name);
    if remedy.is_empty() { text } else { format!("{text}: {remedy}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn os_errors_are_formatted_like_go() {
        assert_eq!(os_text(&std::io::Error::from_raw_os_error(2)), "no such file or directory");
        assert_eq!(os_text(&std::io::Error::from_raw_os_error(111)), "connection refused");
    }

    #[test]
    fn status_error_includes_code_and_body() {
        let error = Error::Status { code: 403, body: "Permission denied".into() };
        assert_eq!(error.to_string(), "Unexpected response code: 403 (Permission denied)");
    }
}
