//! Who asks: the clients of the API with their connections, their requests under way, and the memory that these may take
//! (`docs/limits.md`).

use super::repeats::Repeats;
use super::unread::Unread;
use super::{Settings, upload};
use hyper::http::Extensions;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tribune_agent::Agent;
use tribune_rpc::Budget;

/// Requests under way of one client address, for each connection that it may have. Over HTTP/2 a client could have more.
const REQUESTS_PER_CONNECTION: usize = 16;

/// What a client address has.
pub struct Client {
    connections: AtomicUsize,
    requests: AtomicUsize,
    /// The memory for the bodies of its requests.
    pub bodies: Arc<Budget>,
    /// The answers that it has yet to read.
    pub unread: Arc<Unread>,
}

impl Client {
    fn new(bodies: Arc<Budget>, unread: Arc<Unread>) -> Arc<Client> {
        Arc::new(Client { connections: AtomicUsize::new(0), requests: AtomicUsize::new(0), bodies, unread })
    }
}

/// All clients with a connection.
pub struct Clients {
    by_address: Mutex<HashMap<IpAddr, Arc<Client>>>,
    /// Those of unix sockets, who have no bounds but those of all together.
    pub local: Arc<Client>,
}

impl Clients {
    /// Nobody yet.
    pub fn new() -> Clients {
        Clients { by_address: Mutex::default(), local: Client::new(upload::budget(), Unread::of_all()) }
    }
}

/// One of the connections that a client address may have.
pub struct ConnectionSlot<'a> {
    clients: &'a Clients,
    address: IpAddr,
    /// Whose it is.
    pub client: Arc<Client>,
}

impl<'a> ConnectionSlot<'a> {
    /// None when there are `limit` already; 0 is no limit.
    pub fn take(clients: &'a Clients, address: IpAddr, limit: usize) -> Option<ConnectionSlot<'a>> {
        let mut by_address = clients.by_address.lock();
        let new = || {
            let all = &clients.local;
            Client::new(upload::budget_of_client(&all.bodies), Unread::of_client(&all.unread))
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

/// Where the requests of a connection come from, and the agent that they ask.
pub struct Origin {
    /// The agent.
    pub agent: Agent,
    /// Settings of its API.
    pub settings: Arc<Settings>,
    /// The answers that it may give again.
    pub repeats: Arc<Repeats>,
    /// Address of the client; none on unix sockets.
    pub address: Option<SocketAddr>,
    /// What the client has.
    pub client: Arc<Client>,
}

impl Origin {
    /// That of a request, by its extensions.
    pub fn of(extensions: &Extensions) -> &Arc<Origin> {
        extensions.get().expect("a layer tells every request where it comes from")
    }
}

/// As logs show it.
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Some(address) => address.fmt(f),
            None => f.write_str("@"),
        }
    }
}

/// One of the requests that a client address may have under way.
pub struct Turn(Arc<Origin>);

impl Turn {
    /// None when there are as many as the client's connections may have; unix sockets know no limit.
    pub fn take(origin: &Arc<Origin>) -> Option<Turn> {
        let turn = Turn(origin.clone());
        let before = origin.client.requests.fetch_add(1, Relaxed);
        let fits = || {
            let most = origin.agent.config().limits.http_max_conns_per_client * REQUESTS_PER_CONNECTION;
            before < most || most == 0
        };
        // a client may always have as many as one connection, without a look at the configuration
        (origin.address.is_none() || before < REQUESTS_PER_CONNECTION || fits()).then_some(turn)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.client.requests.fetch_sub(1, Relaxed);
    }
}
