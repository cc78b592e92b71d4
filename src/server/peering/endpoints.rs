//! `Peering.*`: the operator API for peerings (`spec/mesh.md` 16.1).

use super::{local_root_pems, server_addresses};
use crate::endpoints::catalog::meta_at;
use crate::{Endpoint, Found, ReadContext, ReadEndpoint, ServedBy, Server};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use tribune_acl::{Access, Resource};
use tribune_peering::requests::*;
use tribune_peering::{Instant, Peering, PeeringState, PeeringToken, Remote, check_name};
use tribune_rpc::method::{PeeringDelete, PeeringEstablish, PeeringGenerateToken, PeeringList};
use tribune_rpc::peerstream::{PeerError, PeerReason};
use tribune_state::{Command, WatchSet};
use tribune_types::validate::meta_error;
use tribune_types::{Error, ErrorKind, Result, Timestamp};

/// Prefix of the error for a peering token that the peer rejects.
pub const REJECTED_TOKEN_PREFIX: &str = "a new peering token must be generated: ";

/// Maximum number of user-supplied addresses.
const MAX_ADDRESSES: usize = 32;

/// Maximum number of peerings, each of which holds a connection open.
const MAX_PEERINGS: usize = 256;

impl Server {
    /// Authorizes and validates a change to a peering.
    async fn admit_peering(
        &self,
        token: &str,
        name: &str,
        partition: &str,
        meta: Option<&BTreeMap<String, String>>,
    ) -> Result<()> {
        self.require_peering()?;
        self.resolve(token).await?.check(Resource::Peering, Access::Write, "")?;
        if !matches!(partition, "" | "default") {
            return Err(Error::new("Partitions are a Consul Enterprise feature"));
        }
        check_name(name)?;
        if let Some(reason) = meta.and_then(|meta| meta_error(meta, false, "")) {
            return Err(Error::new(format!("meta tags failed validation: {reason}")));
        }
        Ok(())
    }

    /// Returns the peering to generate or use a token for. An existing one is reused with its ID.
    fn peering_for(&self, name: &str, dials: bool, meta: Option<BTreeMap<String, String>>) -> Result<Peering> {
        let state = self.store().snapshot();
        let existing = state.peering(&mut WatchSet::none(), name).1;
        let Some(existing) = existing else {
            if state.peerings(&mut WatchSet::none()).1.len() >= MAX_PEERINGS {
                return Err(Error::new(format!("cannot create more than {MAX_PEERINGS} peerings")));
            }
            let id = tribune_env::uuid().to_string();
            return Ok(Peering { id, name: name.to_owned(), meta: meta.unwrap_or_default(), ..Peering::default() });
        };
        if existing.dials() != dials {
            let reason = match dials {
                true => "there is an existing peering expecting to be dialed",
                false => "there is already an established peering",
            };
            return Err(Error::new(format!("cannot create peering with name: {name:?}; {reason}")));
        }
        if existing.state() == PeeringState::Deleting {
            return Err(Error::new(format!("cannot create peering with name: {name:?}; it is being deleted")));
        }
        let mut row = Peering::clone(&existing);
        row.meta = meta.unwrap_or(row.meta);
        Ok(row)
    }
}

impl Endpoint for PeeringGenerateToken {
    const SERVED_BY: ServedBy = ServedBy::LeaderAlways;

    fn serve(server: &Server, args: GenerateTokenRequest) -> BoxFuture<'_, Result<GenerateTokenResponse>> {
        Box::pin(async move {
            server.admit_peering(&args.token, &args.peer_name, &args.partition, args.meta.as_ref()).await?;
            let manual = args.server_external_addresses.filter(|addresses| !addresses.is_empty());
            if manual.as_ref().is_some_and(|addresses| addresses.len() > MAX_ADDRESSES) {
                return Err(Error::new(format!("more than {MAX_ADDRESSES} external addresses")));
            }
            manual.iter().flatten().try_for_each(|address| check_address(address))?;
            if !server.config().grpc_tls {
                return Err(Error::new("TLS for gRPC must be enabled when generating peering tokens"));
            }
            let state = server.store().snapshot();
            let server_name = server.peering_server_name(&state)?;
            let addresses = server_addresses(&state, &mut WatchSet::none());
            if addresses.is_empty() {
                return Err(Error::new("a grpc bind port must be specified in the configuration for all servers"));
            }
            let mut peering = server.peering_for(&args.peer_name, false, args.meta)?;
            if !peering.is_active() || peering.state() == PeeringState::Undefined {
                peering.set_state(PeeringState::Pending);
            }
            let secrets = SecretsChange {
                op: SecretsOp::Generate,
                peer_id: peering.id.clone(),
                establishment: tribune_env::uuid().to_string(),
                ..SecretsChange::default()
            };
            let token = PeeringToken {
                ca: Some(local_root_pems(&state, &mut WatchSet::none())),
                manual_server_addresses: manual,
                server_addresses: Some(addresses),
                server_name,
                peer_id: peering.id.clone(),
                establishment_secret: secrets.establishment.clone(),
                remote: Remote { datacenter: server.config().datacenter.clone(), ..Remote::default() },
            };
            let write = PeeringWrite { peering, secrets: Some(secrets) };
            server.apply(Command::Peering(Box::new(write)), "").await?;
            Ok(GenerateTokenResponse { peering_token: token.encode() })
        })
    }
}

/// Converts a failed secret exchange into the error shown to the operator.
fn exchange_error(error: PeerError) -> Error {
    match error.reason {
        PeerReason::Denied => {
            Error::with_kind(ErrorKind::PermissionDenied, format!("{REJECTED_TOKEN_PREFIX}{}", error.message))
        }
        _ => Error::with_status(503, format!("the other cluster has not accepted the token: {}", error.message)),
    }
}

impl Endpoint for PeeringEstablish {
    const SERVED_BY: ServedBy = ServedBy::LeaderAlways;

    /// Stores the peering only after the peer has accepted the token, so a failure leaves no state.
    fn serve(server: &Server, args: EstablishRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            server.admit_peering(&args.token, &args.peer_name, &args.partition, args.meta.as_ref()).await?;
            let token = PeeringToken::decode(&args.peering_token)?;
            if server.peering_server_name(&server.store().snapshot())? == token.server_name {
                return Err(Error::new(format!(
                    "cannot create a peering within the same cluster {:?}. Refer to the `exported-services` documentation if \
                     you want to export between partitions without peering",
                    token.server_name
                )));
            }
            let mut peering = server.peering_for(&args.peer_name, true, args.meta)?;
            peering.peer_id = token.peer_id;
            peering.peer_ca_pems = token.ca.unwrap_or_default();
            peering.peer_server_name = token.server_name;
            peering.manual_server_addresses = token.manual_server_addresses.unwrap_or_default();
            peering.peer_server_addresses = match token.server_addresses.filter(|addresses| !addresses.is_empty()) {
                Some(addresses) => addresses,
                None => peering.manual_server_addresses.clone(),
            };
            peering.remote = Some(token.remote);
            peering.set_state(PeeringState::Establishing);
            let stream =
                super::leader::exchange(&peering, &token.establishment_secret).await.map_err(exchange_error)?;
            let peer_id = peering.id.clone();
            let secrets = SecretsChange { op: SecretsOp::Establish, peer_id, stream, ..SecretsChange::default() };
            let write = PeeringWrite { peering, secrets: Some(secrets) };
            server.apply(Command::Peering(Box::new(write)), "").await.map(drop)
        })
    }
}

impl Endpoint for PeeringDelete {
    const SERVED_BY: ServedBy = ServedBy::LeaderAlways;

    /// Marks the peering for deletion. The leader notifies the peer and then deletes it.
    fn serve(server: &Server, args: DeletePeeringRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            server.require_peering()?;
            server.resolve(&args.token).await?.check(Resource::Peering, Access::Write, "")?;
            let existing = server.store().snapshot().peering(&mut WatchSet::none(), &args.name).1;
            let Some(existing) = existing.filter(|row| row.state() != PeeringState::Deleting) else { return Ok(()) };
            let mut peering =
                Peering { deleted_at: Some(Instant::from(Timestamp::now())), ..Peering::clone(&existing) };
            peering.set_state(PeeringState::Deleting);
            server.apply(Command::Peering(Box::new(PeeringWrite { peering, secrets: None })), "").await.map(drop)
        })
    }
}

impl ReadEndpoint for PeeringList {
    fn read(cx: &mut ReadContext<'_>, args: &PeeringQuery) -> Result<IndexedPeerings> {
        cx.server.require_peering()?;
        cx.authorizer.check(Resource::Peering, Access::Read, "")?;
        let (index, rows) = match args.name.as_str() {
            "" => cx.state.peerings(cx.watch),
            name => {
                let (index, row) = cx.state.peering(cx.watch, name);
                (index, row.into_iter().collect())
            }
        };
        // Hide peerings that are being deleted.
        let rows = rows.iter().filter(|row| row.state() != PeeringState::Deleting);
        let links = &cx.server.inner.peers;
        let describe = |row: &Arc<Peering>| links.describe(row, cx.state.imported_services(&row.name));
        let peerings: Vec<PeeringInfo> = rows.map(describe).collect();
        if peerings.is_empty() && !args.name.is_empty() {
            cx.found = Found::Absent;
        }
        Ok(IndexedPeerings { peerings, meta: meta_at(index) })
    }

    fn is_not_found(args: &PeeringQuery, reply: &IndexedPeerings) -> bool {
        !args.name.is_empty() && reply.peerings.is_empty()
    }

    /// Stream status is not in the state store, so watches do not cover it.
    fn shareable(_args: &PeeringQuery) -> bool {
        false
    }
}
