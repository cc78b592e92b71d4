//! The traits that RPC handlers implement, and the types that reads return.

use crate::Server;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::borrow::Borrow;
use std::hash::Hash;
use std::sync::Arc;
use tribune_acl::{Access, Authorizer, Resource};
use tribune_filter::{Filter, Filterable};
use tribune_messages::requests::{ReadReply, ReadRequest};
use tribune_rpc::Method;
use tribune_state::{Snapshot, WatchSet};
use tribune_types::{Index, QueryMeta, Result};

/// Which server handles a method (`spec/semantics.md` 11.2). Except with `Here`, a request for
/// another datacenter is forwarded there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// The leader, or for a stale read any server that has state.
    Leader,
    /// The leader, even for stale requests.
    LeaderAlways,
    /// Any server of the datacenter.
    Datacenter,
    /// The server that receives the request.
    Here,
}

/// An RPC method with a handler.
pub trait Endpoint: Method {
    /// Which server handles the method. [`Server::call`] forwards the request to it.
    const SERVED_BY: ServedBy = ServedBy::Leader;

    /// Returns whether a server in a secondary datacenter forwards this request to the primary.
    fn for_primary(server: &Server, args: &Self::Args) -> bool {
        let _ = (server, args);
        false
    }

    /// Whether `for_primary` also applies when ACLs are disabled.
    const WITHOUT_ACL: bool = false;

    /// Adjusts a request before it is forwarded to the primary datacenter.
    fn adjust_for_primary(args: &mut Self::Args) {
        let _ = args;
    }

    /// Handles one request, after any forwarding.
    fn serve(server: &Server, args: Self::Args) -> BoxFuture<'_, Result<Self::Reply>>;
}

/// A read-only method that evaluates against one state snapshot. It supports blocking queries, and
/// identical requests can share its result.
pub trait ReadEndpoint: Method<Args: ReadRequest + Hash + Eq, Reply: ReadReply + Clone> {
    /// Maximum size of a body that is cached for later readers.
    const MAX_CACHED_BYTES: usize = 2 << 20;

    /// HTTP honours `?cached` (`spec/semantics.md` 24.1).
    const CACHED: bool = false;

    /// Evaluates the query once. It must depend on nothing but its arguments and what it reads
    /// through `cx`.
    ///
    /// # Errors
    /// Returns an error if the request is invalid or not permitted.
    fn read(cx: &mut ReadContext<'_>, args: &Self::Args) -> Result<Self::Reply>;

    /// Returns whether identical requests may share a result. Must be false if the result depends
    /// on more than the watched rows.
    fn shareable(args: &Self::Args) -> bool {
        let _ = args;
        true
    }

    /// Returns whether a reply from another server maps to HTTP 404. This mirrors what `read`
    /// reports through [`ReadContext::found`].
    fn is_not_found(args: &Self::Args, reply: &Self::Reply) -> bool {
        let _ = (args, reply);
        false
    }

    /// Returns whether a server in a secondary datacenter forwards this read to the primary.
    fn reads_primary(server: &Server, args: &Self::Args) -> bool {
        let _ = (server, args);
        false
    }

    /// Adjusts a read before it is forwarded to the primary datacenter.
    fn adjust_read_for_primary(args: &mut Self::Args) {
        let _ = args;
    }

    /// Records metrics for a served request. `empty` is true if it found nothing.
    fn record_metrics(args: &Self::Args, empty: bool) {
        let _ = (args, empty);
    }
}

/// Whether a query found what it was looking for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Found {
    /// There are rows, or an empty list is a valid result.
    #[default]
    Rows,
    /// There are no rows (HTTP 404). A blocking query returns when the index advances.
    Nothing,
    /// The requested item is absent. A blocking query keeps waiting while it stays absent
    /// (`spec/semantics.md` 4 d).
    Absent,
}

/// The inputs and side results of one query evaluation.
pub struct ReadContext<'a> {
    pub(super) server: &'a Server,
    /// The state snapshot to read.
    pub(super) state: &'a Snapshot,
    /// Collects the watches that invalidate the result.
    pub(super) watch: &'a mut WatchSet,
    /// The caller's permissions.
    pub(super) authorizer: &'a Authorizer,
    /// Set by the handler if the requested item was not found.
    pub(super) found: Found,
    /// The result has no rows; for metrics.
    pub(super) empty: bool,
    /// Whether the result is reported as filtered by ACLs.
    pub(super) filtered: bool,
}

impl ReadContext<'_> {
    /// Removes the rows that the caller may not read. `all` is true if the caller may read every
    /// possible row. Otherwise the result is marked as filtered even if nothing was removed, so
    /// that the flag does not reveal hidden rows.
    pub(super) fn filter_by_acl<T>(&mut self, rows: &mut Vec<T>, all: bool, may_see: impl Fn(&Authorizer, &T) -> bool) {
        if self.authorizer.allows_everything() {
            return;
        }
        rows.retain(|row| may_see(self.authorizer, row));
        self.filtered |= !all;
    }

    /// Returns true if the caller may read every name of this resource.
    pub(super) fn reads_all(&self, resource: Resource) -> bool {
        self.authorizer.allows_all(resource, Access::Read)
    }

    /// Marks the result as entirely hidden by ACLs. Returns an index that does not reveal whether
    /// the item exists.
    pub(super) fn hide(&mut self) -> Index {
        (self.filtered, self.empty) = (true, true);
        self.state.catalog_index(self.watch)
    }

    /// Retains the rows that match a filter expression. An empty expression matches all rows.
    ///
    /// # Errors
    /// Returns an error if the expression is invalid.
    pub(super) fn filter<T: Filterable, R: Borrow<T>>(&self, text: &str, rows: &mut Vec<R>) -> Result<()> {
        if text.is_empty() {
            return Ok(());
        }
        Filter::<T>::parse(text)?.retain(rows)
    }

    /// Returns whether the caller has this permission.
    pub(super) fn allows(&self, resource: Resource, access: Access, name: &str) -> bool {
        self.authorizer.allows(resource, access, name)
    }
}

/// An encoder for replies. `name` distinguishes the encodings of one method in the shared result
/// cache.
pub struct Encoding<R> {
    /// Unique among the encodings of a method (`json`, `json-pretty`, ...).
    pub name: &'static str,
    /// The encoder.
    pub encode: fn(&R) -> Result<Bytes>,
}

/// A typed or encoded reply, with the metadata that the HTTP layer needs.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadResponse<V> {
    /// Query metadata.
    pub meta: QueryMeta,
    /// The reply; also filled when `not_found`.
    pub body: V,
    /// Whether HTTP responds with 404, as for an absent key, an empty prefix or an unknown session.
    pub not_found: bool,
}

impl<V> ReadResponse<V> {
    /// Maps the body and keeps the metadata.
    pub fn map<W>(self, body: impl FnOnce(V) -> W) -> ReadResponse<W> {
        ReadResponse { meta: self.meta, body: body(self.body), not_found: self.not_found }
    }
}

/// A response with an encoded body.
pub type Encoded = ReadResponse<Bytes>;

/// A typed response that identical requests share.
pub type Shared<R> = ReadResponse<Arc<R>>;
