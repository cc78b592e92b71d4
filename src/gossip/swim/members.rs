//! The SWIM member list: lookup by name, probe order and random sampling.

use super::{Node, State, Time};
use indexmap::IndexMap;
use rand::RngExt;
use rand::rngs::StdRng;
use std::sync::Arc;

/// The members in probe order. The order changes only when a member is added or a round ends.
#[derive(Default)]
pub(super) struct Members {
    nodes: IndexMap<Arc<str>, Node>,
    live: usize,
    /// Position of the next probe.
    probe_index: usize,
}

impl Members {
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the number of alive or suspect members.
    pub fn live(&self) -> usize {
        self.live
    }

    pub fn get(&self, name: &str) -> Option<&Node> {
        self.nodes.get(name)
    }

    pub fn iter(&self) -> indexmap::map::Values<'_, Arc<str>, Node> {
        self.nodes.values()
    }

    /// Adds a member at a random position in the probe order.
    pub fn insert(&mut self, node: Node, rng: &mut StdRng) {
        self.live += usize::from(!node.state.is_gone());
        let (position, old) = self.nodes.insert_full(node.name.clone(), node);
        debug_assert!(old.is_none(), "only unknown members are inserted");
        self.nodes.swap_indices(position, rng.random_range(0..=position));
    }

    /// Modifies a member and updates the live count.
    pub fn change(&mut self, name: &str, change: impl FnOnce(&mut Node)) -> Option<&Node> {
        let node = self.nodes.get_mut(name)?;
        let was_gone = node.state.is_gone();
        change(node);
        match (was_gone, node.state.is_gone()) {
            (true, false) => self.live += 1,
            (false, true) => self.live -= 1,
            _ => {}
        }
        Some(node)
    }

    /// Returns the next alive or suspect member other than `local_name` to probe. At the end of a
    /// round, removes members that have been dead or left for longer than `retention` and
    /// reshuffles the order.
    pub fn next_probe(&mut self, local_name: &str, now: Time, retention: Time, rng: &mut StdRng) -> Option<&Node> {
        // The rest of this round and the whole next one.
        let mut checked = 0;
        while checked < 2 * self.nodes.len() {
            let Some((name, node)) = self.nodes.get_index(self.probe_index) else {
                self.end_round(local_name, now, retention, rng);
                continue;
            };
            self.probe_index += 1;
            checked += 1;
            if !node.state.is_gone() && **name != *local_name {
                return self.nodes.get_index(self.probe_index - 1).map(|(_, node)| node);
            }
        }
        None
    }

    fn end_round(&mut self, local_name: &str, now: Time, retention: Time, rng: &mut StdRng) {
        self.probe_index = 0;
        self.nodes.retain(|name, node| {
            !node.state.is_gone() || **name == *local_name || now.saturating_sub(node.since) <= retention
        });
        for position in (1..self.nodes.len()).rev() {
            self.nodes.swap_indices(position, rng.random_range(0..=position));
        }
    }

    /// Samples up to `count` distinct members that satisfy `predicate`.
    pub fn sample(&self, count: usize, rng: &mut StdRng, predicate: impl Fn(&Node) -> bool) -> Vec<&Node> {
        let n = self.nodes.len();
        let mut sampled: Vec<&Node> = Vec::with_capacity(count.min(n));
        if n <= 3 * count {
            // Sample a small pool exhaustively, so that no matching member is missed.
            let mut positions: Vec<usize> = (0..n).collect();
            while sampled.len() < count && !positions.is_empty() {
                let (_, node) =
                    self.nodes.get_index(positions.swap_remove(rng.random_range(0..positions.len()))).expect("below n");
                if predicate(node) {
                    sampled.push(node);
                }
            }
            return sampled;
        }
        for _ in 0..3 * n {
            if sampled.len() == count {
                break;
            }
            let (_, node) = self.nodes.get_index(rng.random_range(0..n)).expect("below n");
            if predicate(node) && sampled.iter().all(|other| !Arc::ptr_eq(&other.name, &node.name)) {
                sampled.push(node);
            }
        }
        sampled
    }

    /// Returns whether any member other than `local_name` is alive.
    pub fn has_peers(&self, local_name: &str) -> bool {
        let is_local_live = self.get(local_name).is_some_and(|node| !node.state.is_gone());
        self.live > usize::from(is_local_live)
    }
}

/// Returns whether a member is a gossip target: it is alive, suspect, or only recently dead.
pub(super) fn is_gossip_target(node: &Node, now: Time, gossip_to_the_dead: Time) -> bool {
    match node.state {
        State::Alive | State::Suspect => true,
        State::Dead => now.saturating_sub(node.since) <= gossip_to_the_dead,
        State::Left => false,
    }
}
