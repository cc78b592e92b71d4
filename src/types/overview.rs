//! The datacenter overview: server health, failing checks, since when they fail, and the affected
//! services. Specific to Tribune (`docs/ui.md`).

use crate::{Index, Timestamp};
use serde::{Deserialize, Serialize};
use tribune_codec::value::is_zero;

/// When a check last changed status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckTime {
    /// The node.
    pub node: String,
    /// Id of the check.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// When the check got its current status.
    pub since: Timestamp,
}

/// A summary of a datacenter's health, filtered by the caller's ACLs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Overview {
    /// The datacenter.
    pub datacenter: String,
    /// The servers' health; null if the caller may not read it, or until a leader has recorded it.
    pub servers: Option<ServerSummary>,
    /// Node counts by status, ignoring service checks.
    pub nodes: StateCounts,
    /// Failing checks: first those that leave a service without a healthy instance, then other
    /// critical ones, then warnings; newest first within each group. Maintenance is not a problem.
    pub problems: Vec<Problem>,
    /// Number of problems omitted from the list.
    pub more_problems: usize,
    /// All services, sorted by how many healthy instances remain.
    pub services: Vec<ServiceHealth>,
}

/// Health summary of a datacenter's servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerSummary {
    /// Number of servers in the Raft configuration.
    pub total: usize,
    /// Number of healthy servers.
    pub healthy: usize,
    /// Number of servers that can fail without losing quorum.
    pub failure_tolerance: i64,
    /// Node name of the leader.
    pub leader: String,
    /// When it became the leader.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub leader_since: Timestamp,
    /// Misconfigurations of the mesh and of federation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
    /// Number of voters that autopilot considers the size of the cluster; zero if unknown, and in
    /// API responses.
    #[serde(skip_serializing_if = "is_zero")]
    pub voter_target: u64,
    /// Raft index of the last change; zero in API responses.
    #[serde(skip_serializing_if = "is_zero")]
    pub modify_index: Index,
}

/// A misconfiguration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Fault {
    /// What does not work, and why.
    pub text: String,
    /// How to fix it.
    pub remedy: String,
    /// The affected services; empty if it affects the whole datacenter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
}

/// Counts by health status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StateCounts {
    /// The total count.
    pub total: usize,
    /// Number with no failing check.
    pub passing: usize,
    /// Number in the warning state, which still receive traffic.
    pub warning: usize,
    /// Number in the critical state.
    pub critical: usize,
    /// Number in maintenance mode.
    pub maintenance: usize,
}

/// A group of failing checks with the same name, status and service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Problem {
    /// `critical` or `warning`.
    pub status: String,
    /// Name of the check.
    pub name: String,
    /// The checked service; empty for a node check.
    pub service: String,
    /// When the first of the checks started failing; omitted if unknown.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub since: Timestamp,
    /// Number of failing checks in the group.
    pub count: usize,
    /// A sample of the failing checks, newest first.
    pub places: Vec<FailingCheck>,
    /// The affected services, starting with those that have no healthy instance left.
    pub affects: Vec<AffectedService>,
    /// Number of affected services omitted from the list.
    #[serde(skip_serializing_if = "is_zero")]
    pub more_affected: usize,
}

/// One failing check of a [`Problem`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FailingCheck {
    /// The node.
    pub node: String,
    /// Id of the check.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// The instance ID; empty for a node check.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The first non-empty line of the check's output, truncated.
    pub output: String,
    /// When the check started failing; omitted if unknown.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub since: Timestamp,
}

/// The impact of a problem on a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AffectedService {
    /// The service.
    pub service: String,
    /// Number of instances that have the problem.
    pub down: usize,
    /// Total number of instances.
    pub total: usize,
}

/// A service's entry in the overview.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceHealth {
    /// The service name.
    pub name: String,
    /// The service kind; omitted for typical services.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// Tags of its instances.
    pub tags: Vec<String>,
    /// Nodes that it runs on.
    pub nodes: Vec<String>,
    /// `host:port` of its instances.
    pub addresses: Vec<String>,
    /// Metadata of its instances as `key=value`. Most values of high-cardinality keys are omitted.
    pub meta: Vec<String>,
    /// Instance counts by the worst status of their service and node checks.
    pub instances: StateCounts,
    /// When the worst instance got its status; omitted if unknown.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub since: Timestamp,
    /// Why instances are in maintenance.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<MaintenanceReason>,
}

/// The reason for a maintenance mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MaintenanceReason {
    /// The node.
    pub node: String,
    /// The reason that the operator gave.
    pub text: String,
}
