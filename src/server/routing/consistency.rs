//! Read consistency modes: default (leader lease), consistent (ReadIndex) and stale
//! (`spec/semantics.md` 11).

use crate::Server;
use tokio::time::{Instant, timeout_at};
use tribune_telemetry::metrics::{Counter, Sample};
use tribune_types::{Error, GoDuration, Index, QueryMeta, QueryOptions, Result};

pub(super) static QUERY: Counter = Counter::new("rpc.query");
static CONSISTENT_READ: Sample = Sample::new("rpc.consistentRead");

/// What a read requires of the server that handles it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consistency {
    /// The server has state, from a leader or from disk.
    Stale,
    /// The server is the leader and holds the lease.
    Lease,
    /// A quorum confirms the server's leadership (ReadIndex).
    Quorum,
}

impl From<&QueryOptions> for Consistency {
    fn from(options: &QueryOptions) -> Consistency {
        match (options.allow_stale, options.require_consistent) {
            (true, _) => Consistency::Stale,
            (_, true) => Consistency::Quorum,
            _ => Consistency::Lease,
        }
    }
}

impl Server {
    /// Returns true if a read in this mode can be served without waiting.
    pub(super) fn admits_immediately(&self, mode: Consistency) -> bool {
        match mode {
            Consistency::Stale => self.raft().staleness().is_some(),
            Consistency::Lease => self.is_ready() && self.raft().has_lease(),
            Consistency::Quorum => false,
        }
    }

    /// Waits until this server may serve a read in the given mode.
    ///
    /// # Errors
    /// Returns `No cluster leader` if this server is not the leader or, for a stale read, has no
    /// state. Returns `Not ready to serve consistent reads` after the hold timeout.
    pub(crate) async fn admit(&self, mode: Consistency) -> Result<()> {
        QUERY.add(1);
        match mode {
            _ if self.admits_immediately(mode) => Ok(()),
            Consistency::Stale => Err(Error::no_leader()),
            Consistency::Lease => self.confirm(false).await,
            Consistency::Quorum => {
                let _timer = CONSISTENT_READ.timer();
                self.confirm(true).await
            }
        }
    }

    /// Waits until this server has caught up as the leader, and either holds the lease or has been
    /// confirmed by a quorum.
    async fn confirm(&self, require_quorum: bool) -> Result<()> {
        let raft = self.raft();
        let deadline = Instant::now() + self.config().rpc_hold_timeout;
        let mut leadership = raft.leadership();
        let mut ready = self.readiness();
        loop {
            if !*leadership.borrow_and_update() {
                return Err(Error::no_leader());
            }
            if *ready.borrow_and_update() {
                if !require_quorum && raft.has_lease() {
                    return Ok(());
                }
                let confirmed = tokio::select! {
                    confirmed = timeout_at(deadline, raft.verify_leader()) => confirmed,
                    _ = leadership.wait_for(|leads| !leads) => return Err(Error::no_leader()),
                };
                return confirmed.unwrap_or_else(|_| Err(Error::no_leader()));
            }
            let change = async {
                tokio::select! {
                    changed = leadership.changed() => changed.is_ok(),
                    changed = ready.changed() => changed.is_ok(),
                }
            };
            if !matches!(timeout_at(deadline, change).await, Ok(true)) {
                return Err(Error::new("Not ready to serve consistent reads"));
            }
        }
    }

    /// Builds the query metadata of a response. ACL filtering is not reported to anonymous callers.
    pub(crate) fn meta(&self, index: Index, filtered: bool, token: &str) -> QueryMeta {
        let raft = self.raft();
        let leads = raft.is_leader();
        let contact = if leads { None } else { raft.staleness() };
        QueryMeta {
            index,
            last_contact: contact.map_or(GoDuration::ZERO, GoDuration::from),
            known_leader: leads || raft.leader().is_some(),
            results_filtered_by_acls: filtered && !token.is_empty(),
            ..QueryMeta::default()
        }
    }
}
