//! The `service-defaults` and `proxy-defaults` config entries: default settings for one service and
//! for all proxies (`spec/mesh.md` 2.1, 2.2).

use super::extensions::{ExtensionError, extension_errors};
use super::parts::*;
use super::{Validate, entries};
use crate::decode::coerce_known;
use crate::shape::{Shaped, records};
use crate::{DecodeError, ErrorList};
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
    pub fn read(settings: &BTreeMap<String, Value>) -> Result<UpstreamSettings, DecodeError> {
        let raw = settings.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        let (coerced, _) = coerce_known(Value::Object(raw), &UpstreamSettings::SHAPE)?;
        Ok(UpstreamSettings::deserialize(coerced)?)
    }

    fn normalize(&mut self) {
        self.protocol = self.protocol.to_lowercase();
        self.connect_timeout_ms = self.connect_timeout_ms.max(0);
    }

    fn check(&self, named: bool) -> Result<(), UpstreamError> {
        match (named, self.name.as_str()) {
            (true, "") => return Err(UpstreamError::MissingName),
            (true, WILDCARD) => return Err(UpstreamError::WildcardName),
            (false, name) if !name.is_empty() => return Err(UpstreamError::UnexpectedName),
            _ => {}
        }
        let mut errors = Vec::new();
        errors.extend(
            self.passive_health_check
                .as_ref()
                .and_then(|check| check.check().err())
                .map(UpstreamSettingError::HealthCheck),
        );
        errors.extend(self.limits.as_ref().and_then(|limits| limits.check().err()));
        if !is_balance(&self.balance_outbound_connections) {
            errors.push(UpstreamSettingError::UnknownBalance(self.balance_outbound_connections.clone()));
        }
        Ok(ErrorList::check(errors)?)
    }
}

impl UpstreamLimits {
    fn check(&self) -> Result<(), UpstreamSettingError> {
        let bounds = [
            (self.max_connections, "connections"),
            (self.max_pending_requests, "pending requests"),
            (self.max_concurrent_requests, "concurrent requests"),
        ];
        match bounds.iter().find(|(bound, _)| bound.is_some_and(|bound| bound < 0)) {
            Some((_, what)) => Err(UpstreamSettingError::NegativeLimit(what)),
            None => Ok(()),
        }
    }
}

impl Destination {
    fn errors(&self) -> Vec<ServiceSettingError> {
        let mut errors = Vec::new();
        if self.addresses.is_empty() {
            errors.push(ServiceSettingError::NoAddresses);
        }
        for (at, address) in self.addresses.iter().enumerate() {
            if self.addresses[..at].contains(address) {
                errors.push(ServiceSettingError::DuplicateAddress(address.to_owned()));
            } else if address.parse::<std::net::IpAddr>().is_err()
                && (!is_domain_name(address) || address.contains('*'))
            {
                errors.push(ServiceSettingError::InvalidAddress(address.to_owned()));
            }
        }
        if !(1..=65535).contains(&self.port) {
            errors.push(ServiceSettingError::InvalidPort(self.port));
        }
        errors
    }
}

impl Validate for ServiceDefaults {
    type Error = ServiceDefaultsError;

    fn normalize(&mut self) {
        self.protocol = self.protocol.to_lowercase();
        if let Some(upstreams) = &mut self.upstream_config {
            upstreams.overrides.iter_mut().chain(&mut upstreams.defaults).for_each(UpstreamSettings::normalize);
        }
    }

    fn check(&self) -> Result<(), ServiceDefaultsError> {
        if self.name == WILDCARD {
            return Err(ServiceDefaultsError::WildcardName);
        }
        let mut errors: Vec<_> = meta_errors(&self.meta).into_iter().map(ServiceSettingError::Meta).collect();
        if !is_balance(&self.balance_inbound_connections) {
            errors.push(ServiceSettingError::UnknownBalance(self.balance_inbound_connections.clone()));
        }
        if !matches!(self.protocol.as_str(), "" | "tcp") && !is_http(&self.protocol) {
            errors.push(ServiceSettingError::UnknownProtocol(self.protocol.clone()));
        }
        if self.upstream_config.is_some() && self.destination.is_some() {
            errors.push(ServiceSettingError::UpstreamsWithDestination);
            return Ok(ErrorList::check(errors)?);
        }
        if let Some(upstreams) = &self.upstream_config {
            for upstream in &upstreams.overrides {
                let UpstreamSettings { name, peer, .. } = upstream;
                let error = upstream.check(true).err();
                errors.extend(error.map(|source| ServiceSettingError::UpstreamOverride {
                    service: name.to_owned(),
                    peer: peer.to_owned(),
                    source,
                }));
            }
            let error = upstreams.defaults.as_ref().and_then(|defaults| defaults.check(false).err());
            errors.extend(error.map(ServiceSettingError::UpstreamDefaults));
        }
        errors.extend(self.destination.iter().flat_map(Destination::errors));
        if self.rate_limits.is_some() {
            errors.push(ServiceSettingError::RateLimits);
        }
        errors.extend(extension_errors(&self.envoy_extensions).map(ServiceSettingError::Extension));
        check_mutual_tls_mode(&self.mutual_tls_mode)?;
        Ok(ErrorList::check(errors)?)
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
    type Error = ProxyDefaultsError;

    fn normalize(&mut self) {
        if self.name.is_empty() {
            self.name = GLOBAL.into();
        }
    }

    fn check_name(&self) -> Result<(), ProxyDefaultsError> {
        if self.name == GLOBAL {
            return Ok(());
        }
        Err(ProxyDefaultsError::InvalidName(self.name.clone()))
    }

    fn check(&self) -> Result<(), ProxyDefaultsError> {
        self.access_logs.check()?;
        check_meta(&self.meta)?;
        ErrorList::check(extension_errors(&self.envoy_extensions))?;
        self.failover_policy.as_ref().map_or(Ok(()), FailoverPolicy::check)?;
        check_locality(self.prioritize_by_locality.as_ref())?;
        Ok(check_mutual_tls_mode(&self.mutual_tls_mode)?)
    }

    fn warnings(&self) -> Vec<String> {
        mutual_tls_warnings(&self.mutual_tls_mode, "services")
    }
}

impl FailoverPolicy {
    /// Rejects an unknown mode.
    pub fn check(&self) -> Result<(), ProxyDefaultsError> {
        match self.mode.as_str() {
            "" | "sequential" | "order-by-locality" => Ok(()),
            _ => Err(ProxyDefaultsError::UnknownFailoverMode),
        }
    }
}

/// Rejects locality-aware routing, which requires Consul Enterprise.
pub fn check_locality(setting: Option<&PrioritizeByLocality>) -> Result<(), LocalityUnsupported> {
    match setting {
        Some(setting) if !setting.mode.is_empty() => Err(LocalityUnsupported),
        _ => Ok(()),
    }
}

/// An invalid `service-defaults` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServiceDefaultsError {
    /// The entry is named `*`.
    #[error("service-defaults name must be the name of a service, and not a wildcard")]
    WildcardName,
    /// The mTLS mode is unknown.
    #[error(transparent)]
    MutualTlsMode(#[from] InvalidMutualTlsMode),
    /// Other settings are invalid.
    #[error(transparent)]
    Settings(#[from] ErrorList<ServiceSettingError>),
}

/// An invalid setting of a `service-defaults` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServiceSettingError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// This connection balancing strategy is unknown.
    #[error("invalid value for balance_inbound_connections: {0}")]
    UnknownBalance(String),
    /// This protocol is unknown.
    #[error("invalid value for protocol: {0}")]
    UnknownProtocol(String),
    /// An external destination has upstream settings.
    #[error("UpstreamConfig and Destination are mutually exclusive for service defaults")]
    UpstreamsWithDestination,
    /// The settings for one upstream are invalid.
    #[error("error in upstream override for {service}:{peer}: {source}")]
    UpstreamOverride {
        /// Name of the service.
        service: String,
        /// Name of the peer.
        peer: String,
        /// The cause.
        source: UpstreamError,
    },
    /// The settings for all other upstreams are invalid.
    #[error("error in upstream defaults: {0}")]
    UpstreamDefaults(#[source] UpstreamError),
    /// The destination has no addresses.
    #[error("Destination must contain at least one valid address")]
    NoAddresses,
    /// The destination lists this address twice.
    #[error("Duplicate address '{0}' is not allowed")]
    DuplicateAddress(String),
    /// This destination address is neither an IP address nor a hostname.
    #[error("Destination address '{0}' is invalid Could not validate address {0} as an IP or Hostname")]
    InvalidAddress(String),
    /// This destination port is out of range.
    #[error("Invalid Port number {0}")]
    InvalidPort(i64),
    /// Rate limits are set.
    #[error("invalid rate_limits config. Rate limiting is a consul enterprise feature")]
    RateLimits,
    /// An Envoy extension is invalid.
    #[error(transparent)]
    Extension(#[from] ExtensionError),
}

/// Invalid [`UpstreamSettings`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpstreamError {
    /// An override has no name.
    #[error("Name is required")]
    MissingName,
    /// An override is named `*`.
    #[error("Wildcard name is not supported")]
    WildcardName,
    /// The defaults have a name.
    #[error("Name must be empty")]
    UnexpectedName,
    /// Other settings are invalid.
    #[error(transparent)]
    Settings(#[from] ErrorList<UpstreamSettingError>),
}

/// An invalid setting of an upstream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpstreamSettingError {
    /// The outlier detection settings are invalid.
    #[error(transparent)]
    HealthCheck(#[from] HealthCheckError),
    /// This circuit breaker limit is negative.
    #[error("max {0} cannot be negative")]
    NegativeLimit(&'static str),
    /// This connection balancing strategy is unknown.
    #[error("invalid value for balance_outbound_connections: {0}")]
    UnknownBalance(String),
}

/// An invalid `proxy-defaults` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyDefaultsError {
    /// The entry has this name instead of `global`.
    #[error("invalid name ({}), only {} is supported", go_quote(_0), go_quote(GLOBAL))]
    InvalidName(String),
    /// The access log settings are invalid.
    #[error(transparent)]
    AccessLogs(#[from] AccessLogsError),
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// Envoy extensions are invalid.
    #[error(transparent)]
    Extensions(#[from] ErrorList<ExtensionError>),
    /// The mode of the failover policy is unknown.
    #[error("Failover-policy mode must be one of '', 'sequential', or 'order-by-locality'")]
    UnknownFailoverMode,
    /// Locality-aware routing is enabled.
    #[error(transparent)]
    Locality(#[from] LocalityUnsupported),
    /// The mTLS mode is unknown.
    #[error(transparent)]
    MutualTlsMode(#[from] InvalidMutualTlsMode),
}

/// Locality-aware routing is enabled, but requires Consul Enterprise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Prioritize-by-locality requires Consul Enterprise ")]
pub struct LocalityUnsupported;
