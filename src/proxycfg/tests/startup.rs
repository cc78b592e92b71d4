//! The first state of a proxy while some of its queries fail.

use super::{World, world};
use crate::data_sources::{DataQuery, DataResult};
use crate::{Cursor, Follower, QueryError, Source};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::timeout;
use tribune_mesh::proxy_state::ProxyState;

/// Decides from a query and the number of earlier attempts whether it fails.
type Fault = Box<dyn Fn(&DataQuery, usize) -> Option<QueryError> + Send + Sync>;

struct Flaky {
    world: World,
    fault: Fault,
    attempts: Mutex<BTreeMap<DataQuery, usize>>,
}

impl Source for Flaky {
    fn fetch<'a>(
        &'a self,
        query: &'a DataQuery,
        last_cursor: &'a Cursor,
    ) -> BoxFuture<'a, Result<(DataResult, Cursor), QueryError>> {
        Box::pin(async move {
            if !last_cursor.is_empty() {
                std::future::pending::<()>().await;
            }
            let earlier = *self.attempts.lock().entry(query.clone()).and_modify(|count| *count += 1).or_default();
            if let Some(error) = (self.fault)(query, earlier) {
                return Err(error);
            }
            let result = self.world.execute(query).ok_or_else(|| QueryError::Rejected("not found".into()))?;
            Ok((result, "1".to_owned()))
        })
    }
}

/// Returns the first state of the world's first proxy, and the number of retries of each query by
/// then.
async fn first_state(world: &World, fault: Fault) -> (Arc<ProxyState>, BTreeMap<DataQuery, usize>) {
    let source = Arc::new(Flaky { world: world.clone(), fault, attempts: Mutex::default() });
    let follower = Follower::start(source.clone(), world.proxies.keys().next().expect("a proxy"), Vec::new());
    let mut states = follower.state();
    timeout(Duration::from_secs(60), states.changed()).await.expect("a state in time").expect("a follower");
    let (state, retries) = (states.borrow().clone(), source.attempts.lock().clone());
    (state, retries)
}

fn unavailable() -> QueryError {
    QueryError::Failed("No known Consul servers".into())
}

#[tokio::test]
async fn first_state_waits_for_every_query_of_every_proxy_kind() {
    let mut kinds = BTreeSet::new();
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios")).expect("a directory") {
        let path = file.expect("a file").path();
        let world: World = serde_json::from_slice(&std::fs::read(&path).expect("a file")).expect("a world");
        kinds.extend(world.proxies.values().next().map(|proxy| proxy["Kind"].to_string()));
        let (expected, queries) = first_state(&world, Box::new(|_, _| None)).await;
        let cases = queries.into_keys().filter(|query| world.execute(query).is_some()).map(async |failing| {
            let query = failing.clone();
            let fault = move |other: &DataQuery, earlier| (*other == query && earlier < 2).then(unavailable);
            let (state, retries) = first_state(&world, Box::new(fault)).await;
            assert_eq!(retries[&failing], 2, "{path:?} did not wait for {failing:?}");
            assert_eq!(state, expected, "{path:?} with a failure of {failing:?}");
        });
        join_all(cases).await;
    }
    assert_eq!(kinds.len(), 5, "{kinds:?}");
}

#[tokio::test]
async fn denied_config_entry_does_not_count_as_absent() {
    let entries = [DataQuery::MeshDefaults(()), DataQuery::ProxyDefaults(()), DataQuery::ServiceDefaults("web".into())];
    for denied in entries {
        let query = denied.clone();
        let error = || QueryError::Rejected("Permission denied".into());
        let fault = move |other: &DataQuery, earlier| (*other == query && earlier < 2).then(error);
        assert_eq!(first_state(&world(), Box::new(fault)).await.1[&denied], 2, "{denied:?}");
    }
}

#[tokio::test]
async fn unreachable_datacenter_delays_the_first_state_for_a_limited_time() {
    let mut world = world();
    let failover = json!({ "*": { "Datacenters": ["dc2"] } });
    world.entries.push(json!({ "Kind": "service-resolver", "Name": "db", "Failover": failover }));
    let (state, _) = first_state(&world, Box::new(|query, _| query.is_remote().then(unavailable))).await;
    let endpoints: Vec<usize> = state.clusters["db"].targets.iter().map(|target| target.endpoints.len()).collect();
    assert_eq!((state.listeners.len(), endpoints), (2, vec![1, 0]));
}

/// Denies the intentions of one service after the first result, until `is_restored` is set.
struct Revoking {
    world: World,
    denied: DataQuery,
    is_read: AtomicBool,
    is_restored: AtomicBool,
}

impl Source for Revoking {
    fn fetch<'a>(
        &'a self,
        query: &'a DataQuery,
        last_cursor: &'a Cursor,
    ) -> BoxFuture<'a, Result<(DataResult, Cursor), QueryError>> {
        Box::pin(async move {
            if *query == self.denied && self.is_read.swap(true, Relaxed) && !self.is_restored.load(Relaxed) {
                return Err(QueryError::Denied("Permission denied".into()));
            }
            if !last_cursor.is_empty() {
                std::future::pending::<()>().await;
            }
            let result = self.world.execute(query).ok_or_else(|| QueryError::Rejected("not found".into()))?;
            Ok((result, "1".to_owned()))
        })
    }
}

#[tokio::test]
async fn terminating_gateway_drops_a_service_while_its_intentions_are_denied() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios")).expect("a directory");
    let read = |file: std::fs::DirEntry| std::fs::read(file.path()).expect("a file");
    let mut worlds = files.flatten().map(|file| serde_json::from_slice::<World>(&read(file)).expect("a world"));
    let is_terminating =
        |world: &World| world.proxies.values().take(1).any(|proxy| proxy["Kind"] == "terminating-gateway");
    let world = worlds.find(is_terminating).expect("a scenario");
    let (full, queries) = first_state(&world, Box::new(|_, _| None)).await;
    let mut services = queries.into_keys().filter_map(|query| match query {
        DataQuery::Intentions(service) => Some(service),
        _ => None,
    });
    let service = services.find(|service| full.clusters.contains_key(service)).expect("a service");
    let (proxy, denied) =
        (world.proxies.keys().next().expect("a proxy").clone(), DataQuery::Intentions(service.clone()));
    let source = Arc::new(Revoking { world, denied, is_read: false.into(), is_restored: false.into() });
    let follower = Follower::start(source.clone(), &proxy, Vec::new());
    let mut states = follower.state();
    let is_dropped = |state: &Arc<ProxyState>| {
        !state.listeners.is_empty() && state.listeners.iter().all(|listener| listener.name != service)
    };
    timeout(Duration::from_secs(60), states.wait_for(is_dropped)).await.expect("dropped in time").expect("a follower");
    source.is_restored.store(true, Relaxed);
    let restored = states.wait_for(|state| *state == full);
    timeout(Duration::from_secs(60), restored).await.expect("restored in time").expect("a follower");
}
