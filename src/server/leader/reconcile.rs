//! Reconciles the catalog with the LAN gossip members (`spec/semantics.md` 13.2).

use super::servers;
use crate::Server;
use crate::membership::members::Member;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tribune_gossip::MemberStatus;
use tribune_state::{Command, WatchSet};
use tribune_telemetry::metrics::Sample;
use tribune_types::check::SERF_CHECK;
use tribune_types::service::CONSUL_SERVICE;
use tribune_types::{
    CheckStatus, DeregisterRequest, ErrorKind, HealthCheck, Node, NodeService, RegisterRequest, Result, Weights,
};

static RECONCILE: Sample = Sample::new("leader.reconcile");
static RECONCILE_MEMBER: Sample = Sample::new("leader.reconcileMember");

const SERF_CHECK_NAME: &str = "Serf Health Status";
const ALIVE: &str = "Agent alive and reachable";
const FAILED: &str = "Agent not live or unreachable";
/// Delay before retrying a pass that had failures.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Time after startup during which the gossip member list may be incomplete.
const GOSSIP_GRACE: Duration = Duration::from_secs(30);

/// The members at the previous pass, by name.
type MembersByName = BTreeMap<String, Arc<Member>>;

/// Leader task: reconciles all members at the start and periodically, and changed members
/// immediately.
pub(super) async fn run(server: Server) {
    let mut changes = server.members().changes();
    let mut previous = MembersByName::new();
    let mut next_full_pass = Instant::now();
    loop {
        changes.borrow_and_update();
        let members = server.members().list();
        let complete = if Instant::now() >= next_full_pass {
            let complete = reconcile_all(&server, &members).await;
            next_full_pass = Instant::now() + next_pass(&server, complete);
            complete
        } else {
            reconcile_changed(&server, &members, &previous).await
        };
        if !complete {
            next_full_pass = next_full_pass.min(Instant::now() + RETRY_DELAY);
        }
        previous = members.into_iter().map(|member| (member.name.clone(), member)).collect();
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = sleep(next_full_pass.saturating_duration_since(Instant::now())) => {}
        }
    }
}

/// Returns the delay until the next full pass.
fn next_pass(server: &Server, complete: bool) -> Duration {
    let interval = server.config().reconcile_interval;
    if !complete {
        return RETRY_DELAY.min(interval);
    }
    let grace = GOSSIP_GRACE.saturating_sub(server.inner.started.elapsed());
    if grace.is_zero() || server.gossip().lan.is_none() { interval } else { grace.min(interval) }
}

/// Returns true once gossip has had time to converge, so that a missing member is really gone.
pub(super) fn gossip_is_complete(server: &Server) -> bool {
    server.gossip().lan.is_none() || server.inner.started.elapsed() >= GOSSIP_GRACE
}

/// Reconciles every member, then reaps nodes that gossip no longer knows. Returns false if anything
/// failed.
async fn reconcile_all(server: &Server, members: &[Arc<Member>]) -> bool {
    let start = Instant::now();
    let mut complete = true;
    for member in members {
        complete &= reconcile_member(server, member).await;
    }
    if gossip_is_complete(server) {
        for node in vanished(server, members) {
            complete &= reap(server, &node).await;
        }
    }
    RECONCILE.since(start);
    complete
}

/// Reconciles the members that changed or disappeared since the previous pass.
async fn reconcile_changed(server: &Server, members: &[Arc<Member>], previous: &MembersByName) -> bool {
    let mut complete = true;
    let mut names = HashSet::with_capacity(members.len());
    let mut freed_ids = HashSet::new();
    for member in members {
        names.insert(member.name.as_str());
        if previous.get(&member.name).is_none_or(|before| !Arc::ptr_eq(before, member) && before != member) {
            complete &= reconcile_member(server, member).await;
            if !member.status.is_active() {
                freed_ids.insert(member.id.as_str());
            }
        }
    }
    for (name, member) in previous.iter().filter(|(name, _)| !names.contains(name.as_str())) {
        complete &= reap(server, name).await;
        freed_ids.insert(&member.id);
    }
    // A member that was waiting for a departed member's node ID can register now.
    for member in members.iter().filter(|member| member.status.is_active() && freed_ids.contains(member.id.as_str())) {
        complete &= reconcile_member(server, member).await;
    }
    complete
}

async fn reconcile_member(server: &Server, member: &Member) -> bool {
    let start = Instant::now();
    let result = reconcile(server, member).await;
    RECONCILE_MEMBER.since(start);
    log_outcome(&member.name, result)
}

/// Deregisters a node that gossip no longer knows, and removes it from Raft if it is a server.
/// Returns false if this must be retried.
async fn reap(server: &Server, node: &str) -> bool {
    let state = server.store().snapshot();
    let Some(row) = state.node_by_name(node) else { return true };
    if row.id == server.config().node_id {
        return true;
    }
    // It is this leader that is cut off from gossip, for example after a start without join
    // addresses.
    if server.raft().responded_recently(&row.id) {
        return false;
    }
    let (_, found) = state.node_services(&mut WatchSet::none(), node);
    let is_server = found.is_some_and(|(_, services)| services.iter().any(|service| service.id == CONSUL_SERVICE));
    tracing::info!(target: "agent.server", member = %node, reason = "reaped", "deregistering member");
    let result = async {
        if is_server {
            servers::remove(server, &row.id).await?;
        }
        deregister(server, node).await
    };
    log_outcome(node, result.await)
}

fn log_outcome(member: &str, result: Result<()>) -> bool {
    match result {
        Ok(()) => true,
        // Retrying cannot fix a permission error; only an operator can.
        Err(error) if error.is(ErrorKind::PermissionDenied) => true,
        Err(error) => {
            tracing::error!(target: "agent.server", %member, error = %error.message, "failed to reconcile member");
            false
        }
    }
}

/// Returns the nodes that have a `serfHealth` check but are no longer in gossip. External nodes
/// have no such check and stay.
fn vanished(server: &Server, members: &[Arc<Member>]) -> BTreeSet<String> {
    let known: BTreeSet<String> = members.iter().map(|member| member.name.to_lowercase()).collect();
    let (_, checks) = server.store().snapshot().checks_in_state(&mut WatchSet::none(), "any", &BTreeMap::new());
    let serf = checks.iter().filter(|check| check.check_id == SERF_CHECK);
    serf.filter(|check| !known.contains(&check.node.to_lowercase())).map(|check| check.node.clone()).collect()
}

async fn reconcile(server: &Server, member: &Member) -> Result<()> {
    match member.status {
        MemberStatus::Alive | MemberStatus::Leaving => {
            if let Some(node) = former_name(server, member) {
                if has_live_member(server, &node) {
                    let (name, owner) = (&member.name, &node.node);
                    tracing::warn!(
                        target: "agent.server",
                        member = %name,
                        id = %member.id,
                        %owner,
                        "member has the node ID of another one that is alive, not registering it",
                    );
                    return Ok(());
                }
                release(server, member, &node).await?;
            }
            // Register the member in the catalog even if adding it to Raft fails.
            let added = servers::ensure(server, member).await;
            handle_alive(server, member).await?;
            added
        }
        MemberStatus::Failed => handle_failed(server, member).await,
        MemberStatus::Left => handle_left(server, member).await,
        MemberStatus::None => Ok(()),
    }
}

/// Returns the catalog node that has the member's ID under a different name.
fn former_name(server: &Server, member: &Member) -> Option<Arc<Node>> {
    let node = server.store().snapshot().node_with_id(&member.id)?;
    (!node.node.eq_ignore_ascii_case(&member.name)).then_some(node)
}

/// Returns true if the agent of a catalog node is a live member.
fn has_live_member(server: &Server, node: &Node) -> bool {
    let is_same_node =
        |member: &Member| member.name.eq_ignore_ascii_case(&node.node) && !has_different_id(node, member);
    server.members().list().iter().any(|member| member.status.is_active() && is_same_node(member))
}

/// Returns a member's catalog node and its `serfHealth` check.
fn stored(server: &Server, name: &str) -> (Option<Arc<Node>>, Option<Arc<HealthCheck>>) {
    let state = server.store().snapshot();
    let (_, checks) = state.node_checks(&mut WatchSet::none(), name);
    (state.node_by_name(name), checks.into_iter().find(|check| check.check_id == SERF_CHECK))
}

fn serf_check(member: &Member, status: CheckStatus, output: &str) -> Arc<HealthCheck> {
    Arc::new(HealthCheck {
        node: member.name.clone(),
        check_id: SERF_CHECK.into(),
        name: SERF_CHECK_NAME.into(),
        status: status.as_str().into(),
        output: output.into(),
        ..HealthCheck::default()
    })
}

async fn handle_alive(server: &Server, member: &Member) -> Result<()> {
    let service = member.server.as_ref().map(|details| NodeService {
        id: CONSUL_SERVICE.into(),
        service: CONSUL_SERVICE.into(),
        port: i64::from(details.port),
        weights: Some(Weights::default()),
        meta: Some(details.meta.clone()),
        ..NodeService::default()
    });
    let (node, check) = stored(server, &member.name);
    let previous = node.as_ref().filter(|node| has_different_id(node, member));
    let same_node = previous.is_none() && node.as_ref().is_some_and(|node| node.address == member.address.to_string());
    let passing = check.is_some_and(|check| check.known_status() == Some(CheckStatus::Passing));
    if same_node && passing && service.as_ref().is_none_or(|service| is_stored(server, member, service)) {
        return Ok(());
    }
    if let Some(node) = previous {
        release(server, member, node).await?;
    }
    tracing::info!(target: "agent.server", member = %member.name, "member joined, marking health alive");
    let request = alive_request(&server.config().datacenter, member, node.as_deref(), service);
    server.apply(Command::Register(Box::new(request)), "").await.map(drop)
}

/// Returns true if the node was registered under a different node ID, as after a rebuild of the
/// machine or a snapshot restore.
fn has_different_id(node: &Node, member: &Member) -> bool {
    !node.id.is_empty() && !member.id.is_empty() && !node.id.eq_ignore_ascii_case(&member.id)
}

/// Marks a node critical because `member` now has its name or ID. While the node is healthy, the
/// catalog reserves both for it.
async fn release(server: &Server, member: &Member, node: &Node) -> Result<()> {
    tracing::info!(
        target: "agent.server",
        member = %member.name,
        id = %member.id,
        node = %node.node,
        node_id = %node.id,
        "member takes over the node of a departed member",
    );
    mark_critical(server, member, &node.id, &node.node, &node.address).await
}

/// Sets the `serfHealth` check of this node to critical.
async fn mark_critical(server: &Server, member: &Member, id: &str, name: &str, address: &str) -> Result<()> {
    let request = RegisterRequest {
        datacenter: server.config().datacenter.clone(),
        id: id.to_owned(),
        node: name.to_owned(),
        address: address.to_owned(),
        checks: Some(vec![serf_check(member, CheckStatus::Critical, FAILED)]),
        skip_node_update: true,
        ..RegisterRequest::default()
    };
    server.apply(Command::Register(Box::new(request)), "").await.map(drop)
}

/// Builds the registration of an alive member whose catalog entry was `node`. The member's agent
/// also registers the node, with tagged addresses and metadata that only it knows, and may do so
/// before this request is applied. An existing node is therefore left unchanged unless its address
/// is wrong.
fn alive_request(
    datacenter: &str,
    member: &Member,
    node: Option<&Node>,
    service: Option<NodeService>,
) -> RegisterRequest {
    let address = member.address.to_string();
    let (tagged_addresses, node_meta) = match node {
        Some(node) => (node.tagged_addresses.clone(), node.meta.clone()),
        None => (None, Some(BTreeMap::from([("consul-version".to_owned(), member.version.clone())]))),
    };
    RegisterRequest {
        datacenter: datacenter.to_owned(),
        id: member.id.clone(),
        node: member.name.clone(),
        skip_node_update: node.is_none_or(|node| node.address == address && !has_different_id(node, member)),
        address,
        tagged_addresses,
        node_meta,
        service: service.map(Arc::new),
        checks: Some(vec![serf_check(member, CheckStatus::Passing, ALIVE)]),
        ..RegisterRequest::default()
    }
}

/// Returns true if the catalog has the member's `consul` service with this metadata.
fn is_stored(server: &Server, member: &Member, service: &NodeService) -> bool {
    let (_, found) = server.store().snapshot().node_services(&mut WatchSet::none(), &member.name);
    let services = found.map(|(_, services)| services).unwrap_or_default();
    let row = services.iter().find(|row| row.id == service.id);
    row.is_some_and(|row| row.meta.iter().flatten().eq(service.meta.iter().flatten()))
}

async fn handle_failed(server: &Server, member: &Member) -> Result<()> {
    let (node, check) = stored(server, &member.name);
    let Some(node) = node else { return Ok(()) };
    let critical = check.is_some_and(|check| check.known_status() == Some(CheckStatus::Critical));
    let address = member.address.to_string();
    if critical && node.address == address {
        return Ok(());
    }
    tracing::info!(target: "agent.server", member = %member.name, "member failed, marking health critical");
    mark_critical(server, member, &member.id, &member.name, &address).await
}

/// Deregisters a member that left, and removes it from Raft if it is a server. A leaving leader is
/// removed by its successor.
async fn handle_left(server: &Server, member: &Member) -> Result<()> {
    if member.id == server.config().node_id || member.name == server.config().node_name {
        return Ok(());
    }
    if member.server.is_some() {
        servers::remove(server, &member.id).await?;
    }
    if server.store().snapshot().node_by_name(&member.name).is_none() {
        return Ok(());
    }
    tracing::info!(target: "agent.server", member = %member.name, reason = "left", "deregistering member");
    deregister(server, &member.name).await
}

async fn deregister(server: &Server, node: &str) -> Result<()> {
    let request = DeregisterRequest {
        datacenter: server.config().datacenter.clone(),
        node: node.to_owned(),
        ..DeregisterRequest::default()
    };
    server.apply(Command::Deregister(request), "").await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_state::Store;

    #[test]
    fn concurrent_agent_registration_keeps_tagged_addresses() {
        let member = Member {
            name: "n1".into(),
            id: "a5dd4b9a-28e8-4e6f-9ad7-c22e4b8ccba6".into(),
            datacenter: "dc1".into(),
            address: "127.0.0.2".parse().expect("an address"),
            status: MemberStatus::Alive,
            version: "1.21.4".into(),
            server: None,
        };
        let lan = Some(BTreeMap::from([("lan".to_owned(), "127.0.0.2".to_owned())]));
        let by_agent = RegisterRequest {
            id: member.id.clone(),
            node: member.name.clone(),
            address: member.address.to_string(),
            tagged_addresses: lan.clone(),
            ..RegisterRequest::default()
        };
        let store = Store::new();
        let unseen = alive_request("dc1", &member, None, None);
        store.apply(&[(1, Command::Register(Box::new(by_agent))), (2, Command::Register(Box::new(unseen)))]);
        let node = store.snapshot().node_by_name("n1").expect("registered");
        assert_eq!((&node.tagged_addresses, node.modify_index), (&lan, 1));
        assert_eq!(store.snapshot().node_checks(&mut WatchSet::none(), "n1").1.len(), 1);

        let moved = Member { address: "127.0.0.3".parse().expect("an address"), ..member };
        let request = alive_request("dc1", &moved, Some(&node), None);
        store.apply(&[(3, Command::Register(Box::new(request)))]);
        let node = store.snapshot().node_by_name("n1").expect("registered");
        assert_eq!((node.address.as_str(), &node.tagged_addresses), ("127.0.0.3", &lan));

        let rebuilt = Member { id: "0c4f2f6e-5a70-4a3c-8f7a-0e3b8a8f5d10".into(), ..moved };
        assert!(has_different_id(&node, &rebuilt));
        assert!(!alive_request("dc1", &rebuilt, Some(&node), None).skip_node_update, "the id is new");
        let nameless = Member { id: String::new(), ..rebuilt };
        assert!(!has_different_id(&node, &nameless), "a member without an id, as those of Serf");
    }
}
