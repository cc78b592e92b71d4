//! Handles a member's name being claimed from another address, because a machine or container was
//! replaced or two nodes share a name.

use super::{Delegate, Node, Output, State, Swim, Time};
use std::net::SocketAddr;
use std::sync::Arc;
use tracing::Level;

/// A node that claims a member's name, and when the member's old address was last checked.
#[derive(Debug)]
pub(super) struct Claim {
    node: Node,
    checked_at: Time,
}

impl Swim {
    /// Requests a check of whether anything still listens at the known address of a claimed name.
    /// Claims repeat, so this happens at most once per probe interval.
    pub(super) fn request_address_check(&mut self, now: Time, known: &Node, claimed: &Node) {
        let interval = self.config.timing.probe_interval;
        let claim = Claim { node: claimed.clone(), checked_at: now };
        if let Some(before) = self.claims.get_mut(&known.name)
            && now < before.checked_at + interval
        {
            before.node = claim.node;
            return;
        }
        self.claims.insert(known.name.clone(), claim);
        self.outputs.push(Output::CheckAddress { name: known.name.clone(), at: known.address });
    }

    /// Reports that nothing listens at a member's address, and gives its name to the pending
    /// claimant.
    pub fn address_vacant(&mut self, now: Time, name: &Arc<str>, at: SocketAddr, d: &mut dyn Delegate) {
        let Some(claim) = self.claims.remove(name) else { return };
        let Some(known) = self.members.get(name).filter(|known| known.address == at) else { return };
        let gone = known.state.is_gone();
        self.log(Level::INFO, format!("{name} moved to {}: nothing is listening at {at} anymore", claim.node.address));
        if !gone {
            let node = self.members.change(name, |node| {
                node.state = State::Dead;
                node.since = now;
            });
            d.left(now, node.expect("known above"));
        }
        self.accept_alive(now, Node { name: name.clone(), since: now, ..claim.node }, d);
    }
}
