//! `agent`: turns flags into configuration sources and runs the daemon until it receives a signal
//! (`spec/cli.md` 10).

use crate::flags::Pair;
use crate::names::one_of;
use crate::{Command, Context, Exit, Run};
use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches, ValueHint};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};
use std::path::PathBuf;
use tribune_agent::daemon::{self, Frontend};
use tribune_config::{Format, Load};
use tribune_types::GoDuration;

/// Starts an agent.
pub static COMMAND: Command = Command::new::<Flags>(
    &["agent"],
    "Run a Tribune agent",
    "Usage: {program} agent [options]

  Runs an agent in the foreground until it is interrupted. An agent represents
  one node of the cluster: it registers the node's services, runs their health
  checks and serves HTTP and DNS. With -server it also replicates the cluster
  state.",
);

/// The agent's frontends. HTTP starts last, so a client that reaches HTTP can rely on the others
/// being up.
static FRONTENDS: [Frontend; 3] =
    [Frontend { name: "DNS", open: tribune_dns::open }, tribune_grpc::FRONTEND, tribune_http::FRONTEND];

/// Agent flags. A serde rename gives the configuration key where it differs from the flag name.
#[derive(Args, Serialize)]
pub struct Flags {
    #[command(flatten)]
    #[serde(skip)]
    files: Files,
    /// Address that other agents use to reach this one; an IP or an address template.
    #[arg(long)]
    #[serde(rename = "advertise_addr")]
    advertise: Option<String>,
    /// Address that servers of other datacenters use instead of -advertise.
    #[arg(long)]
    #[serde(rename = "advertise_addr_wan")]
    advertise_wan: Option<String>,
    /// Network (CIDR) that may call write endpoints of the agent. May be repeated.
    #[arg(long)]
    #[serde(rename = "http_config.allow_write_http_from")]
    allow_write_http_from: Vec<String>,
    /// Alternate domain served by the DNS interface.
    #[arg(long)]
    alt_domain: Option<String>,
    /// Watch the configuration files and reload them when they change.
    #[arg(long)]
    auto_reload_config: Option<bool>,
    /// Address to bind for traffic inside the cluster.
    #[arg(long)]
    #[serde(rename = "bind_addr")]
    bind: Option<String>,
    /// Let this server elect itself leader. Use on one server only.
    #[arg(long)]
    bootstrap: Option<bool>,
    /// Number of servers to wait for before the first election.
    #[arg(long)]
    bootstrap_expect: Option<i64>,
    /// Maximum size of a check's output on this agent, in bytes.
    #[arg(long = "check_output_max_size")]
    check_output_max_size: Option<i64>,
    /// Addresses to bind for clients: DNS, HTTP, HTTPS and gRPC.
    #[arg(long)]
    #[serde(rename = "client_addr")]
    client: Option<String>,
    /// Format of all configuration files, regardless of extension: 'hcl' or 'json'.
    #[arg(long, add = one_of(&["hcl", "json"]))]
    #[serde(skip)]
    config_format: String,
    /// Directory in which the agent stores its state.
    #[arg(long, value_hint = ValueHint::DirPath)]
    data_dir: Option<String>,
    /// Datacenter of the agent.
    #[arg(long)]
    datacenter: Option<String>,
    /// Default wait time of a blocking query.
    #[arg(long)]
    default_query_time: Option<GoDuration>,
    /// Development mode: a single in-memory server on the loopback address.
    #[arg(long)]
    #[serde(skip)]
    dev: bool,
    /// Use a random node ID instead of deriving it from the host ID.
    #[arg(long)]
    disable_host_node_id: Option<bool>,
    /// Do not persist the gossip keyring to a file.
    #[arg(long)]
    disable_keyring_file: Option<bool>,
    /// Port of the DNS interface.
    #[arg(long)]
    #[serde(rename = "ports.dns")]
    dns_port: Option<i64>,
    /// Domain served by the DNS interface.
    #[arg(long)]
    domain: Option<String>,
    /// Allow script checks from configuration files.
    #[arg(long)]
    enable_local_script_checks: Option<bool>,
    /// Allow script checks from configuration files and from the API.
    #[arg(long)]
    enable_script_checks: Option<bool>,
    /// Gossip encryption key, base64-encoded.
    #[arg(long)]
    encrypt: Option<String>,
    /// Port of the plaintext gRPC API.
    #[arg(long)]
    #[serde(rename = "ports.grpc")]
    grpc_port: Option<i64>,
    /// Port of the gRPC API with TLS.
    #[arg(long)]
    #[serde(rename = "ports.grpc_tls")]
    grpc_tls_port: Option<i64>,
    /// Fragment of HCL configuration. May be repeated.
    #[arg(long)]
    #[serde(skip)]
    hcl: Vec<String>,
    /// Port of the HTTP API.
    #[arg(long)]
    #[serde(rename = "ports.http")]
    http_port: Option<i64>,
    /// Port of the HTTPS API.
    #[arg(long)]
    #[serde(rename = "ports.https")]
    https_port: Option<i64>,
    /// Address of an agent to join at start. Deprecated, use -retry-join. May be repeated.
    #[arg(long)]
    #[serde(skip)]
    join: Vec<String>,
    /// Address of a server of another datacenter to join at start. Deprecated, use -retry-join-wan. May be repeated.
    #[arg(long)]
    #[serde(skip)]
    join_wan: Vec<String>,
    /// File that the log is written to.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    log_file: Option<String>,
    /// Write the log as JSON.
    #[arg(long)]
    log_json: Option<bool>,
    /// Minimum log level: TRACE, DEBUG, INFO, WARN or ERROR.
    #[arg(long, add = one_of(&["debug", "err", "info", "trace", "warn"]))]
    log_level: Option<String>,
    /// Size at which the log file is rotated, in bytes.
    #[arg(long)]
    log_rotate_bytes: Option<i64>,
    /// Age at which the log file is rotated.
    #[arg(long)]
    log_rotate_duration: Option<GoDuration>,
    /// Number of rotated log files to keep.
    #[arg(long)]
    log_rotate_max_files: Option<i64>,
    /// Maximum wait time of a blocking query.
    #[arg(long)]
    max_query_time: Option<GoDuration>,
    /// Name of this node, unique in the cluster.
    #[arg(long)]
    #[serde(rename = "node_name")]
    node: Option<String>,
    /// UUID of this node. By default, a random ID is generated and stored in the data directory.
    #[arg(long)]
    node_id: Option<String>,
    /// Metadata of this node as key:value. May be repeated.
    #[arg(long, value_name = "KEY:VALUE", value_parser = colon_pair)]
    #[serde(serialize_with = "serialize_as_map")]
    node_meta: Vec<Pair>,
    /// File to write the agent's PID to.
    #[arg(long, value_hint = ValueHint::AnyPath)]
    pid_file: Option<String>,
    /// Address of a mesh gateway of the primary datacenter. May be repeated.
    #[arg(long)]
    #[serde(rename = "primary_gateways")]
    primary_gateway: Vec<String>,
    /// Version of the gossip protocol.
    #[arg(long)]
    protocol: Option<i64>,
    /// Version of the Raft protocol.
    #[arg(long)]
    raft_protocol: Option<i64>,
    /// (Enterprise-only) Replicate data as a non-voting server.
    #[arg(long, alias = "non-voting-server")]
    read_replica: Option<bool>,
    /// Upstream DNS server for other domains. May be repeated.
    #[arg(long)]
    #[serde(rename = "recursors")]
    recursor: Vec<String>,
    /// Join the cluster again at start even after a leave.
    #[arg(long)]
    #[serde(rename = "rejoin_after_leave")]
    rejoin: Option<bool>,
    /// Time between attempts to join.
    #[arg(long)]
    retry_interval: Option<GoDuration>,
    /// Time between attempts to join other datacenters.
    #[arg(long)]
    retry_interval_wan: Option<GoDuration>,
    /// Address of an agent to join, with retries. May be repeated.
    #[arg(long)]
    retry_join: Vec<String>,
    /// Address of a server in another datacenter to join, with retries. May be repeated.
    #[arg(long)]
    retry_join_wan: Vec<String>,
    /// Maximum number of join attempts; 0 for unlimited.
    #[arg(long)]
    retry_max: Option<i64>,
    /// Maximum number of WAN join attempts; 0 for unlimited.
    #[arg(long)]
    retry_max_wan: Option<i64>,
    /// (Enterprise-only) Network segment to join.
    #[arg(long)]
    segment: Option<String>,
    /// Network (CIDR) whose addresses may take part in LAN gossip. May be repeated.
    #[arg(long)]
    serf_lan_allowed_cidrs: Vec<String>,
    /// Address to bind for LAN gossip.
    #[arg(long)]
    #[serde(rename = "serf_lan")]
    serf_lan_bind: Option<String>,
    /// Port for LAN gossip.
    #[arg(long)]
    #[serde(rename = "ports.serf_lan")]
    serf_lan_port: Option<i64>,
    /// Network (CIDR) whose addresses may take part in WAN gossip. May be repeated.
    #[arg(long)]
    serf_wan_allowed_cidrs: Vec<String>,
    /// Address to bind for WAN gossip.
    #[arg(long)]
    #[serde(rename = "serf_wan")]
    serf_wan_bind: Option<String>,
    /// Port for WAN gossip.
    #[arg(long)]
    #[serde(rename = "ports.serf_wan")]
    serf_wan_port: Option<i64>,
    /// Run as a server.
    #[arg(long)]
    server: Option<bool>,
    /// Server RPC port.
    #[arg(long)]
    #[serde(rename = "ports.server")]
    server_port: Option<i64>,
    /// Also log to syslog.
    #[arg(long)]
    #[serde(rename = "enable_syslog")]
    syslog: Option<bool>,
    /// Serve the web UI.
    #[arg(long)]
    #[serde(rename = "ui_config.enabled")]
    ui: Option<bool>,
    /// Path of the web UI.
    #[arg(long)]
    #[serde(rename = "ui_config.content_path")]
    ui_content_path: Option<String>,
    /// Directory with a web UI to serve instead of the built-in one.
    #[arg(long, value_hint = ValueHint::DirPath)]
    #[serde(rename = "ui_config.dir")]
    ui_dir: Option<String>,
    #[arg(hide = true)]
    #[serde(skip)]
    args: Vec<String>,
}

/// `-config-file` and `-config-dir` in command-line order. Later files take precedence.
#[derive(Default)]
struct Files(Vec<PathBuf>);

/// Name, value hint and help text of each flag in [`Files`].
const FILES: [(&str, ValueHint, &str); 2] = [
    (
        "config-dir",
        ValueHint::DirPath,
        "Directory of configuration files. Files ending in .hcl or .json are loaded in alphabetical order. May be repeated",
    ),
    ("config-file", ValueHint::AnyPath, "Configuration file. The extension selects HCL or JSON. May be repeated"),
];

impl Args for Files {
    fn augment_args(command: clap::Command) -> clap::Command {
        command.args(FILES.map(|(name, hint, help)| {
            Arg::new(name).long(name).value_name("PATH").value_hint(hint).help(help).action(ArgAction::Append)
        }))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Files::augment_args(command)
    }
}

impl FromArgMatches for Files {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Files, clap::Error> {
        let mut files = Vec::new();
        for (name, ..) in FILES {
            let positions = matches.indices_of(name).into_iter().flatten();
            files.extend(positions.zip(matches.get_many::<String>(name).into_iter().flatten()));
        }
        files.sort();
        Ok(Files(files.into_iter().map(|(_, file)| PathBuf::from(file)).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Files::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Parses `key:value`.
fn colon_pair(text: &str) -> Result<Pair, String> {
    let (key, value) = text.split_once(':').ok_or_else(|| format!("Missing \":\" value in argument: {text}"))?;
    Ok((key.to_owned(), value.to_owned()))
}

fn serialize_as_map<S: Serializer>(pairs: &[Pair], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(pairs.iter().map(|(key, value)| (key, value)))
}

impl Run for Flags {
    fn run(&self, _: &Context) -> Result<(), Exit> {
        if !self.args.is_empty() {
            return Err(Exit::error(format!("==> Unexpected extra arguments: [{}]", self.args.join(" "))));
        }
        let load = self.sources().map_err(|why| Exit::error(format!("==> {why}")))?;
        Exit::from_code(daemon::run(load, &FRONTENDS))
    }
}

/// Parses `-config-format`. Returns `None` if the flag is unset.
pub fn config_format(name: &str) -> Result<Option<Format>, String> {
    match name {
        "" => Ok(None),
        "hcl" => Ok(Some(Format::Hcl)),
        "json" => Ok(Some(Format::Json)),
        _ => Err("config: -config-format must be either 'hcl' or 'json'".to_string()),
    }
}

impl Flags {
    /// Returns the configuration sources specified on the command line.
    fn sources(&self) -> Result<Load, String> {
        let mut load = Load {
            dev: self.dev,
            config_format: config_format(&self.config_format)?,
            hcl: self.hcl.clone(),
            files: self.files.0.clone(),
            ..Load::default()
        };
        let Ok(Value::Object(flag_values)) = serde_json::to_value(self) else { return Ok(load) };
        for (key, value) in flag_values {
            let absent = value.is_null() || value == Value::Array(Vec::new()) || value == Value::Object(Map::new());
            if !absent {
                set_path(&mut load.flags, &key, value);
            }
        }
        for (name, old, key, new) in [
            ("join", &self.join, "retry_join", &self.retry_join),
            ("join-wan", &self.join_wan, "retry_join_wan", &self.retry_join_wan),
        ] {
            if !old.is_empty() {
                load.warnings.push(format!("The flag '-{name}' is deprecated. Use the '-retry-{name}' flag instead."));
                load.flags.insert(key.to_owned(), old.iter().chain(new).cloned().collect());
            }
        }
        Ok(load)
    }
}

/// Sets a dotted path.
fn set_path(tree: &mut Map<String, Value>, path: &str, value: Value) {
    match path.split_once('.') {
        Some((first, rest)) => {
            let inner = tree.entry(first).or_insert_with(|| Value::Object(Map::new()));
            if let Value::Object(inner) = inner {
                set_path(inner, rest, value);
            }
        }
        None => {
            tree.insert(path.to_owned(), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_config as config;

    fn load(args: &[&str]) -> Load {
        let args: Vec<_> = args.iter().map(Into::into).collect();
        let matches = crate::command::parse(COMMAND.clap("").no_binary_name(true), &args).expect("good flags");
        Flags::from_arg_matches(&matches).expect("typed").sources().expect("good sources")
    }

    #[test]
    fn typical_dev_and_server_flags_are_accepted() {
        let args = [
            "-dev",
            "-node=csagent",
            "-datacenter=csdc01",
            "-client=0.0.0.0",
            "-ui",
            "-log-level=info",
            "-disable-host-node-id",
        ];
        let config = config::load(&load(&args)).expect("valid").config;
        assert_eq!((config.node_name.as_str(), config.datacenter.as_str()), ("csagent", "csdc01"));
        assert_eq!(config.log.log_level, config::LogLevel::Info);
        assert_eq!(config.client_addrs, ["0.0.0.0"]);
        assert!(config.ui_config.enabled && config.disable_host_node_id && config.dev_mode);

        let args = [
            "-server",
            "-bootstrap-expect=1",
            "-data-dir=/nowhere/x",
            "-node",
            "n",
            "-bind=127.0.0.1",
            "-datacenter=Beijing-c",
        ];
        let config = config::load(&load(&args)).expect("valid").config;
        assert!(config.server && config.bootstrap);
        assert_eq!(config.datacenter, "beijing-c");
    }

    #[test]
    fn lists_maps_numbers_and_files_keep_their_order() {
        let args = [
            "-join=a",
            "-retry-join=b",
            "-node-meta=k:v:w",
            "-dns-port=53",
            "-config-dir=d",
            "-config-file=f",
            "-config-dir=e",
            "-hcl",
            "a = 1",
            "-recursor=1.1.1.1",
            "-recursor=8.8.8.8",
            "-dev",
        ];
        let load = load(&args);
        assert_eq!(load.files, [PathBuf::from("d"), PathBuf::from("f"), PathBuf::from("e")]);
        assert_eq!(load.flags["retry_join"], serde_json::json!(["a", "b"]));
        assert_eq!(load.flags["node_meta"], serde_json::json!({"k": "v:w"}));
        assert_eq!(load.flags["ports"], serde_json::json!({"dns": 53}));
        assert_eq!(load.flags["recursors"], serde_json::json!(["1.1.1.1", "8.8.8.8"]));
        assert_eq!(load.hcl, ["a = 1"]);
        assert_eq!(load.warnings, ["The flag '-join' is deprecated. Use the '-retry-join' flag instead."]);
    }

    #[test]
    fn every_flag_sets_a_key_of_the_configuration() {
        let command = COMMAND.clap("");
        let names = command.get_arguments().filter_map(|flag| flag.get_long());
        let keyless = ["config-dir", "config-file", "config-format", "dev", "hcl", "join", "join-wan"];
        let mut count = 0;
        for name in names.filter(|name| !keyless.contains(name)) {
            let value = |value: &str| {
                let args = [format!("-{name}={value}").into()];
                let matches = crate::command::parse(COMMAND.clap("").no_binary_name(true), &args).ok()?;
                Flags::from_arg_matches(&matches).expect("typed").sources().ok()
            };
            let load = ["a:b", "1", "1s"].into_iter().find_map(value).expect("one of them fits");
            let (first, rest) = load.flags.iter().next().unwrap_or_else(|| panic!("-{name} sets nothing"));
            let inner = rest.as_object().filter(|_| name != "node-meta").and_then(|inner| inner.keys().next());
            let key = inner.map_or(first.clone(), |inner| format!("{first}.{inner}"));
            assert!(config::is_key(&key), "-{name} sets the unknown key {key}");
            count += 1;
        }
        assert_eq!(count, 60);
    }
}
