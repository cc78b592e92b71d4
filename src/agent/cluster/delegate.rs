//! Routes the agent's RPCs to its embedded server, or to a server discovered through gossip.

use crate::Agent;
use crate::cluster::client::Client;
use futures::TryFutureExt;
use futures::future::BoxFuture;
use tribune_rpc::{Archive, SnapshotReply, SnapshotRequest};
use tribune_server::{
    AnyRead, Body, Encoded, Encoding, Endpoint, ReadEndpoint, ReadResponse, Server, Shared, any_read,
};
use tribune_telemetry::metrics;
use tribune_types::{Error, Result};

static CLIENT_RPC: metrics::Counter = metrics::Counter::new("client.rpc");
static CLIENT_RPC_FAILED: metrics::Counter = metrics::Counter::new("client.rpc.failed");

/// Counts an error from the embedded server. The RPC client counts its own errors.
fn count_failure(_: &Error) {
    CLIENT_RPC_FAILED.add(1);
}

/// The target of the agent's RPCs.
#[derive(Clone)]
pub enum Delegate {
    /// The server in this process.
    Server(Server),
    /// The servers of the datacenter, over the network.
    Client(Client),
}

impl Agent {
    /// Returns the embedded server, or `None` on a client agent.
    pub fn server(&self) -> Option<&Server> {
        match &self.inner.delegate {
            Delegate::Server(server) => Some(server),
            Delegate::Client(_) => None,
        }
    }

    /// Returns the target of the agent's RPCs.
    pub fn delegate(&self) -> &Delegate {
        &self.inner.delegate
    }

    /// Returns the identity that the audit log records for a token secret.
    pub fn accessor<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, String> {
        Box::pin(async move { tribune_server::audit::caller_identity(self.resolve(secret).await) })
    }

    /// Calls a server method.
    ///
    /// # Errors
    /// Returns the endpoint's error, or `No known Consul servers`.
    pub async fn call<M: Endpoint>(&self, args: M::Args) -> Result<M::Reply> {
        CLIENT_RPC.add(1);
        match self.delegate() {
            Delegate::Server(server) => server.call::<M>(args).await.inspect_err(count_failure),
            Delegate::Client(client) => client.call::<M>(args).await,
        }
    }

    /// Executes a type-erased read. Identical reads share one evaluation and one body.
    ///
    /// # Errors
    /// Returns the same errors as [`Agent::call`].
    pub fn query(&self, read: Box<dyn AnyRead>) -> BoxFuture<'_, Result<ReadResponse<Body>>> {
        CLIENT_RPC.add(1);
        match self.delegate() {
            Delegate::Server(server) => Box::pin(server.call_read(read).inspect_err(count_failure)),
            Delegate::Client(client) => client.query(read),
        }
    }

    /// Calls a read method and encodes the reply. Identical reads share one evaluation and one
    /// body.
    ///
    /// # Errors
    /// Returns the same errors as [`Agent::call`].
    pub async fn call_encoded<M: ReadEndpoint>(&self, args: M::Args, encoding: &Encoding<M::Reply>) -> Result<Encoded> {
        Ok(self.query(any_read::encoded::<M>(args, encoding)).await?.map(Body::into_bytes))
    }

    /// Calls a read method. Identical reads share one evaluation and one reply.
    ///
    /// # Errors
    /// Returns the same errors as [`Agent::call`].
    pub async fn call_shared<M: ReadEndpoint>(&self, args: M::Args) -> Result<Shared<M::Reply>> {
        Ok(self.query(any_read::typed::<M>(args)).await?.map(Body::into_reply))
    }

    /// Saves a snapshot, or restores one from `archive`. The request's datacenter must be set.
    ///
    /// # Errors
    /// Returns the server's error, or `No known Consul servers`.
    pub fn snapshot(&self, request: SnapshotRequest, archive: Archive) -> BoxFuture<'_, Result<SnapshotReply>> {
        Box::pin(async move {
            CLIENT_RPC.add(1);
            match self.delegate() {
                Delegate::Server(server) => server.snapshot(request, archive).await.inspect_err(count_failure),
                Delegate::Client(client) => client.snapshot(&request, archive).await,
            }
        })
    }
}
