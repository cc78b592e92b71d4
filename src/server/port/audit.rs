//! Audit logging of calls on the RPC port (`docs/audit.md`).

use crate::Server;
use crate::port::wire::map_header;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tribune_acl::Authorizer;
use tribune_codec::msgpack;
use tribune_rpc::CallOutcome;
use tribune_telemetry::audit::{self, AuditedOperation, Auditor, EventType, Request};
use tribune_types::{Error, Result};

/// Returns the caller's identity for the audit log.
pub fn caller_identity(resolved: Result<Authorizer>) -> String {
    match resolved {
        Ok(authorizer) if authorizer.accessor().is_empty() => "anonymous".to_owned(),
        Ok(authorizer) => authorizer.accessor().to_owned(),
        Err(_) => "unknown".to_owned(),
    }
}

/// An RPC call that may be recorded in the audit log.
pub struct Audited<'a> {
    auditor: Arc<Auditor>,
    server: &'a Server,
    method: &'a str,
    write: bool,
    secret: String,
    from: SocketAddr,
    /// Set if the start of the call has been logged.
    operation: Option<AuditedOperation>,
}

impl<'a> Audited<'a> {
    /// Logs the start of a call if the audit settings require it. `secret` is called only if RPC
    /// auditing is enabled.
    pub async fn begin(
        server: &'a Server,
        method: &'a str,
        write: bool,
        secret: impl FnOnce() -> String,
        from: SocketAddr,
    ) -> Option<Audited<'a>> {
        let auditor = audit::current().filter(|auditor| auditor.covers(EventType::Rpc))?;
        let mut audited = Audited { auditor, server, method, write, secret: secret(), from, operation: None };
        if audited.auditor.logs_start(EventType::Rpc, write) {
            audited.operation = Some(audited.new_operation().await.begin());
        }
        Some(audited)
    }

    /// Logs the outcome of the call.
    pub async fn end(self, error: Option<&Error>) {
        self.end_with(error.map_or("", |error| &error.message), error.is_some_and(Error::is_denial)).await;
    }

    /// Logs the outcome. `error` is empty on success, and `denied` marks an ACL denial, which is
    /// always logged.
    async fn end_with(mut self, error: &str, denied: bool) {
        let operation = match self.operation.take() {
            None if denied => self.new_operation().await,
            None => return,
            Some(operation) => operation,
        };
        operation.end(if error.is_empty() { "ok" } else { "error" }, error);
    }

    /// Logs the outcome of a call that was served.
    pub async fn end_with_outcome(self, outcome: &CallOutcome) {
        match outcome {
            CallOutcome::Reply(_) => self.end(None).await,
            CallOutcome::Failed(error) => self.end(Some(error)).await,
            CallOutcome::Undecodable(message) => self.end_with(message, false).await,
            CallOutcome::Unknown => self.end_with("unknown method", false).await,
        }
    }

    async fn new_operation(&self) -> AuditedOperation {
        let request = Request {
            operation: if self.write { "write" } else { "read" }.to_owned(),
            endpoint: self.method.to_owned(),
            remote_addr: self.from.to_string(),
            user_agent: String::new(),
            host: String::new(),
            query_params: BTreeMap::new(),
        };
        AuditedOperation::new(self.auditor.clone(), EventType::Rpc, self.server.accessor(&self.secret).await, request)
    }
}

/// Extracts the token from an encoded request. Returns an empty string if there is none.
pub fn extract_token(body: &[u8]) -> String {
    let Some((fields, mut at)) = map_header(body) else { return String::new() };
    for _ in 0..fields {
        let Ok((name, len)) = msgpack::from_prefix::<String>(&body[at..]) else { break };
        at += len;
        if name == "Token" {
            return msgpack::from_prefix(&body[at..]).map(|(token, _)| token).unwrap_or_default();
        }
        let Ok(len) = msgpack::value_len(&body[at..]) else { break };
        at += len;
    }
    String::new()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_messages::requests::KeyRequest;
    use tribune_types::{KvRequest, QueryOptions};

    #[test]
    fn token_is_extracted_from_reads_and_writes() {
        let query = QueryOptions { token: "some secret".into(), ..QueryOptions::default() };
        let read = msgpack::to_vec(&KeyRequest { key: "a".into(), query, ..KeyRequest::default() }).expect("encoded");
        let write = msgpack::to_vec(&KvRequest { token: "another".into(), ..KvRequest::default() }).expect("encoded");
        assert_eq!((extract_token(&read).as_str(), extract_token(&write).as_str()), ("some secret", "another"));
        for cut in 0..write.len() {
            let found = extract_token(&write[..cut]);
            assert!(found.is_empty() || found == "another");
        }
        assert_eq!(extract_token(&[0xdf, 0xff, 0xff, 0xff, 0xff, 0xa1, b'x']), "");
    }
}
