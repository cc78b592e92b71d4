//! Routes health checks through a service's proxy (`expose.checks`, `spec/mesh.md` 9.3), for
//! applications that only accept connections from their proxy. Each check gets its own proxy
//! listener port, which exposes only the check's path.

use crate::mesh::proxies::AgentSource;
use crate::{Agent, Inner, RunParams};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tribune_messages::mesh::ServiceConfigRequest;
use tribune_proxycfg::{Cursor, QueryError};
use tribune_rpc::method::ConfigEntryResolveServiceConfig;
use tribune_types::service::{CONNECT_PROXY, ExposePath};
use tribune_types::{CheckType, HealthCheck, NodeService};

/// Path of a gRPC health check.
const GRPC_PATH: &str = "/grpc.health.v1.Health/Check";

/// Delay between config entry queries, after a response or an error.
const QUERY_DELAY: Duration = Duration::from_secs(1);

/// The state of checks that are exposed through proxies.
#[derive(Default)]
pub(crate) struct ExposedChecks {
    /// Allocated listener ports by check ID.
    ports: Mutex<BTreeMap<String, i64>>,
    /// IDs of the proxies for which config entries enable `expose.checks`.
    enabled_by_config_entry: Mutex<BTreeSet<String>>,
    /// IDs of the proxies for which the query of those entries has succeeded or been rejected.
    resolved: watch::Sender<BTreeSet<String>>,
}

impl ExposedChecks {
    /// Returns the check's port, allocating the first free one if it has none.
    fn port(&self, check: &str, first: i64, last: i64) -> Option<i64> {
        let mut ports = self.ports.lock();
        if let Some(port) = ports.get(check) {
            return Some(*port);
        }
        let free = (first..=last).find(|port| *port > 0 && !ports.values().any(|used| used == port))?;
        ports.insert(check.to_owned(), free);
        Some(free)
    }

    /// Releases the port of a check that was removed or is no longer exposed.
    pub(crate) fn release_port(&self, check: &str) {
        self.ports.lock().remove(check);
    }
}

/// The port and path that an HTTP or gRPC check requests.
struct CheckTarget<'a> {
    port: i64,
    path: &'a str,
    /// The part of the URL after the host and port.
    rest: &'a str,
    is_grpc: bool,
}

impl CheckTarget<'_> {
    /// Parses the target, or returns `None` if the check cannot be proxied.
    fn from_definition(definition: &CheckType) -> Option<CheckTarget<'_>> {
        let is_grpc = definition.http.is_empty();
        if is_grpc && definition.grpc_use_tls {
            return None;
        }
        let text = if is_grpc { definition.grpc.as_str() } else { definition.http.strip_prefix("http://")? };
        let (host, rest) = text.split_at(text.find(['/', '?']).unwrap_or(text.len()));
        let port = match host.rsplit_once(':') {
            Some((_, port)) => port.parse().ok()?,
            None if is_grpc => return None,
            None => 80,
        };
        let path = rest.split('?').next().filter(|path| !path.is_empty()).unwrap_or("/");
        Some(CheckTarget { port, path: if is_grpc { GRPC_PATH } else { path }, rest, is_grpc })
    }
}

/// A proxy's ID and the name of its destination service.
type ProxyKey = (String, String);

/// Blocks until the proxy's resolved service config has changed since `cursor`, and returns whether
/// it exposes checks.
async fn query_expose_setting(
    agent: Weak<Inner>,
    key: ProxyKey,
    cursor: Cursor,
) -> (ProxyKey, Cursor, Result<bool, QueryError>) {
    if !cursor.is_empty() {
        sleep(QUERY_DELAY).await;
    }
    let args = ServiceConfigRequest { name: key.1.clone(), ..ServiceConfigRequest::default() };
    let source = AgentSource::new(agent, &key.0);
    match source.read::<ConfigEntryResolveServiceConfig>(args, &cursor).await {
        Ok((reply, cursor)) => (key, cursor, Ok(reply.config.expose.checks)),
        Err(error) => {
            tracing::debug!(target: "agent", proxy = key.0, %error, "failed to resolve the expose.checks setting of a proxy");
            sleep(QUERY_DELAY).await;
            (key, Cursor::new(), Err(error.into()))
        }
    }
}

/// Watches the config entries of proxies whose services have checks that could be exposed.
pub(crate) async fn watch_config_entries(agent: Weak<Inner>, mut changes: watch::Receiver<u64>) {
    let (mut pending, mut watched) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        changes.mark_unchanged();
        let Some(exposable) = agent.upgrade().map(|inner| Agent { inner }.exposable_proxies()) else { return };
        for key in &exposable {
            if watched.insert(key.clone()) {
                pending.push(query_expose_setting(agent.clone(), key.clone(), Cursor::new()));
            }
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            Some((key, cursor, result)) = pending.next() => {
                let Some(agent) = agent.upgrade().map(|inner| Agent { inner }) else { return };
                if exposable.contains(&key) {
                    if let Ok(exposes) = result {
                        agent.set_exposed_by_config_entry(&key.0, exposes).await;
                    }
                    if result.err().is_none_or(|error| error.is_rejection()) {
                        agent.inner.exposed.resolved.send_if_modified(|ids| ids.insert(key.0.clone()));
                    }
                    pending.push(query_expose_setting(Arc::downgrade(&agent.inner), key, cursor));
                } else {
                    agent.inner.exposed.enabled_by_config_entry.lock().remove(&key.0);
                    agent.inner.exposed.resolved.send_if_modified(|ids| ids.remove(&key.0));
                    watched.remove(&key);
                }
            }
        }
    }
}

impl Agent {
    /// Returns the proxies that would expose checks if a config entry enabled it.
    fn exposable_proxies(&self) -> BTreeSet<ProxyKey> {
        let running = self.inner.running_checks.lock();
        let has_checks = |service: &str| {
            let checks = self.local().checks_of(service);
            checks
                .iter()
                .filter_map(|check| running.get(&check.check_id))
                .any(|it| CheckTarget::from_definition(&it.run.definition).is_some())
        };
        let services = self.local().services();
        let proxies = services.values().filter(|row| row.kind == CONNECT_PROXY && !row.proxy.expose.checks);
        let proxies = proxies.filter(|row| has_checks(&row.proxy.destination_service_id));
        proxies.map(|row| (row.id.clone(), row.proxy.destination_service_name.clone())).collect()
    }

    /// Waits until it is known whether config entries expose checks through a proxy. Until then its
    /// registration may lack listeners that a running Envoy already has.
    pub(crate) async fn wait_for_exposed_checks(&self, proxy: &str) {
        let (mut resolved, mut changes) = (self.inner.exposed.resolved.subscribe(), self.local().subscribe());
        loop {
            let is_resolved = resolved.borrow_and_update().contains(proxy);
            if is_resolved || !self.exposable_proxies().iter().any(|(id, _)| id == proxy) {
                return;
            }
            // Both senders live as long as the agent.
            tokio::select! {
                _ = resolved.changed() => {}
                _ = changes.changed() => {}
            }
        }
    }

    async fn set_exposed_by_config_entry(&self, proxy: &str, exposes: bool) {
        let _one_at_a_time = self.inner.registration.lock().await;
        let changed = {
            let mut enabled_by_config_entry = self.inner.exposed.enabled_by_config_entry.lock();
            if exposes {
                enabled_by_config_entry.insert(proxy.to_owned())
            } else {
                enabled_by_config_entry.remove(proxy)
            }
        };
        if let Some(proxy) = self.local().service(proxy).filter(|_| changed) {
            self.reroute_checks(&proxy.proxy.destination_service_id);
        }
    }

    /// Returns whether a proxy exposes the checks of its service.
    pub(crate) fn exposes_checks(&self, proxy: &NodeService) -> bool {
        proxy.proxy.expose.checks || self.inner.exposed.enabled_by_config_entry.lock().contains(&proxy.id)
    }

    /// Returns the proxy that exposes the checks of a service.
    fn exposing_proxy(&self, service: &str) -> Option<Arc<NodeService>> {
        self.local().find_service(|proxy| {
            proxy.kind == CONNECT_PROXY && proxy.proxy.destination_service_id == service && self.exposes_checks(proxy)
        })
    }

    /// Returns the definition rewritten to go through the proxy, and the listener port. The port is
    /// 0 if the check is not exposed.
    pub(crate) fn through_proxy(&self, check: &HealthCheck, definition: &CheckType) -> (CheckType, i64) {
        let mut definition = CheckType { proxy_http: String::new(), proxy_grpc: String::new(), ..definition.clone() };
        let proxy = Some(&check.service_id).filter(|id| !id.is_empty()).and_then(|id| self.exposing_proxy(id));
        let ports = self.config().ports.clone();
        let exposed = proxy.zip(CheckTarget::from_definition(&definition)).and_then(|(proxy, target)| {
            let (first, last) = (i64::from(ports.expose_min_port), i64::from(ports.expose_max_port));
            let port = self.inner.exposed.port(&check.check_id, first, last)?;
            let url = std::net::SocketAddr::new(tribune_proxycfg::check_address(&proxy), u16::try_from(port).ok()?);
            Some((port, target.is_grpc, format!("{url}{}", target.rest)))
        });
        let Some((port, is_grpc, url)) = exposed else {
            self.inner.exposed.release_port(&check.check_id);
            return (definition, 0);
        };
        if is_grpc {
            definition.proxy_grpc = url;
        } else {
            definition.proxy_http = format!("http://{url}");
        }
        (definition, port)
    }

    /// Restarts the checks of a service whose route through the proxy has changed.
    pub(crate) fn reroute_checks(&self, service: &str) {
        for check in self.local().checks_of(service) {
            let old = self.inner.running_checks.lock().get(&check.check_id).map(|running| running.run.clone());
            let Some(old) = old else { continue };
            let (definition, exposed_port) = self.through_proxy(&check, &old.definition);
            let run = RunParams { definition, ..old.clone() };
            if run == old {
                continue;
            }
            let row = HealthCheck { exposed_port, ..HealthCheck::clone(&check) };
            let token = self.local().check_token(&check.check_id).unwrap_or_default();
            let started = self.prepare_check(&check.check_id, &run).and_then(|prepared| {
                self.local().add_check(row, &token, run.source.is_local())?;
                self.start_check(&check.check_id, run, prepared, None);
                Ok(())
            });
            if let Err(error) = started {
                tracing::error!(target: "agent", check = %check.check_id, %error, "failed to route a check through its proxy");
            }
        }
    }

    /// Returns a service registration. For a proxy, it includes the paths of exposed checks.
    pub fn registration(&self, id: &str) -> Option<Arc<NodeService>> {
        let service = self.local().service(id)?;
        if !self.exposes_checks(&service) {
            return Some(service);
        }
        let running = self.inner.running_checks.lock();
        let exposed = self.local().checks_of(&service.proxy.destination_service_id).into_iter().filter_map(|check| {
            let target = CheckTarget::from_definition(&running.get(&check.check_id)?.run.definition)?;
            let protocol = if target.is_grpc { "http2" } else { "http" };
            (check.exposed_port > 0).then(|| ExposePath {
                listener_port: check.exposed_port,
                path: target.path.to_owned(),
                local_path_port: target.port,
                protocol: protocol.to_owned(),
                parsed_from_check: true,
            })
        });
        let mut complete = NodeService::clone(&service);
        complete.proxy.expose.paths.extend(exposed);
        Some(Arc::new(complete))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_target_is_parsed_only_if_it_can_be_proxied() {
        let http = |url: &str| CheckType { http: url.into(), ..CheckType::default() };
        let grpc = |target: &str| CheckType { grpc: target.into(), ..CheckType::default() };
        let cases = [
            (http("http://127.0.0.1:8080/health?full=1"), Some((8080, "/health", "/health?full=1"))),
            (http("http://localhost"), Some((80, "/", ""))),
            (http("https://127.0.0.1:8080/health"), None),
            (grpc("127.0.0.1:9090/web"), Some((9090, GRPC_PATH, "/web"))),
            (CheckType { grpc_use_tls: true, ..grpc("127.0.0.1:9090") }, None),
            (CheckType { tcp: "127.0.0.1:1".into(), ..CheckType::default() }, None),
        ];
        for (definition, expected) in cases {
            let target =
                CheckTarget::from_definition(&definition).map(|target| (target.port, target.path, target.rest));
            assert_eq!(target, expected, "{definition:?}");
        }
    }

    #[test]
    fn check_port_is_stable_until_released() {
        let exposed = ExposedChecks::default();
        assert_eq!(["a", "b", "a"].map(|check| exposed.port(check, 5, 6)), [Some(5), Some(6), Some(5)]);
        assert_eq!(exposed.port("c", 5, 6), None);
        exposed.release_port("a");
        assert_eq!(exposed.port("c", 5, 6), Some(5));
    }
}
