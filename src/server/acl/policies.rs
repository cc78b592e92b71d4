//! Policies (`spec/acl-and-tls.md` 9.4).

use super::{check_read, fresh_id, not_found};
use crate::endpoints::catalog::meta_at;
use crate::{Endpoint, Found, ReadContext, ReadEndpoint, Server};
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use tribune_acl::Rules;
use tribune_codec::go_quote;
use tribune_messages::acl::*;
use tribune_rpc::method::*;
use tribune_state::{Command, Snapshot, WatchSet};
use tribune_telemetry::metrics::Sample;
use tribune_types::acl::*;
use tribune_types::validate::check_uuid;
use tribune_types::{Error, Result, Timestamp};

static UPSERT: Sample = Sample::new("acl.policy.upsert");
static DELETE: Sample = Sample::new("acl.policy.delete");

impl ReadEndpoint for AclPolicyRead {
    fn read(cx: &mut ReadContext<'_>, args: &AclPolicyGetRequest) -> Result<AclPolicyResponse> {
        check_read(cx.server, cx.authorizer)?;
        let (index, policy) = match args.policy_id.as_str() {
            "" => cx.state.acl_policy_by_name(cx.watch, &args.policy_name),
            id => cx.state.acl_policy(cx.watch, id),
        };
        if policy.is_none() {
            cx.found = Found::Nothing;
        }
        Ok(AclPolicyResponse { policy, meta: meta_at(index) })
    }

    fn is_not_found(_args: &AclPolicyGetRequest, reply: &AclPolicyResponse) -> bool {
        reply.policy.is_none()
    }
}

impl ReadEndpoint for AclPolicyBatchRead {
    fn read(cx: &mut ReadContext<'_>, args: &AclPolicyBatchGetRequest) -> Result<AclPolicyBatchResponse> {
        check_read(cx.server, cx.authorizer)?;
        let (index, policies) = cx.state.acl_policies_by_ids(cx.watch, &args.policy_ids);
        Ok(AclPolicyBatchResponse { policies, meta: meta_at(index) })
    }
}

impl ReadEndpoint for AclPolicyList {
    fn read(cx: &mut ReadContext<'_>, _args: &AclPolicyListRequest) -> Result<AclPolicyListResponse> {
        check_read(cx.server, cx.authorizer)?;
        let (index, policies) = cx.state.acl_policies(cx.watch);
        let policies = policies.iter().map(|policy| AclPolicyListStub::from(&**policy)).collect();
        Ok(AclPolicyListResponse { policies, meta: meta_at(index) })
    }
}

impl Endpoint for AclPolicySet {
    fn serve(server: &Server, args: AclPolicySetRequest) -> BoxFuture<'_, Result<AclPolicy>> {
        Box::pin(async move {
            server.acl_writer(&args.token).await?;
            let _timer = UPSERT.timer();
            let mut policy = args.policy;
            check_policy(server, &mut policy)?;
            policy.set_hash();
            let id = policy.id.clone();
            let batch = AclPolicyBatchSet { policies: vec![policy] };
            server.apply(Command::AclPolicySet(batch), "Failed to apply policy upsert request: ").await?;
            let stored = server.store().snapshot().acl_policy(&mut WatchSet::none(), &id).1;
            stored.map(|stored| AclPolicy::clone(&stored)).ok_or_else(|| Error::new("Failed to retrieve policy"))
        })
    }

    fn for_primary(_server: &Server, _args: &AclPolicySetRequest) -> bool {
        true
    }
}

/// Validates a policy before it is stored, and assigns an ID to a new one.
fn check_policy(server: &Server, policy: &mut AclPolicy) -> Result<()> {
    let state = server.store().snapshot();
    let invalid = |reason: &str| Error::new(format!("Invalid Policy: {reason}"));
    if policy.name.is_empty() {
        return Err(invalid("no Name is set"));
    }
    let named = state.acl_policy_by_name(&mut WatchSet::none(), &policy.name).1;
    if let Some(reason) = policy_name_error(&policy.name) {
        return Err(invalid(reason));
    }
    let taken = || Err(invalid(&format!("A Policy with Name {} already exists", go_quote(&policy.name))));
    if policy.id.is_empty() {
        if named.is_some() {
            return taken();
        }
        policy.id = fresh_id(server, |state, id| state.acl_policy(&mut WatchSet::none(), id).1.is_some());
    } else {
        if check_uuid(&policy.id).is_err() {
            return Err(Error::new("Policy ID invalid UUID"));
        }
        let stored = state.acl_policy(&mut WatchSet::none(), &policy.id).1;
        let stored = stored.ok_or_else(|| Error::new(format!("cannot find policy {}", policy.id)))?;
        if named.is_some_and(|named| named.id != stored.id) {
            return taken();
        }
        check_builtin(policy, &stored)?;
        policy.id.clone_from(&stored.id);
    }
    Rules::parse(&policy.rules).map(drop)
}

/// Allows only the name and description of a builtin policy to change.
fn check_builtin(policy: &AclPolicy, stored: &AclPolicy) -> Result<()> {
    let Some(builtin) = BuiltinPolicy::with_id(&stored.id) else { return Ok(()) };
    let reject = |what: &str| {
        Err(Error::new(format!("Changing the {what} the builtin {} policy is not permitted", builtin.name)))
    };
    if policy.datacenters != stored.datacenters {
        return reject("Datacenters of");
    }
    if policy.rules != stored.rules {
        return reject("Rules for");
    }
    Ok(())
}

impl Endpoint for AclPolicyDelete {
    fn serve(server: &Server, args: AclPolicyDeleteRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(async move {
            server.acl_writer(&args.token).await?;
            let _timer = DELETE.timer();
            let policy = server.store().snapshot().acl_policy(&mut WatchSet::none(), &args.policy_id).1;
            let policy = policy.ok_or_else(|| not_found("policy"))?;
            if let Some(builtin) = BuiltinPolicy::with_id(&policy.id) {
                let message = format!("Delete operation not permitted on the builtin {} policy", builtin.name);
                return Err(Error::new(message));
            }
            let batch = AclPolicyBatchDelete { policy_ids: vec![policy.id.clone()] };
            server.apply(Command::AclPolicyDelete(batch), "Failed to apply policy delete request: ").await?;
            Ok(policy.name.clone())
        })
    }

    fn for_primary(_server: &Server, _args: &AclPolicyDeleteRequest) -> bool {
        true
    }
}

/// Looks up the caller's own token. An expired token counts as unknown.
pub(super) fn caller_token(server: &Server, state: &Snapshot, secret: &str) -> Result<Arc<AclToken>> {
    server.acl_enabled()?;
    let secret = if secret.is_empty() { ANONYMOUS_SECRET } else { secret };
    let token = state.acl_token_by_secret(&mut WatchSet::none(), secret).1;
    let token = token.filter(|token| !token.is_expired(Timestamp::now()));
    token.ok_or_else(Error::unknown_token)
}

impl Endpoint for AclPolicyResolve {
    fn serve(server: &Server, args: AclPolicyBatchGetRequest) -> BoxFuture<'_, Result<AclPolicyBatchResponse>> {
        Box::pin(async move {
            let state = server.store().snapshot();
            let ws = &mut WatchSet::none();
            let token = caller_token(server, &state, &args.query.token)?;
            let roles: Vec<String> = token.roles.iter().map(|link| link.id.clone()).collect();
            let roles = state.acl_roles_by_ids(ws, &roles).1;
            let links = token.policies.iter().chain(roles.iter().flat_map(|role| &role.policies));
            let linked: BTreeSet<&str> = links.map(|link| link.id.as_str()).collect();
            let ids: Vec<String> = args.policy_ids.into_iter().filter(|id| linked.contains(id.as_str())).collect();
            let policies = state.acl_policies_by_ids(ws, &ids).1;
            Ok(AclPolicyBatchResponse { policies, meta: server.meta(0, false, &args.query.token) })
        })
    }

    fn for_primary(server: &Server, _args: &AclPolicyBatchGetRequest) -> bool {
        !server.has_tokens()
    }
}
