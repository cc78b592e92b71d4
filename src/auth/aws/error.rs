//! Errors of the AWS IAM auth method.

use super::bearer::{ENTITY_BODY, ENTITY_HEADERS, ENTITY_METHOD, ENTITY_URL};
use crate::DecodeError;
use crate::fetch::{ClientError, FetchError};

/// Why the configuration of an AWS IAM auth method is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A key is unknown or has the wrong type.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// No principal is bound.
    #[error("BoundIAMPrincipalARNs is required and must have at least 1 entry")]
    NoPrincipals,
    /// A bound ARN has a wildcard, but entity details are disabled.
    #[error("Must set EnableIAMEntityDetails=true to use wildcards in BoundIAMPrincipalARNs")]
    WildcardWithoutDetails,
    /// A bound ARN has a wildcard before its end.
    #[error("Only one wildcard is allowed at the end of the bound IAM principal ARN")]
    MisplacedWildcard,
    /// This bound ARN does not identify a role or a user.
    #[error("Invalid principal ARN: {0:?}")]
    InvalidPrincipal(String),
    /// This bound ARN has a path, but entity details are disabled.
    #[error("invalid bound principal ARN {0:?}: must set EnableIAMEntityDetails=true to use a path")]
    PathWithoutDetails(String),
    /// Tags are configured, but entity details are disabled.
    #[error("Must set EnableIAMEntityDetails=true to use IAMEntityTags")]
    TagsWithoutDetails,
    /// An endpoint override is invalid.
    #[error("{key} is invalid: {source}")]
    Endpoint {
        /// `STSEndpoint` or `IAMEndpoint`.
        key: &'static str,
        /// The cause.
        source: UrlError,
    },
    /// The HTTP client could not be built.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Why a bearer token was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The token is malformed or contains a request that is not allowed.
    #[error("failed to parse bearer token: {0}")]
    Bearer(#[from] BearerError),
    /// Entity details are enabled, but the token does not request them.
    #[error("the bearer token does not contain an IAM entity request")]
    NoEntityRequest,
    /// The endpoint override is invalid.
    #[error(transparent)]
    Endpoint(#[from] UrlError),
    /// A signed request produced no usable response.
    #[error("request to {service} failed: {source}")]
    Request {
        /// `STS` or `IAM`.
        service: &'static str,
        /// The cause.
        source: FetchError,
    },
    /// AWS rejected a signed request.
    #[error("received error code {status} from {service}")]
    Status {
        /// `STS` or `IAM`.
        service: &'static str,
        /// The HTTP status.
        status: u16,
    },
    /// The response of STS cannot be parsed.
    #[error("failed to parse the response of sts:GetCallerIdentity: {0}")]
    CallerResponse(#[source] ResponseError),
    /// The response of IAM cannot be parsed.
    #[error("failed to parse the IAM entity: {0}")]
    EntityResponse(#[source] ResponseError),
    /// A response contains an unusable ARN.
    #[error(transparent)]
    Arn(#[from] UnrecognizedArn),
    /// The entity request describes a principal other than the signer.
    #[error("the IAM entity {entity} is not the caller {caller}")]
    EntityMismatch {
        /// The ARN from IAM.
        entity: String,
        /// The ARN from STS.
        caller: String,
    },
    /// This ARN matches no bound principal.
    #[error("IAM principal {0} is not trusted")]
    Untrusted(String),
}

/// Why a bearer token, or a signed request in it, is invalid.
#[derive(Debug, thiserror::Error)]
pub enum BearerError {
    /// The token is not the expected JSON object.
    #[error(transparent)]
    Json(serde_json::Error),
    /// This field cannot be decoded.
    #[error("{0} is not base64-encoded UTF-8")]
    Encoding(&'static str),
    /// The method is not `POST`.
    #[error("iam_http_request_method must be POST")]
    Method,
    /// The URL is not allowed.
    #[error("iam_request_url is invalid: {0}")]
    Url(#[source] UrlError),
    /// The body is not allowed.
    #[error("iam_request_body is invalid: {0}")]
    Body(#[source] FormError),
    /// The headers are not allowed.
    #[error(transparent)]
    Headers(#[from] HeaderError),
    /// The method of the entity request is not `POST`.
    #[error("header {ENTITY_METHOD:?} must be POST")]
    EntityMethod,
    /// The URL of the entity request is not allowed.
    #[error("header {ENTITY_URL:?} is invalid: {0}")]
    EntityUrl(#[source] UrlError),
    /// The body of the entity request is not allowed.
    #[error("header {ENTITY_BODY:?} is invalid: {0}")]
    EntityBody(#[source] FormError),
    /// The headers of the entity request are not allowed.
    #[error("header {ENTITY_HEADERS:?} is invalid: {0}")]
    EntityHeaders(#[source] HeaderError),
}

/// Why a URL cannot receive a signed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The URL is malformed.
    #[error(transparent)]
    Parse(ParseUrlError),
    /// This URL has another scheme or no host.
    #[error("{0:?} is not an http or https URL")]
    NotHttp(String),
    /// The URL has a path, a query or a fragment.
    #[error("URL must not have a path or query")]
    PathOrQuery,
    /// The URL has a user name or a password.
    #[error("URL must not contain credentials")]
    Credentials,
    /// The URL with this host is not the service's HTTPS endpoint at AWS.
    #[error("{0:?} is not an AWS endpoint")]
    NotAws(String),
}

/// The error of the `url` crate, which reqwest does not re-export.
type ParseUrlError = <reqwest::Url as std::str::FromStr>::Err;

/// Why the body of a signed request is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormError {
    /// The body is not strictly form-encoded.
    #[error("body is not form-encoded")]
    Encoding,
    /// The body is not exactly the expected API call.
    #[error("unexpected action or parameters")]
    UnexpectedAction,
}

/// Why the headers of a signed request are not allowed.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    /// The headers are not a JSON object.
    #[error("iam_request_headers is invalid: {0}")]
    Json(#[source] serde_json::Error),
    /// This header is malformed, or is an AWS header that is not allowed.
    #[error("invalid request header: {0}")]
    Invalid(String),
    /// The number of headers exceeds the limit.
    #[error("too many request headers")]
    TooMany,
    /// This required header is missing.
    #[error("missing header {0:?}")]
    Missing(&'static str),
    /// The signature does not cover this header of the entity request.
    #[error("header {0:?} wasn't signed")]
    Unsigned(&'static str),
    /// The request was signed for another server.
    #[error("expected {expected:?} but got {found:?}")]
    WrongServerId {
        /// `ServerIDHeaderValue`.
        expected: String,
        /// The value in the request.
        found: String,
    },
    /// The signature does not cover the server ID header.
    #[error("header wasn't signed")]
    UnsignedServerId,
}

/// Why a response from STS or IAM cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum ResponseError {
    /// The body is not UTF-8.
    #[error("response is not valid UTF-8")]
    Encoding,
    /// The body is not XML.
    #[error(transparent)]
    Xml(#[from] roxmltree::Error),
    /// The document is not a complete response to `sts:GetCallerIdentity`.
    #[error("expected a GetCallerIdentityResponse")]
    NotCallerIdentity,
    /// The document is not a complete response to `iam:GetRole` or `iam:GetUser`.
    #[error("expected a GetRoleResponse or a GetUserResponse")]
    NotEntity,
}

/// An ARN does not identify a role, a user or an assumed-role session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unrecognized ARN: {arn:?}")]
pub struct UnrecognizedArn {
    /// The ARN.
    pub arn: String,
}
