//! The RPC method table. Each row defines a method's wire name, request type and reply type
//! (`spec/rpc.md` 10).
//!
//! A row generates a marker type. The `server` crate implements a handler for it, and every
//! listener (HTTP, DNS, RPC) calls the method through the marker.

use super::auto_config::Protobuf;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tribune_codec::msgpack;
use tribune_mesh::chain::DiscoveryChainResponse;
use tribune_mesh::intention::*;
use tribune_mesh::wire::*;
use tribune_messages::acl::*;
use tribune_messages::ca::{CaSignRequest, IndexedCaRoots, SignedResponse};
use tribune_messages::cluster::{
    AutopilotState, Empty, EventFireRequest, EventFireResponse, KeyringRequest, KeyringResponses, RaftStats,
};
use tribune_messages::federation::{
    DatacenterIndexedCheckServiceNodes, FederationStateQuery, FederationStateResponse, IndexedFederationStates,
};
use tribune_messages::mesh::*;
use tribune_messages::overview::{IndexedCheckTimes, IndexedOverview};
use tribune_messages::prepared_query::*;
use tribune_messages::replicas::*;
use tribune_messages::requests::*;
use tribune_messages::virtual_ip::ManualVipsRequest;
use tribune_peering::requests::*;
use tribune_telemetry::limits;
use tribune_types::acl::*;
use tribune_types::bounds::REQUEST_BYTES;
use tribune_types::ca::{CaConfiguration, CaRequest, IssuedCert};
use tribune_types::coordinate::DatacenterMap;
use tribune_types::federation::*;
use tribune_types::operator::{AutopilotConfig, AutopilotSetRequest, ClusterHealth, RaftConfiguration, UsageReport};
use tribune_types::prepared_query::*;
use tribune_types::txn::{TxnReadRequest, TxnReadResponse, TxnRequest, TxnResponse};
use tribune_types::virtual_ip::ManualVipsResponse;
use tribune_types::{DeregisterRequest, KvRequest, RegisterRequest, SessionRequest};

/// A server method.
pub trait Method: Send + Sync + 'static {
    /// Name on the wire.
    const NAME: &'static str;
    /// Request.
    type Args: Request + Serialize + DeserializeOwned + Clone + Send + Sync + 'static;
    /// Reply.
    type Reply: Serialize + DeserializeOwned + Send + Sync + 'static;
}

macro_rules! methods {
    ($($marker:ident = $name:literal : $args:ty => $reply:ty;)*) => {
        $(
            #[doc = concat!("`", $name, "`")]
            pub struct $marker;
            impl Method for $marker {
                const NAME: &'static str = $name;
                type Args = $args;
                type Reply = $reply;
            }
        )*

        /// Wire names of all methods.
        pub const METHODS: &[&str] = &[$($name),*];

        /// Decodes a request and encodes it again, with every field. Returns `None` for an unknown
        /// method.
        pub fn recode_args(name: &str, bytes: &[u8]) -> Option<Recoded> {
            match name {
                $($name => Some(recode::<$args>(bytes)),)*
                _ => None,
            }
        }

        /// Decodes a reply and encodes it again.
        pub(super) fn recode_reply(name: &str, bytes: &[u8]) -> Option<Recoded> {
            match name {
                $($name => Some(recode::<$reply>(bytes)),)*
                _ => None,
            }
        }
    };
}

methods! {
    StatusPing = "Status.Ping": Empty => ();
    StatusRaftStats = "Status.RaftStats": Empty => RaftStats;
    StatusClusterVersion = "Status.ClusterVersion": Empty => ServerVersions;
    StatusReplicaHash = "Status.ReplicaHash": ReplicaHashRequest => ReplicaHashResponse;
    StatusLeader = "Status.Leader": DcRequest => String;
    StatusPeers = "Status.Peers": DcRequest => Vec<String>;

    CatalogRegister = "Catalog.Register": RegisterRequest => ();
    CatalogDeregister = "Catalog.Deregister": DeregisterRequest => ();
    CatalogListDatacenters = "Catalog.ListDatacenters": DcRequest => Vec<String>;
    CatalogListNodes = "Catalog.ListNodes": DcRequest => IndexedNodes;
    CatalogListServices = "Catalog.ListServices": DcRequest => IndexedServices;
    CatalogServiceNodes = "Catalog.ServiceNodes": ServiceRequest => IndexedServiceNodes;
    CatalogNodeServices = "Catalog.NodeServices": NodeRequest => IndexedNodeServices;
    CatalogNodeServiceList = "Catalog.NodeServiceList": NodeRequest => IndexedNodeServiceList;
    CatalogServiceList = "Catalog.ServiceList": DcRequest => IndexedServiceList;
    CatalogGatewayServices = "Catalog.GatewayServices": ServiceRequest => IndexedGatewayServices;
    CatalogVirtualIpForService = "Catalog.VirtualIPForService": ServiceRequest => String;

    HealthChecksInState = "Health.ChecksInState": StateRequest => IndexedHealthChecks;
    HealthNodeChecks = "Health.NodeChecks": NodeRequest => IndexedHealthChecks;
    HealthServiceChecks = "Health.ServiceChecks": ServiceRequest => IndexedHealthChecks;
    HealthServiceNodes = "Health.ServiceNodes": ServiceRequest => IndexedCheckServiceNodes;

    KvsApply = "KVS.Apply": KvRequest => bool;
    KvsGet = "KVS.Get": KeyRequest => IndexedDirEntries;
    KvsList = "KVS.List": KeyRequest => IndexedDirEntries;
    KvsListKeys = "KVS.ListKeys": KeyListRequest => IndexedKeyList;
    KvsDescribe = "KVS.Describe": KeyDescribeRequest => IndexedKeyDescriptions;
    KvsSearchKeys = "KVS.SearchKeys": KeySearchRequest => IndexedKeyList;

    SessionApply = "Session.Apply": SessionRequest => String;
    SessionGet = "Session.Get": SessionSpecificRequest => IndexedSessions;
    SessionList = "Session.List": SessionSpecificRequest => IndexedSessions;
    SessionNodeSessions = "Session.NodeSessions": NodeRequest => IndexedSessions;
    SessionRenew = "Session.Renew": SessionSpecificRequest => IndexedSessions;

    TxnApply = "Txn.Apply": TxnRequest => TxnResponse;
    TxnRead = "Txn.Read": TxnReadRequest => TxnReadResponse;

    CoordinateUpdate = "Coordinate.Update": CoordinateUpdateRequest => ();
    CoordinateListDatacenters = "Coordinate.ListDatacenters": DcRequest => Vec<DatacenterMap>;
    CoordinateListNodes = "Coordinate.ListNodes": DcRequest => IndexedCoordinates;
    CoordinateNode = "Coordinate.Node": NodeRequest => IndexedCoordinates;

    PreparedQueryApply = "PreparedQuery.Apply": PreparedQueryRequest => String;
    PreparedQueryGet = "PreparedQuery.Get": PreparedQuerySpecificRequest => IndexedPreparedQueries;
    PreparedQueryList = "PreparedQuery.List": DcRequest => IndexedPreparedQueries;
    PreparedQueryExplain = "PreparedQuery.Explain": PreparedQueryExecuteRequest => PreparedQueryExplainResponse;
    PreparedQueryExecute = "PreparedQuery.Execute": PreparedQueryExecuteRequest => PreparedQueryExecuteResponse;
    PreparedQueryExecuteRemote = "PreparedQuery.ExecuteRemote": PreparedQueryExecuteRemoteRequest => PreparedQueryExecuteResponse;

    InternalNodeInfo = "Internal.NodeInfo": NodeRequest => IndexedNodeDump;
    InternalNodeDump = "Internal.NodeDump": DcRequest => IndexedNodeDump;
    InternalOverview = "Internal.Overview": DcRequest => IndexedOverview;
    InternalCheckTimes = "Internal.CheckTimes": CheckTimesRequest => IndexedCheckTimes;
    InternalServiceDump = "Internal.ServiceDump": ServiceDumpRequest => IndexedNodesWithGateways;
    InternalGatewayServiceDump = "Internal.GatewayServiceDump": ServiceRequest => IndexedServiceDump;
    InternalServiceGateways = "Internal.ServiceGateways": ServiceRequest => IndexedCheckServiceNodes;
    InternalGatewayIntentions = "Internal.GatewayIntentions": IntentionQueryRequest => IndexedIntentions;
    InternalServiceTopology = "Internal.ServiceTopology": ServiceRequest => IndexedServiceTopology;
    InternalIntentionUpstreams = "Internal.IntentionUpstreams": ServiceRequest => IndexedServiceList;
    InternalExportedServicesForPeer = "Internal.ExportedServicesForPeer": ServiceDumpRequest => IndexedServiceList;
    InternalMeshPeers = "Internal.MeshPeers": DcRequest => IndexedMeshPeers;
    InternalEventFire = "Internal.EventFire": EventFireRequest => EventFireResponse;
    InternalAssignManualVips = "Internal.AssignManualServiceVIPs": ManualVipsRequest => ManualVipsResponse;
    InternalKeyringOperation = "Internal.KeyringOperation": KeyringRequest => KeyringResponses;

    OperatorRaftGetConfiguration = "Operator.RaftGetConfiguration": DcRequest => RaftConfiguration;
    OperatorRaftRemovePeer = "Operator.RaftRemovePeerByID": RaftRemovePeerRequest => ();
    OperatorRaftRemovePeerByAddress = "Operator.RaftRemovePeerByAddress": RaftRemovePeerRequest => ();
    OperatorRaftTransferLeader = "Operator.RaftTransferLeader": TransferLeaderRequest => ();
    OperatorRaftVerify = "Operator.RaftVerify": ReplicaCheckRequest => ReplicaReport;
    OperatorAutopilotState = "Operator.AutopilotState": DcRequest => AutopilotState;
    OperatorAutopilotGetConfiguration = "Operator.AutopilotGetConfiguration": DcRequest => AutopilotConfig;
    OperatorAutopilotSetConfiguration = "Operator.AutopilotSetConfiguration": AutopilotSetRequest => bool;
    OperatorServerHealth = "Operator.ServerHealth": DcRequest => ClusterHealth;
    OperatorResumeReplication = "Operator.ResumeReplication": DcRequest => bool;
    OperatorUsage = "Operator.Usage": DcRequest => UsageReport;

    AclBootstrapTokens = "ACL.BootstrapTokens": AclBootstrapRequest => AclToken;
    AclTokenRead = "ACL.TokenRead": AclTokenGetRequest => AclTokenResponse;
    AclTokenClone = "ACL.TokenClone": AclTokenSetRequest => AclToken;
    AclTokenSet = "ACL.TokenSet": AclTokenSetRequest => AclToken;
    AclTokenDelete = "ACL.TokenDelete": AclTokenDeleteRequest => String;
    AclTokenList = "ACL.TokenList": AclTokenListRequest => AclTokenListResponse;
    AclTokenBatchRead = "ACL.TokenBatchRead": AclTokenBatchGetRequest => AclTokenBatchResponse;
    AclPolicyRead = "ACL.PolicyRead": AclPolicyGetRequest => AclPolicyResponse;
    AclPolicyBatchRead = "ACL.PolicyBatchRead": AclPolicyBatchGetRequest => AclPolicyBatchResponse;
    AclPolicySet = "ACL.PolicySet": AclPolicySetRequest => AclPolicy;
    AclPolicyDelete = "ACL.PolicyDelete": AclPolicyDeleteRequest => String;
    AclPolicyList = "ACL.PolicyList": AclPolicyListRequest => AclPolicyListResponse;
    AclPolicyResolve = "ACL.PolicyResolve": AclPolicyBatchGetRequest => AclPolicyBatchResponse;
    AclReplicationStatusRead = "ACL.ReplicationStatus": DcRequest => AclReplicationStatus;
    AclRoleRead = "ACL.RoleRead": AclRoleGetRequest => AclRoleResponse;
    AclRoleBatchRead = "ACL.RoleBatchRead": AclRoleBatchGetRequest => AclRoleBatchResponse;
    AclRoleSet = "ACL.RoleSet": AclRoleSetRequest => AclRole;
    AclRoleDelete = "ACL.RoleDelete": AclRoleDeleteRequest => String;
    AclRoleList = "ACL.RoleList": AclRoleListRequest => AclRoleListResponse;
    AclRoleResolve = "ACL.RoleResolve": AclRoleBatchGetRequest => AclRoleBatchResponse;
    AclBindingRuleRead = "ACL.BindingRuleRead": AclBindingRuleGetRequest => AclBindingRuleResponse;
    AclBindingRuleSet = "ACL.BindingRuleSet": AclBindingRuleSetRequest => BindingRule;
    AclBindingRuleDelete = "ACL.BindingRuleDelete": AclBindingRuleDeleteRequest => bool;
    AclBindingRuleList = "ACL.BindingRuleList": AclBindingRuleListRequest => AclBindingRuleListResponse;
    AclAuthMethodRead = "ACL.AuthMethodRead": AclAuthMethodGetRequest => AclAuthMethodResponse;
    AclAuthMethodSet = "ACL.AuthMethodSet": AclAuthMethodSetRequest => AuthMethod;
    AclAuthMethodDelete = "ACL.AuthMethodDelete": AclAuthMethodDeleteRequest => bool;
    AclAuthMethodList = "ACL.AuthMethodList": AclAuthMethodListRequest => AclAuthMethodListResponse;
    AclLogin = "ACL.Login": AclLoginRequest => AclToken;
    AclLogout = "ACL.Logout": AclLogoutRequest => bool;
    AclAuthorize = "ACL.Authorize": AclAuthorizationsRequest => Vec<AclAuthorizationResponse>;

    ConnectCaRoots = "ConnectCA.Roots": DcRequest => IndexedCaRoots;
    ConnectCaSign = "ConnectCA.Sign": CaSignRequest => IssuedCert;
    ConnectCaSignIntermediate = "ConnectCA.SignIntermediate": CaSignRequest => String;
    ConnectCaConfigurationGet = "ConnectCA.ConfigurationGet": DcRequest => CaConfiguration;
    ConnectCaConfigurationSet = "ConnectCA.ConfigurationSet": CaRequest => ();

    ConfigEntryApply = "ConfigEntry.Apply": ConfigEntryRequest => bool;
    ConfigEntryGet = "ConfigEntry.Get": ConfigEntryQuery => ConfigEntryResponse;
    ConfigEntryList = "ConfigEntry.List": ConfigEntryQuery => IndexedConfigEntries;
    ConfigEntryListAll = "ConfigEntry.ListAll": ConfigEntryListAllRequest => IndexedGenericConfigEntries;
    ConfigEntryDelete = "ConfigEntry.Delete": ConfigEntryRequest => ConfigEntryDeleteResponse;
    ConfigEntryResolveServiceConfig = "ConfigEntry.ResolveServiceConfig": ServiceConfigRequest => ServiceConfigResponse;
    ConfigEntryResolvedExports = "ConfigEntry.ResolvedExportedServices": DcRequest => ResolvedExports;
    IntentionApply = "Intention.Apply": IntentionRequest => String;
    IntentionGet = "Intention.Get": IntentionQueryRequest => IndexedIntentions;
    IntentionList = "Intention.List": IntentionListRequest => IndexedIntentions;
    IntentionMatch = "Intention.Match": IntentionQueryRequest => IndexedIntentionMatches;
    IntentionCheck = "Intention.Check": IntentionQueryRequest => IntentionQueryCheckResponse;
    DiscoveryChainGet = "DiscoveryChain.Get": DiscoveryChainRequest => DiscoveryChainResponse;

    FederationStateApply = "FederationState.Apply": FederationStateRequest => bool;
    FederationStateGet = "FederationState.Get": FederationStateQuery => FederationStateResponse;
    FederationStateList = "FederationState.List": DcRequest => IndexedFederationStates;
    FederationStateListMeshGateways = "FederationState.ListMeshGateways": DcRequest => DatacenterIndexedCheckServiceNodes;

    PeeringGenerateToken = "Peering.GenerateToken": GenerateTokenRequest => GenerateTokenResponse;
    PeeringEstablish = "Peering.Establish": EstablishRequest => ();
    PeeringDelete = "Peering.Delete": DeletePeeringRequest => ();
    PeeringList = "Peering.List": PeeringQuery => IndexedPeerings;
    PeeringTrustBundles = "Peering.TrustBundles": TrustBundleQuery => IndexedTrustBundles;

    AutoConfigInitialConfiguration = "AutoConfig.InitialConfiguration": Protobuf => Protobuf;
    AutoEncryptSign = "AutoEncrypt.Sign": CaSignRequest => SignedResponse;
}

/// Methods that accept large requests: KV values, and the ID lists used by ACL replication.
const LARGE_REQUEST_METHODS: [&str; 6] = [
    KvsApply::NAME,
    TxnApply::NAME,
    TxnRead::NAME,
    AclTokenBatchRead::NAME,
    AclPolicyBatchRead::NAME,
    AclRoleBatchRead::NAME,
];

/// Returns the maximum request body size of a method, in bytes.
pub fn request_limit(method: &str) -> usize {
    if LARGE_REQUEST_METHODS.contains(&method) { super::serve::REQUEST_LIMIT } else { REQUEST_BYTES }
}

/// Memory that the values of any write may take once decoded, in bytes, in addition to the length
/// of the request.
const WRITE_BUDGET_BYTES: usize = 8 << 20;

/// Memory that the values of any read may take once decoded, in bytes.
const READ_BUDGET_BYTES: usize = 32 << 10;

/// Further memory that a read may take for each byte of the request.
pub const READ_EXPANSION: usize = 16;

/// Decodes a request from a peer within a memory budget. A read gets less than a write, because
/// thousands of blocking queries may hold their arguments at the same time.
///
/// # Errors
/// Returns an error if the body is not a request of this method, or expands to more than its
/// budget.
pub fn decode_request<M: Method>(body: &[u8], read: bool) -> Result<M::Args, msgpack::Error> {
    let mut budget = WRITE_BUDGET_BYTES + body.len();
    if read && !LARGE_REQUEST_METHODS.contains(&M::NAME) {
        budget = budget.min(READ_BUDGET_BYTES + READ_EXPANSION * body.len());
    }
    msgpack::with_budget(budget, || msgpack::from_slice(body)).inspect_err(|error| {
        if error.is_over_budget() {
            limits::RPC_REQUEST_VALUES.exceeded();
        }
    })
}

/// The result of decoding a message and encoding it again.
pub type Recoded = std::result::Result<Vec<u8>, msgpack::Error>;

fn recode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Recoded {
    msgpack::from_slice::<T>(bytes).and_then(|value| msgpack::to_vec(&value))
}
