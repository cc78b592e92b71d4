//! Queries the agent for the proxy's registration and the xDS port.

use serde_json::{Map, Value};
use tribune_client::{Client, Params, Path};
use tribune_types::service::CONNECT_PROXY;

/// The proxy registration that Envoy is started for.
pub struct Proxy {
    /// Service ID of the proxy.
    pub id: String,
    /// The destination service, or the gateway's own name.
    pub service: String,
    /// The proxy's datacenter.
    pub datacenter: String,
    /// The proxy's node, if it is not the agent's.
    pub node: Option<String>,
    /// Opaque proxy config: `proxy-defaults` merged with the registration's.
    pub config: Map<String, Value>,
}

impl Proxy {
    /// Looks a proxy up at the agent, or in the catalog when it is on another node.
    ///
    /// # Errors
    /// Returns an error if the service is not registered or is not a proxy or gateway.
    pub async fn find(client: &Client, id: &str, node: Option<&str>, with_defaults: bool) -> Result<Proxy, String> {
        let failed = |error: &dyn std::fmt::Display| format!("failed fetch proxy config from local agent: {error}");
        let row: Value = match node {
            None => {
                let path = Path::from("/v1/agent/service").part(id);
                client.get(path, Params::new()).await.map_err(|error| failed(&error))?
            }
            Some(node) => {
                let path = Path::from("/v1/catalog/node-services").part(node);
                let found: Value = client.get(path, Params::new()).await.map_err(|error| failed(&error))?;
                let rows = found["Services"].as_array().cloned().unwrap_or_default();
                let row = rows.into_iter().find(|row| row["ID"] == id);
                row.ok_or_else(|| failed(&format!("unknown service ID: {id}")))?
            }
        };
        let kind = row["Kind"].as_str().unwrap_or_default();
        if kind != CONNECT_PROXY && !kind.ends_with("-gateway") {
            return Err("service is not a Connect proxy or gateway".to_owned());
        }
        let mut config = Map::new();
        if with_defaults {
            // Without permission to read proxy-defaults, only the registration's config is used.
            let defaults: Value =
                client.get("/v1/config/proxy-defaults/global", Params::new()).await.unwrap_or_default();
            config.extend(defaults["Config"].as_object().cloned().unwrap_or_default());
        }
        config.extend(row["Proxy"]["Config"].as_object().cloned().unwrap_or_default());
        let service = row["Proxy"]["DestinationServiceName"].as_str().filter(|name| !name.is_empty());
        Ok(Proxy {
            id: id.to_owned(),
            service: service.or(row["Service"].as_str()).unwrap_or_default().to_owned(),
            datacenter: row["Datacenter"].as_str().unwrap_or_default().to_owned(),
            node: node.map(str::to_owned),
            config,
        })
    }
}

/// The agent's xDS settings. All fields are empty if the token cannot read the agent.
pub struct XdsInfo {
    /// The preferred address, as `[https://]:port`.
    pub address: Option<String>,
    /// The TLS port, as `:port`.
    pub tls: Option<String>,
    /// Whether the TLS port requires a client certificate (mTLS).
    pub requires_client_cert: bool,
    /// Supported Envoy versions.
    pub versions: Vec<String>,
    /// Whether ACLs are enabled.
    pub needs_token: bool,
}

/// Reads the xDS settings from `/v1/agent/self`.
pub async fn xds_info(client: &Client) -> XdsInfo {
    let agent_self: Value = client.get("/v1/agent/self", Params::new()).await.unwrap_or_default();
    let port = |name: &str| agent_self["xDS"]["Ports"][name].as_i64().filter(|port| *port > 0);
    let tls = port("TLS").map(|port| format!(":{port}"));
    let versions = agent_self["xDS"]["SupportedProxies"]["envoy"].as_array().into_iter().flatten();
    XdsInfo {
        address: tls
            .as_ref()
            .map(|tls| format!("https://{tls}"))
            .or_else(|| port("Plaintext").map(|port| format!(":{port}"))),
        tls,
        requires_client_cert: agent_self["DebugConfig"]["TLS"]["GRPC"]["VerifyIncoming"] == true,
        versions: versions.filter_map(|version| version.as_str().map(str::to_owned)).collect(),
        needs_token: agent_self["DebugConfig"]["ACLsEnabled"] == true,
    }
}
