//! Tests for the delta xDS protocol, as transcripts with one message per line: `>` is a request
//! from Envoy, and `<` a response.

use super::{cluster, with_upstreams};
use crate::delta::MAX_NAMES;
use crate::messages::{DeltaDiscoveryRequest, Status};
use crate::{DeltaSession, Kind, Nack, Translator};
use tribune_mesh::proxy_state::Protocol;

/// A session with a new Envoy.
struct TestSession {
    delta: DeltaSession,
    translator: Translator,
}

fn kind(name: &str) -> Kind {
    Kind::ALL.into_iter().find(|kind| format!("{kind:?}") == name).expect("a kind")
}

fn url(kind: Kind) -> String {
    format!("type.googleapis.com/{}", kind.message())
}

impl TestSession {
    fn new() -> TestSession {
        TestSession { delta: DeltaSession::default(), translator: Translator::new("dc1") }
    }

    fn set_state(&mut self, state: &tribune_mesh::proxy_state::ProxyState) {
        let resources = self.translator.translate(state);
        self.delta.update(resources);
    }

    /// Returns all pending responses, each as its type, nonce, and added and removed names.
    fn responses(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some(response) = self.delta.respond() {
            let kind = Kind::from_type_url(&response.type_url).expect("a kind");
            let short = |name: &str| name.replace(".default.dc1.internal.td", "").replace(":127.0.0.1", "");
            let new = response.resources.iter().map(|resource| format!(" +{}", short(&resource.name)));
            let removed = response.removed_resources.iter().map(|name| format!(" -{}", short(name)));
            let number = response.nonce.trim_start_matches('0');
            lines.push(format!("{kind:?} {number}{}", new.chain(removed).collect::<String>()));
        }
        lines
    }

    /// Sends a request. `Cluster` subscribes to all, `Endpoints db` to some, `Cluster #1` ACKs a
    /// response, and `Cluster #1 !reason` NACKs it.
    fn send(&mut self, line: &str) -> Result<(), Nack> {
        let mut tokens = line.split(' ');
        let kind = kind(tokens.next().expect("a kind"));
        let mut request = DeltaDiscoveryRequest { type_url: url(kind), ..Default::default() };
        for token in tokens {
            match token.split_at(1) {
                ("#", number) => request.response_nonce = format!("{number:0>8}"),
                ("!", reason) => request.error_detail = Some(Status { code: 3, message: reason.to_owned() }),
                _ if kind == Kind::Endpoints => {
                    request.resource_names_subscribe.push(format!("{token}.default.dc1.internal.td"));
                }
                _ => request.resource_names_subscribe.push(token.to_owned()),
            }
        }
        self.delta.handle_request(request)
    }

    #[track_caller]
    fn assert_transcript(&mut self, transcript: &str) {
        let mut pending = self.responses();
        for line in transcript.lines().map(str::trim).filter(|line| !line.is_empty()) {
            match line.split_at(2) {
                ("> ", request) => {
                    assert_eq!(pending, Vec::<String>::new(), "before {line}");
                    self.send(request).expect("taken");
                    pending = self.responses();
                }
                (_, expected) => {
                    assert!(!pending.is_empty(), "expected {expected}, got no response");
                    assert_eq!(pending.remove(0), expected);
                }
            }
        }
        assert_eq!(pending, Vec::<String>::new(), "at the end");
    }
}

#[test]
fn dependencies_are_sent_first_and_removed_last() {
    let mut session = TestSession::new();
    session.send("Cluster").expect("taken");
    assert!(session.responses().is_empty(), "nothing is known yet");
    session.set_state(&with_upstreams(&["db"], Protocol::Http));
    session.assert_transcript(
        "< Cluster 1 +db
         > Secret leaf roots
         < Secret 2 +leaf +roots
         > Endpoints db
         < Endpoints 3 +db
         > Cluster #1
         > Listener
         > Endpoints #3
         < Listener 4 +db:9000
         > Routes db
         < Routes 5 +db
         > Secret #2
         > Listener #4
         > Routes #5",
    );
    // The listener of a second service waits for its endpoints.
    session.set_state(&with_upstreams(&["db", "web"], Protocol::Http));
    session.assert_transcript(
        "< Cluster 6 +web
         > Endpoints web
         < Endpoints 7 +web
         > Cluster #6
         > Endpoints #7
         < Listener 8 +web:9001
         > Routes web
         < Routes 9 +web
         > Listener #8
         > Routes #9",
    );
    // On removal, the listener goes before its cluster.
    session.set_state(&with_upstreams(&["db"], Protocol::Http));
    session.assert_transcript(
        "< Listener a -web:9001
         > Listener #a
         < Cluster b -web
         > Cluster #b",
    );
}

#[test]
fn only_changed_resources_are_sent() {
    let mut session = TestSession::new();
    let mut state = with_upstreams(&["db", "web"], Protocol::Tcp);
    session.set_state(&state);
    session.send("Cluster").expect("taken");
    session.assert_transcript(
        "< Cluster 1 +db +web
         > Endpoints db web
         < Endpoints 2 +db +web
         > Cluster #1
         > Endpoints #2",
    );
    state.clusters.insert("db".into(), cluster("db", false));
    session.set_state(&state);
    session.assert_transcript("< Endpoints 3 +db");
    // While a response is unacknowledged, changes are coalesced into the next one.
    state.clusters.insert("db".into(), cluster("db", true));
    session.set_state(&state);
    state.clusters.insert("web".into(), cluster("web", false));
    session.set_state(&state);
    session.assert_transcript(
        "> Endpoints #3
         < Endpoints 4 +db +web
         > Endpoints #4",
    );
}

#[test]
fn nacked_resource_is_resent_only_after_a_change() {
    let mut session = TestSession::new();
    session.set_state(&with_upstreams(&["db"], Protocol::Tcp));
    session.send("Listener").expect("taken");
    session.assert_transcript("< Listener 1 +db:9000");
    let error = session.send("Listener #1 !no");
    assert_eq!(error, Err(Nack { kind: Kind::Listener, reason: "no".into() }));
    session.assert_transcript("");
    session.set_state(&with_upstreams(&["db"], Protocol::Http));
    session.assert_transcript("< Listener 2 +db:9000");
}

#[test]
fn reconnecting_envoy_gets_only_missing_resources() {
    let mut translator = Translator::new("dc1");
    let resources = translator.translate(&with_upstreams(&["db", "web"], Protocol::Tcp));
    let mut session = TestSession { delta: DeltaSession::default(), translator };
    session.delta.update(resources.clone());
    let initial_versions = |kind: Kind| {
        let had = resources.by_kind(kind).iter().filter(|(name, _)| !name.starts_with("web"));
        had.map(|(name, resource)| (name.clone(), resource.version.clone())).collect()
    };
    for kind in [Kind::Cluster, Kind::Listener] {
        let request = DeltaDiscoveryRequest {
            type_url: url(kind),
            initial_resource_versions: initial_versions(kind),
            ..DeltaDiscoveryRequest::default()
        };
        session.delta.handle_request(request).expect("taken");
    }
    session.assert_transcript(
        "< Cluster 1 +web
         > Cluster #1
         < Listener 2 +web:9001",
    );
}

#[test]
fn subscriptions_are_limited() {
    let mut session = TestSession::new();
    session.set_state(&with_upstreams(&["db"], Protocol::Tcp));
    let names = (0..MAX_NAMES).map(|number| number.to_string());
    let request = DeltaDiscoveryRequest {
        type_url: url(Kind::Endpoints),
        resource_names_subscribe: names.collect(),
        ..DeltaDiscoveryRequest::default()
    };
    session.delta.handle_request(request).expect("taken");
    session.send("Endpoints db").expect("ignored");
    assert!(session.responses().is_empty());
}
