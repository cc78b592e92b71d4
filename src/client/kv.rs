//! The key/value API.

use super::{Body, Client, Method, Params, Path, Result};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tribune_types::Blob;

/// A KV entry, with the field order of Consul's Go client (`spec/semantics.md` 21.1).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KvPair {
    /// Key.
    pub key: String,
    /// Raft index at creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
    /// Number of times the lock has been acquired.
    pub lock_index: u64,
    /// Opaque number.
    pub flags: u64,
    /// Value.
    pub value: Blob,
    /// The session that holds the lock.
    pub session: String,
}

impl Client {
    /// Reads an entry, or `None` if the key does not exist.
    ///
    /// # Errors
    /// Returns an error if the request fails or has an unexpected status.
    pub async fn kv_get(&self, key: &str, params: Params) -> Result<Option<KvPair>> {
        Ok(self.kv_get_indexed(key, params).await?.1)
    }

    /// Like [`Client::kv_get`], but also returns the response's index.
    ///
    /// # Errors
    /// Returns an error if the request fails or has an unexpected status.
    pub async fn kv_get_indexed(&self, key: &str, params: Params) -> Result<(u64, Option<KvPair>)> {
        let (index, pairs) = self.kv_read::<Vec<KvPair>>(key, params).await?;
        Ok((index, pairs.and_then(|pairs| pairs.into_iter().next())))
    }

    /// Lists all entries under a prefix.
    ///
    /// # Errors
    /// Returns an error if the request fails or has an unexpected status.
    pub async fn kv_list(&self, prefix: &str, params: Params) -> Result<Vec<KvPair>> {
        Ok(self.kv_list_indexed(prefix, params).await?.1)
    }

    /// Like [`Client::kv_list`], but also returns the response's index.
    ///
    /// # Errors
    /// Returns an error if the request fails or has an unexpected status.
    pub async fn kv_list_indexed(&self, prefix: &str, params: Params) -> Result<(u64, Vec<KvPair>)> {
        let (index, pairs) = self.kv_read::<Vec<KvPair>>(prefix, params.with("recurse", "")).await?;
        Ok((index, pairs.unwrap_or_default()))
    }

    /// Lists the keys under a prefix, up to `separator` unless it is empty.
    ///
    /// # Errors
    /// Returns an error if the request fails or has an unexpected status.
    pub async fn kv_keys(&self, prefix: &str, separator: &str, params: Params) -> Result<Vec<String>> {
        let params = params.with_if(!separator.is_empty(), "separator", separator);
        Ok(self.kv_keys_indexed(prefix, params).await?.1)
    }

    /// Lists the keys under a prefix and returns them with the response's index.
    ///
    /// # Errors
    /// Returns an error if the request fails or has an unexpected status.
    pub async fn kv_keys_indexed(&self, prefix: &str, params: Params) -> Result<(u64, Vec<String>)> {
        let (index, keys) = self.kv_read::<Vec<String>>(prefix, params.with("keys", "")).await?;
        Ok((index, keys.unwrap_or_default()))
    }

    async fn kv_read<T: serde::de::DeserializeOwned>(&self, key: &str, params: Params) -> Result<(u64, Option<T>)> {
        let path = Path::from("/v1/kv").key(key);
        let response = self.send(Method::GET, path, params, None).await?;
        if response.status == 404 {
            return Ok((response.index, None));
        }
        let index = response.index;
        response.success()?.json().map(|found| (index, Some(found)))
    }

    /// Writes a value. Returns false if a check-and-set or lock condition in `params` fails.
    ///
    /// # Errors
    /// Returns an error if the request fails or has an unexpected status.
    pub async fn kv_put(&self, key: &str, value: impl Into<Bytes>, params: Params) -> Result<bool> {
        if needs_txn(key) && params.0.keys().all(|name| name == "flags") {
            let flags = params.0.get("flags").and_then(|values| values.first()?.parse::<u64>().ok()).unwrap_or(0);
            let value = Blob(value.into());
            return self.kv_operation(json!({"Verb": "set", "Key": key, "Value": value, "Flags": flags})).await;
        }
        let body = self.put(Path::from("/v1/kv").key(key), params, Some(Body::bytes(value))).await?;
        Ok(contains_true(&body))
    }

    /// Deletes a key, or a prefix if `params` has `recurse`. Returns false if a check-and-set
    /// fails.
    ///
    /// # Errors
    /// Returns an error if the request fails or has an unexpected status.
    pub async fn kv_delete(&self, key: &str, params: Params) -> Result<bool> {
        if needs_txn(key) && params.0.keys().all(|name| name == "recurse") {
            let verb = if params.0.is_empty() { "delete" } else { "delete-tree" };
            return self.kv_operation(json!({"Verb": verb, "Key": key})).await;
        }
        let path = Path::from("/v1/kv").key(key);
        let response = self.send(Method::DELETE, path, params, None).await?.success()?;
        Ok(contains_true(&response.body))
    }

    /// Runs a single KV operation as a transaction.
    async fn kv_operation(&self, operation: Value) -> Result<bool> {
        let body = Body::json(&json!([{ "KV": operation }]));
        self.put("/v1/txn", Params::new(), Some(body)).await.map(|_| true)
    }
}

/// Returns true for keys that cannot be sent in a URL path: `.` and `..` get normalized, and agents
/// may reject some characters.
fn needs_txn(key: &str) -> bool {
    let is_odd = |ch: char| ch.is_control() || !(ch.is_ascii() || ch.is_alphanumeric());
    matches!(key, "." | "..") || key.contains(is_odd)
}

fn contains_true(body: &[u8]) -> bool {
    body.windows(4).any(|window| window == b"true")
}
