//! Memory budgets for responses that clients have not read yet, which provide backpressure against
//! slow readers (`docs/limits.md`). A body shared by many responses counts once.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tribune_telemetry::limits;
use tribune_types::{Error, Result};

/// Bytes of unread responses, in total and per client IP, above which further ones are rejected.
const MAX_TOTAL_BYTES: usize = 1 << 30;
const MAX_CLIENT_BYTES: usize = 256 << 20;

/// Responses up to this size are neither counted nor rejected.
const SMALL_RESPONSE_BYTES: usize = 64 << 10;

const BUDGET_EXCEEDED: &str = "Too much response data has not been read yet, please try again later";

/// The budget for unread responses of one client IP, or of all clients.
pub struct ResponseBudget {
    limit: usize,
    global: Option<Arc<ResponseBudget>>,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    bytes: usize,
    /// Reference counts of bodies, by memory address.
    bodies: HashMap<usize, usize>,
}

impl ResponseBudget {
    fn new(limit: usize, global: Option<Arc<ResponseBudget>>) -> Arc<ResponseBudget> {
        Arc::new(ResponseBudget { limit, global, usage: Mutex::default() })
    }

    /// Creates the global budget.
    pub fn new_global() -> Arc<ResponseBudget> {
        ResponseBudget::new(MAX_TOTAL_BYTES, None)
    }

    /// Creates a client's budget, which also counts against the global one.
    pub fn for_client(global: &Arc<ResponseBudget>) -> Arc<ResponseBudget> {
        ResponseBudget::new(MAX_CLIENT_BYTES, Some(global.clone()))
    }

    /// Checks the budget before work whose response cannot be rejected afterwards.
    ///
    /// # Errors
    /// Returns 503 if the budget is exhausted.
    pub fn check_capacity(&self) -> Result<()> {
        let is_full = |budget: &ResponseBudget| budget.usage.lock().bytes >= budget.limit;
        if is_full(self) || self.global.as_deref().is_some_and(is_full) { Err(budget_exceeded()) } else { Ok(()) }
    }

    /// Charges a body to the budget until its last byte is dropped.
    ///
    /// # Errors
    /// Returns 503 if the budget is exhausted and `can_retry` is set.
    pub fn charge(self: &Arc<ResponseBudget>, body: Bytes, can_retry: bool) -> Result<Bytes> {
        if body.len() <= SMALL_RESPONSE_BYTES {
            return Ok(body);
        }
        if !self.add(&body, can_retry) {
            return Err(budget_exceeded());
        }
        Ok(Bytes::from_owner(ChargedBody { body, budget: self.clone() }))
    }

    fn add(&self, body: &Bytes, can_retry: bool) -> bool {
        let address = body.as_ptr() as usize;
        {
            let mut usage = self.usage.lock();
            let is_new = !usage.bodies.contains_key(&address);
            if is_new && can_retry && usage.bytes >= self.limit {
                return false;
            }
            *usage.bodies.entry(address).or_default() += 1;
            usage.bytes += if is_new { body.len() } else { 0 };
        }
        let fits = self.global.as_ref().is_none_or(|global| global.add(body, can_retry));
        if !fits {
            self.release(body);
        }
        fits
    }

    fn remove(&self, body: &Bytes) {
        self.release(body);
        if let Some(global) = &self.global {
            global.release(body);
        }
    }

    fn release(&self, body: &Bytes) {
        let address = body.as_ptr() as usize;
        let mut usage = self.usage.lock();
        let Some(count) = usage.bodies.get_mut(&address) else { return };
        *count -= 1;
        if *count == 0 {
            usage.bodies.remove(&address);
            usage.bytes -= body.len();
        }
    }
}

fn budget_exceeded() -> Error {
    limits::HTTP_RESPONSES.exceeded();
    Error::with_status(503, BUDGET_EXCEEDED)
}

/// A body that stays charged while a connection holds any slice of it.
struct ChargedBody {
    body: Bytes,
    budget: Arc<ResponseBudget>,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for ChargedBody {
    fn drop(&mut self) {
        self.budget.remove(&self.body);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 2 * SMALL_RESPONSE_BYTES;

    #[test]
    fn shared_body_counts_once_until_its_last_slice_is_dropped() {
        let global = ResponseBudget::new(3 * SIZE, None);
        let (one, two) =
            (ResponseBudget::new(2 * SIZE, Some(global.clone())), ResponseBudget::new(2 * SIZE, Some(global.clone())));
        let body = || Bytes::from(vec![b'x'; SIZE]);
        let shared = body();
        let many: Vec<Bytes> = (0..9).map(|_| one.charge(shared.clone(), true).expect("shared")).collect();
        let second = one.charge(body(), true).expect("within budget");
        assert_eq!(one.charge(body(), true).expect_err("full").status, Some(503));
        assert!(one.check_capacity().is_err() && two.check_capacity().is_ok());
        assert!(one.charge(Bytes::from(vec![b'x'; SMALL_RESPONSE_BYTES]), true).is_ok(), "small ones always pass");
        let late = one.charge(body(), false).expect("responses to writes are never rejected");
        assert!(two.check_capacity().is_err() && two.charge(body(), true).is_err(), "the global limit applies");
        assert!(two.charge(shared.clone(), true).is_ok(), "this body is already charged");
        let rest = second.slice(SIZE - 1..);
        drop((many, second, late));
        assert_eq!((one.usage.lock().bytes, global.usage.lock().bytes), (SIZE, SIZE), "a slice holds the whole body");
        drop(rest);
        assert_eq!((one.usage.lock().bytes, two.usage.lock().bytes, global.usage.lock().bytes), (0, 0, 0));
        assert!(global.usage.lock().bodies.is_empty());
    }
}
