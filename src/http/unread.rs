//! Memory budgets for responses that clients have not read yet, which provide backpressure against
//! slow readers (`docs/limits.md`). A body shared by many responses counts once.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tribune_telemetry::limits;
use tribune_types::{Error, Result};

/// Bytes of unread responses, in total and per client IP, above which further ones are rejected.
const ALL_ANSWERS: usize = 1 << 30;
const CLIENT_ANSWERS: usize = 256 << 20;

/// Responses up to this size are neither counted nor rejected.
pub const SMALL: usize = 64 << 10;

const TOO_MUCH: &str = "Too much response data has not been read yet, please try again later";

/// The budget for unread responses of one client IP, or of all clients.
pub struct Unread {
    limit: usize,
    all: Option<Arc<Unread>>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    bytes: usize,
    /// Reference counts of bodies, by memory address.
    bodies: HashMap<usize, usize>,
}

impl Unread {
    fn new(limit: usize, all: Option<Arc<Unread>>) -> Arc<Unread> {
        Arc::new(Unread { limit, all, waiting: Mutex::default() })
    }

    /// Creates the global budget.
    pub fn of_all() -> Arc<Unread> {
        Unread::new(ALL_ANSWERS, None)
    }

    /// Creates a client's budget, which also counts against the global one.
    pub fn of_client(all: &Arc<Unread>) -> Arc<Unread> {
        Unread::new(CLIENT_ANSWERS, Some(all.clone()))
    }

    /// Checks the budget before work whose response cannot be rejected afterwards.
    ///
    /// # Errors
    /// Returns 503 if the budget is exhausted.
    pub fn room(&self) -> Result<()> {
        let is_full = |unread: &Unread| unread.waiting.lock().bytes >= unread.limit;
        if is_full(self) || self.all.as_deref().is_some_and(is_full) { Err(too_much()) } else { Ok(()) }
    }

    /// Charges a body to the budget until its last byte is dropped.
    ///
    /// # Errors
    /// Returns 503 if the budget is exhausted and `can_retry` is set.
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

/// A body that stays charged while a connection holds any slice of it.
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
        let second = one.count(body(), true).expect("within budget");
        assert_eq!(one.count(body(), true).expect_err("full").status, Some(503));
        assert!(one.room().is_err() && two.room().is_ok());
        assert!(one.count(Bytes::from(vec![b'x'; SMALL]), true).is_ok(), "small ones always pass");
        let late = one.count(body(), false).expect("responses to writes are never rejected");
        assert!(two.room().is_err() && two.count(body(), true).is_err(), "the global limit applies");
        assert!(two.count(shared.clone(), true).is_ok(), "this body is already charged");
        let rest = second.slice(SIZE - 1..);
        drop((many, second, late));
        assert_eq!((one.waiting.lock().bytes, all.waiting.lock().bytes), (SIZE, SIZE), "a slice holds the whole body");
        drop(rest);
        assert_eq!((one.waiting.lock().bytes, two.waiting.lock().bytes, all.waiting.lock().bytes), (0, 0, 0));
        assert!(all.waiting.lock().bodies.is_empty());
    }
}
