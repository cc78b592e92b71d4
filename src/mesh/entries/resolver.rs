//! The `service-resolver` config entry: subsets, redirects, failover and load balancing
//! (`spec/mesh.md` 2.5).

use super::defaults::{FailoverPolicy, PrioritizeByLocality, check_locality};
use super::parts::*;
use super::{Validate, entries};
use crate::shape::{Nanos, records};
use std::collections::BTreeMap;
use tribune_codec::go_quote;
use tribune_filter::Filter;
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

fn check_subset_name(name: &str) -> Result<(), String> {
    let is_inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name.is_empty() || name.len() > MAX_SUBSET_NAME_BYTES {
        return reject("must be non-empty and 63 characters or fewer");
    }
    if !name.bytes().all(is_inner) || name.starts_with('-') || name.ends_with('-') {
        return reject(
            "must be 63 characters or fewer, begin or end with lower case alphanumeric characters, and contain lower case \
             alphanumeric characters or '-' in between",
        );
    }
    Ok(())
}

/// Rejects settings that require Consul Enterprise.
fn check_enterprise(set: &[(&str, &str)]) -> Result<(), String> {
    match set.iter().find(|(_, value)| !value.is_empty()) {
        Some((name, _)) => reject(format!("Setting {name} requires Consul Enterprise")),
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

    fn check_subsets(&self) -> Result<(), String> {
        for (name, subset) in &self.subsets {
            if name.is_empty() {
                return reject("Subset defined with empty name");
            }
            check_subset_name(name).map_err(|reason| format!("Subset {} is invalid: {reason}", go_quote(name)))?;
            Filter::<CheckServiceNode>::parse(&subset.filter).map_err(|error| {
                let reason = error.message.strip_prefix("Failed to create boolean expression evaluator: ");
                let reason = reason.unwrap_or(&error.message);
                format!("Filter for subset {} is not a valid expression: {reason}", go_quote(name))
            })?;
        }
        if !self.has_subset(&self.default_subset) {
            return reject(format!("DefaultSubset {} is not a valid subset", go_quote(&self.default_subset)));
        }
        Ok(())
    }

    fn check_redirect(&self, redirect: &Redirect) -> Result<(), String> {
        let Redirect { service, service_subset, namespace, partition, datacenter, peer, sameness_group } = redirect;
        let enterprise = [("Partition", partition), ("Namespace", namespace), ("SamenessGroup", sameness_group)];
        check_enterprise(&enterprise.map(|(name, value)| (name, value.as_str())))
            .map_err(|reason| format!("Redirect: {reason}"))?;
        if !self.failover.is_empty() {
            return reject("Redirect and Failover cannot both be set");
        }
        if *redirect == Redirect::default() {
            return reject("Redirect is empty");
        }
        let (has_peer, has_subset) = (!peer.is_empty(), !service_subset.is_empty());
        match () {
            () if has_peer && has_subset => reject("Redirect.Peer cannot be set with Redirect.ServiceSubset"),
            () if has_peer && !datacenter.is_empty() => reject("Redirect.Peer cannot be set with Redirect.Datacenter"),
            () if service.is_empty() && has_subset => reject("Redirect.ServiceSubset defined without Redirect.Service"),
            () if service.is_empty() && has_peer => reject("Redirect.Peer defined without Redirect.Service"),
            () if *service == self.name && !self.has_subset(service_subset) => reject(format!(
                "Redirect.ServiceSubset {} is not a valid subset of {}",
                go_quote(service_subset),
                go_quote(&self.name)
            )),
            () => Ok(()),
        }
    }

    fn check_failover(&self, subset: &str, failover: &Failover) -> Result<(), String> {
        let Failover { service, service_subset, namespace, datacenters, targets, policy, sameness_group } = failover;
        check_enterprise(&[("Namespace", namespace), ("SamenessGroup", sameness_group)])?;
        if subset != WILDCARD && (subset.is_empty() || !self.has_subset(subset)) {
            return reject("not a valid subset subset");
        }
        if *failover == (Failover { policy: policy.clone(), ..Failover::default() }) {
            return reject(
                "one of Service, ServiceSubset, Namespace, Targets, SamenessGroup, or Datacenters is required",
            );
        }
        if policy.as_ref().is_some_and(|policy| !policy.mode.is_empty()) {
            return reject("Setting failover policies requires Consul Enterprise");
        }
        if self.is_same_service(service) && !self.has_subset(service_subset) {
            return reject(format!(
                "ServiceSubset {} is not a valid subset of {}",
                go_quote(service_subset),
                go_quote(service)
            ));
        }
        if targets.len().max(datacenters.len()) > MAX_FAILOVER_TARGETS {
            return reject(format!("more than {MAX_FAILOVER_TARGETS} targets"));
        }
        let also = [("Datacenters", datacenters.is_empty()), ("ServiceSubset", service_subset.is_empty())];
        let also = also.into_iter().chain([("Service", service.is_empty())]);
        if !targets.is_empty()
            && let Some((what, _)) = also.into_iter().find(|(_, empty)| !empty)
        {
            return reject(format!("Targets cannot be set with {what}"));
        }
        Ok(())
    }

    fn check_target(&self, target: &FailoverTarget) -> Result<(), String> {
        let FailoverTarget { service, service_subset, partition, namespace, datacenter, peer } = target;
        check_enterprise(&[("Partition", partition), ("Namespace", namespace)])?;
        if !peer.is_empty() && !service_subset.is_empty() {
            return reject("Peer cannot be set with ServiceSubset");
        }
        if !peer.is_empty() && !datacenter.is_empty() {
            return reject("Peer cannot be set with Datacenter");
        }
        if self.is_same_service(service) && !self.has_subset(service_subset) {
            return reject(format!(
                "ServiceSubset {} is not a valid subset of {}",
                go_quote(service_subset),
                go_quote(&self.name)
            ));
        }
        Ok(())
    }

    fn check_failovers(&self) -> Result<(), String> {
        for (subset, failover) in &self.failover {
            let quoted = go_quote(subset);
            self.check_failover(subset, failover).map_err(|reason| format!("Bad Failover[{quoted}]: {reason}"))?;
            for (at, target) in failover.targets.iter().enumerate() {
                let checked = self.check_target(target);
                checked.map_err(|reason| format!("Bad Failover[{quoted}].Targets[{at}]: {reason}"))?;
            }
            if failover.datacenters.iter().any(String::is_empty) {
                return reject(format!("Bad Failover[{quoted}].Datacenters: found empty datacenter"));
            }
        }
        Ok(())
    }
}

impl Validate for ServiceResolver {
    fn check(&self) -> Result<(), String> {
        check_meta(&self.meta)?;
        self.check_subsets()?;
        check_locality(self.prioritize_by_locality.as_ref())?;
        self.redirect.as_ref().map_or(Ok(()), |redirect| self.check_redirect(redirect))?;
        self.check_failovers()?;
        for (name, timeout) in [("ConnectTimeout", self.connect_timeout), ("RequestTimeout", self.request_timeout)] {
            if timeout.0 < 0 {
                return reject(format!("Bad {name} '{timeout}', must be >= 0"));
            }
        }
        self.load_balancer.as_ref().map_or(Ok(()), LoadBalancer::check)
    }
}

impl LoadBalancer {
    /// Returns whether the policy uses consistent hashing.
    pub fn is_hash_based(&self) -> bool {
        matches!(self.policy.as_str(), "maglev" | "ring_hash")
    }

    fn check(&self) -> Result<(), String> {
        let policy = go_quote(&self.policy);
        if !matches!(self.policy.as_str(), "" | "random" | "round_robin" | "least_request") && !self.is_hash_based() {
            return reject(format!("Bad LoadBalancer policy: {policy} is not supported"));
        }
        let misplaced = match (&self.ring_hash_config, &self.least_request_config) {
            (Some(_), _) if self.policy != "ring_hash" => Some("RingHashConfig"),
            (_, Some(_)) if self.policy != "least_request" => Some("LeastRequestConfig"),
            _ => None,
        };
        if let Some(what) = misplaced {
            return reject(format!(
                "Bad LoadBalancer configuration. {what} specified for incompatible load balancing policy {policy}"
            ));
        }
        if !self.is_hash_based() && !self.hash_policies.is_empty() {
            return reject(format!(
                "Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: {policy}"
            ));
        }
        for (at, policy) in self.hash_policies.iter().enumerate() {
            policy.check().map_err(|reason| format!("Bad LoadBalancer HashPolicy[{at}]: {reason}"))?;
        }
        Ok(())
    }
}

impl HashPolicy {
    fn check(&self) -> Result<(), String> {
        let HashPolicy { field, field_value, cookie_config, source_ip, .. } = self;
        let quoted = go_quote(field);
        match (field.as_str(), field_value.as_str()) {
            ("" | "header" | "cookie" | "query_parameter", _) => {}
            _ => return reject(format!("{quoted} is not a supported field")),
        }
        match (field.is_empty(), field_value.is_empty()) {
            (false, _) if *source_ip => {
                return reject(format!("A single hash policy cannot hash both a source address and a {quoted}"));
            }
            (_, false) if *source_ip => return reject("A FieldValue cannot be specified when hashing SourceIP"),
            (false, true) => return reject(format!("Field {quoted} was specified without a FieldValue")),
            (true, false) => return reject("FieldValue requires a Field to apply to"),
            _ => {}
        }
        match cookie_config {
            Some(_) if field != "cookie" => reject(format!("cookie_config provided for {quoted}")),
            Some(cookie) if cookie.session && !cookie.ttl.0.is_zero() => {
                reject("a session cookie cannot have an associated TTL")
            }
            _ => Ok(()),
        }
    }
}
