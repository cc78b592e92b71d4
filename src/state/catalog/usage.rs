//! Running counts behind `/v1/operator/usage` (`spec/semantics.md` 13.4).

use crate::Snapshot;
use crate::catalog::services::connect_name;
use tribune_types::NodeService;
use tribune_types::operator::ServiceUsage;
use tribune_types::service::{CONSUL_SERVICE, SERVICE_KINDS};

/// Kind under which native mesh instances are counted.
const NATIVE: &str = "connect-native";

/// Mesh kinds in the order of their counters.
fn mesh_kinds() -> impl Iterator<Item = &'static str> {
    SERVICE_KINDS.into_iter().chain([NATIVE])
}

/// Counters maintained by every write. They are plain integers because each version of the state
/// has its own copy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Counts {
    /// Nodes.
    pub nodes: u64,
    /// Distinct service names.
    pub names: u64,
    mesh: [u64; SERVICE_KINDS.len() + 1],
    instances: u64,
    billable: u64,
}

/// Returns whether an instance is billable: any typical instance except the `consul` service.
fn is_billable(service: &NodeService) -> bool {
    service.kind.is_empty() && service.service != CONSUL_SERVICE
}

fn mesh_kind(service: &NodeService) -> Option<usize> {
    let kind = if service.kind.is_empty() { connect_name(service).map(|_| NATIVE)? } else { &service.kind };
    mesh_kinds().position(|known| known == kind)
}

impl Counts {
    /// Counts an added instance.
    pub fn add_service(&mut self, service: &NodeService) {
        if let Some(kind) = mesh_kind(service) {
            self.mesh[kind] += 1;
        }
        self.instances += 1;
        self.billable += u64::from(is_billable(service));
    }

    /// Uncounts a removed instance.
    pub fn remove_service(&mut self, service: &NodeService) {
        if let Some(kind) = mesh_kind(service) {
            self.mesh[kind] -= 1;
        }
        self.instances -= 1;
        self.billable -= u64::from(is_billable(service));
    }
}

impl Snapshot {
    /// Returns the counts of nodes, services and instances. Every mesh kind is listed, even with a
    /// count of 0.
    pub fn usage(&self) -> ServiceUsage {
        let counts = &self.tables().usage;
        ServiceUsage {
            services: counts.names,
            service_instances: counts.instances,
            connect_service_instances: mesh_kinds().map(String::from).zip(counts.mesh).collect(),
            billable_service_instances: counts.billable,
            nodes: counts.nodes,
        }
    }

    /// Returns the number of KV keys.
    pub fn key_count(&self) -> usize {
        self.tables().kvs.len()
    }
}
