//! Tests for the follower, with a scripted data source.

use super::{World, world};
use crate::facts::{Answer, Question};
use crate::{Follower, QueryError, Seen, Source};
use futures::future::BoxFuture;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;
use tribune_mesh::proxy_state::{Accept, Action, ProxyState, Verdict};

const PATIENCE: Duration = Duration::from_secs(20);

/// A source that serves a changing world, or fails while there is none.
struct Played {
    worlds: watch::Receiver<(u64, Option<World>)>,
    /// Number of failed queries.
    refused: watch::Sender<usize>,
}

impl Source for Played {
    fn ask<'a>(&'a self, question: &'a Question, seen: &'a Seen) -> BoxFuture<'a, Result<(Answer, Seen), QueryError>> {
        let mut worlds = self.worlds.clone();
        Box::pin(async move {
            let seen = seen.parse().unwrap_or(0);
            let (index, world) = worlds
                .wait_for(|(index, _)| *index > seen)
                .await
                .map_err(|e| QueryError::Failed(e.to_string()))?
                .clone();
            let Some(world) = world else {
                self.refused.send_modify(|count| *count += 1);
                return Err(QueryError::Failed("the agent is unreachable".to_owned()));
            };
            match world.answer(question) {
                Some(answer) => Ok((answer, index.to_string())),
                None => std::future::pending().await,
            }
        })
    }
}

struct Stage {
    worlds: watch::Sender<(u64, Option<World>)>,
    refused: watch::Receiver<usize>,
    follower: Follower,
}

impl Stage {
    fn new() -> Stage {
        let (worlds, received) = watch::channel((1, Some(world())));
        let (sender, refused) = watch::channel(0);
        let source = Arc::new(Played { worlds: received, refused: sender });
        Stage { worlds, refused, follower: Follower::start(source, "web-sidecar-proxy", Vec::new()) }
    }

    fn play(&self, world: Option<World>) {
        self.worlds.send_modify(|(index, now)| (*index, *now) = (*index + 1, world));
    }

    async fn until(&self, what: &str, holds: impl FnMut(&Arc<ProxyState>) -> bool) -> Arc<ProxyState> {
        let mut state = self.follower.state();
        let found = timeout(PATIENCE, state.wait_for(holds)).await;
        found.unwrap_or_else(|_| panic!("gave up waiting for {what}")).expect("the follower runs").clone()
    }
}

fn lets_in(state: &ProxyState, caller: &str) -> bool {
    let Some(Accept::Mesh(rules)) = state.listeners.first().map(|listener| &listener.accept) else { return false };
    let rule = rules.rules.iter().find(|rule| rule.source.service.as_deref().is_none_or(|name| name == caller));
    rule.map_or(rules.default == Action::Allow, |rule| rule.verdict == Verdict::Always(Action::Allow))
}

#[tokio::test]
async fn a_rule_holds_at_once() {
    let stage = Stage::new();
    stage.until("the first state", |state| state.listeners.len() == 2).await;
    let mut times = Vec::new();
    for action in ["allow", "deny", "allow", "deny"] {
        let mut world = world();
        world.entries = vec![
            json!({ "Kind": "service-intentions", "Name": "web", "Sources": [{ "Name": "api", "Action": action }] }),
        ];
        let changed = Instant::now();
        stage.play(Some(world));
        stage.until("the rule", |state| lets_in(state, "api") == (action == "allow")).await;
        times.push(changed.elapsed());
    }
    // Take the minimum, to exclude delays from a busy machine.
    assert!(times.iter().min() < Some(&Duration::from_millis(50)), "{times:?}");
}

#[tokio::test]
async fn nothing_is_torn_down_while_the_agent_is_away_and_news_come_when_it_is_back() {
    let stage = Stage::new();
    let before = stage.until("the first state", |state| state.listeners.len() == 2).await;
    stage.play(None);
    let mut refused = stage.refused.clone();
    let often = timeout(PATIENCE, refused.wait_for(|count| *count >= 30)).await;
    drop(often.expect("all queries are retried"));
    assert!(Arc::ptr_eq(&before, &stage.follower.state().borrow()));
    let mut world = world();
    world.proxies.values_mut().for_each(|proxy| proxy["Proxy"]["Upstreams"] = json!([]));
    stage.play(Some(world));
    stage.until("the new registration", |state| state.listeners.len() == 1).await;
}
