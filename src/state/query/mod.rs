//! The `prepared-queries` table: definitions and their resolution by name or ID
//! (`spec/semantics.md` 17).

mod expression;
pub(super) mod template;

use crate::storage::index::Table;
use crate::storage::key::{join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::{Tables, Writer};
use crate::storage::watch::Space;
use crate::{Outcome, Snapshot, WatchSet};
use std::sync::Arc;
use template::{Template, TemplateError};
use tribune_types::prepared_query::{PreparedQuery, PreparedQueryOp, PreparedQueryRequest};
use tribune_types::{Index, Result};

/// A stored prepared query.
#[derive(Debug)]
pub struct Query {
    /// The definition as stored.
    pub definition: Arc<PreparedQuery>,
    /// The compiled template. One from a snapshot may use syntax that Tribune does not support.
    template: Option<Result<Template, TemplateError>>,
}

impl Query {
    fn new(definition: PreparedQuery) -> Query {
        let template = definition.is_template().then(|| Template::compile(&definition));
        Query { definition: Arc::new(definition), template }
    }

    fn resolve(&self, name: &str, segment: &str) -> Result<Arc<PreparedQuery>, QueryError> {
        match &self.template {
            None => Ok(self.definition.clone()),
            Some(Err(error)) => Err(QueryError::Compile(error.clone())),
            Some(Ok(template)) => {
                template.render(&self.definition, name, segment).map(Arc::new).map_err(QueryError::Render)
            }
        }
    }
}

/// Returns Consul's index error if `id` is not a valid UUID.
fn check_id(id: &str) -> Result<(), IdError> {
    if id.len() != 36 {
        return Err(IdError::Length);
    }
    let hyphens = id.matches('-').count();
    if hyphens > 4 {
        return Err(IdError::Hyphens(hyphens));
    }
    let hex = id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    if !hex || (36 - hyphens) % 2 == 1 { Err(IdError::NotHex) } else { Ok(()) }
}

/// Returns whether a string has the format of a UUID.
fn is_id(text: &str) -> bool {
    tribune_types::validate::check_uuid(text).is_ok()
}

impl Tables {
    fn check_query_session(&self, definition: &PreparedQuery) -> Result<(), QueryError> {
        let session = &definition.session;
        if session.is_empty() {
            return Ok(());
        }
        check_id(session).map_err(QueryError::InvalidSessionId)?;
        self.session(session).map(drop).ok_or_else(|| QueryError::UnknownSession(session.to_owned()))
    }

    /// Returns a query by ID.
    fn query(&self, id: &str) -> Option<&Arc<Query>> {
        self.queries.get(&join(&[id])).map(|slot| &slot.value)
    }

    /// Returns a query by its exact name.
    fn query_named(&self, name: &str) -> Option<&Arc<Query>> {
        self.queries_by_name.get(&join(&[name])).map(|slot| &slot.value)
    }
}

impl Writer {
    /// Stores or removes a definition.
    pub fn apply_query(&mut self, request: &PreparedQueryRequest) -> Result<Outcome, QueryError> {
        let definition = request.query.as_ref().ok_or(QueryError::MissingQuery)?;
        match request.op {
            PreparedQueryOp::Create | PreparedQueryOp::Update => self.set_query(definition)?,
            PreparedQueryOp::Delete => self.delete_query(&definition.id),
        }
        Ok(Outcome::Done)
    }

    fn set_query(&mut self, definition: &PreparedQuery) -> Result<(), QueryError> {
        if definition.id.is_empty() {
            return Err(QueryError::MissingId);
        }
        let existing = self.tables.query(&definition.id).cloned();
        self.check_query_name(definition)?;
        self.tables.check_query_session(definition)?;
        let create_index = existing.as_ref().map_or(self.index, |row| row.definition.create_index);
        let row = Query::new(PreparedQuery { create_index, modify_index: self.index, ..definition.clone() });
        if let Some(Err(error)) = &row.template {
            return Err(QueryError::Compile(error.clone()));
        }
        self.store_query(row);
        Ok(())
    }

    /// Checks that a name is unique and does not equal the ID of a query.
    fn check_query_name(&self, definition: &PreparedQuery) -> Result<(), QueryError> {
        let name = &definition.name;
        let other = |row: Option<&Arc<Query>>| row.is_some_and(|row| row.definition.id != definition.id);
        if !name.is_empty() {
            if other(self.tables.query_named(name)) {
                return Err(QueryError::NameTaken(name.to_owned()));
            }
        } else if definition.is_template() && other(self.tables.query_templates.get(b"").map(|slot| &slot.value)) {
            return Err(QueryError::DuplicateCatchAll);
        }
        if is_id(name) && self.tables.query(name).is_some() {
            return Err(QueryError::NameIsId(name.to_owned()));
        }
        Ok(())
    }

    /// Stores a definition from a snapshot unchanged. A template that fails to compile is kept and
    /// returns the error when resolved.
    pub fn put_query(&mut self, definition: PreparedQuery) {
        self.store_query(Query::new(definition));
    }

    fn store_query(&mut self, row: Query) {
        let row = Arc::new(row);
        let definition = row.definition.clone();
        if let Some(old) = self.tables.query(&definition.id).cloned() {
            self.unlink_query(&old.definition);
        }
        let tables = &mut self.tables;
        tables.queries.insert(Slot::new(&join(&[&definition.id]), row.clone()));
        if !definition.name.is_empty() {
            tables.queries_by_name.insert(Slot::new(&join(&[&definition.name]), row.clone()));
        }
        if definition.is_template() {
            tables.query_templates.insert(Slot::new(lower(&definition.name).as_bytes(), row.clone()));
        }
        if !definition.session.is_empty() {
            tables.queries_by_session.insert(Slot::new(&join(&[&definition.session, &definition.id]), row));
        }
        self.touch_query(&definition.id);
    }

    /// Removes a definition from the secondary indexes.
    fn unlink_query(&mut self, definition: &PreparedQuery) {
        let tables = &mut self.tables;
        tables.queries_by_name.remove(&join(&[&definition.name]));
        if definition.is_template() {
            tables.query_templates.remove(lower(&definition.name).as_bytes());
        }
        tables.queries_by_session.remove(&join(&[&definition.session, &definition.id]));
    }

    fn touch_query(&mut self, id: &str) {
        self.bump_table(Table::PreparedQueries);
        self.touch(Space::Query, id);
    }

    fn delete_query(&mut self, id: &str) {
        let Some(row) = self.tables.queries.remove(&join(&[id])).map(|slot| slot.value) else { return };
        self.unlink_query(&row.definition);
        self.touch_query(id);
    }

    /// Removes the definitions that are bound to a session.
    pub fn delete_queries_of(&mut self, session: &str) {
        let bound = self.tables.queries_by_session.iter_prefix(&join(&[session]));
        let bound: Vec<_> = bound.map(|slot| slot.value.definition.clone()).collect();
        bound.iter().for_each(|definition| self.delete_query(&definition.id));
    }
}

impl Snapshot {
    fn query_index(&self, ws: &mut WatchSet) -> Index {
        ws.depend_tables(&[Table::PreparedQueries]);
        self.tables().indexes.table(Table::PreparedQueries)
    }

    /// Checks that the session a query is bound to exists.
    ///
    /// # Errors
    /// Returns `invalid session ...` if it does not.
    pub fn check_query_session(&self, definition: &PreparedQuery) -> Result<()> {
        Ok(self.tables().check_query_session(definition)?)
    }

    /// Returns a definition by ID.
    ///
    /// # Errors
    /// Returns an error if `id` is not a UUID.
    pub fn prepared_query(&self, ws: &mut WatchSet, id: &str) -> Result<(Index, Option<Arc<PreparedQuery>>)> {
        check_id(id).map_err(QueryError::InvalidId)?;
        ws.watch(Space::Query, lower(id).as_bytes());
        Ok((self.query_index(ws), self.tables().query(id).map(|row| row.definition.clone())))
    }

    /// Returns all definitions, sorted by ID.
    pub fn prepared_queries(&self, ws: &mut WatchSet) -> (Index, Vec<Arc<PreparedQuery>>) {
        ws.watch_table(Table::PreparedQueries);
        let rows = self.tables().queries.iter().map(|slot| slot.value.definition.clone()).collect();
        (self.query_index(ws), rows)
    }

    /// Resolves an ID or a name to a definition and renders it (`spec/semantics.md` 17.3).
    ///
    /// # Errors
    /// Returns an error if the ID is that of a template, or if the template cannot be rendered for
    /// this name.
    pub fn resolve_query(&self, id_or_name: &str, segment: &str) -> Result<Option<Arc<PreparedQuery>>> {
        let tables = self.tables();
        if is_id(id_or_name)
            && let Some(row) = tables.query(id_or_name)
        {
            return match row.template {
                None => Ok(Some(row.definition.clone())),
                Some(_) => Err(QueryError::TemplateById.into()),
            };
        }
        let by_name = tables.query_named(id_or_name).filter(|_| !id_or_name.is_empty());
        let by_prefix = || tables.query_templates.longest_prefix(lower(id_or_name).as_bytes()).map(|slot| &slot.value);
        Ok(by_name.or_else(by_prefix).map(|row| row.resolve(id_or_name, segment)).transpose()?)
    }
}

/// An error writing or resolving a prepared query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    #[error("missing prepared query")]
    MissingQuery,
    #[error("missing query ID")]
    MissingId,
    #[error("failed prepared query lookup: {0}")]
    InvalidId(#[source] IdError),
    #[error("name '{0}' aliases an existing query name")]
    NameTaken(String),
    #[error("name '{0}' aliases an existing query ID")]
    NameIsId(String),
    #[error("a query template with an empty name already exists")]
    DuplicateCatchAll,
    #[error("invalid session: {0}")]
    InvalidSessionId(#[source] IdError),
    #[error("invalid session {0:?}")]
    UnknownSession(String),
    #[error("prepared query templates can only be resolved up by name, not by ID")]
    TemplateById,
    #[error("failed compiling template: {0}")]
    Compile(#[source] TemplateError),
    #[error(transparent)]
    Render(#[from] TemplateError),
}

/// A query or session ID that is not a UUID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    #[error("index error: UUID must be 36 characters")]
    Length,
    #[error("index error: UUID should have maximum of 4 \"-\"; got {0}")]
    Hyphens(usize),
    #[error("index error: UUID must be hexadecimal")]
    NotHex,
}
