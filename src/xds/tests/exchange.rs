//! Tests for the delta xDS protocol, as transcripts with one message per line: `>` is a request
//! from Envoy, and `<` a response.

use super::{cluster, reaching};
use crate::exchange::MOST_NAMES;
use crate::messages::{DeltaDiscoveryRequest, Status};
use crate::{Exchange, Kind, Refusal, Translator};
use tribune_mesh::proxy_state::Protocol;

/// A session with a new Envoy.
struct Talk {
    exchange: Exchange,
    translator: Translator,
}

fn kind(name: &str) -> Kind {
    Kind::ALL.into_iter().find(|kind| format!("{kind:?}") == name).expect("a kind")
}

fn url(kind: Kind) -> String {
    format!("type.googleapis.com/{}", kind.message())
}

impl Talk {
    fn new() -> Talk {
        Talk { exchange: Exchange::default(), translator: Translator::new("dc1") }
    }

    fn is(&mut self, state: &tribune_mesh::proxy_state::ProxyState) {
        let resources = self.translator.translate(state);
        self.exchange.update(resources);
    }

    /// Returns all pending responses, each as its type, nonce, and added and removed names.
    fn told(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some(response) = self.exchange.respond() {
            let kind = Kind::of_url(&response.type_url).expect("a kind");
            let short = |name: &str| name.replace(".default.dc1.internal.td", "").replace(":127.0.0.1", "");
            let new = response.resources.iter().map(|resource| format!(" +{}", short(&resource.name)));
            let gone = response.removed_resources.iter().map(|name| format!(" -{}", short(name)));
            let number = response.nonce.trim_start_matches('0');
            lines.push(format!("{kind:?} {number}{}", new.chain(gone).collect::<String>()));
        }
        lines
    }

    /// Sends a request. `Cluster` subscribes to all, `Endpoints db` to some, `Cluster #1` ACKs a
    /// response, and `Cluster #1 !reason` NACKs it.
    fn say(&mut self, line: &str) -> Result<(), Refusal> {
        let mut words = line.split(' ');
        let kind = kind(words.next().expect("a kind"));
        let mut request = DeltaDiscoveryRequest { type_url: url(kind), ..Default::default() };
        for word in words {
            match word.split_at(1) {
                ("#", number) => request.response_nonce = format!("{number:0>8}"),
                ("!", why) => request.error_detail = Some(Status { code: 3, message: why.to_owned() }),
                _ if kind == Kind::Endpoints => {
                    request.resource_names_subscribe.push(format!("{word}.default.dc1.internal.td"));
                }
                _ => request.resource_names_subscribe.push(word.to_owned()),
            }
        }
        self.exchange.take(request)
    }

    #[track_caller]
    fn goes(&mut self, conversation: &str) {
        let mut answers = self.told();
        for line in conversation.lines().map(str::trim).filter(|line| !line.is_empty()) {
            match line.split_at(2) {
                ("> ", said) => {
                    assert_eq!(answers, Vec::<String>::new(), "before {line}");
                    self.say(said).expect("taken");
                    answers = self.told();
                }
                (_, told) => {
                    assert!(!answers.is_empty(), "expected {told}, got no response");
                    assert_eq!(answers.remove(0), told);
                }
            }
        }
        assert_eq!(answers, Vec::<String>::new(), "at the end");
    }
}

#[test]
fn what_something_leads_to_comes_before_it() {
    let mut talk = Talk::new();
    talk.say("Cluster").expect("taken");
    assert!(talk.told().is_empty(), "nothing is known yet");
    talk.is(&reaching(&["db"], Protocol::Http));
    talk.goes(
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
    talk.is(&reaching(&["db", "web"], Protocol::Http));
    talk.goes(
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
    talk.is(&reaching(&["db"], Protocol::Http));
    talk.goes(
        "< Listener a -web:9001
         > Listener #a
         < Cluster b -web
         > Cluster #b",
    );
}

#[test]
fn only_what_changed_is_told() {
    let mut talk = Talk::new();
    let mut state = reaching(&["db", "web"], Protocol::Tcp);
    talk.is(&state);
    talk.say("Cluster").expect("taken");
    talk.goes(
        "< Cluster 1 +db +web
         > Endpoints db web
         < Endpoints 2 +db +web
         > Cluster #1
         > Endpoints #2",
    );
    state.clusters.insert("db".into(), cluster("db", false));
    talk.is(&state);
    talk.goes("< Endpoints 3 +db");
    // While a response is unacknowledged, changes are coalesced into the next one.
    state.clusters.insert("db".into(), cluster("db", true));
    talk.is(&state);
    state.clusters.insert("web".into(), cluster("web", false));
    talk.is(&state);
    talk.goes(
        "> Endpoints #3
         < Endpoints 4 +db +web
         > Endpoints #4",
    );
}

#[test]
fn what_is_refused_comes_again_when_it_has_changed() {
    let mut talk = Talk::new();
    talk.is(&reaching(&["db"], Protocol::Tcp));
    talk.say("Listener").expect("taken");
    talk.goes("< Listener 1 +db:9000");
    let refused = talk.say("Listener #1 !no");
    assert_eq!(refused, Err(Refusal { kind: Kind::Listener, why: "no".into() }));
    talk.goes("");
    talk.is(&reaching(&["db"], Protocol::Http));
    talk.goes("< Listener 2 +db:9000");
}

#[test]
fn who_comes_back_is_told_what_is_new() {
    let mut translator = Translator::new("dc1");
    let resources = translator.translate(&reaching(&["db", "web"], Protocol::Tcp));
    let mut talk = Talk { exchange: Exchange::default(), translator };
    talk.exchange.update(resources.clone());
    let had = |kind: Kind| {
        let had = resources.of(kind).iter().filter(|(name, _)| !name.starts_with("web"));
        had.map(|(name, resource)| (name.clone(), resource.version.clone())).collect()
    };
    for kind in [Kind::Cluster, Kind::Listener] {
        let request = DeltaDiscoveryRequest {
            type_url: url(kind),
            initial_resource_versions: had(kind),
            ..DeltaDiscoveryRequest::default()
        };
        talk.exchange.take(request).expect("taken");
    }
    talk.goes(
        "< Cluster 1 +web
         > Cluster #1
         < Listener 2 +web:9001",
    );
}

#[test]
fn an_envoy_may_ask_for_so_many_names() {
    let mut talk = Talk::new();
    talk.is(&reaching(&["db"], Protocol::Tcp));
    let names = (0..MOST_NAMES).map(|number| number.to_string());
    let request = DeltaDiscoveryRequest {
        type_url: url(Kind::Endpoints),
        resource_names_subscribe: names.collect(),
        ..DeltaDiscoveryRequest::default()
    };
    talk.exchange.take(request).expect("taken");
    talk.say("Endpoints db").expect("ignored");
    assert!(talk.told().is_empty());
}
