//! The overview of a datacenter: whether its servers are well, what is broken, since when, and what goes down with it. An answer
//! of ours alone (`docs/ui.md`).

use super::requests::replies;
use super::value::is_zero;
use super::{Index, Timestamp};
use serde::{Deserialize, Serialize};

replies! {
    /// An overview.
    IndexedOverview {
        /// The overview.
        overview: Overview,
    }
    /// Since when checks are in their states.
    IndexedCheckTimes {
        /// Checks of which that is known.
        checks: Vec<CheckTime>,
    }
}

/// Since when a check is in its state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckTime {
    /// The node.
    pub node: String,
    /// Id of the check.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// When it came into it.
    pub since: Timestamp,
}

/// What somebody wants to know first, as far as they may see it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Overview {
    /// The datacenter.
    pub datacenter: String,
    /// The servers; null for who may not see them, and until a leader has looked at them.
    pub servers: Option<ServerSummary>,
    /// Nodes by state, without what their services say.
    pub nodes: StateCounts,
    /// What is broken: first what leaves a service without a healthy instance, then other critical things, then warnings; the newest
    /// first among equals. Who is in maintenance is not broken.
    pub problems: Vec<Problem>,
    /// Problems that are not listed any more.
    pub more_problems: usize,
    /// All services, in the order of what is left of them.
    pub services: Vec<ServiceHealth>,
}

/// How the servers of a datacenter are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerSummary {
    /// Servers of the consensus.
    pub total: usize,
    /// Those that are up to date.
    pub healthy: usize,
    /// Servers that may still fail before nothing can be written any more.
    pub failure_tolerance: i64,
    /// Node of the leader.
    pub leader: String,
    /// Since when it leads.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub leader_since: Timestamp,
    /// What cannot work in the mesh and between datacenters as it is set up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
    /// Number of voters that autopilot considers the size of the cluster; zero if unknown, and in API responses.
    #[serde(skip_serializing_if = "is_zero")]
    pub voter_target: u64,
    /// Raft index of the last change; zero where it is shown.
    #[serde(skip_serializing_if = "is_zero")]
    pub modify_index: Index,
}

/// Something that somebody has set up so that it cannot work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Fault {
    /// What does not work, and why.
    pub text: String,
    /// What to do.
    pub remedy: String,
    /// Services that it concerns; none if it concerns the datacenter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
}

/// Things by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StateCounts {
    /// All.
    pub total: usize,
    /// No check says otherwise.
    pub passing: usize,
    /// In trouble, and still used.
    pub warning: usize,
    /// Out of service.
    pub critical: usize,
    /// Taken out of service by somebody.
    pub maintenance: usize,
}

/// A failing check, wherever it fails with the same name, state and service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Problem {
    /// `critical` or `warning`.
    pub status: String,
    /// Name of the check.
    pub name: String,
    /// The service that is checked; empty when it is the node.
    pub service: String,
    /// When it began in the first of its places; absent when that is not known.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub since: Timestamp,
    /// Places where it fails.
    pub count: usize,
    /// Some of them, the newest first.
    pub places: Vec<Place>,
    /// Services that have instances there, first those of which nothing is left.
    pub affects: Vec<Affected>,
    /// Such services that are not listed any more.
    #[serde(skip_serializing_if = "is_zero")]
    pub more_affected: usize,
}

/// Where a check fails.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Place {
    /// The node.
    pub node: String,
    /// Id of the check.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Id of the instance; empty when it is the node.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The first line of its output that says something, cut.
    pub output: String,
    /// Since when; absent when that is not known.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub since: Timestamp,
}

/// What a problem means for a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Affected {
    /// The service.
    pub service: String,
    /// Its instances that have the problem.
    pub down: usize,
    /// All of its instances.
    pub total: usize,
}

/// A service in the list of all.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceHealth {
    /// Its name.
    pub name: String,
    /// Its kind; absent for ordinary ones.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// Tags of its instances.
    pub tags: Vec<String>,
    /// Nodes that it runs on.
    pub nodes: Vec<String>,
    /// `host:port` of its instances.
    pub addresses: Vec<String>,
    /// Metadata of its instances as `key=value`, without most of the values of keys that differ everywhere.
    pub meta: Vec<String>,
    /// Its instances, each by the worst of its own checks and those of its node.
    pub instances: StateCounts,
    /// Since when the worst of them is in its state; absent when that is not known.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub since: Timestamp,
    /// Why instances are in maintenance.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<Reason>,
}

/// Why something is in maintenance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Reason {
    /// The node.
    pub node: String,
    /// What somebody has written.
    pub text: String,
}
