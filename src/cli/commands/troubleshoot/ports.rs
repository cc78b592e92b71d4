//! `troubleshoot ports`: which ports of a host are open.

use crate::{Command, Context, Exit, Run};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The `troubleshoot ports` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["troubleshoot", "ports"],
    "Print open and closed ports on a host",
    "Usage: {program} troubleshoot ports [options]

  Connects to the ports of an agent and reports which of them are open.

      $ {program} troubleshoot ports -host 192.0.2.1 -ports 8500,8300",
);

/// Time limit for each connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Host to check.
    #[arg(long, env = "CONSUL_HTTP_ADDR")]
    host: Option<String>,
    /// Comma-separated ports to check.
    #[arg(long, default_value = "8600,8500,8501,8502,8503,8301,8302,8300")]
    ports: String,
    args: Vec<String>,
}

/// Extracts the host from an address such as `CONSUL_HTTP_ADDR`, which may have a scheme and a
/// port.
fn host(text: &str) -> &str {
    let text = text.split_once("://").map_or(text, |(_, rest)| rest);
    let text = text.split('/').next().unwrap_or(text);
    match text.rsplit_once(':') {
        Some((host, port))
            if !host.ends_with(':') && port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')) =>
        {
            host
        }
        _ => text,
    }
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let host = self.host.as_deref().map(host).unwrap_or_default().trim_matches(['[', ']']);
        if host.is_empty() {
            return Err(Exit::error("-host is required. or set environment variable CONSUL_HTTP_ADDR"));
        }
        let ports = self.ports.split(',').map(|port| port.trim().parse::<u16>().map_err(|_| port));
        let ports = ports.collect::<Result<Vec<_>, _>>();
        let ports = ports.map_err(|port| Exit::error(format!("-ports: {port:?} is not a valid port")))?;
        cx.block_on(async {
            let attempts = ports.into_iter().map(async |port| {
                let is_open = matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await, Ok(Ok(_)));
                (port, is_open)
            });
            let mut attempts: FuturesUnordered<_> = attempts.collect();
            while let Some((port, is_open)) = attempts.next().await {
                let what = if is_open { "open" } else { "closed, unreachable, or the connection timed out" };
                cx.output(format!("TCP: Port {port} on {host} is {what}."));
            }
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::host;

    #[test]
    fn host_is_extracted_from_http_addr() {
        for (text, found) in [
            ("localhost", "localhost"),
            ("127.0.0.1:8500", "127.0.0.1"),
            ("https://consul.example:8501/prefix", "consul.example"),
            ("[::1]:8500", "[::1]"),
            ("::1", "::1"),
        ] {
            assert_eq!(host(text), found);
        }
    }
}
