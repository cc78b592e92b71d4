//! Joining gossip pools and leaving them (`spec/agent-config.md` 6, `spec/gossip.md` 6.8).
//!
//! Consul runs `retry_join` only once. Tribune repeats it whenever the pool has no useful members
//! left, because all servers may have been replaced by new ones that only DNS names lead to.

use crate::daemon::notify;
use crate::{Agent, Delegate};
use futures::future::BoxFuture;
use std::time::Duration;
use tribune_config::RuntimeConfig;
use tribune_gossip::{Member, Pool, PoolState};
use tribune_rpc::ANY_NODE;
use tribune_types::{Error, GoDuration, Result};

/// The `retry_join` settings of one pool.
struct RetryJoin {
    cluster: &'static str,
    addresses: Vec<String>,
    interval: GoDuration,
    /// Maximum number of retries, or 0 for no limit.
    max_retries: u64,
}

/// Minimum interval between attempts to rejoin a pool.
const MIN_REJOIN_INTERVAL: Duration = Duration::from_millis(100);

/// Logs the result of a join.
fn log_join_result(pool: &str, joined: &Result<usize>) {
    match joined {
        Ok(number) => tracing::info!(target: "agent", number_of_nodes = *number, "({pool}) joined"),
        Err(error) => tracing::warn!(target: "agent", number_of_nodes = 0, error = %error, "({pool}) couldn't join"),
    }
}

/// Formats addresses for the log.
fn format_addresses(addresses: &[String]) -> String {
    format!("[{}]", addresses.join(" "))
}

/// Returns the WAN member name of a node in this datacenter.
fn wan_name(node: &str, config: &RuntimeConfig) -> String {
    let suffix = format!(".{}", config.datacenter);
    if node.ends_with(&suffix) { node.to_owned() } else { format!("{node}{suffix}") }
}

/// Returns a join address that gateways route to any server of the primary datacenter. The IP is an
/// unused placeholder. In the primary itself the list is empty, because secondaries initiate the
/// join.
fn primary_servers(config: &RuntimeConfig) -> Vec<String> {
    let primary = &config.primary_datacenter;
    if *primary == config.datacenter { Vec::new() } else { vec![format!("{ANY_NODE}.{primary}/192.0.2.2")] }
}

/// Forces a member out of a pool. Returns false if there is no such member.
async fn force_leave(pool: &Pool, node: &str, prune: bool) -> Result<bool> {
    if pool.member(node).is_none() {
        return Ok(false);
    }
    pool.force_leave(node, prune).await?;
    Ok(true)
}

impl Agent {
    /// Joins the LAN pool and returns the number of addresses that were contacted successfully.
    ///
    /// # Errors
    /// Returns an error if every address fails.
    pub fn join_lan<'a>(&'a self, addresses: &'a [String]) -> BoxFuture<'a, Result<usize>> {
        Box::pin(async move {
            tracing::info!(target: "agent", lan_addresses = format_addresses(addresses), "(LAN) joining");
            let joined = self.lan().join(addresses).await;
            log_join_result("LAN", &joined);
            if joined.is_ok() {
                notify::ready();
            }
            joined
        })
    }

    /// Joins the WAN pool and returns the number of addresses that were contacted successfully.
    ///
    /// # Errors
    /// Returns an error if the agent has no WAN pool or every address fails.
    pub fn join_wan<'a>(&'a self, addresses: &'a [String]) -> BoxFuture<'a, Result<usize>> {
        Box::pin(async move {
            tracing::info!(target: "agent", wan_addresses = format_addresses(addresses), "(WAN) joining");
            let joined = match (self.wan(), self.delegate()) {
                (Some(wan), _) => wan.join(addresses).await,
                (None, Delegate::Server(_)) => Err(Error::new("WAN federation is disabled")),
                (None, Delegate::Client(_)) => Err(Error::new("Must be a server to join WAN cluster")),
            };
            log_join_result("WAN", &joined);
            joined
        })
    }

    /// Marks a failed member as left in the LAN pool and, on a server, in the WAN pool. With
    /// `prune`, the member is removed immediately.
    ///
    /// # Errors
    /// Returns `agent: No node found with name '...'`, or an error if the broadcast fails.
    pub fn force_leave<'a>(&'a self, node: &'a str, prune: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            tracing::info!(target: "agent", node, "Force leaving node");
            let left = async {
                let in_lan = force_leave(self.lan(), node, prune).await?;
                let in_wan = match self.wan() {
                    Some(wan) => force_leave(wan, &wan_name(node, &self.config()), prune).await?,
                    None => false,
                };
                Ok(in_lan || in_wan)
            };
            finish_force_leave(node, left.await)
        })
    }

    /// Marks a failed member as left in the WAN pool only. `node` is a full member name such as
    /// `n2.dc2`, or a server of this datacenter.
    ///
    /// # Errors
    /// Returns an error if the agent is not a server, or as [`Agent::force_leave`] does.
    pub fn force_leave_wan<'a>(&'a self, node: &'a str, prune: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some(wan) = self.wan() else {
                return Err(Error::new("Must be a server to force-leave a node from the WAN cluster"));
            };
            tracing::info!(target: "agent", node, "Force leaving WAN node");
            let name = if wan.member(node).is_some() { node.to_owned() } else { wan_name(node, &self.config()) };
            finish_force_leave(node, force_leave(wan, &name, prune).await)
        })
    }

    /// Starts the `retry_join` tasks. The channel receives an error when one exhausts its retries.
    pub(crate) fn start_joins(&self) -> tokio::sync::mpsc::Receiver<Error> {
        let config = self.config();
        let join = config.join.clone();
        let (failed, failures) = tokio::sync::mpsc::channel(2);
        let pools = [
            RetryJoin {
                cluster: "LAN",
                addresses: join.retry_join,
                interval: join.retry_interval,
                max_retries: join.retry_max,
            },
            RetryJoin {
                cluster: "WAN",
                addresses: if config.federates_through_gateways {
                    primary_servers(&config)
                } else {
                    join.retry_join_wan
                },
                interval: join.retry_interval_wan,
                max_retries: join.retry_max_wan,
            },
        ];
        for pool in pools {
            let (agent, failed) = (self.clone(), failed.clone());
            if !pool.addresses.is_empty() {
                crate::spawn(async move {
                    match agent.retry_join(&pool).await {
                        Ok(()) => agent.rejoin_when_isolated(&pool).await,
                        // The receiver is gone during shutdown.
                        Err(error) => drop(failed.send(error).await),
                    }
                });
            }
        }
        failures
    }

    async fn retry_join(&self, pool: &RetryJoin) -> Result<()> {
        let RetryJoin { cluster, addresses, interval, max_retries } = pool;
        tracing::info!(target: "agent", cluster = *cluster, "Joining cluster...");
        let mut attempt = 0;
        loop {
            let joined = match *cluster {
                "WAN" => self.join_wan(addresses).await,
                _ => self.join_lan(addresses).await,
            };
            let error = match joined {
                Ok(number) => {
                    tracing::info!(
                        target: "agent", cluster = *cluster, num_agents = number,
                        "Join cluster completed. Synced with initial agents"
                    );
                    return Ok(());
                }
                Err(error) => error,
            };
            attempt += 1;
            if *max_retries > 0 && attempt > *max_retries {
                return Err(Error::new(format!("agent: max join {cluster} retry exhausted, exiting")));
            }
            if *cluster == "LAN" {
                notify::joining(cluster, attempt, &error.to_string(), interval.to_std());
            }
            tracing::warn!(
                target: "agent", cluster = *cluster, retry_interval = %interval, error = %error,
                "Join cluster failed, will retry"
            );
            tokio::time::sleep(interval.to_std()).await;
        }
    }

    /// Rejoins a pool at every interval while the agent is isolated from it.
    async fn rejoin_when_isolated(&self, pool: &RetryJoin) {
        let RetryJoin { cluster, addresses, interval, .. } = pool;
        let mut isolated = false;
        loop {
            tokio::time::sleep(interval.to_std().max(MIN_REJOIN_INTERVAL)).await;
            let gossip = if *cluster == "WAN" { self.wan() } else { Some(self.lan()) };
            let Some(gossip) = gossip.filter(|gossip| gossip.state() == PoolState::Alive) else { return };
            let was_isolated = std::mem::replace(&mut isolated, self.is_isolated(cluster));
            if !isolated {
                continue;
            }
            if !was_isolated {
                tracing::warn!(
                    target: "agent", cluster = *cluster, retry_interval = %interval, addresses = format_addresses(addresses),
                    "lost contact with the cluster, retrying join until it succeeds"
                );
            }
            match gossip.join(addresses).await {
                Ok(number) => {
                    tracing::debug!(target: "agent", cluster = *cluster, num_agents = number, "rejoined the cluster")
                }
                Err(error) => {
                    tracing::debug!(target: "agent", cluster = *cluster, error = %error, "failed to rejoin the cluster");
                }
            }
        }
    }

    /// Returns whether a pool has no useful members: no server for a client agent, no other server
    /// for a leaderless server, or no member of another datacenter in the WAN pool.
    fn is_isolated(&self, cluster: &str) -> bool {
        let datacenter = self.config().datacenter.clone();
        match (cluster, self.wan(), self.delegate()) {
            ("WAN", Some(wan), _) => {
                !wan.members().iter().any(|member| member.is_alive() && member.tag("dc") != datacenter)
            }
            ("WAN", None, _) => false,
            (_, _, Delegate::Client(client)) => client.servers().is_empty(),
            (_, _, Delegate::Server(server)) => {
                let local_name = &self.config().node_name;
                let is_other_server = |member: &Member| member.tag("role") == "consul" && member.name != *local_name;
                server.leader_address().is_empty()
                    && !self.lan().members().iter().any(|member| member.is_alive() && is_other_server(member))
            }
        }
    }
}

fn finish_force_leave(node: &str, left: Result<bool>) -> Result<()> {
    let left = match left {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::new(format!("agent: No node found with name '{node}'"))),
        Err(error) => Err(error),
    };
    left.inspect_err(|error| tracing::warn!(target: "agent", node, error = %error, "Failed to remove node"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wan_name_appends_the_datacenter_once() {
        let config = RuntimeConfig { datacenter: "dc1".into(), ..RuntimeConfig::default() };
        for (node, name) in [("a", "a.dc1"), ("a.dc1", "a.dc1"), ("a.dc2", "a.dc2.dc1")] {
            assert_eq!(wan_name(node, &config), name);
        }
    }
}
