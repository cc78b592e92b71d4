//! Atomic transactions. Operations run in order and each sees the effects of earlier ones
//! (`spec/semantics.md` 8).

use crate::Snapshot;
use crate::catalog::checks::CheckError;
use crate::catalog::nodes::NodeError;
use crate::catalog::services::ServiceError;
use crate::kv::{KvError, verb};
use crate::storage::tables::Writer;
use std::sync::Arc;
use tribune_types::txn::{
    CatalogVerb, TxnCheckOp, TxnError, TxnKvOp, TxnNodeOp, TxnOp, TxnResponse, TxnResult, TxnServiceOp,
};
use tribune_types::validate::CheckBudget;
use tribune_types::{Blob, DirEntry, KvOp, Node};

type Results = Result<Vec<TxnResult>, OpError>;

/// Builds the result for a key. Only reads include the value.
fn key_result(row: &Arc<DirEntry>, with_value: bool) -> TxnResult {
    let row = if with_value { row.clone() } else { Arc::new(DirEntry { value: Blob::default(), ..(**row).clone() }) };
    TxnResult { kv: Some(row), ..Default::default() }
}

impl Writer {
    /// Runs all operations and reports every failure. After any failure the caller must roll back.
    pub fn txn(&mut self, ops: &[TxnOp]) -> TxnResponse {
        let mut results = Vec::new();
        let mut errors = Vec::new();
        let mut budget = CheckBudget::default();
        for (op_index, op) in ops.iter().enumerate() {
            match self.txn_op(op, &mut budget) {
                Ok(mut more) => results.append(&mut more),
                Err(error) => errors.push(TxnError { op_index, what: error.to_string() }),
            }
        }
        if errors.is_empty() {
            TxnResponse { results: Some(results), errors: None }
        } else {
            TxnResponse { results: None, errors: Some(errors) }
        }
    }

    fn txn_op(&mut self, op: &TxnOp, budget: &mut CheckBudget) -> Results {
        match op {
            TxnOp { kv: Some(op), .. } => self.txn_kv(op),
            TxnOp { node: Some(op), .. } => self.txn_node(op),
            TxnOp { service: Some(op), .. } => self.txn_service(op),
            TxnOp { check: Some(op), .. } => self.txn_check(op, budget),
            TxnOp { session: Some(op), .. } if op.verb == CatalogVerb::Delete => {
                self.delete_session(&op.session.id);
                Ok(Vec::new())
            }
            TxnOp { session: Some(op), .. } => Err(OpError::UnknownSessionVerb(op.verb)),
            _ => Err(OpError::Empty),
        }
    }

    fn txn_kv(&mut self, op: &TxnKvOp) -> Results {
        let entry = &op.dir_ent;
        let key = &entry.key;
        let written = |row: Option<Arc<DirEntry>>, failure: OpError| match row {
            Some(row) => Ok(vec![key_result(&row, false)]),
            None => Err(failure),
        };
        match op.verb {
            KvOp::Set => Ok(vec![key_result(&self.kv_set(entry), false)]),
            KvOp::Cas => written(self.kv_cas(entry), OpError::StaleKeySet(key.to_owned())),
            KvOp::Lock => written(self.kv_lock(entry)?, OpError::LockHeld(key.to_owned())),
            KvOp::Unlock => written(self.kv_unlock(entry)?, OpError::LockNotHeld(key.to_owned())),
            KvOp::Delete => {
                self.kv_delete(key);
                Ok(Vec::new())
            }
            KvOp::DeleteTree => {
                self.kv_delete_tree(key);
                Ok(Vec::new())
            }
            KvOp::DeleteCas => match self.kv_delete_cas(key, entry.modify_index) {
                true => Ok(Vec::new()),
                false => Err(OpError::StaleKeyDelete(key.to_owned())),
            },
            _ => self.txn_kv_read(op),
        }
    }

    fn txn_kv_read(&mut self, op: &TxnKvOp) -> Results {
        let entry = &op.dir_ent;
        let key = &entry.key;
        let stored = self.tables.entry(key);
        match (op.verb, stored) {
            (KvOp::Get | KvOp::GetOrEmpty, Some(row)) => Ok(vec![key_result(row, true)]),
            (KvOp::Get, None) => Err(OpError::KeyNotFound(key.to_owned())),
            (KvOp::GetOrEmpty, None) => {
                let empty = DirEntry { key: key.clone(), ..Default::default() };
                Ok(vec![key_result(&Arc::new(empty), true)])
            }
            (KvOp::GetTree, _) => {
                Ok(self.tables.kvs.iter_prefix(key.as_bytes()).map(|row| key_result(row, true)).collect())
            }
            (KvOp::CheckIndex, None) => Err(OpError::IndexCheckWithoutKey(key.to_owned())),
            (KvOp::CheckIndex, Some(row)) if row.modify_index != entry.modify_index => Err(OpError::IndexMismatch {
                key: key.to_owned(),
                current: row.modify_index,
                expected: entry.modify_index,
            }),
            (KvOp::CheckSession, None) => Err(OpError::SessionCheckWithoutKey(key.to_owned())),
            (KvOp::CheckSession, Some(row)) if row.session != entry.session => Err(OpError::SessionMismatch {
                key: key.to_owned(),
                current: row.session.clone(),
                expected: entry.session.clone(),
            }),
            (KvOp::CheckIndex | KvOp::CheckSession, Some(row)) => Ok(vec![key_result(row, false)]),
            (KvOp::CheckNotExists, None) => Ok(Vec::new()),
            (KvOp::CheckNotExists, Some(_)) => Err(OpError::KeyExists(key.to_owned())),
            (other, _) => Err(OpError::UnknownKvVerb(other)),
        }
    }

    fn txn_node(&mut self, op: &TxnNodeOp) -> Results {
        let (name, index) = (&op.node.node, op.node.modify_index);
        match op.verb {
            CatalogVerb::Get => {}
            CatalogVerb::Set => self.ensure_node(op.node.clone())?,
            CatalogVerb::Cas => {
                if !self.ensure_node_cas(op.node.clone())? {
                    return Err(OpError::StaleNodeSet(name.to_owned()));
                }
            }
            CatalogVerb::Delete => {
                self.delete_node(name);
                return Ok(Vec::new());
            }
            CatalogVerb::DeleteCas => {
                if self.tables.node(name).is_none_or(|row| row.modify_index != index) {
                    return Err(OpError::StaleNodeDelete(name.to_owned()));
                }
                self.delete_node(name);
                return Ok(Vec::new());
            }
        }
        match self.txn_node_row(&op.node) {
            Some(row) => Ok(vec![TxnResult { node: Some(row.clone()), ..Default::default() }]),
            None => Err(OpError::NodeNotFound(name.to_owned())),
        }
    }

    /// A node is identified by its id if it has one, else by its name.
    fn txn_node_row(&self, node: &Node) -> Option<&Arc<Node>> {
        if node.id.is_empty() { self.tables.node(&node.node) } else { self.tables.node_by_id(&node.id) }
    }

    fn txn_service(&mut self, op: &TxnServiceOp) -> Results {
        let (node, id, index) = (&op.node, &op.service.id, op.service.modify_index);
        match op.verb {
            CatalogVerb::Get => {}
            CatalogVerb::Set => self.ensure_service(node, &op.service)?,
            CatalogVerb::Cas => {
                if !self.ensure_service_cas(node, &op.service)? {
                    return Err(OpError::StaleServiceSet { id: id.to_owned(), node: node.to_owned() });
                }
            }
            CatalogVerb::Delete => {
                self.delete_service(node, id);
                return Ok(Vec::new());
            }
            CatalogVerb::DeleteCas => {
                return match self.delete_service_cas(node, id, index) {
                    true => Ok(Vec::new()),
                    false => Err(OpError::StaleServiceDelete { id: id.to_owned(), node: node.to_owned() }),
                };
            }
        }
        match self.tables.service(node, id) {
            Some(row) => Ok(vec![TxnResult { service: Some(row.clone()), ..Default::default() }]),
            None => Err(OpError::ServiceNotFound { id: id.to_owned(), node: node.to_owned() }),
        }
    }

    fn txn_check(&mut self, op: &TxnCheckOp, budget: &mut CheckBudget) -> Results {
        if matches!(op.verb, CatalogVerb::Set | CatalogVerb::Cas) {
            self.charge_check(budget, &op.check)?;
        }
        let (node, id, index) = (&op.check.node, &op.check.check_id, op.check.modify_index);
        match op.verb {
            CatalogVerb::Get => {}
            CatalogVerb::Set => self.ensure_check(&op.check)?,
            CatalogVerb::Cas => {
                if !self.ensure_check_cas(&op.check)? {
                    return Err(OpError::StaleCheckSet { id: id.to_owned(), node: node.to_owned() });
                }
            }
            CatalogVerb::Delete => {
                self.delete_check(node, id);
                return Ok(Vec::new());
            }
            CatalogVerb::DeleteCas => {
                return match self.delete_check_cas(node, id, index) {
                    true => Ok(Vec::new()),
                    false => Err(OpError::StaleCheckDelete { id: id.to_owned(), node: node.to_owned() }),
                };
            }
        }
        match self.tables.check(node, id) {
            Some(row) => Ok(vec![TxnResult { check: Some(row.clone()), ..Default::default() }]),
            None => Err(OpError::CheckNotFound { id: id.to_owned(), node: node.to_owned() }),
        }
    }
}

fn catalog_verb(verb: CatalogVerb) -> String {
    serde_json::to_value(verb).ok().and_then(|name| name.as_str().map(String::from)).unwrap_or_default()
}

/// Returns whether an operation changes the state and must go through the Raft log.
pub fn is_write(op: &TxnOp) -> bool {
    let catalog = |verb: CatalogVerb| verb != CatalogVerb::Get;
    match op {
        TxnOp { kv: Some(op), .. } => matches!(
            op.verb,
            KvOp::Set | KvOp::Cas | KvOp::Lock | KvOp::Unlock | KvOp::Delete | KvOp::DeleteCas | KvOp::DeleteTree
        ),
        TxnOp { node: Some(op), .. } => catalog(op.verb),
        TxnOp { service: Some(op), .. } => catalog(op.verb),
        TxnOp { check: Some(op), .. } => catalog(op.verb),
        TxnOp { session, .. } => session.is_some(),
    }
}

/// Returns the error message of a read operation whose target does not exist.
pub fn not_found_message(op: &TxnOp) -> String {
    let response = Writer::default().txn(std::slice::from_ref(op));
    response.errors.and_then(|errors| errors.into_iter().next()).map(|error| error.what).unwrap_or_default()
}

impl Snapshot {
    /// Dry-runs a transaction against this state.
    pub fn txn_try(&self, ops: &[TxnOp]) -> TxnResponse {
        Writer::new(self.tables().clone()).txn(ops)
    }

    /// Runs a read-only transaction. Write operations are errors.
    pub fn txn_read(&self, ops: &[TxnOp]) -> TxnResponse {
        let writes = ops.iter().enumerate().filter(|(_, op)| is_write(op));
        let errors: Vec<_> =
            writes.map(|(op_index, _)| TxnError { op_index, what: OpError::ReadOnly.to_string() }).collect();
        if !errors.is_empty() {
            return TxnResponse { results: None, errors: Some(errors) };
        }
        self.txn_try(ops)
    }
}

/// The reason why one operation of a transaction failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum OpError {
    #[error("no operation specified")]
    Empty,
    #[error("cannot write in a read-only transaction")]
    ReadOnly,
    #[error("unknown session operation: {}", catalog_verb(*_0))]
    UnknownSessionVerb(CatalogVerb),
    #[error("unknown KV verb {:?}", verb(*_0))]
    UnknownKvVerb(KvOp),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error("key {0:?} doesn't exist")]
    KeyNotFound(String),
    #[error("key {0:?} exists")]
    KeyExists(String),
    #[error("failed to set key {0:?}, index is stale")]
    StaleKeySet(String),
    #[error("failed to delete key {0:?}, index is stale")]
    StaleKeyDelete(String),
    #[error("failed to lock key {0:?}, lock is already held")]
    LockHeld(String),
    #[error("failed to unlock key {0:?}, lock isn't held, or is held by another session")]
    LockNotHeld(String),
    #[error("failed to check index, key {0:?} doesn't exist")]
    IndexCheckWithoutKey(String),
    #[error("failed index check for key {key:?}, current modify index {current} != {expected}")]
    IndexMismatch { key: String, current: u64, expected: u64 },
    #[error("failed to check session, key {0:?} doesn't exist")]
    SessionCheckWithoutKey(String),
    #[error("failed session check for key {key:?}, current session {current:?} != {expected:?}")]
    SessionMismatch { key: String, current: String, expected: String },
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("node {0:?} doesn't exist")]
    NodeNotFound(String),
    #[error("failed to set node {0:?}, index is stale")]
    StaleNodeSet(String),
    #[error("failed to delete node {0:?}, index is stale")]
    StaleNodeDelete(String),
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error("service {id:?} on node {node:?} doesn't exist")]
    ServiceNotFound { id: String, node: String },
    #[error("failed to set service {id:?} on node {node:?}, index is stale")]
    StaleServiceSet { id: String, node: String },
    #[error("failed to delete service {id:?} on node {node:?}, index is stale")]
    StaleServiceDelete { id: String, node: String },
    #[error(transparent)]
    Check(#[from] CheckError),
    #[error("check {id:?} on node {node:?} doesn't exist")]
    CheckNotFound { id: String, node: String },
    #[error("failed to set check {id:?} on node {node:?}, index is stale")]
    StaleCheckSet { id: String, node: String },
    #[error("failed to delete check {id:?} on node {node:?}, index is stale")]
    StaleCheckDelete { id: String, node: String },
}
