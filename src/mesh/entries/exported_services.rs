//! The `exported-services` config entry, which exports services to cluster peers (`spec/mesh.md`
//! 2.10), and sameness groups.

use super::parts::*;
use super::{Validate, entries};
use crate::shape::records;

/// The only valid name for an `exported-services` entry.
pub const EXPORTS: &str = "default";

records! {
    /// A service exported to other clusters.
    ExportedService {
        /// Name of the service, or `*` for all.
        "Name" => name: String, always;
        /// Consul Enterprise only.
        "Namespace" => namespace: String;
        /// Consumers that may use the service.
        "Consumers" => consumers: Vec<Consumer>;
    }

    /// A consumer of an exported service.
    Consumer {
        /// Consul Enterprise only.
        "Partition" => partition: String;
        /// Name of a cluster peer.
        "Peer" => peer_name: String;
        /// Consul Enterprise only.
        "SamenessGroup" => sameness_group: String;
    }
}

entries! {
    /// The services exported to cluster peers.
    ExportedServices {
        /// Exported services.
        "Services" => services: Vec<ExportedService>;
    }

    /// A sameness group (Consul Enterprise only). It can be parsed, but validation always rejects
    /// it.
    SamenessGroup {
        /// Uses the members as default failover targets.
        "DefaultForFailover" => default_for_failover: bool;
        /// Includes the local cluster in the group.
        "IncludeLocal" => include_local: bool;
        /// Members of the group.
        "Members" => members: Vec<Consumer>, always;
    }
}

impl Validate for SamenessGroup {
    fn check(&self) -> Result<(), String> {
        reject("sameness-groups are an enterprise-only feature")
    }
}

impl ExportedService {
    fn check(&self) -> Result<(), String> {
        if self.name.is_empty() {
            return reject(": service name cannot be empty");
        }
        if self.consumers.is_empty() {
            return reject(": must have at least one consumer");
        }
        for (at, Consumer { partition, peer_name, sameness_group }) in self.consumers.iter().enumerate() {
            let named = [partition, peer_name, sameness_group].iter().filter(|name| !name.is_empty()).count();
            let reason = match (partition.as_str(), peer_name.as_str()) {
                (partition, _) if !matches!(partition, "" | EXPORTS) => "partitions are an enterprise-only feature",
                _ if !sameness_group.is_empty() => "sameness-groups are an enterprise-only feature",
                _ if named > 1 => "must define at most one of Peer, Partition, or SamenessGroup",
                (_, WILDCARD) => "exporting to all peers (wildcard) is not supported",
                _ => continue,
            };
            return reject(format!(".Consumers[{at}]: {reason}"));
        }
        Ok(())
    }
}

impl Validate for ExportedServices {
    fn check(&self) -> Result<(), String> {
        if self.name != EXPORTS {
            return reject("exported-services Name must be \"default\"");
        }
        check_meta(&self.meta)?;
        for (at, service) in self.services.iter().enumerate() {
            service.check().map_err(|reason| format!("Services[{at}]{reason}"))?;
        }
        Ok(())
    }
}
