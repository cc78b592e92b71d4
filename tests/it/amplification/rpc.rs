//! Generated inputs for every RPC method, and for every config entry kind in its RPC encoding.

use super::*;
use regex::Regex;
use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;
use tribune::mesh::entries::Kind;
use tribune::rpc::method::{METHODS, recode_args};
use tribune::types::Blob;

/// Every name that a field of a request could have. Encoding an empty request would miss the fields
/// that are omitted when empty.
static FIELD_NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let field = Regex::new(r#"(?m)rename = "(\w+)"|^\s+(?:pub )?([a-z_0-9]+): "#).unwrap();
    let capitalize = |word: &str| word.get(..1).map(|first| first.to_uppercase() + &word[1..]).unwrap_or_default();
    let mut names = BTreeSet::new();
    for path in ["src/types", "src/messages", "src/mesh", "src/peering"]
        .into_iter()
        .flat_map(|dir| crate::source_lints::files(dir, &["rs"]))
    {
        for captures in field.captures_iter(&std::fs::read_to_string(path).unwrap()) {
            let renamed = captures.get(1).map(|name| name.as_str().to_owned());
            names.insert(renamed.unwrap_or_else(|| captures[2].split('_').map(capitalize).collect()));
        }
    }
    names.into_iter().collect()
});

/// An RPC method, with the config entry kind that its request carries.
struct Target {
    method: &'static str,
    kind: Option<Kind>,
}

impl Target {
    /// Encodes a request around the encoded document.
    fn body(&self, document: Vec<u8>, token: &str) -> Vec<u8> {
        let Some(kind) = self.kind else { return document };
        let entry = if kind == Kind::ProxyDefaults { encode(&Blob::from(document)) } else { document };
        let request = encode(&json!({ "Op": "upsert", "Datacenter": "dc1", "Token": token, "Entry": MARKER }));
        encode(&Blob::from([encode(kind.name()), splice(&request, &encode(MARKER), &entry)].concat()))
    }

    fn accepts(&self, path: &[Step], value: Value) -> bool {
        recode_args(self.method, &self.body(encode(&nest(path, value)), "")).expect("a known method").is_ok()
    }

    /// Returns which of `names` are non-boolean fields of the struct at `path`, by bisection.
    fn fields(&self, path: &[Step], names: &[String]) -> Vec<String> {
        if self.accepts(path, Value::Object(names.iter().map(|name| (name.clone(), json!(true))).collect())) {
            return Vec::new();
        }
        if names.len() == 1 {
            return names.to_vec();
        }
        let (first, second) = names.split_at(names.len() / 2);
        [self.fields(path, first), self.fields(path, second)].concat()
    }

    /// Returns the slots at and below `path`.
    fn slots(&self, path: &[Step]) -> Vec<Slot> {
        let slot = |shape| vec![Slot { path: path.to_vec(), shape }];
        let below = |step| self.slots(&[path, &[step]].concat());
        if self.accepts(path, json!({})) {
            if !self.accepts(path, json!({ "?": true })) {
                return slot(Shape::Map);
            }
            let fields = self.fields(path, &FIELD_NAMES);
            if fields.is_empty() {
                return slot(Shape::Opaque);
            }
            fields.into_iter().flat_map(|name| below(Step::Field(name))).collect()
        } else if self.accepts(path, json!([null])) {
            let elements = if self.accepts(path, json!([{}])) { below(Step::FirstElement) } else { Vec::new() };
            [slot(Shape::List), elements].concat()
        } else if path.len() <= 2 && self.accepts(path, json!("x")) {
            slot(Shape::String)
        } else {
            Vec::new()
        }
    }

    /// Returns the request with `value` at `path`, completed with values that get it past
    /// validation where they fit.
    fn request(&self, path: &[Step], value: &[u8], token: &str) -> Vec<u8> {
        let mut document = nest(path, json!(MARKER));
        let defaults = json!({
            "Datacenter": "dc1", "Token": token, "Node": "db", "SkipNodeUpdate": true, "Name": "web", "ServiceName": "web",
            "TagFilter": true, "Service": { "Service": "web" }, "Query": { "Service": { "Service": "web" } },
        });
        for (name, default) in defaults.as_object().expect("an object") {
            if self.accepts(&[Step::Field(name.clone())], default.clone()) {
                fill(&mut document, &json!({ name: default }));
            }
        }
        self.body(splice(&encode(&document), &encode(MARKER), value), token)
    }
}

/// Returns the names of the fields that lead to a list or map in any RPC request, and those that
/// only the agent API has.
pub fn container_names() -> Vec<String> {
    let slots = METHODS.iter().flat_map(|&method| Target { method, kind: None }.slots(&[]));
    let steps = slots.filter(|slot| slot.shape != Shape::String).flat_map(|slot| slot.path);
    let names = steps.filter_map(|step| if let Step::Field(name) = step { Some(name) } else { None });
    names.chain(["SidecarService".into(), "Args".into()]).collect::<BTreeSet<_>>().into_iter().collect()
}

fn encode<T: serde::Serialize + ?Sized>(value: &T) -> Vec<u8> {
    msgpack::to_vec(value).expect("encodes")
}

/// Returns the encoded value that expands the most for its length.
fn largest_value(slot: &Slot) -> Vec<u8> {
    let container =
        |marker: u8, count: usize, items: Vec<u8>| [vec![marker], (count as u32).to_be_bytes().into(), items].concat();
    let nils = |count| container(0xdd, count, vec![0xc0; count]);
    let bytes = slot.max_bytes();
    match slot.shape {
        Shape::String => encode(&PATTERN.repeat(bytes / PATTERN.len())),
        Shape::List => nils(bytes),
        Shape::Map => {
            let entry =
                |number: usize| [0xa3, (number >> 14) as u8, (number >> 7) as u8 & 0x7f, number as u8 & 0x7f, 0xc0];
            container(0xdf, bytes / 5, (0..bytes / 5).flat_map(entry).collect())
        }
        Shape::Opaque => [b"\x81\xa1a".to_vec(), nils(bytes)].concat(),
    }
}

/// Sends every generated input to the targets and returns the number of slots.
fn attack(targets: impl Iterator<Item = Target>) -> usize {
    let victim = Victim::start();
    let mut count = 0;
    let mut accepted: HashMap<Shape, Vec<(Vec<u8>, Value)>> = HashMap::new();
    for target in targets {
        let send = |what: &str, body: &[u8], token: &str| {
            victim.assert_harmless(&format!("{} {:?} {what}, token {token:?}", target.method, target.kind), || {
                let reply = call(&victim.agent, target.method, body);
                token.is_empty() || reply.is_err_and(|error| error.0.contains("Permission denied"))
            });
        };
        let mut slots = target.slots(&[]);
        if slots.is_empty() {
            // The request is a byte string in another encoding.
            slots.push(Slot { path: Vec::new(), shape: Shape::String });
        }
        count += slots.len();
        send("nested", &target.body([vec![0x91; INPUT_BYTES - 1024], vec![0xc0]].concat(), ""), "");
        for slot in slots {
            let what = format!("{slot:?}");
            // Decoding comes before the token is read, so one attempt is enough for what it
            // rejects.
            send(&what, &target.request(&slot.path, &largest_value(&slot), ""), "");
            let encode_all = || accepted_values(slot.shape).into_iter().map(|value| (encode(&value), value)).collect();
            for (encoded, value) in accepted.entry(slot.shape).or_insert_with(encode_all).iter() {
                if slot.shape != Shape::List || target.accepts(&slot.path, json!([value[0]])) {
                    for token in ["", &victim.service_token] {
                        send(&what, &target.request(&slot.path, encoded, token), token);
                    }
                }
            }
        }
    }
    count
}

#[test]
fn no_rpc_method_amplifies_its_input() {
    let slots = attack(METHODS.iter().map(|&method| Target { method, kind: None }));
    assert!(slots > 500, "only {slots} fields were discovered");
}

#[test]
fn no_config_entry_kind_amplifies_its_rpc_input() {
    let slots = attack(Kind::ALL.iter().map(|&kind| Target { method: "ConfigEntry.Apply", kind: Some(kind) }));
    assert!(slots > 80, "only {slots} fields were discovered");
}
