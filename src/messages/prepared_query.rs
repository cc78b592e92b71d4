//! Requests and replies that read and execute prepared queries (`spec/rpc.md` 10).

use crate::requests::{Request, read_requests, replies};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tribune_types::prepared_query::{PreparedQuery, PreparedQueryRequest, QueryDns};
use tribune_types::{CheckServiceNode, QueryOptions, QuerySource};

impl Request for PreparedQueryRequest {
    fn datacenter(&self) -> &str {
        &self.datacenter
    }
    fn datacenter_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.datacenter)
    }
    fn token(&self) -> &str {
        &self.token
    }
    fn token_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.token)
    }
}

read_requests! {
    /// Reads one definition.
    PreparedQuerySpecificRequest {
        /// The query ID.
        #[serde(rename = "QueryID")]
        query_id: String,
    }
    /// Runs or explains a query.
    PreparedQueryExecuteRequest {
        /// An ID, a name, or a name that matches a template.
        #[serde(rename = "QueryIDOrName")]
        query_id_or_name: String,
        /// Maximum number of instances to return; 0 or less means no limit.
        limit: i64,
        /// Returns mesh-capable endpoints, regardless of the definition.
        connect: bool,
        /// Sorts by distance from this source, overriding the definition.
        source: QuerySource,
        /// The requesting agent.
        agent: QuerySource,
    }
    /// Runs a rendered definition in another datacenter.
    PreparedQueryExecuteRemoteRequest {
        /// The definition.
        #[serde(rename = "Query")]
        definition: PreparedQuery,
        /// Maximum number of instances to return; 0 or less means no limit.
        limit: i64,
        /// Returns mesh-capable endpoints, regardless of the definition.
        connect: bool,
    }
}

replies! {
    /// Definitions.
    IndexedPreparedQueries {
        /// The definitions by id.
        queries: Vec<Arc<PreparedQuery>>,
    }
    /// A definition as a lookup renders it.
    PreparedQueryExplainResponse {
        /// The rendered definition.
        query: PreparedQuery,
    }
    /// The result of executing a query.
    PreparedQueryExecuteResponse {
        /// The service that was queried.
        service: String,
        /// Instances with nodes and checks.
        nodes: Vec<CheckServiceNode>,
        /// Options for DNS responses.
        #[serde(rename = "DNS")]
        dns: QueryDns,
        /// The datacenter that provided the results.
        datacenter: String,
        /// Peer whose instances these are.
        peer_name: String,
        /// Number of failover targets that were tried.
        failovers: i64,
    }
}
