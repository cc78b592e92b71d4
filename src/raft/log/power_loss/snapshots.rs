//! Power-loss tests of a whole Raft server. A snapshot must be durable before the log entries and
//! the older snapshot that it replaces are removed. A restore archive must be durable before the
//! entry that refers to it.

use super::disk::{Crash, Disk};
use super::{Report, seeds};
use crate::{Peer, Raft, RaftConfig, SnapshotRules, background};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::sync::Arc;
use std::time::Duration;
use tribune_state::{Command, Store, WatchSet};
use tribune_types::{DirEntry, KvOp, KvRequest};
use uuid::Uuid;

const START_TIMEOUT: Duration = Duration::from_secs(30);

fn config(disk: &Disk) -> RaftConfig {
    RaftConfig {
        data_dir: Some(disk.path().to_owned()),
        node_id: Uuid::from_u128(1).to_string(),
        address: "127.0.0.1:8300".into(),
        multiplier: 1,
        snapshots: SnapshotRules { trailing_logs: 0, ..SnapshotRules::default() },
        ..RaftConfig::default()
    }
}

async fn start(disk: &Disk) -> Raft {
    let raft = Raft::start(RaftConfig { bootstrap: true, ..config(disk) }, Arc::new(Store::new())).await.unwrap();
    raft.leadership().wait_for(|leads| *leads).await.unwrap();
    raft
}

/// A single server that writes the keys `0`, `1` and so on.
struct Server {
    raft: Raft,
    disk: Disk,
    /// Number of keys after the last acknowledged operation.
    keys: usize,
    rng: StdRng,
    report: Report,
}

impl Server {
    async fn write(&mut self) {
        let dir_ent = DirEntry { key: self.keys.to_string(), value: "value".into(), ..DirEntry::default() };
        self.raft.propose(Command::Kvs(KvRequest { op: KvOp::Set, dir_ent, ..KvRequest::default() })).await.unwrap();
        self.check("write", self.keys + 1).await;
    }

    /// Waits until the purge that openraft runs in the background is on disk.
    async fn purged_beyond(&mut self, first: u64) {
        while self.raft.first_log_index() <= first {
            tokio::task::yield_now().await;
        }
        self.raft.0.log.clone().synced().await.unwrap();
    }

    /// Crashes during and after an operation that leaves `keys` keys.
    async fn check(&mut self, operation: &str, keys: usize) {
        let before = std::mem::replace(&mut self.keys, keys);
        let during = self.disk.take_images().into_iter().map(|image| (image, Crash::Reorder, before));
        let after = self.disk.image();
        for (image, crash, before) in
            during.chain([(after.clone(), Crash::Reorder, keys), (after, Crash::LoseAll, keys)])
        {
            let disk = image.crash(crash, &mut self.rng);
            let store = Arc::new(Store::new());
            // With a corrupt archive, the start would wait for another server to send it.
            let started = tokio::time::timeout(START_TIMEOUT, Raft::start(config(&disk), store.clone())).await;
            let failure = match started.unwrap_or_else(|_| panic!("the start hangs after a crash in {operation}")) {
                Ok(raft) => {
                    let state = store.snapshot();
                    raft.shutdown().await;
                    let has = |key: &usize| state.kv_get(&mut WatchSet::none(), &key.to_string()).1.is_some();
                    let found = (0..).take_while(has).count();
                    (found != before && found != keys).then(|| format!("found {found} keys instead of {keys}"))
                }
                Err(error) => Some(error.to_string()),
            };
            self.report.add(&image, &format!("{crash:?} in {operation} at {}", image.site), failure);
        }
    }

    /// Checks whether `peers.json` is there after a power loss.
    fn check_peers_file(&mut self, expected: bool) {
        let image = self.disk.image();
        let exists = image.crash(Crash::LoseAll, &mut self.rng).path().join("raft/peers.json").exists();
        self.report.add(&image, "peers.json", (exists != expected).then(|| format!("exists: {exists}")));
    }
}

#[tokio::test]
async fn snapshots_restores_and_peers_json_survive() {
    for seed in seeds() {
        let disk = Disk::new();
        let raft = start(&disk).await;
        let mut server = Server { raft, disk, keys: 0, rng: StdRng::seed_from_u64(seed), report: Report::default() };
        server.write().await;
        let archive = server.raft.save_snapshot().await.unwrap();
        server.check("first snapshot", 1).await;

        server.write().await;
        let first = server.raft.first_log_index();
        assert!(background::snapshot_and_purge(&server.raft.0).await);
        server.purged_beyond(first).await;
        server.check("snapshot and purge", 2).await;

        // On a full disk the new snapshot is the only copy.
        server.write().await;
        let first = server.raft.first_log_index();
        assert!(background::reclaim_disk_space(&server.raft.0).await);
        server.purged_beyond(first).await;
        server.check("snapshot on a full disk", 3).await;

        server.raft.restore_snapshot(tribune_env::read_file(archive.file).unwrap()).await.unwrap();
        server.check("restore", 1).await;
        server.write().await;

        let peers = [Peer { id: server.raft.id(), address: config(&server.disk).address, voter: true }];
        server.raft.write_peers_file(server.raft.peers_file(&peers).unwrap()).await.unwrap();
        server.check_peers_file(true);
        let cluster = server.raft.0.log.identity().cluster.expect("a cluster ID");
        server.raft.shutdown().await;
        server.raft = start(&server.disk).await;
        assert_eq!(server.raft.0.log.identity().cluster, Some(cluster));
        server.check_peers_file(false);
        server.check("recovery with peers.json", 2).await;
        server.raft.shutdown().await;
        server.report.assert_clean(seed);
    }
}
