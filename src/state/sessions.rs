//! The `sessions` table: creation and invalidation (`spec/semantics.md` 7, 6.4, 6.5).

use crate::catalog::nodes::MissingNode;
use crate::storage::index::Table;
use crate::storage::key::{join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::{Tables, Writer};
use crate::storage::watch::Space;
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use tribune_types::{Index, Session, SessionOp, SessionRequest};

impl Tables {
    /// Returns a session by ID.
    pub fn session(&self, id: &str) -> Option<&Arc<Session>> {
        self.sessions.get(&join(&[id])).map(|slot| &slot.value)
    }
}

impl Writer {
    /// Creates or destroys a session.
    pub fn apply_session(&mut self, request: &SessionRequest) -> Result<Outcome, SessionError> {
        match request.op {
            SessionOp::Create => self.create_session(&request.session).map(Outcome::Session),
            SessionOp::Destroy => {
                self.delete_session(&request.session.id);
                Ok(Outcome::Done)
            }
        }
    }

    fn create_session(&mut self, session: &Session) -> Result<String, SessionError> {
        if session.id.is_empty() {
            return Err(SessionError::MissingId);
        }
        let mut row = session.clone();
        match row.behavior.as_str() {
            "" => row.behavior = "release".into(),
            "release" | "delete" => {}
            other => return Err(SessionError::InvalidBehavior(other.to_owned())),
        }
        if self.tables.node(&row.node).is_none() {
            return Err(MissingNode.into());
        }
        self.session_checks_pass(&row)?;
        (row.create_index, row.modify_index) = (self.index, self.index);
        let id = row.id.clone();
        let output = format!("Session '{id}' in force");
        let row = self.put_session(row);
        self.update_session_checks(&row, "passing", output);
        Ok(id)
    }

    /// Stores a session unchanged, replacing one with the same ID.
    pub fn put_session(&mut self, row: Session) -> Arc<Session> {
        let row = Arc::new(row);
        if let Some(old) = self.tables.sessions.remove(&join(&[&row.id])) {
            self.unlink_session(&old.value);
        }
        let tables = &mut self.tables;
        tables.sessions.insert(Slot::new(&join(&[&row.id]), row.clone()));
        tables.sessions_by_node.insert(Slot::new(&join(&[&row.node, &row.id]), row.clone()));
        for check in row.check_ids() {
            tables.sessions_by_check.insert(Slot::new(&join(&[&row.node, check, &row.id]), row.clone()));
        }
        self.touch_session(&row);
        row
    }

    /// Removes a session from the indexes by node and by check.
    fn unlink_session(&mut self, row: &Session) {
        self.tables.sessions_by_node.remove(&join(&[&row.node, &row.id]));
        for check in row.check_ids() {
            self.tables.sessions_by_check.remove(&join(&[&row.node, check, &row.id]));
        }
    }

    fn touch_session(&mut self, row: &Session) {
        self.bump_table(Table::Sessions);
        self.touch(Space::Session, &row.id);
        self.touch(Space::NodeSessions, &row.node);
    }

    /// Invalidates a session: releases or deletes its keys and starts their lock delay. A missing
    /// session is ignored.
    pub fn delete_session(&mut self, id: &str) {
        let Some(row) = self.tables.sessions.remove(&join(&[id])).map(|slot| slot.value) else { return };
        self.unlink_session(&row);
        self.touch_session(&row);
        for entry in self.held_by(&row.id) {
            self.kv_session_ended(&entry, row.behavior == "delete");
            self.delays.push((entry, row.lock_delay));
        }
        self.delete_queries_of(&row.id);
        self.update_session_checks(&row, "critical", format!("Session '{}' is invalid", row.id));
    }
}

impl Snapshot {
    fn session_index(&self, ws: &mut WatchSet) -> Index {
        ws.depend_tables(&[Table::Sessions]);
        self.tables().indexes.table(Table::Sessions)
    }

    /// Returns a session by ID.
    pub fn session(&self, ws: &mut WatchSet, id: &str) -> (Index, Option<Arc<Session>>) {
        ws.watch(Space::Session, lower(id).as_bytes());
        (self.session_index(ws), self.tables().session(id).cloned())
    }

    /// Returns all sessions, sorted by ID.
    pub fn sessions(&self, ws: &mut WatchSet) -> (Index, Vec<Arc<Session>>) {
        ws.watch_table(Table::Sessions);
        let rows = self.tables().sessions.iter().map(|slot| slot.value.clone()).collect();
        (self.session_index(ws), rows)
    }

    /// Returns a node's sessions, sorted by ID.
    pub fn node_sessions(&self, ws: &mut WatchSet, node: &str) -> (Index, Vec<Arc<Session>>) {
        ws.watch(Space::NodeSessions, lower(node).as_bytes());
        let rows = self.tables().sessions_by_node.iter_prefix(&join(&[node]));
        (self.session_index(ws), rows.map(|slot| slot.value.clone()).collect())
    }
}

/// An error creating a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error("Missing session ID")]
    MissingId,
    #[error("Invalid session behavior: {0}")]
    InvalidBehavior(String),
    #[error(transparent)]
    MissingNode(#[from] MissingNode),
    #[error("Missing check '{0}' registration")]
    MissingCheck(String),
    #[error("Check '{0}' is in critical state")]
    CriticalCheck(String),
}
