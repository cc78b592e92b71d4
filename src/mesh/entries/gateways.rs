//! The `ingress-gateway` and `terminating-gateway` config entries (`spec/mesh.md` 2.7, 2.8).

use super::parts::*;
use super::{Validate, entries};
use crate::ErrorList;
use crate::shape::records;
use std::collections::BTreeSet;
use tribune_codec::go_quote;
use tribune_types::name::folded;

entries! {
    /// A gateway that lets external clients reach mesh services.
    IngressGateway {
        /// Default TLS settings for all listeners.
        "TLS" => tls: GatewayTls, always;
        /// Listeners of the gateway.
        "Listeners" => listeners: Vec<IngressListener>, always;
        /// Default limits for the services.
        "Defaults" => defaults: Option<IngressDefaults>;
    }

    /// A gateway that lets mesh services reach external services.
    TerminatingGateway {
        /// Linked services.
        "Services" => services: Vec<LinkedService>, always;
    }
}

records! {
    /// Default upstream limits of an ingress gateway.
    IngressDefaults {
        /// Maximum number of connections.
        "MaxConnections" => max_connections: u32, always;
        /// Maximum number of requests waiting for a connection.
        "MaxPendingRequests" => max_pending_requests: u32, always;
        /// Maximum number of concurrent requests.
        "MaxConcurrentRequests" => max_concurrent_requests: u32, always;
        /// Outlier detection settings.
        "PassiveHealthCheck" => passive_health_check: Option<PassiveHealthCheck>;
    }

    /// A listener of an ingress gateway.
    IngressListener {
        /// Port to listen on.
        "Port" => port: i64, always;
        /// `tcp`, `http`, `http2` or `grpc`.
        "Protocol" => protocol: String, always;
        /// Overrides the gateway's TLS settings.
        "TLS" => tls: Option<GatewayTls>;
        /// Services exposed on this listener.
        "Services" => services: Vec<IngressService>, always;
    }

    /// A service behind an ingress gateway.
    IngressService {
        /// Name of the service, or `*` for all services with the listener's protocol.
        "Name" => name: String, always;
        /// Host names that route to the service.
        "Hosts" => hosts: Vec<String>, always;
        /// Service-specific certificate.
        "TLS" => tls: Option<ServiceTls>;
        /// Modifications to request headers.
        "RequestHeaders" => request_headers: Option<HeaderModifiers>;
        /// Modifications to response headers.
        "ResponseHeaders" => response_headers: Option<HeaderModifiers>;
        /// Maximum number of connections.
        "MaxConnections" => max_connections: u32;
        /// Maximum number of requests waiting for a connection.
        "MaxPendingRequests" => max_pending_requests: u32;
        /// Maximum number of concurrent requests.
        "MaxConcurrentRequests" => max_concurrent_requests: u32;
        /// Outlier detection settings.
        "PassiveHealthCheck" => passive_health_check: Option<PassiveHealthCheck>;
        /// Metadata.
        "Meta" => meta: Meta;
    }

    /// The TLS settings of a gateway or listener.
    GatewayTls {
        /// Requires clients to use TLS.
        "Enabled" => enabled: bool, always;
        /// SDS source of the certificate. By default the mesh CA issues it.
        "SDS" => sds: Option<Sds>;
        /// Minimum TLS version.
        "TLSMinVersion" => tls_min_version: String;
        /// Maximum TLS version.
        "TLSMaxVersion" => tls_max_version: String;
        /// Cipher suites for TLS 1.2 and earlier.
        "CipherSuites" => cipher_suites: Vec<String>;
    }

    /// The TLS settings of one service behind a gateway.
    ServiceTls {
        /// SDS source of the certificate.
        "SDS" => sds: Option<Sds>;
    }

    /// A certificate served by Envoy's Secret Discovery Service (SDS).
    Sds {
        /// Cluster of the SDS server.
        "ClusterName" => cluster_name: String;
        /// Name of the SDS resource.
        "CertResource" => cert_resource: String;
    }

    /// A service behind a terminating gateway.
    LinkedService {
        /// Name of the service, or `*` for all.
        "Name" => name: String;
        /// Path on the gateway of the CAs that verify the service.
        "CAFile" => ca_file: String;
        /// Path on the gateway of the client certificate.
        "CertFile" => cert_file: String;
        /// Path on the gateway of the client certificate's key.
        "KeyFile" => key_file: String;
        /// SNI name to send.
        "SNI" => sni: String;
        /// Leaves the `Host` header unchanged.
        "DisableAutoHostRewrite" => disable_auto_host_rewrite: bool;
    }
}

impl GatewayTls {
    fn check(&self) -> Result<(), TlsError> {
        check_tls(&self.tls_min_version, &self.tls_max_version, &self.cipher_suites)
    }
}

/// Rejects a host that is not valid as a DNS SAN.
fn check_host(tls: bool, host: &str) -> Result<(), IngressGatewayError> {
    if host == WILDCARD {
        return match tls {
            true => Err(IngressGatewayError::WildcardHostWithTls),
            false => Ok(()),
        };
    }
    if !is_domain_name(host) {
        return Err(IngressGatewayError::InvalidHost(host.to_owned()));
    }
    if host.strip_prefix("*.").unwrap_or(host).contains('*') {
        return Err(IngressGatewayError::MisplacedWildcard(host.to_owned()));
    }
    Ok(())
}

/// Returns whether the cluster name and the resource name are set.
fn sds_fields_set(sds: Option<&Sds>) -> (bool, bool) {
    sds.map_or((false, false), |sds| (!sds.cluster_name.is_empty(), !sds.cert_resource.is_empty()))
}

impl IngressGateway {
    /// Checks that each SDS certificate has a cluster and a resource, set on the service, the
    /// listener or the gateway.
    fn check_sds(&self, listener: &IngressListener, service: &IngressService) -> Result<(), SdsError> {
        let port = listener.port;
        let (gateway_cluster, gateway_resource) = sds_fields_set(self.tls.sds.as_ref());
        let (cluster, resource) = sds_fields_set(listener.tls.as_ref().and_then(|tls| tls.sds.as_ref()));
        let (service_cluster, service_resource) = sds_fields_set(service.tls.as_ref().and_then(|tls| tls.sds.as_ref()));
        match () {
            () if gateway_resource && !gateway_cluster => Err(SdsError::MissingGatewayCluster),
            () if gateway_cluster && !gateway_resource && !resource => {
                Err(SdsError::MissingResource { level: "gateway", port })
            }
            () if cluster && !resource => Err(SdsError::MissingResource { level: "listener", port }),
            () if resource && !cluster && !gateway_cluster => Err(SdsError::MissingListenerCluster(port)),
            () if service_resource && service.hosts.is_empty() => {
                Err(SdsError::MissingHosts { service: service.name.clone(), port })
            }
            () if service_resource && !service_cluster && !cluster && !gateway_cluster => {
                Err(SdsError::MissingServiceCluster { service: service.name.clone(), port })
            }
            () => Ok(()),
        }
    }

    fn check_listener(&self, listener: &IngressListener) -> Result<(), IngressGatewayError> {
        let IngressListener { port, protocol, tls, services } = listener;
        if protocol != "tcp" && !is_http(protocol) {
            return Err(IngressGatewayError::UnsupportedProtocol(protocol.to_owned()));
        }
        if services.is_empty() {
            return Err(IngressGatewayError::NoServices(*port));
        }
        if !is_http(protocol) && services.len() > 1 {
            return Err(IngressGatewayError::MultipleTcpServices(*port));
        }
        tls.as_ref().map_or(Ok(()), GatewayTls::check)?;
        let (mut names, mut hosts) = (BTreeSet::new(), BTreeSet::new());
        for service in services {
            self.check_service(listener, service)?;
            if !names.insert(folded(&service.name)) {
                return Err(IngressGatewayError::DuplicateService { service: service.name.clone(), port: *port });
            }
            self.check_sds(listener, service)?;
            for host in &service.hosts {
                if !hosts.insert(host) {
                    return Err(IngressGatewayError::DuplicateHost(*port));
                }
                check_host(self.tls.enabled, host)?;
            }
        }
        Ok(())
    }

    fn check_service(&self, listener: &IngressListener, service: &IngressService) -> Result<(), IngressGatewayError> {
        let IngressListener { port, protocol, .. } = listener;
        let IngressService { name, hosts, request_headers, response_headers, .. } = service;
        for (what, headers) in [("request", request_headers), ("response", response_headers)] {
            if headers.as_ref().is_some_and(|headers| !headers.is_noop()) && !is_http(protocol) {
                return Err(IngressGatewayError::HeadersWithoutHttp {
                    direction: what,
                    service: name.to_owned(),
                    port: *port,
                });
            }
        }
        let source = match (name.as_str(), protocol.as_str(), hosts.is_empty()) {
            (WILDCARD, "tcp", _) => IngressServiceError::WildcardOnTcp,
            (_, "tcp", false) => IngressServiceError::HostsOnTcp,
            ("", ..) => IngressServiceError::MissingName,
            (WILDCARD, _, false) => IngressServiceError::HostsOnWildcard,
            _ => return Ok(()),
        };
        Err(IngressGatewayError::Service { source, port: *port })
    }
}

impl Validate for IngressGateway {
    type Error = IngressGatewayError;

    fn normalize(&mut self) {
        for listener in &mut self.listeners {
            listener.protocol =
                if listener.protocol.is_empty() { "tcp".into() } else { listener.protocol.to_lowercase() };
        }
    }

    fn check(&self) -> Result<(), IngressGatewayError> {
        check_meta(&self.meta)?;
        self.tls.check()?;
        for (at, listener) in self.listeners.iter().enumerate() {
            if self.listeners[..at].iter().any(|other| other.port == listener.port) {
                return Err(IngressGatewayError::DuplicatePort(listener.port));
            }
            self.check_listener(listener)?;
        }
        Ok(())
    }
}

impl Validate for TerminatingGateway {
    type Error = TerminatingGatewayError;

    fn check(&self) -> Result<(), TerminatingGatewayError> {
        check_meta(&self.meta)?;
        let mut names = BTreeSet::new();
        for service in &self.services {
            let LinkedService { name, ca_file, cert_file, key_file, .. } = service;
            if name.is_empty() {
                return Err(TerminatingGatewayError::MissingServiceName);
            }
            if !names.insert(folded(name)) {
                return Err(TerminatingGatewayError::DuplicateService(name.to_owned()));
            }
            let files = [ca_file, cert_file, key_file].map(|file| !file.is_empty());
            if (files[1] || files[2]) && files.contains(&false) {
                return Err(TerminatingGatewayError::IncompleteTls(name.to_owned()));
            }
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<String> {
        let has_files = |service: &&LinkedService| {
            [&service.ca_file, &service.cert_file, &service.key_file].iter().any(|file| !file.is_empty())
        };
        let unnamed = self.services.iter().filter(has_files).filter(|service| service.sni.is_empty());
        unnamed
            .map(|service| {
                let name = go_quote(&service.name);
                format!("TLS is configured but SNI is not set for service {name}: set it, because servers use SNI to select a certificate")
            })
            .collect()
    }
}

/// An invalid `ingress-gateway` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IngressGatewayError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// The TLS settings of the gateway or of a listener are invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An SDS certificate is incomplete.
    #[error(transparent)]
    Sds(#[from] SdsError),
    /// Two listeners have this port.
    #[error("port {0} declared on two listeners")]
    DuplicatePort(i64),
    /// A listener has this protocol.
    #[error("protocol must be 'tcp', 'http', 'http2', or 'grpc'. '{0}' is an unsupported protocol")]
    UnsupportedProtocol(String),
    /// The listener on this port has no services.
    #[error("No service declared for listener with port {0}")]
    NoServices(i64),
    /// The TCP listener on this port has more than one service.
    #[error(
        "Multiple services per listener are only supported for L7 protocols, 'http', 'grpc' and 'http2' (listener \
         on port {0})"
    )]
    MultipleTcpServices(i64),
    /// Header modifiers are set on a TCP listener.
    #[error(
        "{direction} headers only valid for http, http2 and grpc protocols (service {} on listener on port {port})",
        go_quote(service)
    )]
    HeadersWithoutHttp {
        /// `request` or `response`.
        direction: &'static str,
        /// Name of the service.
        service: String,
        /// Port of the listener.
        port: i64,
    },
    /// A service of a listener is invalid.
    #[error("{source} (listener on port {port})")]
    Service {
        /// The cause.
        source: IngressServiceError,
        /// Port of the listener.
        port: i64,
    },
    /// A listener has the same service twice.
    #[error("Service {service} cannot be added multiple times (listener on port {port})")]
    DuplicateService {
        /// Name of the service.
        service: String,
        /// Port of the listener.
        port: i64,
    },
    /// The listener on this port has the same host twice.
    #[error("Hosts must be unique within a specific listener (listener on port {0})")]
    DuplicateHost(i64),
    /// A host is `*`, which cannot be a DNS SAN.
    #[error("Host '*' is not allowed when TLS is enabled, all hosts must be valid DNS records to add as a DNSSAN")]
    WildcardHostWithTls,
    /// This host is not a DNS name.
    #[error("Host {} must be a valid DNS hostname", go_quote(_0))]
    InvalidHost(String),
    /// This host has a wildcard that is not its first label.
    #[error("Host {} is not valid, a wildcard specifier is only allowed as the leftmost label", go_quote(_0))]
    MisplacedWildcard(String),
}

/// An invalid [`IngressService`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IngressServiceError {
    /// The service of a TCP listener is `*`.
    #[error("Wildcard service name is only valid for protocol = 'http'")]
    WildcardOnTcp,
    /// The service of a TCP listener has hosts.
    #[error("Associating hosts to a service is not supported for the tcp protocol")]
    HostsOnTcp,
    /// The service has no name.
    #[error("Service name cannot be blank")]
    MissingName,
    /// The service is `*` and has hosts.
    #[error("Associating hosts to a wildcard service is not supported")]
    HostsOnWildcard,
}

/// An incomplete [`Sds`] certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SdsError {
    /// The gateway has a resource but no cluster.
    #[error("TLS.SDS.ClusterName is required if CertResource is set")]
    MissingGatewayCluster,
    /// The listener on this port has a resource but no cluster.
    #[error("TLS.SDS.ClusterName is required if CertResource is set (listener on port {0})")]
    MissingListenerCluster(i64),
    /// A service has a resource but no cluster.
    #[error(
        "TLS.SDS.ClusterName is required if CertResource is set (service {} on listener on port {port})",
        go_quote(service)
    )]
    MissingServiceCluster {
        /// Name of the service.
        service: String,
        /// Port of the listener.
        port: i64,
    },
    /// A cluster is set without a resource.
    #[error("TLS.SDS.CertResource is required if ClusterName is set for {level} (listener on port {port})")]
    MissingResource {
        /// Where the cluster is set: `gateway` or `listener`.
        level: &'static str,
        /// Port of the listener.
        port: i64,
    },
    /// A service has a certificate but no hosts.
    #[error(
        "A service specifying TLS.SDS.CertResource must have at least one item in Hosts (service {} on listener on \
         port {port})",
        go_quote(service)
    )]
    MissingHosts {
        /// Name of the service.
        service: String,
        /// Port of the listener.
        port: i64,
    },
}

/// An invalid `terminating-gateway` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TerminatingGatewayError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// A service has no name.
    #[error("Service name cannot be blank.")]
    MissingServiceName,
    /// This service is linked twice.
    #[error("Service {} was specified more than once within a namespace", go_quote(_0))]
    DuplicateService(String),
    /// This service has a client certificate or key, but not all three files.
    #[error("Service {} must have a CertFile, CAFile, and KeyFile specified for TLS origination", go_quote(_0))]
    IncompleteTls(String),
}
