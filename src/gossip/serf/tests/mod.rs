//! Unit tests for the Serf layer. They feed it member changes, messages and time, and check its
//! outputs.

mod clusters;
mod events;
mod keys;
mod members;
mod messages;
mod queries;
mod scenarios;
mod states;

use super::message::{self, MessageKind};
use super::*;
use crate::swim::{Delegate, Node, State};
use serde::Serialize;
use std::time::Duration;

pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Returns an alive SWIM node with the given tags.
pub(super) fn node(name: &str, port: u16, pairs: &[(&str, &str)]) -> Node {
    let node_tags: Tags = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Node {
        name: name.into(),
        address: address(port),
        meta: tags::encode(&node_tags).unwrap(),
        versions: [1, 5, 2, 2, 5, 4],
        incarnation: 1,
        state: State::Alive,
        since: Duration::ZERO,
    }
}

pub(super) fn settings(name: &str) -> Settings {
    Settings::new(name, address(7946))
}

/// Returns a single-node pool, with the output for its own join already drained.
pub(super) fn single_node(settings: Settings) -> Serf {
    let local = node(&settings.name, settings.address.port(), &[]);
    let mut serf = Serf::new(settings, Clocks::default(), Duration::ZERO, 7).unwrap();
    serf.joined(Duration::ZERO, &local);
    serf.outputs().for_each(drop);
    serf
}

/// Returns a pool with the local node `own` and other alive members.
pub(super) fn with_members(others: &[&str]) -> Serf {
    let mut serf = single_node(settings("own"));
    for (index, name) in others.iter().enumerate() {
        serf.joined(Duration::ZERO, &node(name, 8000 + index as u16, &[]));
    }
    serf.outputs().for_each(drop);
    serf
}

pub(super) fn deliver<T: Serialize>(serf: &mut Serf, now: Duration, kind: MessageKind, body: &T) {
    serf.user_message(now, &message::encode(kind, body));
}

pub(super) fn status(serf: &Serf, name: &str) -> MemberStatus {
    serf.member(name).map_or(MemberStatus::None, |member| member.status)
}

/// Returns the type bytes of the broadcasts that would be sent now, in order.
pub(super) fn broadcast_kinds(serf: &mut Serf) -> Vec<u8> {
    serf.broadcasts(Duration::ZERO, 3, 1400).iter().map(|message| message[0]).collect()
}

/// Drains the outputs and describes each as a string.
pub(super) fn drain_outputs(serf: &mut Serf) -> Vec<String> {
    let names =
        |members: &[Arc<Member>]| members.iter().map(|member| member.name.clone()).collect::<Vec<_>>().join(",");
    serf.outputs()
        .map(|output| match output {
            Output::Event(Event::Join(members)) => format!("join {}", names(&members)),
            Output::Event(Event::Leave(members)) => format!("leave {}", names(&members)),
            Output::Event(Event::Failed(members)) => format!("failed {}", names(&members)),
            Output::Event(Event::Update(members)) => format!("update {}", names(&members)),
            Output::Event(Event::Reap(members)) => format!("reap {}", names(&members)),
            Output::Event(Event::User(event)) => format!("event {} at {}", event.name, event.ltime),
            Output::Event(Event::Query(_)) => unreachable!("queries leave as Output::Query"),
            Output::Query(query) => format!("query {} of {}", query.name, query.source),
            Output::Keys(operation, _) => format!("keys {}", operation.name()),
            Output::Send { to, message } => format!("send {} to {}", message[0], to.address.port()),
            Output::Reply(_, QueryReply::Ack { from }) => format!("ack {from}"),
            Output::Reply(_, QueryReply::Response { from, payload }) => {
                format!("response {from} {}", String::from_utf8_lossy(&payload))
            }
            Output::QueryEnded(_) => "query ended".into(),
            Output::Sent(_) => "sent".into(),
            Output::Coordinates { node, .. } => format!("position {node}"),
            Output::Reconnect(address) => format!("reconnect {address}"),
            Output::ConflictLost => "conflict lost".into(),
            Output::Evict(name) => format!("evict {name}"),
            Output::TagsChanged => "tags changed".into(),
        })
        .collect()
}
