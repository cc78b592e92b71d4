//! Generated inputs for every HTTP route. The permission table supplies a valid request for each,
//! and its own test fails if it lacks a route.

use super::*;
use crate::matrix::table::{GROUPS, Row};
use regex::{Captures, Regex};
use std::sync::LazyLock;

struct Target<'a> {
    victim: &'a Victim,
    row: &'a Row,
    path: String,
}

impl Target<'_> {
    fn send(&self, token: &str, path: &str, body: &[u8]) -> Response {
        let headers = [("X-Consul-Token", token)];
        request(&self.victim.agent.http_address(), self.row.method, path, &headers, body)
            .unwrap_or_else(|error| panic!("{} {}: {error}", self.row.method, self.path))
    }

    fn attack(&self, what: &str, path: &str, body: &[u8]) {
        for token in ["", &self.victim.service_token] {
            self.victim.assert_harmless(&format!("{} {} {what}, token {token:?}", self.row.method, self.path), || {
                self.send(token, path, body).status == 403 || token.is_empty()
            });
        }
    }

    /// Returns the Go type that the decoder expects at `path`, taken from its error message about a
    /// boolean.
    fn expected_type(&self, path: &[Step]) -> Option<String> {
        let body = nest(path, json!(true)).to_string();
        let message = self.send(&self.victim.service_token, &self.path, body.as_bytes()).text();
        Some(message.split_once("cannot unmarshal bool")?.1.rsplit_once("of type ")?.1.to_owned())
    }

    /// Returns the lists and maps at and below `path`.
    fn slots(&self, path: &[Step], names: &[String]) -> Vec<Slot> {
        let slot = |shape| vec![Slot { path: path.to_vec(), shape }];
        let below = |step| self.slots(&[path, &[step]].concat(), names);
        match self.expected_type(path).as_deref() {
            None => Vec::new(),
            Some("map[string]interface {}") => slot(Shape::Opaque),
            Some(name) if name.starts_with("map[") => slot(Shape::Map),
            Some(_) if path.len() > 5 => Vec::new(),
            Some(name) if name.contains('.') || name.starts_with("[]") => {
                if self.expected_type(&[path, &[Step::FirstElement]].concat()).is_some() {
                    return [slot(Shape::List), below(Step::FirstElement)].concat();
                }
                self.fields(path, names).into_iter().flat_map(|name| below(Step::Field(name))).collect()
            }
            Some(_) => Vec::new(),
        }
    }

    /// Returns which of `names` may be fields of the object at `path`.
    fn fields(&self, path: &[Step], names: &[String]) -> Vec<String> {
        let body = nest(path, json!({})).to_string();
        let is_object = !self.send("", &self.path, body.as_bytes()).text().contains("cannot unmarshal object");
        if is_object { names.to_vec() } else { Vec::new() }
    }

    fn attack_body(&self, names: &[String]) -> usize {
        let list = |item: &str, count: usize| format!("[{}{item}]", format!("{item},").repeat(count - 1));
        self.attack("nested", &self.path, &vec![b'['; INPUT_BYTES]);
        self.attack("empty elements", &self.path, list("{}", INPUT_BYTES / 3).as_bytes());
        let valid = serde_json::from_str(&with_ids(self.row.body)).unwrap_or(Value::Null);
        let slots = self.slots(&[], names);
        for slot in &slots {
            let mut document = nest(&slot.path, json!(MARKER));
            fill(&mut document, &valid);
            // The scanner rejects more than 65,536 values, so this is the most that is decoded.
            let largest = match slot.shape {
                Shape::List => vec![list("{}", 65_000), list("\"\"", 65_000)],
                Shape::Opaque => vec![format!("{{\"a\":{}}}", list("{\"a\":0}", 32_000))],
                _ => Vec::new(),
            };
            for value in accepted_values(slot.shape).iter().map(Value::to_string).chain(largest) {
                let body =
                    splice(document.to_string().as_bytes(), json!(MARKER).to_string().as_bytes(), value.as_bytes());
                self.attack(&format!("{slot:?}"), &self.path, &body);
            }
        }
        slots.len()
    }

    fn attack_target(&self) {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        let escape = |value: &str| value.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>();
        let pattern = escape(&PATTERN.repeat(680));
        let filter = escape(&vec![format!("Node matches `{PATTERN}`"); 32].join(" or "));
        for query in ["tag=&node-meta=a:b&".repeat(3000), format!("filter={filter}&node={pattern}&service={pattern}")] {
            self.attack("query", &format!("{}{separator}{query}", self.path), with_ids(self.row.body).as_bytes());
        }
    }
}

/// Replaces the `{name}` placeholders of the permission table with IDs that do not exist.
fn with_ids(template: &str) -> String {
    static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\{[a-z][a-z_-]*\}").unwrap());
    let id = |_: &Captures| format!("00000000-0000-4000-8000-0000{:08x}", rand::random::<u32>());
    PLACEHOLDER.replace_all(template, id).into_owned()
}

#[test]
fn no_http_route_amplifies_its_input() {
    let victim = Victim::start();
    let names = crate::amplification::rpc::container_names();
    let (mut attacked_routes, mut slots) = (std::collections::BTreeSet::new(), 0);
    for row in GROUPS.iter().flat_map(|group| group.rows) {
        let target = Target { victim: &victim, row, path: with_ids(&format!("{}{}", row.route, row.rest)) };
        target.attack("valid", &target.path, with_ids(row.body).as_bytes());
        if attacked_routes.insert((row.method, row.route)) {
            target.attack_target();
            if row.method != "GET" {
                slots += target.attack_body(&names);
            }
        }
    }
    assert!(slots > 50, "only {slots} fields were discovered");
}
