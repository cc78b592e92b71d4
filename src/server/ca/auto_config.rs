//! `AutoConfig.InitialConfiguration`: an agent authenticates with a JWT and receives its initial
//! configuration, ACL token and certificate (`spec/acl-and-tls.md` 17).

use super::auto_encrypt::issue_bundle;
use crate::{Endpoint, ServedBy, Server};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use tribune_auth::{MAX_CREDENTIAL, interpolate, jwt};
use tribune_codec::go_quote;
use tribune_messages::acl::AclTokenSetRequest;
use tribune_messages::ca::CaSignRequest;
use tribune_rpc::auto_config::{AclTokens, AutoConfigRequest, AutoConfigResponse, Config, Protobuf};
use tribune_rpc::method::{AclTokenSet, AutoConfigInitialConfiguration};
use tribune_tls::x509::Csr;
use tribune_types::acl::{AclToken, NodeIdentity, SERVER_MANAGEMENT};
use tribune_types::spiffe::{SpiffeId, Subject};
use tribune_types::{Error, Result};

/// Authorization rules for auto-config requests, and the configuration that agents receive.
pub struct AutoConfig {
    validator: jwt::Validator,
    /// Claim assertions, all of which must hold.
    assertions: Vec<String>,
    /// The configuration shared by all agents.
    common: Config,
}

/// Returns the variables available to claim assertions.
fn variables(node: &str, segment: &str, partition: &str) -> BTreeMap<String, String> {
    let partition = if partition.is_empty() { "default" } else { partition };
    let pairs = [("node", node), ("segment", segment), ("partition", partition)];
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

impl AutoConfig {
    /// Creates the auto-config handler from JWT settings and claim assertions.
    ///
    /// # Errors
    /// Returns an error if the JWT settings or an assertion are invalid.
    pub fn new(tokens: jwt::JwtConfig, assertions: Vec<String>, common: Config) -> Result<AutoConfig> {
        let validator = jwt::Validator::from_config(tokens).map_err(|reason| {
            Error::new(format!("auto_config.authorization.static has invalid configuration: {reason}"))
        })?;
        let (empty_identity, example) = (validator.empty_identity(), variables("node", "", ""));
        for assertion in &assertions {
            let invalid = |reason: &dyn std::error::Error| {
                let quoted = go_quote(assertion);
                Error::new(format!("auto_config.authorization.static.claim_assertion {quoted} is invalid: {reason}"))
            };
            let filled = interpolate(assertion, &example).map_err(|error| invalid(&error))?;
            empty_identity.fields.matches(&filled).map_err(|error| invalid(&error))?;
        }
        Ok(AutoConfig { validator, assertions, common })
    }

    /// Validates the agent's JWT and checks its claims against the assertions.
    async fn authorize(&self, request: &AutoConfigRequest) -> Result<()> {
        let denied = Error::denied;
        if request.jwt.len() > MAX_CREDENTIAL {
            return Err(denied("Failed JWT authorization: the token is too long"));
        }
        let identity = self.validator.validate(&request.jwt).await;
        let identity = identity.map_err(|reason| denied(&format!("Failed JWT authorization: {reason}")))?;
        let variables = variables(&request.node, &request.segment, &request.partition);
        for assertion in &self.assertions {
            let filled = interpolate(assertion, &variables);
            if !filled.is_ok_and(|filled| identity.fields.matches(&filled) == Ok(true)) {
                return Err(denied("Failed JWT claim assertion"));
            }
        }
        Ok(())
    }
}

/// Rejects names that could inject syntax into a claim assertion.
fn check_names(request: &AutoConfigRequest) -> Result<()> {
    let bad = |text: &str| text.contains(|c: char| c.is_whitespace() || c.is_control() || "'\"`\\".contains(c));
    let fields = [("node", &request.node), ("segment", &request.segment), ("partition", &request.partition)];
    match fields.into_iter().find(|(_, value)| bad(value)) {
        Some((name, value)) => Err(Error::new(format!("Invalid request field. {name} = `{value}`"))),
        None if request.node.is_empty() => Err(Error::new("Invalid request field. node = ``")),
        None => Ok(()),
    }
}

/// Rejects a CSR for any identity other than the requesting agent.
fn check_csr(request: &AutoConfigRequest) -> Result<()> {
    let csr = Csr::from_pem(&request.csr).map_err(|reason| Error::new(format!("Failed to parse CSR: {reason}")))?;
    let uris = csr.names().uris();
    let [id] = uris[..] else {
        return Err(Error::new(format!("CSR SAN contains an invalid number of URIs: {}", uris.len())));
    };
    let Subject::Agent(node) = SpiffeId::parse(id)?.subject else {
        return Err(Error::new("SPIFFE ID is not an Agent ID"));
    };
    if node != request.node {
        return Err(Error::new(format!(
            "Spiffe ID agent name ({node}) of the certificate signing request is not for the correct node ({})",
            request.node
        )));
    }
    Ok(())
}

/// Returns the server management token, or an empty string if ACLs are disabled.
fn server_management_secret(server: &Server) -> String {
    let entry = server.store().snapshot().system_metadata(SERVER_MANAGEMENT);
    entry.filter(|_| server.acl().enabled).map(|entry| entry.value.clone()).unwrap_or_default()
}

/// Creates a local token with the agent's node identity.
async fn token(server: &Server, node: &str) -> Result<String> {
    let datacenter = server.config().datacenter.clone();
    let acl_token = AclToken {
        description: format!("Auto Config Token for Node {}", go_quote(node)),
        local: true,
        node_identities: vec![NodeIdentity { node_name: node.to_owned(), datacenter: datacenter.clone() }],
        ..AclToken::default()
    };
    let request = AclTokenSetRequest { datacenter, acl_token, create: true, token: server_management_secret(server) };
    Ok(server.call_anywhere::<AclTokenSet>(request).await?.secret_id)
}

/// Returns the LAN gossip addresses of the live servers.
fn join_addresses(server: &Server) -> Vec<String> {
    let Some(pool) = &server.gossip().lan else { return Vec::new() };
    let members = pool.members();
    let servers = members.iter().filter(|member| member.is_alive() && member.tag("role") == "consul");
    servers.map(|member| member.socket().to_string()).collect()
}

impl Endpoint for AutoConfigInitialConfiguration {
    const SERVED_BY: ServedBy = ServedBy::Here;

    fn serve(server: &Server, args: Protobuf) -> BoxFuture<'_, Result<Protobuf>> {
        Box::pin(async move {
            let settings = server.config().auto_config.clone();
            let settings = settings.ok_or_else(|| Error::new("Auto Config is disabled"))?;
            let request: AutoConfigRequest = args.decode().map_err(Error::new)?;
            let local_datacenter = &server.config().datacenter;
            if !request.datacenter.is_empty() && request.datacenter != *local_datacenter {
                let text = "invalid datacenter {} - agent auto configuration cannot target a remote datacenter";
                return Err(Error::new(text.replace("{}", &go_quote(&request.datacenter))));
            }
            check_names(&request)?;
            settings.authorize(&request).await?;
            if !request.csr.is_empty() {
                check_csr(&request)?;
            }
            tracing::info!(target: "agent.server.auto_config", node = %request.node, "issuing auto-config response");
            respond(server, &settings, request).await.map(|response| Protobuf::from_message(&response))
        })
    }
}

async fn respond(server: &Server, settings: &AutoConfig, request: AutoConfigRequest) -> Result<AutoConfigResponse> {
    let mut config = settings.common.clone();
    if let Some(acl) = config.acl.as_mut().filter(|acl| acl.enabled) {
        acl.tokens = Some(AclTokens { agent: token(server, &request.node).await?, ..AclTokens::default() });
    }
    if let Some(gossip) = &mut config.gossip {
        gossip.retry_join_lan = join_addresses(server);
        let key = server.gossip().lan.as_ref().and_then(|pool| pool.keys().into_iter().next());
        match (&mut gossip.encryption, key) {
            (Some(encryption), Some(key)) => encryption.key = STANDARD.encode(key),
            (encryption, _) => *encryption = None,
        }
    }
    config.node_name = request.node;
    config.segment_name = request.segment;
    let mut response = AutoConfigResponse { config: Some(config), ..AutoConfigResponse::default() };
    if !request.csr.is_empty() {
        let datacenter = server.config().datacenter.clone();
        let sign = CaSignRequest { datacenter, csr: request.csr, token: server_management_secret(server) };
        let bundle = issue_bundle(server, sign).await?;
        response.ca_roots = Some((&bundle.roots).into());
        response.certificate = Some((&bundle.cert).into());
        response.extra_ca_certificates = bundle.manual_roots;
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claim_assertions_are_validated_at_startup() {
        let tokens = || jwt::JwtConfig {
            jwks_url: "http://127.0.0.1:1/keys".into(),
            claim_mappings: BTreeMap::from([("node".to_owned(), "node".to_owned())]),
            ..jwt::JwtConfig::default()
        };
        let with = |assertion: &str| AutoConfig::new(tokens(), vec![assertion.to_owned()], Config::default());
        assert!(with("value.node == \"${node}\" and \"${partition}\" == \"${segment}\"").is_err());
        assert!(with("value.node == \"${node}\"").is_ok());
        for bad in ["value.other == \"${node}\" (", "value.node == \"${place}\"", "nope == 1"] {
            let error = with(bad).err().expect("rejected").message;
            assert!(error.starts_with("auto_config.authorization.static.claim_assertion "), "{error}");
        }
        let error = AutoConfig::new(jwt::JwtConfig::default(), Vec::new(), Config::default()).err().expect("rejected");
        assert!(error.message.starts_with("auto_config.authorization.static has invalid configuration: "), "{error}");
    }

    #[test]
    fn names_that_could_inject_syntax_are_rejected() {
        let node = |node: &str| check_names(&AutoConfigRequest { node: node.into(), ..AutoConfigRequest::default() });
        assert!(node("web-1").is_ok());
        for bad in ["", "a b", "a\" or \"a\" == \"a", "a'b", "a`b", "a\\", "a\nb"] {
            let error = node(bad).expect_err(bad).message;
            assert_eq!(error, format!("Invalid request field. node = `{bad}`"));
        }
    }
}
