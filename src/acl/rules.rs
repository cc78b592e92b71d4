//! Parses and validates ACL rules written in HCL 1 or JSON (`spec/acl-and-tls.md` 3).

use super::resource::{Level, Resource, SCALARS};
use tribune_codec::go_quote;
use tribune_hcl::tree::{self, Entry, SourcePosition, Tree, TreeKind};
use tribune_types::{Error, Result};

/// One kind of labelled rule: `keyword "label" { policy = "level" }`.
struct Labelled {
    keyword: &'static str,
    resource: Resource,
    /// Whether the label is a prefix.
    prefix: bool,
    /// Consul's Go type name and label field name, both of which appear in error messages.
    go: (&'static str, &'static str),
    /// Whether error messages include the `EnterpriseRule` field.
    enterprise: bool,
}

const fn row(keyword: &'static str, resource: Resource, prefix: bool, go: (&'static str, &'static str)) -> Labelled {
    let enterprise = matches!(resource, Resource::Key | Resource::Node | Resource::Service);
    Labelled { keyword, resource, prefix, go, enterprise }
}

/// Resources with labels, in the order in which they are checked.
const LABELLED: [Labelled; 14] = [
    row("agent", Resource::Agent, false, ("AgentRule", "Node")),
    row("agent_prefix", Resource::Agent, true, ("AgentRule", "Node")),
    row("key", Resource::Key, false, ("KeyRule", "Prefix")),
    row("key_prefix", Resource::Key, true, ("KeyRule", "Prefix")),
    row("node", Resource::Node, false, ("NodeRule", "Name")),
    row("node_prefix", Resource::Node, true, ("NodeRule", "Name")),
    row("service", Resource::Service, false, ("ServiceRule", "Name")),
    row("service_prefix", Resource::Service, true, ("ServiceRule", "Name")),
    row("session", Resource::Session, false, ("SessionRule", "Node")),
    row("session_prefix", Resource::Session, true, ("SessionRule", "Node")),
    row("event", Resource::Event, false, ("EventRule", "Event")),
    row("event_prefix", Resource::Event, true, ("EventRule", "Event")),
    row("query", Resource::Query, false, ("PreparedQueryRule", "Prefix")),
    row("query_prefix", Resource::Query, true, ("PreparedQueryRule", "Prefix")),
];

/// Resources without labels that are checked after the others; `acl` comes first.
const LAST: [Resource; 4] = [Resource::Keyring, Resource::Operator, Resource::Mesh, Resource::Peering];

/// A rule for one name or for all names with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rule {
    /// The resource; never [`Resource::Intention`].
    pub resource: Resource,
    /// Whether `label` is a prefix.
    pub prefix: bool,
    /// The name or prefix.
    pub label: String,
    /// The level granted.
    pub level: Level,
    /// The `intentions` level of a service rule.
    pub intentions: Option<Level>,
}

/// The rules of one policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Rules {
    /// Levels of the unnamed resources, indexed by [`Resource`].
    pub(super) scalars: [Option<Level>; SCALARS],
    /// The labelled rules.
    pub(super) rules: Vec<Rule>,
}

/// A labelled rule before validation.
#[derive(Default)]
struct Raw {
    label: String,
    policy: String,
    intentions: String,
}

impl Rules {
    /// Parses the rules of a policy. Unknown keywords are ignored, as in Consul.
    ///
    /// # Errors
    /// Returns Consul's error for invalid syntax (`Failed to parse ACL rules: ...`) or an invalid
    /// level (`Invalid key policy: ...`).
    pub fn parse(text: &str) -> Result<Rules> {
        let entries = tree::parse(text.as_bytes()).map_err(parse_error)?;
        let acl = scalar(&entries, "root.acl", Resource::Acl.name()).map_err(parse_error)?;
        let mut raw = Vec::new();
        for row in &LABELLED {
            raw.push(labelled(&entries, row).map_err(parse_error)?);
        }
        let mut levels = Vec::new();
        for resource in LAST {
            let path = format!("root.{}", resource.name());
            levels.push(scalar(&entries, &path, resource.name()).map_err(parse_error)?);
        }
        let mut rules = Rules::default();
        rules.scalars[Resource::Acl as usize] = parse_unnamed_level(Resource::Acl, &acl)?;
        for (row, raw_rules) in LABELLED.iter().zip(raw) {
            for rule in raw_rules {
                rules.rules.push(rule.validate(row)?);
            }
        }
        for (resource, word) in LAST.iter().zip(levels) {
            rules.scalars[*resource as usize] = parse_unnamed_level(*resource, &word)?;
        }
        Ok(rules)
    }

    /// Creates a policy from labelled rules.
    pub fn from_labelled(rules: Vec<Rule>) -> Rules {
        Rules { rules, ..Rules::default() }
    }

    /// Returns the labelled rules.
    pub fn labelled(&self) -> &[Rule] {
        &self.rules
    }

    /// Returns the level set for an unnamed resource.
    pub fn scalar(&self, resource: Resource) -> Option<Level> {
        self.scalars.get(resource as usize).copied().flatten()
    }
}

impl Raw {
    /// Validates the levels and returns the rule.
    fn validate(self, row: &Labelled) -> Result<Rule> {
        let invalid = |what: &str| Error::new(format!("Invalid {}{what} policy: {}", row.keyword, self.go_syntax(row)));
        let list = row.resource == Resource::Key;
        let parse_level = |word: &str| Level::parse(word).filter(|level| list || *level != Level::List);
        let level = parse_level(&self.policy).ok_or_else(|| invalid(""))?;
        let intentions = match self.intentions.as_str() {
            "" => None,
            word => Some(parse_level(word).ok_or_else(|| invalid(" intentions"))?),
        };
        Ok(Rule { resource: row.resource, prefix: row.prefix, label: self.label, level, intentions })
    }

    /// The rule as Go prints it with `%#v`.
    fn go_syntax(&self, row: &Labelled) -> String {
        let (name, field) = row.go;
        let (label, policy) = (go_quote(&self.label), go_quote(&self.policy));
        let intentions = match row.resource {
            Resource::Service => format!(", Intentions:{}", go_quote(&self.intentions)),
            _ => String::new(),
        };
        let enterprise = if row.enterprise { ", EnterpriseRule:acl.EnterpriseRule{}" } else { "" };
        format!("&acl.{name}{{{field}:{label}, Policy:{policy}{intentions}{enterprise}}}")
    }
}

/// Parses the level of an unnamed resource. An empty string leaves it unset.
fn parse_unnamed_level(resource: Resource, word: &str) -> Result<Option<Level>> {
    if word.is_empty() {
        return Ok(None);
    }
    match Level::parse(word) {
        None | Some(Level::List) => Err(Error::new(format!("Invalid {} policy: {}", resource.name(), go_quote(word)))),
        known => Ok(known),
    }
}

fn parse_error(reason: impl std::error::Error) -> Error {
    Error::new(format!("Failed to parse ACL rules: {reason}"))
}

/// A value in a well-formed document does not have the shape of a rule. `path` is its path in
/// Consul's Go structure, and `found` is its [`go_type`].
#[derive(Debug, thiserror::Error)]
enum ShapeError {
    #[error("At {position}: {path}: unknown type for string {found}")]
    NotString { position: SourcePosition, path: String, found: &'static str },
    #[error("At {position}: unknown slice type: {found}")]
    NotList { position: SourcePosition, found: &'static str },
    #[error("At {position}: {path}: not an object type for struct ({found})")]
    NotObject { position: SourcePosition, path: String, found: &'static str },
    #[error("At {position}: {path}: {label_field} asked for 'key', impossible")]
    NoLabel { position: SourcePosition, path: String, label_field: &'static str },
}

/// Returns the Go type name that Consul's error messages use for a value.
fn go_type(kind: &TreeKind) -> &'static str {
    match kind {
        TreeKind::Text(_) | TreeKind::Bool => "*ast.LiteralType",
        TreeKind::List(_) => "*ast.ListType",
        TreeKind::Object(_) => "*ast.ObjectList",
    }
}

/// Returns an argument's value. The last occurrence wins, and a missing argument is empty.
fn scalar(entries: &[Entry], path: &str, keyword: &str) -> Result<String, ShapeError> {
    let mut value = String::new();
    for entry in entries.iter().filter(|entry| entry.keys[0].eq_ignore_ascii_case(keyword)) {
        let unknown =
            |position, kind: &TreeKind| ShapeError::NotString { position, path: path.to_owned(), found: go_type(kind) };
        match &entry.value.kind {
            _ if entry.keys.len() > 1 => return Err(unknown(entry.value.position, &TreeKind::Object(Vec::new()))),
            TreeKind::Text(text) => value.clone_from(text),
            TreeKind::Object(inner) => {
                let position = inner.first().map_or(entry.value.position, |first| first.position);
                return Err(unknown(position, &entry.value.kind));
            }
            kind => return Err(unknown(entry.value.position, kind)),
        }
    }
    Ok(value)
}

/// Collects all rules of one kind, in source order.
fn labelled(entries: &[Entry], row: &Labelled) -> Result<Vec<Raw>, ShapeError> {
    let mut rules = Vec::new();
    for entry in entries.iter().filter(|entry| entry.keys[0].eq_ignore_ascii_case(row.keyword)) {
        if let [_, label, more @ ..] = entry.keys.as_slice() {
            // A second label hides the body, which leaves an empty rule.
            let body: &[Entry] = match &entry.value.kind {
                TreeKind::Object(body) if more.is_empty() => body,
                _ => &[],
            };
            rules.push(rule(label, body, row, rules.len())?);
            continue;
        }
        match &entry.value.kind {
            TreeKind::Object(inner) => unlabelled(inner, row, &mut rules)?,
            TreeKind::List(objects) => {
                for object in objects {
                    list_item(object, row, &mut rules)?;
                }
            }
            kind => return Err(ShapeError::NotList { position: entry.value.position, found: go_type(kind) }),
        }
    }
    Ok(rules)
}

/// Parses an object in a list of rules. In JSON the keys are the labels; HCL cannot label them.
fn list_item(object: &Tree, row: &Labelled, rules: &mut Vec<Raw>) -> Result<(), ShapeError> {
    let path = format!("root.{}[{}]", row.keyword, rules.len());
    match &object.kind {
        TreeKind::Object(inner) if object.position.0.is_none() => unlabelled(inner, row, rules),
        TreeKind::Object(inner) => {
            let position = inner.first().map_or(object.position, |first| first.position);
            Err(ShapeError::NoLabel { position, path, label_field: row.go.1 })
        }
        kind => Err(ShapeError::NotObject { position: object.position, path, found: go_type(kind) }),
    }
}

/// Rules in an object whose keys are their labels.
fn unlabelled(entries: &[Entry], row: &Labelled, rules: &mut Vec<Raw>) -> Result<(), ShapeError> {
    for entry in entries {
        let label = &entry.keys[0];
        match &entry.value.kind {
            _ if entry.keys.len() > 1 => rules.push(rule(label, &[], row, rules.len())?),
            TreeKind::Object(body) => rules.push(rule(label, body, row, rules.len())?),
            TreeKind::List(bodies) => {
                for body in bodies {
                    let TreeKind::Object(body) = &body.kind else {
                        let path = format!("root.{}[{}]", row.keyword, rules.len());
                        let found = go_type(&body.kind);
                        return Err(ShapeError::NotObject { position: entry.value.position, path, found });
                    };
                    rules.push(rule(label, body, row, rules.len())?);
                }
            }
            // Consul parses `key { policy = "read" }` as a rule for the name "policy".
            _ => rules.push(rule(label, std::slice::from_ref(entry), row, rules.len())?),
        }
    }
    Ok(())
}

/// Parses one rule. `number` is its index among the rules of its kind.
fn rule(label: &str, body: &[Entry], row: &Labelled, number: usize) -> Result<Raw, ShapeError> {
    let path = |field: &str| format!("root.{}[{number}].{field}", row.keyword);
    let intentions = match row.resource {
        Resource::Service => scalar(body, &path("Intentions"), "intentions")?,
        _ => String::new(),
    };
    Ok(Raw { label: label.to_owned(), policy: scalar(body, &path("Policy"), "policy")?, intentions })
}
