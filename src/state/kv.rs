//! The `kvs` and `tombstones` tables: writes, locks, listings and their indexes
//! (`spec/semantics.md` 3, 6, 9).

use crate::storage::index::Table;
use crate::storage::key::join;
use crate::storage::radix::{Entry, Slot};
use crate::storage::tables::{Rows, Tables, Writer};
use crate::storage::watch::Space;
use crate::{Outcome, Snapshot, WatchSet};
use bytes::Bytes;
use std::sync::Arc;
use tribune_types::kv::KeyDescription;
use tribune_types::{Blob, DirEntry, Index, KvOp, KvRequest};

impl Entry for Arc<DirEntry> {
    fn key(&self) -> &[u8] {
        self.key.as_bytes()
    }
}

/// Returns whether a write would leave the entry unchanged (`spec/semantics.md` 2.2).
fn is_same(a: &DirEntry, b: &DirEntry) -> bool {
    a.lock_index == b.lock_index && a.key == b.key && a.flags == b.flags && a.value == b.value && a.session == b.session
}

/// Builds a key of `kvs_by_session`: the session ID, then the verbatim KV key.
fn held_key(session: &str, key: &str) -> crate::storage::key::Key {
    let mut held = join(&[session]);
    held.extend_from_slice(key.as_bytes());
    held
}

/// Copies an entry so that it does not keep the request's buffer alive.
fn compact(entry: &DirEntry) -> DirEntry {
    let value = Blob(Bytes::copy_from_slice(&entry.value.0));
    DirEntry { key: entry.key.clone(), value, session: entry.session.clone(), ..*entry }
}

impl Tables {
    /// Returns the entry for a key.
    pub fn entry(&self, key: &str) -> Option<&Arc<DirEntry>> {
        self.kvs.get(key.as_bytes())
    }
}

impl Writer {
    /// Applies a change of one key or prefix.
    pub fn apply_kv(&mut self, request: &KvRequest) -> Result<Outcome, KvError> {
        let entry = &request.dir_ent;
        let result = match request.op {
            KvOp::Set => {
                self.kv_set(entry);
                Ok(true)
            }
            KvOp::Cas => Ok(self.kv_cas(entry).is_some()),
            KvOp::Lock => self.kv_lock(entry).map(|row| row.is_some()),
            KvOp::Unlock => self.kv_unlock(entry).map(|row| row.is_some()),
            KvOp::Delete => {
                self.kv_delete(&entry.key);
                Ok(true)
            }
            KvOp::DeleteCas => Ok(self.kv_delete_cas(&entry.key, entry.modify_index)),
            KvOp::DeleteTree => {
                self.kv_delete_tree(&entry.key);
                Ok(true)
            }
            other => Err(KvError::InvalidOp(other)),
        };
        result.map(Outcome::Bool)
    }

    /// Writes a key without changing its lock holder. Returns the stored row.
    pub fn kv_set(&mut self, entry: &DirEntry) -> Arc<DirEntry> {
        let mut row = compact(entry);
        row.session = self.tables.entry(&entry.key).map(|old| old.session.clone()).unwrap_or_default();
        self.kv_store(row)
    }

    /// Stores a row with the lock fields it has, unless nothing changes.
    fn kv_store(&mut self, mut row: DirEntry) -> Arc<DirEntry> {
        let old = self.tables.entry(&row.key);
        if let Some(old) = old.filter(|old| is_same(old, &row)) {
            return old.clone();
        }
        row.create_index = old.map_or(self.index, |old| old.create_index);
        row.modify_index = self.index;
        self.put_entry(row)
    }

    /// Stores an entry unchanged.
    pub fn put_entry(&mut self, row: DirEntry) -> Arc<DirEntry> {
        let row = Arc::new(row);
        let old = self.tables.kvs.insert(row.clone());
        let held_before = old.as_ref().map_or("", |old| old.session.as_str());
        if held_before != row.session {
            if !held_before.is_empty() {
                self.tables.kvs_by_session.remove(&held_key(held_before, &row.key));
            }
            if !row.session.is_empty() {
                self.tables.kvs_by_session.insert(Slot::new(&held_key(&row.session, &row.key), ()));
            }
        }
        self.bump_table(Table::Kvs);
        self.touched.row(row.clone());
        row
    }

    /// Check-and-set: writes if ModifyIndex matches the stored row, where 0 requires that there is
    /// none.
    pub fn kv_cas(&mut self, entry: &DirEntry) -> Option<Arc<DirEntry>> {
        let stored = self.tables.entry(&entry.key).map(|row| row.modify_index);
        if !crate::catalog::nodes::cas_matches(stored, entry.modify_index) {
            return None;
        }
        Some(self.kv_set(entry))
    }

    /// Acquires the lock of a key for a session; `None` when another session holds it.
    pub fn kv_lock(&mut self, entry: &DirEntry) -> Result<Option<Arc<DirEntry>>, KvError> {
        if entry.session.is_empty() {
            return Err(KvError::MissingSession);
        }
        if self.tables.session(&entry.session).is_none() {
            return Err(KvError::UnknownSession(entry.session.clone()));
        }
        let mut row = compact(entry);
        row.lock_index = match self.tables.entry(&entry.key) {
            None => 1,
            Some(old) if old.session == entry.session => old.lock_index,
            Some(old) if old.session.is_empty() => old.lock_index + 1,
            Some(_) => return Ok(None),
        };
        Ok(Some(self.kv_store(row)))
    }

    /// Releases the lock of a key; `None` when the session does not hold it.
    pub fn kv_unlock(&mut self, entry: &DirEntry) -> Result<Option<Arc<DirEntry>>, KvError> {
        if entry.session.is_empty() {
            return Err(KvError::MissingSession);
        }
        let Some(old) = self.tables.entry(&entry.key).filter(|old| old.session == entry.session) else {
            return Ok(None);
        };
        let mut row = compact(entry);
        row.session.clear();
        row.lock_index = old.lock_index;
        Ok(Some(self.kv_store(row)))
    }

    /// Deletes a key and leaves a tombstone. A missing key is ignored.
    pub fn kv_delete(&mut self, key: &str) {
        let Some(row) = self.tables.kvs.remove(key.as_bytes()) else { return };
        self.unlink_entry(&row);
        self.put_tombstone(key.as_bytes());
        self.bump_table(Table::Kvs);
        self.touched.row(row);
    }

    fn unlink_entry(&mut self, row: &DirEntry) {
        if !row.session.is_empty() {
            self.tables.kvs_by_session.remove(&held_key(&row.session, &row.key));
        }
    }

    /// Deletes a key if its modify index matches. Also returns `true` if the key does not exist.
    pub fn kv_delete_cas(&mut self, key: &str, index: Index) -> bool {
        let matches = self.tables.entry(key).is_none_or(|row| row.modify_index == index);
        if matches {
            self.kv_delete(key);
        }
        matches
    }

    /// Removes every key under a prefix and leaves one tombstone, none for the empty prefix.
    pub fn kv_delete_tree(&mut self, prefix: &str) {
        let removed = self.tables.kvs.remove_prefix(prefix.as_bytes());
        if removed.is_empty() {
            return;
        }
        for row in removed.iter() {
            self.unlink_entry(row);
            self.touched.row(row.clone());
        }
        if !prefix.is_empty() {
            self.put_tombstone(prefix.as_bytes());
        }
        self.bump_table(Table::Kvs);
    }

    /// Marks a key as deleted at the current index.
    pub fn put_tombstone(&mut self, key: &[u8]) {
        self.tables.tombstones.insert(Slot::new(key, self.index));
        self.bump_table(Table::Tombstones);
    }

    /// Removes tombstones up to `index`. No table index advances, but the index of a listing may
    /// change.
    pub fn reap_tombstones(&mut self, index: Index) {
        let old: Vec<_> = self.tables.tombstones.iter().filter(|slot| slot.value <= index).cloned().collect();
        for slot in old {
            self.tables.tombstones.remove(slot.key());
            self.touched.key(slot.key());
        }
    }

    /// Returns the keys that a session holds.
    pub fn held_by(&self, session: &str) -> Vec<Arc<DirEntry>> {
        let start = join(&[session]);
        let keys = self.tables.kvs_by_session.iter_prefix(&start).map(|slot| &slot.key()[start.len()..]);
        keys.filter_map(|key| self.tables.kvs.get(key)).cloned().collect()
    }

    /// Releases the lock on a key, or deletes the key, after its session was invalidated.
    pub fn kv_session_ended(&mut self, row: &DirEntry, delete: bool) {
        if delete {
            self.kv_delete(&row.key);
        } else {
            self.kv_store(DirEntry { session: String::new(), ..row.clone() });
        }
    }
}

/// Returns the wire name of an operation.
pub fn verb(op: KvOp) -> String {
    serde_json::to_value(op).ok().and_then(|name| name.as_str().map(String::from)).unwrap_or_default()
}

/// Describes an entry without its value.
fn describe(row: &DirEntry) -> KeyDescription {
    KeyDescription {
        key: row.key.clone(),
        count: 0,
        size: row.value.0.len(),
        flags: row.flags,
        session: row.session.clone(),
        modify_index: row.modify_index,
    }
}

/// Returns the highest tombstone index under a prefix.
fn tombstone_index(tombstones: &Rows<Index>, prefix: &[u8]) -> Index {
    tombstones.iter_prefix(prefix).map(|slot| slot.value).max().unwrap_or(0)
}

const KV_TABLES: [Table; 2] = [Table::Kvs, Table::Tombstones];

impl Snapshot {
    /// Returns the entry for a key. A missing key gets the index of the KV tables.
    pub fn kv_get(&self, ws: &mut WatchSet, key: &str) -> (Index, Option<Arc<DirEntry>>) {
        ws.watch(Space::Kv, key.as_bytes());
        match self.tables().entry(key) {
            Some(row) => (row.modify_index, Some(row.clone())),
            None => {
                ws.depend_tables(&KV_TABLES);
                (self.tables().indexes.max(&KV_TABLES), None)
            }
        }
    }

    /// Returns the index of a listing (`spec/semantics.md` 3): the highest among its rows and
    /// tombstones. With neither, or for the empty prefix, it is the index of the KV tables.
    ///
    /// A prefix without keys also watches the nearest branch of the tree that has keys. That way,
    /// clients that query a series of mostly empty directories notice a change in any of them.
    fn kv_list_index(&self, ws: &mut WatchSet, prefix: &str, rows_index: Index) -> Index {
        ws.watch(Space::KvPrefix, prefix.as_bytes());
        if rows_index == 0 {
            let shared = self.tables().kvs.shared_with(prefix.as_bytes());
            ws.watch(Space::KvPrefix, &prefix.as_bytes()[..shared]);
        }
        let prefix_index = match prefix {
            "" => 0,
            _ => rows_index.max(tombstone_index(&self.tables().tombstones, prefix.as_bytes())),
        };
        if prefix_index > 0 {
            return prefix_index;
        }
        ws.depend_tables(&KV_TABLES);
        self.tables().indexes.max(&KV_TABLES)
    }

    /// Returns the index of the whole KV store, which advances with any change to a key.
    pub fn keys_index(&self, ws: &mut WatchSet) -> Index {
        self.kv_list_index(ws, "", 0)
    }

    /// Returns the entries under a prefix, in key order.
    pub fn kv_list(&self, ws: &mut WatchSet, prefix: &str) -> (Index, Vec<Arc<DirEntry>>) {
        let rows: Vec<_> = self.tables().kvs.iter_prefix(prefix.as_bytes()).cloned().collect();
        let highest = rows.iter().map(|row| row.modify_index).max().unwrap_or(0);
        (self.kv_list_index(ws, prefix, highest), rows)
    }

    /// Returns the key names under a prefix, truncated after the first `separator` that follows the
    /// prefix.
    ///
    /// Keys are filtered by `is_visible`. A truncated name is listed if at least one key under it
    /// is visible.
    pub fn kv_keys(
        &self,
        ws: &mut WatchSet,
        prefix: &str,
        separator: &str,
        mut is_visible: impl FnMut(&str) -> bool,
    ) -> (Index, Vec<String>) {
        let mut names: Vec<String> = Vec::new();
        let index = self.kv_folded(ws, prefix, separator, |row, name| {
            if is_visible(&row.key) && names.last().is_none_or(|last| last != name) {
                names.push(name.into());
            }
        });
        (index, names)
    }

    /// Calls `each` for the entries under a prefix, in key order, with the key truncated after the
    /// next separator.
    fn kv_folded(
        &self,
        ws: &mut WatchSet,
        prefix: &str,
        separator: &str,
        mut each: impl FnMut(&DirEntry, &str),
    ) -> Index {
        let mut highest = 0;
        for row in self.tables().kvs.iter_prefix(prefix.as_bytes()) {
            highest = highest.max(row.modify_index);
            let cut = if separator.is_empty() { None } else { row.key[prefix.len()..].find(separator) };
            let name = match cut {
                Some(at) => &row.key[..prefix.len() + at + separator.len()],
                None => &row.key[..],
            };
            each(row, name);
        }
        self.kv_list_index(ws, prefix, highest)
    }

    /// Describes the keys under a prefix without their values. A name truncated at the separator
    /// aggregates all keys under it that `is_visible` allows.
    pub fn kv_describe(
        &self,
        ws: &mut WatchSet,
        prefix: &str,
        separator: &str,
        mut is_visible: impl FnMut(&str) -> bool,
    ) -> (Index, Vec<KeyDescription>) {
        let mut descriptions: Vec<KeyDescription> = Vec::new();
        let index = self.kv_folded(ws, prefix, separator, |row, name| {
            if !is_visible(&row.key) {
                return;
            }
            let is_directory = !separator.is_empty() && name.len() > prefix.len() && name.ends_with(separator);
            match descriptions.last_mut().filter(|last| is_directory && last.key == name) {
                Some(directory) => {
                    directory.count += 1;
                    directory.size += row.value.0.len();
                    directory.modify_index = directory.modify_index.max(row.modify_index);
                }
                None if is_directory => descriptions.push(KeyDescription {
                    key: name.to_owned(),
                    count: 1,
                    size: row.value.0.len(),
                    modify_index: row.modify_index,
                    ..KeyDescription::default()
                }),
                None => descriptions.push(describe(row)),
            }
        });
        (index, descriptions)
    }

    /// Returns the keys under a prefix that a session holds.
    pub fn kv_held(&self, ws: &mut WatchSet, session: &str, prefix: &str) -> (Index, Vec<KeyDescription>) {
        let start = held_key(session, prefix);
        let key_offset = start.len() - prefix.len();
        let keys = self.tables().kvs_by_session.iter_prefix(&start).map(|slot| &slot.key()[key_offset..]);
        let held = keys.filter_map(|key| self.tables().kvs.get(key)).map(|row| describe(row)).collect();
        (self.keys_index(ws), held)
    }

    /// Returns the index of the last key deletion. The leader's tombstone GC watches it.
    pub fn tombstone_index(&self, ws: &mut WatchSet) -> Index {
        ws.watch_table(Table::Tombstones);
        self.tables().indexes.table(Table::Tombstones)
    }
}

/// An error writing a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KvError {
    #[error("Invalid KVS operation '{}'", verb(*_0))]
    InvalidOp(KvOp),
    #[error("missing session")]
    MissingSession,
    #[error("invalid session {0:?}")]
    UnknownSession(String),
}
