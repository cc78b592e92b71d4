//! Maps node IDs to the local servers. Addresses from gossip take precedence over those in the Raft
//! configuration.

use crate::membership::members::{Member, Members};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// The servers of the datacenter by node id.
pub(crate) type ServersById = BTreeMap<String, Arc<Member>>;

/// Server lookup by node ID. The cached list is rebuilt when gossip changes.
pub(crate) struct Directory {
    members: Arc<dyn Members>,
    changes: watch::Receiver<u64>,
    cached: Mutex<Option<(u64, Arc<ServersById>)>>,
    /// Addresses that servers announced when they opened a Raft connection.
    announced: Mutex<BTreeMap<String, SocketAddr>>,
}

impl Directory {
    pub(crate) fn new(members: Arc<dyn Members>) -> Directory {
        let changes = members.changes();
        Directory { members, changes, cached: Mutex::default(), announced: Mutex::default() }
    }

    /// Returns all known servers. If two members share an ID, a live one wins, then the earlier
    /// one.
    pub(crate) fn servers(&self) -> Arc<ServersById> {
        let version = *self.changes.borrow();
        let mut cached = self.cached.lock();
        if let Some((at, servers)) = &*cached
            && *at == version
        {
            return Arc::clone(servers);
        }
        let before = cached.take().map(|(_, servers)| servers).unwrap_or_default();
        let rank = |member: &Member| {
            let stays = before.get(&member.id).is_some_and(|known| known.name == member.name);
            (member.status.is_active(), stays)
        };
        let mut servers = ServersById::new();
        for member in self.members.list() {
            if member.server.is_none() || member.id.is_empty() {
                continue;
            }
            if servers.get(&member.id).is_none_or(|other| rank(&member) > rank(other)) {
                servers.insert(member.id.clone(), member);
            }
        }
        let servers = Arc::new(servers);
        *cached = Some((version, Arc::clone(&servers)));
        servers
    }

    /// Returns the server with this node ID.
    pub(crate) fn server(&self, id: &str) -> Option<Arc<Member>> {
        self.servers().get(id).cloned()
    }

    /// Records the address that a server announced.
    pub(crate) fn record_announced(&self, id: &str, address: SocketAddr) {
        self.announced.lock().insert(id.to_owned(), address);
    }

    /// Returns a server's RPC address. Unless gossip has the server alive, its announced address
    /// wins, because a server that moved may connect before gossip notices.
    pub(crate) fn address(&self, id: &str) -> Option<SocketAddr> {
        let member = self.server(id);
        match &member {
            Some(member) if member.status.is_active() => member.server_address(),
            _ => self.announced.lock().get(id).copied().or_else(|| member.and_then(|member| member.server_address())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::members::{ServerDetails, StaticMembers};
    use tribune_gossip::MemberStatus;

    #[test]
    fn announced_address_is_used_until_gossip_sees_the_server() {
        let member = |status, last| Member {
            name: "s1".into(),
            id: "a".into(),
            datacenter: "dc1".into(),
            address: [127, 0, 0, last].into(),
            status,
            version: String::new(),
            server: Some(ServerDetails { port: 8300, ..ServerDetails::default() }),
        };
        let at = |last: u8| Some(SocketAddr::from(([127, 0, 0, last], 8300)));
        let members = Arc::new(StaticMembers::new(vec![member(MemberStatus::Failed, 1)]));
        let directory = Directory::new(members.clone());
        assert_eq!(directory.address("a"), at(1));
        directory.record_announced("a", at(2).expect("an address"));
        assert_eq!(directory.address("a"), at(2));
        members.set(vec![member(MemberStatus::Alive, 3)]);
        assert_eq!(directory.address("a"), at(3));
        assert_eq!(directory.address("b"), None);
    }
}
