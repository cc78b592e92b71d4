//! Commands of the replicated log: one type byte and the msgpack of the request (`spec/snapshot.md`
//! 3.2).

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tribune_codec::msgpack::{self, Bounds};
use tribune_mesh::intention::IntentionRequest;
use tribune_mesh::wire::ConfigEntryRequest;
use tribune_peering::TrustBundle;
use tribune_peering::requests::{ImportRequest, PeeringWrite, SecretsChange};
use tribune_types::acl::*;
use tribune_types::bounds::{COMMAND_BYTES, VALUE_BYTES};
use tribune_types::ca::{CaLeafRequest, CaRequest};
use tribune_types::federation::FederationStateRequest;
use tribune_types::operator::AutopilotSetRequest;
use tribune_types::overview::ServerSummary;
use tribune_types::replicas::ReplicaMismatch;
use tribune_types::txn::{TxnRequest, TxnResponse};
use tribune_types::virtual_ip::{ManualVipsResponse, ServiceVirtualIp};
use tribune_types::{
    DeregisterRequest, Error, Index, KvRequest, NodeCoordinate, PreparedQueryRequest, RegisterRequest, SessionRequest,
    SystemMetadataRequest, Timestamp, TombstoneRequest,
};

/// A state change as stored in the Raft log.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Registers a node, service and checks.
    Register(Box<RegisterRequest>),
    /// Removal of a service, a check or a node.
    Deregister(DeregisterRequest),
    /// A KV operation on one key or prefix.
    Kvs(KvRequest),
    /// Session create or destroy.
    Session(SessionRequest),
    /// Removal of tombstones with an index up to this one.
    TombstoneReap(Index),
    /// Coordinates of nodes; those of unknown nodes are ignored.
    CoordinateBatch(Vec<NodeCoordinate>),
    /// A prepared query.
    PreparedQuery(Box<PreparedQueryRequest>),
    /// An atomic transaction.
    Txn(TxnRequest),
    /// Autopilot settings.
    Autopilot(AutopilotSetRequest),
    /// A system metadata entry.
    SystemMetadata(SystemMetadataRequest),
    /// Creates the bootstrap token.
    AclBootstrap(Box<AclBootstrapEntry>),
    /// Creates or updates tokens.
    AclTokenSet(AclTokenBatchSet),
    /// Removal of tokens.
    AclTokenDelete(AclTokenBatchDelete),
    /// Creates or updates policies.
    AclPolicySet(AclPolicyBatchSet),
    /// Removal of policies.
    AclPolicyDelete(AclPolicyBatchDelete),
    /// Creates or updates roles.
    AclRoleSet(AclRoleBatchSet),
    /// Removal of roles.
    AclRoleDelete(AclRoleBatchDelete),
    /// Creates or updates binding rules.
    AclBindingRuleSet(AclBindingRuleBatchSet),
    /// Removal of binding rules.
    AclBindingRuleDelete(AclBindingRuleBatchDelete),
    /// Creates or updates auth methods.
    AclAuthMethodSet(AclAuthMethodBatchSet),
    /// Removal of auth methods with their binding rules and tokens.
    AclAuthMethodDelete(AclAuthMethodBatchDelete),
    /// Changes the CA's configuration, roots or keys.
    Ca(Box<CaRequest>),
    /// Allocates the serial number of a leaf certificate.
    CaLeaf(CaLeafRequest),
    /// Assigns manual virtual IPs to a service.
    ManualVirtualIps(ServiceVirtualIp),
    /// A config entry.
    ConfigEntry(Box<ConfigEntryRequest>),
    /// An intention.
    Intention(Box<IntentionRequest>),
    /// A peering with another cluster.
    Peering(Box<PeeringWrite>),
    /// Deletes a peering by ID, with all data imported from it.
    PeeringDelete(String),
    /// The peer has deleted the peering with this ID: removes the imported data.
    PeeringTerminate(String),
    /// Stores a peer's trust bundle.
    TrustBundle(Box<TrustBundle>),
    /// The secrets of a peering.
    PeeringSecrets(SecretsChange),
    /// Imports a service from a peer.
    Import(Box<ImportRequest>),
    /// Changes a datacenter's federation state.
    FederationState(Box<FederationStateRequest>),
    /// Records the servers' health summary.
    Servers(ServerSummary),
    /// Raises the cluster version.
    ClusterVersion(u32),
    /// Makes every server hash its state at this index. The string is a nonce that identifies the
    /// check.
    ReplicaCheck(String),
    /// Records which servers have diverged.
    ReplicaMismatches(Vec<ReplicaMismatch>),
    /// An entry of a type that may be ignored when unknown; the byte is that type.
    Ignored(u8),
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// Success without a value.
    Done,
    /// Whether a compare, lock or delete succeeded.
    Bool(bool),
    /// An allocated number, such as a certificate serial.
    Number(u64),
    /// Id of the created session.
    Session(String),
    /// The result of a transaction.
    Txn(TxnResponse),
    /// The result of a manual virtual IP assignment.
    ManualIps(ManualVipsResponse),
    /// The command was rejected and changed nothing.
    Error(Error),
}

/// An error decoding a log entry.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// No type byte.
    #[error("empty log entry")]
    Empty,
    /// A type byte that this version does not know.
    #[error("unknown log entry type {0}")]
    UnknownType(u8),
    /// The request does not decode.
    #[error("log entry of type {kind}: {source}")]
    Body {
        /// Type byte.
        kind: u8,
        /// The underlying error.
        source: msgpack::Error,
    },
}

/// Type byte flag that lets a server skip a log entry whose type it does not know.
const MAY_IGNORE: u8 = 0x80;

/// Type bytes of commands and snapshot records (`spec/snapshot.md` 3.2).
pub mod kind {
    /// Register.
    pub const REGISTER: u8 = 0;
    /// Deregister.
    pub const DEREGISTER: u8 = 1;
    /// Key/value change, or a key in a snapshot.
    pub const KVS: u8 = 2;
    /// Session change, or a session in a snapshot.
    pub const SESSION: u8 = 3;
    /// Reaping of tombstones, or a tombstone in a snapshot.
    pub const TOMBSTONE: u8 = 5;
    /// Coordinates.
    pub const COORDINATES: u8 = 6;
    /// Prepared query.
    pub const PREPARED_QUERY: u8 = 7;
    /// Transaction.
    pub const TXN: u8 = 8;
    /// Autopilot settings.
    pub const AUTOPILOT: u8 = 9;
    /// ACL bootstrap.
    pub const ACL_BOOTSTRAP: u8 = 11;
    /// Tokens, or a token in a snapshot.
    pub const ACL_TOKEN: u8 = 17;
    /// Removal of tokens.
    pub const ACL_TOKEN_DELETE: u8 = 18;
    /// Policies, or a policy in a snapshot.
    pub const ACL_POLICY: u8 = 19;
    /// Removal of policies.
    pub const ACL_POLICY_DELETE: u8 = 20;
    /// Roles, or a role in a snapshot.
    pub const ACL_ROLE: u8 = 23;
    /// Removal of roles.
    pub const ACL_ROLE_DELETE: u8 = 24;
    /// Binding rules, or one in a snapshot.
    pub const ACL_BINDING_RULE: u8 = 25;
    /// Removal of binding rules.
    pub const ACL_BINDING_RULE_DELETE: u8 = 26;
    /// Auth methods, or one in a snapshot.
    pub const ACL_AUTH_METHOD: u8 = 27;
    /// Removal of auth methods with their binding rules and tokens.
    pub const ACL_AUTH_METHOD_DELETE: u8 = 28;
    /// A CA operation, or a root in a snapshot.
    pub const CA: u8 = 13;
    /// State of the built-in CA provider, in snapshots only.
    pub const CA_PROVIDER_STATE: u8 = 14;
    /// The CA configuration, in snapshots only.
    pub const CA_CONFIG: u8 = 15;
    /// Signing of a leaf certificate.
    pub const CA_LEAF: u8 = 21;
    /// An intention change, or a legacy intention in a snapshot.
    pub const INTENTION: u8 = 12;
    /// Change of a config entry, or one in a snapshot.
    pub const CONFIG_ENTRY: u8 = 22;
    /// A table index, in snapshots only.
    pub const INDEX: u8 = 16;
    /// Incomplete chunks of large entries, in snapshots only.
    pub const CHUNKING: u8 = 29;
    /// A datacenter's federation state.
    pub const FEDERATION_STATE: u8 = 30;
    /// System metadata.
    pub const SYSTEM_METADATA: u8 = 31;
    /// Virtual IPs of a service, in snapshots only.
    pub const SERVICE_VIRTUAL_IP: u8 = 32;
    /// A free virtual IP, in snapshots only.
    pub const FREE_VIRTUAL_IP: u8 = 33;
    /// Manually assigned virtual IPs.
    pub const MANUAL_VIRTUAL_IPS: u8 = 43;
    /// A peering.
    pub const PEERING: u8 = 35;
    /// Removal of a peering.
    pub const PEERING_DELETE: u8 = 36;
    /// Termination of a peering by the peer.
    pub const PEERING_TERMINATE: u8 = 37;
    /// A peer's trust bundle.
    pub const TRUST_BUNDLE: u8 = 38;
    /// Secrets of a peering.
    pub const PEERING_SECRETS: u8 = 40;
    /// The diverged servers; specific to Tribune, in the log only.
    pub const REPLICA_MISMATCHES: u8 = 59;
    /// A replica check; specific to Tribune, in the log only.
    pub const REPLICA_CHECK: u8 = 60;
    /// The cluster version; specific to Tribune, in the log only.
    pub const CLUSTER_VERSION: u8 = 61;
    /// A service imported from a peer; specific to Tribune, in the log only.
    pub const IMPORT: u8 = 62;
    /// The servers' health summary; specific to Tribune, in the log only.
    pub const SERVERS: u8 = 63;
}

impl Command {
    /// Encodes the command as a type byte followed by msgpack.
    ///
    /// # Errors
    /// Returns an error if the request is too large or too deeply nested to be read back from the
    /// log or a snapshot.
    pub fn encode(&self) -> Result<Bytes, msgpack::Error> {
        let mut out = Vec::with_capacity(256);
        match self {
            Command::Register(request) => write(&mut out, kind::REGISTER, request),
            Command::Deregister(request) => write(&mut out, kind::DEREGISTER, request),
            Command::Kvs(request) => write(&mut out, kind::KVS, request),
            Command::Session(request) => write(&mut out, kind::SESSION, request),
            Command::TombstoneReap(index) => {
                let request = TombstoneRequest { op: "reap".into(), reap_index: *index, ..Default::default() };
                write(&mut out, kind::TOMBSTONE, &request)
            }
            Command::CoordinateBatch(rows) => write(&mut out, kind::COORDINATES, rows),
            Command::PreparedQuery(request) => write(&mut out, kind::PREPARED_QUERY, request),
            Command::Txn(request) => write(&mut out, kind::TXN, request),
            Command::Autopilot(request) => write(&mut out, kind::AUTOPILOT, request),
            Command::SystemMetadata(request) => write(&mut out, kind::SYSTEM_METADATA, request),
            Command::AclBootstrap(request) => write(&mut out, kind::ACL_BOOTSTRAP, request),
            Command::AclTokenSet(request) => write(&mut out, kind::ACL_TOKEN, request),
            Command::AclTokenDelete(request) => write(&mut out, kind::ACL_TOKEN_DELETE, request),
            Command::AclPolicySet(request) => write(&mut out, kind::ACL_POLICY, request),
            Command::AclPolicyDelete(request) => write(&mut out, kind::ACL_POLICY_DELETE, request),
            Command::AclRoleSet(request) => write(&mut out, kind::ACL_ROLE, request),
            Command::AclRoleDelete(request) => write(&mut out, kind::ACL_ROLE_DELETE, request),
            Command::AclBindingRuleSet(request) => write(&mut out, kind::ACL_BINDING_RULE, request),
            Command::AclBindingRuleDelete(request) => write(&mut out, kind::ACL_BINDING_RULE_DELETE, request),
            Command::AclAuthMethodSet(request) => write(&mut out, kind::ACL_AUTH_METHOD, request),
            Command::AclAuthMethodDelete(request) => write(&mut out, kind::ACL_AUTH_METHOD_DELETE, request),
            Command::Ca(request) => write(&mut out, kind::CA, request),
            Command::CaLeaf(request) => write(&mut out, kind::CA_LEAF, request),
            Command::ManualVirtualIps(request) => write(&mut out, kind::MANUAL_VIRTUAL_IPS, request),
            Command::ConfigEntry(request) => write(&mut out, kind::CONFIG_ENTRY, request),
            Command::Intention(request) => write(&mut out, kind::INTENTION, request),
            Command::Peering(request) => write(&mut out, kind::PEERING, request),
            Command::PeeringDelete(id) => write(&mut out, kind::PEERING_DELETE, id),
            Command::PeeringTerminate(id) => write(&mut out, kind::PEERING_TERMINATE, id),
            Command::TrustBundle(bundle) => write(&mut out, kind::TRUST_BUNDLE, bundle),
            Command::PeeringSecrets(request) => write(&mut out, kind::PEERING_SECRETS, request),
            Command::Import(request) => write(&mut out, kind::IMPORT, request),
            Command::FederationState(request) => write(&mut out, kind::FEDERATION_STATE | MAY_IGNORE, request),
            Command::Servers(summary) => write(&mut out, kind::SERVERS | MAY_IGNORE, summary),
            Command::ClusterVersion(version) => write(&mut out, kind::CLUSTER_VERSION, version),
            Command::ReplicaCheck(nonce) => write(&mut out, kind::REPLICA_CHECK, nonce),
            Command::ReplicaMismatches(servers) => write(&mut out, kind::REPLICA_MISMATCHES, servers),
            Command::Ignored(kind) => write(&mut out, kind | MAY_IGNORE, &()),
        }?;
        Ok(out.into())
    }

    /// Reads what [`Command::encode`] or a compatible leader wrote.
    pub fn decode(entry: &[u8]) -> Result<Command, DecodeError> {
        let (&type_byte, body) = entry.split_first().ok_or(DecodeError::Empty)?;
        Ok(match type_byte & !MAY_IGNORE {
            kind @ kind::REGISTER => Command::Register(read(kind, body)?),
            kind @ kind::DEREGISTER => Command::Deregister(read(kind, body)?),
            kind @ kind::KVS => Command::Kvs(read(kind, body)?),
            kind @ kind::SESSION => Command::Session(read(kind, body)?),
            kind @ kind::TOMBSTONE => Command::TombstoneReap(read::<TombstoneRequest>(kind, body)?.reap_index),
            kind @ kind::COORDINATES => Command::CoordinateBatch(read(kind, body)?),
            kind @ kind::PREPARED_QUERY => Command::PreparedQuery(read(kind, body)?),
            kind @ kind::TXN => Command::Txn(read(kind, body)?),
            kind @ kind::AUTOPILOT => Command::Autopilot(read(kind, body)?),
            kind @ kind::SYSTEM_METADATA => Command::SystemMetadata(read(kind, body)?),
            kind @ kind::ACL_BOOTSTRAP => Command::AclBootstrap(read(kind, body)?),
            kind @ kind::ACL_TOKEN => Command::AclTokenSet(read(kind, body)?),
            kind @ kind::ACL_TOKEN_DELETE => Command::AclTokenDelete(read(kind, body)?),
            kind @ kind::ACL_POLICY => Command::AclPolicySet(read(kind, body)?),
            kind @ kind::ACL_POLICY_DELETE => Command::AclPolicyDelete(read(kind, body)?),
            kind @ kind::ACL_ROLE => Command::AclRoleSet(read(kind, body)?),
            kind @ kind::ACL_ROLE_DELETE => Command::AclRoleDelete(read(kind, body)?),
            kind @ kind::ACL_BINDING_RULE => Command::AclBindingRuleSet(read(kind, body)?),
            kind @ kind::ACL_BINDING_RULE_DELETE => Command::AclBindingRuleDelete(read(kind, body)?),
            kind @ kind::ACL_AUTH_METHOD => Command::AclAuthMethodSet(read(kind, body)?),
            kind @ kind::ACL_AUTH_METHOD_DELETE => Command::AclAuthMethodDelete(read(kind, body)?),
            kind @ kind::CA => Command::Ca(read(kind, body)?),
            kind @ kind::CA_LEAF => Command::CaLeaf(read(kind, body)?),
            kind @ kind::MANUAL_VIRTUAL_IPS => Command::ManualVirtualIps(read(kind, body)?),
            kind @ kind::CONFIG_ENTRY => Command::ConfigEntry(read(kind, body)?),
            kind @ kind::INTENTION => Command::Intention(read(kind, body)?),
            kind @ kind::PEERING => Command::Peering(read(kind, body)?),
            kind @ kind::PEERING_DELETE => Command::PeeringDelete(read(kind, body)?),
            kind @ kind::PEERING_TERMINATE => Command::PeeringTerminate(read(kind, body)?),
            kind @ kind::TRUST_BUNDLE => Command::TrustBundle(read(kind, body)?),
            kind @ kind::PEERING_SECRETS => Command::PeeringSecrets(read(kind, body)?),
            kind @ kind::IMPORT => Command::Import(read(kind, body)?),
            kind @ kind::FEDERATION_STATE => Command::FederationState(read(kind, body)?),
            kind @ kind::SERVERS => Command::Servers(read(kind, body)?),
            kind @ kind::CLUSTER_VERSION => Command::ClusterVersion(read(kind, body)?),
            kind @ kind::REPLICA_CHECK => Command::ReplicaCheck(read(kind, body)?),
            kind @ kind::REPLICA_MISMATCHES => Command::ReplicaMismatches(read(kind, body)?),
            kind if type_byte & MAY_IGNORE != 0 => Command::Ignored(kind),
            kind => return Err(DecodeError::UnknownType(kind)),
        })
    }

    /// Returns when the command was proposed. Check status changes use this time, so that applying
    /// the log is deterministic.
    pub fn time(&self) -> Timestamp {
        match self {
            Command::Register(request) => request.time,
            Command::Deregister(request) => request.time,
            Command::Session(request) => request.time,
            Command::Txn(request) => request.time,
            Command::Import(request) => request.time,
            _ => Timestamp::default(),
        }
    }

    /// Records the proposal time in commands that can change a check's status.
    pub fn stamp(&mut self, now: Timestamp) {
        let time = match self {
            Command::Register(request) => &mut request.time,
            Command::Deregister(request) => &mut request.time,
            Command::Session(request) => &mut request.time,
            Command::Txn(request) => &mut request.time,
            Command::Import(request) => &mut request.time,
            _ => return,
        };
        *time = now;
    }
}

fn write<T: Serialize + ?Sized>(out: &mut Vec<u8>, kind: u8, request: &T) -> Result<(), msgpack::Error> {
    out.push(kind);
    let bytes = if matches!(kind, kind::KVS | kind::TXN) { VALUE_BYTES } else { COMMAND_BYTES };
    msgpack::append_within(Bounds { bytes, ..Bounds::STORED }, out, request)
}

fn read<T: DeserializeOwned>(kind: u8, body: &[u8]) -> Result<T, DecodeError> {
    msgpack::from_stored(body).map_err(|source| DecodeError::Body { kind, source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_mesh::Kind;
    use tribune_mesh::intention::IntentionOp;
    use tribune_mesh::wire::ConfigEntryOp;
    use tribune_peering::requests::SecretsOp;
    use tribune_types::ca::CaOp;
    use tribune_types::txn::{TxnKvOp, TxnOp};
    use tribune_types::{DirEntry, KvOp, Node, PreparedQuery};

    #[test]
    fn every_command_round_trips() {
        let entry = DirEntry { key: "a/b".into(), value: "v".into(), flags: 42, ..Default::default() };
        let set = TxnOp { kv: Some(TxnKvOp { verb: KvOp::Cas, dir_ent: entry.clone() }), ..Default::default() };
        let node = Node { node: "n".into(), meta: Some([("k".into(), "v".into())].into()), ..Default::default() };
        let commands = [
            Command::Register(Box::new(RegisterRequest {
                node: node.node.clone(),
                node_meta: node.meta,
                ..Default::default()
            })),
            Command::Deregister(DeregisterRequest { node: "n".into(), ..Default::default() }),
            Command::Kvs(KvRequest { op: KvOp::Lock, dir_ent: entry, ..Default::default() }),
            Command::Session(SessionRequest::default()),
            Command::TombstoneReap(7),
            Command::CoordinateBatch(vec![NodeCoordinate::default()]),
            Command::PreparedQuery(Box::new(PreparedQueryRequest {
                query: Some(PreparedQuery { name: "q".into(), ..Default::default() }),
                ..Default::default()
            })),
            Command::Txn(TxnRequest { ops: vec![set], ..Default::default() }),
            Command::Autopilot(AutopilotSetRequest::default()),
            Command::SystemMetadata(SystemMetadataRequest::default()),
            Command::AclBootstrap(Default::default()),
            Command::AclTokenSet(Default::default()),
            Command::AclTokenDelete(Default::default()),
            Command::AclPolicySet(Default::default()),
            Command::AclPolicyDelete(Default::default()),
            Command::AclRoleSet(Default::default()),
            Command::AclRoleDelete(Default::default()),
            Command::AclBindingRuleSet(Default::default()),
            Command::AclBindingRuleDelete(Default::default()),
            Command::AclAuthMethodSet(Default::default()),
            Command::AclAuthMethodDelete(Default::default()),
            Command::Ca(Box::new(CaRequest { op: CaOp::SetRoots, roots: Some(Vec::new()), ..Default::default() })),
            Command::CaLeaf(Default::default()),
            Command::ManualVirtualIps(Default::default()),
            Command::ConfigEntry(Box::new(ConfigEntryRequest::new(ConfigEntryOp::Upsert, Kind::JwtProvider.empty()))),
            Command::Intention(Box::new(IntentionRequest { op: IntentionOp::Delete, ..Default::default() })),
            Command::Peering(Box::new(PeeringWrite { secrets: Some(Default::default()), ..Default::default() })),
            Command::PeeringDelete("id".into()),
            Command::PeeringTerminate("id".into()),
            Command::TrustBundle(Default::default()),
            Command::PeeringSecrets(SecretsChange { op: SecretsOp::Promote, ..Default::default() }),
            Command::Import(Default::default()),
            Command::FederationState(Box::new(FederationStateRequest {
                state: Some(Default::default()),
                ..Default::default()
            })),
            Command::Servers(ServerSummary { leader: "n1".into(), total: 3, ..Default::default() }),
            Command::ClusterVersion(2),
            Command::ReplicaCheck("nonce".into()),
            Command::ReplicaMismatches(vec![ReplicaMismatch { tables: vec!["kv".into()], ..Default::default() }]),
            Command::Ignored(41),
        ];
        for command in commands {
            assert_eq!(Command::decode(&command.encode().expect("encodes")).expect("decodes"), command);
        }
    }

    #[test]
    fn an_unknown_type_is_an_error_unless_it_may_be_ignored() {
        assert!(matches!(Command::decode(&[99, 0xc0]), Err(DecodeError::UnknownType(99))));
        assert_eq!(Command::decode(&[0x80 | 99, 0xc0]).expect("may be ignored"), Command::Ignored(99));
        assert!(matches!(Command::decode(&[]), Err(DecodeError::Empty)));
        assert!(matches!(Command::decode(&[2, 0x91]), Err(DecodeError::Body { kind: 2, .. })));
    }
}
