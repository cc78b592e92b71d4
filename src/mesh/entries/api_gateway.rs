//! The `api-gateway`, `bound-api-gateway`, `http-route` and `tcp-route` config entries
//! (`spec/mesh.md` 2.11).

use super::parts::*;
use super::{Validate, entries};
use crate::ErrorList;
use crate::shape::{Nanos, Shape, Shaped, records};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tribune_codec::go_quote;
use tribune_types::Timestamp;

/// A placeholder for a Consul Enterprise setting. It has no fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnterpriseOnly {}

impl Shaped for EnterpriseOnly {
    const SHAPE: Shape = Shape::Object(&[]);
}

entries! {
    /// An API gateway. Its routes are separate entries.
    ApiGateway {
        /// Listeners of the gateway.
        "Listeners" => listeners: Vec<ApiListener>, always;
        /// Status written by the leader.
        "Status" => status: Status;
    }

    /// The routes that the leader has bound to the listeners of a gateway.
    BoundApiGateway {
        /// Listeners with their bindings.
        "Listeners" => listeners: Vec<BoundListener>, always;
        /// Bound routes by destination service.
        "Services" => services: BTreeMap<String, Vec<Reference>>, always;
    }

    /// Routes HTTP requests at an API gateway.
    HttpRoute {
        /// Gateways to bind to.
        "Parents" => parents: Vec<Reference>, always;
        /// Routing rules. The first match wins.
        "Rules" => rules: Vec<HttpRule>, always;
        /// Hostnames that the route serves.
        "Hostnames" => hostnames: Vec<String>, always;
        /// Status written by the leader.
        "Status" => status: Status;
    }

    /// Routes TCP connections at an API gateway.
    TcpRoute {
        /// Gateways to bind to.
        "Parents" => parents: Vec<Reference>, always;
        /// Destination service; at most one.
        "Services" => services: Vec<TcpService>, always;
        /// Status written by the leader.
        "Status" => status: Status;
    }
}

records! {
    /// A reference to another entry or to a section of it.
    Reference {
        /// Kind of the entry.
        "Kind" => kind: String, always;
        /// Name of the entry.
        "Name" => name: String, always;
        /// Section within the entry, such as a listener.
        "SectionName" => section_name: String, always;
    }

    /// The status that the leader writes to an entry.
    Status {
        /// The status conditions.
        "Conditions" => conditions: Vec<Condition>, always;
    }

    /// One status condition.
    Condition {
        /// Type of the condition, such as `Accepted`.
        "Type" => kind: String, always;
        /// `True`, `False` or `Unknown`.
        "Status" => status: String, always;
        /// Machine-readable reason.
        "Reason" => reason: String, always;
        /// Human-readable explanation.
        "Message" => message: String, always;
        /// Resource that the condition applies to.
        "Resource" => resource: Option<Reference>, always;
        /// Time of the last change.
        "LastTransitionTime" => last_transition_time: Option<Timestamp>, always;
    }

    /// A listener of an API gateway.
    ApiListener {
        /// Name of the listener.
        "Name" => name: String, always;
        /// Hostname that it serves; any if empty.
        "Hostname" => hostname: String, always;
        /// Port to listen on.
        "Port" => port: i64, always;
        /// `http` or `tcp`.
        "Protocol" => protocol: String, always;
        /// TLS settings.
        "TLS" => tls: ApiTls;
        /// Consul Enterprise only.
        "Override" => override_policy: Option<ApiPolicy>;
        /// Consul Enterprise only.
        "Default" => default_policy: Option<ApiPolicy>;
    }

    /// The JWT policy of a listener (Consul Enterprise only).
    ApiPolicy {
        /// Not supported.
        "JWT" => jwt: Option<EnterpriseOnly>;
    }

    /// The TLS settings of a listener.
    ApiTls {
        /// References to certificate entries.
        "Certificates" => certificates: Vec<Reference>, always;
        /// Maximum TLS version.
        "MaxVersion" => max_version: String, always;
        /// Minimum TLS version.
        "MinVersion" => min_version: String, always;
        /// Cipher suites for TLS 1.2 and earlier.
        "CipherSuites" => cipher_suites: Vec<String>, always;
    }

    /// The routes and certificates bound to a listener.
    BoundListener {
        /// Name of the listener.
        "Name" => name: String, always;
        /// Bound routes.
        "Routes" => routes: Vec<Reference>, always;
        /// Bound certificates.
        "Certificates" => certificates: Vec<Reference>, always;
    }

    /// A rule of an HTTP route.
    HttpRule {
        /// Request filters.
        "Filters" => filters: HttpFilters;
        /// Response filters.
        "ResponseFilters" => response_filters: ResponseFilters;
        /// Match criteria, one of which must match.
        "Matches" => matches: Vec<RequestMatch>, always;
        /// Destination services.
        "Services" => services: Vec<HttpService>, always;
    }

    /// Conditions on an HTTP request.
    RequestMatch {
        /// Header conditions.
        "Headers" => headers: Vec<StringMatch>, always;
        /// Method; any if empty.
        "Method" => method: String, always;
        /// Path condition.
        "Path" => path: PathMatch;
        /// Query parameter conditions.
        "Query" => query: Vec<StringMatch>, always;
    }

    /// A condition on the request path.
    PathMatch {
        /// `exact`, `prefix` or `regex`.
        "Match" => kind: String, always;
        /// Value to compare with.
        "Value" => value: String, always;
    }

    /// A condition on a header or query parameter.
    StringMatch {
        /// `exact`, `prefix`, `present`, `regex` or `suffix`.
        "Match" => kind: String, always;
        /// Name of the header or parameter.
        "Name" => name: String, always;
        /// Value to compare with.
        "Value" => value: String, always;
    }

    /// Filters applied to requests.
    HttpFilters {
        /// Header modifications.
        "Headers" => headers: Vec<HeaderFilter>, always;
        /// Path rewrite.
        "URLRewrite" => url_rewrite: Option<UrlRewrite>, always;
        /// Retry policy.
        "RetryFilter" => retry_filter: Option<RetryFilter>, always;
        /// Timeouts.
        "TimeoutFilter" => timeout_filter: Option<TimeoutFilter>, always;
        /// Consul Enterprise only.
        "JWT" => jwt: Option<EnterpriseOnly>, always;
    }

    /// Filters applied to responses.
    ResponseFilters {
        /// Header modifications.
        "Headers" => headers: Vec<HeaderFilter>, always;
    }

    /// Modifications to HTTP headers.
    HeaderFilter {
        /// Headers to append.
        "Add" => add: Meta, always;
        /// Names of headers to remove.
        "Remove" => remove: Vec<String>, always;
        /// Headers to set, replacing existing values.
        "Set" => set: Meta, always;
    }

    /// A path rewrite.
    UrlRewrite {
        /// Replacement for the matched part of the path.
        "Path" => path: String, always;
    }

    /// A retry policy.
    RetryFilter {
        /// Maximum number of retries.
        "NumRetries" => num_retries: u32, always;
        /// Conditions that trigger a retry.
        "RetryOn" => retry_on: Vec<String>, always;
        /// Response status codes that trigger a retry.
        "RetryOnStatusCodes" => retry_on_status_codes: Vec<u32>, always;
        /// Retries when connecting fails.
        "RetryOnConnectFailure" => retry_on_connect_failure: bool, always;
    }

    /// Request timeouts.
    TimeoutFilter {
        /// Timeout for receiving the response.
        "RequestTimeout" => request_timeout: Nanos, always;
        /// Maximum time that a request may be idle.
        "IdleTimeout" => idle_timeout: Nanos, always;
    }

    /// A destination service of an HTTP rule.
    HttpService {
        /// Name of the service.
        "Name" => name: String, always;
        /// Weight relative to the rule's other services.
        "Weight" => weight: i64, always;
        /// Filters for requests to this service.
        "Filters" => filters: HttpFilters;
        /// Filters for responses from this service.
        "ResponseFilters" => response_filters: ResponseFilters;
    }

    /// The destination service of a TCP route.
    TcpService {
        /// Name of the service.
        "Name" => name: String, always;
    }
}

/// Entry kinds that hold certificates.
const CERTIFICATES: [&str; 2] = ["file-system-certificate", "inline-certificate"];

/// The only kind that a route can have as its parent.
pub const API_GATEWAY: &str = "api-gateway";

/// Returns whether `name` consists of dot-separated labels of lowercase letters, digits and inner
/// dashes.
fn is_listener_name(name: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    name.split('.')
        .all(|part| !part.is_empty() && part.bytes().all(is_inner) && !part.starts_with('-') && !part.ends_with('-'))
}

impl ApiListener {
    fn check(&self) -> Result<(), ApiGatewayError> {
        let ApiListener { hostname, port, protocol, tls, .. } = self;
        if !matches!(protocol.as_str(), "http" | "tcp") {
            return Err(ApiGatewayError::UnsupportedProtocol(protocol.to_owned()));
        }
        if protocol == "tcp" && !hostname.is_empty() {
            return Err(ApiGatewayError::HostnameOnTcp);
        }
        if !(1..=65535).contains(port) {
            return Err(ApiGatewayError::InvalidPort(*port));
        }
        if hostname.strip_prefix("*.").unwrap_or(hostname).contains('*') {
            return Err(ApiGatewayError::MisplacedWildcard(hostname.to_owned()));
        }
        for certificate in &tls.certificates {
            if !CERTIFICATES.contains(&certificate.kind.as_str()) {
                return Err(ApiGatewayError::UnsupportedCertificateKind(certificate.kind.clone()));
            }
            if certificate.name.is_empty() {
                return Err(ApiGatewayError::MissingCertificateName);
            }
        }
        Ok(check_tls(&tls.min_version, &tls.max_version, &tls.cipher_suites)?)
    }
}

impl Validate for ApiGateway {
    type Error = ApiGatewayError;

    fn normalize(&mut self) {
        for listener in &mut self.listeners {
            listener.protocol = listener.protocol.to_lowercase();
            for certificate in listener.tls.certificates.iter_mut().filter(|certificate| certificate.kind.is_empty()) {
                certificate.kind = CERTIFICATES[1].into();
            }
        }
    }

    fn check(&self) -> Result<(), ApiGatewayError> {
        check_meta(&self.meta)?;
        if self.listeners.is_empty() {
            return Err(ApiGatewayError::NoListeners);
        }
        let mut names = BTreeSet::new();
        for listener in &self.listeners {
            if !is_listener_name(&listener.name) {
                return Err(ApiGatewayError::InvalidListenerName(listener.name.clone()));
            }
            if !names.insert(&listener.name) {
                return Err(ApiGatewayError::DuplicateListener(listener.name.clone()));
            }
        }
        for (at, listener) in self.listeners.iter().enumerate() {
            let same_port = self.listeners[..at].iter().rev().find(|other| other.port == listener.port);
            let differs =
                |other: &&ApiListener| other.hostname != listener.hostname || other.protocol != listener.protocol;
            if let Some(other) = same_port.filter(differs) {
                return Err(ApiGatewayError::PortConflict { first: other.name.clone(), second: listener.name.clone() });
            }
        }
        self.listeners.iter().try_for_each(ApiListener::check)
    }
}

impl Validate for BoundApiGateway {
    type Error = ApiGatewayError;

    /// Accepts every entry, because only the leader writes this kind.
    fn check(&self) -> Result<(), ApiGatewayError> {
        Ok(())
    }
}

fn normalize_parents(parents: &mut [Reference]) {
    for parent in parents.iter_mut().filter(|parent| parent.kind.is_empty()) {
        parent.kind = API_GATEWAY.into();
    }
}

fn check_parents(parents: &[Reference]) -> Result<(), GatewayRouteError> {
    for (at, parent) in parents.iter().enumerate() {
        if parent.kind != API_GATEWAY {
            return Err(GatewayRouteError::UnsupportedParentKind(parent.kind.clone()));
        }
        if parents[..at].contains(parent) {
            return Err(GatewayRouteError::DuplicateParent);
        }
    }
    Ok(())
}

impl StringMatch {
    fn check(&self, kinds: &'static [&'static str], last: &'static str) -> Result<(), ConditionError> {
        if self.name.is_empty() {
            return Err(ConditionError::MissingName);
        }
        if !kinds.contains(&self.kind.as_str()) && self.kind != last {
            return Err(ConditionError::UnknownType { kinds, last });
        }
        if self.kind == "regex" { Ok(check_regex("Value", &self.value)?) } else { Ok(()) }
    }
}

impl PathMatch {
    fn check(&self) -> Result<(), ConditionError> {
        match self.kind.as_str() {
            "exact" | "prefix" if !self.value.starts_with('/') => {
                Err(ConditionError::RelativePath { kind: self.kind.clone(), path: self.value.clone() })
            }
            "exact" | "prefix" => Ok(()),
            "regex" => Ok(check_regex("Value", &self.value)?),
            _ => Err(ConditionError::UnknownPathType),
        }
    }
}

impl RequestMatch {
    fn check(&self) -> Result<(), MatchError> {
        if !self.method.is_empty() && !is_method(&self.method) {
            return Err(MatchError::UnknownMethod(self.method.clone()));
        }
        for (index, query) in self.query.iter().enumerate() {
            query.check(&["present", "exact"], "regex").map_err(|source| MatchError::Query { index, source })?;
        }
        for (index, header) in self.headers.iter().enumerate() {
            let checked = header.check(&["present", "exact", "prefix", "suffix"], "regex");
            let checked = checked.and_then(|()| Ok(check_header_name("Name", &header.name)?));
            checked.map_err(|source| MatchError::Header { index, source })?;
        }
        self.path.check().map_err(MatchError::Path)
    }
}

impl Validate for HttpRoute {
    type Error = GatewayRouteError;

    fn normalize(&mut self) {
        normalize_parents(&mut self.parents);
        for rule in &mut self.rules {
            for matching in &mut rule.matches {
                matching.method = matching.method.to_uppercase();
                if matching.path.kind.is_empty() {
                    matching.path = PathMatch { kind: "prefix".into(), value: "/".into() };
                }
            }
            rule.services.iter_mut().for_each(|service| service.weight = service.weight.max(1));
        }
    }

    fn check(&self) -> Result<(), GatewayRouteError> {
        for host in &self.hostnames {
            if !is_domain_name(host) {
                return Err(GatewayRouteError::InvalidHost(host.to_owned()));
            }
            if host.contains('*') {
                return Err(GatewayRouteError::WildcardHost(host.to_owned()));
            }
        }
        check_parents(&self.parents)?;
        check_meta(&self.meta)?;
        for (at, rule) in self.rules.iter().enumerate() {
            for (index, matching) in rule.matches.iter().enumerate() {
                matching.check().map_err(|source| GatewayRouteError::Match { rule: at, index, source })?;
            }
        }
        Ok(())
    }
}

impl Validate for TcpRoute {
    type Error = GatewayRouteError;

    fn normalize(&mut self) {
        normalize_parents(&mut self.parents);
    }

    fn check(&self) -> Result<(), GatewayRouteError> {
        if self.services.len() > 1 {
            return Err(GatewayRouteError::MultipleServices);
        }
        check_parents(&self.parents)?;
        Ok(check_meta(&self.meta)?)
    }
}

/// An invalid `api-gateway` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiGatewayError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// The gateway has no listeners.
    #[error("api gateway must have at least one listener")]
    NoListeners,
    /// This listener name is not a lowercase DNS name.
    #[error(
        "listener name {} is invalid, must be at least 1 character and contain only letters, numbers, or dashes",
        go_quote(_0)
    )]
    InvalidListenerName(String),
    /// Two listeners have this name.
    #[error("found multiple listeners with the name {}", go_quote(_0))]
    DuplicateListener(String),
    /// Two listeners share a port but differ in hostname or protocol.
    #[error("listeners {} and {} cannot be merged", go_quote(first), go_quote(second))]
    PortConflict {
        /// Name of the earlier listener.
        first: String,
        /// Name of the later listener.
        second: String,
    },
    /// A listener has this protocol.
    #[error("unsupported listener protocol {}, must be one of 'tcp', or 'http'", go_quote(_0))]
    UnsupportedProtocol(String),
    /// A TCP listener has a hostname.
    #[error("hostname specification is not supported when using TCP")]
    HostnameOnTcp,
    /// A listener has this port, which is out of range.
    #[error("listener port {0} not in the range 1-65535")]
    InvalidPort(i64),
    /// This hostname has a wildcard that is not its first label.
    #[error("host {} is not valid, a wildcard specifier is only allowed as the left-most label", go_quote(_0))]
    MisplacedWildcard(String),
    /// A certificate reference has this kind.
    #[error(
        "unsupported certificate kind: {}, must be 'file-system-certificate' or 'inline-certificate'",
        go_quote(_0)
    )]
    UnsupportedCertificateKind(String),
    /// A certificate reference has no name.
    #[error("certificate reference must have a name")]
    MissingCertificateName,
    /// A listener's TLS settings are invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// An invalid `http-route` or `tcp-route` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GatewayRouteError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// This hostname is not a DNS name.
    #[error("host {} must be a valid DNS hostname", go_quote(_0))]
    InvalidHost(String),
    /// This hostname contains a wildcard.
    #[error("host {} must not be a wildcard", go_quote(_0))]
    WildcardHost(String),
    /// A parent has this kind.
    #[error("unsupported parent kind: {}, must be 'api-gateway'", go_quote(_0))]
    UnsupportedParentKind(String),
    /// A parent is listed twice.
    #[error("route parents must be unique")]
    DuplicateParent,
    /// A match of a rule is invalid.
    #[error("Rule[{rule}], Match[{index}], {source}")]
    Match {
        /// Position of the rule.
        rule: usize,
        /// Position of the match in the rule.
        index: usize,
        /// The cause.
        source: MatchError,
    },
    /// A TCP route has more than one service.
    #[error("tcp-route currently only supports one service")]
    MultipleServices,
}

/// An invalid [`RequestMatch`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MatchError {
    /// This is not an HTTP method.
    #[error("Method contains an invalid method {}", go_quote(_0))]
    UnknownMethod(String),
    /// A query parameter condition is invalid.
    #[error("Query[{index}], {source}")]
    Query {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: ConditionError,
    },
    /// A header condition is invalid.
    #[error("Headers[{index}], {source}")]
    Header {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: ConditionError,
    },
    /// The path condition is invalid.
    #[error("Path, {0}")]
    Path(#[source] ConditionError),
}

/// An invalid [`StringMatch`] or [`PathMatch`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConditionError {
    /// The header or query parameter has no name.
    #[error("missing required Name field")]
    MissingName,
    /// The match type is not valid for a header or query parameter.
    #[error("match type should be one of {}, or {last}", kinds.join(", "))]
    UnknownType {
        /// The allowed types, except for the last.
        kinds: &'static [&'static str],
        /// The last allowed type.
        last: &'static str,
    },
    /// The match type is not valid for a path.
    #[error("match type should be one of exact, prefix, or regex")]
    UnknownPathType,
    /// A path does not start with a slash.
    #[error("{kind} type match doesn't start with '/': {}", go_quote(path))]
    RelativePath {
        /// The match type.
        kind: String,
        /// The path.
        path: String,
    },
    /// The header name or the regular expression is invalid.
    #[error(transparent)]
    Matcher(#[from] MatcherError),
}
