//! Derives a sequence of operator actions and faults from a seed, and runs it.
//!
//! Faults may take down any number of servers at any time, because they are temporary. The operator
//! destroys a disk only when all servers vote, as the runbooks require, so a majority survives.

use crate::cluster::{Cluster, LinkFault};
use crate::machine::{Bootstrap, Command};
use crate::platform;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use std::collections::BTreeMap;
use std::time::Duration;
use tribune_env::rng;

/// Events that a few hundred seeds must produce between them.
pub const EXPECTED_EVENTS: &[&str] = &[
    "acknowledged operation",
    "acknowledged restore",
    "acquired lock",
    "replica comparison",
    "action: add",
    "action: add three",
    "action: rebuild",
    "action: rebuild the bootstrap server",
    "action: replace all",
    "action: transfer leadership",
    "removal: force-leave",
    "removal: leave",
    "removal: terminate",
    "fault: clock jump",
    "fault: crash",
    "fault: crash of all servers",
    "fault: network",
    "outage of a minority",
];

/// The result of a seed that violated no invariant.
pub struct Report {
    /// Hash of all network traffic and its timing.
    pub trace: u64,
    /// How often each kind of event occurred.
    pub counts: BTreeMap<&'static str, u64>,
}

/// Runs the scenario of `seed`.
///
/// # Panics
/// Panics if an invariant is violated.
pub fn run(seed: u64) -> Report {
    let mut scenario = Scenario::bootstrap(Cluster::new(seed));
    for _ in 0..rng().random_range(1..=3) {
        scenario.act();
        scenario.heal();
    }
    scenario.finish()
}

fn millis(range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(rng().random_range(range))
}

fn choose<T: Copy>(choices: &[T]) -> T {
    *choices.choose(&mut rng()).expect("at least one choice")
}

struct Scenario {
    cluster: Cluster,
    /// The setting of every server that is added to the cluster later.
    bootstrap: Bootstrap,
}

impl Scenario {
    /// Starts the first servers in random order, and waits until they have formed a cluster.
    fn bootstrap(cluster: Cluster) -> Scenario {
        let size = choose(&[1, 3, 3, 3, 3, 3, 5]);
        let expects = size > 1 && rng().random();
        let bootstrap = if expects { Bootstrap::Expect(size) } else { Bootstrap::Never };
        let mut settings = vec![bootstrap; size as usize];
        if !expects {
            settings[0] = choose(&[Bootstrap::Alone, Bootstrap::Alone, Bootstrap::AloneWithoutJoin]);
        }
        settings.shuffle(&mut rng());
        let mut scenario = Scenario { cluster, bootstrap };
        scenario.log("bootstrap", &settings);
        for setting in settings {
            scenario.cluster.add(setting);
            scenario.cluster.run_for(millis(0..1000));
        }
        if rng().random_bool(0.3) {
            scenario.inject_faults();
        }
        scenario.heal();
        scenario.cluster.run_for(millis(0..3000));
        scenario
    }

    fn log(&self, event: &'static str, details: impl std::fmt::Debug) {
        tracing::info!(target: "simulation", at = ?self.cluster.elapsed(), ?details, "{event}");
        self.cluster.shared.history.borrow_mut().count(event);
    }

    fn heal(&mut self) {
        self.log("heal", self.cluster.members());
        self.cluster.heal();
    }

    fn any_member(&self) -> usize {
        choose(&self.cluster.members())
    }

    /// Picks a member, and the leader more often than the others.
    fn victim(&self) -> usize {
        self.cluster.leader().filter(|_| rng().random_bool(0.4)).unwrap_or_else(|| self.any_member())
    }

    /// Performs one operator action on a healed cluster, usually with faults during its course.
    fn act(&mut self) {
        let size = self.cluster.members().len();
        match rng().random_range(0..24) {
            0..4 if size > 1 => return self.rebuild(),
            4..8 if size > 1 => self.replace(),
            8 if size == 3 => return self.replace_all(),
            9..11 if size == 5 => self.shrink(),
            0..11 if size < 5 => self.grow(),
            11..14 => self.restore(),
            14..16 => {
                self.log("action: transfer leadership", ());
                self.cluster.send(self.any_member(), Command::TransferLeader);
            }
            16..19 if size > 1 => return self.lose_minority(),
            // With `bootstrap_expect = 5`, two of the three would be the servers that were missing.
            19 if size == 3 && self.bootstrap != Bootstrap::Expect(5) => return self.add_three_then_terminate_three(),
            20 if size == 3 => return self.rebuild_two_in_a_row(),
            _ => self.inject_faults(),
        }
        self.inject_faults();
    }

    /// Picks one server, or up to two of five.
    fn minority(&self) -> Vec<usize> {
        let mut minority = vec![self.victim(), self.any_member()];
        minority.truncate(rng().random_range(1..=(self.cluster.members().len() - 1) / 2));
        minority.dedup();
        minority
    }

    /// Takes a minority away, and requires that the others accept writes before it is back.
    fn lose_minority(&mut self) {
        let mut lost = self.minority();
        let mut majority = self.cluster.members();
        match rng().random_range(0..4) {
            0 => self.crash(lost.clone()),
            1 if majority.len() == 5 => {
                // The leader keeps one follower, which the only possible quorum needs.
                let leader = self.cluster.leader().unwrap_or(lost[0]);
                majority.retain(|member| *member != leader);
                majority.shuffle(&mut rng());
                self.crash(vec![majority[0]]);
                majority[2..].iter().for_each(|member| self.cluster.cut_link(leader, *member));
                lost = vec![leader, majority[0]];
            }
            _ => {
                let fault =
                    choose(&[LinkFault::Drop, LinkFault::DropOutbound, LinkFault::DropInbound, LinkFault::Stall]);
                self.log("fault: network", (fault, &lost));
                self.cluster.disturb_links(&lost, fault);
            }
        }
        self.log("outage of a minority", &lost);
        majority.retain(|member| !lost.contains(member));
        self.cluster.run_for(millis(500..5000));
        self.cluster.shared.probe_succeeded.set(false);
        self.cluster.expect("the majority to accept a write", |cluster| {
            cluster.send(choose(&majority), Command::Probe);
            cluster.run_for(Duration::from_secs(1));
            cluster.shared.probe_succeeded.get()
        });
    }

    /// Kills a minority, wipes their disks and starts them again with the same command.
    fn rebuild(&mut self) {
        let mut bootstraps = false;
        for victim in self.minority() {
            let keep_node_id = rng().random();
            let alone =
                matches!(self.cluster.machine(victim).bootstrap, Bootstrap::Alone | Bootstrap::AloneWithoutJoin);
            let event = if alone { "action: rebuild the bootstrap server" } else { "action: rebuild" };
            self.log(event, (victim, keep_node_id));
            self.cluster.crash(victim, rng().random());
            self.cluster.wipe(victim, keep_node_id);
            bootstraps |= alone;
        }
        self.cluster.run_for(choose(&[Duration::ZERO, millis(0..2000), millis(0..12_000)]));
        self.cluster.restart_crashed();
        // An empty bootstrap server that reaches no other server must assume a first start. The
        // cluster it then creates is harmless to the old one, but its clients would see no data.
        if !bootstraps {
            self.inject_faults();
        }
    }

    /// Rebuilds a second server before the first one votes again.
    fn rebuild_two_in_a_row(&mut self) {
        let mut members = self.cluster.members();
        members.shuffle(&mut rng());
        self.log("action: rebuild two in a row", &members[..2]);
        for &victim in &members[..2] {
            self.cluster.crash(victim, rng().random());
            self.cluster.wipe(victim, true);
            self.cluster.restart_crashed();
            self.cluster.expect("the rebuilt server to be admitted", |cluster| {
                cluster.machine(victim).status.borrow().as_ref().is_some_and(|status| status.applied > 0)
            });
            self.cluster.run_for(millis(500..4000));
        }
    }

    /// Starts three new servers simultaneously. They must not form a cluster of their own.
    fn add_three_then_terminate_three(&mut self) {
        let old = self.cluster.members();
        if self.bootstrap == Bootstrap::Never {
            // Until its size has settled, a young cluster takes further servers for growth.
            self.cluster.run_for(Duration::from_secs(17));
        }
        self.log("action: add three", &old);
        for _ in 0..3 {
            self.cluster.add(self.bootstrap);
        }
        for victim in old {
            self.heal();
            self.terminate(victim);
        }
    }

    /// Replaces one server by a new machine, in either order.
    fn replace(&mut self) {
        let victim = self.victim();
        if rng().random() {
            self.log("action: add", self.cluster.members());
            self.cluster.add(self.bootstrap);
            self.inject_faults();
            self.heal();
            self.remove(victim);
        } else {
            self.remove(victim);
            self.cluster.run_for(millis(0..10_000));
            self.log("action: add", self.cluster.members());
            self.cluster.add(self.bootstrap);
        }
    }

    /// Replaces all servers the way an autoscaling group does: it waits until the new server votes,
    /// but not until the terminated one is removed.
    fn replace_all(&mut self) {
        self.log("action: replace all", self.cluster.members());
        for old in self.cluster.members() {
            self.cluster.add(self.bootstrap);
            self.cluster.expect("the new server to vote", |cluster| cluster.members_vote(false));
            self.terminate(old);
            self.cluster.run_until(Duration::from_secs(30), |cluster| cluster.members_vote(true));
        }
    }

    fn grow(&mut self) {
        self.log("action: add", self.cluster.members());
        for _ in 0..2 {
            self.cluster.add(self.bootstrap);
            self.cluster.run_for(millis(0..3000));
        }
    }

    fn shrink(&mut self) {
        self.leave(self.victim());
        self.heal();
        self.leave(self.victim());
    }

    fn remove(&mut self, victim: usize) {
        let id = self.cluster.machine(victim).node_id.borrow().clone();
        let (event, command) = match rng().random_range(0..5) {
            0 => return self.leave(victim),
            1 => ("removal: force-leave", Command::ForceLeave { machine: victim, prune: rng().random() }),
            2 => ("removal: remove-peer", Command::RemovePeer { id }),
            _ => return self.terminate(victim),
        };
        self.terminate(victim);
        self.cluster.run_for(millis(0..10_000));
        self.log(event, victim);
        self.cluster.send(self.any_member(), command);
    }

    fn terminate(&mut self, victim: usize) {
        self.log("removal: terminate", victim);
        self.cluster.crash(victim, rng().random());
        self.cluster.retire(victim);
    }

    fn leave(&mut self, victim: usize) {
        self.log("removal: leave", victim);
        self.cluster.send(victim, Command::Leave);
        self.cluster.expect("the server to leave", |cluster| !cluster.is_running(victim));
        self.cluster.retire(victim);
    }

    fn restore(&mut self) {
        self.log("action: save", ());
        self.cluster.send(self.any_member(), Command::SaveSnapshot);
        self.cluster.run_for(millis(500..4000));
        if rng().random() {
            // This server misses the archive and has to fetch it later.
            self.crash(vec![self.any_member()]);
        }
        self.log("action: restore", ());
        self.cluster.send(self.any_member(), Command::RestoreSnapshot);
    }

    /// Injects up to three faults, which may overlap.
    fn inject_faults(&mut self) {
        for _ in 0..rng().random_range(0..=3) {
            self.cluster.run_for(choose(&[millis(0..300), millis(0..3000)]));
            self.inject_fault();
            self.cluster.run_for(choose(&[millis(0..1000), millis(0..3000), millis(0..10_000)]));
            if rng().random_bool(0.7) {
                self.log("end of faults", ());
                self.cluster.repair_network();
                self.cluster.restart_crashed();
            }
        }
    }

    fn inject_fault(&mut self) {
        let mut side = vec![self.victim(), self.any_member()];
        side.truncate(choose(&[1, 1, 2]));
        side.dedup();
        match rng().random_range(0..13) {
            12 => {
                self.log("action: transfer leadership", ());
                self.cluster.send(side[0], Command::TransferLeader);
            }
            0..4 => self.crash(side),
            4 => {
                self.log("fault: crash of all servers", ());
                self.crash(self.cluster.members());
            }
            5 => {
                let seconds = choose(&[-86_400, -3600, -20, 20, 3600, 86_400]);
                self.log("fault: clock jump", (side[0], seconds));
                self.cluster.platform.set_clock_offset(side[0], seconds);
            }
            6 if side.len() == 2 => {
                self.log("fault: network", ("cut link", &side));
                self.cluster.cut_link(side[0], side[1]);
            }
            _ => {
                let delay = LinkFault::Delay(millis(200..3000));
                let fault = choose(&[
                    LinkFault::Drop,
                    LinkFault::DropOutbound,
                    LinkFault::DropInbound,
                    LinkFault::Stall,
                    delay,
                ]);
                self.log("fault: network", (fault, &side));
                self.cluster.disturb_links(&side, fault);
            }
        }
    }

    fn crash(&mut self, machines: Vec<usize>) {
        let power_loss = rng().random();
        self.log("fault: crash", (&machines, power_loss));
        machines.into_iter().for_each(|machine| self.cluster.crash(machine, power_loss));
    }

    /// Stops the clients, reads all registers once more and checks the history.
    fn finish(mut self) -> Report {
        let shared = self.cluster.shared.clone();
        shared.clients_stopped.set(true);
        self.cluster.run_for(Duration::from_secs(1));
        self.cluster.expect("a consistent read of all keys", |cluster| {
            let done = shared.final_values.borrow().is_some();
            if let Some(leader) = cluster.leader().filter(|_| !done) {
                cluster.send(leader, Command::ReadAll);
            }
            done
        });
        let mut history = shared.history.borrow_mut();
        history.check(shared.final_values.borrow().as_ref().expect("the read has finished"));
        history.counts.insert("simulated seconds", self.cluster.elapsed().as_secs());
        Report { trace: platform::trace_hash(), counts: history.counts.clone() }
    }
}
