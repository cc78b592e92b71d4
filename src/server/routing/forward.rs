//! RPC forwarding and retries. A request is handled locally, by the leader, or by a server in
//! another datacenter (`spec/semantics.md` 11.2, `spec/rpc.md` 7).
//!
//! A read may be retried whenever it got no response. A write is retried only if it provably was
//! not applied: nothing was sent, or the other server reported that it is not the leader.

use super::consistency::{Consistency, QUERY};
use crate::Server;
use crate::endpoint::{Endpoint, ReadResponse, ServedBy};
use crate::port::wire;
use crate::reads::blocking::wait_time;
use crate::reads::{AnyRead, Body};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tribune_messages::requests::Request;
use tribune_rpc::{CallError, Method, Retry};
use tribune_state::WatchSet;
use tribune_telemetry::metrics::counter_labels;
use tribune_types::{Error, ErrorKind, QueryOptions, Result};

/// The server that handles a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Target {
    /// This server.
    Here,
    /// The leader.
    Leader {
        /// The leader's node ID.
        id: String,
        /// The leader's RPC address.
        address: SocketAddr,
    },
    /// Any server of this other datacenter.
    Elsewhere(String),
}

/// Why an attempt failed.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// A local error.
    Local(Error),
    /// Another server returned an error or was unreachable.
    Call(CallError),
}

impl Failure {
    fn is_retryable(&self, read: bool) -> bool {
        let kind = match self {
            Failure::Local(error) => error.kind,
            Failure::Call(error @ CallError::Remote(_)) => error.kind(),
            Failure::Call(error) => return error.is_retryable(read),
        };
        kind.is_some_and(ErrorKind::is_retryable)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Local(error) => error,
            Failure::Call(error) => error.into(),
        }
    }
}

/// The parts of a request that determine its routing.
#[derive(Clone, Copy)]
pub(crate) struct Routing<'a> {
    /// Which server in the target datacenter handles the request.
    pub(crate) served_by: ServedBy,
    /// The target datacenter; empty for the local one.
    pub(crate) datacenter: &'a str,
    /// The query options of a read, or `None` for a write.
    pub(crate) query: Option<&'a QueryOptions>,
}

impl<'a> Routing<'a> {
    /// Returns the routing of a method call.
    pub(crate) fn call<M: Endpoint>(args: &'a M::Args) -> Routing<'a> {
        Routing { served_by: M::SERVED_BY, datacenter: args.datacenter(), query: args.query() }
    }

    /// Returns the routing of a read.
    pub(crate) fn read(read: &'a dyn AnyRead) -> Routing<'a> {
        let (served_by, query) = (read.info().served_by, Some(read.options()));
        Routing { served_by, datacenter: read.datacenter(), query }
    }

    /// Returns the required consistency mode, or `None` if the request does not read replicated
    /// state.
    fn consistency(&self) -> Option<Consistency> {
        match (self.served_by, self.query?) {
            (ServedBy::Leader, query) => Some(query.into()),
            (ServedBy::LeaderAlways, _) => Some(Consistency::Lease),
            (ServedBy::Datacenter | ServedBy::Here, _) => None,
        }
    }

    /// Counts a query that took the fast path. [`Server::admit`] counts the others.
    fn count(&self) {
        if self.consistency().is_some() {
            QUERY.add(1);
        }
    }
}

/// Settings that apply to every attempt of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    /// Whether the request is a read, and so is safe to retry if its outcome is unknown.
    read: bool,
    /// Timeout for the response.
    timeout: Duration,
}

impl Attempt {
    /// Derives the settings from the query options, which are `None` for a write.
    pub(crate) fn new(server: &Server, query: Option<&QueryOptions>) -> Attempt {
        let timeout = match blocking(server, query) {
            Some(wait) => wait + wait / 16 + server.config().rpc_hold_timeout,
            None => server.call_timeout(),
        };
        Attempt { read: query.is_some(), timeout }
    }
}

/// Returns the wait time if the request is a blocking query.
fn blocking(server: &Server, query: Option<&QueryOptions>) -> Option<Duration> {
    let query = query.filter(|query| query.min_query_index > 0)?;
    Some(wait_time(server.config(), query.max_query_time.to_std()))
}

/// Retry state of a request.
struct Attempts {
    read: bool,
    retry: Retry,
    elections: watch::Receiver<Option<String>>,
    leaving: watch::Receiver<bool>,
}

impl Attempts {
    fn new(server: &Server, query: Option<&QueryOptions>) -> Attempts {
        Attempts {
            read: query.is_some(),
            retry: Retry::new(server.config().rpc_hold_timeout, blocking(server, query).unwrap_or_default()),
            elections: server.raft().elections(),
            leaving: server.inner.leaving.subscribe(),
        }
    }

    /// Backs off before a retry, or returns false if there should be none. A leader change ends the
    /// backoff early.
    async fn backoff_for_retry(&mut self, failure: &Failure) -> bool {
        if !failure.is_retryable(self.read) || *self.leaving.borrow() {
            return false;
        }
        tokio::select! {
            more = self.retry.wait_for_next_attempt() => more,
            changed = self.elections.changed() => changed.is_ok(),
            _ = self.leaving.wait_for(|leaving| *leaving) => false,
        }
    }
}

/// The response to a call.
pub(crate) enum CallResponse<T> {
    /// A typed reply from this server.
    Local(T),
    /// An encoded reply from another server.
    Forwarded(Bytes),
}

impl Server {
    /// Selects the server that should handle a request now.
    ///
    /// # Errors
    /// Returns an error if there is no leader or its address is unknown.
    fn target(&self, request: Routing<'_>) -> Result<Target> {
        let Routing { served_by, datacenter, query } = request;
        if served_by == ServedBy::Here {
            return Ok(Target::Here);
        }
        if !datacenter.is_empty() && datacenter != self.config().datacenter {
            return Ok(Target::Elsewhere(datacenter.to_owned()));
        }
        let raft = self.raft();
        let stale = served_by == ServedBy::Leader && query.is_some_and(|query| query.allow_stale);
        if served_by == ServedBy::Datacenter || (stale && self.admits_immediately(Consistency::Stale)) {
            return Ok(Target::Here);
        }
        if *self.inner.leaving.borrow() {
            return Err(Error::no_leader());
        }
        if raft.is_leader() {
            return Ok(Target::Here);
        }
        let leader = raft.leader().filter(|leader| leader.id != self.config().node_id);
        let leader = leader.ok_or_else(Error::no_leader)?;
        let address = self.inner.directory.address(&leader.id).or_else(|| leader.address.parse().ok());
        match address {
            Some(address) => Ok(Target::Leader { id: leader.id, address }),
            None => Err(Error::new("Raft leader not found in server lookup mapping")),
        }
    }

    /// Returns true if this server can handle the request without waiting. This fast path needs no
    /// retry state.
    fn serves_immediately(&self, request: Routing<'_>) -> bool {
        request.consistency().is_none_or(|mode| self.admits_immediately(mode))
            && matches!(self.target(request), Ok(Target::Here))
    }

    /// Returns the deadline of a blocking query that may share a forwarded call. Consistent reads
    /// may not, because each needs its own leadership confirmation.
    pub(crate) fn shared_until(&self, options: &QueryOptions) -> Option<Instant> {
        let shared = options.min_query_index > 0 && !options.require_consistent;
        shared.then(|| Instant::now() + wait_time(self.config(), options.max_query_time.to_std()))
    }

    /// Prepares a request for forwarding. Redirects it to the primary datacenter if the method
    /// requires that, and strips a local token from a request that leaves this datacenter. Returns
    /// true if the request changed.
    pub(crate) fn prepare_forwarding<M: Endpoint>(&self, args: &mut M::Args) -> bool {
        let config = self.config();
        let is_local = args.datacenter().is_empty() || args.datacenter() == config.datacenter;
        let may_redirect = !config.acl.is_primary() && (config.acl.enabled || M::WITHOUT_ACL);
        let redirect = is_local && may_redirect && M::for_primary(self, args);
        if redirect && let Some(datacenter) = args.datacenter_mut() {
            config.acl.primary_datacenter.clone_into(datacenter);
            M::adjust_for_primary(args);
        }
        let strip_token = (redirect || !is_local) && config.acl.enabled && self.is_local_token(args.token());
        if strip_token && let Some(token) = args.token_mut() {
            token.clear();
        }
        redirect || strip_token
    }

    fn is_local_token(&self, secret: &str) -> bool {
        let token = self.store().snapshot().acl_token_by_secret(&mut WatchSet::none(), secret).1;
        !secret.is_empty() && token.is_some_and(|token| token.local)
    }

    /// Calls a method in the primary datacenter, without waiting to retry.
    pub(crate) async fn call_primary<M: Method>(&self, mut args: M::Args) -> Result<M::Reply> {
        let primary = self.config().acl.primary_datacenter.clone();
        if let Some(datacenter) = args.datacenter_mut() {
            datacenter.clone_from(&primary);
        }
        self.call_datacenter::<M>(primary, &args).await
    }

    /// The retry loop: routes a request and calls `send` with its target. It stops at the first
    /// response, at a failure that is unsafe or pointless to retry, or at the hold timeout.
    ///
    /// # Errors
    /// Returns the last failure.
    pub(crate) async fn with_retries<T, F>(
        &self,
        request: Routing<'_>,
        mut send: impl FnMut(Target, Attempt) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let attempt = Attempt::new(self, request.query);
        let (mut attempts, mut failure) = (None, None);
        loop {
            let target = if failure.is_none() && self.serves_immediately(request) {
                request.count();
                Target::Here
            } else {
                let attempts = attempts.get_or_insert_with(|| Attempts::new(self, request.query));
                self.route(request, attempts, failure.take()).await?
            };
            match send(target, attempt).await {
                Ok(response) => return Ok(response),
                Err(failed) => failure = Some(failed),
            }
        }
    }

    /// Waits until there is a target and, if it is this server, until the consistency mode is
    /// satisfied. Backs off first if the previous attempt failed.
    fn route<'a>(
        &'a self,
        request: Routing<'a>,
        attempts: &'a mut Attempts,
        mut failure: Option<Failure>,
    ) -> BoxFuture<'a, Result<Target>> {
        // Boxed to keep this out of each method's future.
        Box::pin(async move {
            loop {
                if let Some(failure) = failure.take()
                    && !attempts.backoff_for_retry(&failure).await
                {
                    return Err(failure.into());
                }
                attempts.elections.mark_unchanged();
                let target = match (self.target(request), request.consistency()) {
                    (Ok(Target::Here), Some(mode)) => self.admit(mode).await.map(|()| Target::Here),
                    (target, _) => target,
                };
                match target {
                    Ok(target) => return Ok(target),
                    Err(error) => failure = Some(Failure::Local(error)),
                }
            }
        })
    }

    /// Handles a call locally or forwards it. `body` is the encoded request, if available.
    pub(crate) async fn route_call<M: Endpoint>(
        &self,
        args: &M::Args,
        body: Option<&Bytes>,
    ) -> Result<CallResponse<M::Reply>> {
        let send = |target, attempt| async move {
            if target == Target::Here {
                return M::serve(self, args.clone()).await.map(CallResponse::Local).map_err(Failure::Local);
            }
            let body = body.map_or_else(|| wire::encode(args), |body| Ok(body.clone())).map_err(Failure::Local)?;
            self.relay(&target, M::NAME, body, attempt).await.map(CallResponse::Forwarded)
        };
        self.with_retries(Routing::call::<M>(args), send).await
    }

    /// Calls a method on whichever server should handle it.
    pub(crate) async fn call_anywhere<M: Endpoint>(&self, mut args: M::Args) -> Result<M::Reply> {
        self.prepare_forwarding::<M>(&mut args);
        match self.route_call::<M>(&args, None).await? {
            CallResponse::Local(reply) => Ok(reply),
            CallResponse::Forwarded(reply) => wire::decode_reply::<M>(&reply),
        }
    }

    /// Serves a read on whichever server should handle it.
    pub(crate) fn read_anywhere(&self, mut read: Box<dyn AnyRead>) -> BoxFuture<'_, Result<ReadResponse<Body>>> {
        read.prepare_forwarding(self);
        let request = Routing::read(&*read);
        if self.serves_immediately(request) {
            request.count();
            return Box::pin(self.read_local(read));
        }
        Box::pin(async move {
            let request_ref = &*read;
            let send = |target, attempt| async move {
                if target == Target::Here { Ok(None) } else { self.fetch(target, request_ref, attempt).await.map(Some) }
            };
            match self.with_retries(Routing::read(request_ref), send).await? {
                Some(response) => Ok(response),
                None => self.read_local(read).await,
            }
        })
    }

    /// Forwards a read. Identical blocking queries share one call.
    async fn fetch(&self, target: Target, read: &dyn AnyRead, attempt: Attempt) -> Result<ReadResponse<Body>, Failure> {
        let options = read.options();
        let Some(deadline) = self.shared_until(options) else {
            return self.fetch_once(&target, read, attempt).await;
        };
        let send = |(target, read): &(Target, Box<dyn AnyRead>)| -> BoxFuture<'static, _> {
            let (server, target, read) = (self.clone(), target.clone(), read.clone());
            Box::pin(async move { server.fetch_once(&target, &*read, attempt).await })
        };
        let key = (target, read.boxed());
        let shared_calls = &self.inner.shared_calls;
        shared_calls
            .wait(key, options.min_query_index, deadline, send, |response: &ReadResponse<Body>| response.meta.index)
            .await
    }

    async fn fetch_once(
        &self,
        target: &Target,
        read: &dyn AnyRead,
        attempt: Attempt,
    ) -> Result<ReadResponse<Body>, Failure> {
        let body = read.encode().map_err(Failure::Local)?;
        let reply = self.relay(target, read.info().name, body, attempt).await?;
        read.decode(&reply).map_err(Failure::Local)
    }

    /// Calls a method in another datacenter, without waiting to retry.
    pub(crate) async fn call_datacenter<M: Method>(&self, datacenter: String, args: &M::Args) -> Result<M::Reply> {
        let attempt = Attempt::new(self, args.query());
        let body = wire::encode(args)?;
        let reply = self.relay(&Target::Elsewhere(datacenter), M::NAME, body, attempt).await?;
        wire::decode_reply::<M>(&reply)
    }

    /// Makes one forwarding attempt.
    pub(crate) fn relay<'a>(
        &'a self,
        target: &'a Target,
        method: &'a str,
        body: Bytes,
        attempt: Attempt,
    ) -> BoxFuture<'a, Result<Bytes, Failure>> {
        Box::pin(async move {
            let Attempt { read, timeout } = attempt;
            match target {
                Target::Here => unreachable!("this server does not call itself"),
                Target::Leader { id, address } => {
                    let call = self.connections().call_bytes(*address, method, &body, timeout);
                    tokio::select! {
                        reply = call => reply.map_err(Failure::Call),
                        () = self.superseded(id, read) => {
                            // Drop the connection to a leader that has gone silent.
                            self.connections().evict(*address);
                            Err(Failure::Call(CallError::Broken("the leader is gone".into())))
                        }
                    }
                }
                Target::Elsewhere(datacenter) => self.relay_elsewhere(datacenter, method, &body, attempt).await,
            }
        })
    }

    /// Tries each server of another datacenter at most once, until one responds.
    async fn relay_elsewhere(
        &self,
        datacenter: &str,
        method: &str,
        body: &Bytes,
        attempt: Attempt,
    ) -> Result<Bytes, Failure> {
        let mut remaining = self.router().servers(datacenter).len();
        if remaining > 0 {
            counter_labels("rpc.cross-dc", 1, &[("datacenter", datacenter)]);
        }
        loop {
            let server = self.router().route(datacenter).map_err(Failure::Local)?;
            let error = match self.connections().call_bytes(server.destination(), method, body, attempt.timeout).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            if matches!(error, CallError::Remote(_) | CallError::TooLarge(_)) {
                return Err(Failure::Call(error));
            }
            let (name, address) = (&server.wan_name, server.address);
            tracing::error!(
                target: "agent.server.rpc",
                server = %name,
                %address,
                %datacenter,
                %method,
                %error,
                "RPC failed to server in DC",
            );
            self.router().record_failure(&server);
            remaining = remaining.saturating_sub(1);
            if remaining == 0 || !error.is_retryable(attempt.read) {
                return Err(Failure::Local(error.into()));
            }
        }
    }

    /// Completes when the leader handling a call has been replaced or gone silent. The outcome of a
    /// write is then unknown, so it gets a short grace period for a response in flight.
    async fn superseded(&self, id: &str, read: bool) {
        let hold = self.config().rpc_hold_timeout;
        let mut elections = self.raft().elections();
        loop {
            let leader = elections.borrow_and_update().clone();
            let changed = match leader {
                Some(leader) if leader != id => break,
                Some(_) => elections.changed().await,
                None => match timeout(hold / 2, elections.changed()).await {
                    Ok(changed) => changed,
                    Err(_) => break,
                },
            };
            if changed.is_err() {
                return std::future::pending().await;
            }
        }
        if !read {
            sleep(hold / 16).await;
        }
    }
}
