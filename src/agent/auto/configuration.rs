//! The configuration that `auto_config` distributes. Servers derive it from their own, and clients
//! load it as an additional configuration source.

use serde_json::{Map, Value, json};
use tribune_config::RuntimeConfig;
use tribune_rpc::auto_config::{Acl, Config, Gossip, GossipEncryption, Tls};
use tribune_tls::settings::MinVersion;

/// Returns the part of the configuration that is the same for all clients.
pub(crate) fn common_client_config(config: &RuntimeConfig) -> Config {
    let (acl, tls) = (&config.acl, &config.tls.internal_rpc);
    let primary = match config.primary_datacenter.as_str() {
        "" => &config.datacenter,
        primary => primary,
    };
    let encryption = GossipEncryption {
        key: String::new(),
        verify_incoming: config.encrypt_verify_incoming,
        verify_outgoing: config.encrypt_verify_outgoing,
    };
    Config {
        datacenter: config.datacenter.clone(),
        primary_datacenter: primary.to_owned(),
        acl: Some(Acl {
            enabled: acl.enabled,
            policy_ttl: acl.policy_ttl.to_string(),
            role_ttl: acl.role_ttl.to_string(),
            token_ttl: acl.token_ttl.to_string(),
            down_policy: acl.down_policy.name().to_owned(),
            default_policy: acl.default_policy.name().to_owned(),
            enable_key_list_policy: acl.enable_key_list_policy,
            tokens: None,
            enable_token_persistence: acl.enable_token_persistence,
        }),
        gossip: Some(Gossip { encryption: Some(encryption), retry_join_lan: Vec::new() }),
        tls: Some(Tls {
            verify_outgoing: tls.verify_outgoing,
            verify_server_hostname: tls.verify_server_hostname,
            cipher_suites: tls.tls_cipher_suites.join(","),
            // Consul releases spell TLS versions differently, but all read an empty string as TLS
            // 1.2.
            min_version: match tls.tls_min_version {
                MinVersion::Tls12 => String::new(),
                MinVersion::Tls13 => tls.tls_min_version.name().to_owned(),
            },
        }),
        ..Config::default()
    }
}

/// Maps the TLS version names that older servers send to the current ones.
const OLD_VERSIONS: [(&str, &str); 4] =
    [("tls10", "TLSv1_0"), ("tls11", "TLSv1_1"), ("tls12", "TLSv1_2"), ("tls13", "TLSv1_3")];

/// Recursively removes empty strings, arrays and objects.
fn prune_empty(value: Value) -> Option<Value> {
    match value {
        Value::String(text) if text.is_empty() => None,
        Value::Array(items) if items.is_empty() => None,
        Value::Object(fields) => {
            let fields: Map<String, Value> =
                fields.into_iter().filter_map(|(key, value)| Some((key, prune_empty(value)?))).collect();
            (!fields.is_empty()).then_some(Value::Object(fields))
        }
        other => Some(other),
    }
}

/// Renders the configuration as a JSON source. The agent's own files take precedence over it.
pub(super) fn to_config_source(config: Option<&Config>) -> String {
    let Some(config) = config else { return "{}".to_owned() };
    let mut document = json!({
        "datacenter": config.datacenter,
        "primary_datacenter": config.primary_datacenter,
        "node_name": config.node_name,
    });
    if let Some(acl) = &config.acl {
        let tokens = acl.tokens.clone().unwrap_or_default();
        document["acl"] = json!({
            "enabled": acl.enabled,
            "policy_ttl": acl.policy_ttl,
            "role_ttl": acl.role_ttl,
            "token_ttl": acl.token_ttl,
            "down_policy": acl.down_policy,
            "default_policy": acl.default_policy,
            "enable_key_list_policy": acl.enable_key_list_policy,
            "enable_token_persistence": acl.enable_token_persistence,
            "tokens": { "default": tokens.default, "agent": tokens.agent },
        });
    }
    if let Some(gossip) = &config.gossip {
        document["retry_join"] = json!(gossip.retry_join_lan);
        if let Some(encryption) = &gossip.encryption {
            document["encrypt"] = json!(encryption.key);
            document["encrypt_verify_incoming"] = json!(encryption.verify_incoming);
            document["encrypt_verify_outgoing"] = json!(encryption.verify_outgoing);
        }
    }
    if let Some(tls) = &config.tls {
        let modern = OLD_VERSIONS.iter().find(|(old, _)| *old == tls.min_version);
        document["tls"] = json!({ "internal_rpc": {
            "verify_outgoing": tls.verify_outgoing,
            "verify_server_hostname": tls.verify_server_hostname,
            "tls_cipher_suites": tls.cipher_suites,
            "tls_min_version": modern.map_or(tls.min_version.as_str(), |(_, modern)| modern),
        }});
    }
    prune_empty(document).unwrap_or_else(|| json!({})).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_config::{Load, load};
    use tribune_rpc::auto_config::{AclTokens, AutoConfigResponse};

    fn loaded(fragment: String, local_hcl: &str) -> RuntimeConfig {
        let load_with = Load { auto_config: Some(fragment), hcl: vec![local_hcl.to_owned()], ..Load::default() };
        load(&load_with).expect("a good configuration").config
    }

    #[test]
    fn server_config_reaches_client_but_local_files_take_precedence() {
        let mut server = loaded("{}".into(), "data_dir = \"/tmp/x\" acl { enabled = true default_policy = \"deny\" }");
        server.tls.internal_rpc.verify_server_hostname = true;
        server.tls.internal_rpc.verify_outgoing = true;
        let mut config = common_client_config(&server);
        config.node_name = "web-1".into();
        let key = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
        let encryption = Some(GossipEncryption { key: key.into(), verify_incoming: true, verify_outgoing: false });
        config.gossip = Some(Gossip { encryption, retry_join_lan: vec!["10.0.0.1:8301".into()] });
        if let Some(acl) = &mut config.acl {
            acl.tokens = Some(AclTokens { agent: "a-token".into(), ..AclTokens::default() });
        }
        let agent = loaded(to_config_source(Some(&config)), "data_dir = \"/tmp/x\" acl { default_policy = \"allow\" }");
        assert!(agent.acl.enabled && agent.tls.internal_rpc.verify_server_hostname && !agent.encrypt_verify_outgoing);
        assert_eq!((agent.acl.default_policy.name(), agent.acl.tokens.agent.as_str()), ("allow", "a-token"));
        assert_eq!((agent.node_name.as_str(), agent.encrypt.as_str()), ("web-1", key));
        assert_eq!(agent.join.retry_join, ["10.0.0.1:8301"]);
    }

    #[test]
    fn response_from_older_server_is_accepted() {
        let text = include_str!("../../../tests/vectors/auto-config.json");
        let response: AutoConfigResponse = serde_json::from_str(text).expect("decodes");
        let agent = loaded(to_config_source(response.config.as_ref()), "data_dir = \"/tmp/x\"");
        assert_eq!((agent.node_name.as_str(), agent.tls.internal_rpc.tls_min_version.name()), ("c1", "TLSv1_2"));
        assert!(agent.acl.enabled && agent.tls.internal_rpc.verify_outgoing);
    }
}
