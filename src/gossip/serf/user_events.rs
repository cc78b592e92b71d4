//! User events (`spec/gossip.md` 4.4).

use super::message::{self, MessageKind, SlotEvent, UserEventMessage};
use super::{Event, Serf, UserEvent};
use crate::EncodeError;
use bytes::Bytes;

/// Hard limit on the size of a user event in bytes, regardless of configuration.
pub const MAX_SIZE: usize = 9 * 1024;

impl Serf {
    /// Broadcasts a user event to all members.
    ///
    /// # Errors
    /// Returns an error if the event is too large.
    pub fn user_event(&mut self, name: &str, payload: Bytes, coalesce: bool) -> Result<(), EncodeError> {
        let limit = self.settings.event_size_limit;
        let size = name.len() + payload.len();
        if size > limit {
            return Err(EncodeError::EventOverConfiguredLimit(limit));
        }
        if size > MAX_SIZE {
            return Err(EncodeError::EventOverHardLimit(MAX_SIZE));
        }
        let event = UserEventMessage { ltime: self.event_clock.time(), name: name.to_owned(), payload, coalesce };
        let encoded = message::encode(MessageKind::UserEvent, &event);
        if encoded.len() > limit {
            return Err(EncodeError::EncodedEventOverConfiguredLimit(limit));
        }
        if encoded.len() > MAX_SIZE {
            return Err(EncodeError::EncodedEventOverHardLimit(MAX_SIZE));
        }
        self.event_clock.take();
        self.handle_user_event(event);
        self.event_queue.queue(None, encoded);
        Ok(())
    }

    /// Delivers an event unless it is a duplicate. Returns whether to rebroadcast it.
    pub(super) fn handle_user_event(&mut self, event: UserEventMessage) -> bool {
        self.event_clock.witness(event.ltime);
        if event.name.len() + event.payload.len() > MAX_SIZE {
            return false;
        }
        let slot_event = SlotEvent { name: event.name.clone(), payload: event.payload.clone() };
        if !self.events.insert(self.event_clock.time(), event.ltime, slot_event) {
            return false;
        }
        self.increment_counter("serf.events");
        let UserEventMessage { ltime, name, payload, coalesce } = event;
        self.emit_event(Event::User(UserEvent { ltime, name, payload, coalesce }));
        true
    }
}
