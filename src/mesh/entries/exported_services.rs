//! The `exported-services` config entry, which exports services to cluster peers (`spec/mesh.md`
//! 2.10), and sameness groups.

use super::parts::*;
use super::{Validate, entries};
use crate::ErrorList;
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
    type Error = SamenessGroupError;

    fn check(&self) -> Result<(), SamenessGroupError> {
        Err(SamenessGroupError::EnterpriseOnly)
    }
}

impl ExportedService {
    /// Validates the service at `index` in the entry.
    fn check(&self, index: usize) -> Result<(), ExportedServicesError> {
        if self.name.is_empty() {
            return Err(ExportedServicesError::MissingServiceName(index));
        }
        if self.consumers.is_empty() {
            return Err(ExportedServicesError::NoConsumers(index));
        }
        for (at, Consumer { partition, peer_name, sameness_group }) in self.consumers.iter().enumerate() {
            let named = [partition, peer_name, sameness_group].iter().filter(|name| !name.is_empty()).count();
            let source = match (partition.as_str(), peer_name.as_str()) {
                (partition, _) if !matches!(partition, "" | EXPORTS) => ConsumerError::Partition,
                _ if !sameness_group.is_empty() => ConsumerError::SamenessGroup,
                _ if named > 1 => ConsumerError::Ambiguous,
                (_, WILDCARD) => ConsumerError::WildcardPeer,
                _ => continue,
            };
            return Err(ExportedServicesError::Consumer { index, consumer: at, source });
        }
        Ok(())
    }
}

impl Validate for ExportedServices {
    type Error = ExportedServicesError;

    fn check(&self) -> Result<(), ExportedServicesError> {
        if self.name != EXPORTS {
            return Err(ExportedServicesError::InvalidName);
        }
        check_meta(&self.meta)?;
        for (index, service) in self.services.iter().enumerate() {
            service.check(index)?;
        }
        Ok(())
    }
}

/// An invalid `exported-services` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExportedServicesError {
    /// The entry is not named `default`.
    #[error("exported-services Name must be \"default\"")]
    InvalidName,
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// The service at this position has no name.
    #[error("Services[{0}]: service name cannot be empty")]
    MissingServiceName(usize),
    /// The service at this position has no consumers.
    #[error("Services[{0}]: must have at least one consumer")]
    NoConsumers(usize),
    /// A consumer is invalid.
    #[error("Services[{index}].Consumers[{consumer}]: {source}")]
    Consumer {
        /// Position of the service.
        index: usize,
        /// Position of the consumer.
        consumer: usize,
        /// The cause.
        source: ConsumerError,
    },
}

/// An invalid `sameness-group` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SamenessGroupError {
    /// The kind requires Consul Enterprise.
    #[error("sameness-groups are an enterprise-only feature")]
    EnterpriseOnly,
}

/// An invalid [`Consumer`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsumerError {
    /// A partition other than `default` is set.
    #[error("partitions are an enterprise-only feature")]
    Partition,
    /// A sameness group is set.
    #[error("sameness-groups are an enterprise-only feature")]
    SamenessGroup,
    /// More than one field is set.
    #[error("must define at most one of Peer, Partition, or SamenessGroup")]
    Ambiguous,
    /// The peer is `*`.
    #[error("exporting to all peers (wildcard) is not supported")]
    WildcardPeer,
}
