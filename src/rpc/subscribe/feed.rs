//! Event feed for one subject. A single task watches the state, and all subscribers share its diffs
//! and encoded events.

use super::messages::{self as wire, Event, Op, Payload, ServiceHealthUpdate};
use crate::grpc_limits::status_message;
use crate::{HealthView, Service};
use bytes::{BufMut, Bytes, BytesMut};
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::broadcast;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tonic::Status;
use tribune_messages::requests::ServiceRequest;
use tribune_types::secret::hidden;
use tribune_types::{CheckServiceNode, Error, ErrorKind, GoDuration, Index, Node, NodeService};

/// Events that a subscriber may lag behind before it has to start again.
const BACKLOG: usize = 256;

/// Wait time of each blocking query.
const QUERY_WAIT: GoDuration = GoDuration::secs(600);

/// A blocking query returns unchanged before this time only if the state was replaced or the server
/// is stopping.
const MIN_UNCHANGED_WAIT: Duration = Duration::from_secs(300);

/// The query that a feed watches.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Hash)]
pub struct Subject {
    /// Mesh-capable endpoints instead of the instances themselves.
    pub connect: bool,
    /// Service name.
    pub service: String,
    /// The peer that the service is imported from; empty for the local cluster.
    pub peer: String,
    /// Datacenter; empty for the local one.
    pub datacenter: String,
    /// The subscriber's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
}

impl Subject {
    fn request(&self, last_index: Index) -> ServiceRequest {
        let mut request = ServiceRequest {
            datacenter: self.datacenter.clone(),
            service_name: self.service.clone(),
            peer_name: self.peer.clone(),
            connect: self.connect,
            ..ServiceRequest::default()
        };
        request.query.token.clone_from(&self.token);
        request.query.allow_stale = true;
        request.query.min_query_index = last_index;
        request.query.max_query_time = QUERY_WAIT;
        request
    }
}

/// Encoded events of one stream.
pub type Events = stream::BoxStream<'static, Result<Bytes, Status>>;

/// The feeds with subscribers.
pub struct Feeds {
    service: Arc<dyn Service>,
    open: Arc<Mutex<HashMap<Subject, Weak<Feed>>>>,
}

/// Node and instance id.
type Identity = (String, String);

/// The shared feed of one subject.
struct Feed {
    subject: Subject,
    state: Mutex<State>,
    watch_task: Mutex<Option<AbortHandle>>,
    open: Arc<Mutex<HashMap<Subject, Weak<Feed>>>>,
}

struct State {
    /// Index of the last event.
    last_event_index: Index,
    /// Latest index at which the rows are known to be current.
    index: Index,
    rows: BTreeMap<Identity, Row>,
    /// The encoded snapshot of this state, built on first use.
    snapshot: Option<Arc<[Bytes]>>,
    /// Broadcasts events; `None` once the feed has ended.
    live: Option<broadcast::Sender<Bytes>>,
}

struct Row {
    instance: CheckServiceNode,
    encoded: Bytes,
}

impl Feeds {
    /// Creates an empty set of feeds backed by `service`.
    pub fn new(service: Arc<dyn Service>) -> Feeds {
        Feeds { service, open: Arc::default() }
    }

    /// Returns the service that backs the feeds.
    pub fn service(&self) -> &Arc<dyn Service> {
        &self.service
    }

    /// Returns a subscriber's stream: a snapshot, unless `index` is that of the newest event,
    /// followed by changes.
    ///
    /// # Errors
    /// Returns an error if the subject cannot be read.
    pub async fn subscribe(&self, subject: Subject, index: Index) -> Result<Events, Status> {
        let existing = self.open.lock().get(&subject).and_then(Weak::upgrade);
        if let Some(events) = existing.and_then(|feed| Feed::events(&feed, index)) {
            return Ok(events);
        }
        let view = self.service.health(subject.request(0)).await.map_err(to_status)?;
        let feed = self.feed(subject, view);
        Feed::events(&feed, index).ok_or_else(restart_status)
    }

    /// Returns the feed of a subject, starting a new one from `view` if needed.
    fn feed(&self, subject: Subject, view: HealthView) -> Arc<Feed> {
        let mut open = self.open.lock();
        let running = |feed: &Arc<Feed>| feed.state.lock().live.is_some();
        if let Some(feed) = open.get(&subject).and_then(Weak::upgrade).filter(running) {
            return feed;
        }
        let last_index = view.index;
        let feed = Arc::new(Feed {
            subject: subject.clone(),
            state: Mutex::new(State::new(&view)),
            watch_task: Mutex::default(),
            open: self.open.clone(),
        });
        open.insert(subject, Arc::downgrade(&feed));
        let task =
            tokio::spawn(watch_state(self.service.clone(), Arc::downgrade(&feed), feed.subject.clone(), last_index));
        *feed.watch_task.lock() = Some(task.abort_handle());
        feed
    }

    /// Returns the number of open feeds.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.open.lock().len()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        if let Some(task) = self.watch_task.get_mut().take() {
            task.abort();
        }
        let mut open = self.open.lock();
        if open.get(&self.subject).is_some_and(|feed| feed.strong_count() == 0) {
            open.remove(&self.subject);
        }
    }
}

impl Feed {
    /// Returns the stream for a subscriber that is current up to `index`, or `None` if the feed has
    /// ended.
    fn events(feed: &Arc<Feed>, index: Index) -> Option<Events> {
        let mut state = feed.state.lock();
        let live = state.live.as_ref()?.subscribe();
        let mut first = Vec::new();
        if index == 0 || index < state.last_event_index || index > state.index {
            if index > 0 {
                first.push(encode_event(state.index, Payload::NewSnapshotToFollow(true)));
            }
            first.extend(state.snapshot().iter().cloned());
        }
        drop(state);
        // Each subscriber's stream keeps the feed alive.
        let following = stream::unfold(Some((feed.clone(), live)), |following| async move {
            let (feed, mut live) = following?;
            match live.recv().await {
                Ok(event) => Some((Ok(event), Some((feed, live)))),
                Err(_) => Some((Err(restart_status()), None)),
            }
        });
        Some(stream::iter(first.into_iter().map(Ok)).chain(following).boxed())
    }
}

impl State {
    fn new(view: &HealthView) -> State {
        State {
            last_event_index: view.index,
            index: view.index,
            rows: view.instances.nodes.iter().map(|row| (identity(row), Row::new(row))).collect(),
            snapshot: None,
            live: Some(broadcast::channel(BACKLOG).0),
        }
    }

    /// Returns one event per instance, followed by the end-of-snapshot event.
    fn snapshot(&mut self) -> Arc<[Bytes]> {
        let State { index, rows, snapshot, .. } = self;
        let cached = snapshot.get_or_insert_with(|| {
            let instances = rows.values().map(|row| register_event(*index, &row.encoded));
            instances.chain([encode_event((*index).max(1), Payload::EndOfSnapshot(true))]).collect()
        });
        cached.clone()
    }

    /// Returns whether `view` has the same rows as this state.
    fn matches_view(&self, view: &HealthView) -> bool {
        let nodes = &view.instances.nodes;
        let is_unchanged = |row: &CheckServiceNode| {
            self.rows.get(&identity(row)).is_some_and(|held| same_instance(&held.instance, row))
        };
        nodes.len() == self.rows.len() && nodes.iter().all(is_unchanged)
    }

    /// Applies a newer view and broadcasts the differences.
    fn advance(&mut self, view: &HealthView) {
        self.index = view.index;
        self.snapshot = None;
        let mut before = std::mem::take(&mut self.rows);
        let mut events = Vec::new();
        for instance in &view.instances.nodes {
            let identity = identity(instance);
            let row = match before.remove(&identity) {
                Some(row) if same_instance(&row.instance, instance) => row,
                _ => {
                    let row = Row::new(instance);
                    events.push(register_event(view.index, &row.encoded));
                    row
                }
            };
            self.rows.insert(identity, row);
        }
        events.extend(before.into_values().map(|row| deregister_event(view.index, &row.instance)));
        let event = match events.len() {
            0 => return,
            1 => events.remove(0),
            _ => batch(view.index, &events),
        };
        self.last_event_index = view.index;
        if let Some(live) = &self.live {
            // There may be no receivers at the moment.
            let _ = live.send(event);
        }
    }
}

impl Row {
    fn new(instance: &CheckServiceNode) -> Row {
        let encoded = wire::CheckServiceNode::from(instance).encode_to_vec();
        Row { instance: instance.clone(), encoded: Bytes::from(encoded) }
    }
}

fn identity(row: &CheckServiceNode) -> Identity {
    (row.node.node.clone(), row.service.id.clone())
}

/// Compares by pointer first, because unchanged rows are shared with the state store.
fn arc_eq<T: PartialEq>(one: &Arc<T>, other: &Arc<T>) -> bool {
    Arc::ptr_eq(one, other) || one == other
}

fn same_instance(one: &CheckServiceNode, other: &CheckServiceNode) -> bool {
    let checks = one.checks.len() == other.checks.len()
        && one.checks.iter().zip(&other.checks).all(|(one, other)| arc_eq(one, other));
    checks && arc_eq(&one.node, &other.node) && arc_eq(&one.service, &other.service)
}

/// Watches the state until the feed has no subscribers or must be reset.
async fn watch_state(service: Arc<dyn Service>, feed: Weak<Feed>, subject: Subject, mut last_index: Index) {
    loop {
        let started = Instant::now();
        let result = service.health(subject.request(last_index)).await;
        let Some(feed) = feed.upgrade() else { return };
        let mut state = feed.state.lock();
        match result {
            Ok(view) if view.index > last_index => {
                last_index = view.index;
                state.advance(&view);
            }
            Ok(view)
                if view.index == last_index && started.elapsed() >= MIN_UNCHANGED_WAIT && state.matches_view(&view) => {
            }
            // This includes changed permissions: subscribers restart with a newly filtered
            // snapshot.
            _ => {
                state.live = None;
                return;
            }
        }
    }
}

fn encode_event(index: Index, payload: Payload) -> Bytes {
    Bytes::from(Event { index, payload: Some(payload) }.encode_to_vec())
}

/// Appends a length-delimited field whose contents are already encoded.
fn put_field(tag: u32, contents: &[u8], into: &mut BytesMut) {
    encode_key(tag, WireType::LengthDelimited, into);
    encode_varint(contents.len() as u64, into);
    into.put_slice(contents);
}

/// Encodes `Event { index, ServiceHealth { Register, instance } }`. The operation is the default
/// and is omitted.
fn register_event(index: Index, instance: &[u8]) -> Bytes {
    let mut update = BytesMut::with_capacity(instance.len() + 8);
    put_field(2, instance, &mut update);
    let mut event = BytesMut::with_capacity(update.len() + 24);
    encode_key(1, WireType::Varint, &mut event);
    encode_varint(index, &mut event);
    put_field(10, &update, &mut event);
    event.freeze()
}

fn deregister_event(index: Index, instance: &CheckServiceNode) -> Bytes {
    let (node, service) = (&instance.node, &instance.service);
    let node = Node { id: node.id.clone(), node: node.node.clone(), ..Node::default() };
    let service = NodeService {
        kind: service.kind.clone(),
        id: service.id.clone(),
        service: service.service.clone(),
        proxy: service.proxy.clone(),
        ..NodeService::default()
    };
    let removed = CheckServiceNode { node: Arc::new(node), service: Arc::new(service), checks: Vec::new() };
    let update = ServiceHealthUpdate { op: Op::Deregister as i32, check_service_node: Some((&removed).into()) };
    encode_event(index, Payload::ServiceHealth(Box::new(update)))
}

/// Encodes several events of one index as a batch event.
fn batch(index: Index, events: &[Bytes]) -> Bytes {
    let mut inner = BytesMut::new();
    events.iter().for_each(|event| put_field(1, event, &mut inner));
    let mut event = BytesMut::with_capacity(inner.len() + 24);
    encode_key(1, WireType::Varint, &mut event);
    encode_varint(index, &mut event);
    put_field(4, &inner, &mut event);
    event.freeze()
}

/// Returns the status that makes a subscriber discard its view and resubscribe.
fn restart_status() -> Status {
    Status::aborted("stream reset, request a new snapshot")
}

/// Converts an error to a gRPC status.
pub(super) fn to_status(error: Error) -> Status {
    let message = status_message(&error.message);
    match error.kind {
        Some(kind) if kind.is_denial() => Status::permission_denied(message),
        Some(ErrorKind::NoLeader | ErrorKind::UnknownDatacenter | ErrorKind::DatacenterUnreachable) => {
            Status::unavailable(message)
        }
        _ => Status::internal(message),
    }
}
