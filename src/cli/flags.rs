//! Flags shared by many commands, and Go-compatible value parsers (`spec/cli.md` 2 and 4).

use clap::{Args, ValueHint};
use serde::Serialize;
use std::collections::BTreeMap;
use tribune_client::{Overrides, Params};

use crate::names::{NameSource, one_of};
use crate::output::json;
use crate::{Context, Exit};

/// Flags for the agent's address, TLS and the ACL token.
#[derive(Args, Clone, Default)]
#[command(next_help_heading = "HTTP API Options")]
pub struct Agent {
    /// CA file (PEM) used to verify the agent's certificate.
    #[arg(long, env = "CONSUL_CACERT", value_hint = ValueHint::AnyPath)]
    ca_file: Option<String>,
    /// Directory of CA files (PEM) used to verify the agent's certificate.
    #[arg(long, env = "CONSUL_CAPATH", value_hint = ValueHint::DirPath)]
    ca_path: Option<String>,
    /// Client certificate (PEM) for mTLS. Requires -client-key.
    #[arg(long, env = "CONSUL_CLIENT_CERT", value_hint = ValueHint::AnyPath)]
    client_cert: Option<String>,
    /// Key (PEM) of the certificate given with -client-cert.
    #[arg(long, env = "CONSUL_CLIENT_KEY", value_hint = ValueHint::AnyPath)]
    client_key: Option<String>,
    /// Address of the agent's HTTP API: host:port, optionally with http:// or https:// in front (CONSUL_HTTP_SSL=true selects
    /// HTTPS too), or unix:///path/to/socket. The default is http://127.0.0.1:8500.
    #[arg(long, env = "CONSUL_HTTP_ADDR", value_name = "ADDRESS")]
    http_addr: Option<String>,
    /// Server name used for SNI and to verify the agent's certificate.
    #[arg(long, env = "CONSUL_TLS_SERVER_NAME", value_name = "NAME")]
    tls_server_name: Option<String>,
    /// ACL token for the request. Defaults to the agent's default token.
    #[arg(long, env = "CONSUL_HTTP_TOKEN")]
    pub token: Option<String>,
    /// File that contains the ACL token. Takes precedence over -token.
    #[arg(long, env = "CONSUL_HTTP_TOKEN_FILE", value_hint = ValueHint::AnyPath)]
    token_file: Option<String>,
}

/// Flags that select the datacenter and consistency mode.
#[derive(Args, Clone, Default)]
#[command(next_help_heading = "HTTP API Options")]
pub struct Server {
    /// Datacenter to query. Defaults to the agent's own.
    #[arg(long, add = NameSource::Datacenters.completer())]
    pub datacenter: Option<String>,
    /// Allow any server to serve reads, not only the leader. This is faster, but results may be
    /// stale. Has no effect on writes.
    #[arg(long)]
    pub stale: bool,
}

/// Namespace and partition.
#[derive(Args, Clone, Default)]
pub struct Tenancy {
    /// Namespace of the request. Only `default` is supported.
    #[arg(long, env = "CONSUL_NAMESPACE")]
    namespace: Option<String>,
    #[command(flatten)]
    partition: Partition,
}

/// The partition flag, for commands without namespaces.
#[derive(Args, Clone, Default)]
pub struct Partition {
    /// Admin partition of the request. Only `default` is supported.
    #[arg(long, env = "CONSUL_PARTITION")]
    partition: Option<String>,
}

/// An optional group of API flags. `()` is the empty group.
pub trait Group: Args {
    /// Copies the flags into the client's settings.
    fn fill(&self, _settings: &mut Overrides) {}
}

impl Group for () {}

impl Group for Server {
    fn fill(&self, settings: &mut Overrides) {
        settings.datacenter.clone_from(&self.datacenter);
    }
}

impl Group for Tenancy {
    fn fill(&self, settings: &mut Overrides) {
        settings.namespace.clone_from(&self.namespace);
        self.partition.fill(settings);
    }
}

impl Group for Partition {
    fn fill(&self, settings: &mut Overrides) {
        settings.partition.clone_from(&self.partition);
    }
}

/// The flags of commands that call the HTTP API. The type parameters select the optional groups.
#[derive(Args, Clone, Default)]
pub struct Api<S: Group = Server, T: Group = Tenancy> {
    /// Address, TLS and token flags.
    #[command(flatten)]
    pub agent: Agent,
    /// Datacenter and consistency flags.
    #[command(flatten)]
    pub server: S,
    /// Namespace and partition flags.
    #[command(flatten)]
    pub tenancy: T,
}

impl<S: Group, T: Group> Api<S, T> {
    /// Returns the client settings that the flags override.
    pub fn overrides(&self) -> Overrides {
        let agent = self.agent.clone();
        let mut settings = Overrides {
            http_addr: agent.http_addr,
            token: agent.token,
            token_file: agent.token_file,
            ca_file: agent.ca_file,
            ca_path: agent.ca_path,
            client_cert: agent.client_cert,
            client_key: agent.client_key,
            tls_server_name: agent.tls_server_name,
            ..Overrides::default()
        };
        self.server.fill(&mut settings);
        self.tenancy.fill(&mut settings);
        settings
    }
}

impl Server {
    /// Returns the query parameters for a read that honors `-stale`.
    pub fn params(&self) -> Params {
        Params::new().with_if(self.stale, "stale", "")
    }
}

/// `-format` of commands that print tables.
#[derive(Args)]
pub struct Format {
    /// Output format: pretty or json.
    #[arg(long, default_value = "pretty", add = one_of(&["json", "pretty"]))]
    format: String,
}

impl Format {
    /// Prints `value` as JSON if that format is selected, and returns whether it did.
    ///
    /// # Errors
    /// Returns an error if the format is unknown.
    pub fn print_if_json<T: Serialize + ?Sized>(&self, cx: &Context, value: &T) -> Result<bool, Exit> {
        match self.format.as_str() {
            "pretty" => return Ok(false),
            "json" => cx.output(json(&value, "    ")),
            other => return Err(Exit::error(format!("Unknown format: {other}"))),
        }
        Ok(true)
    }
}

/// A flag's `key=value`.
pub type Pair = (String, String);

/// Parses `key=value`.
///
/// # Errors
/// Returns an error if there is no `=`.
pub fn pair(text: &str) -> Result<Pair, String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("Missing \"=\" value in argument: {text}"))?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Collects pairs into a map. The last value for a key wins.
pub fn map(pairs: &[Pair]) -> BTreeMap<String, String> {
    pairs.iter().cloned().collect()
}

/// Rejects positional arguments.
///
/// # Errors
/// Returns an error if there are any.
pub fn reject_args(args: &[String]) -> Result<(), Exit> {
    match args.len() {
        0 => Ok(()),
        got => Err(Exit::error(format!("Too many arguments (expected 0, got {got})"))),
    }
}

/// Parses the value of a selector flag, which matches everything when omitted.
///
/// # Errors
/// Returns an error if the value is empty, so that an unset shell variable does not select
/// everything.
pub fn non_empty(text: &str) -> Result<String, String> {
    match text {
        "" => Err("must not be empty; omit the flag to select everything".to_owned()),
        text => Ok(text.to_owned()),
    }
}

/// Parses a boolean like Go's `strconv.ParseBool`.
///
/// # Errors
/// Returns an error if the value is not a boolean.
pub fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(PARSE_ERROR.to_owned()),
    }
}

/// Go's message for a flag value that does not parse.
const PARSE_ERROR: &str = "parse error";

/// Parses a number like Go's `strconv.ParseUint(text, 0, 64)`. It may have a `0x`, `0o`, `0b` or
/// `0` prefix, in which case `_` may separate digits.
///
/// # Errors
/// Returns an error if the value is malformed or out of range.
pub fn parse_uint(text: &str) -> Result<u64, String> {
    let lower = text.to_ascii_lowercase();
    let (base, digits) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    let misplaced = digits.ends_with('_') || digits.contains("__") || (base == 10 && digits.contains('_'));
    let digits = digits.replace('_', "");
    if misplaced || digits.is_empty() || !digits.chars().all(|c| c.is_digit(base)) {
        return Err(PARSE_ERROR.to_owned());
    }
    u64::from_str_radix(&digits, base).map_err(|_| "value out of range".to_owned())
}

/// Like [`parse_uint`], with an optional sign.
///
/// # Errors
/// Returns an error if the value is malformed or out of range.
pub fn parse_int(text: &str) -> Result<i64, String> {
    let negative = text.starts_with('-');
    let magnitude = i128::from(parse_uint(text.strip_prefix(['-', '+']).unwrap_or(text))?);
    i64::try_from(if negative { -magnitude } else { magnitude }).map_err(|_| "value out of range".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_take_base_prefixes() {
        for (text, value) in [("0x10", 16), ("0b11", 3), ("0o17", 15), ("017", 15), ("0", 0), ("42", 42)] {
            assert_eq!(parse_uint(text), Ok(value), "{text}");
        }
        assert_eq!(parse_int("-0x10"), Ok(-16));
        assert!(parse_uint("1_000").is_err());
    }
}
