//! `-gateway`: builds a gateway's service registration from flags (`spec/mesh.md` 12).

use super::flag_value;
use super::from_flags::split;
use crate::names::one_of;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, TcpListener};
use tribune_codec::go_quote;
use tribune_config::sockaddr;
use tribune_types::federation::WAN_FEDERATION;
use tribune_types::service::*;
use tribune_types::{GoDuration, NodeService};

/// Kinds of gateways by their short names.
const KINDS: [(&str, &str); 4] =
    [("api", API_GATEWAY), ("ingress", INGRESS_GATEWAY), ("mesh", MESH_GATEWAY), ("terminating", TERMINATING_GATEWAY)];

/// Default port of a gateway.
const PORT: i64 = 8443;

/// Gateway flags.
#[derive(clap::Args)]
pub struct Gateway {
    /// Run a gateway of this kind. Without -proxy-id and -register, uses the one registered with
    /// the local agent.
    #[arg(long, add = one_of(&["api", "ingress", "mesh", "terminating"]))]
    gateway: Option<String>,
    /// LAN address to advertise, as host:port. Requires -gateway and -register.
    #[arg(long)]
    address: Option<String>,
    /// WAN address to advertise, as host:port. Requires -gateway and -register.
    #[arg(long)]
    wan_address: Option<String>,
    /// Expose this datacenter's servers for WAN federation. Requires -gateway=mesh and -register.
    #[arg(long)]
    expose_servers: bool,
    /// Bind address, as name=host:port, overriding the default. Requires -gateway and -register.
    /// May be repeated.
    #[arg(long, value_parser = parse_bind_address)]
    bind_address: Vec<(String, ServiceAddress)>,
    /// Deregister the gateway after its check has been critical for this long. Requires -gateway
    /// and -register.
    #[arg(long, default_value = "6h")]
    pub deregister_after_critical: GoDuration,
}

/// Parses `name=host:port`.
fn parse_bind_address(text: &str) -> Result<(String, ServiceAddress), String> {
    let (name, addr) =
        text.split_once('=').ok_or_else(|| format!("should be name=address:port in {}", go_quote(text)))?;
    Ok((name.to_owned(), address(addr)?))
}

/// Parses `host:port`, `host` or `:port`, expanding address templates.
fn address(text: &str) -> Result<ServiceAddress, String> {
    let expanded = match text.contains("{{") {
        true => sockaddr::expand(text, &sockaddr::all()?)?,
        false => text.to_owned(),
    };
    let text = expanded.trim();
    let is_host = text.parse::<IpAddr>().is_ok() || !text.contains(':');
    let (host, port) = if is_host { (text, PORT) } else { split(text)? };
    Ok(ServiceAddress { address: host.to_owned(), port })
}

/// Returns whether this machine can bind the address.
fn is_bindable(addr: &ServiceAddress) -> bool {
    addr.address.parse::<IpAddr>().is_ok_and(|ip| TcpListener::bind((ip, 0)).is_ok())
}

impl Gateway {
    /// Returns the service kind selected by `-gateway`.
    ///
    /// # Errors
    /// Returns an error if the kind is unknown or `-expose-servers` is used incorrectly.
    pub fn kind(&self, register: bool) -> Result<Option<&'static str>, String> {
        let kind = match flag_value(&self.gateway) {
            None => None,
            Some(requested) => {
                let entry = KINDS.iter().find(|(name, _)| *name == requested);
                Some(entry.ok_or("Gateway must be one of: api, terminating, mesh, or ingress")?.1)
            }
        };
        if self.expose_servers && kind != Some(MESH_GATEWAY) {
            return Err("'-expose-servers' can only be used for mesh gateways".into());
        }
        if self.expose_servers && !register {
            return Err("'-expose-servers' requires '-register'".into());
        }
        Ok(kind)
    }

    /// Builds the gateway's registration.
    ///
    /// # Errors
    /// Returns an error if an address is invalid or cannot be bound.
    pub fn registration(&self, kind: &str, id: &str, name: &str) -> Result<NodeService, String> {
        let addr = |flag: &Option<String>| flag_value(flag).map(address).transpose();
        let (lan, wan) = (addr(&self.address)?, addr(&self.wan_address)?);
        let has_host = |addr: &&ServiceAddress| !addr.address.is_empty();
        let (lan_with_host, wan_with_host) = (lan.as_ref().filter(has_host), wan.as_ref().filter(has_host));
        let mut settings = BTreeMap::new();
        if !self.bind_address.is_empty() {
            let to_json = |addr: &ServiceAddress| json!({ "address": addr.address, "port": addr.port });
            let all: BTreeMap<_, _> = self.bind_address.iter().map(|(name, addr)| (name, to_json(addr))).collect();
            settings.insert("envoy_gateway_no_default_bind".to_owned(), Value::Bool(true));
            settings.insert("envoy_gateway_bind_addresses".to_owned(), json!(all));
        } else if let Some(unbindable) = lan_with_host.filter(|addr| !is_bindable(addr)) {
            return Err(format!(
                "The LAN address {} will not be bindable. Either set a bindable address or override the bind addresses with \
                 -bind-address",
                go_quote(&unbindable.address)
            ));
        } else if lan_with_host.is_some() && wan_with_host.is_some_and(is_bindable) {
            settings.insert("envoy_gateway_no_default_bind".to_owned(), Value::Bool(true));
            settings.insert("envoy_gateway_bind_tagged_addresses".to_owned(), Value::Bool(true));
        }
        let tagged = [("lan", lan_with_host), ("wan", wan_with_host)];
        let tagged: BTreeMap<String, ServiceAddress> =
            tagged.into_iter().filter_map(|(tag, addr)| Some((tag.to_owned(), addr?.clone()))).collect();
        let mut meta = BTreeMap::from([(tribune_proxycfg::OWN_PROCESS.to_owned(), "true".to_owned())]);
        if self.expose_servers {
            meta.insert(WAN_FEDERATION.to_owned(), "1".to_owned());
        }
        let lan = lan.unwrap_or_else(|| ServiceAddress { address: String::new(), port: PORT });
        Ok(NodeService {
            kind: kind.to_owned(),
            id: id.to_owned(),
            service: name.to_owned(),
            address: lan.address,
            port: lan.port,
            tagged_addresses: Some(tagged),
            meta: Some(meta),
            proxy: ConnectProxyConfig { config: Some(settings), ..ConnectProxyConfig::default() }.into(),
            ..NodeService::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(address: &str, wan: &str, bind: &[&str]) -> Gateway {
        Gateway {
            gateway: Some("mesh".into()),
            address: Some(address.into()),
            wan_address: Some(wan.into()),
            expose_servers: false,
            bind_address: bind.iter().map(|text| parse_bind_address(text).expect("an address")).collect(),
            deregister_after_critical: GoDuration::ZERO,
        }
    }

    #[test]
    fn only_a_mesh_gateway_that_is_registered_exposes_servers() {
        let exposing = |kind: Option<&str>, register| {
            let gateway = kind.map(str::to_owned);
            let flags = Gateway { gateway, expose_servers: true, ..flags("127.0.0.1:1", "", &[]) };
            let kind = flags.kind(register)?.expect("a gateway");
            let meta = flags.registration(kind, "id", "gate")?.meta.expect("metadata");
            Ok::<_, String>(meta[WAN_FEDERATION].clone())
        };
        let only_mesh = Err("'-expose-servers' can only be used for mesh gateways".to_owned());
        assert_eq!(exposing(Some("ingress"), true), only_mesh);
        assert_eq!(exposing(None, true), only_mesh);
        assert_eq!(exposing(Some("mesh"), false), Err("'-expose-servers' requires '-register'".to_owned()));
        assert_eq!(exposing(Some("mesh"), true), Ok("1".to_owned()));
    }

    #[test]
    fn gateway_binds_only_bindable_addresses() {
        let settings = |flags: Gateway| {
            let registration = flags.registration(MESH_GATEWAY, "id", "gate")?;
            let settings = registration.proxy.config.as_ref().expect("settings");
            Ok::<_, String>((
                registration.address,
                registration.port,
                settings.keys().cloned().collect::<Vec<_>>().join(" "),
            ))
        };
        let tagged = "envoy_gateway_bind_tagged_addresses envoy_gateway_no_default_bind";
        let explicit = "envoy_gateway_bind_addresses envoy_gateway_no_default_bind";
        let expected = |address: &str, port, keys: &str| Ok((address.to_owned(), port, keys.to_owned()));
        assert_eq!(settings(flags("127.0.0.1:1", "", &[])), expected("127.0.0.1", 1, ""));
        assert_eq!(settings(flags("127.0.0.1", "127.0.0.2:2", &[])), expected("127.0.0.1", PORT, tagged));
        assert_eq!(settings(flags("127.0.0.1:1", "192.0.2.1:2", &[])), expected("127.0.0.1", 1, ""));
        assert_eq!(settings(flags("192.0.2.1:1", "", &["a=127.0.0.1:3"])), expected("192.0.2.1", 1, explicit));
        assert_eq!(settings(flags("", "", &[])), expected("", PORT, ""));
        let error = settings(flags("192.0.2.1:1", "", &[])).expect_err("it is not here");
        assert!(error.starts_with("The LAN address \"192.0.2.1\" will not be bindable."), "{error}");
        assert!(parse_bind_address("127.0.0.1:3").is_err());
    }
}
