//! The `service-resolver` config entry: subsets, redirects, failover and load balancing
//! (`spec/mesh.md` 2.5).

use super::defaults::{FailoverPolicy, LocalityUnsupported, PrioritizeByLocality, check_locality};
use super::parts::*;
use super::{Validate, entries};
use crate::ErrorList;
use crate::shape::{Nanos, records};
use std::collections::BTreeMap;
use tribune_codec::go_quote;
use tribune_filter::{ExpressionError, Filter};
use tribune_types::{CheckServiceNode, GoDuration};

entries! {
    /// Selects the instances that serve requests for a service.
    ServiceResolver {
        /// Timeout for establishing a connection; 5 s by default.
        "ConnectTimeout" => connect_timeout: GoDuration;
        /// Timeout for receiving a response.
        "RequestTimeout" => request_timeout: GoDuration;
        /// Subset used when a request names none.
        "DefaultSubset" => default_subset: String;
        /// Named subsets of the instances.
        "Subsets" => subsets: BTreeMap<String, Subset>;
        /// Sends all requests to another target.
        "Redirect" => redirect: Option<Redirect>;
        /// Failover targets by subset name; `*` applies to all subsets.
        "Failover" => failover: BTreeMap<String, Failover>;
        /// Consul Enterprise only.
        "PrioritizeByLocality" => prioritize_by_locality: Option<PrioritizeByLocality>;
        /// Load balancing policy.
        "LoadBalancer" => load_balancer: Option<LoadBalancer>;
    }
}

records! {
    /// A subset of a service's instances.
    Subset {
        /// Filter expression that selects the instances.
        "Filter" => filter: String;
        /// Excludes instances in the warning state.
        "OnlyPassing" => only_passing: bool;
    }

    /// The target that replaces a service.
    Redirect {
        /// Target service; the resolver's own if empty.
        "Service" => service: String;
        /// Target subset.
        "ServiceSubset" => service_subset: String;
        /// Consul Enterprise only.
        "Namespace" => namespace: String;
        /// Consul Enterprise only.
        "Partition" => partition: String;
        /// Target datacenter.
        "Datacenter" => datacenter: String;
        /// Peer that the target is imported from.
        "Peer" => peer: String;
        /// Consul Enterprise only.
        "SamenessGroup" => sameness_group: String;
    }

    /// The targets to use when no instance is healthy.
    Failover {
        /// Target service; the resolver's own if empty.
        "Service" => service: String;
        /// Target subset.
        "ServiceSubset" => service_subset: String;
        /// Consul Enterprise only.
        "Namespace" => namespace: String;
        /// Datacenters in priority order.
        "Datacenters" => datacenters: Vec<String>;
        /// Targets in priority order.
        "Targets" => targets: Vec<FailoverTarget>;
        /// Consul Enterprise only.
        "Policy" => policy: Option<FailoverPolicy>;
        /// Consul Enterprise only.
        "SamenessGroup" => sameness_group: String;
    }

    /// One failover target.
    FailoverTarget {
        /// Target service; the resolver's own if empty.
        "Service" => service: String;
        /// Target subset.
        "ServiceSubset" => service_subset: String;
        /// Consul Enterprise only.
        "Partition" => partition: String;
        /// Consul Enterprise only.
        "Namespace" => namespace: String;
        /// Target datacenter.
        "Datacenter" => datacenter: String;
        /// Peer that the target is imported from.
        "Peer" => peer: String;
    }

    /// A load balancing policy.
    LoadBalancer {
        /// `random`, `round_robin`, `least_request`, `ring_hash` or `maglev`.
        "Policy" => policy: String;
        /// For `ring_hash`.
        "RingHashConfig" => ring_hash_config: Option<RingHash>;
        /// For `least_request`.
        "LeastRequestConfig" => least_request_config: Option<LeastRequest>;
        /// Request attributes to hash.
        "HashPolicies" => hash_policies: Vec<HashPolicy>;
    }

    /// Settings of the `ring_hash` policy.
    RingHash {
        /// Minimum number of ring entries.
        "MinimumRingSize" => minimum_ring_size: u64;
        /// Maximum number of ring entries.
        "MaximumRingSize" => maximum_ring_size: u64;
    }

    /// Settings of the `least_request` policy.
    LeastRequest {
        /// Number of random instances to compare.
        "ChoiceCount" => choice_count: u32;
    }

    /// A request attribute used for consistent hashing.
    HashPolicy {
        /// `header`, `cookie` or `query_parameter`.
        "Field" => field: String;
        /// Name of the header, cookie or query parameter.
        "FieldValue" => field_value: String;
        /// Settings for generating the cookie if the request has none.
        "CookieConfig" => cookie_config: Option<Cookie>;
        /// Hashes the client's IP address.
        "SourceIP" => source_ip: bool;
        /// Skips the remaining policies if this one yields a hash.
        "Terminal" => terminal: bool;
    }

    /// Settings of a generated affinity cookie.
    Cookie {
        /// Generates a session cookie, without an expiry.
        "Session" => session: bool;
        /// Lifetime of the cookie.
        "TTL" => ttl: Nanos;
        /// Path attribute of the cookie.
        "Path" => path: String;
    }
}

/// Maximum number of failover targets. Each one appears in the chain of every service that reaches
/// this one.
const MAX_FAILOVER_TARGETS: usize = 1000;

/// Maximum length of a subset name.
const MAX_SUBSET_NAME_BYTES: usize = 63;

fn check_subset_name(name: &str) -> Result<(), SubsetNameError> {
    let is_inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name.is_empty() || name.len() > MAX_SUBSET_NAME_BYTES {
        return Err(SubsetNameError::Length);
    }
    if !name.bytes().all(is_inner) || name.starts_with('-') || name.ends_with('-') {
        return Err(SubsetNameError::Characters);
    }
    Ok(())
}

/// Rejects settings that require Consul Enterprise.
fn check_enterprise(set: &[(&'static str, &str)]) -> Result<(), EnterpriseSetting> {
    match set.iter().find(|(_, value)| !value.is_empty()) {
        Some((name, _)) => Err(EnterpriseSetting(name)),
        None => Ok(()),
    }
}

impl ServiceResolver {
    /// Returns whether the subset is defined. The empty name always is.
    pub fn has_subset(&self, name: &str) -> bool {
        name.is_empty() || self.subsets.contains_key(name)
    }

    /// Returns whether the resolver has only default settings.
    pub fn is_default(&self) -> bool {
        let (name, meta, hash) = (self.name.clone(), self.meta.clone(), self.hash);
        let (create_index, modify_index) = (self.create_index, self.modify_index);
        *self == ServiceResolver { name, meta, hash, create_index, modify_index, ..ServiceResolver::default() }
    }

    /// Returns whether `service` refers to this resolver's service, whose subsets can be checked
    /// here.
    fn is_same_service(&self, service: &str) -> bool {
        service.is_empty() || service == self.name
    }

    fn check_subsets(&self) -> Result<(), ResolverError> {
        for (name, subset) in &self.subsets {
            if name.is_empty() {
                return Err(ResolverError::EmptySubsetName);
            }
            check_subset_name(name)
                .map_err(|source| ResolverError::InvalidSubsetName { subset: name.to_owned(), source })?;
            Filter::<CheckServiceNode>::compile(&subset.filter)
                .map_err(|error| ResolverError::InvalidFilter { subset: name.clone(), source: Box::new(error) })?;
        }
        if !self.has_subset(&self.default_subset) {
            return Err(ResolverError::UnknownDefaultSubset(self.default_subset.clone()));
        }
        Ok(())
    }

    fn check_redirect(&self, redirect: &Redirect) -> Result<(), RedirectError> {
        let Redirect { service, service_subset, namespace, partition, datacenter, peer, sameness_group } = redirect;
        let enterprise = [("Partition", partition), ("Namespace", namespace), ("SamenessGroup", sameness_group)];
        check_enterprise(&enterprise.map(|(name, value)| (name, value.as_str()))).map_err(RedirectError::Enterprise)?;
        if !self.failover.is_empty() {
            return Err(RedirectError::WithFailover);
        }
        if *redirect == Redirect::default() {
            return Err(RedirectError::Empty);
        }
        let (has_peer, has_subset) = (!peer.is_empty(), !service_subset.is_empty());
        match () {
            () if has_peer && has_subset => Err(RedirectError::PeerWithSubset),
            () if has_peer && !datacenter.is_empty() => Err(RedirectError::PeerWithDatacenter),
            () if service.is_empty() && has_subset => Err(RedirectError::SubsetWithoutService),
            () if service.is_empty() && has_peer => Err(RedirectError::PeerWithoutService),
            () if *service == self.name && !self.has_subset(service_subset) => {
                Err(RedirectError::UnknownSubset { subset: service_subset.to_owned(), service: self.name.clone() })
            }
            () => Ok(()),
        }
    }

    fn check_failover(&self, subset: &str, failover: &Failover) -> Result<(), FailoverError> {
        let Failover { service, service_subset, namespace, datacenters, targets, policy, sameness_group } = failover;
        check_enterprise(&[("Namespace", namespace), ("SamenessGroup", sameness_group)])?;
        if subset != WILDCARD && (subset.is_empty() || !self.has_subset(subset)) {
            return Err(FailoverError::UnknownSubset);
        }
        if *failover == (Failover { policy: policy.clone(), ..Failover::default() }) {
            return Err(FailoverError::Empty);
        }
        if policy.as_ref().is_some_and(|policy| !policy.mode.is_empty()) {
            return Err(FailoverError::Policy);
        }
        if self.is_same_service(service) && !self.has_subset(service_subset) {
            return Err(FailoverError::UnknownServiceSubset {
                subset: service_subset.clone(),
                service: service.clone(),
            });
        }
        if targets.len().max(datacenters.len()) > MAX_FAILOVER_TARGETS {
            return Err(FailoverError::TooManyTargets);
        }
        let exclusive_fields = [("Datacenters", datacenters.is_empty()), ("ServiceSubset", service_subset.is_empty())];
        let also = exclusive_fields.into_iter().chain([("Service", service.is_empty())]);
        if !targets.is_empty()
            && let Some((what, _)) = also.into_iter().find(|(_, empty)| !empty)
        {
            return Err(FailoverError::TargetsConflict(what));
        }
        Ok(())
    }

    fn check_target(&self, target: &FailoverTarget) -> Result<(), FailoverError> {
        let FailoverTarget { service, service_subset, partition, namespace, datacenter, peer } = target;
        check_enterprise(&[("Partition", partition), ("Namespace", namespace)])?;
        if !peer.is_empty() && !service_subset.is_empty() {
            return Err(FailoverError::PeerWithSubset);
        }
        if !peer.is_empty() && !datacenter.is_empty() {
            return Err(FailoverError::PeerWithDatacenter);
        }
        if self.is_same_service(service) && !self.has_subset(service_subset) {
            return Err(FailoverError::UnknownServiceSubset {
                subset: service_subset.to_owned(),
                service: self.name.clone(),
            });
        }
        Ok(())
    }

    fn check_failovers(&self) -> Result<(), ResolverError> {
        for (subset, failover) in &self.failover {
            self.check_failover(subset, failover)
                .map_err(|source| ResolverError::Failover { subset: subset.to_owned(), source })?;
            for (index, target) in failover.targets.iter().enumerate() {
                let checked = self.check_target(target);
                checked.map_err(|source| ResolverError::FailoverTarget { subset: subset.to_owned(), index, source })?;
            }
            if failover.datacenters.iter().any(String::is_empty) {
                return Err(ResolverError::EmptyFailoverDatacenter(subset.to_owned()));
            }
        }
        Ok(())
    }
}

impl Validate for ServiceResolver {
    type Error = ResolverError;

    fn check(&self) -> Result<(), ResolverError> {
        check_meta(&self.meta)?;
        self.check_subsets()?;
        check_locality(self.prioritize_by_locality.as_ref())?;
        self.redirect.as_ref().map_or(Ok(()), |redirect| self.check_redirect(redirect))?;
        self.check_failovers()?;
        for (name, timeout) in [("ConnectTimeout", self.connect_timeout), ("RequestTimeout", self.request_timeout)] {
            if timeout.0 < 0 {
                return Err(ResolverError::NegativeTimeout { field: name, value: timeout });
            }
        }
        Ok(self.load_balancer.as_ref().map_or(Ok(()), LoadBalancer::check)?)
    }
}

impl LoadBalancer {
    /// Returns whether the policy uses consistent hashing.
    pub fn is_hash_based(&self) -> bool {
        matches!(self.policy.as_str(), "maglev" | "ring_hash")
    }

    fn check(&self) -> Result<(), LoadBalancerError> {
        if !matches!(self.policy.as_str(), "" | "random" | "round_robin" | "least_request") && !self.is_hash_based() {
            return Err(LoadBalancerError::UnknownPolicy(self.policy.clone()));
        }
        let misplaced = match (&self.ring_hash_config, &self.least_request_config) {
            (Some(_), _) if self.policy != "ring_hash" => Some("RingHashConfig"),
            (_, Some(_)) if self.policy != "least_request" => Some("LeastRequestConfig"),
            _ => None,
        };
        if let Some(what) = misplaced {
            return Err(LoadBalancerError::MisplacedConfig { field: what, policy: self.policy.clone() });
        }
        if !self.is_hash_based() && !self.hash_policies.is_empty() {
            return Err(LoadBalancerError::UnexpectedHashPolicies(self.policy.clone()));
        }
        for (index, policy) in self.hash_policies.iter().enumerate() {
            policy.check().map_err(|source| LoadBalancerError::HashPolicy { index, source })?;
        }
        Ok(())
    }
}

impl HashPolicy {
    fn check(&self) -> Result<(), HashPolicyError> {
        let HashPolicy { field, field_value, cookie_config, source_ip, .. } = self;
        match (field.as_str(), field_value.as_str()) {
            ("" | "header" | "cookie" | "query_parameter", _) => {}
            _ => return Err(HashPolicyError::UnknownField(field.to_owned())),
        }
        match (field.is_empty(), field_value.is_empty()) {
            (false, _) if *source_ip => {
                return Err(HashPolicyError::FieldWithSourceIp(field.to_owned()));
            }
            (_, false) if *source_ip => return Err(HashPolicyError::ValueWithSourceIp),
            (false, true) => return Err(HashPolicyError::FieldWithoutValue(field.to_owned())),
            (true, false) => return Err(HashPolicyError::ValueWithoutField),
            _ => {}
        }
        match cookie_config {
            Some(_) if field != "cookie" => Err(HashPolicyError::UnexpectedCookieConfig(field.to_owned())),
            Some(cookie) if cookie.session && !cookie.ttl.0.is_zero() => Err(HashPolicyError::SessionCookieWithTtl),
            _ => Ok(()),
        }
    }
}

/// An invalid `service-resolver` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolverError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// A subset has no name.
    #[error("Subset defined with empty name")]
    EmptySubsetName,
    /// A subset's name is not a DNS label.
    #[error("Subset {} is invalid: {source}", go_quote(subset))]
    InvalidSubsetName {
        /// Name of the subset.
        subset: String,
        /// The cause.
        source: SubsetNameError,
    },
    /// A subset's filter expression does not parse.
    #[error("Filter for subset {} is not a valid expression: {source}", go_quote(subset))]
    InvalidFilter {
        /// Name of the subset.
        subset: String,
        /// The cause.
        source: Box<ExpressionError>,
    },
    /// This default subset is not defined.
    #[error("DefaultSubset {} is not a valid subset", go_quote(_0))]
    UnknownDefaultSubset(String),
    /// Locality-aware routing is enabled.
    #[error(transparent)]
    Locality(#[from] LocalityUnsupported),
    /// The redirect is invalid.
    #[error(transparent)]
    Redirect(#[from] RedirectError),
    /// The failover of a subset is invalid.
    #[error("Bad Failover[{}]: {source}", go_quote(subset))]
    Failover {
        /// Name of the subset.
        subset: String,
        /// The cause.
        source: FailoverError,
    },
    /// A failover target is invalid.
    #[error("Bad Failover[{}].Targets[{index}]: {source}", go_quote(subset))]
    FailoverTarget {
        /// Name of the subset.
        subset: String,
        /// Position in the list.
        index: usize,
        /// The cause.
        source: FailoverError,
    },
    /// The failover of this subset lists an empty datacenter.
    #[error("Bad Failover[{}].Datacenters: found empty datacenter", go_quote(_0))]
    EmptyFailoverDatacenter(String),
    /// A timeout is negative.
    #[error("Bad {field} '{value}', must be >= 0")]
    NegativeTimeout {
        /// Name of the field.
        field: &'static str,
        /// The given value.
        value: GoDuration,
    },
    /// The load balancing policy is invalid.
    #[error(transparent)]
    LoadBalancer(#[from] LoadBalancerError),
}

/// An invalid subset name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubsetNameError {
    /// The name is empty or too long.
    #[error("must be non-empty and 63 characters or fewer")]
    Length,
    /// The name has characters that a DNS label cannot have.
    #[error(
        "must be 63 characters or fewer, begin or end with lower case alphanumeric characters, and contain lower \
         case alphanumeric characters or '-' in between"
    )]
    Characters,
}

/// An invalid [`Redirect`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RedirectError {
    /// A field requires Consul Enterprise.
    #[error("Redirect: {0}")]
    Enterprise(#[source] EnterpriseSetting),
    /// The resolver also has a failover.
    #[error("Redirect and Failover cannot both be set")]
    WithFailover,
    /// No field is set.
    #[error("Redirect is empty")]
    Empty,
    /// Both a peer and a subset are set.
    #[error("Redirect.Peer cannot be set with Redirect.ServiceSubset")]
    PeerWithSubset,
    /// Both a peer and a datacenter are set.
    #[error("Redirect.Peer cannot be set with Redirect.Datacenter")]
    PeerWithDatacenter,
    /// A subset is set without a service.
    #[error("Redirect.ServiceSubset defined without Redirect.Service")]
    SubsetWithoutService,
    /// A peer is set without a service.
    #[error("Redirect.Peer defined without Redirect.Service")]
    PeerWithoutService,
    /// The target is an undefined subset of the same service.
    #[error("Redirect.ServiceSubset {} is not a valid subset of {}", go_quote(subset), go_quote(service))]
    UnknownSubset {
        /// Name of the subset.
        subset: String,
        /// Name of the service.
        service: String,
    },
}

/// An invalid [`Failover`] or [`FailoverTarget`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailoverError {
    /// A field requires Consul Enterprise.
    #[error(transparent)]
    Enterprise(#[from] EnterpriseSetting),
    /// The failover's key is neither `*` nor a defined subset.
    #[error("not a valid subset subset")]
    UnknownSubset,
    /// The failover has no target.
    #[error("one of Service, ServiceSubset, Namespace, Targets, SamenessGroup, or Datacenters is required")]
    Empty,
    /// A failover policy is set.
    #[error("Setting failover policies requires Consul Enterprise")]
    Policy,
    /// The target is an undefined subset of the same service.
    #[error("ServiceSubset {} is not a valid subset of {}", go_quote(subset), go_quote(service))]
    UnknownServiceSubset {
        /// Name of the subset.
        subset: String,
        /// Name of the service.
        service: String,
    },
    /// There are too many targets or datacenters.
    #[error("more than {MAX_FAILOVER_TARGETS} targets")]
    TooManyTargets,
    /// `Targets` is set together with this field.
    #[error("Targets cannot be set with {0}")]
    TargetsConflict(&'static str),
    /// Both a peer and a subset are set.
    #[error("Peer cannot be set with ServiceSubset")]
    PeerWithSubset,
    /// Both a peer and a datacenter are set.
    #[error("Peer cannot be set with Datacenter")]
    PeerWithDatacenter,
}

/// An invalid [`LoadBalancer`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadBalancerError {
    /// This policy is not supported.
    #[error("Bad LoadBalancer policy: {} is not supported", go_quote(_0))]
    UnknownPolicy(String),
    /// The settings of another policy are set.
    #[error(
        "Bad LoadBalancer configuration. {field} specified for incompatible load balancing policy {}",
        go_quote(policy)
    )]
    MisplacedConfig {
        /// Name of the field.
        field: &'static str,
        /// The load balancing policy.
        policy: String,
    },
    /// Hash policies are set, but this policy does not hash.
    #[error("Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: {}", go_quote(_0))]
    UnexpectedHashPolicies(String),
    /// A hash policy is invalid.
    #[error("Bad LoadBalancer HashPolicy[{index}]: {source}")]
    HashPolicy {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: HashPolicyError,
    },
}

/// An invalid [`HashPolicy`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashPolicyError {
    /// This field cannot be hashed.
    #[error("{} is not a supported field", go_quote(_0))]
    UnknownField(String),
    /// Both this field and the source IP are hashed.
    #[error("A single hash policy cannot hash both a source address and a {}", go_quote(_0))]
    FieldWithSourceIp(String),
    /// Both a field value and the source IP are set.
    #[error("A FieldValue cannot be specified when hashing SourceIP")]
    ValueWithSourceIp,
    /// This field has no value.
    #[error("Field {} was specified without a FieldValue", go_quote(_0))]
    FieldWithoutValue(String),
    /// A value is set without a field.
    #[error("FieldValue requires a Field to apply to")]
    ValueWithoutField,
    /// Cookie settings are set for this field, which is not a cookie.
    #[error("cookie_config provided for {}", go_quote(_0))]
    UnexpectedCookieConfig(String),
    /// A session cookie has a TTL.
    #[error("a session cookie cannot have an associated TTL")]
    SessionCookieWithTtl,
}

/// The name of a field that is set but requires Consul Enterprise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Setting {0} requires Consul Enterprise")]
pub struct EnterpriseSetting(pub &'static str);
