//! Per-client-IP accounting of connections, in-flight requests and memory budgets
//! (`docs/limits.md`).

use crate::Settings;
use crate::middleware::response_budget::ResponseBudget;
use crate::middleware::upload;
use hyper::http::Extensions;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tribune_agent::Agent;
use tribune_rpc::Budget;

/// In-flight requests allowed per client IP for each connection it may have. Without this, HTTP/2
/// multiplexing would bypass the connection limit.
const REQUESTS_PER_CONNECTION: usize = 16;

/// The resource usage of one client IP.
pub struct Client {
    connections: AtomicUsize,
    requests: AtomicUsize,
    /// The memory budget for its request bodies.
    pub body_budget: Arc<Budget>,
    /// The memory budget for responses that it has not read yet.
    pub response_budget: Arc<ResponseBudget>,
}

impl Client {
    fn new(body_budget: Arc<Budget>, response_budget: Arc<ResponseBudget>) -> Arc<Client> {
        Arc::new(Client {
            connections: AtomicUsize::new(0),
            requests: AtomicUsize::new(0),
            body_budget,
            response_budget,
        })
    }
}

/// All clients that have an open connection.
pub struct Clients {
    by_address: Mutex<HashMap<IpAddr, Arc<Client>>>,
    /// Shared by Unix socket clients, which are subject only to the global budgets.
    pub local: Arc<Client>,
}

impl Clients {
    /// Creates an empty registry.
    pub fn new() -> Clients {
        Clients { by_address: Mutex::default(), local: Client::new(upload::budget(), ResponseBudget::new_global()) }
    }
}

/// A permit for one connection of a client IP.
pub struct ConnectionSlot<'a> {
    clients: &'a Clients,
    address: IpAddr,
    /// The client that holds the permit.
    pub client: Arc<Client>,
}

impl<'a> ConnectionSlot<'a> {
    /// Acquires a permit, or returns `None` if the client already has `limit` connections. 0 means
    /// no limit.
    pub fn take(clients: &'a Clients, address: IpAddr, limit: usize) -> Option<ConnectionSlot<'a>> {
        let mut by_address = clients.by_address.lock();
        let new = || {
            let all = &clients.local;
            Client::new(upload::client_budget(&all.body_budget), ResponseBudget::for_client(&all.response_budget))
        };
        let client = by_address.entry(address).or_insert_with(new).clone();
        if limit > 0 && client.connections.load(Relaxed) >= limit {
            return None;
        }
        client.connections.fetch_add(1, Relaxed);
        Some(ConnectionSlot { clients, address, client })
    }
}

impl Drop for ConnectionSlot<'_> {
    fn drop(&mut self) {
        let mut by_address = self.clients.by_address.lock();
        if self.client.connections.fetch_sub(1, Relaxed) == 1 {
            by_address.remove(&self.address);
        }
    }
}

/// The per-connection context: the client and the agent that serves it.
pub struct Origin {
    /// The agent.
    pub agent: Agent,
    /// The API's settings.
    pub settings: Arc<Settings>,
    /// The client's address, or `None` on a Unix socket.
    pub address: Option<SocketAddr>,
    /// The client's resource usage.
    pub client: Arc<Client>,
}

impl Origin {
    /// Returns the origin stored in a request's extensions.
    pub fn from_extensions(extensions: &Extensions) -> &Arc<Origin> {
        extensions.get().expect("middleware adds the origin to every request")
    }
}

/// Formats the client address for logs.
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Some(address) => address.fmt(f),
            None => f.write_str("@"),
        }
    }
}

/// A permit for one in-flight request of a client IP.
pub struct RequestPermit(Arc<Origin>);

impl RequestPermit {
    /// Acquires a permit, or returns `None` if the client is at its limit. Unix sockets have no
    /// limit.
    pub fn take(origin: &Arc<Origin>) -> Option<RequestPermit> {
        let permit = RequestPermit(origin.clone());
        let before = origin.client.requests.fetch_add(1, Relaxed);
        let fits = || {
            let limit = origin.agent.config().limits.http_max_conns_per_client * REQUESTS_PER_CONNECTION;
            before < limit || limit == 0
        };
        // Fast path: one connection's worth is always allowed, without loading the configuration.
        (origin.address.is_none() || before < REQUESTS_PER_CONNECTION || fits()).then_some(permit)
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.0.client.requests.fetch_sub(1, Relaxed);
    }
}
