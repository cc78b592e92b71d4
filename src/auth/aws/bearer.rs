//! The AWS IAM bearer token, which holds one or two signed requests. They are untrusted, so they
//! are fully validated before being sent.

use super::{BearerError, Config, FormError, HeaderError, UrlError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Url;
use reqwest::header::{HOST, HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Header that names the server for which a request was signed.
const SERVER_ID: &str = "x-consul-iam-serverid";
/// Headers that carry the request for the IAM entity.
pub(super) const ENTITY_METHOD: &str = "x-consul-iam-getentity-method";
pub(super) const ENTITY_URL: &str = "x-consul-iam-getentity-url";
pub(super) const ENTITY_HEADERS: &str = "x-consul-iam-getentity-headers";
pub(super) const ENTITY_BODY: &str = "x-consul-iam-getentity-body";

/// AWS headers that are allowed without being listed in the configuration.
const DEFAULT_ALLOWED_HEADERS: [&str; 8] = [
    "x-amz-algorithm",
    "x-amz-content-sha256",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
    "x-amz-user-agent",
];

/// Maximum number of headers in a request.
const MAX_HEADERS: usize = 64;

/// The expected key-value pairs of a form body. An empty value matches anything.
type Form = &'static [(&'static str, &'static str)];

const CALLER_IDENTITY: Form = &[("Action", "GetCallerIdentity"), ("Version", "2011-06-15")];
const ENTITIES: [Form; 2] = [
    &[("Action", "GetRole"), ("RoleName", ""), ("Version", "2010-05-08")],
    &[("Action", "GetUser"), ("UserName", ""), ("Version", "2010-05-08")],
];

/// A validated bearer token.
pub(super) struct Bearer {
    /// `sts:GetCallerIdentity`.
    pub(super) caller_identity: SignedRequest,
    /// `iam:GetRole` or `iam:GetUser`.
    pub(super) entity: Option<SignedRequest>,
}

/// A signed request.
pub(super) struct SignedRequest {
    url: Url,
    headers: HeaderMap,
    body: String,
}

#[derive(Deserialize)]
struct RawBearer {
    #[serde(default, rename = "iam_http_request_method")]
    method: String,
    #[serde(default, rename = "iam_request_url")]
    url: String,
    #[serde(default, rename = "iam_request_headers")]
    headers: String,
    #[serde(default, rename = "iam_request_body")]
    body: String,
}

impl Bearer {
    /// Parses and validates a bearer token.
    ///
    /// # Errors
    /// Returns an error if the token is malformed or contains a disallowed URL, body or header.
    pub(super) fn parse(token: &str, config: &Config) -> Result<Bearer, BearerError> {
        let raw: RawBearer = serde_json::from_str(token).map_err(BearerError::Json)?;
        let decode = |name: &'static str, text: &str| {
            let bytes = STANDARD.decode(text).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            bytes.ok_or(BearerError::Encoding(name))
        };
        if raw.method != "POST" {
            return Err(BearerError::Method);
        }
        let url = decode("iam_request_url", &raw.url)?;
        let url = service_url(&url, "sts", !config.sts_endpoint.is_empty()).map_err(BearerError::Url)?;
        let body = decode("iam_request_body", &raw.body)?;
        check_form(&body, &[CALLER_IDENTITY]).map_err(BearerError::Body)?;
        let headers = headers(&decode("iam_request_headers", &raw.headers)?)?;
        check_headers(&headers, config)?;
        let entity = if config.entity_details { Some(entity(&headers, config)?) } else { None };
        Ok(Bearer { caller_identity: SignedRequest { url, headers, body }, entity })
    }
}

impl SignedRequest {
    /// Builds the outgoing request. It goes to `endpoint` if set, and keeps the signed `Host`
    /// header.
    ///
    /// # Errors
    /// Returns an error if the endpoint is not a valid URL.
    pub(super) fn request(&self, http: &reqwest::Client, endpoint: &str) -> Result<reqwest::RequestBuilder, UrlError> {
        let target = if endpoint.is_empty() { self.url.clone() } else { self::endpoint(endpoint)? };
        let mut request = http.post(target).headers(self.headers.clone()).body(self.body.clone());
        if let Some(host) = self.url.host_str() {
            let host = self.url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
            request = request.header(HOST, host);
        }
        Ok(request)
    }
}

/// Parses an endpoint URL.
///
/// # Errors
/// Returns an error unless it is an HTTP or HTTPS URL.
pub(super) fn endpoint(text: &str) -> Result<Url, UrlError> {
    let url = Url::parse(text).map_err(UrlError::Parse)?;
    match (url.scheme(), url.host_str()) {
        ("http" | "https", Some(_)) => Ok(url),
        _ => Err(UrlError::NotHttp(text.to_owned())),
    }
}

/// Validates the URL of a signed request. Unless the endpoint is overridden, it must be an AWS
/// host, because the response determines the caller's identity.
fn service_url(text: &str, service: &str, overridden: bool) -> Result<Url, UrlError> {
    let url = endpoint(text)?;
    if !matches!(url.path(), "" | "/") || url.query().is_some() || url.fragment().is_some() {
        return Err(UrlError::PathOrQuery);
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(UrlError::Credentials);
    }
    if overridden {
        return Ok(url);
    }
    let host = url.host_str().unwrap_or_default();
    let rest = host.strip_suffix(".amazonaws.com").or_else(|| host.strip_suffix(".amazonaws.com.cn"));
    let is_aws_host = rest.is_some_and(|rest| {
        let region = rest.strip_prefix(service).map(|region| region.strip_prefix('.').unwrap_or(region));
        let plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        rest == service || (rest.starts_with(&format!("{service}.")) && region.is_some_and(plain))
    });
    if is_aws_host && url.scheme() == "https" && url.port().is_none() {
        Ok(url)
    } else {
        Err(UrlError::NotAws(host.to_owned()))
    }
}

/// Decodes a form key or value. Bytes that a form encoder would have escaped are rejected, so that
/// no parser can split the body differently: `#` ends a URL query, `;` separates pairs for some
/// parsers, and URL parsers drop tabs and newlines.
fn decode_form_part(part: &str) -> Option<String> {
    let is_plain = part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~%+@,".contains(&byte));
    let spaced = is_plain.then(|| part.replace('+', " "))?;
    percent_encoding::percent_decode_str(&spaced).decode_utf8().ok().map(String::from)
}

/// Checks that the whole body is one of these forms.
fn check_form(body: &str, forms: &[Form]) -> Result<(), FormError> {
    let pair = |pair: &str| {
        let (key, value) = pair.split_once('=')?;
        Some((decode_form_part(key)?, decode_form_part(value)?))
    };
    let pairs: Vec<(String, String)> = body.split('&').map(pair).collect::<Option<_>>().ok_or(FormError::Encoding)?;
    let matches_form = |form: &Form| {
        form.len() == pairs.len()
            && form.iter().all(|(key, expected)| {
                pairs.iter().any(|(name, value)| name == key && (value == expected || expected.is_empty()))
            })
    };
    if forms.iter().any(matches_form) { Ok(()) } else { Err(FormError::UnexpectedAction) }
}

/// Parses JSON headers whose values are lists (as Go encodes them) or single strings.
fn headers(text: &str) -> Result<HeaderMap, HeaderError> {
    let raw: BTreeMap<String, Value> = serde_json::from_str(text).map_err(HeaderError::Json)?;
    let mut headers = HeaderMap::new();
    for (name, value) in &raw {
        let values: Vec<&str> = match value {
            Value::String(text) => vec![text],
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect(),
            _ => Vec::new(),
        };
        for value in values {
            let parsed = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value));
            let (Ok(name), Ok(value)) = parsed else { return Err(HeaderError::Invalid(name.to_owned())) };
            headers.append(name, value);
        }
    }
    // Our HTTP client sets these headers itself.
    for managed in ["host", "content-length", "connection", "transfer-encoding", "accept-encoding", "accept", "expect"]
    {
        headers.remove(managed);
    }
    if headers.len() > MAX_HEADERS { Err(HeaderError::TooMany) } else { Ok(headers) }
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Rejects unknown AWS headers, and checks the server ID header if one is configured.
fn check_headers(headers: &HeaderMap, config: &Config) -> Result<(), HeaderError> {
    for name in headers.keys().map(HeaderName::as_str).filter(|name| name.starts_with("x-amz-")) {
        let listed = config.allowed_headers.iter().any(|allowed| allowed.eq_ignore_ascii_case(name));
        if !listed && !DEFAULT_ALLOWED_HEADERS.contains(&name) {
            return Err(HeaderError::Invalid(name.to_owned()));
        }
    }
    if config.server_id.is_empty() {
        return Ok(());
    }
    let found = header(headers, SERVER_ID).ok_or(HeaderError::Missing(SERVER_ID))?;
    if found != config.server_id {
        return Err(HeaderError::WrongServerId { expected: config.server_id.clone(), found: found.to_owned() });
    }
    if signed_headers(headers).any(|name| name == SERVER_ID) { Ok(()) } else { Err(HeaderError::UnsignedServerId) }
}

/// Returns the names of the headers covered by the signature.
fn signed_headers(headers: &HeaderMap) -> impl Iterator<Item = String> {
    let authorization = header(headers, "authorization").unwrap_or_default();
    let list =
        authorization.split([',', ' ']).find_map(|part| part.trim().strip_prefix("SignedHeaders=")).unwrap_or_default();
    list.split(';').map(str::to_ascii_lowercase).collect::<Vec<_>>().into_iter()
}

/// Extracts the `GetRole` or `GetUser` request from its headers, which must all be signed.
fn entity(headers: &HeaderMap, config: &Config) -> Result<SignedRequest, BearerError> {
    let signed: Vec<String> = signed_headers(headers).collect();
    let part = |name: &'static str| {
        let value = header(headers, name).ok_or(HeaderError::Missing(name))?;
        if signed.iter().any(|signed_name| signed_name == name) { Ok(value) } else { Err(HeaderError::Unsigned(name)) }
    };
    if part(ENTITY_METHOD)? != "POST" {
        return Err(BearerError::EntityMethod);
    }
    let url = service_url(part(ENTITY_URL)?, "iam", !config.iam_endpoint.is_empty()).map_err(BearerError::EntityUrl)?;
    let body = part(ENTITY_BODY)?.to_owned();
    check_form(&body, &ENTITIES).map_err(BearerError::EntityBody)?;
    let headers = self::headers(part(ENTITY_HEADERS)?)?;
    check_headers(&headers, config).map_err(BearerError::EntityHeaders)?;
    Ok(SignedRequest { url, headers, body })
}
