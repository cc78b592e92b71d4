//! Content equality of catalog rows (`spec/semantics.md` 2.2). An equal row is neither written nor
//! synced by anti-entropy.
//!
//! Each function destructures its row, so a new field does not compile until it is either compared
//! or explicitly ignored. Absent and empty lists and maps are equal; otherwise a service without
//! tags would be synced forever.

use super::name::is_same;
use super::{CheckStatus, HealthCheck, Node, NodeService};
use std::collections::BTreeMap;

/// Returns whether two maps are equal, treating an absent map as empty.
pub fn same_map<V: PartialEq>(a: &Option<BTreeMap<String, V>>, b: &Option<BTreeMap<String, V>>) -> bool {
    a.iter().flatten().eq(b.iter().flatten())
}

/// Returns whether two nodes have the same content.
pub fn same_node(a: &Node, b: &Node) -> bool {
    let Node {
        id,
        node,
        address,
        datacenter,
        tagged_addresses,
        meta,
        peer_name,
        locality,
        create_index: _,
        modify_index: _,
    } = a;
    *id == b.id
        && is_same(node, &b.node)
        && *address == b.address
        && *datacenter == b.datacenter
        && same_map(tagged_addresses, &b.tagged_addresses)
        && same_map(meta, &b.meta)
        && *peer_name == b.peer_name
        && *locality == b.locality
}

/// Returns whether two service instances have the same content.
pub fn same_service(a: &NodeService, b: &NodeService) -> bool {
    let NodeService {
        kind,
        id,
        service,
        tags,
        address,
        tagged_addresses,
        meta,
        port,
        socket_path,
        weights,
        enable_tag_override,
        locality,
        proxy,
        connect,
        // Only the agent knows this field.
        locally_registered_as_sidecar: _,
        peer_name,
        create_index: _,
        modify_index: _,
    } = a;
    *id == b.id
        && *service == b.service
        && *kind == b.kind
        && tags.iter().flatten().eq(b.tags.iter().flatten())
        && *address == b.address
        && *port == b.port
        && *socket_path == b.socket_path
        && same_map(tagged_addresses, &b.tagged_addresses)
        && same_map(meta, &b.meta)
        && weights.unwrap_or_default() == b.weights.unwrap_or_default()
        && *enable_tag_override == b.enable_tag_override
        && *locality == b.locality
        && *proxy == b.proxy
        && *connect == b.connect
        && *peer_name == b.peer_name
}

/// Returns whether two checks have the same content.
pub fn same_check(a: &HealthCheck, b: &HealthCheck) -> bool {
    same_check_but_output(a, b) && a.output == b.output
}

/// Returns whether two checks have the same content, ignoring their output.
pub fn same_check_but_output(a: &HealthCheck, b: &HealthCheck) -> bool {
    let HealthCheck {
        node,
        check_id,
        name,
        status: _,
        notes,
        output: _,
        service_id,
        service_name,
        service_tags,
        // Display only; servers of other versions never store these fields.
        kind: _,
        interval: _,
        timeout: _,
        exposed_port: _,
        definition,
        peer_name,
        create_index: _,
        modify_index: _,
        since: _,
    } = a;
    is_same(node, &b.node)
        && *check_id == b.check_id
        && *name == b.name
        && status_of(a) == status_of(b)
        && *notes == b.notes
        && *service_id == b.service_id
        && *service_name == b.service_name
        && *service_tags == b.service_tags
        && *definition == b.definition
        && *peer_name == b.peer_name
}

/// The catalog stores an empty status as critical.
fn status_of(check: &HealthCheck) -> &str {
    if check.status.is_empty() { CheckStatus::Critical.as_str() } else { &check.status }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Map, Value, json};

    /// Changes each field in turn and returns those that do not affect equality.
    fn ignored<T>(row: &T, same: fn(&T, &T) -> bool) -> Vec<String>
    where
        T: serde::Serialize + for<'de> serde::Deserialize<'de>,
    {
        let fields: Map<String, Value> = serde_json::from_value(json!(row)).expect("an object");
        let changed = |value: &Value| match value {
            Value::String(text) => json!(format!("{text}x")),
            Value::Number(number) => json!(number.as_i64().unwrap_or(0) + 1),
            Value::Bool(on) => json!(!on),
            Value::Array(_) => json!(["x"]),
            _ => json!({}),
        };
        let differs = |key: &String, value: &Value| {
            let mut other = fields.clone();
            other.insert(key.clone(), changed(value));
            let other: T = serde_json::from_value(Value::Object(other)).expect("a row");
            !same(row, &other)
        };
        assert!(same(row, row));
        let plain = fields.iter().filter(|(_, value)| !value.is_object() && !value.is_null());
        let mut ignored: Vec<String> =
            plain.filter(|(key, value)| !differs(key, value)).map(|(key, _)| key.clone()).collect();
        ignored.sort();
        ignored
    }

    #[test]
    fn only_indexes_and_display_fields_are_ignored() {
        assert_eq!(ignored(&Node::default(), same_node), ["CreateIndex", "ModifyIndex"]);
        let service = NodeService { tags: Some(Vec::new()), ..NodeService::default() };
        assert_eq!(ignored(&service, same_service), ["CreateIndex", "ModifyIndex"]);
        let ignored_fields = ["CreateIndex", "ExposedPort", "Interval", "ModifyIndex", "Timeout", "Type"];
        assert_eq!(ignored(&HealthCheck::default(), same_check), ignored_fields);
    }

    #[test]
    fn absent_equals_empty_and_empty_status_equals_critical() {
        let bare = NodeService::default();
        let spelled = NodeService {
            tags: Some(Vec::new()),
            meta: Some(BTreeMap::new()),
            tagged_addresses: Some(BTreeMap::new()),
            weights: Some(Default::default()),
            ..NodeService::default()
        };
        assert!(same_service(&bare, &spelled) && same_service(&spelled, &bare));
        let critical = HealthCheck { status: "critical".into(), node: "N1".into(), ..HealthCheck::default() };
        assert!(same_check(&critical, &HealthCheck { node: "n1".into(), ..HealthCheck::default() }));
    }
}
