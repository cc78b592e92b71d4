//! Watches for blocking queries: which parts of the state a result depends on, and waking waiters
//! when they change.
//!
//! A [`Cell`] represents one thing that can change, and exists only while a [`WatchSet`] holds it.
//! A commit publishes its root and then bumps the touched cells. As in a seqlock, the sequence
//! number is odd during this window, and no result counts as current. So a current set is never
//! older than a root that any reader has seen, and a set whose cells were read before its root
//! misses no commit.

use crate::storage::index::{TABLES, Table};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::task::Poll;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tribune_types::DirEntry;

/// The namespace of a cell. A cell is identified by its space and its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Space {
    /// A node and its services.
    Node,
    /// The `service.<name>` index.
    Service,
    /// Instances of a service and the node rows under them.
    ServiceRows,
    /// Mesh-capable endpoints of a service.
    ConnectRows,
    /// Services of a kind.
    Kind,
    /// Checks of a node.
    NodeChecks,
    /// Checks of a service.
    ServiceChecks,
    /// Checks in a state.
    StateChecks,
    /// A key.
    Kv,
    /// A session.
    Session,
    /// Sessions of a node.
    NodeSessions,
    /// Coordinates of a node.
    NodeCoordinates,
    /// A prepared query.
    Query,
    /// A token, by accessor.
    AclToken,
    /// A policy.
    AclPolicy,
    /// A role.
    AclRole,
    /// A binding rule.
    AclBindingRule,
    /// An auth method.
    AclAuthMethod,
    /// A system metadata entry.
    SystemMetadata,
    /// The servers' health summary.
    Servers,
    /// A config entry, by kind and name.
    ConfigEntry,
    /// Config entries of a kind.
    ConfigKind,
    /// Config entries that refer to a service.
    ConfigLink,
    /// All keys under a prefix.
    KvPrefix,
    /// A whole table.
    Table,
}

/// Number of spaces whose cells are looked up by exact name.
const NAMED_SPACES: usize = Space::KvPrefix as usize;

/// One thing that can change.
struct Cell {
    version: AtomicU64,
    waiters: Notify,
    space: Space,
    name: Box<[u8]>,
    registry: Weak<Registry>,
}

impl Drop for Cell {
    fn drop(&mut self) {
        let Some(registry) = self.registry.upgrade() else { return };
        let dead = |cell: &Weak<Cell>| cell.strong_count() == 0;
        match self.space {
            Space::Table => {}
            Space::KvPrefix => {
                let mut prefixes = registry.prefixes.lock();
                if let Some(cells) = prefixes.get_mut(&self.name.len()) {
                    if cells.get(&self.name).is_some_and(dead) {
                        cells.remove(&self.name);
                    }
                    if cells.is_empty() {
                        prefixes.remove(&self.name.len());
                    }
                }
            }
            space => {
                let mut cells = registry.named[space as usize].lock();
                if cells.get(&self.name).is_some_and(dead) {
                    cells.remove(&self.name);
                }
            }
        }
    }
}

type Cells = HashMap<Box<[u8]>, Weak<Cell>>;

/// The registry of all live cells.
pub struct Registry {
    /// Odd while a commit is being published.
    sequence: AtomicU64,
    /// Incremented when the whole state is replaced.
    epoch: AtomicU64,
    tables: Vec<Arc<Cell>>,
    named: [Mutex<Cells>; NAMED_SPACES],
    /// Prefix cells grouped by prefix length, so a key needs one lookup per length.
    prefixes: Mutex<BTreeMap<usize, Cells>>,
}

impl Registry {
    /// Creates a registry with only the table cells.
    pub fn new() -> Arc<Registry> {
        Arc::new_cyclic(|registry| Registry {
            sequence: AtomicU64::new(0),
            epoch: AtomicU64::new(0),
            tables: (0..TABLES.len()).map(|_| new_cell(registry, Space::Table, &[])).collect(),
            named: std::array::from_fn(|_| Mutex::default()),
            prefixes: Mutex::default(),
        })
    }

    /// Publishes a new root by calling `swap`, and wakes the watchers of everything touched.
    pub fn publish(&self, touched: &Touched, swap: impl FnOnce()) {
        self.sequence.fetch_add(1, SeqCst);
        swap();
        let cells = self.find(touched);
        self.finish(&cells);
    }

    /// Publishes a completely new state and wakes all watchers.
    pub fn publish_all(&self, swap: impl FnOnce()) {
        self.sequence.fetch_add(1, SeqCst);
        swap();
        self.epoch.fetch_add(1, SeqCst);
        let mut cells = self.tables.clone();
        // Sorted, so that watchers wake in an order that a simulation can replay.
        let mut collect = |unsorted: &Cells| {
            let sorted: BTreeMap<_, _> = unsorted.iter().collect();
            cells.extend(sorted.into_values().filter_map(Weak::upgrade));
        };
        self.named.iter().for_each(|space| collect(&space.lock()));
        self.prefixes.lock().values().for_each(collect);
        self.finish(&cells);
    }

    fn finish(&self, cells: &[Arc<Cell>]) {
        for cell in cells {
            cell.version.fetch_add(1, SeqCst);
        }
        self.sequence.fetch_add(1, SeqCst);
        for cell in cells {
            cell.waiters.notify_waiters();
        }
    }

    /// Returns the touched cells. They are collected first because dropping the last reference to a
    /// cell takes the registry lock.
    fn find(&self, touched: &Touched) -> Vec<Arc<Cell>> {
        let mut touched_cells = Vec::new();
        for (table, _) in TABLES {
            if touched.tables & 1 << table as u32 != 0 {
                touched_cells.push(self.tables[table as usize].clone());
            }
        }
        for (space, range) in &touched.names {
            let cells = self.named[*space as usize].lock();
            touched_cells.extend(cells.get(&touched.name_bytes[range.clone()]).and_then(Weak::upgrade));
        }
        if !touched.keys.is_empty() {
            let cells = self.named[Space::Kv as usize].lock();
            if !cells.is_empty() {
                touched_cells
                    .extend(touched.keys.iter().filter_map(|key| cells.get(key.bytes())).filter_map(Weak::upgrade));
            }
            drop(cells);
            let prefixes = self.prefixes.lock();
            for key in touched.keys.iter().map(TouchedKey::bytes) {
                for (len, cells) in prefixes.range(..=key.len()) {
                    touched_cells.extend(cells.get(&key[..*len]).and_then(Weak::upgrade));
                }
            }
        }
        touched_cells
    }

    fn cell(self: &Arc<Self>, space: Space, name: &[u8]) -> Arc<Cell> {
        let lookup = |cells: &mut Cells| {
            if let Some(cell) = cells.get(name).and_then(Weak::upgrade) {
                return cell;
            }
            let cell = new_cell(&Arc::downgrade(self), space, name);
            cells.insert(name.into(), Arc::downgrade(&cell));
            cell
        };
        match space {
            Space::KvPrefix => lookup(self.prefixes.lock().entry(name.len()).or_default()),
            space => lookup(&mut self.named[space as usize].lock()),
        }
    }

    /// Returns the number of cells, excluding the table cells.
    #[cfg(test)]
    pub fn cell_count(&self) -> usize {
        let named: usize = self.named.iter().map(|cells| cells.lock().len()).sum();
        named + self.prefixes.lock().values().map(|cells| cells.len()).sum::<usize>()
    }
}

fn new_cell(registry: &Weak<Registry>, space: Space, name: &[u8]) -> Arc<Cell> {
    Arc::new(Cell {
        version: AtomicU64::new(0),
        waiters: Notify::new(),
        space,
        name: name.into(),
        registry: registry.clone(),
    })
}

/// A key that a batch touched.
enum TouchedKey {
    Row(Arc<DirEntry>),
    Name(Box<[u8]>),
}

impl TouchedKey {
    fn bytes(&self) -> &[u8] {
        match self {
            TouchedKey::Row(row) => row.key.as_bytes(),
            TouchedKey::Name(name) => name,
        }
    }
}

/// What a batch of commands changed.
#[derive(Default)]
pub struct Touched {
    tables: u32,
    name_bytes: Vec<u8>,
    names: Vec<(Space, Range<usize>)>,
    keys: Vec<TouchedKey>,
}

/// A point that [`Touched::rewind`] returns to.
pub struct Mark(u32, usize, usize, usize);

impl Touched {
    /// Records that a table's index advanced.
    pub fn table(&mut self, table: Table) {
        self.tables |= 1 << table as u32;
    }

    /// Records that a named object changed.
    pub fn name(&mut self, space: Space, name: &[u8]) {
        let start = self.name_bytes.len();
        self.name_bytes.extend_from_slice(name);
        self.names.push((space, start..self.name_bytes.len()));
    }

    /// Records that a KV entry changed.
    pub fn row(&mut self, row: Arc<DirEntry>) {
        self.keys.push(TouchedKey::Row(row));
    }

    /// Records a change to a key that has no entry, such as a reaped tombstone.
    pub fn key(&mut self, key: &[u8]) {
        self.keys.push(TouchedKey::Name(key.into()));
    }

    /// Returns a savepoint for [`Touched::rewind`].
    pub fn mark(&self) -> Mark {
        Mark(self.tables, self.name_bytes.len(), self.names.len(), self.keys.len())
    }

    /// Discards everything recorded after `mark`.
    pub fn rewind(&mut self, mark: Mark) {
        self.tables = mark.0;
        self.name_bytes.truncate(mark.1);
        self.names.truncate(mark.2);
        self.keys.truncate(mark.3);
    }
}

#[derive(Clone)]
struct Watched {
    cell: Arc<Cell>,
    version: u64,
    wakes: bool,
}

/// The parts of the state that a result was computed from.
///
/// Some only determine whether the result is [current](WatchSet::is_current); a change to the
/// others also [wakes](WatchSet::changed) waiters. For example, a blocking query for a missing key
/// reports the index of the whole table, but only the key itself wakes it.
#[derive(Clone, Default)]
pub struct WatchSet {
    registry: Option<Arc<Registry>>,
    epoch: u64,
    watched: Vec<Watched>,
}

impl WatchSet {
    /// Returns a set that records nothing, for non-blocking reads. It is never current and never
    /// changes.
    pub fn none() -> WatchSet {
        WatchSet::default()
    }

    pub(crate) fn new(registry: &Arc<Registry>) -> WatchSet {
        WatchSet { registry: Some(registry.clone()), epoch: registry.epoch.load(SeqCst), watched: Vec::new() }
    }

    /// Returns whether re-evaluating the query would give the same result. A current set is never
    /// older than a root that any reader has already seen.
    pub fn is_current(&self) -> bool {
        let Some(registry) = &self.registry else { return false };
        registry.sequence.load(SeqCst) & 1 == 0 && !self.is_abandoned() && self.watched.iter().all(Watched::is_fresh)
    }

    /// Returns whether a restore has replaced the state since the set was created. Blocking queries
    /// then return immediately.
    pub fn is_abandoned(&self) -> bool {
        self.registry.as_ref().is_some_and(|registry| registry.epoch.load(SeqCst) != self.epoch)
    }

    /// Waits until a watched part of the state changes. Returns immediately if one already has.
    pub async fn changed(&self) {
        let mut sleeping: Vec<Pin<Box<Notified<'_>>>> = self
            .watched
            .iter()
            .filter(|watched| watched.wakes)
            .map(|watched| Box::pin(watched.cell.waiters.notified()))
            .collect();
        for waiter in &mut sleeping {
            waiter.as_mut().enable();
        }
        if self.watched.iter().any(|watched| watched.wakes && !watched.is_fresh()) {
            return;
        }
        std::future::poll_fn(|cx| {
            let woken = sleeping.iter_mut().any(|waiter| waiter.as_mut().poll(cx).is_ready());
            if woken { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Watches a cell: a change wakes waiters.
    pub(crate) fn watch(&mut self, space: Space, name: &[u8]) {
        self.add(space, name, true);
    }

    /// Records a dependency on a cell: a change makes the result stale but wakes no waiter.
    pub(crate) fn depend(&mut self, space: Space, name: &[u8]) {
        self.add(space, name, false);
    }

    /// Watches a table: a change wakes waiters.
    pub(crate) fn watch_table(&mut self, table: Table) {
        self.add_table(table, true);
    }

    /// Records dependencies on tables: a change makes the result stale but wakes no waiter.
    pub(crate) fn depend_tables(&mut self, tables: &[Table]) {
        tables.iter().for_each(|table| self.add_table(*table, false));
    }

    fn add(&mut self, space: Space, name: &[u8], wakes: bool) {
        let Some(registry) = &self.registry else { return };
        let same = |watched: &&mut Watched| watched.cell.space == space && *watched.cell.name == *name;
        match self.watched.iter_mut().find(same) {
            Some(watched) => watched.wakes |= wakes,
            None => self.watched.push(Watched::new(registry.cell(space, name), wakes)),
        }
    }

    fn add_table(&mut self, table: Table, wakes: bool) {
        let Some(registry) = &self.registry else { return };
        let cell = &registry.tables[table as usize];
        match self.watched.iter_mut().find(|watched| Arc::ptr_eq(&watched.cell, cell)) {
            Some(watched) => watched.wakes |= wakes,
            None => self.watched.push(Watched::new(cell.clone(), wakes)),
        }
    }

    /// Returns the number of recorded cells.
    pub(crate) fn len(&self) -> usize {
        self.watched.len()
    }

    /// Records the cells' current versions. The caller must load the root afterwards.
    pub(crate) fn refresh(&mut self) {
        if let Some(registry) = &self.registry {
            self.epoch = registry.epoch.load(SeqCst);
        }
        for watched in &mut self.watched {
            watched.version = watched.cell.version.load(SeqCst);
        }
    }
}

impl Watched {
    fn new(cell: Arc<Cell>, wakes: bool) -> Watched {
        let version = cell.version.load(SeqCst);
        Watched { cell, version, wakes }
    }

    fn is_fresh(&self) -> bool {
        self.cell.version.load(SeqCst) == self.version
    }
}

impl std::fmt::Debug for WatchSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let parts =
            self.watched.iter().map(|watched| (watched.cell.space, watched.cell.name.escape_ascii().to_string()));
        f.debug_list().entries(parts).finish()
    }
}
