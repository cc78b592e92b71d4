//! The `service-defaults` and `proxy-defaults` config entries: default settings for one service and
//! for all proxies (`spec/mesh.md` 2.1, 2.2).

use super::extensions::extension_errors;
use super::parts::*;
use super::{Validate, entries};
use crate::decode::coerce_known;
use crate::shape::{Shaped, records};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_codec::go_quote;
use tribune_types::service::{Expose, MeshGateway, TransparentProxy};

/// The only valid name for a `proxy-defaults` entry.
pub const GLOBAL: &str = "global";

/// The only connection balancing strategy besides the default.
const EXACT_BALANCE: &str = "exact_balance";

entries! {
    /// Default settings for one service.
    ServiceDefaults {
        /// `tcp`, `http`, `http2` or `grpc`.
        "Protocol" => protocol: String, always;
        /// `transparent` or `direct`.
        "Mode" => mode: String;
        /// Transparent proxy settings.
        "TransparentProxy" => transparent_proxy: TransparentProxy;
        /// `strict` or `permissive`.
        "MutualTLSMode" => mutual_tls_mode: String;
        /// Mesh gateway mode for cross-datacenter traffic.
        "MeshGateway" => mesh_gateway: MeshGateway;
        /// Paths exposed without mTLS.
        "Expose" => expose: Expose;
        /// SNI name to use for a service outside the mesh.
        "ExternalSNI" => external_sni: String;
        /// Settings for the service's upstreams.
        "UpstreamConfig" => upstream_config: Option<UpstreamDefaults>;
        /// Address of an external service.
        "Destination" => destination: Option<Destination>;
        /// Maximum number of inbound connections per instance.
        "MaxInboundConnections" => max_inbound_connections: i64;
        /// Timeout for connecting to the local application, in milliseconds.
        "LocalConnectTimeoutMs" => local_connect_timeout_ms: i64;
        /// Timeout for the local application's response, in milliseconds.
        "LocalRequestTimeoutMs" => local_request_timeout_ms: i64;
        /// `exact_balance` distributes connections evenly across the proxy's threads.
        "BalanceInboundConnections" => balance_inbound_connections: String;
        /// Consul Enterprise only.
        "RateLimits" => rate_limits: Option<Value>;
        /// Envoy extensions to apply.
        "EnvoyExtensions" => envoy_extensions: Vec<EnvoyExtension>;
    }

    /// Default settings for all proxies.
    ProxyDefaults {
        /// Opaque proxy configuration. Its `protocol` is the default for all services.
        "Config" => config: BTreeMap<String, Value>, always;
        /// `transparent` or `direct`.
        "Mode" => mode: String;
        /// Transparent proxy settings.
        "TransparentProxy" => transparent_proxy: TransparentProxy;
        /// `strict` or `permissive`.
        "MutualTLSMode" => mutual_tls_mode: String;
        /// Mesh gateway mode for cross-datacenter traffic.
        "MeshGateway" => mesh_gateway: MeshGateway;
        /// Paths exposed without mTLS.
        "Expose" => expose: Expose;
        /// Access log settings.
        "AccessLogs" => access_logs: AccessLogs;
        /// Envoy extensions to apply.
        "EnvoyExtensions" => envoy_extensions: Vec<EnvoyExtension>;
        /// Consul Enterprise only.
        "FailoverPolicy" => failover_policy: Option<FailoverPolicy>;
        /// Consul Enterprise only.
        "PrioritizeByLocality" => prioritize_by_locality: Option<PrioritizeByLocality>;
    }
}

records! {
    /// Settings for the upstreams of a service.
    UpstreamDefaults {
        /// Settings for specific upstreams.
        "Overrides" => overrides: Vec<UpstreamSettings>;
        /// Settings for all other upstreams.
        "Defaults" => defaults: Option<UpstreamSettings>;
    }

    /// Settings for connecting to an upstream.
    UpstreamSettings {
        /// Name of the upstream service; empty in the defaults.
        "Name" => name: String;
        /// Peer that the upstream is imported from.
        "Peer" => peer: String, always;
        /// Escape hatch: a complete Envoy listener.
        "EnvoyListenerJSON" => envoy_listener_json: String;
        /// Escape hatch: a complete Envoy cluster.
        "EnvoyClusterJSON" => envoy_cluster_json: String;
        /// Protocol of the upstream.
        "Protocol" => protocol: String;
        /// Timeout for establishing a connection, in milliseconds.
        "ConnectTimeoutMs" => connect_timeout_ms: i64;
        /// Circuit breaker limits.
        "Limits" => limits: Option<UpstreamLimits>;
        /// Outlier detection settings.
        "PassiveHealthCheck" => passive_health_check: Option<PassiveHealthCheck>;
        /// Mesh gateway mode for cross-datacenter traffic.
        "MeshGateway" => mesh_gateway: MeshGateway;
        /// `exact_balance` distributes connections evenly across the proxy's threads.
        "BalanceOutboundConnections" => balance_outbound_connections: String;
    }

    /// Circuit breaker limits that each proxy applies to an upstream.
    UpstreamLimits {
        /// Maximum number of connections.
        "MaxConnections" => max_connections: Option<i64>;
        /// Maximum number of requests waiting for a connection.
        "MaxPendingRequests" => max_pending_requests: Option<i64>;
        /// Maximum number of concurrent requests.
        "MaxConcurrentRequests" => max_concurrent_requests: Option<i64>;
    }

    /// The address of an external service.
    Destination {
        /// IP addresses or host names.
        "Addresses" => addresses: Vec<String>;
        /// TCP port.
        "Port" => port: i64;
    }

    /// The order in which failover targets are tried (Consul Enterprise only).
    FailoverPolicy {
        /// `sequential` or `order-by-locality`.
        "Mode" => mode: String;
        /// Regions in priority order.
        "Regions" => regions: Vec<String>;
    }

    /// Locality-aware routing (Consul Enterprise only).
    PrioritizeByLocality {
        /// `failover`.
        "Mode" => mode: String;
    }
}

fn is_balance(strategy: &str) -> bool {
    strategy.is_empty() || strategy == EXACT_BALANCE
}

impl UpstreamSettings {
    /// Parses the opaque configuration of an upstream. Accepts both key spellings and ignores
    /// unknown keys.
    ///
    /// # Errors
    /// Returns an error if a value has the wrong type.
    pub fn read(settings: &BTreeMap<String, Value>) -> Result<UpstreamSettings, String> {
        let raw = settings.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        let (coerced, _) = coerce_known(Value::Object(raw), &UpstreamSettings::SHAPE)?;
        UpstreamSettings::deserialize(coerced).map_err(|error| error.to_string())
    }

    fn normalize(&mut self) {
        self.protocol = self.protocol.to_lowercase();
        self.connect_timeout_ms = self.connect_timeout_ms.max(0);
    }

    fn check(&self, named: bool) -> Result<(), String> {
        match (named, self.name.as_str()) {
            (true, "") => return reject("Name is required"),
            (true, WILDCARD) => return reject("Wildcard name is not supported"),
            (false, name) if !name.is_empty() => return reject("Name must be empty"),
            _ => {}
        }
        let mut errors = Vec::new();
        errors.extend(self.passive_health_check.as_ref().and_then(|check| check.check().err()));
        errors.extend(self.limits.as_ref().and_then(|limits| limits.check().err()));
        if !is_balance(&self.balance_outbound_connections) {
            let given = &self.balance_outbound_connections;
            errors.push(format!("invalid value for balance_outbound_connections: {given}"));
        }
        combine_errors(&errors)
    }
}

impl UpstreamLimits {
    fn check(&self) -> Result<(), String> {
        let bounds = [
            (self.max_connections, "connections"),
            (self.max_pending_requests, "pending requests"),
            (self.max_concurrent_requests, "concurrent requests"),
        ];
        match bounds.iter().find(|(bound, _)| bound.is_some_and(|bound| bound < 0)) {
            Some((_, what)) => reject(format!("max {what} cannot be negative")),
            None => Ok(()),
        }
    }
}

impl Destination {
    fn errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        if self.addresses.is_empty() {
            errors.push("Destination must contain at least one valid address".into());
        }
        for (at, address) in self.addresses.iter().enumerate() {
            if self.addresses[..at].contains(address) {
                errors.push(format!("Duplicate address '{address}' is not allowed"));
            } else if address.parse::<std::net::IpAddr>().is_err()
                && (!is_domain_name(address) || address.contains('*'))
            {
                errors.push(format!(
                    "Destination address '{address}' is invalid Could not validate address {address} as an IP or Hostname"
                ));
            }
        }
        if !(1..=65535).contains(&self.port) {
            errors.push(format!("Invalid Port number {}", self.port));
        }
        errors
    }
}

impl Validate for ServiceDefaults {
    fn normalize(&mut self) {
        self.protocol = self.protocol.to_lowercase();
        if let Some(upstreams) = &mut self.upstream_config {
            upstreams.overrides.iter_mut().chain(&mut upstreams.defaults).for_each(UpstreamSettings::normalize);
        }
    }

    fn check(&self) -> Result<(), String> {
        if self.name == WILDCARD {
            return reject("service-defaults name must be the name of a service, and not a wildcard");
        }
        let mut errors = meta_errors(&self.meta);
        if !is_balance(&self.balance_inbound_connections) {
            errors.push(format!("invalid value for balance_inbound_connections: {}", self.balance_inbound_connections));
        }
        if !matches!(self.protocol.as_str(), "" | "tcp") && !is_http(&self.protocol) {
            errors.push(format!("invalid value for protocol: {}", self.protocol));
        }
        if self.upstream_config.is_some() && self.destination.is_some() {
            errors.push("UpstreamConfig and Destination are mutually exclusive for service defaults".into());
            return combine_errors(&errors);
        }
        if let Some(upstreams) = &self.upstream_config {
            for upstream in &upstreams.overrides {
                let UpstreamSettings { name, peer, .. } = upstream;
                let error = upstream.check(true).err();
                errors.extend(error.map(|reason| format!("error in upstream override for {name}:{peer}: {reason}")));
            }
            let error = upstreams.defaults.as_ref().and_then(|defaults| defaults.check(false).err());
            errors.extend(error.map(|reason| format!("error in upstream defaults: {reason}")));
        }
        errors.extend(self.destination.iter().flat_map(Destination::errors));
        if self.rate_limits.is_some() {
            errors.push("invalid rate_limits config. Rate limiting is a consul enterprise feature".into());
        }
        errors.extend(extension_errors(&self.envoy_extensions));
        check_mutual_tls_mode(&self.mutual_tls_mode)?;
        combine_errors(&errors)
    }

    fn warnings(&self) -> Vec<String> {
        mutual_tls_warnings(&self.mutual_tls_mode, "this service")
    }
}

impl ProxyDefaults {
    /// Returns the default protocol for all services, or an empty string.
    pub fn protocol(&self) -> String {
        match self.config.get("protocol") {
            Some(Value::String(protocol)) => protocol.clone(),
            Some(other) if !other.is_null() => other.to_string(),
            _ => String::new(),
        }
    }
}

impl Validate for ProxyDefaults {
    fn normalize(&mut self) {
        if self.name.is_empty() {
            self.name = GLOBAL.into();
        }
    }

    fn check_name(&self) -> Result<(), String> {
        if self.name == GLOBAL {
            return Ok(());
        }
        reject(format!("invalid name ({}), only {} is supported", go_quote(&self.name), go_quote(GLOBAL)))
    }

    fn check(&self) -> Result<(), String> {
        self.access_logs.check()?;
        check_meta(&self.meta)?;
        combine_errors(&extension_errors(&self.envoy_extensions))?;
        self.failover_policy.as_ref().map_or(Ok(()), FailoverPolicy::check)?;
        check_locality(self.prioritize_by_locality.as_ref())?;
        check_mutual_tls_mode(&self.mutual_tls_mode)
    }

    fn warnings(&self) -> Vec<String> {
        mutual_tls_warnings(&self.mutual_tls_mode, "services")
    }
}

impl FailoverPolicy {
    /// Rejects an unknown mode.
    pub fn check(&self) -> Result<(), String> {
        match self.mode.as_str() {
            "" | "sequential" | "order-by-locality" => Ok(()),
            _ => reject("Failover-policy mode must be one of '', 'sequential', or 'order-by-locality'"),
        }
    }
}

/// Rejects locality-aware routing, which requires Consul Enterprise.
pub fn check_locality(setting: Option<&PrioritizeByLocality>) -> Result<(), String> {
    match setting {
        Some(setting) if !setting.mode.is_empty() => reject("Prioritize-by-locality requires Consul Enterprise "),
        _ => Ok(()),
    }
}
