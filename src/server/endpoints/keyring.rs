//! `Internal.KeyringOperation`: manages the gossip encryption keys of all pools in all datacenters
//! (`spec/gossip.md` 6.7).

use crate::{Endpoint, ServedBy, Server};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use futures::future::join_all;
use tribune_acl::{Access, Resource};
use tribune_gossip::pool::{KeyReply, Pool};
use tribune_messages::cluster::{KeyringRequest, KeyringResponse, KeyringResponses};
use tribune_rpc::method::InternalKeyringOperation;
use tribune_types::{Error, Result};

/// Maximum number of members that relay a response.
const RELAY_MAX: u8 = 5;

/// A keyring operation.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Operation {
    List,
    Install(Vec<u8>),
    Use(Vec<u8>),
    Remove(Vec<u8>),
}

impl Operation {
    fn parse(args: &KeyringRequest) -> Result<Operation> {
        let key = || STANDARD.decode(&args.key).map_err(|error| Error::new(format!("Invalid key: {error}")));
        Ok(match args.operation.as_str() {
            "list" => Operation::List,
            "install" => Operation::Install(key()?),
            "use" => Operation::Use(key()?),
            "remove" => Operation::Remove(key()?),
            other => return Err(Error::new(format!("Invalid keyring operation: {other}"))),
        })
    }

    async fn run(&self, pool: &Pool, relay_factor: u8) -> KeyReply {
        match self {
            Operation::List => pool.list_keys(relay_factor).await,
            Operation::Install(key) => pool.install_key(key, relay_factor).await,
            Operation::Use(key) => pool.use_key(key, relay_factor).await,
            Operation::Remove(key) => pool.remove_key(key, relay_factor).await,
        }
    }
}

impl Endpoint for InternalKeyringOperation {
    const SERVED_BY: ServedBy = ServedBy::Datacenter;

    fn serve(server: &Server, args: KeyringRequest) -> BoxFuture<'_, Result<KeyringResponses>> {
        Box::pin(async move {
            let operation = Operation::parse(&args)?;
            let list = operation == Operation::List;
            if args.local_only && !list {
                return Err(Error::new("argument error: LocalOnly can only be used for List operations"));
            }
            let access = if list { Access::Read } else { Access::Write };
            server.resolve(&args.query.token).await?.check(Resource::Keyring, access, "")?;
            let datacenter = &server.config().datacenter;
            let relay_factor = args.relay_factor.min(RELAY_MAX);
            let mut responses = Vec::new();
            let everywhere = !args.local_only && !args.forwarded;
            if let Some(pool) = server.gossip().wan.as_ref().filter(|_| everywhere) {
                responses.push(response(datacenter, true, operation.run(pool, relay_factor).await));
            }
            if let Some(pool) = &server.gossip().lan {
                responses.push(response(datacenter, false, operation.run(pool, relay_factor).await));
            }
            if everywhere {
                let others = server.router().other_datacenters();
                let remote = join_all(others.into_iter().map(|datacenter| forward(server, &args, datacenter)));
                responses.extend(remote.await.into_iter().flatten());
            }
            Ok(KeyringResponses { responses, ..KeyringResponses::default() })
        })
    }
}

/// Forwards the operation to another datacenter's LAN pool. A failure is reported as that
/// datacenter's response.
async fn forward(server: &Server, args: &KeyringRequest, datacenter: String) -> Vec<KeyringResponse> {
    let request = KeyringRequest { datacenter: datacenter.clone(), forwarded: true, ..args.clone() };
    match server.call_datacenter::<InternalKeyringOperation>(datacenter.clone(), &request).await {
        Ok(reply) => reply.responses,
        Err(error) => vec![KeyringResponse { datacenter, error: error.message, ..KeyringResponse::default() }],
    }
}

fn response(datacenter: &str, wan: bool, reply: KeyReply) -> KeyringResponse {
    let counts = |keys: std::collections::BTreeMap<String, usize>| {
        keys.into_iter().map(|(key, count)| (key, count as i64)).collect()
    };
    KeyringResponse {
        wan,
        datacenter: datacenter.to_owned(),
        messages: Some(reply.messages),
        keys: counts(reply.keys),
        primary_keys: counts(reply.primary_keys),
        num_nodes: reply.num_nodes as i64,
        error: reply.error.unwrap_or_default(),
        ..KeyringResponse::default()
    }
}
