//! The bearer token of the `aws-iam` auth method, and the AWS credential provider chain. The token
//! is a `sts:GetCallerIdentity` request signed with the caller's AWS credentials, which the server
//! sends on the caller's behalf (`spec/acl-and-tls.md` 10.4).

mod bearer;
mod chain;
mod container;
mod fetch;
mod instance;
mod process;
mod shared;
mod sign;
mod sts;

pub use bearer::Login;
pub use chain::Chain;
pub use sts::Sts;

use serde::Deserialize;
use tribune_types::secret::hidden;

/// AWS credentials.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    /// Access key id.
    pub access_key_id: String,
    /// Secret access key.
    #[debug("{}", hidden(secret_access_key))]
    pub secret_access_key: String,
    /// Session token, empty for long-lived credentials.
    #[debug("{}", hidden(session_token))]
    pub session_token: String,
}

impl Credentials {
    /// Returns credentials if both the key ID and the secret are set.
    fn from_parts(id: Option<String>, secret: Option<String>, token: Option<String>) -> Option<Credentials> {
        let non_empty = |text: Option<String>| text.filter(|text| !text.is_empty());
        Some(Credentials {
            access_key_id: non_empty(id)?,
            secret_access_key: non_empty(secret)?,
            session_token: token.unwrap_or_default(),
        })
    }
}

/// The JSON credentials document of metadata endpoints and `credential_process`. Parse errors omit
/// serde's message, which could quote a secret.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Document {
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    #[serde(alias = "SessionToken")]
    token: Option<String>,
    #[serde(alias = "code")]
    code: Option<String>,
    #[serde(alias = "message")]
    message: Option<String>,
    version: Option<u32>,
}

impl Document {
    fn parse(text: &str) -> Result<Document, String> {
        serde_json::from_str(text).map_err(|_| "the response is not a JSON document of credentials".to_owned())
    }

    /// Returns the credentials, or the error that the document reports.
    fn credentials(self) -> Result<Credentials, String> {
        if let Some(code) = self.code.filter(|code| !code.eq_ignore_ascii_case("success")) {
            return Err(format_aws_error(&code, self.message.as_deref().unwrap_or_default()));
        }
        let found = Credentials::from_parts(self.access_key_id, self.secret_access_key, self.token);
        found.ok_or_else(|| "the response has no access key and secret".to_owned())
    }
}

/// Formats an AWS error code and message, truncated and without control characters.
fn format_aws_error(code: &str, message: &str) -> String {
    let sanitize = |text: &str| text.chars().filter(|ch| !ch.is_control()).take(300).collect::<String>();
    if message.is_empty() { sanitize(code) } else { format!("{}: {}", sanitize(code), sanitize(message)) }
}

#[cfg(test)]
mod tests {
    use super::Credentials;
    use reqwest::Url;
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    /// The credentials of Amazon's test suite.
    pub(super) fn example() -> Credentials {
        Credentials {
            access_key_id: "AKIDEXAMPLE".into(),
            secret_access_key: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".into(),
            session_token: String::new(),
        }
    }

    /// Variables with their values.
    pub(super) type Variables<'a> = [(&'a str, &'a str)];

    /// Returns a lookup function over these variables.
    pub(super) fn variables(list: &Variables<'_>) -> impl Fn(&str) -> Option<String> {
        let list: Vec<(String, String)> =
            list.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        move |key| list.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone())
    }

    /// A request received by the mock server.
    pub(super) struct MockRequest {
        pub(super) line: String,
        headers: Vec<String>,
        pub(super) body: String,
    }

    impl MockRequest {
        pub(super) fn header(&self, name: &str) -> String {
            let found = self.headers.iter().find_map(|line| {
                let (found, value) = line.split_once(':')?;
                found.eq_ignore_ascii_case(name).then(|| value.trim().to_owned())
            });
            found.unwrap_or_default()
        }
    }

    /// A status that makes the mock server close the connection without responding.
    pub(super) const CLOSED: u16 = 0;

    /// Starts a mock server that handles one request per connection.
    pub(super) fn serve(respond: impl Fn(&MockRequest) -> (u16, String) + Send + 'static) -> Url {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/", listener.local_addr().expect("an address"));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _ = serve_one(&stream, &respond);
            }
        });
        Url::parse(&url).expect("a URL")
    }

    fn serve_one(stream: &TcpStream, respond: &impl Fn(&MockRequest) -> (u16, String)) -> std::io::Result<()> {
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        let mut reader = BufReader::new(stream);
        let mut request = MockRequest { line: String::new(), headers: Vec::new(), body: String::new() };
        reader.read_line(&mut request.line)?;
        request.line.truncate(request.line.trim_end().len());
        loop {
            let mut line = String::new();
            reader.read_line(&mut line)?;
            match line.trim_end() {
                "" => break,
                text => request.headers.push(text.to_owned()),
            }
        }
        let length = request.header("content-length").parse().unwrap_or(0);
        reader.take(length).read_to_string(&mut request.body)?;
        let (status, body) = respond(&request);
        if status == CLOSED {
            return Ok(());
        }
        let text = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
        (&*stream).write_all(text.as_bytes())
    }
}
