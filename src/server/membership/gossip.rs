//! The gossip pools as a server uses them.

use crate::membership::members::{Member, Members};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::watch;
use tribune_gossip::pool::Pool;
use tribune_gossip::serf;

/// The pools of a server.
#[derive(Clone)]
pub struct Gossip {
    /// The members of the local datacenter.
    pub members: Arc<dyn Members>,
    /// The LAN pool, or `None` for a standalone server.
    pub lan: Option<Pool>,
    /// The WAN pool, which contains the servers of all datacenters.
    pub wan: Option<Pool>,
}

impl Gossip {
    /// Creates a fixed membership without gossip pools.
    pub fn standalone(members: Arc<dyn Members>) -> Gossip {
        Gossip { members, lan: None, wan: None }
    }

    /// Creates a membership backed by these pools.
    pub fn from_pools(datacenter: &str, lan: Pool, wan: Option<Pool>) -> Gossip {
        Gossip { members: Arc::new(GossipMembers::new(datacenter, lan.clone())), lan: Some(lan), wan }
    }
}

/// A Serf member and its parsed form.
type Translated = (Arc<serf::Member>, Option<Arc<Member>>);

/// The members of a pool that belong to one datacenter.
pub struct GossipMembers {
    datacenter: String,
    pool: Pool,
    /// Parsed members by name, cached so that unchanged ones are not parsed again.
    cache: Mutex<HashMap<String, Translated>>,
}

impl GossipMembers {
    /// Creates a view of the pool's members in `datacenter`.
    pub fn new(datacenter: &str, pool: Pool) -> GossipMembers {
        GossipMembers { datacenter: datacenter.to_owned(), pool, cache: Mutex::default() }
    }

    fn translate(&self, member: &serf::Member) -> Option<Arc<Member>> {
        let is_local = matches!(member.tag("role"), "consul" | "node") && member.tag("dc") == self.datacenter;
        Member::from_gossip(member).filter(|_| is_local).map(Arc::new)
    }
}

impl Members for GossipMembers {
    fn list(&self) -> Vec<Arc<Member>> {
        let members = self.pool.members();
        let mut cache = self.cache.lock();
        let mut next = HashMap::with_capacity(members.len());
        for member in members.iter() {
            let translated = match cache.remove(&member.name) {
                Some((before, translated)) if Arc::ptr_eq(&before, member) || before == *member => translated,
                _ => self.translate(member),
            };
            next.insert(member.name.clone(), (Arc::clone(member), translated));
        }
        *cache = next;
        // Members of another cluster may have been admitted before this server knew its own.
        let local = self.pool.local();
        members
            .iter()
            .filter(|member| !member.is_foreign_to(&local))
            .filter_map(|member| cache[&member.name].1.clone())
            .collect()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.pool.changes()
    }
}
