//! The accepting side of a peering: secret exchange and stream setup on the gRPC port.

use super::stream::{self, End, Side};
use crate::Server;
use futures::StreamExt;
use futures::future::BoxFuture;
use subtle::ConstantTimeEq;
use tokio::sync::mpsc;
use tribune_peering::requests::{PeeringWrite, SecretsChange, SecretsOp};
use tribune_peering::{Peering, PeeringState, Remote};
use tribune_rpc::peerstream::messages::{Open, ReplicationMessage};
use tribune_rpc::peerstream::{Incoming, Outgoing, PeerError, PeerReason, Peers};
use tribune_state::{Command, WatchSet};
use tribune_telemetry::limits;
use tribune_types::service::CONSUL_SERVICE;
use tribune_types::{Error, ErrorKind};

/// Maximum length of an ID or secret from an unauthenticated peer.
const MAX_CREDENTIAL_BYTES: usize = 256;

/// Maximum length of a datacenter name.
const MAX_DATACENTER_BYTES: usize = 128;

/// Capacity of the outgoing message queue.
const QUEUE_CAPACITY: usize = 16;

fn to_peer_error(error: Error) -> PeerError {
    let reason = match error.kind {
        Some(ErrorKind::PermissionDenied) => PeerReason::Denied,
        Some(ErrorKind::NotFound) => PeerReason::Invalid,
        _ => PeerReason::Unavailable,
    };
    let text = error.message.strip_prefix("Permission denied: ").unwrap_or(&error.message);
    PeerError::new(reason, text)
}

/// Compares secrets in constant time. An empty stored secret never matches.
fn secret_matches(stored: &str, presented: &str) -> bool {
    !stored.is_empty() && stored.as_bytes().ct_eq(presented.as_bytes()).into()
}

impl Server {
    /// Admits a request from an unauthenticated peer. It must be within the rate and size limits,
    /// and this server must be the leader.
    fn admit_peer(&self, method: &str, credentials: [&str; 2]) -> Result<(), PeerError> {
        if !self.config().peering {
            return Err(PeerError::new(PeerReason::Invalid, "peering is disabled"));
        }
        self.limit(method, None).map_err(to_peer_error)?;
        if credentials.iter().any(|text| text.len() > MAX_CREDENTIAL_BYTES) {
            limits::PEER_INPUT.exceeded();
            return Err(PeerError::new(PeerReason::Invalid, "an id or a secret is too long"));
        }
        match self.is_ready() {
            true => Ok(()),
            false => {
                Err(PeerError::new(PeerReason::NotLeader(self.leader_for_peers()), "node is not a leader anymore"))
            }
        }
    }

    /// Returns the address at which peers can reach the leader.
    fn leader_for_peers(&self) -> Option<String> {
        let leader = self.raft().leader()?;
        let state = self.store().snapshot();
        let node = state.node_with_id(&leader.id)?;
        let none = &mut WatchSet::none();
        let rows = state.service_nodes(none, CONSUL_SERVICE, &[], &Default::default()).1;
        let row = rows.iter().find(|row| row.node == node.node)?;
        super::address_for_peers(row)
    }

    /// Checks an establishment secret before anything is proposed. The state machine checks it
    /// again, so it is used only once.
    fn check_establishment(&self, peer_id: &str, secret: &str) -> Result<(), Error> {
        let state = self.store().snapshot();
        if !state.peering_with_id(peer_id).is_some_and(|peering| peering.is_active()) {
            return Err(Error::not_found(format!("unknown peering {peer_id:?} for secret")));
        }
        let stored = state.peering_secrets(peer_id).and_then(|secrets| secrets.establishment.clone());
        match stored.is_some_and(|stored| secret_matches(&stored.secret_id, secret)) {
            true => Ok(()),
            false => Err(Error::denied("invalid peering establishment secret")),
        }
    }

    /// Authenticates a stream and returns its peering. A pending secret is promoted to active on
    /// first use.
    async fn check_open(&self, open: &Open) -> Result<Peering, PeerError> {
        let state = self.store().snapshot();
        let id = &open.peer_id;
        let Some(peering) = state.peering_with_id(id) else {
            return Err(PeerError::new(PeerReason::Invalid, format!("initial subscription for unknown PeerID: {id}")));
        };
        if peering.dials() {
            let text = "expected PeerID to be empty; the wrong end of peering is being dialed";
            return Err(PeerError::new(PeerReason::Invalid, text));
        }
        if !peering.is_active() {
            return Err(PeerError::new(PeerReason::Gone, format!("peering is marked as deleted: {id}")));
        }
        let secrets = state.peering_secrets(id).and_then(|secrets| secrets.stream.clone()).unwrap_or_default();
        let (active, pending) = (
            secret_matches(&secrets.active, &open.stream_secret),
            secret_matches(&secrets.pending, &open.stream_secret),
        );
        let change = match (active, pending) {
            (true, _) => None,
            (_, true) => Some(SecretsChange {
                op: SecretsOp::Promote,
                peer_id: id.clone(),
                stream: open.stream_secret.clone(),
                ..SecretsChange::default()
            }),
            _ => return Err(PeerError::new(PeerReason::Denied, "invalid peering stream secret")),
        };
        let mut row = Peering::clone(&peering);
        let datacenter = open.remote.as_ref().map(|remote| remote.datacenter.clone()).unwrap_or_default();
        let datacenter = if datacenter.len() > MAX_DATACENTER_BYTES { String::new() } else { datacenter };
        row.remote = Some(Remote { datacenter, ..Remote::default() });
        row.set_state(PeeringState::Establishing);
        if change.is_some() || row != *peering {
            let write = PeeringWrite { peering: row.clone(), secrets: change };
            self.apply(Command::Peering(Box::new(write)), "").await.map_err(to_peer_error)?;
        }
        Ok(row)
    }
}

impl Peers for Server {
    fn exchange(&self, peer_id: String, establishment: String) -> BoxFuture<'_, Result<String, PeerError>> {
        Box::pin(async move {
            self.admit_peer("PeerStream.ExchangeSecret", [&peer_id, &establishment])?;
            self.check_establishment(&peer_id, &establishment).map_err(to_peer_error)?;
            let stream = tribune_env::uuid().to_string();
            let change = SecretsChange { op: SecretsOp::Exchange, peer_id, establishment, stream: stream.clone() };
            self.apply(Command::PeeringSecrets(change), "").await.map_err(to_peer_error)?;
            Ok(stream)
        })
    }

    fn accept(&self, open: Open, incoming: Incoming) -> BoxFuture<'_, Result<Outgoing, PeerError>> {
        Box::pin(async move {
            self.admit_peer("PeerStream.StreamResources", [&open.peer_id, &open.stream_secret])?;
            let peering = self.check_open(&open).await?;
            let (outgoing, messages) = mpsc::channel::<ReplicationMessage>(QUEUE_CAPACITY);
            let server = self.clone();
            tokio::spawn(async move {
                let name = peering.name.clone();
                match stream::run(&server, peering, Side::Accepts, incoming, outgoing).await {
                    End::Lost(reason) => {
                        tracing::warn!(target: "agent.server.peering", peer = %name, error = %reason, "connection lost")
                    }
                    end => tracing::info!(target: "agent.server.peering", peer = %name, ?end, "connection ended"),
                }
            });
            let next = |mut messages: mpsc::Receiver<_>| async move { Some((messages.recv().await?, messages)) };
            Ok(futures::stream::unfold(messages, next).boxed())
        })
    }
}
