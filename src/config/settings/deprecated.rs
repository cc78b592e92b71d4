//! Deprecated and Enterprise-only keys. They are accepted with a warning.

use crate::setting::ValueType::{Bool, Free, FreeList, Object, Text, Texts};
use crate::setting::{Key, Note, ValueType};

const fn renamed(name: &'static str, kind: ValueType, new: &'static str) -> Key {
    Key::new(name, kind, Note::Deprecated(new))
}

const fn enterprise(name: &'static str, kind: ValueType, label: &'static str) -> Key {
    Key::new(name, kind, Note::Enterprise(label))
}

/// Keys in the `acl` block.
pub const ACL: &[Key] = &[enterprise("msp_disable_bootstrap", Bool, "acl.msp_disable_bootstrap")];

/// Keys in the `acl.tokens` block.
pub const TOKENS: &[Key] = &[
    renamed("agent_master", Text, "acl.tokens.agent_recovery"),
    renamed("master", Text, "acl.tokens.initial_management"),
    enterprise("managed_service_provider", FreeList, "acl.tokens.managed_service_provider"),
];

/// Keys in the `autopilot` block.
pub const AUTOPILOT: &[Key] = &[
    enterprise("redundancy_zone_tag", Text, "autopilot.redundancy_zone_tag"),
    enterprise("upgrade_version_tag", Text, "autopilot.upgrade_version_tag"),
    enterprise("disable_upgrade_migration", Bool, "autopilot.disable_upgrade_migration"),
];

/// Keys in the `dns_config` block.
pub const DNS: &[Key] = &[enterprise("prefer_namespace", Bool, "dns_config.prefer_namespace")];

/// Top-level keys.
pub const DEPRECATED: &[Key] = &[
    renamed("acl_agent_master_token", Text, "acl.tokens.agent_recovery"),
    renamed("acl_agent_token", Text, "acl.tokens.agent"),
    renamed("acl_token", Text, "acl.tokens.default"),
    renamed("acl_master_token", Text, "acl.tokens.initial_management"),
    renamed("acl_replication_token", Text, "acl.tokens.replication"),
    renamed("enable_acl_replication", Bool, "acl.enable_token_replication"),
    renamed("acl_datacenter", Text, "primary_datacenter"),
    renamed("acl_default_policy", Text, "acl.default_policy"),
    renamed("acl_down_policy", Text, "acl.down_policy"),
    renamed("acl_ttl", Text, "acl.token_ttl"),
    renamed("acl_enable_key_list_policy", Bool, "acl.enable_key_list_policy"),
    renamed("ca_file", Text, "tls.defaults.ca_file"),
    renamed("ca_path", Text, "tls.defaults.ca_path"),
    renamed("cert_file", Text, "tls.defaults.cert_file"),
    renamed("key_file", Text, "tls.defaults.key_file"),
    renamed("tls_cipher_suites", Text, "tls.defaults.tls_cipher_suites"),
    renamed("tls_min_version", Text, "tls.defaults.tls_min_version"),
    renamed("verify_incoming", Bool, "tls.defaults.verify_incoming"),
    renamed("verify_outgoing", Bool, "tls.defaults.verify_outgoing"),
    renamed("verify_incoming_https", Bool, "tls.https.verify_incoming"),
    renamed("verify_incoming_rpc", Bool, "tls.internal_rpc.verify_incoming"),
    renamed("verify_server_hostname", Bool, "tls.internal_rpc.verify_server_hostname"),
    Key::new("tls_prefer_server_cipher_suites", Bool, Note::Ignored),
    renamed("start_join", Texts, "retry_join"),
    renamed("start_join_wan", Texts, "retry_join_wan"),
    renamed("raft_boltdb", Object(super::unused::BOLTDB), "raft_logstore.boltdb"),
    renamed("ui", Bool, "ui_config.enabled"),
    renamed("ui_dir", Text, "ui_config.dir"),
    renamed("ui_content_path", Text, "ui_config.content_path"),
    enterprise("read_replica", Bool, "read_replica (or the deprecated non_voting_server)"),
    Key::new("non_voting_server", Bool, Note::Alias("read_replica")),
    enterprise("segment", Text, "segment"),
    enterprise("segments", FreeList, "segments"),
    enterprise("partition", Text, "partition"),
    enterprise("license_path", Text, "license_path"),
    enterprise("reporting", Free, "reporting.license.enabled"),
];
