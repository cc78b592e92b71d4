//! Derives TLS settings from the agent's configuration and reports certificate expiry.

use crate::Inner;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tribune_config::RuntimeConfig;
use tribune_rpc::{Security, TlsSecurity};
use tribune_telemetry::metrics::Gauge;
use tribune_tls::{Configurator, Settings};

/// Seconds until the earliest certificate expiry.
static EXPIRY: Gauge = Gauge::new("agent.tls.cert.expiry");

/// Time between reports, a little shorter than the metrics interval so that each interval has one.
const PERIOD: Duration = Duration::from_secs(9);

/// Returns the TLS settings for all listeners.
pub(crate) fn settings(config: &RuntimeConfig) -> Settings {
    Settings {
        tls: config.tls.clone(),
        node_name: config.node_name.clone(),
        datacenter: config.datacenter.clone(),
        domain: config.domain.clone(),
        auto: !config.server && (config.auto_encrypt.tls || config.auto_config.enabled),
        allows_auto: config.server && (config.auto_encrypt.allow_tls || config.auto_config.authorization.enabled),
    }
}

/// Returns the TLS wrapper for RPC connections.
pub(crate) fn security(tls: &Arc<Configurator>) -> Arc<dyn Security> {
    Arc::new(TlsSecurity::new(tls.clone()))
}

/// Updates the certificate expiry gauge until the agent is dropped.
pub(crate) async fn report_expiry(agent: Weak<Inner>) {
    let mut ticks = tokio::time::interval(PERIOD);
    loop {
        ticks.tick().await;
        let Some(agent) = agent.upgrade() else { return };
        if let Some(end) = agent.tls.certificate_expiry() {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            EXPIRY.set(end as f64 - now.as_secs_f64());
        }
    }
}
