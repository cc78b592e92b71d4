//! Outage recovery with `peers.json`, which sets a new configuration for a cluster that lost its
//! quorum (`spec/snapshot.md` 8).

use super::engine::{LogId, Membership, ServerNode, StoredMembership, log_id, term_of};
use super::identity::{Identity, successor_cluster_id};
use super::log::sync;
use super::start::Opened;
use super::{Peer, Raft, RaftError};
use futures::future::BoxFuture;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use tribune_types::Error;
use uuid::Uuid;

/// Number of entries applied per batch.
const CHUNK: u64 = 1024;

/// Contents of `peers.info`. That file's presence shows that the server knows the current
/// `peers.json` format.
const INFO: &str = "As of this version peers.json is only used for recovery after an outage. Its format and what to do are described in
the operations manual: a JSON list of {\"id\": node id, \"address\": \"ip:port\", \"non_voter\": false}, the same on every
surviving server, written while all of them are stopped. It is read once at start and deleted afterwards.
";

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Server {
    id: String,
    address: String,
    #[serde(default)]
    non_voter: bool,
    /// Term and position of this server's last log entry when `operator raft recover` wrote the
    /// file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_log_id: Option<(u64, u64)>,
}

/// Why a `peers.json` is rejected.
#[derive(Debug, thiserror::Error)]
enum InvalidPeers {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("empty address in configuration: {0}")]
    EmptyAddress(String),
    #[error("invalid address in configuration: {0:?} is not the ip:port of a server")]
    Address(String),
    #[error("invalid ID in configuration: {0:?}")]
    Id(String),
    #[error("found duplicate address in configuration: {0}")]
    DuplicateAddress(SocketAddr),
    #[error("found duplicate ID in configuration: {0}")]
    DuplicateId(Uuid),
    #[error("need at least one voter in configuration")]
    NoVoter,
    #[error("it does not list this server, whose node ID is {0}")]
    LocalServerMissing(Uuid),
    #[error("it assigns the address of this server, {0}, to the node ID {1}")]
    LocalAddressTaken(SocketAddr, Uuid),
    #[error("it is outdated: the cluster regained its quorum after `operator raft recover` wrote it")]
    Outdated,
    #[error("{0}")]
    Membership(String),
}

/// A valid `peers.json` that has not been written yet.
#[derive(Clone, Debug)]
pub struct PeersFile {
    /// The path to write to.
    pub path: PathBuf,
    /// The JSON contents.
    pub contents: String,
}

impl Raft {
    /// Returns the `peers.json` that makes `peers` the configuration at the next start.
    ///
    /// # Errors
    /// Returns an error if this server has no data directory or would reject the file.
    pub fn peers_file(&self, peers: &[Peer]) -> Result<PeersFile, Error> {
        let Some(dir) = &self.0.config.data_dir else {
            return Err(Error::bad_request("this server has no data directory"));
        };
        let last = self.0.log.last().map(|last| (term_of(&last), last.index));
        let lines = peers.iter().map(|peer| {
            let last_log_id = last.filter(|_| peer.id == self.id());
            let (id, address) = (peer.id.clone(), peer.address.clone());
            serde_json::to_string(&Server { id, address, non_voter: !peer.voter, last_log_id })
        });
        let lines: Vec<String> = lines.collect::<Result<_, _>>().map_err(|error| Error::new(error.to_string()))?;
        let contents = format!("[\n  {}\n]\n", lines.join(",\n  "));
        parse(contents.as_bytes(), self.0.id, &self.0.config.address, None)
            .map_err(|error| Error::bad_request(format!("peers.json would be invalid: {error}")))?;
        Ok(PeersFile { path: dir.join("raft/peers.json"), contents })
    }

    /// Writes `file` atomically and durably.
    pub fn write_peers_file(&self, file: PeersFile) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let failed = format!("failed to write {}: ", file.path.display());
            let written = tribune_env::spawn_blocking(move || file.write()).await.map_err(io::Error::other)?;
            written.map_err(|error| Error::new(format!("{failed}{error}")))
        })
    }
}

impl PeersFile {
    fn write(&self) -> io::Result<()> {
        let temporary = self.path.with_extension(format!("{}.tmp", tribune_env::uuid().simple()));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        let written = file.write_all(self.contents.as_bytes()).and_then(|()| sync::all(&file));
        if let Err(error) = written.and_then(|()| fs::rename(&temporary, &self.path)) {
            let _ = fs::remove_file(&temporary);
            return Err(error);
        }
        sync::path(&self.path.with_file_name("."))
    }
}

/// Reads `peers.json` in `dir` and, if there is one, makes its servers the configuration.
pub(crate) async fn recover(dir: &Path, opened: &mut Opened, id: Uuid, address: &str) -> Result<(), RaftError> {
    let (peers, info) = (dir.join("peers.json"), dir.join("peers.info"));
    let access = |path: &Path| {
        let path = path.to_owned();
        move |error: io::Error| RaftError::access(&path, error)
    };
    if !info.exists() {
        let created = File::options().write(true).create(true).truncate(true).mode(0o600).open(&info);
        created.and_then(|mut file| file.write_all(INFO.as_bytes())).map_err(access(&info))?;
        if peers.exists() {
            fs::remove_file(&peers).map_err(access(&peers))?;
            tracing::info!(target: "agent.server", "deleted peers.json file (see peers.info for details)");
        }
        return Ok(());
    }
    if !peers.exists() {
        return Ok(());
    }
    tracing::info!(target: "agent.server", "found peers.json file, recovering Raft configuration...");
    let text = fs::read(&peers).map_err(access(&peers))?;
    let committed = opened.log.read_committed().await.map_err(access(dir))?;
    let membership = parse(&text, id, address, committed).map_err(|error| {
        let advice = format!("nothing was changed: correct or delete {}", peers.display());
        RaftError::Config(format!("recovery failed to parse peers.json: {error}; {advice}"))
    })?;
    if let Some(listed) = membership.get_node(&id).filter(|node| node.address != address) {
        // Servers find each other by node ID, and a restart may change the address, for example in
        // a container.
        tracing::warn!(
            target: "agent.server",
            listed = %listed.address,
            advertised = %address,
            "peers.json lists another address for this server",
        );
    }
    rewrite(opened, membership).await.map_err(|error| RaftError::Engine(format!("recovery failed: {error}")))?;
    fs::remove_file(&peers).map_err(access(&peers))?;
    sync::path(dir).map_err(access(dir))?;
    tracing::info!(target: "agent.server", "deleted peers.json file after successful recovery");
    Ok(())
}

/// Validates a `peers.json` for the server with this ID, address and commit index.
fn parse(json: &[u8], local: Uuid, local_address: &str, committed: Option<LogId>) -> Result<Membership, InvalidPeers> {
    let servers: Vec<Server> = serde_json::from_slice(json)?;
    let mut nodes = BTreeMap::new();
    let mut voters = BTreeSet::new();
    let mut addresses = BTreeMap::new();
    for server in servers {
        if server.address.is_empty() {
            return Err(InvalidPeers::EmptyAddress(server.id));
        }
        let id = Uuid::parse_str(&server.id).map_err(|_| InvalidPeers::Id(server.id))?;
        let address = server.address.parse::<SocketAddr>().ok();
        let address = address.filter(|address| address.port() != 0 && !address.ip().is_unspecified());
        let address = address.ok_or(InvalidPeers::Address(server.address))?;
        if addresses.insert(address, id).is_some() {
            return Err(InvalidPeers::DuplicateAddress(address));
        }
        if nodes.insert(id, ServerNode { address: address.to_string() }).is_some() {
            return Err(InvalidPeers::DuplicateId(id));
        }
        if !server.non_voter {
            voters.insert(id);
        }
        // A leftover file would split this server off a working cluster at its next restart.
        if id == local && server.last_log_id.is_some_and(|(term, index)| committed > Some(log_id(term, index))) {
            return Err(InvalidPeers::Outdated);
        }
    }
    if voters.is_empty() {
        return Err(InvalidPeers::NoVoter);
    }
    if !nodes.contains_key(&local) {
        return Err(InvalidPeers::LocalServerMissing(local));
    }
    let owner = local_address.parse().ok().and_then(|address: SocketAddr| addresses.get_key_value(&address));
    if let Some((address, id)) = owner.filter(|(_, id)| **id != local) {
        return Err(InvalidPeers::LocalAddressTaken(*address, *id));
    }
    Membership::new(vec![voters], nodes).map_err(|error| InvalidPeers::Membership(error.to_string()))
}

/// Applies the whole log, committed or not, writes a snapshot of the result with the new servers,
/// and drops the log.
async fn rewrite(opened: &mut Opened, membership: Membership) -> Result<(), io::Error> {
    let Some(last) = opened.log.last() else {
        return Err(io::Error::other(
            "refused to recover cluster with no initial state, this is probably an operator error",
        ));
    };
    let mut next = opened.machine.applied_state().await?.0.map_or(0, |applied| applied.index + 1);
    if let Some(entry) = opened.scan_unapplied(next).await?.missing_archive {
        return Err(io::Error::other(format!(
            "raft entry {entry} restores an archive that this server has not received; use a server that has"
        )));
    }
    while next <= last.index {
        let entries =
            openraft::RaftLogReader::try_get_log_entries(&mut opened.log, next..(next + CHUNK).min(last.index + 1));
        let entries = entries.await?;
        next += entries.len() as u64;
        opened.machine.apply(futures::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await?;
    }
    let mut view = opened.machine.view().ok_or_else(|| io::Error::other("nothing to recover"))?;
    let stored = opened.log.identity();
    // The operator has declared this log complete, so an earlier fence no longer applies.
    let mut identity = Identity { fence: None, recovered_at: Some(last), ..stored };
    // Voters that are left out can return with their data and elect a leader of their own. A new
    // cluster ID keeps the two histories apart. An interrupted recovery has already changed it.
    let drops_voters = view.at.membership.voter_ids().any(|voter| membership.get_node(&voter).is_none());
    if drops_voters && stored.recovered_at != Some(last) {
        identity.cluster = stored.cluster.map(|cluster| successor_cluster_id(cluster, &membership));
    }
    opened.log.save_identity(identity).await?;
    view.at.membership = StoredMembership::new(Some(view.at.applied), membership);
    opened.machine.set_membership(view.at.membership.clone());
    let snapshots = opened.snapshots.clone();
    tribune_env::spawn_blocking(move || view.write(&snapshots)).await.map_err(io::Error::other)??;
    opened.log.purge(last).await?;
    opened.log.synced().await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses the entries (ID, address, non-voter) on server 1, whose last log entry was 2-7.
    fn check(servers: &[(u128, &str, bool)], committed: Option<LogId>) -> Result<Membership, InvalidPeers> {
        let server = |&(id, address, non_voter): &(u128, &str, bool)| Server {
            id: Uuid::from_u128(id).to_string(),
            address: address.to_owned(),
            non_voter,
            last_log_id: Some((2, 7)),
        };
        let json = serde_json::to_vec(&servers.iter().map(server).collect::<Vec<_>>()).unwrap();
        parse(&json, Uuid::from_u128(1), "127.0.0.1:8300", committed)
    }

    #[test]
    fn invalid_files_are_rejected() {
        let (local, other) = ("127.0.0.1:8300", "127.0.0.2:8300");
        for (servers, expected) in [
            (&[][..], "at least one voter"),
            (&[(1, local, true)], "at least one voter"),
            (&[(2, other, false)], "does not list this server"),
            (&[(2, local, false)], "does not list this server"),
            (&[(1, other, false), (2, local, false)], "assigns the address of this server"),
            (&[(1, local, false), (1, other, false)], "duplicate ID"),
            (&[(1, "[::1]:8300", false), (2, "[0::1]:8300", false)], "duplicate address"),
            (&[(1, "", false)], "empty address"),
            (&[(1, "127.0.0.1", false)], "invalid address"),
            (&[(1, "127.0.0.1:0", false)], "invalid address"),
            (&[(1, "0.0.0.0:8300", false)], "invalid address"),
        ] {
            let error = check(servers, None).unwrap_err().to_string();
            assert!(error.contains(expected), "{servers:?}: {error}");
        }
        assert!(matches!(check(&[(1, local, false)], Some(log_id(3, 5))), Err(InvalidPeers::Outdated)));
    }

    #[test]
    fn a_misspelled_key_is_rejected() {
        let json = format!(r#"[{{"id": "{}", "address": "127.0.0.1:8300", "nonvoter": true}}]"#, Uuid::from_u128(1));
        let error = parse(json.as_bytes(), Uuid::from_u128(1), "127.0.0.1:8300", None).unwrap_err();
        assert!(error.to_string().contains("unknown field `nonvoter`"), "{error}");
    }

    #[test]
    fn local_server_may_be_a_non_voter_or_have_moved() {
        check(&[(1, "127.0.0.1:8300", true), (2, "127.0.0.2:8300", false)], None).unwrap();
        check(&[(1, "127.0.0.9:8300", false)], Some(log_id(2, 7))).unwrap();
    }
}
