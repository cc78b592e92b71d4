//! `services register` (`spec/cli.md` 24).

use crate::connect::connect;
use crate::flags::{Api, Pair, map, pair};
use crate::names::NameSource;
use crate::{Command, Context, Exit, OrExit, Run};
use clap::ValueHint;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use tribune_client::{Body, Params};
use tribune_config::ServiceDefinition;
use tribune_types::service::ServiceAddress;
use tribune_types::{GoDuration, NodeService};

/// The `services register` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["services", "register"],
    "Register services with the local agent",
    "Usage: {program} services register [options] [FILE...]

  Registers the services defined in agent configuration files, or one service
  described by flags. The agent persists the registrations across restarts, so
  the files are not needed afterwards.

      $ {program} services register -name=web -port=8080
      $ {program} services register web.hcl db.json",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    /// Address of the service, without port.
    #[arg(long)]
    address: String,
    /// ID of the service; its name by default.
    #[arg(long)]
    id: String,
    /// Kind of the service.
    #[arg(long)]
    kind: String,
    /// Metadata of the service, as key=value. May be repeated.
    #[arg(long, value_parser = pair, value_name = "KEY=VALUE")]
    meta: Vec<Pair>,
    /// Name of the service.
    #[arg(long, add = NameSource::Services.completer())]
    name: String,
    /// Port of the service.
    #[arg(long)]
    port: i64,
    /// Path of the service's unix socket.
    #[arg(long)]
    socket: String,
    /// Tag of the service. May be repeated.
    #[arg(long)]
    tag: Vec<String>,
    /// Tagged address, as name=host:port. May be repeated.
    #[arg(long, value_parser = pair, value_name = "NAME=HOST:PORT")]
    tagged_address: Vec<Pair>,
    #[arg(value_hint = ValueHint::AnyPath)]
    args: Vec<String>,
    #[command(flatten)]
    api: Api,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let named = !self.name.is_empty();
        if self.args.is_empty() && !named {
            return Err(Exit::error("Service registration requires at least one argument or flags."));
        }
        if !self.args.is_empty() && named {
            return Err(Exit::error("Service registration requires arguments or -id, not both."));
        }
        let services = if named { vec![from_flags(self)?] } else { super::from_files(&self.args, "-name")? };
        let client = connect(cx, &self.api)?;
        for definition in services {
            let name = &definition.service.service;
            if let Err(reason) = reject_port(&definition.service.address) {
                return Err(Exit::error(format!(
                    "Invalid Service address for service '{name}'. Use port field instead: {reason}"
                )));
            }
            let body = Body::json(&request(&definition));
            cx.block_on(client.put("/v1/agent/service/register", Params::new(), Some(body)))
                .or_exit(&format!("Error registering service {name:?}"))?;
            cx.output(format!("Registered service: {name}"));
        }
        Ok(())
    }
}

fn from_flags(flags: &Flags) -> Result<ServiceDefinition, Exit> {
    let address = flags.address.clone();
    reject_port(&address).or_exit("Invalid Service address when using CLI flags. Use -port flag instead")?;
    let mut tagged = BTreeMap::new();
    for (name, target) in map(&flags.tagged_address) {
        tagged.insert(name, parse_target(&target).or_exit("Invalid Tagged address")?);
    }
    let meta = map(&flags.meta);
    let service = NodeService {
        kind: flags.kind.clone(),
        id: flags.id.clone(),
        service: flags.name.clone(),
        tags: Some(flags.tag.clone()),
        address,
        port: flags.port,
        socket_path: flags.socket.clone(),
        meta: (!meta.is_empty()).then_some(meta),
        tagged_addresses: (!tagged.is_empty()).then_some(tagged),
        ..NodeService::default()
    };
    Ok(ServiceDefinition { service, ..ServiceDefinition::default() })
}

/// Rejects an address that includes a port.
fn reject_port(address: &str) -> Result<(), String> {
    if address.is_empty() || address.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    if address.matches(':').count() > 1 && !address.starts_with('[') {
        return Err(format!("malformed IP address: {address}"));
    }
    match address.rsplit_once(':') {
        Some(_) => Err("address should not contain port".into()),
        None => Ok(()),
    }
}

fn parse_target(text: &str) -> Result<ServiceAddress, String> {
    let missing = || format!("address {text}: missing port in address");
    let (host, port) = text.rsplit_once(':').ok_or_else(missing)?;
    let port = port.parse().map_err(|_| format!("strconv.Atoi: parsing {port:?}: invalid syntax"))?;
    Ok(ServiceAddress { address: host.trim_matches(['[', ']']).to_string(), port })
}

/// Check fields that are sent as duration strings.
const DURATIONS: [&str; 4] = ["Interval", "Timeout", "TTL", "DeregisterCriticalServiceAfter"];

/// Builds the registration request body, omitting empty fields.
fn request(definition: &ServiceDefinition) -> Value {
    let mut service = object(json!(definition.service));
    if let Some(name) = service.shift_remove("Service") {
        service.insert("Name".into(), name);
    }
    for internal in ["CreateIndex", "ModifyIndex", "PeerName", "LocallyRegisteredAsSidecar"] {
        service.shift_remove(internal);
    }
    let checks = definition.checks.iter().map(|check| {
        let mut check = object(json!(check));
        for name in DURATIONS {
            if let Some(nanos) = check.get(name).and_then(Value::as_i64).filter(|nanos| *nanos != 0) {
                check.insert(name.into(), json!(GoDuration(nanos).to_string()));
            }
        }
        Value::Object(check)
    });
    let checks: Vec<Value> = checks.collect();
    if !checks.is_empty() {
        service.insert("Checks".into(), Value::Array(checks));
    }
    let mut body = Value::Object(service);
    prune(&mut body);
    body
}

fn object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(map) => map,
        _ => unreachable!("definitions are structs"),
    }
}

/// Removes null, empty, false and zero values, which are the agent's defaults. Opaque maps and
/// weights are left intact because zero is significant there. An empty `SidecarService` is
/// preserved because it requests a default sidecar.
fn prune(value: &mut Value) {
    let Value::Object(map) = value else { return };
    map.retain(|name, value| {
        if !matches!(name.as_str(), "Config" | "Weights" | "Meta" | "Header") {
            match value {
                Value::Object(_) => prune(value),
                Value::Array(items) => items.iter_mut().for_each(prune),
                _ => {}
            }
        }
        match value {
            Value::Null => false,
            Value::Bool(set) => *set,
            Value::Number(number) => number.as_f64() != Some(0.0),
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(fields) => !fields.is_empty() || name == "SidecarService",
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_types::CheckType;

    #[test]
    fn request_omits_unset_fields() {
        let service = NodeService { service: "redis01".into(), port: 6379, ..NodeService::default() };
        let check = CheckType { tcp: "127.0.0.1:1".into(), interval: GoDuration::secs(10), ..CheckType::default() };
        let definition = ServiceDefinition { service, checks: vec![check], ..ServiceDefinition::default() };
        let expected = json!({"Name": "redis01", "Port": 6379, "Checks": [{"TCP": "127.0.0.1:1", "Interval": "10s"}]});
        assert_eq!(request(&definition), expected);
    }

    #[test]
    fn empty_sidecar_service_is_preserved() {
        let mut service = NodeService { service: "web".into(), ..NodeService::default() };
        service.connect.sidecar_service = Some(Box::new(json!({ "Proxy": { "Upstreams": [] } })));
        let body = request(&ServiceDefinition { service, ..ServiceDefinition::default() });
        assert_eq!(body, json!({ "Name": "web", "Connect": { "SidecarService": {} } }));
    }

    #[test]
    fn an_address_has_no_port() {
        assert_eq!(reject_port("10.0.0.1:80"), Err("address should not contain port".into()));
        assert_eq!(reject_port("a:b:c"), Err("malformed IP address: a:b:c".into()));
        for fine in ["", "10.0.0.1", "::1", "redis.example"] {
            assert_eq!(reject_port(fine), Ok(()), "{fine}");
        }
    }
}
