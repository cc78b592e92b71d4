//! `/v1/session` (`spec/http-api.md` 3.8).

use crate::call::Call;
use crate::decode::bodies::SESSION_CREATE;
use crate::decode::shape::FieldType;
use crate::encodings::encodings;
use crate::openapi::operation::{DATACENTER, NODE_NAME, Operation, Param, SERVER_READ};
use crate::response::ApiResponse;
use crate::routes::{META, NS, READ, routes};
use serde::Deserialize;
use serde_json::json;
use tribune_messages::requests::{IndexedSessions, NodeRequest, SessionSpecificRequest};
use tribune_rpc::method::{SessionApply, SessionGet, SessionList, SessionNodeSessions, SessionRenew};
use tribune_types::{Error, GoDuration, Result, ServiceCheckRef, Session, SessionBehavior, SessionOp, SessionRequest};

routes! {
    "/v1/session/create" "PUT" create, NS;
    "/v1/session/destroy/" "PUT" destroy, NS;
    "/v1/session/info/" "GET" info, READ | NS | META;
    "/v1/session/node/" "GET" node, READ | NS | META;
    "/v1/session/list" "GET" list, READ | NS | META;
    "/v1/session/renew/" "PUT" renew, NS;
}

const SESSION_ID: Param = Param::path("id", "The session ID.");

/// The API reference for [`ROUTES`].
pub static OPERATIONS: &[Operation] = &[
    Operation::put("/v1/session/create", "Create a session")
        .acls("`session:write` on the session's node")
        .supports(DATACENTER)
        .json(
            "SessionDefinition",
            &SESSION_CREATE,
            "`Node` defaults to the agent's node, `LockDelay` to 15 seconds, `NodeChecks` to \
             `serfHealth`, and `Behavior` to `release`; the alternative is `delete`. A session \
             with a `TTL` must be renewed.",
        )
        .body_is_optional()
        .returns("An object with the `ID` of the session."),
    Operation::put("/v1/session/destroy/{id}", "Destroy a session")
        .description("Releases or deletes the keys that the session has locked, according to its `Behavior`.")
        .acls("`session:write` on the session's node")
        .supports(DATACENTER)
        .params(&[SESSION_ID])
        .returns("`true`."),
    Operation::put("/v1/session/renew/{id}", "Renew a session")
        .description("Restarts the TTL.")
        .acls("`session:write` on the session's node")
        .supports(DATACENTER)
        .params(&[SESSION_ID])
        .returns("An array with the session.")
        .statuses(&[(404, "The session does not exist.")]),
    Operation::get("/v1/session/info/{id}", "Read a session")
        .acls("`session:read`; results are filtered")
        .supports(SERVER_READ)
        .params(&[SESSION_ID])
        .returns("An array with the session, or an empty array if it does not exist."),
    Operation::get("/v1/session/node/{node}", "List the sessions of a node")
        .acls("`session:read`; results are filtered")
        .supports(SERVER_READ)
        .params(&[NODE_NAME])
        .returns("An array of sessions."),
    Operation::get("/v1/session/list", "List sessions")
        .acls("`session:read`; results are filtered")
        .supports(SERVER_READ)
        .returns(
            "An array of sessions with `ID`, `Name`, `Node`, `LockDelay`, `Behavior`, `TTL`, \
             `NodeChecks` and `ServiceChecks`.",
        ),
];

encodings! {
    SESSIONS: IndexedSessions, reply => &reply.sessions;
}

/// The Serf check that every agent's node has.
const SERF_HEALTH: &str = "serfHealth";

/// The default lock delay.
const LOCK_DELAY: GoDuration = GoDuration::secs(15);

/// Smaller values are treated as seconds, because old clients send plain numbers.
const MIN_LOCK_DELAY_NANOS: i64 = 1000;

/// The body of a create request. `Option` fields distinguish absent from empty.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct SessionDefinition {
    name: String,
    node: Option<String>,
    lock_delay: Option<GoDuration>,
    behavior: Option<String>,
    #[serde(rename = "TTL")]
    ttl: String,
    node_checks: Option<Vec<String>>,
    service_checks: Option<Vec<ServiceCheckRef>>,
    checks: Option<Vec<String>>,
}

impl SessionDefinition {
    pub(crate) fn into_session(self, local_node: &str) -> Session {
        let default_checks = || vec![SERF_HEALTH.to_owned()];
        let mut node_checks = self.node_checks.unwrap_or_else(default_checks);
        let mut checks = self.checks.unwrap_or_else(default_checks);
        if checks.is_empty() || node_checks.is_empty() {
            // Emptying either list means no checks at all.
            (checks, node_checks) = (Vec::new(), Vec::new());
        } else if checks == default_checks() {
            checks.clear();
        }
        let delay = self.lock_delay.unwrap_or(LOCK_DELAY).0;
        let delay = if delay < MIN_LOCK_DELAY_NANOS { delay.saturating_mul(1_000_000_000) } else { delay };
        let release = SessionBehavior::Release;
        Session {
            name: self.name,
            node: self.node.unwrap_or_else(|| local_node.to_owned()),
            lock_delay: GoDuration(delay),
            behavior: self.behavior.unwrap_or_else(|| format!("{release:?}").to_lowercase()),
            ttl: self.ttl,
            node_checks: Some(node_checks),
            service_checks: self.service_checks,
            checks,
            ..Session::default()
        }
    }
}

async fn create(call: &mut Call<'_>) -> Result<ApiResponse> {
    let body = call.bytes(crate::middleware::upload::BODY_LIMIT).await?;
    let definition: SessionDefinition = if body.is_empty() {
        SessionDefinition::default()
    } else {
        crate::decode::decode(&body, &FieldType::Object(&SESSION_CREATE))
            .map_err(|reason| Error::bad_request(format!("Request decode failed: {reason}")))?
    };
    let session = definition.into_session(&call.settings.node_name);
    let id = apply(call, SessionOp::Create, session).await?;
    call.json(&json!({ "ID": id }))
}

async fn apply(call: &Call<'_>, op: SessionOp, session: Session) -> Result<String> {
    let (datacenter, token) = (call.datacenter(), call.token());
    let request = SessionRequest { datacenter, op, session, token, ..SessionRequest::default() };
    call.agent.call::<SessionApply>(request).await
}

/// Returns the session ID from the path.
fn id(call: &Call<'_>) -> Result<String> {
    call.argument("Missing session").map(str::to_owned)
}

async fn destroy(call: &mut Call<'_>) -> Result<ApiResponse> {
    let session = Session { id: id(call)?, ..Session::default() };
    apply(call, SessionOp::Destroy, session).await?;
    call.json(&true)
}

async fn renew(call: &mut Call<'_>) -> Result<ApiResponse> {
    let session_id = id(call)?;
    let mut request =
        SessionSpecificRequest { datacenter: call.datacenter(), session_id, ..SessionSpecificRequest::default() };
    request.query.token = call.token();
    let reply = call.agent.call::<SessionRenew>(request).await?;
    if reply.sessions.is_empty() {
        return Err(Error::not_found(format!("Session id '{}' not found", call.rest)));
    }
    call.json(&reply.sessions)
}

async fn info(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = SessionSpecificRequest {
        datacenter: call.datacenter(),
        session_id: id(call)?,
        query: call.read_options(),
        ..SessionSpecificRequest::default()
    };
    let response = call.fetch::<SessionGet>(request, &SESSIONS).await?;
    Ok(ApiResponse::encoded(response.body))
}

async fn node(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = NodeRequest {
        datacenter: call.datacenter(),
        node: call.argument("Missing node name")?.to_owned(),
        query: call.read_options(),
        ..NodeRequest::default()
    };
    let response = call.fetch::<SessionNodeSessions>(request, &SESSIONS).await?;
    Ok(ApiResponse::encoded(response.body))
}

async fn list(call: &mut Call<'_>) -> Result<ApiResponse> {
    let request = SessionSpecificRequest {
        datacenter: call.datacenter(),
        query: call.read_options(),
        ..SessionSpecificRequest::default()
    };
    let response = call.fetch::<SessionList>(request, &SESSIONS).await?;
    Ok(ApiResponse::encoded(response.body))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(body: &str) -> Session {
        let definition: SessionDefinition =
            crate::decode::decode(body.as_bytes(), &FieldType::Object(&SESSION_CREATE)).expect("a session");
        definition.into_session("own")
    }

    #[test]
    fn checks_and_node_checks_combine_as_in_consul() {
        // Body, node checks and legacy checks, as Consul 1.8.7 returns them.
        let cases: [(&str, &[&str], &[&str]); 9] = [
            ("{}", &["serfHealth"], &[]),
            (r#"{"Checks":[]}"#, &[], &[]),
            (r#"{"NodeChecks":[]}"#, &[], &[]),
            (r#"{"Checks":["serfHealth"]}"#, &["serfHealth"], &[]),
            (r#"{"Checks":["serfHealth"],"NodeChecks":["t2"]}"#, &["t2"], &[]),
            (r#"{"Checks":["t1"]}"#, &["serfHealth"], &["t1"]),
            (r#"{"Checks":["t1"],"NodeChecks":["t2"]}"#, &["t2"], &["t1"]),
            (r#"{"Checks":["t1"],"NodeChecks":[]}"#, &[], &[]),
            (r#"{"Checks":[],"NodeChecks":["t2"]}"#, &[], &[]),
        ];
        for (body, node_checks, checks) in cases {
            let session = session(body);
            assert_eq!(session.node_checks.as_deref().unwrap_or_default(), node_checks, "{body}");
            assert_eq!(session.checks, checks, "{body}");
        }
    }

    #[test]
    fn small_lock_delays_are_seconds() {
        let cases = [
            ("{}", 15_000_000_000),
            (r#"{"LockDelay":5}"#, 5_000_000_000),
            (r#"{"LockDelay":"500ns"}"#, 500_000_000_000),
            (r#"{"LockDelay":"2s"}"#, 2_000_000_000),
            (r#"{"LockDelay":1000}"#, 1000),
        ];
        for (body, nanos) in cases {
            assert_eq!(session(body).lock_delay.0, nanos, "{body}");
        }
        assert_eq!((session("{}").node.as_str(), session(r#"{"Node":""}"#).node.as_str()), ("own", ""));
        assert_eq!(session("{}").behavior, "release");
    }
}
