//! ACL calls: tokens, policies, roles, auth methods, binding rules, templated policies, login and
//! logout (`spec/acl-and-tls.md` 9).

mod objects;

pub use objects::*;

use super::{Body, Client, Error, Method, Params, Path, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Identifies an object by ID or by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum By<'a> {
    /// By ID.
    Id(&'a str),
    /// By name.
    Name(&'a str),
}

impl Client {
    /// Fetches an object, or `None` on 404.
    async fn get_optional<T: DeserializeOwned>(&self, path: impl Into<Path>) -> Result<Option<T>> {
        let response = self.send(Method::GET, path, Params::new(), None).await?;
        if response.status == 404 {
            return Ok(None);
        }
        response.success()?.json().map(Some)
    }

    /// Sends a request and decodes the object in the response.
    async fn exchange<T: DeserializeOwned>(
        &self,
        method: Method,
        path: impl Into<Path>,
        body: Option<Body>,
    ) -> Result<T> {
        self.send(method, path, Params::new(), body).await?.success()?.json()
    }

    /// Creates an object if `id` is empty, and updates it otherwise.
    async fn store<T: Serialize + DeserializeOwned>(
        &self,
        collection: &'static str,
        id: &str,
        object: &T,
    ) -> Result<T> {
        let path = Path::from(collection);
        let path = if id.is_empty() { path } else { path.part(id) };
        self.exchange(Method::PUT, path, Some(Body::json(object))).await
    }

    async fn list<T: DeserializeOwned>(&self, path: impl Into<Path>, params: Params) -> Result<Vec<T>> {
        let found: Option<Vec<T>> = self.get(path, params).await?;
        Ok(found.unwrap_or_default())
    }

    async fn remove(&self, path: impl Into<Path>) -> Result<()> {
        self.send(Method::DELETE, path, Params::new(), None).await?.success().map(drop)
    }

    /// Creates the initial management token. If `secret` is empty, the server generates one.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_bootstrap(&self, secret: &str) -> Result<Token> {
        let body = (!secret.is_empty()).then(|| Body::json(&json!({ "BootstrapSecret": secret })));
        self.exchange(Method::PUT, "/v1/acl/bootstrap", body).await
    }

    /// Reads a token.
    ///
    /// # Errors
    /// Returns an error if the request fails. An unknown accessor ID gives status 403.
    pub async fn acl_token(&self, accessor: &str) -> Result<Token> {
        self.get(Path::from("/v1/acl/token").part(accessor), Params::new()).await
    }

    /// Reads a token with all its policies and roles expanded.
    ///
    /// # Errors
    /// Fails in the same cases as [`Client::acl_token`].
    pub async fn acl_token_expanded(&self, accessor: &str) -> Result<ExpandedToken> {
        self.get(Path::from("/v1/acl/token").part(accessor), Params::new().with("expanded", true)).await
    }

    /// Reads the client's own token.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_token_self(&self) -> Result<Token> {
        self.get("/v1/acl/token/self", Params::new()).await
    }

    /// Lists all tokens.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_tokens(&self) -> Result<Vec<TokenEntry>> {
        self.list("/v1/acl/tokens", Params::new()).await
    }

    /// Creates a token.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_token_create(&self, token: &Token) -> Result<Token> {
        self.store("/v1/acl/token", "", token).await
    }

    /// Replaces a token.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_token_update(&self, token: &Token) -> Result<Token> {
        self.store("/v1/acl/token", &token.accessor_id, token).await
    }

    /// Clones a token. An empty description inherits the original's.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_token_clone(&self, accessor: &str, description: &str) -> Result<Token> {
        let body = Body::json(&json!({ "Description": description }));
        self.exchange(Method::PUT, Path::from("/v1/acl/token").part(accessor).then("/clone"), Some(body)).await
    }

    /// Deletes a token.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_token_delete(&self, accessor: &str) -> Result<()> {
        self.remove(Path::from("/v1/acl/token").part(accessor)).await
    }

    /// Reads a policy. A missing policy gives `None` when read by name, and an error when read by
    /// ID.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_policy(&self, by: By<'_>) -> Result<Option<Policy>> {
        match by {
            By::Id(id) => self.get(Path::from("/v1/acl/policy").part(id), Params::new()).await.map(Some),
            By::Name(name) => self.get_optional(Path::from("/v1/acl/policy/name").part(name)).await,
        }
    }

    /// Lists all policies, without their rules.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_policies(&self) -> Result<Vec<PolicyEntry>> {
        self.list("/v1/acl/policies", Params::new()).await
    }

    /// Creates a policy, or replaces the one with the same ID.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_policy_set(&self, policy: &Policy) -> Result<Policy> {
        self.store("/v1/acl/policy", &policy.id, policy).await
    }

    /// Deletes a policy.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_policy_delete(&self, id: &str) -> Result<()> {
        self.remove(Path::from("/v1/acl/policy").part(id)).await
    }

    /// Reads a role, or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_role(&self, by: By<'_>) -> Result<Option<Role>> {
        match by {
            By::Id(id) => self.get_optional(Path::from("/v1/acl/role").part(id)).await,
            By::Name(name) => self.get_optional(Path::from("/v1/acl/role/name").part(name)).await,
        }
    }

    /// Lists all roles.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_roles(&self) -> Result<Vec<Role>> {
        self.list("/v1/acl/roles", Params::new()).await
    }

    /// Creates a role, or replaces the one with the same ID.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_role_set(&self, role: &Role) -> Result<Role> {
        self.store("/v1/acl/role", &role.id, role).await
    }

    /// Deletes a role.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_role_delete(&self, id: &str) -> Result<()> {
        self.remove(Path::from("/v1/acl/role").part(id)).await
    }

    /// Reads an auth method, or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_auth_method(&self, name: &str) -> Result<Option<AuthMethod>> {
        self.get_optional(Path::from("/v1/acl/auth-method").part(name)).await
    }

    /// Lists all auth methods, without their configuration.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_auth_methods(&self) -> Result<Vec<AuthMethodEntry>> {
        self.list("/v1/acl/auth-methods", Params::new()).await
    }

    /// Creates an auth method.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_auth_method_create(&self, method: &AuthMethod) -> Result<AuthMethod> {
        self.store("/v1/acl/auth-method", "", method).await
    }

    /// Replaces an auth method.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_auth_method_update(&self, method: &AuthMethod) -> Result<AuthMethod> {
        self.store("/v1/acl/auth-method", &method.name, method).await
    }

    /// Deletes an auth method, its binding rules and its tokens.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_auth_method_delete(&self, name: &str) -> Result<()> {
        self.remove(Path::from("/v1/acl/auth-method").part(name)).await
    }

    /// Reads a binding rule, or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_binding_rule(&self, id: &str) -> Result<Option<BindingRule>> {
        self.get_optional(Path::from("/v1/acl/binding-rule").part(id)).await
    }

    /// Lists the binding rules of an auth method, or all rules if `method` is empty.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_binding_rules(&self, method: &str) -> Result<Vec<BindingRule>> {
        let params = Params::new().with_if(!method.is_empty(), "authmethod", method);
        self.list("/v1/acl/binding-rules", params).await
    }

    /// Creates a binding rule, or replaces the one with the same ID.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_binding_rule_set(&self, rule: &BindingRule) -> Result<BindingRule> {
        self.store("/v1/acl/binding-rule", &rule.id, rule).await
    }

    /// Deletes a binding rule.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_binding_rule_delete(&self, id: &str) -> Result<()> {
        self.remove(Path::from("/v1/acl/binding-rule").part(id)).await
    }

    /// Lists all templated policies, keyed by name.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_templates(&self) -> Result<std::collections::BTreeMap<String, Template>> {
        self.get("/v1/acl/templated-policies", Params::new()).await
    }

    /// Reads a templated policy, or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_template(&self, name: &str) -> Result<Option<Template>> {
        self.get_optional(Path::from("/v1/acl/templated-policy/name").part(name)).await
    }

    /// Renders a templated policy into a policy.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_template_preview(&self, policy: &TemplatedPolicy) -> Result<Policy> {
        let variables = policy.template_variables.clone().unwrap_or_default();
        let path = Path::from("/v1/acl/templated-policy/preview").part(&policy.template_name);
        self.exchange(Method::POST, path, Some(Body::json(&variables))).await
    }

    /// Exchanges the credential of an auth method for a token.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_login(
        &self,
        method: &str,
        bearer: &str,
        meta: &std::collections::BTreeMap<String, String>,
    ) -> Result<Token> {
        let mut body = json!({ "AuthMethod": method, "BearerToken": bearer });
        if !meta.is_empty() {
            body["Meta"] = json!(meta);
        }
        self.exchange(Method::POST, "/v1/acl/login", Some(Body::json(&body))).await
    }

    /// Destroys the client's own token, which must have been created by a login.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn acl_logout(&self) -> Result<()> {
        self.send(Method::POST, "/v1/acl/logout", Params::new(), None).await?.success().map(drop)
    }

    /// Sets an agent token. `names` are aliases for one token type; the first that the agent
    /// recognizes is used.
    ///
    /// # Errors
    /// Returns an error if the request fails or is rejected.
    pub async fn agent_set_token(&self, names: &[&str], secret: &str) -> Result<()> {
        let mut last = Error::Other("no name to try".into());
        for name in names {
            let body: Value = json!({ "Token": secret });
            match self.put(Path::from("/v1/agent/token").part(name), Params::new(), Some(Body::json(&body))).await {
                Ok(_) => return Ok(()),
                Err(error) if error.status() == Some(404) => last = error,
                Err(error) => return Err(error),
            }
        }
        Err(last)
    }
}
