//! The `service-router` and `service-splitter` config entries: L7 routing and traffic splitting
//! (`spec/mesh.md` 2.3, 2.4).

use super::parts::*;
use super::{Validate, entries};
use crate::ErrorList;
use crate::shape::{Shape, Shaped, records};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use tribune_codec::go_quote;
use tribune_types::GoDuration;

entries! {
    /// Routes requests to services by path, header, query parameter or method.
    ServiceRouter {
        /// The first matching route wins. Unmatched requests go to the service itself.
        "Routes" => routes: Vec<Route>, always;
    }

    /// Splits requests between services by weight.
    ServiceSplitter {
        /// The splits, whose weights add up to 100.
        "Splits" => splits: Vec<Split>, always;
    }
}

records! {
    /// A route of a service router.
    Route {
        /// Match criteria. If absent, all requests match.
        "Match" => matching: Option<RouteMatch>;
        /// Destination. If absent, requests go to the service itself.
        "Destination" => destination: Option<RouteDestination>;
    }

    /// The match criteria of a route.
    RouteMatch {
        /// HTTP criteria.
        "HTTP" => http: Option<HttpMatch>;
    }

    /// Conditions on an HTTP request.
    HttpMatch {
        /// Exact path.
        "PathExact" => path_exact: String;
        /// Path prefix.
        "PathPrefix" => path_prefix: String;
        /// Regular expression for the path.
        "PathRegex" => path_regex: String;
        /// Compares paths case-insensitively.
        "CaseInsensitive" => case_insensitive: bool;
        /// Header conditions, all of which must match.
        "Header" => header: Vec<HeaderMatch>;
        /// Query parameter conditions, all of which must match.
        "QueryParam" => query_param: Vec<QueryMatch>;
        /// Methods, one of which must match.
        "Methods" => methods: Vec<String>;
    }

    /// A condition on a request header.
    HeaderMatch {
        /// Header name.
        "Name" => name: String, always;
        /// Matches if the header is present.
        "Present" => present: bool;
        /// Exact value.
        "Exact" => exact: String;
        /// Prefix of the value.
        "Prefix" => prefix: String;
        /// Suffix of the value.
        "Suffix" => suffix: String;
        /// Regular expression for the value.
        "Regex" => regex: String;
        /// Negates the condition.
        "Invert" => invert: bool;
    }

    /// A condition on a query parameter.
    QueryMatch {
        /// Parameter name.
        "Name" => name: String, always;
        /// Matches if the parameter is present.
        "Present" => present: bool;
        /// Exact value.
        "Exact" => exact: String;
        /// Regular expression for the value.
        "Regex" => regex: String;
    }

    /// The destination of a route, with its timeouts and retry policy.
    RouteDestination {
        /// Timeout for receiving a response.
        "RequestTimeout" => request_timeout: GoDuration;
        /// Maximum time that a request may be idle.
        "IdleTimeout" => idle_timeout: GoDuration;
        /// Destination service; the router's own if empty.
        "Service" => service: String;
        /// Destination subset.
        "ServiceSubset" => service_subset: String;
        /// Consul Enterprise only.
        "Namespace" => namespace: String;
        /// Consul Enterprise only.
        "Partition" => partition: String;
        /// Replacement for the matched part of the path.
        "PrefixRewrite" => prefix_rewrite: String;
        /// Maximum number of retries.
        "NumRetries" => num_retries: u32;
        /// Retries when connecting fails.
        "RetryOnConnectFailure" => retry_on_connect_failure: bool;
        /// Conditions that trigger a retry.
        "RetryOn" => retry_on: Vec<String>;
        /// Response status codes that trigger a retry.
        "RetryOnStatusCodes" => retry_on_status_codes: Vec<u32>;
        /// Modifications to request headers.
        "RequestHeaders" => request_headers: Option<HeaderModifiers>;
        /// Modifications to response headers.
        "ResponseHeaders" => response_headers: Option<HeaderModifiers>;
    }

    /// A weighted share of a service's requests.
    Split {
        /// Percentage of requests.
        "Weight" => weight: Weight, always;
        /// Destination service; the splitter's own if empty.
        "Service" => service: String;
        /// Destination subset.
        "ServiceSubset" => service_subset: String;
        /// Consul Enterprise only.
        "Namespace" => namespace: String;
        /// Consul Enterprise only.
        "Partition" => partition: String;
        /// Modifications to request headers.
        "RequestHeaders" => request_headers: Option<HeaderModifiers>;
        /// Modifications to response headers.
        "ResponseHeaders" => response_headers: Option<HeaderModifiers>;
    }
}

/// A split weight in hundredths of a percent, the finest resolution that proxies support.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Weight(pub i64);

impl Weight {
    /// 100 percent.
    pub const ALL: Weight = Weight(10_000);

    /// Returns the weight as a percentage.
    pub fn percent(self) -> f64 {
        self.0 as f64 / 100.0
    }

    /// Returns this share of `whole`: 50% of 50% is 25%.
    pub fn scaled_by(self, whole: Weight) -> Weight {
        Weight((self.0 as f64 * whole.0 as f64 / Weight::ALL.0 as f64).round() as i64)
    }
}

impl Serialize for Weight {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Like Go, write integers without a decimal point.
        if serializer.is_human_readable() && self.0 % 100 == 0 {
            return serializer.serialize_i64(self.0 / 100);
        }
        serializer.serialize_f64(self.percent())
    }
}

impl<'de> Deserialize<'de> for Weight {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let percent = f64::deserialize(deserializer)?;
        Ok(Weight((percent * 100.0).round() as i64))
    }
}

impl Shaped for Weight {
    const SHAPE: Shape = Shape::Float;
    fn is_empty(&self) -> bool {
        self.0 == 0
    }
}

/// Valid `RetryOn` conditions.
const RETRY_ON: [&str; 12] = [
    "5xx",
    "gateway-error",
    "reset",
    "connect-failure",
    "envoy-ratelimited",
    "retriable-4xx",
    "refused-stream",
    "cancelled",
    "deadline-exceeded",
    "internal",
    "resource-exhausted",
    "unavailable",
];

/// Counts the values that are true.
pub fn count_true<const N: usize>(set: [bool; N]) -> usize {
    set.iter().filter(|set| **set).count()
}

impl HttpMatch {
    /// Returns whether there are no conditions, so that every request matches.
    pub fn matches_all(&self) -> bool {
        *self == HttpMatch::default()
    }

    fn check(&self) -> Result<(), RouteError> {
        for (name, path) in [("PathExact", &self.path_exact), ("PathPrefix", &self.path_prefix)] {
            if !path.is_empty() && !path.starts_with('/') {
                return Err(RouteError::RelativePath { field: name, path: path.to_owned() });
            }
        }
        let paths = [&self.path_exact, &self.path_prefix, &self.path_regex].map(|path| !path.is_empty());
        if count_true(paths) > 1 {
            return Err(RouteError::MultiplePaths);
        }
        check_regex("PathRegex", &self.path_regex)?;
        for (index, header) in self.header.iter().enumerate() {
            let HeaderMatch { name, present, exact, prefix, suffix, regex, .. } = header;
            let texts = [exact, prefix, suffix, regex].map(|text| !text.is_empty());
            match (name.as_str(), count_true(texts) + usize::from(*present)) {
                ("", _) => return Err(RouteError::MissingHeaderName(index)),
                (_, 1) => {}
                _ => return Err(RouteError::NotOneHeaderCondition(index)),
            }
            let checked = check_header_name("Name", name).and_then(|()| check_regex("Regex", regex));
            checked.map_err(|source| RouteError::Header { index, source })?;
        }
        for (index, param) in self.query_param.iter().enumerate() {
            let set = [param.present, !param.exact.is_empty(), !param.regex.is_empty()];
            match (param.name.as_str(), count_true(set)) {
                ("", _) => return Err(RouteError::MissingQueryParamName(index)),
                (_, 1) => {}
                _ => return Err(RouteError::NotOneQueryParamCondition(index)),
            }
            check_regex("Regex", &param.regex).map_err(|source| RouteError::QueryParam { index, source })?;
        }
        Ok(check_methods(&self.methods)?)
    }
}

impl Route {
    fn check(&self) -> Result<(), RouteError> {
        let http = self.matching.as_ref().and_then(|matching| matching.http.as_ref());
        http.map_or(Ok(()), HttpMatch::check)?;
        let Some(destination) = &self.destination else { return Ok(()) };
        let has_path = http.is_some_and(|http| !http.path_exact.is_empty() || !http.path_prefix.is_empty());
        if !destination.prefix_rewrite.is_empty() && !has_path {
            return Err(RouteError::RewriteWithoutPath);
        }
        let unknown = destination.retry_on.iter().find(|case| !RETRY_ON.contains(&case.as_str()));
        if let Some(case) = unknown {
            return Err(RouteError::UnknownRetryCondition(case.to_owned()));
        }
        Ok(())
    }
}

impl Validate for ServiceRouter {
    type Error = RouterError;

    fn normalize(&mut self) {
        for matching in self.routes.iter_mut().filter_map(|route| route.matching.as_mut()?.http.as_mut()) {
            matching.methods.iter_mut().for_each(|method| *method = method.to_uppercase());
        }
    }

    fn check(&self) -> Result<(), RouterError> {
        check_meta(&self.meta)?;
        for (index, route) in self.routes.iter().enumerate() {
            route.check().map_err(|source| RouterError::Route { index, source })?;
        }
        Ok(())
    }
}

impl Validate for ServiceSplitter {
    type Error = SplitterError;

    fn check(&self) -> Result<(), SplitterError> {
        if self.splits.is_empty() {
            return Err(SplitterError::NoSplits);
        }
        check_meta(&self.meta)?;
        let mut seen = BTreeSet::new();
        for Split { service, service_subset, namespace, partition, .. } in &self.splits {
            let service = if service.is_empty() { &self.name } else { service };
            let key = [service, service_subset, namespace, partition];
            if !seen.insert(key) {
                let [service, subset, namespace, partition] = key.map(String::clone);
                return Err(SplitterError::DuplicateDestination { service, subset, namespace, partition });
            }
        }
        let sum = Weight(self.splits.iter().fold(0_i64, |sum, split| sum.saturating_add(split.weight.0)));
        if sum != Weight::ALL {
            return Err(SplitterError::InvalidWeights(sum));
        }
        // With a sum of 100, a weight above 100 implies a negative one.
        if let Some(split) = self.splits.iter().find(|split| split.weight.0 < 0) {
            return Err(SplitterError::WeightOutOfRange(split.weight));
        }
        Ok(())
    }
}

/// An invalid `service-router` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouterError {
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// A route is invalid.
    #[error("Route[{index}] {source}")]
    Route {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: RouteError,
    },
}

/// An invalid [`Route`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// A path does not start with a slash.
    #[error("{field} doesn't start with '/': {}", go_quote(path))]
    RelativePath {
        /// Name of the field.
        field: &'static str,
        /// The path.
        path: String,
    },
    /// More than one path condition is set.
    #[error("should only contain at most one of PathExact, PathPrefix, or PathRegex")]
    MultiplePaths,
    /// The regular expression for the path is invalid.
    #[error(transparent)]
    PathRegex(#[from] MatcherError),
    /// The header condition at this position has no name.
    #[error("Header[{0}] missing required Name field")]
    MissingHeaderName(usize),
    /// The header at this position has no condition, or more than one.
    #[error("Header[{0}] should only contain one of Present, Exact, Prefix, Suffix, or Regex")]
    NotOneHeaderCondition(usize),
    /// A header condition has an invalid name or regular expression.
    #[error("Header[{index}] {source}")]
    Header {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: MatcherError,
    },
    /// The query parameter condition at this position has no name.
    #[error("QueryParam[{0}] missing required Name field")]
    MissingQueryParamName(usize),
    /// The query parameter at this position has no condition, or more than one.
    #[error("QueryParam[{0}] should only contain one of Present, Exact, or Regex")]
    NotOneQueryParamCondition(usize),
    /// A query parameter condition has an invalid regular expression.
    #[error("QueryParam[{index}] {source}")]
    QueryParam {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: MatcherError,
    },
    /// The list of methods is invalid.
    #[error(transparent)]
    Methods(#[from] MethodError),
    /// A prefix rewrite is set without a path to replace.
    #[error("cannot make use of PrefixRewrite without configuring either PathExact or PathPrefix")]
    RewriteWithoutPath,
    /// Envoy has no such retry condition.
    #[error("contains an invalid retry condition: {}", go_quote(_0))]
    UnknownRetryCondition(String),
}

/// An invalid `service-splitter` entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SplitterError {
    /// The splitter has no splits.
    #[error("no splits configured")]
    NoSplits,
    /// The metadata exceeds its limits.
    #[error(transparent)]
    Meta(#[from] ErrorList<MetaError>),
    /// Two splits have the same destination.
    #[error(
        "split destination occurs more than once: service={}, subset={}, namespace={}, partition={}",
        go_quote(service),
        go_quote(subset),
        go_quote(namespace),
        go_quote(partition)
    )]
    DuplicateDestination {
        /// Name of the service.
        service: String,
        /// Name of the subset.
        subset: String,
        /// The namespace.
        namespace: String,
        /// The partition.
        partition: String,
    },
    /// The weights have this sum instead of 100.
    #[error("the sum of all split weights must be 100, not {:.6}", _0.percent())]
    InvalidWeights(Weight),
    /// This weight is negative.
    #[error("a split weight must be between 0 and 100, not {}", _0.percent())]
    WeightOutOfRange(Weight),
}
