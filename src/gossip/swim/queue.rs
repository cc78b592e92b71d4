//! The broadcast queue, which retransmits each message a limited number of times (`spec/gossip.md`
//! 3.12).

use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Identifies a queued message for [`Broadcasts::is_queued`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BroadcastId(u64);

/// Order of the queue: fewer transmits first, then longer, then newer.
type Key = (u32, Reverse<usize>, Reverse<u64>);

struct Entry {
    name: Option<Arc<str>>,
    message: Bytes,
}

/// A transmit-limited queue.
#[derive(Default)]
pub struct Broadcasts {
    queue: BTreeMap<Key, Entry>,
    keys: HashMap<u64, Key>,
    names: HashMap<Arc<str>, u64>,
    last_id: u64,
    bytes: usize,
}

impl Broadcasts {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self::default()
    }

    /// Queues a message. A named one replaces the one that was queued under the same name.
    pub fn queue(&mut self, name: Option<&str>, message: Bytes) -> BroadcastId {
        self.last_id += 1;
        let id = self.last_id;
        let name: Option<Arc<str>> = name.map(Arc::from);
        if let Some(name) = &name
            && let Some(old) = self.names.insert(name.clone(), id)
            && let Some(&key) = self.keys.get(&old)
        {
            self.remove(key);
        }
        self.put((0, Reverse(message.len()), Reverse(id)), Entry { name, message });
        BroadcastId(id)
    }

    /// Takes messages that fit in `capacity` bytes, counting `overhead` extra bytes for each. A
    /// message is removed after it has been taken `limit` times.
    pub fn pull(&mut self, overhead: usize, capacity: usize, limit: u32) -> Vec<Bytes> {
        let mut out = Vec::new();
        self.pull_into(overhead, capacity, limit, &mut out);
        out
    }

    /// Like [`Broadcasts::pull`], but appends to `out`. Returns the bytes used, including overhead.
    pub fn pull_into(&mut self, overhead: usize, capacity: usize, limit: u32, out: &mut Vec<Bytes>) -> usize {
        let Some((last, _)) = self.queue.last_key_value() else { return 0 };
        let (last_tier, mut used) = (last.0, 0);
        let mut requeue: Vec<(Key, Entry)> = Vec::new();
        let mut tier = self.queue.first_key_value().map_or(0, |(key, _)| key.0);
        while tier <= last_tier && used + overhead < capacity {
            let free = capacity - used - overhead;
            let fitting = (tier, Reverse(free), Reverse(u64::MAX));
            let Some((&key, _)) = self.queue.range(fitting..).next() else { break };
            if key.0 != tier {
                tier = key.0;
                continue;
            }
            let entry = self.remove(key);
            used += overhead + entry.message.len();
            out.push(entry.message.clone());
            if key.0 + 1 < limit {
                requeue.push(((key.0 + 1, key.1, key.2), entry));
            } else if let Some(name) = &entry.name {
                self.names.remove(name);
            }
        }
        for (key, entry) in requeue {
            self.put(key, entry);
        }
        used
    }

    /// Returns whether the message is still queued, and has not been fully sent, replaced or
    /// pruned.
    pub fn is_queued(&self, id: BroadcastId) -> bool {
        self.keys.contains_key(&id.0)
    }

    /// Returns whether a message is queued under `name`.
    pub fn contains_name(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    /// Returns the number of queued messages.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the total size of the queued messages in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Drops the most-transmitted messages until at most `max` messages and `max_bytes` bytes
    /// remain.
    pub fn prune(&mut self, max: usize, max_bytes: usize) {
        while self.queue.len() > max || self.bytes > max_bytes {
            let Some((&key, _)) = self.queue.last_key_value() else { return };
            if let Some(name) = self.remove(key).name {
                self.names.remove(&name);
            }
        }
    }

    fn put(&mut self, key: Key, entry: Entry) {
        self.bytes += entry.message.len();
        self.keys.insert(key.2.0, key);
        self.queue.insert(key, entry);
    }

    fn remove(&mut self, key: Key) -> Entry {
        self.keys.remove(&key.2.0);
        let entry = self.queue.remove(&key).expect("a key of the queue");
        self.bytes -= entry.message.len();
        entry
    }
}
