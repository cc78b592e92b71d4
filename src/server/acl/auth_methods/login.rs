//! `ACL.Login` and `ACL.Logout` (`spec/acl-and-tls.md` 10.6).

use super::super::policies::caller_token;
use super::super::rules::require_token_store;
use super::super::tokens::delete;
use super::super::write::{Origin, create};
use crate::{Endpoint, Server};
use futures::future::BoxFuture;
use tribune_auth::binding::{self, Bindings};
use tribune_codec::go_quote;
use tribune_messages::acl::{AclLoginRequest, AclLogoutRequest};
use tribune_rpc::method::{AclLogin, AclLogout};
use tribune_state::{Snapshot, WatchSet};
use tribune_telemetry::metrics::Sample;
use tribune_types::acl::{AclLink, AclToken, AuthMethod, NodeIdentity, ServiceIdentity};
use tribune_types::{Error, ErrorKind, GoDuration, Result, StringMap};

/// Maximum length of a bearer token, which has to be parsed before the caller is known.
const MAX_BEARER_TOKEN_BYTES: usize = 128 << 10;

static LOGIN: Sample = Sample::new("acl.login");
static LOGOUT: Sample = Sample::new("acl.logout");

impl Endpoint for AclLogin {
    fn serve(server: &Server, args: AclLoginRequest) -> BoxFuture<'_, Result<AclToken>> {
        Box::pin(async move {
            require_token_store(server)?;
            let _timer = LOGIN.timer();
            let auth = args.auth.ok_or_else(|| Error::new("Invalid Login request: Missing auth parameters"))?;
            if auth.bearer_token.len() > MAX_BEARER_TOKEN_BYTES {
                return Err(Error::bad_request(format!("BearerToken is longer than {MAX_BEARER_TOKEN_BYTES} bytes")));
            }
            let state = server.store().snapshot();
            let method = state.acl_auth_method(&mut WatchSet::none(), &auth.auth_method).1;
            let unknown = || {
                let message = format!("ACL not found: auth method {} not found", go_quote(&auth.auth_method));
                Error::with_kind(ErrorKind::AclNotFound, message)
            };
            let method = method.ok_or_else(unknown)?;
            let method_exists = |name: &str| state.acl_auth_method(&mut WatchSet::none(), name).1.is_some();
            server.inner.validators.retain(method_exists);
            let identity = server.inner.validators.for_method(&method)?.validate(&auth.bearer_token).await?;
            // Take a new snapshot, because validation may have been slow.
            let state = server.store().snapshot();
            let rules = state.acl_binding_rules(&mut WatchSet::none(), &method.name).1;
            let bindings = binding::evaluate(rules.iter().map(AsRef::as_ref), &identity)?;
            if bindings.is_empty() {
                return Err(Error::denied(""));
            }
            let mut token = token(&state, &method, bindings, &server.config().datacenter);
            token.description = description(&auth.meta);
            create(server, token, Origin::Login).await.map_err(|error| {
                // Drop the Raft apply prefix from the message.
                if error.is(ErrorKind::PermissionDenied) { Error::denied("") } else { error }
            })
        })
    }
}

/// Returns `token created via login`, followed by the login metadata as JSON.
fn description(meta: &StringMap) -> String {
    const PREFIX: &str = "token created via login";
    let Some(meta) = meta.as_ref().filter(|meta| !meta.is_empty()) else { return PREFIX.to_owned() };
    let json = serde_json::to_string(meta).expect("strings always serialize");
    let json = json.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    format!("{PREFIX}: {json}")
}

/// Builds the token for a login, without its description. Skips roles and policies that do not
/// exist.
fn token(state: &Snapshot, method: &AuthMethod, bindings: Bindings, datacenter: &str) -> AclToken {
    let none = &mut WatchSet::none();
    let mut links = |names: Vec<String>, find: &mut dyn FnMut(&mut WatchSet, &str) -> Option<String>| {
        let found = names.into_iter().filter_map(|name| Some(AclLink { id: find(none, &name)?, name }));
        found.collect::<Vec<_>>()
    };
    let roles = links(bindings.roles, &mut |ws, name| Some(state.acl_role_by_name(ws, name).1?.id.clone()));
    let policies = links(bindings.policies, &mut |ws, name| Some(state.acl_policy_by_name(ws, name).1?.id.clone()));
    let service = |service_name| ServiceIdentity { service_name, ..ServiceIdentity::default() };
    let node = |node_name| NodeIdentity { node_name, datacenter: datacenter.to_owned() };
    AclToken {
        policies,
        roles,
        service_identities: bindings.services.into_iter().map(service).collect(),
        node_identities: bindings.nodes.into_iter().map(node).collect(),
        templated_policies: bindings.templates,
        local: method.token_locality != "global",
        auth_method: method.name.clone(),
        expiration_ttl: method.max_token_ttl.max(GoDuration::ZERO),
        ..AclToken::default()
    }
}

impl Endpoint for AclLogout {
    fn serve(server: &Server, args: AclLogoutRequest) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            server.acl_enabled()?;
            let _timer = LOGOUT.timer();
            if args.token.is_empty() {
                return Err(Error::unknown_token());
            }
            let token = caller_token(server, &server.store().snapshot(), &args.token)?;
            // Global tokens belong to the primary datacenter.
            if !token.local && !server.config().acl.is_primary() {
                return server.call_primary::<AclLogout>(args).await;
            }
            if token.auth_method.is_empty() {
                return Err(Error::denied("token wasn't created via login"));
            }
            delete(server, &token.accessor_id).await?;
            Ok(true)
        })
    }

    fn for_primary(server: &Server, _args: &AclLogoutRequest) -> bool {
        !server.has_tokens()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn description_includes_login_metadata() {
        assert_eq!(description(&None), "token created via login");
        assert_eq!(description(&Some(BTreeMap::new())), "token created via login");
        let meta = BTreeMap::from([("pod".to_owned(), "a/b".to_owned()), ("a".to_owned(), "<&>".to_owned())]);
        assert_eq!(description(&Some(meta)), r#"token created via login: {"a":"\u003c\u0026\u003e","pod":"a/b"}"#);
    }
}
