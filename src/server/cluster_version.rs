//! Negotiates the cluster version, which decides what the leader may write to the log.
//!
//! Servers advertise the versions that they support through `Status.ClusterVersion`. Gossip tags
//! would not do: they outlive a server that is down, and that server may come back with an older
//! release.

use crate::{Endpoint, Member, ServedBy, Server};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::{sleep, timeout};
use tribune_messages::cluster::Empty;
use tribune_messages::replicas::ServerVersions;
use tribune_raft::Peer;
use tribune_rpc::method::StatusClusterVersion;
use tribune_rpc::{CallError, Method};
use tribune_state::{Command, UnsupportedVersion, WatchSet, version};
use tribune_types::overview::Fault;
use tribune_types::replicas::VersionRange;
use tribune_types::{Error, ErrorKind, Result};

/// Timeout of one request to another server, including the connection.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a server without a leader checks whether its version is the reason.
const JOIN_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The range assumed for a server that does not implement `Status.ClusterVersion`.
const BASE_ONLY: VersionRange = VersionRange { min: version::BASE, max: version::BASE };

/// The leader's side of the negotiation.
#[derive(Default)]
pub(crate) struct Negotiation {
    /// Held while the version is raised or a server is added, so that neither invalidates the
    /// other's check.
    changing: tokio::sync::Mutex<()>,
    /// Servers that were not added, with the versions that they support, by node ID.
    rejected: Mutex<BTreeMap<String, VersionRange>>,
}

/// Why another server's response is missing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProbeError {
    #[error("its address is unknown")]
    NoAddress,
    #[error("server {0} responds at its address")]
    OtherServer(String),
    #[error(transparent)]
    Call(#[from] CallError),
}

impl ProbeError {
    /// Returns whether the server runs a release without the method.
    pub(crate) fn is_unknown_method(&self) -> bool {
        matches!(self, ProbeError::Call(error) if error.kind() == Some(ErrorKind::UnknownMethod))
    }
}

impl Endpoint for StatusClusterVersion {
    const SERVED_BY: ServedBy = ServedBy::Here;

    fn serve(server: &Server, _args: Empty) -> BoxFuture<'_, Result<ServerVersions>> {
        Box::pin(async move {
            Ok(ServerVersions {
                id: server.config().node_id.clone(),
                supported: server.config().cluster_versions,
                cluster_version: server.is_ready().then(|| server.raft().cluster_version()),
            })
        })
    }
}

/// Calls a method on the server at `address`.
pub(crate) async fn probe<M: Method>(
    server: &Server,
    address: Option<SocketAddr>,
    args: &M::Args,
) -> Result<M::Reply, ProbeError> {
    let call = server.connections().call::<M>(address.ok_or(ProbeError::NoAddress)?, args, CALL_TIMEOUT);
    Ok(timeout(CALL_TIMEOUT, call).await.unwrap_or(Err(CallError::Timeout))?)
}

async fn supported_at(server: &Server, id: &str, address: Option<SocketAddr>) -> Result<VersionRange, ProbeError> {
    match probe::<StatusClusterVersion>(server, address, &Empty {}).await {
        Ok(response) if response.id == id => Ok(response.supported),
        Ok(response) => Err(ProbeError::OtherServer(response.id)),
        Err(error) if error.is_unknown_method() => Ok(BASE_ONLY),
        Err(error) => Err(error),
    }
}

/// Returns the versions that a server of the Raft configuration supports.
pub(crate) async fn supported_by(server: &Server, peer: &Peer) -> Result<VersionRange, ProbeError> {
    if peer.id == server.config().node_id {
        return Ok(server.config().cluster_versions);
    }
    supported_at(server, &peer.id, server.address_of(peer).parse().ok()).await
}

/// Returns whether the cluster is at the newest version that this server supports.
fn is_newest(server: &Server) -> bool {
    server.raft().cluster_version() >= server.config().cluster_versions.max
}

/// Raises the cluster version to the newest one that every voter and learner supports. Changes
/// nothing while one is unreachable. A failure is logged; [`run`] retries.
pub(crate) async fn raise(server: &Server) {
    if is_newest(server) {
        return;
    }
    let _changing = server.inner.negotiation.changing.lock().await;
    let configuration = server.raft().configuration();
    let responses = join_all(configuration.1.iter().map(|peer| supported_by(server, peer))).await;
    let common = responses.iter().map(|response| response.as_ref().map_or(0, |supported| supported.max)).min();
    let Some(version) = common.filter(|version| *version > server.raft().cluster_version()) else { return };
    if server.raft().configuration() != configuration {
        return;
    }
    match propose(server, version).await {
        Ok(()) => tracing::info!(target: "agent.server", version, "raised the cluster version"),
        Err(error) => {
            tracing::warn!(target: "agent.server", version, error = %error.message, "failed to raise the cluster version");
        }
    }
}

async fn propose(server: &Server, version: u32) -> Result<()> {
    // Servers of the previous release may have dropped fields of the summary. Rewrite it, so that
    // all replicas agree again.
    if let (_, Some(summary)) = server.store().snapshot().servers(&mut WatchSet::none()) {
        server.apply(Command::Servers((*summary).clone()), "").await?;
    }
    server.apply(Command::ClusterVersion(version), "").await.map(drop)
}

/// Leader task: retries [`raise`] until the cluster is at the newest version.
pub(crate) async fn run(server: Server) {
    loop {
        raise(&server).await;
        if is_newest(&server) {
            return std::future::pending().await;
        }
        sleep(server.config().server_health_interval).await;
    }
}

/// Checks that a joining server supports the cluster version, and returns `None` if it does not.
/// The version is not raised until the returned guard is dropped.
///
/// # Errors
/// Returns an error if the server does not respond.
pub(crate) async fn admit<'a>(server: &'a Server, member: &Member) -> Result<Option<MutexGuard<'a, ()>>> {
    let supported = supported_at(server, &member.id, member.server_address())
        .await
        .map_err(|error| Error::new(format!("cannot check which cluster versions the server supports: {error}")))?;
    let negotiation = &server.inner.negotiation;
    let changing = negotiation.changing.lock().await;
    let cluster_version = server.raft().cluster_version();
    if supported.contains(cluster_version) {
        negotiation.rejected.lock().remove(&member.id);
        return Ok(Some(changing));
    }
    tracing::error!(
        target: "agent.server",
        node = %member.name,
        cluster_version,
        %supported,
        "not adding a server that does not support the cluster version",
    );
    negotiation.rejected.lock().insert(member.id.clone(), supported);
    Ok(None)
}

/// Returns a line for `tribune health` for each running server that was not added.
pub(crate) fn faults(server: &Server) -> Vec<Fault> {
    let (servers, (_, peers)) = (server.inner.directory.servers(), server.raft().configuration());
    let waiting =
        |id: &String| servers.get(id).filter(|it| it.status.is_active() && peers.iter().all(|peer| peer.id != *id));
    let mut rejected = server.inner.negotiation.rejected.lock();
    rejected.retain(|id, _| waiting(id).is_some());
    let cluster = server.raft().cluster_version();
    let faults = rejected.iter().filter_map(|(id, supported)| {
        let name = &waiting(id)?.name;
        Some(Fault {
            text: format!(
                "server {name} cannot join: it supports cluster {supported}, and the cluster is at version {cluster}"
            ),
            remedy: format!("install the same release of Tribune on {name} as on the other servers"),
            services: Vec::new(),
        })
    });
    faults.collect()
}

/// Stops this server if the leader will never add it because of its version. A server that is
/// already in the Raft configuration finds out from the log or a snapshot instead.
pub(crate) async fn stop_if_unsupported(server: Server) {
    let mut elections = server.raft().elections();
    while elections.wait_for(Option::is_none).await.is_ok() {
        sleep(JOIN_POLL_INTERVAL).await;
        if server.raft().leader().is_none()
            && let Some(error) = unsupported(&server).await
        {
            return server.raft().fail_unsupported(error);
        }
    }
}

async fn unsupported(server: &Server) -> Option<UnsupportedVersion> {
    let (members, (_, peers)) = (server.members().list(), server.raft().configuration());
    // The leader of another cluster must not be able to stop a server that has one.
    let is_ours = |member: &Member| peers.is_empty() || peers.iter().any(|peer| peer.id == member.id);
    let others = members.iter().filter(|member| member.status.is_active() && member.id != server.config().node_id);
    let addresses = others.filter(|member| is_ours(member)).filter_map(|member| member.server_address());
    let responses = join_all(addresses.map(|to| probe::<StatusClusterVersion>(server, Some(to), &Empty {}))).await;
    let supported = server.config().cluster_versions;
    let mut versions = responses.into_iter().filter_map(|response| response.ok()?.cluster_version);
    versions.find(|cluster| !supported.contains(*cluster)).map(|cluster| UnsupportedVersion { cluster, supported })
}
