//! `Session.*`: sessions and their renewal (`spec/semantics.md` 7).

use crate::endpoints::catalog::meta_at;
use crate::{Endpoint, Found, ReadContext, ReadEndpoint, ServedBy, Server};
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tribune_acl::{Access, Resource};
use tribune_messages::requests::*;
use tribune_rpc::method::*;
use tribune_state::{Command, Outcome, WatchSet};
use tribune_telemetry::metrics::Sample;
use tribune_types::session::SessionOp;
use tribune_types::{Error, GoDuration, Result, Session, SessionRequest};

static APPLY: Sample = Sample::new("session.apply");
static RENEW: Sample = Sample::new("session.renew");

/// Prefix for Raft apply errors (`spec/http-api.md` 1.3).
const APPLY_FAILED: &str = "apply failed: ";

/// Maximum session TTL.
const TTL_MAX: GoDuration = GoDuration::secs(24 * 3600);

impl Endpoint for SessionApply {
    fn serve(server: &Server, mut args: SessionRequest) -> BoxFuture<'_, Result<String>> {
        Box::pin(async move {
            let start = Instant::now();
            if args.op == SessionOp::Destroy && args.session.id.is_empty() {
                return Err(Error::new("Must provide ID"));
            }
            if args.op == SessionOp::Create && args.session.node.is_empty() {
                return Err(Error::new("Must provide Node"));
            }
            let authorizer = server.resolve(&args.token).await?;
            let state = server.store().snapshot();
            let node = match args.op {
                SessionOp::Create => args.session.node.clone(),
                SessionOp::Destroy => match state.session(&mut WatchSet::none(), &args.session.id).1 {
                    Some(session) => session.node.clone(),
                    None => return Ok(String::new()),
                },
            };
            authorizer.check(Resource::Session, Access::Write, &node)?;
            check_behavior(&mut args.session)?;
            check_ttl(&args.session.ttl, server.config().session_ttl_min)?;
            if args.op == SessionOp::Create {
                args.session.id = fresh_id(server);
            }
            args.token.clear();
            let (op, session) = (args.op, args.session.clone());
            let outcome = server.apply(Command::Session(args), APPLY_FAILED).await;
            APPLY.since(start);
            let reply = match outcome? {
                Outcome::Session(id) => id,
                _ => String::new(),
            };
            match op {
                SessionOp::Create => server.inner.session_timers.reset(&session),
                SessionOp::Destroy => server.inner.session_timers.clear(&session.id),
            }
            Ok(reply)
        })
    }
}

/// Generates an unused session ID. This happens before the Raft apply because the FSM must be
/// deterministic.
fn fresh_id(server: &Server) -> String {
    let state = server.store().snapshot();
    loop {
        let id = tribune_env::uuid().to_string();
        if state.session(&mut WatchSet::none(), &id).1.is_none() {
            return id;
        }
    }
}

fn check_behavior(session: &mut Session) -> Result<()> {
    match session.behavior.as_str() {
        "" => "release".clone_into(&mut session.behavior),
        "release" | "delete" => {}
        other => return Err(Error::new(format!("Invalid Behavior setting '{other}'"))),
    }
    Ok(())
}

fn check_ttl(ttl: &str, min: Duration) -> Result<()> {
    if ttl.is_empty() {
        return Ok(());
    }
    let parsed: GoDuration =
        ttl.parse().map_err(|reason| Error::new(format!("Session TTL '{ttl}' invalid: {reason}")))?;
    let min = GoDuration::from(min);
    if parsed.is_zero() || (min..=TTL_MAX).contains(&parsed) {
        return Ok(());
    }
    Err(Error::new(format!("Invalid Session TTL '{}', must be between [{min}={TTL_MAX}]", parsed.0)))
}

impl ReadEndpoint for SessionGet {
    fn read(cx: &mut ReadContext<'_>, args: &SessionSpecificRequest) -> Result<IndexedSessions> {
        let (index, session) = cx.state.session(cx.watch, args.id());
        let reply = visible(cx, index, session.into_iter().collect());
        if reply.sessions.is_empty() {
            cx.found = Found::Absent;
        }
        Ok(reply)
    }

    fn is_not_found(_args: &SessionSpecificRequest, reply: &IndexedSessions) -> bool {
        reply.sessions.is_empty()
    }
}

impl ReadEndpoint for SessionList {
    fn read(cx: &mut ReadContext<'_>, _args: &SessionSpecificRequest) -> Result<IndexedSessions> {
        let (index, sessions) = cx.state.sessions(cx.watch);
        Ok(visible(cx, index, sessions))
    }
}

impl ReadEndpoint for SessionNodeSessions {
    fn read(cx: &mut ReadContext<'_>, args: &NodeRequest) -> Result<IndexedSessions> {
        let (index, sessions) = cx.state.node_sessions(cx.watch, &args.node);
        Ok(visible(cx, index, sessions))
    }
}

fn visible(cx: &mut ReadContext<'_>, index: u64, mut sessions: Vec<Arc<Session>>) -> IndexedSessions {
    let all = cx.reads_all(Resource::Session);
    cx.filter_by_acl(&mut sessions, all, |authorizer, session| {
        authorizer.allows(Resource::Session, Access::Read, &session.node)
    });
    IndexedSessions { sessions, meta: meta_at(index) }
}

impl Endpoint for SessionRenew {
    const SERVED_BY: ServedBy = ServedBy::LeaderAlways;

    fn serve(server: &Server, args: SessionSpecificRequest) -> BoxFuture<'_, Result<IndexedSessions>> {
        Box::pin(async move {
            let start = Instant::now();
            let authorizer = server.resolve(&args.query.token).await?;
            let (index, session) = server.store().snapshot().session(&mut WatchSet::none(), args.id());
            let Some(session) = session else {
                return Ok(IndexedSessions { sessions: Vec::new(), meta: meta_at(index) });
            };
            authorizer.check(Resource::Session, Access::Write, &session.node)?;
            server.inner.session_timers.reset(&session);
            RENEW.since(start);
            Ok(IndexedSessions { sessions: vec![session], meta: server.meta(index, false, "") })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_ttls_fail_with_consul_error_messages() {
        let message = |ttl: &str| check_ttl(ttl, Duration::from_secs(10)).expect_err("rejected").message;
        assert_eq!(message("x"), "Session TTL 'x' invalid: time: invalid duration \"x\"");
        assert_eq!(message("1s"), "Invalid Session TTL '1000000000', must be between [10s=24h0m0s]");
        assert_eq!(message("25h"), "Invalid Session TTL '90000000000000', must be between [10s=24h0m0s]");
        for fine in ["", "0", "0s", "10s", "24h"] {
            check_ttl(fine, Duration::from_secs(10)).expect(fine);
        }
    }
}
