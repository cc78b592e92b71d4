//! Raft transport between Tribune servers. It carries Raft messages and snapshots under its own
//! type byte; [`wire`] defines the format.
//!
//! Messages to a server share one connection, and responses may arrive out of order. Each snapshot
//! or archive uses a dedicated connection to avoid head-of-line blocking. Servers are addressed by
//! node ID, which the handshake verifies, so a server that has taken over another's address never
//! receives its messages.

mod dialer;
mod serve;
#[cfg(test)]
mod tests;
pub(super) mod wire;

pub(super) use serve::serve;

use super::connections::ConnectionSettings;
use async_trait::async_trait;
use bytes::Bytes;
use dialer::{Keepalive, Link};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tribune_pacing::Backoff;
use tribune_raft::{LentArchive, Peer, Transport};
use wire::{Identity, LinkKind};

/// Resolves a node ID to the server's current address.
pub type Lookup = Arc<dyn Fn(&str) -> Option<SocketAddr> + Send + Sync>;

/// Backoff after a failed dial.
const DIAL_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(50), Duration::from_millis(800));

/// Dial timeout. It is short because a live server accepts immediately.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Raft links to other servers: one message connection each, plus one while a snapshot is sent.
#[derive(Clone)]
pub struct RaftLinks(Arc<Inner>);

struct Inner {
    lookup: Lookup,
    settings: ConnectionSettings,
    identity: Identity,
    peers: Mutex<BTreeMap<String, Entry>>,
}

/// Connection state for one server.
enum Entry {
    /// A link, which may have ended since.
    Linked(Arc<Link>),
    /// The last dial failed, after `retries` earlier failures.
    Failed { address: String, since: Instant, retries: u32, reason: String },
}

impl RaftLinks {
    /// Creates links that resolve node IDs with `lookup` and fall back to the address in the Raft
    /// configuration.
    pub fn new(lookup: Lookup) -> RaftLinks {
        RaftLinks::with_settings(lookup, ConnectionSettings::default())
    }

    /// Creates links with custom connection settings, such as a source address or TLS.
    pub fn with_settings(lookup: Lookup, settings: ConnectionSettings) -> RaftLinks {
        RaftLinks::build(lookup, settings, Identity::default())
    }

    /// Creates links that announce this server's ID and address in the handshake
    /// ([`super::Service::on_server_connected`]).
    pub fn with_identity(lookup: Lookup, settings: ConnectionSettings, id: &str, address: SocketAddr) -> RaftLinks {
        RaftLinks::build(lookup, settings, Identity { id: id.to_owned(), address: address.to_string() })
    }

    fn build(lookup: Lookup, settings: ConnectionSettings, identity: Identity) -> RaftLinks {
        let settings = ConnectionSettings { dial_timeout: settings.dial_timeout.min(DIAL_TIMEOUT), ..settings };
        RaftLinks(Arc::new(Inner { lookup, settings, identity, peers: Mutex::default() }))
    }

    /// Returns a server's address: from gossip if known, else that of a live link, else the one in
    /// the Raft configuration.
    fn address(&self, to: &Peer) -> String {
        if let Some(address) = (self.0.lookup)(&to.id) {
            return address.to_string();
        }
        match self.0.peers.lock().get(&to.id) {
            Some(Entry::Linked(link)) if link.is_alive() => link.address().to_owned(),
            _ => to.address.clone(),
        }
    }

    /// Returns the link to a server. A new link is dialed in the background and queues messages
    /// meanwhile.
    fn link(&self, to: &Peer) -> io::Result<Arc<Link>> {
        let address = self.address(to);
        let mut peers = self.0.peers.lock();
        let mut retries = 0;
        match peers.get(&to.id) {
            Some(Entry::Linked(link)) if link.address() == address && link.is_alive() => return Ok(link.clone()),
            Some(Entry::Failed { address: failed, since, retries: last, reason }) if *failed == address => {
                if since.elapsed() < DIAL_BACKOFF.delay(*last) {
                    return Err(io::Error::new(io::ErrorKind::NotConnected, reason.clone()));
                }
                retries = last.saturating_add(1);
            }
            _ => {}
        }
        let connecting = {
            let (settings, identity) = (self.0.settings.clone(), self.0.identity.clone());
            let (id, address) = (to.id.clone(), address.clone());
            async move { dialer::connect(&settings, &identity, LinkKind::Messages, &id, &address).await }
        };
        let failed = {
            let (inner, id, address) = (Arc::downgrade(&self.0), to.id.clone(), address.clone());
            move |link: &dialer::Shared, reason| {
                let Some(inner) = inner.upgrade() else { return };
                let mut peers = inner.peers.lock();
                if matches!(peers.get(&id), Some(Entry::Linked(present)) if Link::owns(present, link)) {
                    peers.insert(id, Entry::Failed { address, since: Instant::now(), retries, reason });
                }
            }
        };
        let link = Arc::new(Link::start(to.id.clone(), address, Keepalive::default(), connecting, failed));
        peers.insert(to.id.clone(), Entry::Linked(link.clone()));
        Ok(link)
    }
}

#[async_trait]
impl Transport for RaftLinks {
    async fn call(&self, to: &Peer, request: Bytes) -> io::Result<Bytes> {
        self.link(to)?.call(request).await
    }

    async fn send_snapshot(&self, to: &Peer, header: Bytes, archive: File) -> io::Result<Bytes> {
        dialer::send_snapshot(&self.0.settings, &self.0.identity, &to.id, &self.address(to), header, archive).await
    }

    async fn fetch_archive(&self, from: &Peer, request: Bytes) -> io::Result<(Bytes, LentArchive)> {
        dialer::fetch_archive(&self.0.settings, &self.0.identity, &from.id, &self.address(from), request).await
    }
}
