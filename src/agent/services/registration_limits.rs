//! Limits on what one registration over the API makes an agent copy, store and query
//! (`docs/limits.md`).
//!
//! They do not apply to configuration files or to registrations that are restored from the data
//! directory.

use crate::ServiceRegistration;
use std::collections::BTreeSet;
use tribune_checks::CheckKind;
use tribune_codec::msgpack;
use tribune_types::name::folded;
use tribune_types::validate::CheckBudget;
use tribune_types::{Error, NodeService, Result};

/// Maximum length of a token that is stored with a service or a check, in bytes.
const MAX_TOKEN_BYTES: usize = 4096;

/// Maximum total size of the service IDs, service names and tokens that the checks of a
/// registration copy. This is lower than [`CheckBudget`] because they become part of generated
/// check IDs and names, which the agent holds several times.
const MAX_IDENTITY_BYTES: usize = 1 << 20;

/// Maximum size of a service times the number of its checks. Anti-entropy sends the whole service
/// with each check update.
const MAX_SYNC_BYTES: usize = 16 << 20;

/// Maximum number of alias checks in a registration. Each stores a copy of another check's output.
const MAX_ALIAS_CHECKS: usize = 128;

/// Maximum number of distinct pairs of `AliasNode` and token in a registration. Each is a blocking
/// query of a whole node.
const MAX_ALIAS_NODES: usize = 16;

/// Rejects a token that is too long to be stored.
pub(crate) fn validate_token(token: &str) -> Result<()> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(Error::bad_request(format!("Token is longer than {MAX_TOKEN_BYTES} bytes")));
    }
    Ok(())
}

/// Rejects a registration that exceeds a limit; a service and its sidecar count together.
/// `outdated_checks` returns the number of registered checks that would get a new copy of a
/// service's name and tags.
pub(crate) fn validate(
    parent: &ServiceRegistration,
    sidecar: Option<&ServiceRegistration>,
    outdated_checks: impl Fn(&NodeService) -> usize,
) -> Result<()> {
    let mut budget = CheckBudget::default();
    let (mut identity_bytes, mut sync_bytes, mut aliases) = (0_usize, 0_usize, 0);
    let mut alias_nodes = BTreeSet::new();
    for ServiceRegistration { service, checks, token, .. } in [parent].into_iter().chain(sidecar) {
        validate_token(token)?;
        let count = checks.len() + outdated_checks(service);
        let too_long = |what: &str| Err(Error::bad_request(format!("{what} too long for {count} checks")));
        if !budget.charge(service, count) {
            return too_long("Name and tags of the service are");
        }
        let identity = service.id.len() + service.service.len() + token.len();
        identity_bytes = identity_bytes.saturating_add(identity.saturating_mul(checks.len()));
        if identity_bytes > MAX_IDENTITY_BYTES {
            return too_long("ID, name and token of the service are");
        }
        // A service that cannot be encoded is rejected by `bounds::check_row`.
        let encoded = msgpack::to_vec(service).map_or(0, |encoded| encoded.len());
        sync_bytes = sync_bytes.saturating_add(encoded.saturating_mul(count));
        if sync_bytes > MAX_SYNC_BYTES {
            return too_long("Definition of the service is");
        }
        for alias in checks.iter().filter(|check| CheckKind::from_definition(check) == Some(CheckKind::Alias)) {
            aliases += 1;
            if !alias.alias_node.is_empty() {
                alias_nodes.insert((folded(&alias.alias_node), token));
            }
        }
    }
    if aliases > MAX_ALIAS_CHECKS {
        return Err(Error::bad_request(format!("Too many alias checks ({aliases} > {MAX_ALIAS_CHECKS})")));
    }
    if alias_nodes.len() > MAX_ALIAS_NODES {
        let nodes = alias_nodes.len();
        return Err(Error::bad_request(format!("Alias checks refer to too many nodes ({nodes} > {MAX_ALIAS_NODES})")));
    }
    Ok(())
}
