//! The Kubernetes auth method, which validates service account tokens with the TokenReview API
//! (`spec/acl-and-tls.md` 10.2).

use super::fetch::{self, ClientError, FetchError};
use super::identity::{KubernetesFields, ServiceAccount};
use super::settings::Settings;
use super::{DecodeError, Fields, Identity, jwt};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Service account annotation that overrides its name.
const NAME_ANNOTATION: &str = "consul.hashicorp.com/service-name";

/// Why the configuration of a Kubernetes auth method is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A key is unknown or has the wrong type.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// This key requires Consul Enterprise.
    #[error("Config.{0} is a Consul Enterprise feature")]
    Enterprise(&'static str),
    /// This required key is empty.
    #[error("Config.{0} is required")]
    Missing(&'static str),
    /// `CACert` is invalid.
    #[error("error parsing kubernetes ca cert: {0}")]
    CaCert(#[source] ClientError),
    /// `ServiceAccountJWT` is malformed.
    #[error("Config.ServiceAccountJWT is not a valid JWT: {0}")]
    ReviewerToken(#[source] jwt::ParseError),
}

/// Why a service account token was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The token is not a JWT.
    #[error("failed to parse and validate JWT: {0}")]
    Malformed(#[source] jwt::ParseError),
    /// The TokenReview failed or rejected the token.
    #[error("lookup failed: {0}")]
    Review(#[source] LookupError),
    /// The authenticated user name does not have four parts.
    #[error("lookup failed: unexpected username format")]
    UsernameFormat,
    /// The authenticated user is not a service account.
    #[error("lookup failed: username returned is not a service account")]
    NotServiceAccount,
    /// The service account's annotations could not be read.
    #[error("annotation lookup failed: {0}")]
    Annotation(#[source] LookupError),
}

/// Why a request to the API server did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    /// There is no usable response.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The response has an error status.
    #[error("the API server returned {status}: {}", .message.as_deref().unwrap_or("no message"))]
    Status {
        /// The HTTP status.
        status: u16,
        /// The message in the body, if any.
        message: Option<String>,
    },
    /// The body is not the expected JSON.
    #[error("failed to decode the API server's response: {0}")]
    Decode(#[source] serde_json::Error),
    /// The TokenReview reports an error.
    #[error("{message}")]
    ReviewFailed {
        /// The API server's `status.error`.
        message: String,
    },
    /// The TokenReview did not authenticate the token.
    #[error("service account jwt not valid")]
    Unauthenticated,
}

/// Validates tokens against one Kubernetes API server.
pub struct Validator {
    http: reqwest::Client,
    host: String,
    reviewer_token: String,
}

/// A TokenReview response.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Review {
    status: ReviewStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ReviewStatus {
    authenticated: bool,
    user: User,
    error: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct User {
    username: String,
    uid: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Account {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: Option<BTreeMap<String, String>>,
}

impl Review {
    /// Returns the authenticated user.
    fn user(self) -> Result<User, LookupError> {
        match self.status {
            ReviewStatus { error, .. } if !error.is_empty() => Err(LookupError::ReviewFailed { message: error }),
            ReviewStatus { authenticated: false, .. } => Err(LookupError::Unauthenticated),
            ReviewStatus { user, .. } => Ok(user),
        }
    }
}

impl User {
    /// Returns the namespace and name of the service account.
    fn service_account(&self) -> Result<(&str, &str), TokenError> {
        let parts: Vec<&str> = self.username.split(':').collect();
        let &[system, kind, namespace, name] = parts.as_slice() else {
            return Err(TokenError::UsernameFormat);
        };
        match (system, kind) {
            ("system", "serviceaccount") => Ok((namespace, name)),
            _ => Err(TokenError::NotServiceAccount),
        }
    }
}

impl Account {
    /// Returns the name from the service-name annotation, if set.
    fn annotated_name(self) -> Option<String> {
        self.metadata.annotations.unwrap_or_default().remove(NAME_ANNOTATION).filter(|name| !name.is_empty())
    }
}

/// An error response from the API server.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ApiError {
    message: String,
}

impl Validator {
    /// Creates a validator from an auth method's configuration.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid.
    pub fn new(config: &BTreeMap<String, Value>) -> Result<Validator, ConfigError> {
        let mut settings = Settings::new(config);
        let host = settings.string("Host")?;
        let ca = settings.string("CACert")?;
        let reviewer_token = settings.string("ServiceAccountJWT")?;
        for enterprise in ["MapNamespaces", "ConsulNamespacePrefix", "ConsulNamespaceOverrides"] {
            if settings.take_is_set(enterprise) {
                return Err(ConfigError::Enterprise(enterprise));
            }
        }
        settings.finish()?;
        for (name, value) in [("Host", &host), ("CACert", &ca), ("ServiceAccountJWT", &reviewer_token)] {
            if value.is_empty() {
                return Err(ConfigError::Missing(name));
            }
        }
        let http = fetch::client(&ca).map_err(ConfigError::CaCert)?;
        jwt::check_token_format(&reviewer_token).map_err(ConfigError::ReviewerToken)?;
        Ok(Validator { http, host: host.trim_end_matches('/').to_owned(), reviewer_token })
    }

    /// Validates a service account token and returns its identity.
    ///
    /// # Errors
    /// Returns an error if the token is malformed or rejected, or an API request fails.
    pub async fn validate(&self, token: &str) -> Result<Identity, TokenError> {
        jwt::check_token_format(token).map_err(TokenError::Malformed)?;
        let user = self.review(token).await.map_err(TokenError::Review)?;
        let (namespace, name) = user.service_account()?;
        let annotated = self.annotated_name(namespace, name).await.map_err(TokenError::Annotation)?;
        let (namespace, name) = (namespace.to_owned(), annotated.unwrap_or_else(|| name.to_owned()));
        Ok(identity(ServiceAccount { namespace, name, uid: user.uid }))
    }

    async fn review(&self, token: &str) -> Result<User, LookupError> {
        let url = format!("{}/apis/authentication.k8s.io/v1/tokenreviews", self.host);
        let body = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": { "token": token },
        });
        self.send::<Review>(self.http.post(url).json(&body)).await?.user()
    }

    async fn annotated_name(&self, namespace: &str, name: &str) -> Result<Option<String>, LookupError> {
        let escape = |text: &str| percent_encoding::utf8_percent_encode(text, PATH_SEGMENT).to_string();
        let (namespace, name) = (escape(namespace), escape(name));
        let url = format!("{}/api/v1/namespaces/{namespace}/serviceaccounts/{name}", self.host);
        Ok(self.send::<Account>(self.http.get(url)).await?.annotated_name())
    }

    /// Sends a request to the API server, authenticated with `ServiceAccountJWT`.
    async fn send<T: for<'de> Deserialize<'de>>(&self, request: reqwest::RequestBuilder) -> Result<T, LookupError> {
        let (status, body) = fetch::send(request.bearer_auth(&self.reviewer_token)).await?;
        read(status, &body)
    }
}

/// Decodes an API server response.
fn read<T: for<'de> Deserialize<'de>>(status: u16, body: &[u8]) -> Result<T, LookupError> {
    if !(200..300).contains(&status) {
        let api_error: ApiError = serde_json::from_slice(body).unwrap_or_default();
        let message = Some(api_error.message).filter(|message| !message.is_empty());
        return Err(LookupError::Status { status, message });
    }
    serde_json::from_slice(body).map_err(LookupError::Decode)
}

/// Fuzz target: decodes `body` as a TokenReview, a service account and an error.
pub(super) fn fuzz(body: &[u8]) {
    if let Ok(user) = read::<Review>(201, body).and_then(Review::user) {
        let _ = user.service_account();
    }
    let _ = read::<Account>(200, body).map(Account::annotated_name);
    assert!(read::<Account>(403, body).is_err(), "an error response must not decode as an account");
}

/// Characters to percent-encode in a path segment.
const PATH_SEGMENT: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// Returns a service account identity with empty values.
pub fn empty_identity() -> Identity {
    identity(ServiceAccount::default())
}

fn identity(account: ServiceAccount) -> Identity {
    let variables = [
        ("serviceaccount.namespace", &account.namespace),
        ("serviceaccount.name", &account.name),
        ("serviceaccount.uid", &account.uid),
    ];
    let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), value.clone())).collect();
    Identity { fields: Fields::Kubernetes(KubernetesFields { service_account: account }), variables }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JWT: &str = "eyJhbGciOiJSUzI1NiJ9.e30.c2ln";

    fn config_error(config: Value) -> String {
        Validator::new(&serde_json::from_value(config).expect("an object")).err().expect("an error").to_string()
    }

    #[test]
    fn invalid_configs_are_rejected_with_consul_messages() {
        assert_eq!(config_error(json!({})), "Config.Host is required");
        assert_eq!(config_error(json!({"Host": "h"})), "Config.CACert is required");
        assert_eq!(config_error(json!({"Host": "h", "CACert": "c"})), "Config.ServiceAccountJWT is required");
        let error = config_error(json!({"Host": "h", "CACert": "c", "ServiceAccountJWT": JWT}));
        assert!(error.starts_with("error parsing kubernetes ca cert: "), "{error}");
        let key = rcgen::KeyPair::generate().expect("a key");
        let ca = rcgen::CertificateParams::new(Vec::new()).and_then(|params| params.self_signed(&key));
        let ca = ca.expect("a certificate").pem();
        let error = config_error(json!({"Host": "h", "CACert": ca, "ServiceAccountJWT": "x"}));
        assert!(error.starts_with("Config.ServiceAccountJWT is not a valid JWT: "), "{error}");
        let error = config_error(json!({"Host": "h", "CACert": ca, "ServiceAccountJWT": JWT, "Hosts": "x"}));
        assert!(error.ends_with("has invalid keys: Hosts"), "{error}");
        let config = json!({"host": "h", "cacert": ca, "serviceaccountjwt": JWT});
        assert!(Validator::new(&serde_json::from_value(config).expect("an object")).is_ok());
    }
}
