//! The `credential_process` provider, which runs a program that prints credentials.

use super::super::os_text;
use super::{Credentials, Document};
use std::time::Duration;
use tokio::process::Command;
use tribune_process::{self as process, Running};

/// Time limit for the program, which may prompt the user.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of the program's output.
const MAX_OUTPUT_BYTES: usize = 64 << 10;

/// Runs the command in a shell and parses its stdout. Its stderr goes to the user.
pub(super) async fn credentials(line: &str) -> Result<Credentials, String> {
    let mut command = Command::new("sh");
    command.arg("-c").arg(line).kill_on_drop(true);
    let running = Running::start_for_stdout(&mut command);
    let mut running = running.map_err(|error| process::start_error(&command, &error))?;
    let mut text = Vec::new();
    let read = running.finish(|bytes| text.extend_from_slice(&bytes[..bytes.len().min(MAX_OUTPUT_BYTES - text.len())]));
    let status = match tokio::time::timeout(PROCESS_TIMEOUT, read).await {
        Ok(status) => status.map_err(|error| os_text(&error))?,
        Err(_) => return Err(format!("timed out after {} s", PROCESS_TIMEOUT.as_secs())),
    };
    if !status.success() {
        return Err(process::describe(status));
    }
    let document = Document::parse(&String::from_utf8_lossy(&text))?;
    match document.version {
        Some(1) => document.credentials(),
        _ => Err("the response is not version 1".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_prints_credentials() {
        let good = r#"echo '{"Version":1,"AccessKeyId":"a","SecretAccessKey":"b","SessionToken":"c"}'"#;
        let found = credentials(good).await.expect("credentials");
        assert_eq!((found.access_key_id.as_str(), found.session_token.as_str()), ("a", "c"));
        let cases = [
            ("exit 3", "exit status 3"),
            ("echo secret", "the response is not a JSON document of credentials"),
            (r#"echo '{"Version":2,"AccessKeyId":"a","SecretAccessKey":"b"}'"#, "the response is not version 1"),
            (r#"echo '{"Version":1,"AccessKeyId":"a"}'"#, "the response has no access key and secret"),
            (
                r#"echo '{"Version":1,"AccessKeyId":"a","SecretAccessKey":7}'"#,
                "the response is not a JSON document of credentials",
            ),
        ];
        for (line, error) in cases {
            assert_eq!(credentials(line).await.expect_err(line), error);
        }
    }
}
