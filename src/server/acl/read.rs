//! Token read endpoints.

use super::check_read;
use crate::endpoints::catalog::meta_at;
use crate::{Found, ReadContext, ReadEndpoint, Server};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tribune_acl::templates::{NODE, SERVICE, Synthetic, Template};
use tribune_acl::{Access, Base, Resource};
use tribune_messages::acl::*;
use tribune_rpc::method::{AclTokenBatchRead, AclTokenList, AclTokenRead};
use tribune_state::TokenFilter;
use tribune_types::acl::*;
use tribune_types::secret::REDACTED;
use tribune_types::{Error, Result, Timestamp};

/// Returns true if the caller may see secret IDs.
fn may_read_secrets(cx: &ReadContext<'_>) -> bool {
    cx.allows(Resource::Acl, Access::Write, "")
}

fn redacted(token: Arc<AclToken>) -> Arc<AclToken> {
    Arc::new(AclToken { secret_id: REDACTED.into(), ..AclToken::clone(&token) })
}

impl ReadEndpoint for AclTokenRead {
    fn read(cx: &mut ReadContext<'_>, args: &AclTokenGetRequest) -> Result<AclTokenResponse> {
        let by_accessor = args.token_id_type == "accessor";
        // Knowing the secret ID is enough to read the token.
        match by_accessor {
            true => check_read(cx.server, cx.authorizer)?,
            false => cx.server.acl_enabled()?,
        }
        let (index, token) = match by_accessor {
            true => cx.state.acl_token(cx.watch, &args.token_id),
            false => cx.state.acl_token_by_secret(cx.watch, &args.token_id),
        };
        if token.as_ref().is_some_and(|token| token.is_expired(Timestamp::now())) {
            return Err(Error::acl_not_found("token has expired"));
        }
        let mut reply = AclTokenResponse {
            source_datacenter: cx.server.config().datacenter.clone(),
            redacted: by_accessor && !may_read_secrets(cx),
            meta: meta_at(index),
            ..AclTokenResponse::default()
        };
        match token {
            None => cx.found = Found::Nothing,
            Some(token) => {
                if args.expanded {
                    expand(cx, &token, &mut reply);
                }
                reply.token = Some(if reply.redacted { redacted(token) } else { token });
            }
        }
        Ok(reply)
    }

    /// Expiry does not trigger a watch, so the result cannot be shared.
    fn shareable(_args: &AclTokenGetRequest) -> bool {
        false
    }

    fn is_not_found(_args: &AclTokenGetRequest, reply: &AclTokenResponse) -> bool {
        reply.token.is_none()
    }

    fn reads_primary(server: &Server, _args: &AclTokenGetRequest) -> bool {
        !server.has_tokens()
    }
}

/// Policies in full, by id.
type Policies = BTreeMap<String, Arc<AclPolicy>>;

fn insert_synthetic(source: Synthetic, datacenters: &[String], into: &mut Policies) {
    let mut policy = AclPolicy {
        id: source.id,
        name: source.name,
        description: source.description,
        rules: source.rules,
        datacenters: datacenters.to_vec(),
        ..AclPolicy::default()
    };
    policy.set_hash();
    into.insert(policy.id.clone(), Arc::new(policy));
}

/// Adds the synthetic policies of identities and templated policies to `into`.
fn add_synthetic_policies(
    services: &[ServiceIdentity],
    nodes: &[NodeIdentity],
    templates: &[TemplatedPolicy],
    into: &mut Policies,
) {
    for identity in services {
        insert_synthetic(SERVICE.policy(&identity.service_name), &identity.datacenters, into);
    }
    for identity in nodes {
        insert_synthetic(NODE.policy(&identity.node_name), std::slice::from_ref(&identity.datacenter), into);
    }
    for policy in templates {
        let Some(template) = Template::named(&policy.template_name) else { continue };
        let name = policy.template_variables.as_ref().map_or("", |variables| &variables.name);
        insert_synthetic(template.policy(name), &policy.datacenters, into);
    }
}

/// Adds the token's roles and effective policies to the response (`spec/acl-and-tls.md` 9.2).
fn expand(cx: &mut ReadContext<'_>, token: &AclToken, reply: &mut AclTokenResponse) {
    let ids: Vec<String> = token.roles.iter().map(|link| link.id.clone()).collect();
    let roles = cx.state.acl_roles_by_ids(cx.watch, &ids).1;
    let links = token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies));
    let ids: BTreeSet<String> = links.map(|link| link.id.clone()).collect();
    let mut policies = cx.state.acl_policies_by_ids(cx.watch, &Vec::from_iter(ids)).1;
    let mut generated = Policies::new();
    add_synthetic_policies(
        &token.service_identities,
        &token.node_identities,
        &token.templated_policies,
        &mut generated,
    );
    for role in &roles {
        add_synthetic_policies(
            &role.service_identities,
            &role.node_identities,
            &role.templated_policies,
            &mut generated,
        );
    }
    policies.extend(generated.into_values());
    let config = cx.server.config();
    reply.expanded_policies = Some(policies);
    reply.expanded_roles = Some(roles);
    reply.agent_acl_default_policy = match config.acl.default_policy {
        Base::Deny => "deny".into(),
        Base::Allow | Base::Manage => "allow".into(),
    };
    reply.agent_acl_down_policy = config.acl.down_policy.name().into();
    reply.resolved_by_agent = config.node_name.clone();
}

impl ReadEndpoint for AclTokenList {
    fn read(cx: &mut ReadContext<'_>, args: &AclTokenListRequest) -> Result<AclTokenListResponse> {
        check_read(cx.server, cx.authorizer)?;
        let filter = TokenFilter::from_request(args)?;
        let (index, tokens) = cx.state.acl_tokens(cx.watch, filter, (args.include_local, args.include_global));
        let (now, show_secrets) = (Timestamp::now(), may_read_secrets(cx));
        let stub = |token: &Arc<AclToken>| {
            let mut stub = AclTokenListStub::from(&**token);
            if !show_secrets {
                stub.secret_id = REDACTED.into();
            }
            stub
        };
        let tokens = tokens.iter().filter(|token| !token.is_expired(now)).map(stub).collect();
        Ok(AclTokenListResponse { tokens, meta: meta_at(index) })
    }

    fn shareable(_args: &AclTokenListRequest) -> bool {
        false
    }

    fn reads_primary(server: &Server, _args: &AclTokenListRequest) -> bool {
        !server.has_tokens()
    }

    /// The primary's local tokens are not valid in this datacenter.
    fn adjust_read_for_primary(args: &mut AclTokenListRequest) {
        (args.include_local, args.include_global) = (false, true);
    }
}

impl ReadEndpoint for AclTokenBatchRead {
    fn read(cx: &mut ReadContext<'_>, args: &AclTokenBatchGetRequest) -> Result<AclTokenBatchResponse> {
        cx.server.acl_enabled()?;
        let (index, mut tokens) = cx.state.acl_tokens_by_accessors(cx.watch, &args.accessor_ids);
        let now = Timestamp::now();
        tokens.retain(|token| !token.is_expired(now));
        let (before, redact) = (tokens.len(), !may_read_secrets(cx));
        let all = cx.allows(Resource::Acl, Access::Read, "");
        cx.filter_by_acl(&mut tokens, all, |authorizer, _| authorizer.allows(Resource::Acl, Access::Read, ""));
        let removed = tokens.len() < before;
        if redact {
            tokens = tokens.into_iter().map(redacted).collect();
        }
        Ok(AclTokenBatchResponse { tokens, redacted: redact, removed, meta: meta_at(index) })
    }

    fn shareable(_args: &AclTokenBatchGetRequest) -> bool {
        false
    }

    fn reads_primary(server: &Server, _args: &AclTokenBatchGetRequest) -> bool {
        !server.has_tokens()
    }
}
