//! A running gossip pool: sockets and timers around SWIM and Serf, and the [`Pool`] handle used by
//! agents and servers.

mod address;
mod config;
mod disk;
mod driver;
mod gateway_transport;
mod join;
mod keys;
mod query;
mod snapshot;
mod sockets;
mod start;
mod stats;
mod stream;
#[cfg(test)]
mod tests;

pub use address::JoinAddress;
pub use config::PoolConfig;
pub use gateway_transport::{AnyStream, Duplex, GatewayTransport, TrafficKind};
pub use query::{KeyReply, QueryResponses};

use super::keyring::Keyring;
use super::serf::{Event, Layer, Member, MemberStatus, QueryRequest, Tags};
use arc_swap::ArcSwap;
use bytes::Bytes;
use disk::Job;
use driver::Driver;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use snapshot::Record;
use stats::Stats;
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use stream::Streams;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tribune_types::coordinate::Coordinate;
use tribune_types::error::{Error, Result, os_message};

/// Capacity of a query's reply channel, per member.
const REPLIES_PER_MEMBER: usize = 4;
/// Minimum capacity of a query's reply channel.
const MIN_REPLIES: usize = 64;

/// Lifecycle state of the local node in a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolState {
    /// An active member.
    Alive,
    /// A graceful leave is in progress.
    Leaving,
    /// The node has left, but its sockets are still open.
    Left,
    /// The pool has stopped.
    Shutdown,
}

/// A running pool; clones are handles to the same one.
#[derive(Clone)]
pub struct Pool {
    shared: Arc<Shared>,
}

/// State shared between the handles and the driver task.
struct Shared {
    config: PoolConfig,
    address: SocketAddr,
    bound: SocketAddr,
    keyring: Option<Arc<Keyring>>,
    streams: Streams,
    members: ArcSwap<Vec<Arc<Member>>>,
    changes: watch::Sender<u64>,
    state: watch::Sender<PoolState>,
    listeners: Mutex<Vec<mpsc::Sender<Event>>>,
    coordinates: RwLock<HashMap<String, Coordinate>>,
    stats: Stats,
    /// Serializes keyring changes.
    key_operations: tokio::sync::RwLock<()>,
    /// A call of [`Pool::join`] has tried all its addresses.
    tried_joining: AtomicBool,
    tasks: Mutex<Tasks>,
}

#[derive(Default)]
struct Tasks {
    running: Vec<JoinHandle<()>>,
}

impl Shared {
    /// Publishes the member list.
    fn publish(&self, members: Vec<Arc<Member>>) {
        if !self.config.disable_coordinates {
            let is_member = |name: &String| members.binary_search_by(|member| member.name.as_str().cmp(name)).is_ok();
            self.coordinates.write().retain(|name, _| is_member(name));
        }
        self.members.store(Arc::new(members));
        self.changes.send_modify(|count| *count += 1);
    }

    /// Stores the network coordinates of a member and of the local node.
    fn store_coordinates(&self, node: String, coordinate: Coordinate, local_coordinate: Coordinate) {
        let mut coordinates = self.coordinates.write();
        coordinates.insert(node, coordinate);
        coordinates.insert(self.config.name.clone(), local_coordinate);
    }
}

impl Pool {
    /// Opens the sockets, starts the pool's tasks and rejoins the members in the snapshot in the
    /// background.
    ///
    /// # Errors
    /// Returns an error if a socket or file cannot be opened, or a setting is invalid (such as
    /// oversized tags or a key of the wrong length).
    pub fn start(config: PoolConfig) -> BoxFuture<'static, Result<Pool>> {
        Box::pin(async move { start::start(config).await })
    }

    /// Returns all members that have not been reaped, sorted by name. This is a cheap `Arc` clone.
    pub fn members(&self) -> Arc<Vec<Arc<Member>>> {
        self.shared.members.load_full()
    }

    /// Returns the member called `name`.
    pub fn member(&self, name: &str) -> Option<Arc<Member>> {
        let members = self.shared.members.load();
        members.binary_search_by(|member| member.name.as_str().cmp(name)).ok().map(|index| Arc::clone(&members[index]))
    }

    /// Returns the local member.
    pub fn local(&self) -> Arc<Member> {
        self.member(&self.shared.config.name).expect("the local node is never reaped")
    }

    /// Returns the number of alive members.
    pub fn alive_count(&self) -> usize {
        self.shared.members.load().iter().filter(|member| member.is_alive()).count()
    }

    /// Returns a counter that increases whenever the member list changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.shared.changes.subscribe()
    }

    /// Subscribes to future events. If the subscriber falls behind, events are dropped and a
    /// warning is logged.
    pub fn subscribe(&self) -> mpsc::Receiver<Event> {
        let (listener, events) = mpsc::channel(self.shared.config.event_channel_size.max(1));
        if self.state() != PoolState::Shutdown {
            self.shared.listeners.lock().push(listener);
        }
        events
    }

    /// Returns the advertised address of the local node.
    pub fn address(&self) -> SocketAddr {
        self.shared.address
    }

    /// Joins the nodes at `host`, `host:port` or `name/host:port` and returns how many were joined.
    /// User events from before the join are not delivered.
    ///
    /// # Errors
    /// Returns an error with one line per address if none could be joined (`spec/gossip.md` 3.11).
    pub fn join<'a>(&'a self, addresses: &'a [String]) -> BoxFuture<'a, Result<usize>> {
        Box::pin(async move {
            if self.state() != PoolState::Alive {
                return Err(Error::new("Serf can't Join after Leave or Shutdown"));
            }
            self.with_driver(|driver| driver.serf.ignore_old_events(true)).await?;
            let (mut joined, mut errors) = (0, Vec::new());
            for target in addresses {
                let (succeeded, failed) =
                    join::join_one(&self.shared.streams, target, self.shared.address.port()).await;
                joined += succeeded;
                errors.extend(failed);
            }
            self.with_driver(move |driver| {
                driver.serf.ignore_old_events(false);
                if joined > 0 {
                    let now = driver.now();
                    driver.serf.announce_join(now);
                }
            })
            .await?;
            self.shared.tried_joining.store(true, Ordering::Release);
            if joined == 0 && !errors.is_empty() { Err(Error::new(join::format_errors(&errors))) } else { Ok(joined) }
        })
    }

    /// Returns whether a call of [`Pool::join`] has tried all its addresses, successfully or not.
    pub fn has_tried_joining(&self) -> bool {
        self.shared.tried_joining.load(Ordering::Acquire)
    }

    /// Serves a connection that arrived through a gateway until it closes. The caller must have
    /// authenticated the peer.
    pub fn serve(&self, stream: AnyStream, from: SocketAddr, traffic: TrafficKind) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let streams = &self.shared.streams;
            match traffic {
                TrafficKind::Stream => streams.serve_stream(stream, from, true).await,
                TrafficKind::Packets => {
                    if let Err(error) = gateway_transport::receive_packets(&streams.driver_handle, stream, from).await {
                        let message = format_args!("packets from={from} ended: {}", os_message(&error));
                        self.shared.config.log.debug(Layer::Memberlist, message);
                    }
                }
            }
        })
    }

    /// Leaves the pool gracefully and waits for the announcement to propagate. The sockets stay
    /// open until [`Pool::shutdown`].
    ///
    /// # Errors
    /// Returns an error if the pool is already leaving or is shut down.
    pub fn leave(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            match self.state() {
                PoolState::Alive => {}
                PoolState::Left => return Ok(()),
                PoolState::Leaving => return Err(Error::new("Leave already in progress")),
                PoolState::Shutdown => return Err(Error::new("Leave called after Shutdown")),
            }
            let (config, log) = (&self.shared.config, self.shared.config.log);
            let sent = self.with_driver(Driver::begin_leave).await?;
            let has_peers = sent.is_some();
            if let Some(sent) = sent
                && timeout(config.broadcast_timeout, sent).await.is_err()
            {
                log.warn(Layer::Serf, format_args!("timeout while waiting for graceful leave"));
            }
            let left = self.with_driver(Driver::leave).await?;
            if timeout(config.broadcast_timeout, left).await.is_err() {
                log.warn(Layer::Serf, format_args!("timeout waiting for leave broadcast"));
            }
            if has_peers {
                sleep(config.leave_propagate_delay).await;
            }
            self.shared.state.send_if_modified(|state| {
                let leaving = *state == PoolState::Leaving;
                if leaving {
                    *state = PoolState::Left;
                }
                leaving
            });
            Ok(())
        })
    }

    /// Closes the sockets without notifying other members, and waits until the snapshot is written.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let before = self.shared.state.send_replace(PoolState::Shutdown);
            if matches!(before, PoolState::Alive | PoolState::Leaving) {
                self.shared.config.log.warn(Layer::Serf, format_args!("Shutdown without a Leave"));
            }
            let tasks = std::mem::take(&mut self.shared.tasks.lock().running);
            for task in tasks {
                // The listener task is aborted, so a join error is expected.
                let _ = task.await;
            }
        })
    }

    /// Marks a failed member as left. With `prune`, also removes it from the member list.
    ///
    /// # Errors
    /// Returns an error if the broadcast times out.
    pub fn force_leave<'a>(&'a self, name: &'a str, prune: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let name = name.to_owned();
            let sent = self.with_driver(move |driver| driver.force_leave(name, prune)).await?;
            self.wait_for_broadcast(sent, "timed out broadcasting node removal").await
        })
    }

    /// Replaces the local node's tags and broadcasts them.
    ///
    /// # Errors
    /// Returns an error if the encoded tags exceed 512 bytes or the broadcast times out.
    pub fn set_tags(&self, tags: Tags) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let sent = self.with_driver(move |driver| driver.set_tags(tags)).await??;
            self.wait_for_broadcast(sent, "timeout waiting for update broadcast").await
        })
    }

    /// Announces the ID of this server's Raft cluster. From then on, members of other clusters in
    /// its datacenter are rejected.
    ///
    /// # Errors
    /// Returns an error if the pool is shut down.
    pub fn set_cluster_id(&self, id: String) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.with_driver(move |driver| {
            driver.serf.set_cluster_id(&id);
            driver.flush();
        }))
    }

    /// Broadcasts a user event to all members.
    ///
    /// # Errors
    /// Returns an error if the event is too large (`spec/gossip.md` 4.4).
    pub fn user_event<'a>(&'a self, name: &'a str, payload: Bytes, coalesce: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let name = name.to_owned();
            self.with_driver(move |driver| driver.serf.user_event(&name, payload, coalesce)).await?.map_err(Error::from)
        })
    }

    /// Sends a query to all members that match its filters.
    ///
    /// # Errors
    /// Returns an error if the query is too large.
    pub fn query(&self, request: QueryRequest) -> BoxFuture<'_, Result<QueryResponses>> {
        Box::pin(async move { self.with_driver(move |driver| driver.query(request)).await? })
    }

    /// Waits until a broadcast has been sent. Returns `error` on timeout.
    async fn wait_for_broadcast(&self, sent: Option<oneshot::Receiver<()>>, error: &str) -> Result<()> {
        let Some(sent) = sent else { return Ok(()) };
        match timeout(self.shared.config.broadcast_timeout, sent).await {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::new(error)),
        }
    }

    /// Runs `job` on the driver task.
    async fn with_driver<T: Send + 'static>(&self, job: impl FnOnce(&mut Driver) -> T + Send + 'static) -> Result<T> {
        self.shared.streams.driver_handle.run(job).await
    }

    /// Returns the local keyring, primary key first. Empty if encryption is disabled.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.shared.keyring.as_ref().map(|keyring| keyring.keys()).unwrap_or_default()
    }

    /// Returns the local node's network coordinate.
    pub fn coordinate(&self) -> Coordinate {
        self.coordinate_of(&self.shared.config.name).unwrap_or_default()
    }

    /// Returns a member's last known coordinate. The local node is at the origin until its first
    /// measurement.
    pub fn coordinate_of(&self, node: &str) -> Option<Coordinate> {
        let config = &self.shared.config;
        let at_origin = || (node == config.name && !config.disable_coordinates).then(Coordinate::default);
        self.shared.coordinates.read().get(node).cloned().or_else(at_origin)
    }

    /// Returns whether gossip is encrypted.
    pub fn encrypted(&self) -> bool {
        self.shared.keyring.is_some()
    }

    /// Returns the local node's lifecycle state.
    pub fn state(&self) -> PoolState {
        *self.shared.state.borrow()
    }

    /// Watches the lifecycle state. A pool shuts itself down if it loses a name conflict.
    pub fn watch_state(&self) -> watch::Receiver<PoolState> {
        self.shared.state.subscribe()
    }

    /// Returns the statistics shown by `info` (`spec/http-api.md` 3.2).
    pub fn stats(&self) -> BTreeMap<String, String> {
        let members = self.members();
        let count = |status| members.iter().filter(|member| member.status == status).count().to_string();
        let mut stats = self.shared.stats.rows();
        stats.insert("members".into(), members.len().to_string());
        stats.insert("failed".into(), count(MemberStatus::Failed));
        stats.insert("left".into(), count(MemberStatus::Left));
        stats.insert("encrypted".into(), self.encrypted().to_string());
        if self.shared.config.disable_coordinates {
            stats.remove("coordinate_resets");
        }
        stats
    }
}

/// Operations that [`Pool`] handles run on the driver task.
impl Driver {
    fn begin_leave(&mut self) -> Option<oneshot::Receiver<()>> {
        self.shared.state.send_replace(PoolState::Leaving);
        self.queue_disk_job(Job::Record(Record::Leave));
        let now = self.now();
        let ticket = self.serf.begin_leave(now)?;
        Some(self.wait_for(ticket))
    }

    fn leave(&mut self) -> oneshot::Receiver<()> {
        let (done, waiting) = oneshot::channel();
        let now = self.now();
        self.swim.leave(now, &mut self.serf);
        self.leave_waiter = Some(done);
        waiting
    }

    fn force_leave(&mut self, name: String, prune: bool) -> Option<oneshot::Receiver<()>> {
        let now = self.now();
        let ticket = self.serf.force_leave(now, name, prune)?;
        Some(self.wait_for(ticket))
    }

    fn set_tags(&mut self, tags: Tags) -> Result<Option<oneshot::Receiver<()>>> {
        self.serf.set_tags(tags)?;
        let now = self.now();
        let broadcast = self.swim.update_meta(now, &mut self.serf);
        if !self.serf.has_peers() {
            return Ok(None);
        }
        let (done, waiting) = oneshot::channel();
        self.tag_update_waiters.push((broadcast, done));
        Ok(Some(waiting))
    }

    fn query(&mut self, request: QueryRequest) -> Result<QueryResponses> {
        let now = self.now();
        let (key, query_timeout) = self.serf.query(now, request)?;
        let capacity = MIN_REPLIES.max(REPLIES_PER_MEMBER * self.swim.member_count());
        let (sender, replies) = mpsc::channel(capacity);
        self.replies.insert(key, sender);
        Ok(QueryResponses { replies, deadline: self.start + now + query_timeout, members: self.swim.live_count() })
    }
}
