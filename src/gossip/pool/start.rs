//! Pool startup: opens the sockets and snapshot, spawns the tasks and rejoins known members.

use super::disk::DiskWorker;
use super::driver::{Driver, DriverHandle, MAX_COMMANDS};
use super::gateway_transport::PacketConnections;
use super::join::join_one;
use super::snapshot::{Snapshot, State};
use super::stats::Stats;
use super::stream::Streams;
use super::{Pool, PoolConfig, PoolState, Shared, Tasks, address, sockets};
use crate::keyring::Keyring;
use crate::serf::{self, Layer, Logger, Serf, user_events};
use crate::swim::{self, Swim};
use arc_swap::ArcSwap;
use rand::RngExt;
use rand::seq::SliceRandom;
use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tribune_env::spawn_blocking;
use tribune_types::error::{Error, Result};

/// Interval between rejoin rounds, in probe intervals.
const REJOIN_PROBES: u32 = 30;

/// How many recorded members are tried by a node that has already joined a pool.
const REJOIN_ATTEMPTS_WHEN_JOINED: usize = 3;

/// Capacity of the disk task's queue.
const MAX_JOBS: usize = 16384;

pub(super) async fn start(config: PoolConfig) -> Result<Pool> {
    if config.event_size_limit > user_events::MAX_SIZE {
        let limit = user_events::MAX_SIZE;
        return Err(Error::new(format!("user event size limit exceeds limit of {limit} bytes")));
    }
    let keyring = match config.keys.as_slice() {
        [] => None,
        keys => Some(Arc::new(Keyring::new(keys).map_err(|error| Error::new(error.to_string()))?)),
    };
    let snapshot = open_snapshot(&config).await?;
    let saved_state = snapshot.as_ref().map(|snapshot| snapshot.state().clone()).unwrap_or_default();

    let (listener, socket, bound) = sockets::open(config.bind)?;
    let address = sockets::advertise_address(config.advertise, bound)?;
    let start = Instant::now();
    let settings = serf_settings(&config, address);
    let mut serf = Serf::new(settings, saved_state.clocks, Duration::ZERO, tribune_env::rng().random())?;
    let swim_config = swim_config(&config, address, keyring.clone());
    let swim = Swim::new(swim_config, Duration::ZERO, tribune_env::rng().random(), &mut serf);

    let (commands_in, commands) = mpsc::channel(MAX_COMMANDS);
    let (jobs_in, jobs) = mpsc::channel(MAX_JOBS);
    let driver_handle = DriverHandle(commands_in);
    let log = config.log;
    let (stream_timeout, layers) = (config.timing.stream_timeout, swim.layers().clone());
    let gateway_transport = config.gateway_transport.clone();
    let packet_connections = gateway_transport.clone().map(|transport| PacketConnections::new(transport, log));
    let streams = Streams {
        driver_handle: driver_handle.clone(),
        layers,
        stream_timeout,
        bound,
        log,
        gateway_transport,
        budget: Arc::default(),
    };
    let keyring_file = config.keyring_file.clone();
    let shared = Arc::new(Shared {
        address,
        bound,
        keyring: keyring.clone(),
        streams: streams.clone(),
        members: ArcSwap::default(),
        changes: watch::Sender::new(0),
        state: watch::Sender::new(PoolState::Alive),
        listeners: parking_lot::Mutex::default(),
        coordinates: parking_lot::RwLock::default(),
        stats: Stats::default(),
        key_operations: tokio::sync::RwLock::default(),
        tried_joining: false.into(),
        tasks: parking_lot::Mutex::default(),
        config,
    });
    let accepting = tokio::spawn(streams.clone().serve(listener));
    let mut driver = Driver {
        swim,
        serf,
        start,
        socket,
        streams: streams.clone(),
        shared: Arc::clone(&shared),
        jobs: jobs_in,
        replies: HashMap::new(),
        tickets: HashMap::new(),
        tag_update_waiters: Vec::new(),
        leave_waiter: None,
        unsent: VecDeque::new(),
        packet_connections,
        recorded_clock: saved_state.clocks.member,
        subscriber_lagging: false,
        listener: accepting.abort_handle(),
    };
    // Record the local node's join in the snapshot. There are no subscribers yet.
    driver.flush();
    let disk = DiskWorker { jobs, snapshot, keyring, keyring_file, driver_handle, log };
    *shared.tasks.lock() =
        Tasks { running: vec![tokio::spawn(driver.run(commands)), tokio::spawn(disk.run()), accepting] };
    rejoin(&shared, &saved_state);
    Ok(Pool { shared })
}

async fn open_snapshot(config: &PoolConfig) -> Result<Option<Snapshot>> {
    let Some(path) = config.snapshot_path.clone() else { return Ok(None) };
    let (rejoin, log) = (config.rejoin_after_leave, config.log);
    let opened = spawn_blocking(move || Snapshot::open(&path, rejoin, log)).await.map_err(|error| error.to_string());
    let failed = |message: String| Error::new(format!("Failed to setup snapshot: failed to open snapshot: {message}"));
    match opened {
        Ok(Ok(snapshot)) => Ok(Some(snapshot)),
        Ok(Err(error)) => Err(failed(error.to_string())),
        Err(message) => Err(failed(message)),
    }
}

fn serf_settings(config: &PoolConfig, address: SocketAddr) -> serf::Settings {
    serf::Settings {
        tags: config.tags.clone(),
        gossip_interval: config.timing.gossip_interval,
        retransmit_mult: config.timing.retransmit_mult,
        reconnect_timeout: config.reconnect_timeout,
        tombstone_timeout: config.tombstone_timeout,
        min_queue_depth: config.min_queue_depth,
        broadcast_timeout: config.broadcast_timeout,
        leave_propagate_delay: config.leave_propagate_delay,
        event_size_limit: config.event_size_limit,
        resolve_conflicts: config.resolve_conflicts,
        merge_check: config.merge_check.clone(),
        disable_coordinates: config.disable_coordinates,
        log: config.log,
        network: config.network,
        ..serf::Settings::new(config.name.clone(), address)
    }
}

fn swim_config(config: &PoolConfig, address: SocketAddr, keyring: Option<Arc<Keyring>>) -> swim::Config {
    let defaults = swim::Config::new(config.name.clone(), address, config.timing.clone());
    let mut versions = defaults.versions;
    versions[5] = config.delegate_version;
    swim::Config {
        versions,
        compression: config.compression,
        verify_incoming: config.verify_incoming,
        verify_outgoing: config.verify_outgoing,
        keyring,
        allowed: config.allowed_cidrs.clone(),
        ..defaults
    }
}

/// Tries to join the members in the snapshot in random order until one responds. Repeats while the
/// local node is alone, because they may all be down at the same time.
fn rejoin(shared: &Arc<Shared>, saved_state: &State) {
    let local_name = shared.config.name.as_str();
    let mut targets: Vec<String> = saved_state
        .alive
        .iter()
        .filter(|(name, _)| name.as_str() != local_name)
        .filter_map(|(name, at)| Some(address::display(Some(name), at.parse().ok()?)))
        .collect();
    if targets.is_empty() {
        return;
    }
    targets.shuffle(&mut tribune_env::rng());
    let (shared, mut state) = (Arc::clone(shared), shared.state.subscribe());
    let names: Vec<String> = saved_state.alive.keys().cloned().collect();
    let interval = shared.config.timing.probe_interval * REJOIN_PROBES;
    let search = async move {
        let (streams, port) = (&shared.streams, shared.address.port());
        let is_alone = || shared.members.load().iter().filter(|member| member.is_alive()).count() < 2;
        if !shared.config.rejoin_delay.is_zero() {
            let mut changes = shared.changes.subscribe();
            if timeout(shared.config.rejoin_delay, changes.wait_for(|_| !is_alone())).await.is_ok() {
                // This only fails when the pool is shutting down.
                let _ = streams.driver_handle.run(move |driver| driver.prune_snapshot(names)).await;
            }
        }
        // The first round runs even if this node has already joined a pool. It heals a split pool,
        // and reports a conflict if the members in the snapshot now belong to another cluster.
        let mut first = true;
        while first || is_alone() {
            for (attempt, target) in targets.iter().enumerate() {
                if attempt >= REJOIN_ATTEMPTS_WHEN_JOINED && !is_alone() {
                    return;
                }
                let log_attempt = if first { Logger::info } else { Logger::debug };
                log_attempt(
                    streams.log,
                    Layer::Serf,
                    format_args!("Attempting re-join to previously known node: {target}"),
                );
                if join_one(streams, target, port).await.0 > 0 {
                    streams.log.info(Layer::Serf, format_args!("Re-joined to previously known node: {target}"));
                    return;
                }
            }
            if std::mem::take(&mut first) && is_alone() {
                let message =
                    format_args!("Failed to re-join any previously known node, trying again every {interval:?}");
                streams.log.warn(Layer::Serf, message);
            }
            sleep(interval).await;
        }
    };
    tokio::spawn(async move {
        tokio::select! {
            () = search => {}
            // Stop rejoining once the pool is leaving.
            _ = state.wait_for(|state| *state != PoolState::Alive) => {}
        }
    });
}
