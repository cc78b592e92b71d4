//! Pauses replication in a secondary datacenter when the primary has lost state.
//!
//! Replication deletes whatever the primary does not have. So the secondary records, in its
//! replicated system metadata, the highest index that it has seen for each kind of data, and two
//! values that a snapshot restores and a new cluster generates afresh: the CA's trust domain and
//! the creation time of the anonymous token. These reveal a rebuilt primary even after its index
//! has overtaken the old one. Existing RPCs return both, so this also works with a Consul primary.
//!
//! A pause is recorded too. A restore raises the primary's Raft index, so the next write passes the
//! old index without bringing anything back. A pause therefore ends only when the primary's rows
//! include everything that the secondary has, or when an operator accepts the primary, which
//! replaces the records with its current values. Records are never absent after that.
//!
//! All replication queries go to the primary's leader, because a lagging follower would look like a
//! rollback.

use crate::{Endpoint, Server, ca};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::RwLock;
use tokio::time::sleep;
use tribune_acl::{Access, Resource};
use tribune_messages::acl::AclTokenGetRequest;
use tribune_messages::requests::{DcRequest, Request};
use tribune_rpc::method::{AclTokenRead, ConnectCaRoots, FederationStateList, OperatorResumeReplication};
use tribune_state::{Command, WatchSet};
use tribune_types::acl::{ANONYMOUS_ACCESSOR, AclToken};
use tribune_types::overview::Fault;
use tribune_types::{
    Error, ErrorKind, Index, QueryOptions, Result, SystemMetadataEntry, SystemMetadataOp, SystemMetadataRequest,
    Timestamp,
};

/// Interval between queries to the primary while replication is paused.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Instructions for the operator when replication is paused.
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

    /// Returns the name of the record that exists while this kind is paused.
    fn pause_record(self) -> String {
        format!("{} paused", self.name())
    }
}

/// The part of the pause state that only the leader has.
#[derive(Default)]
pub(crate) struct Pauses {
    /// The paused kinds, with the reason. Each leader derives them from the stored records again.
    reasons: Mutex<BTreeMap<Replicated, String>>,
    /// Kinds whose next response may be older than the index that an operator accepted.
    in_flight: Mutex<BTreeSet<Replicated>>,
    /// Shared while the records are compared with the primary, and exclusive while an operator
    /// replaces them.
    records: RwLock<()>,
}

impl Pauses {
    pub(super) fn clear(&self) {
        self.reasons.lock().clear();
    }

    /// Returns a message if ACL replication is paused.
    pub(crate) fn acl_message(&self) -> Option<String> {
        let pauses = self.reasons.lock();
        let reason = pauses.range(..=Replicated::Tokens).next()?.1;
        Some(format!("replication is paused: {reason}; {REMEDY}"))
    }

    /// Returns one fault for each distinct reason.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let pauses = self.reasons.lock();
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

/// Returns the system metadata key of a record. It contains the primary's name, which an operator
/// may change.
fn key(server: &Server, name: &str) -> String {
    format!("replication/{}/{name}", server.acl().primary_datacenter)
}

fn read_record(server: &Server, name: &str) -> Option<String> {
    server.store().snapshot().system_metadata(&key(server, name)).map(|entry| entry.value.clone())
}

/// Stores or deletes a record, unless it already has this value.
async fn write_record(server: &Server, name: &str, value: Option<String>) -> Result<()> {
    if read_record(server, name) == value {
        return Ok(());
    }
    let op = if value.is_some() { SystemMetadataOp::Upsert } else { SystemMetadataOp::Delete };
    let entry = SystemMetadataEntry { key: key(server, name), value: value.unwrap_or_default(), ..Default::default() };
    server.apply(Command::SystemMetadata(SystemMetadataRequest { op, entry, ..Default::default() }), "").await.map(drop)
}

/// Returns whether the error means that the primary has the service mesh turned off.
fn is_mesh_disabled(error: &Error) -> bool {
    error.root_message().starts_with("Connect must be enabled")
}

/// Returns the primary's trust domain, or `None` if it has no CA.
async fn trust_domain(server: &Server) -> Result<Option<String>> {
    // No token is sent, because an empty primary does not know the replication token.
    match server.call_primary::<ConnectCaRoots>(DcRequest::default()).await {
        Ok(roots) if !roots.trust_domain.is_empty() => Ok(Some(roots.trust_domain)),
        Ok(_) if expected_identity(server, TRUST_DOMAIN).is_some() => {
            Err(Error::new("the CA of the primary datacenter is not ready"))
        }
        Ok(_) => Ok(None),
        Err(error) if is_mesh_disabled(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn creation_time(token: &AclToken) -> String {
    token.create_time.since(Timestamp::from_unix(0)).0.to_string()
}

/// Returns when the primary's anonymous token was created, or `None` if the replication token
/// cannot read it.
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
    match server.call_primary::<AclTokenRead>(request).await {
        Ok(response) => {
            let token = response.token.ok_or_else(|| Error::new("the primary datacenter has not initialized ACLs"))?;
            Ok(Some(creation_time(&token)))
        }
        Err(error) if matches!(error.kind, Some(ErrorKind::PermissionDenied | ErrorKind::AclDisabled)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Queries the primary for an identifying value.
async fn query_identity(server: &Server, name: &str) -> Result<Option<String>> {
    if name == TRUST_DOMAIN { trust_domain(server).await } else { anonymous_token_time(server).await }
}

/// Returns an identifying value as the replicated data has it. This covers data from a version that
/// stored no records.
fn replicated_identity(server: &Server, name: &str) -> Option<String> {
    let domain = ca::adopted_trust_domain(server);
    if name == TRUST_DOMAIN {
        return domain;
    }
    // The trust domain is preferred: replication does not update the token if only its creation
    // time differs.
    let (_, token) = server.store().snapshot().acl_token(&mut WatchSet::none(), ANONYMOUS_ACCESSOR);
    token.filter(|_| domain.is_none()).map(|token| creation_time(&token))
}

/// Returns the value that the primary must have. An empty record means that an operator accepted a
/// primary without one.
fn expected_identity(server: &Server, name: &str) -> Option<String> {
    read_record(server, name).or_else(|| replicated_identity(server, name)).filter(|value| !value.is_empty())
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
        let Some(value) = query_identity(server, name).await? else { continue };
        if expected_identity(server, name).is_some_and(|old| old != value) {
            return Ok(Identity::Changed(name));
        }
        values.push((name, value));
    }
    Ok(Identity::Consistent(values))
}

/// Pauses a kind, and returns the error that ends its round.
async fn pause(server: &Server, kind: Replicated, reason: String) -> Error {
    let stored = write_record(server, &kind.pause_record(), Some(true.to_string())).await;
    let previous = server.replication_pauses().reasons.lock().insert(kind, reason.clone());
    if previous.as_ref() != Some(&reason) {
        let what = kind.name();
        tracing::error!(target: "agent.server.replication", what, reason, remedy = REMEDY, "replication is paused");
    }
    stored.err().unwrap_or_else(|| Error::new(reason))
}

fn is_paused(server: &Server, kind: Replicated) -> bool {
    read_record(server, &kind.pause_record()).is_some()
        || server.replication_pauses().reasons.lock().contains_key(&kind)
}

async fn pause_for_new_state(server: &Server, kind: Replicated, changed: &str) -> Error {
    let primary = &server.acl().primary_datacenter;
    let reason = format!("the primary datacenter {primary} has lost its state and started over: its {changed} is new");
    pause(server, kind, reason).await
}

/// Checks a response of the primary before anything is changed because of it, and records its
/// index.
///
/// `loses_data` receives the highest index seen so far. It returns whether applying the response
/// would delete a row, or store one that was last written at or before that index. It is called
/// only if the primary may have lost state.
///
/// # Errors
/// Returns an error if replication of this kind is paused or the primary cannot be queried. The
/// caller then calls [`wait_if_paused`].
pub(crate) async fn verify(
    server: &Server,
    kind: Replicated,
    index: Index,
    loses_data: impl FnOnce(Index) -> bool,
) -> Result<()> {
    let pauses = server.replication_pauses();
    let _records = pauses.records.read().await;
    let values = match identify(server).await? {
        Identity::Changed(name) => return Err(pause_for_new_state(server, kind, name).await),
        Identity::Consistent(values) => values,
    };
    let recorded_index = read_record(server, kind.name()).and_then(|index| index.parse::<Index>().ok());
    let highest = recorded_index.unwrap_or(0);
    if pauses.in_flight.lock().remove(&kind) && index < highest {
        return Err(Error::new("the response may be older than the state that an operator accepted"));
    }
    // Every datacenter reports its federation state again, so an older snapshot of the same primary
    // loses none.
    let is_exempt = kind == Replicated::FederationStates
        && (recorded_index.is_none() || values.iter().any(|(name, _)| expected_identity(server, name).is_some()));
    // Without an index, only the replicated data shows where it came from: another kind may have
    // just written the records.
    let is_unverified = recorded_index.is_none()
        && !values.iter().any(|(name, value)| replicated_identity(server, name).as_ref() == Some(value));
    if !is_exempt && (index < highest || is_unverified || is_paused(server, kind)) && loses_data(highest) {
        let primary = &server.acl().primary_datacenter;
        let reason = match index < highest {
            true => format!("the index of the primary datacenter {primary} went backwards, from {highest} to {index}"),
            false => format!("the primary datacenter {primary} lacks changes that this datacenter has"),
        };
        return Err(pause(server, kind, reason).await);
    }
    for (name, value) in values {
        write_record(server, name, Some(value)).await?;
    }
    write_record(server, kind.name(), Some(index.to_string())).await?;
    write_record(server, &kind.pause_record(), None).await?;
    if pauses.reasons.lock().remove(&kind).is_some() {
        tracing::info!(target: "agent.server.replication", what = kind.name(), "replication resumed");
    }
    Ok(())
}

/// After a failed round: if replication is paused, waits until another round is worthwhile and
/// returns true.
///
/// No round starts while the primary is known to be a different one. Otherwise a restore between a
/// round's query and [`verify`] would let the empty primary's response pass.
pub(crate) async fn wait_if_paused(server: &Server, kind: Replicated) -> bool {
    let pauses = server.replication_pauses();
    // The round may have failed earlier, because an empty primary rejects the replication token.
    if !pauses.reasons.lock().contains_key(&kind) {
        let _records = pauses.records.read().await;
        let Ok(Identity::Changed(name)) = identify(server).await else { return false };
        pause_for_new_state(server, kind, name).await;
    }
    loop {
        sleep(POLL_INTERVAL).await;
        let _records = pauses.records.read().await;
        match identify(server).await {
            Ok(Identity::Consistent(_)) => return true,
            // The primary may have been replaced again right after an operator accepted it.
            Ok(Identity::Changed(name)) => drop(pause_for_new_state(server, kind, name).await),
            Err(_) => {}
        }
    }
}

/// Returns the primary's index for a kind, or zero if this datacenter cannot replicate it.
async fn current_index(server: &Server, kind: Replicated) -> Result<Index> {
    let query = QueryOptions { token: server.acl().tokens.replication(), ..QueryOptions::default() };
    let request = DcRequest { query: query.clone(), ..DcRequest::default() };
    let index = match kind {
        Replicated::Policies | Replicated::Roles | Replicated::Tokens => {
            super::acl::primary_index(server, kind, query).await
        }
        Replicated::ConfigEntries => super::config_entries::list(server, query).await.map(|list| list.meta.index),
        Replicated::FederationStates => {
            server.call_primary::<FederationStateList>(request).await.map(|list| list.meta.index)
        }
        Replicated::CaRoots => server.call_primary::<ConnectCaRoots>(request).await.map(|roots| roots.meta.index),
    };
    index.or_else(|error| match error.kind {
        Some(ErrorKind::PermissionDenied | ErrorKind::AclDisabled | ErrorKind::UnknownMethod) => Ok(0),
        _ if is_mesh_disabled(&error) => Ok(0),
        _ => Err(error),
    })
}

/// Returns the records that describe the primary as it is now.
async fn current_records(server: &Server) -> Result<Vec<(&'static str, String)>> {
    // The identity is read first. If the primary is replaced meanwhile, it does not match and
    // replication pauses again.
    let mut records = Vec::new();
    for name in [TRUST_DOMAIN, ANONYMOUS_TOKEN] {
        records.push((name, query_identity(server, name).await?.unwrap_or_default()));
    }
    for kind in Replicated::ALL {
        records.push((kind.name(), current_index(server, kind).await?.to_string()));
    }
    Ok(records)
}

impl Endpoint for OperatorResumeReplication {
    fn serve(server: &Server, args: DcRequest) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            server.resolve(args.token()).await?.check(Resource::Operator, Access::Write, "")?;
            let pauses = server.replication_pauses();
            let _records = pauses.records.write().await;
            if !Replicated::ALL.into_iter().any(|kind| is_paused(server, kind)) {
                return Ok(false);
            }
            let records = current_records(server).await.map_err(|error| {
                Error::new(format!(
                    "failed to read the state of the primary datacenter, which must be reachable and accept the \
                     replication token: {error}"
                ))
            })?;
            tracing::warn!(target: "agent.server.replication", "an operator accepted the primary datacenter's state");
            pauses.in_flight.lock().extend(Replicated::ALL);
            for (name, value) in records {
                write_record(server, name, Some(value)).await?;
            }
            for kind in Replicated::ALL {
                write_record(server, &kind.pause_record(), None).await?;
            }
            pauses.clear();
            Ok(true)
        })
    }
}
