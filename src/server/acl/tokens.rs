//! Token write endpoints.

use super::not_found;
use super::write::{Origin, create, update};
use crate::{Endpoint, Server};
use futures::future::BoxFuture;
use tribune_messages::acl::{AclTokenDeleteRequest, AclTokenSetRequest};
use tribune_rpc::method::{AclTokenClone, AclTokenDelete, AclTokenSet};
use tribune_state::{Command, WatchSet};
use tribune_telemetry::metrics::Sample;
use tribune_types::acl::*;
use tribune_types::validate::check_uuid;
use tribune_types::{Error, Result, Timestamp};

static UPSERT: Sample = Sample::new("acl.token.upsert");
static DELETE: Sample = Sample::new("acl.token.delete");

impl Endpoint for AclTokenSet {
    fn serve(server: &Server, args: AclTokenSetRequest) -> BoxFuture<'_, Result<AclToken>> {
        Box::pin(async move {
            server.acl_enabled()?;
            let token = args.acl_token;
            if token.local && !server.has_tokens() {
                return Err(Error::new("Local tokens are disabled"));
            }
            server.acl_writer(&args.token).await?;
            let _timer = UPSERT.timer();
            match args.create || token.accessor_id.is_empty() {
                true => create(server, token, Origin::Writer).await,
                false => update(server, token).await,
            }
        })
    }

    fn for_primary(_server: &Server, args: &AclTokenSetRequest) -> bool {
        !args.acl_token.local
    }
}

impl Endpoint for AclTokenClone {
    fn serve(server: &Server, args: AclTokenSetRequest) -> BoxFuture<'_, Result<AclToken>> {
        Box::pin(async move {
            server.acl_writer(&args.token).await?;
            let accessor = &args.acl_token.accessor_id;
            let token = server.store().snapshot().acl_token(&mut WatchSet::none(), accessor).1;
            let token = token.ok_or_else(|| Error::acl_not_found("token does not exist"))?;
            if token.is_expired(Timestamp::now()) {
                return Err(Error::acl_not_found("token is expired"));
            }
            if !token.local && !server.config().acl.is_primary() {
                return server.call_primary::<AclTokenClone>(args).await;
            }
            if !token.auth_method.is_empty() {
                return Err(Error::new("Cannot clone a token created from an auth method"));
            }
            let mut copy = AclToken::clone(&token);
            copy.accessor_id.clear();
            copy.secret_id.clear();
            if !args.acl_token.description.is_empty() {
                copy.description = args.acl_token.description;
            }
            let _timer = UPSERT.timer();
            create(server, copy, Origin::Writer).await
        })
    }

    fn for_primary(server: &Server, _args: &AclTokenSetRequest) -> bool {
        !server.has_tokens()
    }
}

impl Endpoint for AclTokenDelete {
    fn serve(server: &Server, args: AclTokenDeleteRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(async move {
            server.acl_enabled()?;
            if check_uuid(&args.token_id).is_err() {
                return Err(Error::new("Token ID is missing or an invalid UUID"));
            }
            server.acl_writer(&args.token).await?;
            if args.token_id == ANONYMOUS_ACCESSOR {
                return Err(Error::new("Delete operation not permitted on the anonymous token"));
            }
            let token = server.store().snapshot().acl_token(&mut WatchSet::none(), &args.token_id).1;
            if token.as_ref().is_some_and(|token| token.secret_id == args.token) {
                return Err(Error::new("Deletion of the request's authorization token is not permitted"));
            }
            if !server.config().acl.is_primary() && token.as_ref().is_none_or(|token| !token.local) {
                return server.call_primary::<AclTokenDelete>(args).await;
            }
            let token = token.ok_or_else(|| not_found("token"))?;
            let _timer = DELETE.timer();
            delete(server, &token.accessor_id).await?;
            Ok(token.accessor_id.clone())
        })
    }

    fn for_primary(server: &Server, _args: &AclTokenDeleteRequest) -> bool {
        !server.has_tokens()
    }
}

/// Deletes a token stored in this datacenter.
///
/// # Errors
/// Returns an error if the Raft apply fails.
pub(crate) async fn delete(server: &Server, accessor: &str) -> Result<()> {
    let batch = AclTokenBatchDelete { token_ids: vec![accessor.to_owned()] };
    server.apply(Command::AclTokenDelete(batch), "Failed to apply token delete request: ").await.map(drop)
}
