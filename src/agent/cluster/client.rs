//! The RPC client that a client agent uses to call its servers (`spec/semantics.md` 11.3,
//! `spec/rpc.md` 8).

use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tribune_config::RuntimeConfig;
use tribune_messages::requests::Request;
use tribune_rpc::{
    Archive, CallSettings, ConnectionSettings, Connections, Method, Security, Servers, SnapshotOp, SnapshotReply,
    SnapshotRequest,
};
use tribune_server::{AnyRead, Body, ReadResponse, SingleFlight};
use tribune_types::{Error, Result};

/// A blocking query that is retried after this long waits only for its remaining time.
const RESUME_THRESHOLD: Duration = Duration::from_secs(1);

/// Minimum remaining wait time, because zero would select the default.
const MIN_WAIT: Duration = Duration::from_millis(10);

/// Sends RPCs to the first server in its list. Identical blocking queries share one call.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    datacenter: String,
    servers: Servers,
    connections: Connections,
    shared_calls: SingleFlight,
}

impl Client {
    /// Creates a client for the given servers.
    pub fn new(datacenter: &str, servers: Servers, connections: Connections) -> Client {
        let datacenter = datacenter.to_owned();
        Client { inner: Arc::new(Inner { datacenter, servers, connections, shared_calls: SingleFlight::default() }) }
    }

    /// Creates a client with the configured limits and an empty server list.
    pub(crate) fn from_config(config: &RuntimeConfig, security: Arc<dyn Security>) -> Client {
        let connections = ConnectionSettings {
            source: config.bind_addr.filter(|address| !address.is_unspecified()),
            security,
            ..ConnectionSettings::default()
        };
        Client::new(&config.datacenter, Servers::new(call_settings(config)), Connections::new(connections))
    }

    /// Returns the datacenter's server list.
    pub fn servers(&self) -> &Servers {
        &self.inner.servers
    }

    /// Returns the connection pool.
    pub fn connections(&self) -> &Connections {
        &self.inner.connections
    }

    /// Calls a method on a server. Fills in the datacenter, which servers require even if it is
    /// their own.
    ///
    /// # Errors
    /// Returns `No known Consul servers` or the server's error.
    pub async fn call<M: Method>(&self, mut args: M::Args) -> Result<M::Reply> {
        if let Some(datacenter) = args.datacenter_mut().filter(|datacenter| datacenter.is_empty()) {
            datacenter.clone_from(&self.inner.datacenter);
        }
        self.inner.servers.call::<M>(&self.inner.connections, &args).await
    }

    /// Saves or restores a snapshot through the first server. There are no retries, because the
    /// archive stream cannot be replayed.
    ///
    /// # Errors
    /// Returns the same errors as [`Client::call`].
    pub fn snapshot<'a>(
        &'a self,
        request: &'a SnapshotRequest,
        archive: Archive,
    ) -> BoxFuture<'a, Result<SnapshotReply>> {
        Box::pin(async move {
            let server = self.servers().pick().ok_or_else(|| Error::new("No known Consul servers"))?;
            let restores = request.op == SnapshotOp::Restore;
            let result = self.connections().snapshot(server.address, request, restores.then_some(archive)).await;
            let (reply, archive) = result.inspect_err(|error| {
                if error.is_broken() {
                    self.servers().record_failure(&server);
                }
            })?;
            Ok(SnapshotReply { meta: reply.meta, archive: (!restores).then_some(archive) })
        })
    }

    /// Executes a read. Identical blocking queries share one call unless they use consistent mode.
    ///
    /// # Errors
    /// Returns the same errors as [`Client::call`].
    pub fn query(&self, mut read: Box<dyn AnyRead>) -> BoxFuture<'_, Result<ReadResponse<Body>>> {
        Box::pin(async move {
            if let Some(datacenter) = read.datacenter_mut().filter(|datacenter| datacenter.is_empty()) {
                datacenter.clone_from(&self.inner.datacenter);
            }
            let options = read.options();
            if options.min_query_index == 0 || options.require_consistent {
                return self.send_read(&*read).await;
            }
            let client = self.clone();
            let shared = self.inner.shared_calls.share(read, move |read| {
                let read = read.clone();
                async move { client.send_read(&*read).await }.boxed()
            });
            shared.await
        })
    }

    async fn send_read(&self, read: &dyn AnyRead) -> Result<ReadResponse<Body>> {
        let request = read.encode()?;
        let wait = CallSettings::wait(read.options());
        let encode = |waited: Duration| {
            if wait.is_zero() || waited < RESUME_THRESHOLD {
                return Ok(request.clone());
            }
            let mut rest = read.boxed();
            rest.options_mut().max_query_time = wait.saturating_sub(waited).max(MIN_WAIT).into();
            rest.encode()
        };
        let (servers, connections) = (&self.inner.servers, &self.inner.connections);
        let reply = servers.call_bytes(connections, read.info().name, &encode, Some(read.options())).await?;
        read.decode(&reply)
    }
}

/// Returns the configured RPC timeouts and rate limit.
pub(crate) fn call_settings(config: &RuntimeConfig) -> CallSettings {
    CallSettings {
        hold: config.performance.rpc_hold_timeout.to_std(),
        timeout: config.limits.rpc_client_timeout.to_std(),
        rate: config.limits.rpc_rate,
        burst: config.limits.rpc_max_burst,
    }
}
