//! The software on one simulated machine: a server, its gossip pool, clients and an observer.

use crate::history::History;
use crate::{platform, workload};
use rand::seq::SliceRandom;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Cursor;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tribune_gossip::{Pool, PoolConfig};
use tribune_messages::requests::{KeyRequest, RaftRemovePeerRequest, ReadRequest, TransferLeaderRequest};
use tribune_raft::{MemoryDisk, Peer, SnapshotRules, archive};
use tribune_rpc::method::{KvsList, OperatorRaftRemovePeer, OperatorRaftTransferLeader};
use tribune_rpc::{PortLimits, SnapshotOp, SnapshotRequest};
use tribune_server::{Gossip, Server, ServerConfig};
use tribune_state::{Store, WatchSet};
use tribune_types::{GoDuration, Index, Result};

const DATACENTER: &str = "dc1";
const RPC_PORT: u16 = 8300;
const GOSSIP_PORT: u16 = 8301;
const OBSERVE_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which the operator interrupts a command; turmoil has no TCP keepalive.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY_JOIN_INTERVAL: Duration = Duration::from_secs(2);

/// The setting that decides what a server does when it has no Raft state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// Neither setting: it waits until a leader adds it.
    Never,
    /// `bootstrap = true`, which `bootstrap_expect = 1` also means.
    Alone,
    /// `bootstrap = true` and no `retry_join`: the other servers join this one.
    AloneWithoutJoin,
    /// `bootstrap_expect` with this number.
    Expect(u32),
}

/// An operator's command, sent to the server on one machine.
#[derive(Clone, Debug)]
pub enum Command {
    Leave,
    ForceLeave {
        machine: usize,
        prune: bool,
    },
    RemovePeer {
        id: String,
    },
    TransferLeader,
    /// Writes a key, and sets [`Shared::probe_succeeded`] if that is acknowledged.
    Probe,
    SaveSnapshot,
    RestoreSnapshot,
    /// Reads all registers consistently into [`Shared::final_values`].
    ReadAll,
}

/// The latest status that a machine's observer recorded.
#[derive(Clone, Debug)]
pub struct Status {
    pub has_lease: bool,
    pub applied: Index,
    /// Index and servers of the latest Raft configuration.
    pub configuration: (Index, Vec<Peer>),
}

/// State that all machines and the scenario share.
#[derive(Default)]
pub struct Shared {
    pub history: RefCell<History>,
    /// The machines that `retry_join` names.
    pub join: RefCell<Vec<usize>>,
    pub clients_stopped: Cell<bool>,
    pub probe_succeeded: Cell<bool>,
    pub saved_snapshot: RefCell<Option<Vec<u8>>>,
    pub final_values: RefCell<Option<BTreeMap<u32, u64>>>,
}

/// One machine. Its disk and node ID outlive the server process.
pub struct Machine {
    pub number: usize,
    pub bootstrap: Bootstrap,
    pub snapshots: SnapshotRules,
    pub node_id: RefCell<String>,
    pub disk: RefCell<MemoryDisk>,
    /// `None` until the current process has been observed.
    pub status: RefCell<Option<Status>>,
    /// `None` until the current process accepts commands.
    pub commands: RefCell<Option<mpsc::UnboundedSender<Command>>>,
    pub shared: Rc<Shared>,
}

/// Returns the address of a machine, which exists only inside the simulation.
pub fn address(machine: usize) -> IpAddr {
    IpAddr::from([192, 0, 2, 1 + machine as u8])
}

fn name(machine: usize) -> String {
    format!("s{machine}")
}

impl Machine {
    /// Runs the process until it has left the cluster.
    pub async fn run(self: Rc<Self>) -> turmoil::Result {
        let _process = platform::start_process(self.number);
        let port = tribune_rpc::listen(SocketAddr::new(address(self.number), RPC_PORT), PortLimits::default()).await?;
        let pool = Pool::start(self.pool_config()).await?;
        let gossip = Gossip::from_pools(DATACENTER, pool.clone(), None);
        let server = Server::start(self.server_config(), gossip, Some(port)).await?;
        let history = &self.shared.history;
        let clients = async {
            tokio::select! {
                () = workload::use_registers(&server, history) => {}
                () = workload::use_lock(&server, history) => {}
                () = self.clients_stopped() => {}
            }
        };
        tokio::select! {
            _ = async { tokio::join!(clients, self.retry_join(&server, &pool), self.observe(&server)) } => {}
            () = self.serve_commands(&server, &pool) => {}
            reason = server.raft().failure() => panic!("s{} stopped: {reason}", self.number),
        }
        server.shutdown().await;
        pool.shutdown().await;
        Ok(())
    }

    fn pool_config(&self) -> PoolConfig {
        let bootstrap = match self.bootstrap {
            Bootstrap::Never => None,
            Bootstrap::Alone | Bootstrap::AloneWithoutJoin => Some(("bootstrap", "1".to_owned())),
            Bootstrap::Expect(servers) => Some(("expect", servers.to_string())),
        };
        let tags = [
            ("role", "consul".to_owned()),
            ("dc", DATACENTER.to_owned()),
            ("id", self.node_id.borrow().clone()),
            ("vsn", "2".to_owned()),
            ("build", "1.21.4:00000000".to_owned()),
            ("port", RPC_PORT.to_string()),
        ];
        PoolConfig {
            tags: tags.into_iter().chain(bootstrap).map(|(name, value)| (name.to_owned(), value)).collect(),
            ..PoolConfig::new(name(self.number), SocketAddr::new(address(self.number), GOSSIP_PORT))
        }
    }

    /// Returns production settings, except for intervals that would only add idle time.
    fn server_config(&self) -> ServerConfig {
        let rpc_address = SocketAddr::new(address(self.number), RPC_PORT);
        let mut config = ServerConfig::new(DATACENTER, name(self.number), self.node_id.borrow().clone(), rpc_address);
        match self.bootstrap {
            Bootstrap::Never => {}
            Bootstrap::Alone | Bootstrap::AloneWithoutJoin => config.bootstrap = true,
            Bootstrap::Expect(servers) => config.bootstrap_expect = servers,
        }
        config.has_join_addresses = self.has_join_addresses();
        config.memory = self.disk.borrow().clone();
        config.snapshots = self.snapshots;
        config.raft_multiplier = 1;
        config.session_ttl_min = workload::SESSION_TTL;
        config.leave_drain_time = Duration::from_secs(1);
        config.server_health_interval = Duration::from_secs(1);
        config.autopilot_interval = Duration::from_secs(2);
        config.autopilot.server_stabilization_time = GoDuration::secs(2);
        config
    }

    async fn clients_stopped(&self) {
        while !self.shared.clients_stopped.get() {
            sleep(OBSERVE_INTERVAL).await;
        }
    }

    /// Joins the configured machines until gossip has heard of each. This stands in for the
    /// agent's `retry_join` and its gossip snapshot.
    async fn retry_join(&self, server: &Server, pool: &Pool) {
        if !self.has_join_addresses() && !server.raft().has_state().await {
            return;
        }
        let mut machines = self.shared.join.borrow().clone();
        while !machines.is_empty() {
            machines.shuffle(&mut tribune_env::rng());
            let gossip_address = |machine: &usize| SocketAddr::new(address(*machine), GOSSIP_PORT).to_string();
            let _ = pool.join(&machines.iter().map(gossip_address).collect::<Vec<_>>()).await;
            sleep(RETRY_JOIN_INTERVAL).await;
            machines = self.shared.join.borrow().clone();
            machines.retain(|machine| pool.member(&name(*machine)).is_none());
        }
    }

    fn has_join_addresses(&self) -> bool {
        self.bootstrap != Bootstrap::AloneWithoutJoin
    }

    /// Publishes the server's [`Status`] and checks the invariants that need no client.
    async fn observe(&self, server: &Server) {
        let raft = server.raft();
        let mut last_applied = 0;
        loop {
            let applied = raft.applied_index();
            assert!(applied >= last_applied, "the applied index of s{} went back to {applied}", self.number);
            if raft.is_leader() {
                self.shared.history.borrow_mut().observe_leader(raft.term(), &raft.id());
            }
            // Hashing is slow in a debug build, and all servers must pick the same indexes.
            if applied > last_applied && (applied.is_multiple_of(8) || self.shared.clients_stopped.get()) {
                let state = server.store().snapshot();
                let position = (applied, state.last_index());
                self.shared.history.borrow_mut().observe_state(self.number, position, state.hash());
            }
            last_applied = applied;
            self.status.replace(Some(Status {
                has_lease: raft.has_lease(),
                applied,
                configuration: raft.configuration(),
            }));
            sleep(OBSERVE_INTERVAL).await;
        }
    }

    /// Executes commands one at a time, and returns after [`Command::Leave`].
    async fn serve_commands(&self, server: &Server, pool: &Pool) {
        let (sender, mut commands) = mpsc::unbounded_channel();
        self.commands.replace(Some(sender));
        while let Some(command) = commands.recv().await {
            let result = timeout(COMMAND_TIMEOUT, self.execute(&command, server, pool)).await;
            tracing::info!(target: "simulation", ?command, ?result, "command finished");
            if matches!(command, Command::Leave) {
                return;
            }
        }
    }

    async fn execute(&self, command: &Command, server: &Server, pool: &Pool) -> Result<()> {
        match command {
            Command::Leave => server.leave().await,
            Command::ForceLeave { machine, prune } => pool.force_leave(&name(*machine), *prune).await,
            Command::RemovePeer { id } => {
                let request = RaftRemovePeerRequest { id: id.clone(), ..RaftRemovePeerRequest::default() };
                server.call::<OperatorRaftRemovePeer>(request).await
            }
            Command::TransferLeader => {
                server.call::<OperatorRaftTransferLeader>(TransferLeaderRequest::default()).await
            }
            Command::Probe => {
                self.shared.probe_succeeded.set(workload::probe(server).await || self.shared.probe_succeeded.get());
                Ok(())
            }
            Command::SaveSnapshot => self.save_snapshot(server).await,
            Command::RestoreSnapshot => self.restore_snapshot(server).await,
            Command::ReadAll => {
                let mut request = KeyRequest { key: workload::REGISTERS.into(), ..KeyRequest::default() };
                request.options_mut().require_consistent = true;
                let entries = server.call::<KvsList>(request).await?.entries.unwrap_or_default();
                self.shared
                    .final_values
                    .replace(Some(entries.iter().map(|entry| workload::parse_register(entry)).collect()));
                Ok(())
            }
        }
    }

    async fn save_snapshot(&self, server: &Server) -> Result<()> {
        let request = SnapshotRequest { datacenter: DATACENTER.into(), ..SnapshotRequest::default() };
        let reply = server.snapshot(request, Box::new(tokio::io::empty())).await?;
        let mut bytes = Vec::new();
        reply.archive.expect("a save returns an archive").read_to_end(&mut bytes).await?;
        // Like `snapshot save`, discard an archive that a crash has cut short.
        archive::verify(&bytes[..]).map_err(std::io::Error::from)?;
        self.shared.saved_snapshot.replace(Some(bytes));
        Ok(())
    }

    async fn restore_snapshot(&self, server: &Server) -> Result<()> {
        let Some(bytes) = self.shared.saved_snapshot.borrow().clone() else { return Ok(()) };
        let restore = self.shared.history.borrow_mut().call_restore(registers_in(&bytes));
        let request =
            SnapshotRequest { datacenter: DATACENTER.into(), op: SnapshotOp::Restore, ..SnapshotRequest::default() };
        server.snapshot(request, Box::new(Cursor::new(bytes))).await?;
        self.shared.history.borrow_mut().acknowledge_restore(restore);
        Ok(())
    }
}

/// Returns the values of the registers in a verified snapshot archive.
fn registers_in(bytes: &[u8]) -> BTreeMap<u32, u64> {
    let store = Store::new();
    store.restore(&mut archive::State::open(bytes).expect("a valid archive")).expect("a valid state");
    let (_, entries) = store.snapshot().kv_list(&mut WatchSet::none(), workload::REGISTERS);
    entries.iter().map(|entry| workload::parse_register(entry)).collect()
}
