//! Text layout helpers shared by the ACL commands (`spec/acl-and-tls.md` 21, `spec/cli.md` 9).

use std::fmt::Write;
use tribune_client::acl::{Link, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use tribune_types::Blob;

/// Builds indented text output with aligned labels.
pub(super) struct Page {
    text: String,
    indent: usize,
    width: usize,
}

impl Page {
    /// Creates an empty page with `indent` leading spaces and labels padded to `width`.
    pub(super) fn new(indent: usize, width: usize) -> Page {
        Page { text: String::new(), indent, width }
    }

    /// Appends a `Label:   value` line.
    pub(super) fn field(&mut self, label: &str, value: impl std::fmt::Display) {
        let label = format!("{label}:");
        let (indent, width) = (self.indent, self.width);
        writeln!(self.text, "{:indent$}{label:width$}{value}", "").expect("writing to a String cannot fail");
    }

    /// Appends a field unless its value is empty.
    pub(super) fn field_if_any(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.field(label, value);
        }
    }

    /// Appends the hash and Raft indexes.
    pub(super) fn meta(&mut self, hash: Option<&Blob>, create: u64, modify: u64) {
        if let Some(hash) = hash {
            self.field("Hash", hex(hash));
        }
        self.field("Create Index", create);
        self.field("Modify Index", modify);
    }

    /// Appends a heading and its lines, or nothing if there are no lines.
    fn section(&mut self, heading: &str, lines: impl Iterator<Item = String>) {
        let mut lines = lines.peekable();
        if lines.peek().is_some() {
            let indent = self.indent;
            writeln!(self.text, "{:indent$}{heading}:", "").expect("writing to a String cannot fail");
        }
        for line in lines {
            let indent = self.indent + 3;
            writeln!(self.text, "{:indent$}{line}", "").expect("writing to a String cannot fail");
        }
    }

    /// Appends a section of policy or role links.
    pub(super) fn links(&mut self, heading: &str, links: &[Link]) {
        self.section(heading, links.iter().map(|link| format!("{} - {}", link.id, link.name)));
    }

    /// Appends the service identity, node identity and templated policy sections.
    pub(super) fn identities(
        &mut self,
        services: &[ServiceIdentity],
        nodes: &[NodeIdentity],
        templates: &[TemplatedPolicy],
    ) {
        self.section("Service Identities", services.iter().map(service));
        self.section("Node Identities", nodes.iter().map(node));
        let lines = templates.iter().flat_map(|policy| {
            let name = policy.template_variables.iter().filter(|v| !v.name.is_empty());
            let name = name.map(|variables| format!("   Name: {}", variables.name));
            std::iter::once(policy.template_name.clone())
                .chain(name)
                .chain([format!("   Datacenters: {}", datacenters(&policy.datacenters))])
        });
        self.section("Templated Policies", lines);
    }

    /// Appends text verbatim.
    pub(super) fn raw(&mut self, text: &str) {
        self.text.push_str(text);
    }

    /// Returns the finished text.
    pub(super) fn finish(self) -> String {
        self.text
    }
}

/// Formats a service identity, such as `web (Datacenters: all)`.
pub(super) fn service(identity: &ServiceIdentity) -> String {
    format!("{} (Datacenters: {})", identity.service_name, datacenters(&identity.datacenters))
}

/// Formats a node identity, such as `n1 (Datacenter: dc1)`.
pub(super) fn node(identity: &NodeIdentity) -> String {
    format!("{} (Datacenter: {})", identity.node_name, identity.datacenter)
}

/// Joins datacenter names, or returns `all` if there are none.
pub(super) fn datacenters(names: &[String]) -> String {
    if names.is_empty() { "all".to_owned() } else { names.join(", ") }
}

/// Formats bytes as lowercase hex.
pub(super) fn hex(bytes: &Blob) -> String {
    bytes.0.iter().map(|byte| format!("{byte:02x}")).collect()
}
