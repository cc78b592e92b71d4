//! Ring buffers that deduplicate user events and queries (`spec/gossip.md` 4.4, 4.5).

use super::message::{EventRing, EventSlot, SlotEvent};
use std::sync::Arc;
use tribune_telemetry::limits;

/// Number of Lamport times that a buffer covers.
pub const SIZE: usize = 512;

/// Maximum entries per Lamport time. Well-behaved nodes only reach it with that many concurrent
/// senders.
const MAX_PER_SLOT: usize = 1024;

/// Maximum total size of a buffer's entries in bytes. A typical event has a few hundred.
const MAX_BYTES: usize = 32 << 20;

/// The range of Lamport times that a buffer accepts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Window {
    /// Older times are ignored.
    pub min_time: u64,
}

impl Window {
    fn slot_index(self, clock: u64, ltime: u64) -> Option<usize> {
        let too_old = clock > SIZE as u64 && ltime < clock - SIZE as u64;
        (ltime >= self.min_time && !too_old).then_some((ltime % SIZE as u64) as usize)
    }
}

/// User events by Lamport time.
#[derive(Clone, Debug, Default)]
pub struct EventBuffer {
    /// The accepted Lamport times.
    pub window: Window,
    slots: Vec<Option<Arc<EventSlot>>>,
    bytes: usize,
}

impl EventBuffer {
    /// Creates an empty buffer that ignores events older than `min_time`.
    pub fn starting_at(min_time: u64) -> Self {
        EventBuffer { window: Window { min_time }, slots: Vec::new(), bytes: 0 }
    }

    /// Records an event. Returns `false` if it is a duplicate, too old, or the buffer is full.
    pub fn insert(&mut self, clock: u64, ltime: u64, event: SlotEvent) -> bool {
        let Some(index) = self.window.slot_index(clock, ltime) else { return false };
        if self.slots.is_empty() {
            self.slots.resize(SIZE, None);
        }
        let size = |event: &SlotEvent| event.name.len() + event.payload.len();
        let current_slot = self.slots[index].as_ref().filter(|slot| slot.ltime == ltime);
        if current_slot.is_some_and(|slot| slot.events.contains(&event)) {
            return false;
        }
        let full = current_slot.is_some_and(|slot| slot.events.len() >= MAX_PER_SLOT);
        if full || self.bytes + size(&event) > MAX_BYTES {
            limits::GOSSIP_QUEUE.exceeded();
            return false;
        }
        self.bytes += size(&event);
        match &mut self.slots[index] {
            Some(slot) if slot.ltime == ltime => Arc::make_mut(slot).events.push(event),
            slot => {
                let old = slot.replace(Arc::new(EventSlot { ltime, events: vec![event] }));
                self.bytes -= old.map_or(0, |old| old.events.iter().map(size).sum());
            }
        }
        true
    }

    /// Returns the buffer in its push/pull representation.
    pub fn ring(&self) -> EventRing {
        let filled =
            self.slots.iter().enumerate().filter_map(|(index, slot)| Some((index, Arc::clone(slot.as_ref()?))));
        EventRing { len: SIZE, slots: filled.collect() }
    }
}

/// Query IDs by Lamport time.
#[derive(Clone, Debug, Default)]
pub struct QueryBuffer {
    window: Window,
    slots: Vec<(u64, Vec<u32>)>,
}

impl QueryBuffer {
    /// Creates an empty buffer that ignores queries older than `min_time`.
    pub fn starting_at(min_time: u64) -> Self {
        QueryBuffer { window: Window { min_time }, slots: Vec::new() }
    }

    /// Records a query. Returns `false` if it is a duplicate or too old.
    pub fn insert(&mut self, clock: u64, ltime: u64, id: u32) -> bool {
        let Some(index) = self.window.slot_index(clock, ltime) else { return false };
        if self.slots.is_empty() {
            self.slots.resize(SIZE, (0, Vec::new()));
        }
        let (time, ids) = &mut self.slots[index];
        if *time != ltime {
            *time = ltime;
            ids.clear();
        }
        let new = ids.len() < MAX_PER_SLOT && !ids.contains(&id);
        if new {
            ids.push(id);
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn event(name: &str) -> SlotEvent {
        SlotEvent { name: name.into(), payload: Bytes::new() }
    }

    #[test]
    fn an_event_is_new_once_per_lamport_time() {
        let mut buffer = EventBuffer::default();
        for (clock, ltime, name, new) in [
            (2, 1, "deploy", true),
            (2, 1, "deploy", false),
            (2, 1, "restart", true),
            (3, 2, "deploy", true),
            (514, 513, "deploy", true), // replaces time 1
            (514, 1, "deploy", false),  // too old by now
            (514, 2, "deploy", false),
            (514, 2, "restart", true),
        ] {
            assert_eq!(buffer.insert(clock, ltime, event(name)), new, "{name} at {ltime}, clock {clock}");
        }
        let ring = buffer.ring();
        assert_eq!(ring.len, SIZE);
        let times: Vec<_> = ring.slots.iter().map(|(index, slot)| (*index, slot.ltime, slot.events.len())).collect();
        assert_eq!(times, [(1, 513, 1), (2, 2, 2)]);
    }

    #[test]
    fn entries_before_min_time_are_ignored() {
        let mut events = EventBuffer::starting_at(5);
        assert!(!events.insert(6, 4, event("old")));
        assert!(events.insert(6, 5, event("new")));
        let mut queries = QueryBuffer::starting_at(5);
        assert!(!queries.insert(6, 4, 1));
        assert!(queries.insert(6, 5, 1));
    }

    #[test]
    fn queries_are_deduplicated_by_time_and_id() {
        let mut buffer = QueryBuffer::default();
        for (clock, ltime, id, new) in [
            (2, 1, 7, true),
            (2, 1, 7, false),
            (2, 1, 8, true),
            (3, 2, 7, true),
            (600, 513, 7, true),
            (600, 1, 7, false),
        ] {
            assert_eq!(buffer.insert(clock, ltime, id), new, "query {id} at {ltime}, clock {clock}");
        }
    }

    #[test]
    fn entries_per_lamport_time_are_limited() {
        let mut buffer = QueryBuffer::default();
        assert_eq!((0..5000).filter(|id| buffer.insert(2, 1, *id)).count(), MAX_PER_SLOT);
    }
}
