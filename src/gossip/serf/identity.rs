//! Node ID conflict detection (`spec/gossip.md` 6.4). Each ID belongs to one live member. A machine
//! cloned with its data directory has a duplicate ID; the new node is rejected and existing members
//! stay.

use super::{Layer, Member, MemberStatus, Serf, members};
use crate::AdmissionError;
use crate::swim::Node;
use std::collections::HashMap;

/// Tag that holds the node ID (`spec/gossip.md` 6.2).
const ID_TAG: &str = "id";
/// Tag that holds the datacenter. Node IDs are unique per datacenter.
const DATACENTER_TAG: &str = "dc";

/// Returns the member's datacenter and node ID, if it has an ID.
fn identity(member: &Member) -> Option<(&str, &str)> {
    Some((member.tag(DATACENTER_TAG), member.tag(ID_TAG))).filter(|(_, id)| !id.is_empty())
}

/// Returns whether two nodes announce the same node ID.
pub(super) fn has_same_id(one: &Node, other: &Node) -> bool {
    let (one, other) = (members::candidate(one), members::candidate(other));
    identity(&one).is_some() && identity(&one) == identity(&other)
}

/// Returns whether two members with the same ID are the same agent. A renamed agent keeps its
/// address.
fn is_renamed(one: &Member, other: &Member) -> bool {
    one.name.eq_ignore_ascii_case(&other.name) || one.socket() == other.socket()
}

impl Serf {
    /// Rejects a member that announces the local node's ID.
    pub(super) fn reject_local_id(&self, member: &Member) -> Result<(), AdmissionError> {
        let Some(local) = self.member(&self.settings.name) else { return Ok(()) };
        let is_duplicate =
            identity(local).is_some() && identity(local) == identity(member) && !is_renamed(local, member);
        if is_duplicate {
            return Err(AdmissionError::LocalId { member: member.name.clone(), id: member.tag(ID_TAG).to_owned() });
        }
        Ok(())
    }

    /// Rejects a joining push/pull from a single new node whose ID belongs to a live member. In a
    /// larger member list a duplicate ID is only logged, so that the other members can still be
    /// merged.
    pub(super) fn reject_duplicate_ids(&self, candidates: &[Member]) -> Result<(), AdmissionError> {
        let is_gone = |member: &&Member| matches!(member.status, MemberStatus::Left | MemberStatus::Failed);
        let living: Vec<&Member> = candidates.iter().filter(|member| !is_gone(member)).collect();
        living.iter().try_for_each(|member| self.reject_local_id(member))?;
        let known = self.members().map(|member| &**member).filter(|member| !is_gone(member));
        let mut owners: HashMap<_, &Member> =
            known.filter_map(|member| identity(member).map(|identity| (identity, member))).collect();
        for &member in &living {
            let Some(identity) = identity(member) else { continue };
            let owner = *owners.entry(identity).or_insert(member);
            if is_renamed(owner, member) {
                continue;
            }
            let conflict = AdmissionError::DuplicateId {
                member: member.name.clone(),
                id: member.tag(ID_TAG).to_owned(),
                owner: owner.name.clone(),
            };
            if living.len() == 1 {
                return Err(conflict);
            }
            self.settings.log.warn(Layer::Serf, format_args!("{conflict}"));
        }
        Ok(())
    }
}
