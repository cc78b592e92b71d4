//! Answers that clients have yet to read, and the memory that they may keep (`docs/limits.md`). One that many wait for is shared
//! and counts once.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tribune_telemetry::limits;
use tribune_types::{Error, Result};

/// So many bytes of answers to all clients, and to one client address, may wait before further ones are refused.
const ALL_ANSWERS: usize = 1 << 30;
const CLIENT_ANSWERS: usize = 256 << 20;

/// Answers up to this size are never refused, and not counted.
pub const SMALL: usize = 64 << 10;

const TOO_MUCH: &str = "Too much of earlier answers has not been read yet, please try again later";

/// What waits to be read by one client address, or by all.
pub struct Unread {
    limit: usize,
    all: Option<Arc<Unread>>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    bytes: usize,
    /// How many answers have a body, by its place in memory.
    bodies: HashMap<usize, usize>,
}

impl Unread {
    fn new(limit: usize, all: Option<Arc<Unread>>) -> Arc<Unread> {
        Arc::new(Unread { limit, all, waiting: Mutex::default() })
    }

    /// That of all clients.
    pub fn of_all() -> Arc<Unread> {
        Unread::new(ALL_ANSWERS, None)
    }

    /// That of one client, a part of all.
    pub fn of_client(all: &Arc<Unread>) -> Arc<Unread> {
        Unread::new(CLIENT_ANSWERS, Some(all.clone()))
    }

    /// Refuses work whose answer could not be refused any more.
    ///
    /// # Errors
    /// 503 while too much waits.
    pub fn room(&self) -> Result<()> {
        let is_full = |unread: &Unread| unread.waiting.lock().bytes >= unread.limit;
        if is_full(self) || self.all.as_deref().is_some_and(is_full) { Err(too_much()) } else { Ok(()) }
    }

    /// Counts a body until its last byte has been taken.
    ///
    /// # Errors
    /// 503 while too much waits, if this one `can_wait` for another time.
    pub fn count(self: &Arc<Unread>, body: Bytes, can_wait: bool) -> Result<Bytes> {
        if body.len() <= SMALL {
            return Ok(body);
        }
        if !self.add(&body, can_wait) {
            return Err(too_much());
        }
        Ok(Bytes::from_owner(Counted { body, unread: self.clone() }))
    }

    fn add(&self, body: &Bytes, can_wait: bool) -> bool {
        let place = body.as_ptr() as usize;
        {
            let mut waiting = self.waiting.lock();
            let is_new = !waiting.bodies.contains_key(&place);
            if is_new && can_wait && waiting.bytes >= self.limit {
                return false;
            }
            *waiting.bodies.entry(place).or_default() += 1;
            waiting.bytes += if is_new { body.len() } else { 0 };
        }
        let fits = self.all.as_ref().is_none_or(|all| all.add(body, can_wait));
        if !fits {
            self.forget(body);
        }
        fits
    }

    fn remove(&self, body: &Bytes) {
        self.forget(body);
        if let Some(all) = &self.all {
            all.forget(body);
        }
    }

    fn forget(&self, body: &Bytes) {
        let place = body.as_ptr() as usize;
        let mut waiting = self.waiting.lock();
        let Some(answers) = waiting.bodies.get_mut(&place) else { return };
        *answers -= 1;
        if *answers == 0 {
            waiting.bodies.remove(&place);
            waiting.bytes -= body.len();
        }
    }
}

fn too_much() -> Error {
    limits::HTTP_ANSWERS.exceeded();
    Error::with_status(503, TOO_MUCH)
}

/// A body that is counted as long as a connection has any part of it.
struct Counted {
    body: Bytes,
    unread: Arc<Unread>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.unread.remove(&self.body);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 2 * SMALL;

    #[test]
    fn bodies_count_once_until_the_last_part_of_the_last_answer_is_taken() {
        let all = Unread::new(3 * SIZE, None);
        let (one, two) = (Unread::new(2 * SIZE, Some(all.clone())), Unread::new(2 * SIZE, Some(all.clone())));
        let body = || Bytes::from(vec![b'x'; SIZE]);
        let shared = body();
        let many: Vec<Bytes> = (0..9).map(|_| one.count(shared.clone(), true).expect("shared")).collect();
        let second = one.count(body(), true).expect("room");
        assert_eq!(one.count(body(), true).expect_err("full").status, Some(503));
        assert!(one.room().is_err() && two.room().is_ok());
        assert!(one.count(Bytes::from(vec![b'x'; SMALL]), true).is_ok(), "small ones always pass");
        let late = one.count(body(), false).expect("what is done is answered");
        assert!(two.room().is_err() && two.count(body(), true).is_err(), "all together have their limit");
        assert!(two.count(shared.clone(), true).is_ok(), "this one is there already");
        let rest = second.slice(SIZE - 1..);
        drop((many, second, late));
        assert_eq!((one.waiting.lock().bytes, all.waiting.lock().bytes), (SIZE, SIZE), "a part keeps the whole");
        drop(rest);
        assert_eq!((one.waiting.lock().bytes, two.waiting.lock().bytes, all.waiting.lock().bytes), (0, 0, 0));
        assert!(all.waiting.lock().bodies.is_empty());
    }
}
