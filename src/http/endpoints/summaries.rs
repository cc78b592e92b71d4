//! Per-service summaries of instances and checks for the web UI (`spec/http-api.md` 3.15).

use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tribune_codec::value::is_zero;
use tribune_types::service::{CONNECT_PROXY, TRANSPARENT};
use tribune_types::{CheckServiceNode, CheckStatus};

/// The gateway details of a summary.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct GatewayConfig {
    /// Number of services behind this gateway.
    #[serde(skip_serializing_if = "is_zero")]
    pub associated_service_count: usize,
    /// The service's addresses at the gateway.
    #[serde(skip_serializing_if = "is_zero")]
    pub addresses: Vec<String>,
}

/// A service with aggregated data of its instances.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    #[serde(skip_serializing_if = "String::is_empty")]
    kind: String,
    /// The service name.
    pub name: String,
    /// The service's datacenter.
    pub datacenter: String,
    tags: Option<BTreeSet<String>>,
    nodes: Option<BTreeSet<String>>,
    external_sources: Option<BTreeSet<String>>,
    instance_count: usize,
    checks_passing: usize,
    checks_warning: usize,
    checks_critical: usize,
    /// Gateway details.
    pub gateway_config: GatewayConfig,
    transparent_proxy: bool,
    connect_native: bool,
    #[serde(skip_serializing_if = "is_zero")]
    peer_name: String,
    /// Whether the service has a sidecar proxy.
    #[serde(skip)]
    pub has_proxy: bool,
    /// Instances counted so far, by node and id.
    #[serde(skip)]
    instances: BTreeSet<(String, String)>,
    /// Checks counted so far, by node and id.
    #[serde(skip)]
    checks: BTreeSet<(String, String)>,
}

impl Summary {
    /// Creates the summary of a service without instances.
    pub fn empty(name: &str, datacenter: &str) -> Summary {
        Summary { name: name.to_owned(), datacenter: datacenter.to_owned(), ..Summary::default() }
    }

    /// Returns whether the service is a sidecar proxy.
    pub fn is_proxy(&self) -> bool {
        self.kind == CONNECT_PROXY
    }

    fn count_checks(&mut self, row: &CheckServiceNode) {
        for check in &row.checks {
            if !self.checks.insert((check.node.clone(), check.check_id.clone())) {
                continue;
            }
            match check.known_status() {
                Some(CheckStatus::Passing) => self.checks_passing += 1,
                Some(CheckStatus::Warning) => self.checks_warning += 1,
                Some(CheckStatus::Critical) => self.checks_critical += 1,
                None => {}
            }
        }
    }

    fn add_instance(&mut self, row: &CheckServiceNode) {
        let service = &row.service;
        if !self.instances.insert((row.node.node.clone(), service.id.clone())) {
            return;
        }
        self.kind.clone_from(&service.kind);
        self.name.clone_from(&service.service);
        self.datacenter.clone_from(&row.node.datacenter);
        self.peer_name.clone_from(&service.peer_name);
        self.instance_count += 1;
        self.nodes.get_or_insert_default().insert(row.node.node.clone());
        for tag in service.tags.iter().flatten() {
            self.tags.get_or_insert_default().insert(tag.clone());
        }
        if let Some(source) = service.meta.as_ref().and_then(|meta| meta.get("external-source")) {
            self.external_sources.get_or_insert_default().insert(source.clone());
        }
        self.connect_native |= service.connect.native;
        self.transparent_proxy |= service.proxy.mode == TRANSPARENT;
        self.count_checks(row);
    }
}

/// Returns a summary per service name. A sidecar's checks also count for its destination.
pub fn summaries<'a>(rows: impl Iterator<Item = &'a CheckServiceNode> + Clone) -> BTreeMap<&'a str, Summary> {
    let mut by_name: BTreeMap<&str, Summary> = BTreeMap::new();
    rows.clone().for_each(|row| by_name.entry(&row.service.service).or_default().add_instance(row));
    for row in rows.filter(|row| row.service.kind == CONNECT_PROXY) {
        if let Some(summary) = by_name.get_mut(row.service.proxy.destination_service_name.as_str()) {
            summary.has_proxy = true;
            summary.transparent_proxy |= row.service.proxy.mode == TRANSPARENT;
            summary.count_checks(row);
        }
    }
    by_name
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tribune_types::{HealthCheck, Node, NodeService};

    fn row(node: &str, service: NodeService, checks: &[(&str, &str)]) -> CheckServiceNode {
        let check = |(id, status): &(&str, &str)| {
            Arc::new(HealthCheck {
                node: node.into(),
                check_id: (*id).into(),
                status: (*status).into(),
                ..HealthCheck::default()
            })
        };
        CheckServiceNode {
            node: Arc::new(Node { node: node.into(), datacenter: "dc1".into(), ..Node::default() }),
            service: Arc::new(service),
            checks: checks.iter().map(check).collect(),
        }
    }

    #[test]
    fn checks_count_once_and_those_of_a_sidecar_count_for_its_service() {
        let web = |id: &str| NodeService { id: id.into(), service: "web".into(), ..NodeService::default() };
        let mut proxy = NodeService { id: "p".into(), service: "web-sidecar-proxy".into(), ..NodeService::default() };
        proxy.kind = "connect-proxy".into();
        proxy.proxy.destination_service_name = "web".into();
        let rows = [
            row("a", web("1"), &[("serf", "passing"), ("c1", "critical")]),
            row("a", web("2"), &[("serf", "passing"), ("c2", "warning")]),
            // A service on two gateway ports appears twice.
            row("a", web("2"), &[("serf", "passing"), ("c2", "warning")]),
            row("a", proxy, &[("serf", "passing"), ("p1", "passing")]),
        ];
        let summaries = summaries(rows.iter());
        assert_eq!(summaries.keys().copied().collect::<Vec<_>>(), ["web", "web-sidecar-proxy"]);
        let web = &summaries["web"];
        assert_eq!((web.instance_count, web.checks_passing, web.checks_warning, web.checks_critical), (2, 2, 1, 1));
        assert!(web.has_proxy && !summaries["web-sidecar-proxy"].has_proxy);
    }
}
