//! Where the server methods of an agent go: to the server in its process, or to one of those that gossip knows.

use super::Agent;
use super::client::Client;
use futures::TryFutureExt;
use futures::future::BoxFuture;
use tribune_rpc::{Archive, SnapshotReply, SnapshotRequest};
use tribune_server::{
    Answer, AnyRead, Body, Encoded, Encoding, Endpoint, ReadEndpoint, Server, Shared, Standing, any_read,
};
use tribune_telemetry::metrics;
use tribune_types::{Error, QueryMeta, Result};

static CLIENT_RPC: metrics::Counter = metrics::Counter::new("client.rpc");
static CLIENT_RPC_FAILED: metrics::Counter = metrics::Counter::new("client.rpc.failed");

/// Counts a refusal of the own server; calls over the network are counted where they are made.
fn count_failure(_: &Error) {
    CLIENT_RPC_FAILED.add(1);
}

/// Serves the methods that the agent does not serve itself.
#[derive(Clone)]
pub enum Delegate {
    /// The server in this process.
    Server(Server),
    /// The servers of the datacenter, over the network.
    Client(Client),
}

impl Agent {
    /// The server in this process, if the agent is one.
    pub fn server(&self) -> Option<&Server> {
        match &self.inner.delegate {
            Delegate::Server(server) => Some(server),
            Delegate::Client(_) => None,
        }
    }

    /// Where the server methods go.
    pub fn delegate(&self) -> &Delegate {
        &self.inner.delegate
    }

    /// How the audit log names the owner of a secret.
    pub fn accessor<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, String> {
        Box::pin(async move { tribune_server::audit::owner(self.resolve(secret).await) })
    }

    /// Calls a server method.
    ///
    /// # Errors
    /// The endpoint's refusal, or `No known Consul servers`.
    pub async fn call<M: Endpoint>(&self, args: M::Args) -> Result<M::Reply> {
        CLIENT_RPC.add(1);
        match self.delegate() {
            Delegate::Server(server) => server.call::<M>(args).await.inspect_err(count_failure),
            Delegate::Client(client) => client.call::<M>(args).await,
        }
    }

    /// Answers a read; equal ones share one evaluation and one body.
    ///
    /// # Errors
    /// Like [`Agent::call`].
    pub fn ask(&self, read: Box<dyn AnyRead>) -> BoxFuture<'_, Result<Answer<Body>>> {
        CLIENT_RPC.add(1);
        match self.delegate() {
            Delegate::Server(server) => Box::pin(server.ask(read).inspect_err(count_failure)),
            Delegate::Client(client) => client.ask(read),
        }
    }

    /// See [`Server::answer_standing`]. A client agent cannot tell whether an answer still stands.
    pub fn answer_standing(&self, read: &dyn AnyRead) -> Option<(Answer<Body>, Standing)> {
        self.server()?.answer_standing(read).inspect(|_| CLIENT_RPC.add(1))
    }

    /// See [`Server::repeat`].
    pub fn repeat(&self, standing: &Standing) -> Option<QueryMeta> {
        self.server()?.repeat(standing).inspect(|_| CLIENT_RPC.add(1))
    }

    /// Calls a read method and encodes its answer; equal reads share one evaluation and one body.
    ///
    /// # Errors
    /// Like [`Agent::call`].
    pub async fn call_encoded<M: ReadEndpoint>(&self, args: M::Args, encoding: &Encoding<M::Reply>) -> Result<Encoded> {
        Ok(self.ask(any_read::encoded::<M>(args, encoding)).await?.map(Body::into_bytes))
    }

    /// Calls a read method; equal reads share one evaluation and one reply.
    ///
    /// # Errors
    /// Like [`Agent::call`].
    pub async fn call_shared<M: ReadEndpoint>(&self, args: M::Args) -> Result<Shared<M::Reply>> {
        Ok(self.ask(any_read::typed::<M>(args)).await?.map(Body::into_reply))
    }

    /// Makes a snapshot exchange; for a restore `archive` is the archive. The datacenter of the request must be filled in.
    ///
    /// # Errors
    /// The refusal, or `No known Consul servers`.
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
