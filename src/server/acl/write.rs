//! Validates and stores new and updated tokens: IDs, immutable fields and expiration
//! (`spec/acl-and-tls.md` 5.5, 9.3).

use super::identities::normalize_token;
use super::{fresh_id, is_token_id};
use crate::Server;
use tribune_codec::go_quote;
use tribune_state::{Command, WatchSet};
use tribune_types::acl::{AclToken, AclTokenBatchSet, RESERVED_ID_PREFIX, is_reserved_id};
use tribune_types::validate::check_uuid;
use tribune_types::{Error, GoDuration, Result, Timestamp};

/// How a new token was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// By a caller with `acl:write`.
    Writer,
    /// By a login. The token has an auth method and must grant some permission.
    Login,
}

/// Checks that this datacenter may write the token.
fn check_writable(server: &Server, token: &AclToken) -> Result<()> {
    if !server.has_tokens() {
        return Err(Error::new("Cannot upsert tokens within this datacenter"));
    }
    if !server.config().acl.is_primary() && !token.local {
        return Err(Error::new("Cannot upsert global tokens within this datacenter"));
    }
    Ok(())
}

/// Validates a caller-supplied ID, or generates one if it is empty.
fn resolve_id(server: &Server, requested: &str, field: &str) -> Result<String> {
    if requested.is_empty() {
        return Ok(fresh_id(server, is_token_id));
    }
    let reject = |reason: &str| Err(Error::new(format!("Invalid Token: {field} {reason}")));
    if check_uuid(requested).is_err() {
        return reject("- not a valid UUID");
    }
    if is_reserved_id(requested) {
        return reject(&format!("- UUIDs with the prefix {} are reserved", go_quote(RESERVED_ID_PREFIX)));
    }
    if is_token_id(&server.store().snapshot(), requested) {
        return reject("is already in use");
    }
    Ok(requested.to_owned())
}

/// Converts the TTL to an expiration time and checks it against the minimum and maximum.
fn resolve_expiration(server: &Server, token: &mut AclToken) -> Result<()> {
    let ttl = token.expiration_ttl;
    if ttl.0 < 0 {
        return Err(Error::new(format!("Token Expiration TTL '{ttl}' should be > 0")));
    }
    token.expiration_time = token.expiration_time.filter(|end| !end.is_zero());
    if !ttl.is_zero() {
        if token.expiration_time.is_some() {
            return Err(Error::new("Token Expiration TTL and Expiration Time cannot both be set"));
        }
        token.expiration_time = Some(token.create_time.plus(ttl));
        token.expiration_ttl = GoDuration::ZERO;
    }
    let Some(end) = token.expiration_time else { return Ok(()) };
    if end < token.create_time {
        return Err(Error::new("ExpirationTime cannot be before CreateTime"));
    }
    let lifetime = end.since(token.create_time);
    let config = server.config();
    let (min, max) = (GoDuration::from(config.acl_token_ttl_min), GoDuration::from(config.acl_token_ttl_max));
    if lifetime > max {
        return Err(Error::new(format!("ExpirationTime cannot be more than {max} in the future (was {lifetime})")));
    }
    if lifetime < min {
        return Err(Error::new(format!("ExpirationTime cannot be less than {min} in the future (was {lifetime})")));
    }
    Ok(())
}

/// Stores a new token.
///
/// # Errors
/// Returns the errors listed in `spec/acl-and-tls.md` 9.3.
pub(crate) async fn create(server: &Server, mut token: AclToken, origin: Origin) -> Result<AclToken> {
    check_writable(server, &token)?;
    token.accessor_id = resolve_id(server, &token.accessor_id, "AccessorID")?;
    token.secret_id = resolve_id(server, &token.secret_id, "SecretID")?;
    token.create_time = Timestamp::now();
    resolve_expiration(server, &mut token)?;
    if origin == Origin::Writer && !token.auth_method.is_empty() {
        return Err(Error::new("AuthMethod field is disallowed outside of login"));
    }
    store(server, token, origin).await
}

/// Updates the mutable fields of a stored token.
///
/// # Errors
/// Returns the errors listed in `spec/acl-and-tls.md` 9.3.
pub(super) async fn update(server: &Server, mut token: AclToken) -> Result<AclToken> {
    check_writable(server, &token)?;
    if check_uuid(&token.accessor_id).is_err() {
        return Err(Error::new("AccessorID is not a valid UUID"));
    }
    let accessor = &token.accessor_id;
    let stored = server.store().snapshot().acl_token(&mut WatchSet::none(), accessor).1;
    let stored = stored.filter(|stored| !stored.is_expired(Timestamp::now()));
    let stored = stored.ok_or_else(|| Error::new(format!("Cannot find token {}", go_quote(accessor))))?;
    let reject = |what: &str| Err(Error::new(format!("Cannot {what} of {accessor}")));
    if !token.secret_id.is_empty() && token.secret_id != stored.secret_id {
        return Err(Error::new("Changing a token's SecretID is not permitted"));
    }
    if token.local != stored.local {
        return Err(Error::new(format!("Cannot toggle local mode of {accessor}")));
    }
    if !token.auth_method.is_empty() && token.auth_method != stored.auth_method {
        return reject("change AuthMethod");
    }
    let end = token.expiration_time.filter(|end| !end.is_zero());
    if !token.expiration_ttl.is_zero() || (end.is_some() && end != stored.expiration_time) {
        return reject("change expiration time");
    }
    token.accessor_id.clone_from(&stored.accessor_id);
    token.secret_id.clone_from(&stored.secret_id);
    token.auth_method.clone_from(&stored.auth_method);
    token.expiration_time = stored.expiration_time;
    token.create_time = stored.create_time;
    store(server, token, Origin::Writer).await
}

async fn store(server: &Server, mut token: AclToken, origin: Origin) -> Result<AclToken> {
    normalize_token(&server.store().snapshot(), &mut token)?;
    token.set_hash();
    let accessor = token.accessor_id.clone();
    let prohibit_unprivileged = origin == Origin::Login;
    let batch = AclTokenBatchSet { tokens: vec![token], prohibit_unprivileged, ..AclTokenBatchSet::default() };
    server.apply(Command::AclTokenSet(batch), "Failed to apply token write request: ").await?;
    let stored = server.store().snapshot().acl_token(&mut WatchSet::none(), &accessor).1;
    stored.map(|stored| AclToken::clone(&stored)).ok_or_else(|| Error::new("Failed to retrieve token"))
}
