//! The state machine of the incremental (delta) xDS protocol: subscriptions, ACKs and NACKs, and
//! the order of updates (<https://www.envoyproxy.io/docs/envoy/latest/api-docs/xds_protocol>,
//! `spec/mesh.md` 13.1). It does no I/O: requests and resources go in, and responses come out.

use crate::encode::TYPE_PREFIX;
use crate::messages::{Any, DeltaDiscoveryRequest, DeltaDiscoveryResponse, Resource};
use crate::resources::{Kind, Resources};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of resource names that one Envoy may subscribe to, per resource type.
pub const MAX_NAMES: usize = 100_000;

/// Maximum size of the names and versions stored for one Envoy, per resource type.
const MAX_STORED_BYTES: usize = 32 << 20;

/// The wildcard resource name.
const ALL: &str = "*";

/// The state of a delta xDS stream with one Envoy.
#[derive(Default)]
pub struct DeltaSession {
    resources: Resources,
    /// Whether the first resources have arrived. Before that, even an empty response would be
    /// wrong.
    is_ready: bool,
    responses_sent: u64,
    kinds: [Subscription; Kind::ALL.len()],
}

/// Envoy's subscription and known versions for one resource type.
#[derive(Default)]
struct Subscription {
    /// Whether Envoy has subscribed and is waiting for a response, even an empty one.
    is_waiting: bool,
    is_wildcard: bool,
    names: BTreeSet<String>,
    /// Versions that were sent.
    sent: BTreeMap<String, String>,
    /// Nonce of the response that has not been acknowledged yet.
    pending_nonce: Option<String>,
}

/// A response that Envoy rejected.
#[derive(Debug, PartialEq, Eq)]
pub struct Nack {
    /// Type of the rejected resources.
    pub kind: Kind,
    /// Envoy's error message.
    pub reason: String,
}

impl Subscription {
    /// Returns the unused part of [`MAX_STORED_BYTES`].
    fn free_bytes(&self) -> usize {
        let versions = self.sent.iter().map(|(name, version)| name.len() + version.len());
        MAX_STORED_BYTES.saturating_sub(self.names.iter().map(String::len).chain(versions).sum())
    }

    fn wants(&self, name: &str) -> bool {
        self.is_wildcard || self.names.contains(name)
    }
}

impl DeltaSession {
    /// Replaces the current resources.
    pub fn update(&mut self, resources: Resources) {
        (self.resources, self.is_ready) = (resources, true);
    }

    /// Processes a request. Unknown resource types are ignored.
    ///
    /// # Errors
    /// Returns an error if the request is a NACK. Envoy keeps its previous resources and is sent
    /// the next change.
    pub fn handle_request(&mut self, request: DeltaDiscoveryRequest) -> Result<(), Nack> {
        let Some(kind) = Kind::from_type_url(&request.type_url) else { return Ok(()) };
        let subscription = &mut self.kinds[kind as usize];
        let is_first = request.response_nonce.is_empty();
        let names = request.resource_names_subscribe;
        if is_first
            && (names.is_empty() && subscription.names.is_empty())
            && matches!(kind, Kind::Cluster | Kind::Listener)
        {
            subscription.is_wildcard = true;
            subscription.is_waiting = true;
        }
        let adds_nothing = names.is_empty() && request.initial_resource_versions.is_empty();
        let mut free = if adds_nothing { 0 } else { subscription.free_bytes() };
        let mut reserve = |bytes: usize| free.checked_sub(bytes).map(|rest| free = rest).is_some();
        if is_first {
            for (name, version) in request.initial_resource_versions {
                if subscription.sent.len() < MAX_NAMES && reserve(name.len() + version.len()) {
                    subscription.sent.insert(name, version);
                }
            }
        }
        for name in names {
            if name == ALL {
                (subscription.is_wildcard, subscription.is_waiting) = (true, true);
            } else if subscription.names.len() < MAX_NAMES && reserve(name.len()) {
                // A client that subscribes again has dropped its copy.
                if !is_first {
                    subscription.sent.remove(&name);
                }
                subscription.names.insert(name);
            }
        }
        for name in request.resource_names_unsubscribe {
            subscription.is_wildcard &= name != ALL;
            subscription.names.remove(&name);
            subscription.sent.remove(&name);
        }
        if subscription.pending_nonce.as_ref().is_some_and(|open| *open == request.response_nonce) {
            subscription.pending_nonce = None;
        }
        request.error_detail.map_or(Ok(()), |error| Err(Nack { kind, reason: error.message }))
    }

    fn awaits_ack(&self, kind: Kind) -> bool {
        self.kinds[kind as usize].pending_nonce.is_some()
    }

    /// Returns whether Envoy lacks the current version of a subscribed resource.
    fn lacks(&self, kind: Kind) -> bool {
        let subscription = &self.kinds[kind as usize];
        let current = self.resources.by_kind(kind);
        current.iter().any(|(name, new)| subscription.wants(name) && subscription.sent.get(name) != Some(&new.version))
    }

    /// Returns whether Envoy has a resource that no longer exists.
    fn has_removed(&self, kind: Kind) -> bool {
        let subscription = &self.kinds[kind as usize];
        subscription.is_wildcard
            && subscription.sent.keys().any(|name| !self.resources.by_kind(kind).contains_key(name))
    }

    /// Returns the next response that can be sent now, if any.
    pub fn respond(&mut self) -> Option<DeltaDiscoveryResponse> {
        if !self.is_ready {
            return None;
        }
        Kind::ALL.into_iter().find_map(|kind| self.next_response(kind))
    }

    fn next_response(&mut self, kind: Kind) -> Option<DeltaDiscoveryResponse> {
        // Make before break: listeners and routes wait for their clusters and endpoints.
        let is_early = matches!(kind, Kind::Listener | Kind::Routes)
            && [Kind::Cluster, Kind::Endpoints].into_iter().any(|kind| self.awaits_ack(kind) || self.lacks(kind));
        if self.awaits_ack(kind) || is_early {
            return None;
        }
        // Likewise, a cluster is removed only after the listeners and routes that refer to it.
        let may_remove = kind != Kind::Cluster
            || ![Kind::Listener, Kind::Routes]
                .into_iter()
                .any(|kind| self.awaits_ack(kind) || self.lacks(kind) || self.has_removed(kind));
        let current = self.resources.by_kind(kind);
        let subscription = &mut self.kinds[kind as usize];
        let url = format!("{TYPE_PREFIX}{}", kind.message());
        let new = current
            .iter()
            .filter(|(name, new)| subscription.wants(name) && subscription.sent.get(*name) != Some(&new.version));
        let resources: Vec<Resource> = new
            .map(|(name, new)| Resource {
                version: new.version.clone(),
                resource: Some(Any { type_url: url.clone(), value: new.body.clone() }),
                name: name.clone(),
            })
            .collect();
        let removed = subscription
            .sent
            .keys()
            .filter(|name| may_remove && subscription.is_wildcard && !current.contains_key(*name));
        let removed_resources: Vec<String> = removed.cloned().collect();
        if resources.is_empty() && removed_resources.is_empty() && !subscription.is_waiting {
            return None;
        }
        self.responses_sent += 1;
        let nonce = format!("{:08x}", self.responses_sent);
        subscription.is_waiting = false;
        subscription.pending_nonce = Some(nonce.clone());
        removed_resources.iter().for_each(|name| drop(subscription.sent.remove(name)));
        subscription.sent.extend(resources.iter().map(|resource| (resource.name.clone(), resource.version.clone())));
        // When a cluster or listener is updated, Envoy needs its endpoints or routes again.
        let child = match kind {
            Kind::Cluster => Some(Kind::Endpoints),
            Kind::Listener => Some(Kind::Routes),
            _ => None,
        };
        if let Some(child) = child {
            let parents: BTreeSet<&str> = resources.iter().map(|resource| resource.name.as_str()).collect();
            let belongs = |name: &str| match kind {
                Kind::Cluster => parents.contains(name),
                _ => parents.iter().any(|parent| parent.strip_prefix(name).is_some_and(|rest| rest.starts_with(':'))),
            };
            self.kinds[child as usize].sent.retain(|name, _| !belongs(name));
        }
        Some(DeltaDiscoveryResponse { resources, type_url: url, nonce, removed_resources })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_requests_store_a_bounded_number_of_versions_and_bytes() {
        for (count, length) in [(60_000, 8), (12, 1 << 20)] {
            let mut session = DeltaSession::default();
            for round in 0..4 {
                let names = (0..count).map(|number| format!("{round}-{number}-{}", "a".repeat(length)));
                let request = DeltaDiscoveryRequest {
                    type_url: format!("{TYPE_PREFIX}{}", Kind::Endpoints.message()),
                    resource_names_subscribe: names.clone().collect(),
                    initial_resource_versions: names.map(|name| (name, String::new())).collect(),
                    ..DeltaDiscoveryRequest::default()
                };
                session.handle_request(request).expect("accepted");
            }
            let stored = &session.kinds[Kind::Endpoints as usize];
            assert!(stored.sent.len() <= MAX_NAMES);
            assert!(stored.names.iter().chain(stored.sent.keys()).map(String::len).sum::<usize>() <= MAX_STORED_BYTES);
        }
    }
}
