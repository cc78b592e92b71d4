//! Transactions (`spec/semantics.md` 8).

use super::{DirEntry, HealthCheck, Index, KvOp, Node, NodeService, QueryMeta, QueryOptions, Timestamp};
use crate::secret::hidden;
use serde::de::value::{Error as ValueError, StrDeserializer};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum number of operations in a transaction.
pub const MAX_OPS: usize = 128;

/// Rejects a transaction with more than [`MAX_OPS`] operations.
///
/// # Errors
/// Returns a 413 error with Consul's message.
pub fn check_op_count(ops: usize) -> crate::Result<()> {
    if ops > MAX_OPS {
        let message = format!("Transaction contains too many operations ({ops} > {MAX_OPS})");
        return Err(crate::Error::with_status(413, message));
    }
    Ok(())
}

/// Verb of a node, service or check operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CatalogVerb {
    /// Read.
    #[default]
    Get,
    /// Write.
    Set,
    /// Write if `modify_index` matches.
    Cas,
    /// Remove.
    Delete,
    /// Remove if `modify_index` matches.
    DeleteCas,
}

/// One operation; exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, from = "TextOp")]
pub struct TxnOp {
    /// Key operation.
    #[serde(rename = "KV")]
    pub kv: Option<TxnKvOp>,
    /// Node operation.
    pub node: Option<TxnNodeOp>,
    /// Service operation.
    pub service: Option<TxnServiceOp>,
    /// Check operation.
    pub check: Option<TxnCheckOp>,
    /// Session operation: reached by server RPC only, verb `delete`.
    pub session: Option<TxnSessionOp>,
    /// The error for an unknown verb. If it is set, no other field is.
    #[serde(skip)]
    pub unknown: Option<String>,
}

/// Declares the wire forms of operations, with the verb as a string, so that an unknown verb does
/// not fail the whole request.
macro_rules! text_ops {
    ($($text:ident => $op:ident { $($field:ident: $ty:ty),* })*) => {$(
        #[derive(Default, Deserialize)]
        #[serde(rename_all = "PascalCase", default)]
        struct $text {
            verb: String,
            $($field: $ty,)*
        }

        impl $text {
            /// Parses the verb and returns the operation, or the verb as the error if it is
            /// unknown.
            fn read(self) -> Result<$op, String> {
                let verb = Deserialize::deserialize(StrDeserializer::<ValueError>::new(&self.verb));
                match verb {
                    Ok(verb) => Ok($op { verb, $($field: self.$field),* }),
                    Err(_) => Err(self.verb),
                }
            }
        }
    )*};
}

text_ops! {
    TextKvOp => TxnKvOp { dir_ent: DirEntry }
    TextNodeOp => TxnNodeOp { node: Node }
    TextServiceOp => TxnServiceOp { node: String, service: NodeService }
    TextCheckOp => TxnCheckOp { check: HealthCheck }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TextOp {
    #[serde(rename = "KV")]
    kv: Option<TextKvOp>,
    node: Option<TextNodeOp>,
    service: Option<TextServiceOp>,
    check: Option<TextCheckOp>,
    session: Option<TxnSessionOp>,
}

impl From<TextOp> for TxnOp {
    fn from(text: TextOp) -> TxnOp {
        let mut op = TxnOp { session: text.session, ..TxnOp::default() };
        op.kv = text.kv.and_then(|kv| op.accept_parsed("KV", kv.read()));
        op.node = text.node.and_then(|node| op.accept_parsed("node", node.read()));
        op.service = text.service.and_then(|service| op.accept_parsed("service", service.read()));
        op.check = text.check.and_then(|check| op.accept_parsed("check", check.read()));
        op
    }
}

impl TxnOp {
    /// Returns the parsed operation, or records the error for an unknown verb.
    fn accept_parsed<T>(&mut self, kind: &str, read: Result<T, String>) -> Option<T> {
        read.map_err(|verb| self.unknown = Some(format!("unknown {kind} operation: {verb}"))).ok()
    }
}

/// Operation on a key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnKvOp {
    /// Verb.
    pub verb: KvOp,
    /// Key, value, flags, session; `modify_index` is the index to compare with.
    pub dir_ent: DirEntry,
}

/// Operation on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnNodeOp {
    /// Verb.
    pub verb: CatalogVerb,
    /// The node.
    pub node: Node,
}

/// Operation on a service instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnServiceOp {
    /// Verb.
    pub verb: CatalogVerb,
    /// Node name.
    pub node: String,
    /// The instance.
    pub service: NodeService,
}

/// Operation on a check.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnCheckOp {
    /// Verb.
    pub verb: CatalogVerb,
    /// The check.
    pub check: HealthCheck,
}

/// Operation on a session.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnSessionOp {
    /// Verb.
    pub verb: CatalogVerb,
    /// The session; only its id is used.
    pub session: super::Session,
}

/// An atomic transaction.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// The operations, in order.
    pub ops: Vec<TxnOp>,
    /// The caller's ACL token.
    #[debug("{}", hidden(token))]
    pub token: String,
    /// When the leader proposed the request.
    #[serde(skip_serializing_if = "Timestamp::is_zero")]
    pub time: Timestamp,
}

/// A read-only transaction.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnReadRequest {
    /// Target datacenter.
    pub datacenter: String,
    /// The operations, in order.
    pub ops: Vec<TxnOp>,
    /// Options.
    #[serde(flatten)]
    pub query: QueryOptions,
}

/// One result; exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnResult {
    /// A key.
    #[serde(rename = "KV", skip_serializing_if = "Option::is_none")]
    pub kv: Option<Arc<DirEntry>>,
    /// A node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<Arc<Node>>,
    /// A service instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Arc<NodeService>>,
    /// A check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<Arc<HealthCheck>>,
}

/// Why an operation failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnError {
    /// Zero-based position of the operation.
    pub op_index: usize,
    /// The reason.
    pub what: String,
}

/// The response to a transaction: results, or errors if nothing was applied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnResponse {
    /// Results; null after a failure.
    pub results: Option<Vec<TxnResult>>,
    /// Errors; null after success.
    pub errors: Option<Vec<TxnError>>,
}

/// The response to a read-only transaction.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnReadResponse {
    /// Results; null after a failure.
    pub results: Option<Vec<TxnResult>>,
    /// Errors; null after success.
    pub errors: Option<Vec<TxnError>>,
    /// Query metadata.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// Index that a failed or read-only transaction reports.
pub const NO_INDEX: Index = 0;

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_codec::msgpack;

    #[test]
    fn unknown_verb_fails_only_its_own_operation() {
        let text = r#"[{"KV":{"Verb":"foo","DirEnt":{"Key":"k"}}},{"KV":{"Verb":"get","DirEnt":{"Key":"k"}}},
            {"Node":{"Verb":"bar","Node":{"Node":"n"}}}]"#;
        let value: serde_json::Value = serde_json::from_str(text).expect("JSON");
        let wire = msgpack::to_vec(&value).expect("encodes");
        let ops: Vec<TxnOp> = msgpack::from_slice(&wire).expect("decodes");
        let errors: Vec<_> = ops.iter().map(|op| op.unknown.as_deref()).collect();
        assert_eq!(errors, [Some("unknown KV operation: foo"), None, Some("unknown node operation: bar")]);
        assert_eq!(ops[1].kv.as_ref().map(|kv| (kv.verb, kv.dir_ent.key.as_str())), Some((KvOp::Get, "k")));
        let again: Vec<TxnOp> = msgpack::from_slice(&msgpack::to_vec(&ops[1..2]).expect("encodes")).expect("decodes");
        assert_eq!(again, ops[1..2]);
    }
}
