//! Sends the initial `auto_encrypt` or `auto_config` RPC to each server in turn until one responds.

use crate::daemon::notify;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tribune_config::RuntimeConfig;
use tribune_gossip::{AddressError, JoinAddress};
use tribune_pacing::{Backoff, jitter};
use tribune_rpc::{BootstrapClient, Method};
use tribune_tls::Configurator;
use tribune_types::{Error, Result};

/// Backoff after a failed request to the servers.
pub(super) const RETRY_BACKOFF: Backoff = Backoff::exponential(Duration::from_secs(1), Duration::from_secs(30));

/// Up to 25% is added to the backoff, so that agents do not all retry together.
pub(super) const RETRY_JITTER: Range<f64> = 1.0..1.25;

/// An RPC client for an agent that has not joined the cluster yet.
pub(super) struct EnrollmentClient {
    bootstrap: BootstrapClient,
    /// Configured server addresses. Parse errors are logged on every attempt.
    hosts: Vec<(String, Result<JoinAddress, AddressError>)>,
    /// The name of the request, for log messages.
    request_name: &'static str,
}

impl EnrollmentClient {
    fn new(
        config: &RuntimeConfig,
        tls: &Arc<Configurator>,
        hosts: &[String],
        request_name: &'static str,
    ) -> EnrollmentClient {
        let source = config.bind_addr.filter(|address| !address.is_unspecified());
        let port = rpc_port(config);
        let hosts = hosts.iter().map(|text| (text.clone(), JoinAddress::parse(text, port))).collect();
        EnrollmentClient { bootstrap: BootstrapClient::new(tls.clone(), source), hosts, request_name }
    }

    /// Creates a client for the `retry_join` hosts, replacing their gossip port with the RPC port.
    ///
    /// # Errors
    /// Returns an error if `retry_join` is empty.
    pub fn for_encrypt(config: &RuntimeConfig, tls: &Arc<Configurator>) -> Result<EnrollmentClient> {
        if config.join.retry_join.is_empty() {
            return Err(Error::new("auto_encrypt.tls: no server to request a certificate from; set retry_join"));
        }
        let mut client = EnrollmentClient::new(config, tls, &config.join.retry_join, "auto-encrypt");
        for address in client.hosts.iter_mut().filter_map(|(_, address)| address.as_mut().ok()) {
            address.port = rpc_port(config);
        }
        Ok(client)
    }

    /// Creates a client for `auto_config.server_addresses`.
    pub fn for_config(config: &RuntimeConfig, tls: &Arc<Configurator>) -> EnrollmentClient {
        EnrollmentClient::new(config, tls, &config.auto_config.server_addresses, "auto-config")
    }

    /// Tries each server once and returns the first successful response.
    async fn try_each_server<M: Method>(&self, args: &M::Args) -> Option<M::Reply> {
        for (host, address) in &self.hosts {
            let resolved = match address {
                Ok(address) => address.resolve().await,
                Err(error) => Err(error.clone()),
            };
            let addresses = match resolved {
                Ok(addresses) => addresses,
                Err(error) => {
                    let error = error.to_string();
                    tracing::warn!(target: "agent.auto_config", host, error, "{} host resolution failed", self.request_name);
                    continue;
                }
            };
            for address in addresses {
                match self.bootstrap.call::<M>(address, args).await {
                    Ok(reply) => return Some(reply),
                    Err(error) => {
                        tracing::error!(target: "agent.auto_config", addr = %address, error = %error, "{} RPC failed", M::NAME);
                    }
                }
            }
        }
        None
    }

    /// Retries with backoff until a server responds. The request is rebuilt for each round.
    pub async fn call_with_retry<M: Method>(&self, request: impl Fn() -> Result<M::Args>) -> M::Reply {
        let (mut backoff, mut attempt) = (RETRY_BACKOFF, 0);
        loop {
            attempt += 1;
            let reason = match request() {
                Ok(args) => match self.try_each_server::<M>(&args).await {
                    Some(reply) => return reply,
                    None => format!("No servers successfully responded to the {} request", self.request_name),
                },
                Err(error) => error.message,
            };
            tracing::error!(target: "agent.auto_config", "{reason}");
            let delay = backoff.next_delay();
            notify::requesting(self.request_name, attempt, &reason, delay);
            sleep(jitter(delay, RETRY_JITTER)).await;
        }
    }
}

/// Returns the configured RPC port, or the default if there is none.
fn rpc_port(config: &RuntimeConfig) -> u16 {
    const DEFAULT_RPC_PORT: u16 = 8300;
    u16::try_from(config.ports.server).ok().filter(|port| *port > 0).unwrap_or(DEFAULT_RPC_PORT)
}
