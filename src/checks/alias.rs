//! Alias checks, which mirror the worst status of other checks (`spec/services-and-checks.md` 4.2,
//! alias).

use super::output::truncate_output;
use super::{AliasSource, AliasView, CheckSink, NodeWatches};
use std::sync::Arc;
use std::time::Duration;
use tribune_types::CheckStatus;

/// How often to re-read local state without a change notification.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum length of an aliased check's name in the output of an alias, in bytes.
const MAX_NAME_BYTES: usize = 256;

/// A check that mirrors the health of a service or node.
pub struct Alias {
    /// The alias check's own ID, which is excluded from the result.
    pub check_id: Arc<str>,
    /// The node to mirror, or empty for the local node.
    pub node: String,
    /// The service ID to mirror, or empty for the node's checks only.
    pub service_id: String,
    /// The ACL token for catalog queries.
    pub token: String,
    /// Maximum number of bytes copied from the output of an aliased check.
    pub output_max_size: usize,
    /// The source of check data.
    pub source: Arc<dyn AliasSource>,
    /// Shared queries of other nodes.
    pub watches: Arc<NodeWatches>,
}

impl Alias {
    /// Runs the check until the agent shuts down.
    pub async fn run(self, sink: Arc<dyn CheckSink>) {
        if self.node.is_empty() || self.source.is_local_node(&self.node) {
            self.follow_local(&*sink).await
        } else {
            self.follow_remote(&*sink).await
        }
    }

    async fn follow_local(&self, sink: &dyn CheckSink) {
        let mut changes = self.source.local_changes();
        loop {
            changes.mark_unchanged();
            self.report(&self.source.local(&self.service_id), sink);
            match tokio::time::timeout(REFRESH_INTERVAL, changes.changed()).await {
                Ok(Ok(())) | Err(_) => {}
                // The agent is shutting down.
                Ok(Err(_)) => return,
            }
        }
    }

    async fn follow_remote(&self, sink: &dyn CheckSink) {
        let mut subscription = self.watches.subscribe(&self.source, &self.node, &self.token);
        while let Some(result) = subscription.next().await {
            match &*result {
                Ok(view) => self.report(view, sink),
                Err(error) => {
                    let output = format!("Failure checking aliased node or service: {error}");
                    sink.update(&self.check_id, CheckStatus::Critical, output);
                }
            }
        }
    }

    fn report(&self, view: &AliasView, sink: &dyn CheckSink) {
        let (status, output) = evaluate(view, &self.check_id, &self.service_id, &self.node, self.output_max_size);
        sink.update(&self.check_id, status, output);
    }
}

/// Returns the status and output of the first critical check, or else of the first warning one.
fn evaluate(
    view: &AliasView,
    own_id: &str,
    service_id: &str,
    node: &str,
    output_max_size: usize,
) -> (CheckStatus, String) {
    if !service_id.is_empty() && !view.service_ids.contains(service_id) {
        return (CheckStatus::Critical, format!("Service {service_id} could not be found on node {node}"));
    }
    let mut relevant = view
        .checks
        .iter()
        .filter(|check| check.check_id != own_id)
        // Two aliases on the node would hold each other critical for ever.
        .filter(|check| !(check.kind == "alias" && check.service_id.is_empty()))
        .filter(|check| check.service_id.is_empty() || check.service_id == service_id)
        .peekable();
    if relevant.peek().is_none() {
        return (CheckStatus::Passing, "No checks found.".to_owned());
    }
    let failing = relevant
        .filter_map(|check| CheckStatus::parse(&check.status).map(|status| (status, check)))
        .filter(|(status, _)| *status != CheckStatus::Passing)
        .reduce(|worst, next| if next.0 > worst.0 { next } else { worst });
    match failing {
        Some((status, check)) => {
            // Every alias stores a copy, and aliases that follow each other would otherwise grow
            // their outputs without bound.
            let (name, output) =
                (truncate_output(&check.name, MAX_NAME_BYTES), truncate_output(&check.output, output_max_size));
            (status, format!("Aliased check {name:?} failing: {output}"))
        }
        None => (CheckStatus::Passing, "All checks passing.".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::AliasedCheck;
    use super::*;

    #[test]
    fn worst_relevant_check_determines_the_status() {
        let check = |service: &str, status: &str| AliasedCheck {
            check_id: format!("{service}-{status}"),
            kind: "ttl".into(),
            name: format!("{service}-{status}"),
            service_id: service.into(),
            status: status.into(),
            output: "why\n".into(),
        };
        let evaluated = |checks: Vec<AliasedCheck>| {
            evaluate(&AliasView { index: 1, service_ids: ["web".into()].into(), checks }, "own", "web", "", 4096)
        };
        let failing = |name: &str| format!("Aliased check {name:?} failing: why\n");
        assert_eq!(evaluated(vec![]), (CheckStatus::Passing, "No checks found.".into()));
        assert_eq!(evaluated(vec![check("db", "critical")]), (CheckStatus::Passing, "No checks found.".into()));
        let own = AliasedCheck { check_id: "own".into(), ..check("", "critical") };
        assert_eq!(evaluated(vec![own]), (CheckStatus::Passing, "No checks found.".into()));
        let other = AliasedCheck { kind: "alias".into(), ..check("", "critical") };
        assert_eq!(evaluated(vec![other]), (CheckStatus::Passing, "No checks found.".into()));
        let passing = || vec![check("web", "passing"), check("", "passing"), check("db", "critical")];
        assert_eq!(evaluated(passing()), (CheckStatus::Passing, "All checks passing.".into()));
        let warning = || [passing(), vec![check("", "warning"), check("web", "warning")]].concat();
        assert_eq!(evaluated(warning()), (CheckStatus::Warning, failing("-warning")));
        let critical = [warning(), vec![check("web", "critical"), check("", "critical")]].concat();
        assert_eq!(evaluated(critical), (CheckStatus::Critical, failing("web-critical")));
        let gone = evaluate(&AliasView::default(), "own", "nope", "ext", 4096);
        assert_eq!(gone, (CheckStatus::Critical, "Service nope could not be found on node ext".into()));
    }
}
