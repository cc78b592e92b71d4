//! Who answers a request: this server, the leader, or a server of another datacenter; and how often that is tried
//! (`spec/semantics.md` 11.2, `spec/rpc.md` 7).
//!
//! A read may be asked again whenever it brought no answer. A write is asked again only when it is proven that nothing was
//! applied: nothing was sent, or the other side said that it does not lead.

use super::consistency::{Consistency, QUERY};
use crate::Server;
use crate::endpoint::{Answer, AnsweredBy, Endpoint};
use crate::port::wire;
use crate::reads::blocking::wait_time;
use crate::reads::{AnyRead, Body};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tribune_rpc::{CallError, Method, Retry};
use tribune_state::WatchSet;
use tribune_telemetry::metrics::counter_labels;
use tribune_types::requests::Request;
use tribune_types::{Error, ErrorKind, QueryOptions, Result};

/// Who answers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Target {
    /// This server.
    Here,
    /// The leader.
    Leader {
        /// Its node id.
        id: String,
        /// Its server port.
        address: SocketAddr,
    },
    /// Any server of this other datacenter.
    Elsewhere(String),
}

/// Why an attempt brought no answer.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// This server refused.
    Own(Error),
    /// Another server refused or could not be asked.
    Call(CallError),
}

impl Failure {
    fn is_retryable(&self, read: bool) -> bool {
        let refusal = match self {
            Failure::Own(error) => error.kind,
            Failure::Call(error @ CallError::Remote(_)) => error.kind(),
            Failure::Call(error) => return error.is_retryable(read),
        };
        refusal.is_some_and(ErrorKind::passes)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Own(error) => error,
            Failure::Call(error) => error.into(),
        }
    }
}

/// A request as far as it decides who answers it.
#[derive(Clone, Copy)]
pub(crate) struct Addressed<'a> {
    /// Who answers it in its datacenter.
    pub(crate) answered_by: AnsweredBy,
    /// Where it goes; empty for the own one.
    pub(crate) datacenter: &'a str,
    /// The options of a read; one without options is a write.
    pub(crate) query: Option<&'a QueryOptions>,
}

impl<'a> Addressed<'a> {
    /// A call of a method.
    pub(crate) fn call<M: Endpoint>(args: &'a M::Args) -> Addressed<'a> {
        Addressed { answered_by: M::ANSWERED_BY, datacenter: args.datacenter(), query: args.query() }
    }

    /// A read.
    pub(crate) fn read(read: &'a dyn AnyRead) -> Addressed<'a> {
        let (answered_by, query) = (read.about().answered_by, Some(read.options()));
        Addressed { answered_by, datacenter: read.datacenter(), query }
    }

    /// What it asks of the server that answers it; nothing unless it reads the replicated state.
    fn consistency(&self) -> Option<Consistency> {
        match (self.answered_by, self.query?) {
            (AnsweredBy::Leader, query) => Some(query.into()),
            (AnsweredBy::LeaderAlways, _) => Some(Consistency::Lease),
            (AnsweredBy::Datacenter | AnsweredBy::Here, _) => None,
        }
    }

    /// Counts one that was taken up at once, as [`Server::admit`] does with the others.
    pub(crate) fn count(&self) {
        if self.consistency().is_some() {
            QUERY.add(1);
        }
    }
}

/// What holds for each attempt at a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    /// It may be asked again when nobody knows what became of it.
    read: bool,
    /// Longest wait for the answer.
    timeout: Duration,
}

impl Attempt {
    /// At a request with these options; one without options is a write.
    pub(crate) fn new(server: &Server, query: Option<&QueryOptions>) -> Attempt {
        let timeout = match blocking(server, query) {
            Some(wait) => wait + wait / 16 + server.config().rpc_hold_timeout,
            None => server.call_timeout(),
        };
        Attempt { read: query.is_some(), timeout }
    }
}

/// How long a request wants to wait for a change.
fn blocking(server: &Server, query: Option<&QueryOptions>) -> Option<Duration> {
    let query = query.filter(|query| query.min_query_index > 0)?;
    Some(wait_time(server.config(), query.max_query_time.to_std()))
}

/// The time for further attempts at a request.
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

    /// Waits before another attempt; false when there will be none. A change of the leader ends the wait.
    async fn again(&mut self, failure: &Failure) -> bool {
        if !failure.is_retryable(self.read) || *self.leaving.borrow() {
            return false;
        }
        tokio::select! {
            more = self.retry.again() => more,
            changed = self.elections.changed() => changed.is_ok(),
            _ = self.leaving.wait_for(|leaving| *leaving) => false,
        }
    }
}

/// An answer to a call.
pub(crate) enum Answered<T> {
    /// Of this server.
    Here(T),
    /// Of another one, encoded.
    There(Bytes),
}

impl Server {
    /// Who answers a request now.
    ///
    /// # Errors
    /// `No cluster leader`, `Raft leader not found in server lookup mapping`.
    fn target(&self, request: Addressed<'_>) -> Result<Target> {
        let Addressed { answered_by, datacenter, query } = request;
        if answered_by == AnsweredBy::Here {
            return Ok(Target::Here);
        }
        if !datacenter.is_empty() && datacenter != self.config().datacenter {
            return Ok(Target::Elsewhere(datacenter.to_owned()));
        }
        let raft = self.raft();
        let stale = answered_by == AnsweredBy::Leader && query.is_some_and(|query| query.allow_stale);
        if answered_by == AnsweredBy::Datacenter || (stale && self.admits_at_once(Consistency::Stale)) {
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

    /// This server answers a request and need not wait before: the usual case, which needs nothing for further attempts.
    pub(crate) fn answers_at_once(&self, request: Addressed<'_>) -> bool {
        request.consistency().is_none_or(|mode| self.admits_at_once(mode))
            && matches!(self.target(request), Ok(Target::Here))
    }

    /// When a read that waits has waited long enough, if equal ones may share its answer. One that asks for confirmation must
    /// not be given what was confirmed for another.
    pub(crate) fn shared_until(&self, options: &QueryOptions) -> Option<Instant> {
        let shared = options.min_query_index > 0 && !options.require_consistent;
        shared.then(|| Instant::now() + wait_time(self.config(), options.max_query_time.to_std()))
    }

    /// Readies a request for the datacenter that answers it: one that is for the primary says so, and one that goes elsewhere
    /// does not bring a secret along that is known to hold only here. True when it was changed.
    pub(crate) fn address<M: Endpoint>(&self, args: &mut M::Args) -> bool {
        let config = self.config();
        let own = args.datacenter().is_empty() || args.datacenter() == config.datacenter;
        let concerned = !config.acl.is_primary() && (config.acl.enabled || M::WITHOUT_ACL);
        let moves = own && concerned && M::for_primary(self, args);
        if moves && let Some(datacenter) = args.datacenter_mut() {
            config.acl.primary_datacenter.clone_into(datacenter);
            M::fit_primary(args);
        }
        let leaves = (moves || !own) && config.acl.enabled && self.is_local_token(args.token());
        if leaves && let Some(token) = args.token_mut() {
            token.clear();
        }
        moves || leaves
    }

    fn is_local_token(&self, secret: &str) -> bool {
        let token = self.store().snapshot().acl_token_by_secret(&mut WatchSet::none(), secret).1;
        !secret.is_empty() && token.is_some_and(|token| token.local)
    }

    /// Calls a method in the primary datacenter, once.
    pub(crate) async fn ask_primary<M: Method>(&self, mut args: M::Args) -> Result<M::Reply> {
        let primary = self.config().acl.primary_datacenter.clone();
        if let Some(datacenter) = args.datacenter_mut() {
            datacenter.clone_from(&primary);
        }
        self.ask_datacenter::<M>(primary, &args).await
    }

    /// Finds out who answers a request and has them `ask`ed: the one loop that tries, waits and tries again. It ends with the first
    /// answer, with a failure after which another attempt is not safe or of no use, or with the time for attempts.
    ///
    /// # Errors
    /// The last failure.
    pub(crate) async fn persist<T, F>(
        &self,
        request: Addressed<'_>,
        mut ask: impl FnMut(Target, Attempt) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let attempt = Attempt::new(self, request.query);
        let (mut attempts, mut failure) = (None, None);
        loop {
            let target = if failure.is_none() && self.answers_at_once(request) {
                request.count();
                Target::Here
            } else {
                let attempts = attempts.get_or_insert_with(|| Attempts::new(self, request.query));
                self.route(request, attempts, failure.take()).await?
            };
            match ask(target, attempt).await {
                Ok(answer) => return Ok(answer),
                Err(failed) => failure = Some(failed),
            }
        }
    }

    /// Waits until it is clear who answers, and if that is this server until it may; after an attempt that failed first for the
    /// time of another one.
    fn route<'a>(
        &'a self,
        request: Addressed<'a>,
        attempts: &'a mut Attempts,
        mut failure: Option<Failure>,
    ) -> BoxFuture<'a, Result<Target>> {
        // boxed, so that it is not a part of the future of each method
        Box::pin(async move {
            loop {
                if let Some(failure) = failure.take()
                    && !attempts.again(&failure).await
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
                    Err(error) => failure = Some(Failure::Own(error)),
                }
            }
        })
    }

    /// Has a call answered by who is to. `body` is the encoded request, if there is one.
    pub(crate) async fn answer_call<M: Endpoint>(
        &self,
        args: &M::Args,
        body: Option<&Bytes>,
    ) -> Result<Answered<M::Reply>> {
        let ask = |target, attempt| async move {
            if target == Target::Here {
                return M::serve(self, args.clone()).await.map(Answered::Here).map_err(Failure::Own);
            }
            let body = body.map_or_else(|| wire::encode(args), |body| Ok(body.clone())).map_err(Failure::Own)?;
            self.relay(&target, M::NAME, body, attempt).await.map(Answered::There)
        };
        self.persist(Addressed::call::<M>(args), ask).await
    }

    /// Calls a method wherever it is to be answered.
    pub(crate) async fn call_anywhere<M: Endpoint>(&self, mut args: M::Args) -> Result<M::Reply> {
        self.address::<M>(&mut args);
        match self.answer_call::<M>(&args, None).await? {
            Answered::Here(reply) => Ok(reply),
            Answered::There(reply) => wire::decode_reply::<M>(&reply),
        }
    }

    /// Answers a read wherever it is to be answered.
    pub(crate) fn answer_anywhere(&self, mut read: Box<dyn AnyRead>) -> BoxFuture<'_, Result<Answer<Body>>> {
        read.address(self);
        let request = Addressed::read(&*read);
        if self.answers_at_once(request) {
            request.count();
            return Box::pin(self.answer_here(read));
        }
        Box::pin(async move {
            let asked = &*read;
            let ask = |target, attempt| async move {
                if target == Target::Here { Ok(None) } else { self.fetch(target, asked, attempt).await.map(Some) }
            };
            match self.persist(Addressed::read(asked), ask).await? {
                Some(answer) => Ok(answer),
                None => self.answer_here(read).await,
            }
        })
    }

    /// Has another server answer a read. Equal ones that wait share one call.
    async fn fetch(&self, target: Target, read: &dyn AnyRead, attempt: Attempt) -> Result<Answer<Body>, Failure> {
        let options = read.options();
        let Some(deadline) = self.shared_until(options) else {
            return self.fetch_once(&target, read, attempt).await;
        };
        let ask = |(target, read): &(Target, Box<dyn AnyRead>)| -> BoxFuture<'static, _> {
            let (server, target, read) = (self.clone(), target.clone(), read.clone());
            Box::pin(async move { server.fetch_once(&target, &*read, attempt).await })
        };
        let key = (target, read.boxed());
        let shared_calls = &self.inner.shared_calls;
        shared_calls.wait(key, options.min_query_index, deadline, ask, |answer: &Answer<Body>| answer.meta.index).await
    }

    async fn fetch_once(&self, target: &Target, read: &dyn AnyRead, attempt: Attempt) -> Result<Answer<Body>, Failure> {
        let body = read.encode().map_err(Failure::Own)?;
        let reply = self.relay(target, read.about().name, body, attempt).await?;
        read.decode(&reply).map_err(Failure::Own)
    }

    /// Calls a method in another datacenter, once.
    pub(crate) async fn ask_datacenter<M: Method>(&self, datacenter: String, args: &M::Args) -> Result<M::Reply> {
        let attempt = Attempt::new(self, args.query());
        let body = wire::encode(args)?;
        let reply = self.relay(&Target::Elsewhere(datacenter), M::NAME, body, attempt).await?;
        wire::decode_reply::<M>(&reply)
    }

    /// One attempt at another server.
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
                            // the session to a leader that nobody hears is of no use
                            self.connections().forget(*address);
                            Err(Failure::Call(CallError::Broken("the leader is gone".into())))
                        }
                    }
                }
                Target::Elsewhere(datacenter) => self.relay_elsewhere(datacenter, method, &body, attempt).await,
            }
        })
    }

    /// Asks the servers of another datacenter, each at most once, until one has been reached.
    async fn relay_elsewhere(
        &self,
        datacenter: &str,
        method: &str,
        body: &Bytes,
        attempt: Attempt,
    ) -> Result<Bytes, Failure> {
        let mut left = self.router().servers(datacenter).len();
        if left > 0 {
            counter_labels("rpc.cross-dc", 1, &[("datacenter", datacenter)]);
        }
        loop {
            let server = self.router().route(datacenter).map_err(Failure::Own)?;
            let error = match self.connections().call_bytes(server.destination(), method, body, attempt.timeout).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            if matches!(error, CallError::Remote(_) | CallError::Refused(_)) {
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
            self.router().failed(&server);
            left = left.saturating_sub(1);
            if left == 0 || !error.is_retryable(attempt.read) {
                return Err(Failure::Own(error.into()));
            }
        }
    }

    /// Returns when the leader that works on a call has been replaced or is not heard any more. What became of a write cannot
    /// be told then; an answer that is on its way is waited for.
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
