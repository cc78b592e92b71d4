//! A distributed mutex: one key, acquired with a session.

use super::{
    Deadline, Exclusion, Failure, Held, LOCK_DELAY_RETRY, Options, Result, blocking, failed, finish_attempt, monitor,
    session,
};
use crate::kv::KvPair;
use crate::{Client, Params};

/// Marks a key as a lock of this kind.
pub const FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;

/// A lock on one key.
#[derive(Debug)]
pub struct Mutex {
    client: Client,
    key: String,
    options: Options,
}

fn conflict() -> Failure {
    Failure::Other("Existing key does not match lock use".into())
}

impl Mutex {
    /// Creates a lock on `key` without sending a request.
    pub fn new(client: Client, key: String, options: Options) -> Mutex {
        Mutex { client, key, options }
    }

    async fn read(&self, params: Params) -> Result<(u64, Option<KvPair>)> {
        self.client.kv_get_indexed(&self.key, params).await.map_err(failed("failed to read lock"))
    }

    /// Waits until the key is free and acquires it. Returns false on timeout.
    async fn take(&self, session: &str) -> Result<bool> {
        let mut deadline = Deadline::new(self.options.wait_timeout);
        let mut index = 0;
        while let Some(wait) = deadline.next() {
            let (response_index, pair) = self.read(blocking(index, Some(wait))).await?;
            if pair.as_ref().is_some_and(|pair| pair.flags != FLAGS) {
                return Err(conflict());
            }
            let holder = pair.map(|pair| pair.session).unwrap_or_default();
            if holder == session {
                return Ok(true);
            }
            if !holder.is_empty() {
                index = response_index;
                continue;
            }
            let params = Params::new().with("acquire", session).with("flags", FLAGS);
            let taken = self.client.kv_put(&self.key, Vec::new(), params).await;
            if taken.map_err(failed("failed to acquire lock"))? {
                return Ok(true);
            }
            let (response_index, pair) = self.read(Params::new()).await?;
            let held = pair.is_some_and(|pair| !pair.session.is_empty());
            index = if held { response_index } else { 0 };
            if !held {
                deadline.sleep(LOCK_DELAY_RETRY).await;
            }
        }
        Ok(false)
    }
}

impl Exclusion for Mutex {
    async fn acquire(&self) -> Result<Option<Held>> {
        let session = session(&self.client, &self.options, false).await?;
        let attempt = self.take(session.id()).await;
        finish_attempt(session, attempt).await
    }

    async fn lost(&self, held: &Held) {
        let read = async |params| self.client.kv_get_indexed(&self.key, params).await;
        let is_holder = |pair: Option<KvPair>| pair.is_some_and(|pair| pair.session == held.session.id());
        monitor(&self.options, held, read, is_holder).await;
    }

    async fn release(&self, held: Held) -> Result<()> {
        let params = Params::new().with("release", held.session.id()).with("flags", FLAGS);
        let released = self.client.kv_put(&self.key, Vec::new(), params).await;
        // If this fails, the session expires with its TTL.
        let _ = held.session.end().await;
        released.map(drop).map_err(failed("failed to release lock"))
    }

    async fn destroy(&self) -> Result<()> {
        let (_, pair) = self.read(Params::new()).await?;
        let Some(pair) = pair else { return Ok(()) };
        if pair.flags != FLAGS {
            return Err(conflict());
        }
        if !pair.session.is_empty() {
            return Err(Failure::InUse);
        }
        let params = Params::new().with("cas", pair.modify_index);
        let removed = self.client.kv_delete(&self.key, params).await;
        if removed.map_err(failed("failed to remove lock"))? { Ok(()) } else { Err(Failure::InUse) }
    }
}
