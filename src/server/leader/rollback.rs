//! Pauses replication in a secondary datacenter when the primary has lost state.
//!
//! Replication deletes whatever the primary does not have. So the secondary records, in its replicated system metadata, the
//! highest index that it has seen for each kind of data, and two values that a snapshot restores and a new cluster generates
//! afresh: the CA's trust domain and the creation time of the anonymous token. These reveal a rebuilt primary even after its
//! index has overtaken the old one. Existing RPCs return both, so this also works with a Consul primary.
//!
//! All replication queries go to the primary's leader, because a lagging follower would look like a rollback.

use crate::{Endpoint, Server};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;
use tribune_acl::{Access, Resource};
use tribune_rpc::method::{AclTokenRead, ConnectCaRoots, OperatorResumeReplication};
use tribune_state::Command;
use tribune_types::acl::{ANONYMOUS_ACCESSOR, AclTokenGetRequest};
use tribune_types::overview::Fault;
use tribune_types::requests::{DcRequest, Request};
use tribune_types::{
    Error, ErrorKind, Index, QueryOptions, Result, SystemMetadataEntry, SystemMetadataOp, SystemMetadataRequest,
    Timestamp,
};

/// Interval between queries to the primary while replication is paused.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What an operator can do about a pause.
const REMEDY: &str = "restore a current snapshot in the primary datacenter; to accept its present state and delete what \
                      it lacks, run 'operator resume-replication' in this datacenter";

/// Names of the records that identify the primary's state.
const TRUST_DOMAIN: &str = "trust domain";
const ANONYMOUS_TOKEN: &str = "anonymous token";

/// A kind of data that secondary datacenters replicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Replicated {
    Policies,
    Roles,
    Tokens,
    ConfigEntries,
    FederationStates,
    CaRoots,
}

impl Replicated {
    const ALL: [Replicated; 6] =
        [Self::Policies, Self::Roles, Self::Tokens, Self::ConfigEntries, Self::FederationStates, Self::CaRoots];

    /// Returns the name in messages. It is also part of a stored key.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Policies => "policies",
            Self::Roles => "roles",
            Self::Tokens => "tokens",
            Self::ConfigEntries => "config entries",
            Self::FederationStates => "federation states",
            Self::CaRoots => "CA roots",
        }
    }
}

/// The kinds whose replication is paused, with the reason. Each leader derives them from the stored records again.
#[derive(Default)]
pub(crate) struct Pauses(Mutex<BTreeMap<Replicated, String>>);

impl Pauses {
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns a message if ACL replication is paused.
    pub(crate) fn acl_message(&self) -> Option<String> {
        let pauses = self.0.lock();
        let reason = pauses.range(..=Replicated::Tokens).next()?.1;
        Some(format!("replication is paused: {reason}; {REMEDY}"))
    }

    /// Returns one fault for each distinct reason.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let pauses = self.0.lock();
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (kind, reason) in pauses.iter() {
            by_reason.entry(reason).or_default().push(kind.name());
        }
        let fault = |(reason, kinds): (&str, Vec<&str>)| Fault {
            text: format!("replication of {} is paused: {reason}", kinds.join(", ")),
            remedy: REMEDY.to_owned(),
            ..Fault::default()
        };
        by_reason.into_iter().map(fault).collect()
    }
}

impl Server {
    pub(crate) fn replication_pauses(&self) -> &Pauses {
        &self.inner.acl_replication.pauses
    }
}

/// Returns the system metadata key of a record. It contains the primary's name, which an operator may change.
fn key(server: &Server, name: &str) -> String {
    format!("replication/{}/{name}", server.acl().primary_datacenter)
}

fn recorded(server: &Server, name: &str) -> Option<String> {
    server.store().snapshot().system_metadata(&key(server, name)).map(|entry| entry.value.clone())
}

/// Stores or deletes a record, unless it already has this value.
async fn record(server: &Server, name: &str, value: Option<String>) -> Result<()> {
    if recorded(server, name) == value {
        return Ok(());
    }
    let op = if value.is_some() { SystemMetadataOp::Upsert } else { SystemMetadataOp::Delete };
    let entry = SystemMetadataEntry { key: key(server, name), value: value.unwrap_or_default(), ..Default::default() };
    server.apply(Command::SystemMetadata(SystemMetadataRequest { op, entry, ..Default::default() }), "").await.map(drop)
}

/// Returns the primary's trust domain, or `None` if it has no CA.
async fn trust_domain(server: &Server) -> Result<Option<String>> {
    // without a token, because an empty primary does not know the replication token
    match server.ask_primary::<ConnectCaRoots>(DcRequest::default()).await {
        Ok(roots) => Ok(Some(roots.trust_domain).filter(|domain| !domain.is_empty())),
        Err(error) if error.first_words().starts_with("Connect must be enabled") => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns when the primary's anonymous token was created, or `None` if the replication token cannot read it.
async fn anonymous_token_time(server: &Server) -> Result<Option<String>> {
    if !server.acl().enabled {
        return Ok(None);
    }
    let request = AclTokenGetRequest {
        token_id: ANONYMOUS_ACCESSOR.to_owned(),
        token_id_type: "accessor".to_owned(),
        query: QueryOptions { token: server.acl().tokens.replication(), ..QueryOptions::default() },
        ..AclTokenGetRequest::default()
    };
    match server.ask_primary::<AclTokenRead>(request).await {
        Ok(response) => {
            let token = response.token.ok_or_else(|| Error::new("the primary datacenter has not initialized ACLs"))?;
            Ok(Some(token.create_time.since(Timestamp::from_unix(0)).0.to_string()))
        }
        Err(error) if matches!(error.kind, Some(ErrorKind::PermissionDenied | ErrorKind::AclDisabled)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// How the primary's state compares with the recorded one.
enum Identity {
    /// The value with this name has changed.
    Changed(&'static str),
    /// Nothing contradicts the records. These are the values that the primary has.
    Consistent(Vec<(&'static str, String)>),
}

async fn identify(server: &Server) -> Result<Identity> {
    let mut values = Vec::new();
    for name in [TRUST_DOMAIN, ANONYMOUS_TOKEN] {
        let value =
            if name == TRUST_DOMAIN { trust_domain(server).await? } else { anonymous_token_time(server).await? };
        let Some(value) = value else { continue };
        if recorded(server, name).is_some_and(|old| old != value) {
            return Ok(Identity::Changed(name));
        }
        values.push((name, value));
    }
    Ok(Identity::Consistent(values))
}

fn pause(server: &Server, kind: Replicated, reason: String) -> Error {
    let previous = server.replication_pauses().0.lock().insert(kind, reason.clone());
    if previous.as_ref() != Some(&reason) {
        let what = kind.name();
        tracing::error!(target: "agent.server.replication", what, reason, remedy = REMEDY, "replication is paused");
    }
    Error::new(reason)
}

fn pause_for_new_state(server: &Server, kind: Replicated, changed: &str) -> Error {
    let primary = &server.acl().primary_datacenter;
    let reason = format!("the primary datacenter {primary} has lost its state and started over: its {changed} is new");
    pause(server, kind, reason)
}

/// Checks a response of the primary before anything is changed because of it, and records its index.
///
/// # Errors
/// Replication of this kind is paused, or the primary cannot be queried. The caller then calls [`wait_if_paused`].
pub(crate) async fn verify(server: &Server, kind: Replicated, index: Index) -> Result<()> {
    let values = match identify(server).await? {
        Identity::Changed(name) => return Err(pause_for_new_state(server, kind, name)),
        Identity::Consistent(values) => values,
    };
    let highest = recorded(server, kind.name()).and_then(|index| index.parse::<Index>().ok()).unwrap_or(0);
    // Every datacenter reports its federation state again, so an older snapshot of the same primary loses none.
    let is_identified = values.iter().any(|(name, _)| recorded(server, name).is_some());
    if index < highest && !(kind == Replicated::FederationStates && is_identified) {
        let primary = &server.acl().primary_datacenter;
        let reason = format!("the index of the primary datacenter {primary} went backwards, from {highest} to {index}");
        return Err(pause(server, kind, reason));
    }
    for (name, value) in values {
        record(server, name, Some(value)).await?;
    }
    record(server, kind.name(), Some(index.to_string())).await?;
    if server.replication_pauses().0.lock().remove(&kind).is_some() {
        tracing::info!(target: "agent.server.replication", what = kind.name(), "replication resumed");
    }
    Ok(())
}

/// After a failed round: if replication is paused, waits until another round is worthwhile and returns true.
///
/// No round starts while the primary is known to be a different one. Otherwise a restore between a round's query and
/// [`verify`] would let the empty primary's response pass.
pub(crate) async fn wait_if_paused(server: &Server, kind: Replicated) -> bool {
    let is_paused = || server.replication_pauses().0.lock().contains_key(&kind);
    // the round may have failed earlier, because an empty primary rejects the replication token
    if !is_paused() {
        let Ok(Identity::Changed(name)) = identify(server).await else { return false };
        pause_for_new_state(server, kind, name);
    }
    loop {
        sleep(POLL_INTERVAL).await;
        if matches!(identify(server).await, Ok(Identity::Consistent(_))) {
            return true;
        }
    }
}

impl Endpoint for OperatorResumeReplication {
    fn serve(server: &Server, args: DcRequest) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            server.resolve(args.token()).await?.check(Resource::Operator, Access::Write, "")?;
            if server.replication_pauses().0.lock().is_empty() {
                return Ok(false);
            }
            tracing::warn!(target: "agent.server.replication", "an operator accepted the primary datacenter's state");
            for name in Replicated::ALL.map(Replicated::name).into_iter().chain([TRUST_DOMAIN, ANONYMOUS_TOKEN]) {
                record(server, name, None).await?;
            }
            server.replication_pauses().clear();
            Ok(true)
        })
    }
}
