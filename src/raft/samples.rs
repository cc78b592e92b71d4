//! One message of every kind, for the tests of the codec and the seeds of its fuzz targets.

use super::codec::{Request, Response};
use super::engine::{Entry, Membership, Payload, Proposal, ProposalKind, ServerNode, Vote, log_id};
use super::identity::Fence;
use super::restores::ArchiveId;
use bytes::Bytes;
use openraft::impls::leader_id_std::LeaderId;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const ARCHIVE: ArchiveId = ArchiveId { hash: [7; 32], size: 1 << 30 };

pub fn vote(term: u64, granted: bool) -> Vote {
    Vote { leader_id: LeaderId { term, voted_for: Uuid::from_u128(7) }, committed: granted }
}

pub fn entries() -> Vec<Entry> {
    let ids = [Uuid::from_u128(1), Uuid::from_u128(2)];
    let nodes: BTreeMap<_, _> =
        ids.iter().map(|id| (*id, ServerNode { address: format!("10.0.0.{id}:8300") })).collect();
    let joint = Membership::new(vec![BTreeSet::from(ids), BTreeSet::from([ids[1]])], nodes).unwrap();
    vec![
        Entry { log_id: log_id(3, 9), payload: Payload::Blank },
        Entry {
            log_id: log_id(3, 10),
            payload: Payload::Normal(Proposal::encoded(ProposalKind::Command, Bytes::from_static(b"\x02abc"))),
        },
        Entry {
            log_id: log_id(3, 11),
            payload: Payload::Normal(Proposal::encoded(ProposalKind::Restore, Bytes::from_static(b"\x1f\x8b"))),
        },
        Entry { log_id: log_id(4, 12), payload: Payload::Membership(joint) },
        Entry {
            log_id: log_id(4, 13),
            payload: Payload::Normal(Proposal::encoded(ProposalKind::Archive, ARCHIVE.encode())),
        },
    ]
}

pub fn requests() -> [Request; 6] {
    let append = Request::Append(openraft::raft::AppendEntriesRequest {
        vote: vote(3, true),
        prev_log_id: Some(log_id(2, 8)),
        leader_commit: None,
        entries: entries(),
    });
    let transfer = Request::Transfer(openraft::raft::TransferLeaderRequest::new(
        vote(3, true),
        Uuid::from_u128(2),
        Some(log_id(3, 9)),
    ));
    let hold = Request::Hold { term: 4, leader: Uuid::from_u128(2), archive: ARCHIVE };
    let fence = Fence { term: 4, last: Some(log_id(4, 13)) };
    let admit = Request::Admit { nonce: Uuid::from_u128(5), cluster: Some(Uuid::from_u128(6)), fence };
    [append, transfer, hold, Request::Probe, Request::Reserve, admit]
}

pub fn responses() -> [Response; 13] {
    [
        Response::Failed("no".into()),
        Response::Appended,
        Response::AppendedUpTo(Some(log_id(1, 2))),
        Response::Conflict,
        Response::HigherVote(vote(9, false)),
        Response::Vote(openraft::raft::VoteResponse::new(vote(4, false), Some(log_id(3, 3)), true)),
        Response::Transferring,
        Response::Snapshot(vote(4, true)),
        Response::Holds,
        Response::Empty { nonce: Uuid::from_u128(5) },
        Response::Foreign { cluster: Uuid::from_u128(6) },
        Response::Member { cluster: None, term: 4, last: Some(log_id(4, 13)) },
        Response::Admitted,
    ]
}

/// Returns the encoded requests (tagged 0) and responses (tagged 1).
pub fn samples() -> Vec<(u8, Bytes)> {
    let requests = requests().into_iter().map(|request| (0, request.encode()));
    requests.chain(responses().into_iter().map(|response| (1, response.encode()))).collect()
}
