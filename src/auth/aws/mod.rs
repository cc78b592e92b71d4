//! The AWS IAM auth method. The caller signs an STS `GetCallerIdentity` request, and the server
//! sends it to learn who signed it (`spec/acl-and-tls.md` 10.4).

mod arn;
mod bearer;
mod error;
mod responses;

pub use error::{
    BearerError, ConfigError, FormError, HeaderError, ResponseError, TokenError, UnrecognizedArn, UrlError,
};

use super::identity::AwsFields;
use super::settings::Settings;
use super::{Fields, Identity, fetch};
use arn::Arn;
use bearer::{Bearer, SignedRequest};
use responses::{CallerIdentity, Entity};
use serde_json::Value;
use std::collections::BTreeMap;

/// Configuration of the auth method.
#[derive(Clone, Debug, Default, PartialEq)]
struct Config {
    bound_principals: Vec<String>,
    entity_details: bool,
    entity_tags: Vec<String>,
    server_id: String,
    max_retries: i64,
    iam_endpoint: String,
    sts_endpoint: String,
    allowed_headers: Vec<String>,
}

impl Config {
    fn read(config: &BTreeMap<String, Value>) -> Result<Config, ConfigError> {
        let mut settings = Settings::new(config);
        let parsed = Config {
            bound_principals: settings.strings("BoundIAMPrincipalARNs")?,
            entity_details: settings.flag("EnableIAMEntityDetails")?,
            entity_tags: settings.strings("IAMEntityTags")?,
            server_id: settings.string("ServerIDHeaderValue")?,
            max_retries: settings.number("MaxRetries")?,
            iam_endpoint: settings.string("IAMEndpoint")?,
            sts_endpoint: settings.string("STSEndpoint")?,
            allowed_headers: settings.strings("AllowedSTSHeaderValues")?,
        };
        settings.finish()?;
        parsed.check()?;
        Ok(parsed)
    }

    fn check(&self) -> Result<(), ConfigError> {
        if self.bound_principals.is_empty() {
            return Err(ConfigError::NoPrincipals);
        }
        for text in &self.bound_principals {
            match text.matches('*').count() {
                0 => {}
                _ if !self.entity_details => return Err(ConfigError::WildcardWithoutDetails),
                1 if text.ends_with('*') => {}
                _ => return Err(ConfigError::MisplacedWildcard),
            }
            let arn = Arn::parse(text).map_err(|_| ConfigError::InvalidPrincipal(text.clone()))?;
            if !arn.path.is_empty() && !self.entity_details {
                return Err(ConfigError::PathWithoutDetails(text.clone()));
            }
        }
        if !self.entity_tags.is_empty() && !self.entity_details {
            return Err(ConfigError::TagsWithoutDetails);
        }
        for (key, url) in [("STSEndpoint", &self.sts_endpoint), ("IAMEndpoint", &self.iam_endpoint)] {
            if !url.is_empty() {
                bearer::endpoint(url).map_err(|source| ConfigError::Endpoint { key, source })?;
            }
        }
        Ok(())
    }

    /// Returns whether `arn` matches a bound principal. A trailing `*` is a wildcard.
    fn trusts(&self, arn: &str) -> bool {
        self.bound_principals.iter().any(|bound| match bound.strip_suffix('*') {
            Some(prefix) => arn.starts_with(prefix),
            None => bound == arn,
        })
    }
}

/// Validates bearer tokens against STS and IAM.
pub struct Validator {
    http: reqwest::Client,
    config: Config,
}

impl Validator {
    /// Creates a validator from an auth method's configuration.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid.
    pub fn new(config: &BTreeMap<String, Value>) -> Result<Validator, ConfigError> {
        Ok(Validator { config: Config::read(config)?, http: fetch::client("")? })
    }

    /// Returns an identity with every possible field set to an empty value.
    pub fn empty_identity(&self) -> Identity {
        let tags = self.config.entity_tags.iter().map(|tag| (tag.clone(), String::new())).collect();
        self.identity(AwsFields { entity_tags: tags, ..AwsFields::default() })
    }

    /// Returns the identity of the principal that signed the bearer token's requests.
    ///
    /// # Errors
    /// Returns an error if the token is invalid, a request fails, or the principal is not trusted.
    pub async fn validate(&self, token: &str) -> Result<Identity, TokenError> {
        let bearer = Bearer::parse(token, &self.config)?;
        let body = self.send(&bearer.caller_identity, &self.config.sts_endpoint, "STS").await?;
        let caller = CallerIdentity::parse(&body).map_err(TokenError::CallerResponse)?;
        let arn = Arn::parse(&caller.arn)?;
        let canonical = arn.canonical();
        let fields = if self.config.entity_details {
            let request = bearer.entity.as_ref().ok_or(TokenError::NoEntityRequest)?;
            let body = self.send(request, &self.config.iam_endpoint, "IAM").await?;
            let entity = Entity::parse(&body).map_err(TokenError::EntityResponse)?;
            self.verified_entity_fields(&arn, &caller, entity)?
        } else {
            if !self.config.trusts(&canonical) {
                return Err(TokenError::Untrusted(canonical));
            }
            AwsFields {
                entity_name: arn.name.clone(),
                entity_id: caller.entity_id().to_owned(),
                account_id: caller.account.clone(),
                ..AwsFields::default()
            }
        };
        Ok(self.identity(fields))
    }

    /// Checks that the entity is the signer and that its full ARN is trusted, then returns its
    /// fields.
    fn verified_entity_fields(
        &self,
        arn: &Arn,
        caller: &CallerIdentity,
        entity: Entity,
    ) -> Result<AwsFields, TokenError> {
        let entity_arn = Arn::parse(&entity.arn)?;
        if entity_arn.canonical() != arn.canonical() || entity.id != caller.entity_id() {
            return Err(TokenError::EntityMismatch { entity: entity.arn, caller: caller.arn.clone() });
        }
        if !self.config.trusts(&entity.arn) {
            return Err(TokenError::Untrusted(entity.arn));
        }
        let tag = |name: &String| (name.clone(), entity.tags.get(name).cloned().unwrap_or_default());
        Ok(AwsFields {
            entity_name: entity.name.clone(),
            entity_id: entity.id.clone(),
            account_id: caller.account.clone(),
            entity_path: entity.path.clone(),
            entity_tags: self.config.entity_tags.iter().map(tag).collect(),
        })
    }

    fn identity(&self, fields: AwsFields) -> Identity {
        let mut variables = BTreeMap::from([
            ("entity_name".to_owned(), fields.entity_name.clone()),
            ("entity_id".to_owned(), fields.entity_id.clone()),
            ("account_id".to_owned(), fields.account_id.clone()),
        ]);
        if self.config.entity_details {
            variables.insert("entity_path".to_owned(), fields.entity_path.clone());
            let tags = fields.entity_tags.iter();
            variables.extend(tags.map(|(tag, value)| (format!("entity_tags.{tag}"), value.clone())));
        }
        Identity { fields: Fields::Aws(fields), variables }
    }

    /// Sends a signed request, to `endpoint` if set. Retries on connection errors and 5xx
    /// responses.
    async fn send(&self, signed: &SignedRequest, endpoint: &str, service: &'static str) -> Result<Vec<u8>, TokenError> {
        let mut retries = self.config.max_retries.clamp(0, 10);
        loop {
            let failure = match fetch::send(signed.request(&self.http, endpoint)?).await {
                Ok((200, body)) => return Ok(body),
                Ok((status, _)) if status < 500 => return Err(TokenError::Status { service, status }),
                Ok((status, _)) => TokenError::Status { service, status },
                Err(source) => TokenError::Request { service, source },
            };
            if retries == 0 {
                return Err(failure);
            }
            retries -= 1;
        }
    }
}

/// Fuzz target: parses `data` as an STS response, an IAM response and a bearer token.
pub(super) fn fuzz(data: &[u8]) {
    if let Ok(caller) = CallerIdentity::parse(data) {
        let _ = Arn::parse(&caller.arn).map(|arn| arn.canonical());
        caller.entity_id();
    }
    if let Ok(entity) = Entity::parse(data) {
        let _ = Arn::parse(&entity.arn);
    }
    let Ok(text) = std::str::from_utf8(data) else { return };
    for entity_details in [false, true] {
        let config = Config { entity_details, server_id: "server".to_owned(), ..Config::default() };
        let _ = Bearer::parse(text, &config);
    }
}

#[cfg(test)]
mod tests;
