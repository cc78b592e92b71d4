//! A distributed semaphore. A coordination key under the prefix lists the holders, and each
//! contender locks a key of its own.

use super::{Deadline, Exclusion, Failure, Held, Options, Result, blocking, failed, finish_attempt, monitor, session};
use crate::kv::KvPair;
use crate::{Client, Error, Params};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tribune_codec::value::null_default;

/// Marks keys as those of a semaphore.
pub const FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;

/// A semaphore under a prefix.
#[derive(Debug)]
pub struct Semaphore {
    client: Client,
    prefix: String,
    limit: i64,
    options: Options,
}

/// Value of the coordination key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Coordination {
    limit: i64,
    #[serde(deserialize_with = "null_default")]
    holders: BTreeMap<String, bool>,
}

/// The coordination key as read. The index is 0 if it does not exist.
struct CoordinationEntry {
    coordination: Coordination,
    modify_index: u64,
}

impl Semaphore {
    /// Creates a semaphore with `limit` slots without sending a request.
    pub fn new(client: Client, prefix: String, limit: i64, options: Options) -> Semaphore {
        Semaphore { client, prefix, limit, options }
    }

    fn key(&self, name: &str) -> String {
        format!("{}/{name}", self.prefix.trim_end_matches('/'))
    }

    /// Finds the coordination key in `pairs` and prunes holders whose contender key is missing or
    /// released.
    fn find(&self, pairs: &[KvPair]) -> Result<CoordinationEntry> {
        let key = self.key(".lock");
        let pair = pairs.iter().find(|pair| pair.key == key);
        if pair.is_some_and(|pair| pair.flags != FLAGS) {
            return Err(Failure::Other("Existing key does not match semaphore use".into()));
        }
        let mut entry = self.decode(pair)?;
        let alive = |session: &String| pairs.iter().any(|pair| pair.session == *session);
        entry.coordination.holders.retain(|session, _| alive(session));
        Ok(entry)
    }

    fn decode(&self, pair: Option<&KvPair>) -> Result<CoordinationEntry> {
        let empty = Coordination { limit: self.limit, holders: BTreeMap::new() };
        let Some(pair) = pair else { return Ok(CoordinationEntry { coordination: empty, modify_index: 0 }) };
        let coordination = match pair.value.is_empty() {
            true => empty,
            false => serde_json::from_slice(&pair.value.0)
                .map_err(|error| Failure::Other(format!("lock decoding failed: {error}")))?,
        };
        Ok(CoordinationEntry { coordination, modify_index: pair.modify_index })
    }

    async fn list(&self, params: Params) -> Result<(u64, Vec<KvPair>)> {
        self.client.kv_list_indexed(&self.prefix, params).await.map_err(failed("failed to read prefix"))
    }

    /// Writes the coordination key with check-and-set.
    async fn write_coordination(&self, entry: &CoordinationEntry) -> Result<bool> {
        let value = serde_json::to_vec(&entry.coordination).expect("a map of flags is JSON");
        let params = Params::new().with("cas", entry.modify_index).with("flags", FLAGS);
        self.client.kv_put(&self.key(".lock"), value, params).await.map_err(failed("failed to update lock"))
    }

    /// Waits for a free slot and takes it. Returns false on timeout.
    async fn enter(&self, session: &str) -> Result<bool> {
        let params = Params::new().with("acquire", session).with("flags", FLAGS);
        let contending = "failed to make contender entry";
        if !self.client.kv_put(&self.key(session), Vec::new(), params).await.map_err(failed(contending))? {
            return Err(Failure::Other(format!("{contending}: <nil>")));
        }
        let mut deadline = Deadline::new(self.options.wait_timeout);
        let mut index = 0;
        while let Some(wait) = deadline.next() {
            let (response_index, pairs) = self.list(blocking(index, Some(wait))).await?;
            let mut entry = self.find(&pairs)?;
            let (stored_limit, local_limit) = (entry.coordination.limit, self.limit);
            if stored_limit != local_limit {
                return Err(Failure::Other(format!(
                    "semaphore limit conflict (lock: {stored_limit}, local: {local_limit})"
                )));
            }
            if entry.coordination.holders.len() as i64 >= local_limit {
                index = response_index;
                continue;
            }
            entry.coordination.holders.insert(session.to_owned(), true);
            if self.write_coordination(&entry).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes a session from the holders and deletes its contender key.
    async fn exit(&self, session: &str) -> Result<()> {
        let other = |error: Error| Failure::Other(error.to_string());
        loop {
            let pair = self.client.kv_get(&self.key(".lock"), Params::new()).await.map_err(other)?;
            let mut entry = self.decode(pair.as_ref())?;
            if entry.coordination.holders.remove(session).is_none() || self.write_coordination(&entry).await? {
                break;
            }
        }
        self.client.kv_delete(&self.key(session), Params::new()).await.map(drop).map_err(other)
    }
}

impl Exclusion for Semaphore {
    async fn acquire(&self) -> Result<Option<Held>> {
        let session = session(&self.client, &self.options, true).await?;
        let attempt = self.enter(session.id()).await;
        finish_attempt(session, attempt).await
    }

    async fn lost(&self, held: &Held) {
        let read = async |params| self.client.kv_list_indexed(&self.prefix, params).await;
        let is_holder = |pairs: Vec<KvPair>| {
            self.find(&pairs).is_ok_and(|entry| entry.coordination.holders.contains_key(held.session.id()))
        };
        monitor(&self.options, held, read, is_holder).await;
    }

    async fn release(&self, held: Held) -> Result<()> {
        let result = self.exit(held.session.id()).await;
        // If this fails, the session expires with its TTL.
        let _ = held.session.end().await;
        result
    }

    async fn destroy(&self) -> Result<()> {
        let (_, pairs) = self.list(Params::new()).await?;
        let entry = self.find(&pairs)?;
        if entry.modify_index == 0 {
            return Ok(());
        }
        if !entry.coordination.holders.is_empty() {
            return Err(Failure::InUse);
        }
        let params = Params::new().with("cas", entry.modify_index);
        let removed = self.client.kv_delete(&self.key(".lock"), params).await;
        if removed.map_err(failed("failed to remove semaphore"))? { Ok(()) } else { Err(Failure::InUse) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;
    use std::time::Duration;
    use tribune_types::Blob;

    fn semaphore() -> Semaphore {
        let client = Client::new(Settings::for_address("127.0.0.1:1").expect("valid")).expect("client");
        let options = Options {
            session_name: String::new(),
            wait_timeout: None,
            monitor_retries: 0,
            monitor_retry_delay: Duration::ZERO,
            grace: Duration::ZERO,
        };
        Semaphore::new(client, "p".into(), 2, options)
    }

    fn pair(key: &str, value: &str, session: &str) -> KvPair {
        let value = Blob::from(value);
        KvPair { key: key.into(), value, session: session.into(), flags: FLAGS, modify_index: 9, ..KvPair::default() }
    }

    #[test]
    fn holders_without_a_live_contender_key_are_pruned() {
        let lock = r#"{"Limit":2,"Holders":{"alive":true,"freed":true,"gone":true}}"#;
        let pairs = [pair("p/.lock", lock, ""), pair("p/alive", "", "alive"), pair("p/freed", "", "")];
        let entry = semaphore().find(&pairs).expect("decodes");
        assert_eq!(entry.coordination.holders.keys().collect::<Vec<_>>(), ["alive"]);
        assert_eq!(entry.modify_index, 9);
    }

    #[test]
    fn a_missing_or_null_list_is_an_empty_one() {
        let none = semaphore().find(&[]).expect("empty");
        assert_eq!((none.coordination.limit, none.modify_index), (2, 0));
        let null = semaphore().find(&[pair("p/.lock", r#"{"Limit":2,"Holders":null}"#, "")]).expect("decodes");
        assert!(null.coordination.holders.is_empty());
        let bad = semaphore().find(&[pair("p/.lock", "x", "")]).map(|entry| entry.modify_index);
        assert!(matches!(bad, Err(Failure::Other(text)) if text.starts_with("lock decoding failed: ")));
    }

    #[test]
    fn a_key_with_other_flags_is_left_alone() {
        let foreign = KvPair { flags: 0, ..pair("p/.lock", "x", "") };
        let error = semaphore().find(&[foreign]).map(drop).expect_err("conflicting flags");
        assert_eq!(error.to_string(), "Existing key does not match semaphore use");
    }

    #[test]
    fn coordination_value_matches_consul_clients() {
        let coordination = Coordination { limit: 2, holders: [("a".to_owned(), true)].into() };
        let text = serde_json::to_string(&coordination).expect("JSON");
        assert_eq!(text, r#"{"Limit":2,"Holders":{"a":true}}"#);
    }
}
