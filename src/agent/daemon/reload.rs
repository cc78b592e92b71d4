//! Applies a changed configuration to a running agent (`spec/agent-config.md` 8, reload).

use crate::daemon::notify;
use crate::{Agent, Delegate, daemon, local_settings};
use futures::future::BoxFuture;
use tribune_config::{self as config, Reloaded};
use tribune_telemetry::{audit, logging, metrics};
use tribune_types::{Error, Result};

impl Agent {
    /// Reloads the configuration and applies the settings that can change at runtime.
    ///
    /// # Errors
    /// Returns an error if the configuration is invalid. The old one then stays in effect.
    pub fn reload(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            notify::reloading();
            // Always reopen the logs, since logrotate signals a rotation with a reload.
            logging::reopen();
            audit::reopen();
            let result = self.reload_from_sources().await;
            notify::reloaded();
            result
        })
    }

    async fn reload_from_sources(&self) -> Result<()> {
        let load = self.inner.load.clone();
        let loaded = tokio::task::spawn_blocking(move || config::load(&load)).await;
        let loaded = loaded.map_err(|error| Error::new(error.to_string()))?;
        let loaded = loaded.map_err(|error| Error::new(error.to_string()))?;
        let invalid = loaded.config.invalid_values.iter().map(|invalid| &invalid.message);
        for warning in loaded.warnings.iter().chain(invalid) {
            tracing::warn!(target: "agent", "{warning}");
        }
        let _one_at_a_time = self.inner.registration.lock().await;
        let Reloaded { config, needs_restart } =
            self.config().reloaded(&loaded.config).map_err(|error| Error::new(error.to_string()))?;
        // Validate first, so that unusable files change nothing.
        crate::watches::check(&config)?;
        let tls = self.tls().prepare(crate::security::tls::settings(&config));
        let tls = tls.map_err(|error| Error::new(format!("Failed reloading tls configuration: {error}")))?;
        audit::configure(daemon::audit_settings(&config)).map_err(Error::new)?;
        self.tls().apply(tls);
        logging::set_level(daemon::level(config.log.log_level));
        metrics::registry().set_filter(daemon::prefix_filter(&config), config.telemetry.filter_default);
        self.cache().configure(config.cache_entry_fetch_rate, config.cache_entry_fetch_max_burst);
        let tokens = self.tokens().get();
        self.reload_tokens(&config)?;
        self.inner.local.configure(local_settings(&config, &self.tokens().get(), self.node_id()));
        match self.delegate() {
            Delegate::Client(client) => client.servers().configure(crate::cluster::client::call_settings(&config)),
            Delegate::Server(server) => server.reconfigure(daemon::reconfiguration(&config)),
        }
        if !needs_restart.is_empty() {
            tracing::warn!(target: "agent", "needs a restart: {}", needs_restart.join(", "));
        }
        self.inner.config.store(std::sync::Arc::new(config.clone()));
        self.reload_definitions(&config)?;
        if tokens != self.tokens().get() {
            // The new tokens may permit writes that were denied before.
            self.notify_server_up();
        }
        self.run_proxies(config.run_sidecars);
        self.apply_watches(&config)
    }
}
