//! Tests for the follower, with a scripted data source.

use super::{World, world};
use crate::data_sources::{DataQuery, DataResult};
use crate::{Cursor, Follower, QueryError, Source};
use futures::future::BoxFuture;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;
use tribune_mesh::proxy_state::{Accept, Action, ProxyState, Verdict};

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A source that serves a changing world, or fails while there is none.
struct ScriptedSource {
    worlds: watch::Receiver<(u64, Option<World>)>,
    /// Number of failed queries.
    failures: watch::Sender<usize>,
}

impl Source for ScriptedSource {
    fn fetch<'a>(
        &'a self,
        query: &'a DataQuery,
        last_cursor: &'a Cursor,
    ) -> BoxFuture<'a, Result<(DataResult, Cursor), QueryError>> {
        let mut worlds = self.worlds.clone();
        Box::pin(async move {
            let last_cursor = last_cursor.parse().unwrap_or(0);
            let (index, world) = worlds
                .wait_for(|(index, _)| *index > last_cursor)
                .await
                .map_err(|e| QueryError::Failed(e.to_string()))?
                .clone();
            let Some(world) = world else {
                self.failures.send_modify(|count| *count += 1);
                return Err(QueryError::Failed("the agent is unreachable".to_owned()));
            };
            match world.execute(query) {
                Some(result) => Ok((result, index.to_string())),
                None => std::future::pending().await,
            }
        })
    }
}

struct Fixture {
    worlds: watch::Sender<(u64, Option<World>)>,
    failures: watch::Receiver<usize>,
    follower: Follower,
}

impl Fixture {
    fn new() -> Fixture {
        let (worlds, received) = watch::channel((1, Some(world())));
        let (sender, failures) = watch::channel(0);
        let source = Arc::new(ScriptedSource { worlds: received, failures: sender });
        Fixture { worlds, failures, follower: Follower::start(source, "web-sidecar-proxy", Vec::new()) }
    }

    fn set_world(&self, world: Option<World>) {
        self.worlds.send_modify(|(index, now)| (*index, *now) = (*index + 1, world));
    }

    async fn until(&self, what: &str, predicate: impl FnMut(&Arc<ProxyState>) -> bool) -> Arc<ProxyState> {
        let mut state = self.follower.state();
        let found = timeout(TEST_TIMEOUT, state.wait_for(predicate)).await;
        found.unwrap_or_else(|_| panic!("gave up waiting for {what}")).expect("the follower runs").clone()
    }
}

fn allows(state: &ProxyState, caller: &str) -> bool {
    let Some(Accept::Mesh(rules)) = state.listeners.first().map(|listener| &listener.accept) else { return false };
    let rule = rules.rules.iter().find(|rule| rule.source.service.as_deref().is_none_or(|name| name == caller));
    rule.map_or(rules.default == Action::Allow, |rule| rule.verdict == Verdict::Always(Action::Allow))
}

#[tokio::test]
async fn intention_change_takes_effect_immediately() {
    let fixture = Fixture::new();
    fixture.until("the first state", |state| state.listeners.len() == 2).await;
    let mut times = Vec::new();
    for action in ["allow", "deny", "allow", "deny"] {
        let mut world = world();
        world.entries = vec![
            json!({ "Kind": "service-intentions", "Name": "web", "Sources": [{ "Name": "api", "Action": action }] }),
        ];
        let changed_at = Instant::now();
        fixture.set_world(Some(world));
        fixture.until("the rule", |state| allows(state, "api") == (action == "allow")).await;
        times.push(changed_at.elapsed());
    }
    // Take the minimum, to exclude delays from a busy machine.
    assert!(times.iter().min() < Some(&Duration::from_millis(50)), "{times:?}");
}

#[tokio::test]
async fn state_survives_an_agent_outage_and_updates_afterwards() {
    let fixture = Fixture::new();
    let before = fixture.until("the first state", |state| state.listeners.len() == 2).await;
    fixture.set_world(None);
    let mut failures = fixture.failures.clone();
    let often = timeout(TEST_TIMEOUT, failures.wait_for(|count| *count >= 30)).await;
    drop(often.expect("all queries are retried"));
    assert!(Arc::ptr_eq(&before, &fixture.follower.state().borrow()));
    let mut world = world();
    world.proxies.values_mut().for_each(|proxy| proxy["Proxy"]["Upstreams"] = json!([]));
    fixture.set_world(Some(world));
    fixture.until("the new registration", |state| state.listeners.len() == 1).await;
}
