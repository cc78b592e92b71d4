//! The `api-gateway`, `bound-api-gateway`, `http-route` and `tcp-route` config entries
//! (`spec/mesh.md` 2.11).

use super::parts::*;
use super::{Validate, entries};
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
    fn check(&self) -> Result<(), String> {
        let ApiListener { hostname, port, protocol, tls, .. } = self;
        let protocol_name = go_quote(protocol);
        if !matches!(protocol.as_str(), "http" | "tcp") {
            return reject(format!("unsupported listener protocol {protocol_name}, must be one of 'tcp', or 'http'"));
        }
        if protocol == "tcp" && !hostname.is_empty() {
            return reject("hostname specification is not supported when using TCP");
        }
        if !(1..=65535).contains(port) {
            return reject(format!("listener port {port} not in the range 1-65535"));
        }
        if hostname.strip_prefix("*.").unwrap_or(hostname).contains('*') {
            let host = go_quote(hostname);
            return reject(format!(
                "host {host} is not valid, a wildcard specifier is only allowed as the left-most label"
            ));
        }
        for certificate in &tls.certificates {
            if !CERTIFICATES.contains(&certificate.kind.as_str()) {
                return reject(format!(
                    "unsupported certificate kind: {}, must be 'file-system-certificate' or 'inline-certificate'",
                    go_quote(&certificate.kind)
                ));
            }
            if certificate.name.is_empty() {
                return reject("certificate reference must have a name");
            }
        }
        check_tls(&tls.min_version, &tls.max_version, &tls.cipher_suites)
    }
}

impl Validate for ApiGateway {
    fn normalize(&mut self) {
        for listener in &mut self.listeners {
            listener.protocol = listener.protocol.to_lowercase();
            for certificate in listener.tls.certificates.iter_mut().filter(|certificate| certificate.kind.is_empty()) {
                certificate.kind = CERTIFICATES[1].into();
            }
        }
    }

    fn check(&self) -> Result<(), String> {
        check_meta(&self.meta)?;
        if self.listeners.is_empty() {
            return reject("api gateway must have at least one listener");
        }
        let mut names = BTreeSet::new();
        for listener in &self.listeners {
            let name = go_quote(&listener.name);
            if !is_listener_name(&listener.name) {
                return reject(format!(
                    "listener name {name} is invalid, must be at least 1 character and contain only letters, numbers, or \
                     dashes"
                ));
            }
            if !names.insert(&listener.name) {
                return reject(format!("found multiple listeners with the name {name}"));
            }
        }
        for (at, listener) in self.listeners.iter().enumerate() {
            let same_port = self.listeners[..at].iter().rev().find(|other| other.port == listener.port);
            let differs =
                |other: &&ApiListener| other.hostname != listener.hostname || other.protocol != listener.protocol;
            if let Some(other) = same_port.filter(differs) {
                let names = [&other.name, &listener.name].map(|name| go_quote(name));
                return reject(format!("listeners {} and {} cannot be merged", names[0], names[1]));
            }
        }
        self.listeners.iter().try_for_each(ApiListener::check)
    }
}

impl Validate for BoundApiGateway {
    /// Accepts every entry, because only the leader writes this kind.
    fn check(&self) -> Result<(), String> {
        Ok(())
    }
}

fn normalize_parents(parents: &mut [Reference]) {
    for parent in parents.iter_mut().filter(|parent| parent.kind.is_empty()) {
        parent.kind = API_GATEWAY.into();
    }
}

fn check_parents(parents: &[Reference]) -> Result<(), String> {
    for (at, parent) in parents.iter().enumerate() {
        if parent.kind != API_GATEWAY {
            return reject(format!("unsupported parent kind: {}, must be 'api-gateway'", go_quote(&parent.kind)));
        }
        if parents[..at].contains(parent) {
            return reject("route parents must be unique");
        }
    }
    Ok(())
}

impl StringMatch {
    fn check(&self, kinds: &[&str], last: &str) -> Result<(), String> {
        if self.name.is_empty() {
            return reject("missing required Name field");
        }
        if !kinds.contains(&self.kind.as_str()) && self.kind != last {
            return reject(format!("match type should be one of {}, or {last}", kinds.join(", ")));
        }
        if self.kind == "regex" { check_regex("Value", &self.value) } else { Ok(()) }
    }
}

impl PathMatch {
    fn check(&self) -> Result<(), String> {
        match self.kind.as_str() {
            "exact" | "prefix" if !self.value.starts_with('/') => {
                reject(format!("{} type match doesn't start with '/': {}", self.kind, go_quote(&self.value)))
            }
            "exact" | "prefix" => Ok(()),
            "regex" => check_regex("Value", &self.value),
            _ => reject("match type should be one of exact, prefix, or regex"),
        }
    }
}

impl RequestMatch {
    fn check(&self) -> Result<(), String> {
        if !self.method.is_empty() && !is_method(&self.method) {
            return reject(format!("Method contains an invalid method {}", go_quote(&self.method)));
        }
        for (at, query) in self.query.iter().enumerate() {
            query.check(&["present", "exact"], "regex").map_err(|reason| format!("Query[{at}], {reason}"))?;
        }
        for (at, header) in self.headers.iter().enumerate() {
            let checked = header.check(&["present", "exact", "prefix", "suffix"], "regex");
            let checked = checked.and_then(|()| check_header_name("Name", &header.name));
            checked.map_err(|reason| format!("Headers[{at}], {reason}"))?;
        }
        self.path.check().map_err(|reason| format!("Path, {reason}"))
    }
}

impl Validate for HttpRoute {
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

    fn check(&self) -> Result<(), String> {
        for host in &self.hostnames {
            if !is_domain_name(host) {
                return reject(format!("host {} must be a valid DNS hostname", go_quote(host)));
            }
            if host.contains('*') {
                return reject(format!("host {} must not be a wildcard", go_quote(host)));
            }
        }
        check_parents(&self.parents)?;
        check_meta(&self.meta)?;
        for (at, rule) in self.rules.iter().enumerate() {
            for (number, matching) in rule.matches.iter().enumerate() {
                matching.check().map_err(|reason| format!("Rule[{at}], Match[{number}], {reason}"))?;
            }
        }
        Ok(())
    }
}

impl Validate for TcpRoute {
    fn normalize(&mut self) {
        normalize_parents(&mut self.parents);
    }

    fn check(&self) -> Result<(), String> {
        if self.services.len() > 1 {
            return reject("tcp-route currently only supports one service");
        }
        check_parents(&self.parents)?;
        check_meta(&self.meta)
    }
}
