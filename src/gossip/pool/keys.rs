//! Key operations across the pool (`spec/gossip.md` 4.5, 6.7).

use super::{KeyReply, Pool};
use crate::serf::keys::KeyOperation;
use crate::serf::message::{self, KeyResponse, MessageKind};
use crate::serf::{Layer, QueryReply, QueryRequest};
use bytes::Bytes;
use futures::future::BoxFuture;
use tribune_types::error::Result;

impl Pool {
    /// Installs a key on every member.
    pub fn install_key<'a>(&'a self, key: &'a [u8], relay_factor: u8) -> BoxFuture<'a, KeyReply> {
        Box::pin(
            async move { self.change_keys(KeyOperation::Install(Bytes::copy_from_slice(key)), relay_factor).await },
        )
    }

    /// Makes an installed key the primary on every member.
    pub fn use_key<'a>(&'a self, key: &'a [u8], relay_factor: u8) -> BoxFuture<'a, KeyReply> {
        Box::pin(async move { self.change_keys(KeyOperation::Use(Bytes::copy_from_slice(key)), relay_factor).await })
    }

    /// Removes a key from every member.
    pub fn remove_key<'a>(&'a self, key: &'a [u8], relay_factor: u8) -> BoxFuture<'a, KeyReply> {
        Box::pin(async move { self.change_keys(KeyOperation::Remove(Bytes::copy_from_slice(key)), relay_factor).await })
    }

    /// Lists the installed keys and how many members have each.
    pub fn list_keys(&self, relay_factor: u8) -> BoxFuture<'_, KeyReply> {
        Box::pin(async move {
            let _guard = self.shared.key_operations.read().await;
            self.run_key_query(KeyOperation::List, relay_factor).await
        })
    }

    async fn change_keys(&self, operation: KeyOperation, relay_factor: u8) -> KeyReply {
        let _guard = self.shared.key_operations.write().await;
        self.run_key_query(operation, relay_factor).await
    }

    async fn run_key_query(&self, operation: KeyOperation, relay_factor: u8) -> KeyReply {
        let mut reply = KeyReply::default();
        let outcome = self.collect_key_responses(&operation, relay_factor, &mut reply).await;
        let (total, responded, failed) = (reply.num_nodes, reply.num_responses, reply.num_errors);
        reply.error = match outcome {
            Err(error) => Some(error.message),
            Ok(()) if failed > 0 => Some(format!("{failed}/{total} nodes reported failure")),
            Ok(()) if responded != total => Some(format!("{responded}/{total} nodes reported success")),
            Ok(()) => None,
        };
        reply
    }

    /// Sends the query and collects responses until all members have responded or it times out.
    async fn collect_key_responses(
        &self,
        operation: &KeyOperation,
        relay_factor: u8,
        reply: &mut KeyReply,
    ) -> Result<()> {
        let (name, payload) = operation.query();
        let request = QueryRequest { name, payload, relay_factor, ..QueryRequest::default() };
        let mut responses = self.query(request).await?;
        reply.num_nodes = responses.members();
        while reply.num_responses < reply.num_nodes {
            match responses.next().await {
                Some(QueryReply::Response { from, payload }) => self.record_key_response(reply, from, &payload),
                Some(QueryReply::Ack { .. }) => {}
                None => break,
            }
        }
        Ok(())
    }

    fn record_key_response(&self, reply: &mut KeyReply, from: String, payload: &[u8]) {
        reply.num_responses += 1;
        let decoded = match payload.split_first() {
            Some((&kind, body)) if kind == MessageKind::KeyResponse as u8 => message::decode::<KeyResponse>(body)
                .map_err(|_| format!("Failed to decode key query response: {payload:?}")),
            _ => Err(format!("Invalid key query response type: {payload:?}")),
        };
        let response = match decoded {
            Ok(response) => response,
            Err(error) => {
                reply.num_errors += 1;
                reply.messages.insert(from, error);
                return;
            }
        };
        if !response.result {
            reply.num_errors += 1;
        } else if !response.message.is_empty() {
            self.shared.config.log.warn(Layer::Serf, format_args!("{}", response.message));
        }
        if !response.result || !response.message.is_empty() {
            reply.messages.insert(from, response.message);
        }
        for key in response.keys.unwrap_or_default() {
            *reply.keys.entry(key).or_default() += 1;
        }
        if !response.primary_key.is_empty() {
            *reply.primary_keys.entry(response.primary_key).or_default() += 1;
        }
    }
}
