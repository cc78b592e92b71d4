//! The simulated machines and their network, controlled from outside the simulation.

use crate::machine::{Bootstrap, Command, Machine, Shared, Status, address};
use crate::platform::{self, Platform};
use rand::RngExt;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tribune_env::{Installed, rng};
use tribune_raft::{MemoryDisk, SnapshotRules};

/// turmoil delivers messages once per tick, so this is also the minimum network delay.
const TICK: Duration = Duration::from_millis(20);
/// Ticks between two evaluations of a condition.
const TICKS_PER_POLL: usize = 5;
/// Upper bound of the network delay when no fault increases it.
const NORMAL_LATENCY: Duration = Duration::from_millis(30);
/// Time within which the cluster must heal after the last fault. It is below `dead_server_timeout`,
/// so a replaced server that autopilot merely times out counts as a failure. It is not much lower,
/// because gossip reconnects to a failed member only by chance, once every 30 s.
const HEAL_TIMEOUT: Duration = Duration::from_secs(240);

/// A cluster under test.
pub struct Cluster {
    sim: turmoil::Sim<'static>,
    machines: Vec<Rc<Machine>>,
    /// The machines that the operator wants to be servers.
    members: BTreeSet<usize>,
    /// Members that have crashed and will be restarted.
    crashed: BTreeSet<usize>,
    network_is_faulty: bool,
    disk_latency: Duration,
    snapshots: SnapshotRules,
    pub shared: Rc<Shared>,
    pub platform: Rc<Platform>,
    // Declared last: the servers still use the environment while `sim` is dropped.
    _installed: Installed,
}

impl Cluster {
    /// Creates a cluster without machines, and seeds [`rng`] on this thread.
    pub fn new(seed: u64) -> Cluster {
        let platform = Rc::new(Platform::new(seed));
        let installed = tribune_env::install(platform.clone());
        let sim = turmoil::Builder::new()
            .rng_seed(rng().random())
            .simulation_duration(Duration::MAX)
            .tick_duration(TICK)
            .max_message_latency(NORMAL_LATENCY)
            .tcp_capacity(1024)
            .udp_capacity(256)
            .enable_random_order()
            .build();
        // Small values make servers catch up from snapshots within a short simulation.
        let snapshots = SnapshotRules {
            interval: Duration::from_secs(rng().random_range(2..20)),
            threshold: rng().random_range(10..200),
            trailing_logs: rng().random_range(0..50),
        };
        Cluster {
            sim,
            machines: Vec::new(),
            members: BTreeSet::new(),
            crashed: BTreeSet::new(),
            network_is_faulty: false,
            disk_latency: Duration::from_millis([0, 4, 40][rng().random_range(0..3)]),
            snapshots,
            shared: Rc::default(),
            platform,
            _installed: installed,
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    pub fn members(&self) -> Vec<usize> {
        self.members.iter().copied().collect()
    }

    pub fn machine(&self, number: usize) -> &Machine {
        &self.machines[number]
    }

    fn status(&self, number: usize) -> Option<Status> {
        self.machines[number].status.borrow().clone()
    }

    /// Returns a member that held the leader's lease when it was last observed.
    pub fn leader(&self) -> Option<usize> {
        let leads = |number: &usize| self.machines[*number].status.borrow().as_ref().is_some_and(|s| s.has_lease);
        self.members.iter().copied().find(leads)
    }

    /// Starts a server on a new machine with an empty disk, and returns the machine's number.
    pub fn add(&mut self, bootstrap: Bootstrap) -> usize {
        let number = self.machines.len();
        let machine = Rc::new(Machine {
            number,
            bootstrap,
            snapshots: self.snapshots,
            node_id: RefCell::new(tribune_env::uuid().to_string()),
            disk: RefCell::new(MemoryDisk::simulated(self.disk_latency)),
            status: RefCell::default(),
            commands: RefCell::default(),
            shared: self.shared.clone(),
        });
        self.machines.push(machine.clone());
        self.members.insert(number);
        self.shared.join.replace(self.members());
        self.sim.host(address(number), move || machine.clone().run());
        number
    }

    /// Kills the server on a machine; writes that were not synced are lost. After a power loss,
    /// unlike `kill -9`, its peers are not notified that their connections have ended.
    pub fn crash(&mut self, number: usize, power_loss: bool) {
        // Repairing the links afterwards would end a network fault early.
        let silent = power_loss && !self.network_is_faulty;
        let others: Vec<usize> = (0..self.machines.len()).filter(|other| silent && *other != number).collect();
        others.iter().for_each(|other| self.sim.partition(address(number), address(*other)));
        platform::crash(|| self.sim.crash(address(number)));
        others.iter().for_each(|other| self.sim.repair(address(number), address(*other)));
        self.machines[number].status.take();
        self.machines[number].commands.take();
        self.crashed.insert(number);
    }

    /// Empties the disk of a crashed machine. The node ID is lost with it unless it is configured.
    pub fn wipe(&mut self, number: usize, keep_node_id: bool) {
        assert!(self.crashed.contains(&number), "s{number} is running");
        self.machines[number].disk.replace(MemoryDisk::simulated(self.disk_latency));
        if !keep_node_id {
            self.machines[number].node_id.replace(tribune_env::uuid().to_string());
        }
    }

    /// Gives up a machine: it is not restarted or joined again.
    pub fn retire(&mut self, number: usize) {
        self.members.remove(&number);
        self.shared.join.replace(self.members());
    }

    pub fn restart_crashed(&mut self) {
        for number in std::mem::take(&mut self.crashed) {
            if self.members.contains(&number) {
                self.sim.bounce(address(number));
            }
        }
    }

    /// Sends a command to the server on a machine. It is lost if the server is not running.
    pub fn send(&self, number: usize, command: Command) {
        if let Some(commands) = &*self.machines[number].commands.borrow() {
            let _ = commands.send(command);
        }
    }

    pub fn is_running(&mut self, number: usize) -> bool {
        self.sim.is_host_running(address(number))
    }

    /// Applies `fault` to the link from each machine in `side` to each of the other members.
    pub fn disturb_links(&mut self, side: &[usize], fault: LinkFault) {
        self.network_is_faulty = true;
        for source in side.iter().map(|number| address(*number)) {
            for target in self.members.iter().filter(|number| !side.contains(number)).map(|number| address(*number)) {
                match fault {
                    LinkFault::Drop => self.sim.partition(source, target),
                    LinkFault::DropOutbound => self.sim.partition_oneway(source, target),
                    LinkFault::DropInbound => self.sim.partition_oneway(target, source),
                    LinkFault::Stall => self.sim.hold(source, target),
                    LinkFault::Delay(maximum) => self.sim.set_link_max_message_latency(source, target, maximum),
                }
            }
        }
    }

    /// Drops all traffic between two machines, which can still reach each other through a third.
    pub fn cut_link(&mut self, first: usize, second: usize) {
        self.network_is_faulty = true;
        self.sim.partition(address(first), address(second));
    }

    pub fn repair_network(&mut self) {
        self.network_is_faulty = false;
        for first in 0..self.machines.len() {
            for second in 0..first {
                self.sim.release(address(first), address(second));
                self.sim.set_link_max_message_latency(address(first), address(second), NORMAL_LATENCY);
            }
        }
    }

    pub fn run_for(&mut self, duration: Duration) {
        let end = self.elapsed() + duration;
        while self.elapsed() < end {
            self.step();
        }
    }

    /// Runs until `condition` holds, and returns false if it does not within `timeout`.
    pub fn run_until(&mut self, timeout: Duration, mut condition: impl FnMut(&mut Cluster) -> bool) -> bool {
        let end = self.elapsed() + timeout;
        while !condition(self) {
            if self.elapsed() >= end {
                return false;
            }
            (0..TICKS_PER_POLL).for_each(|_| self.step());
        }
        true
    }

    fn step(&mut self) {
        self.sim.step().unwrap_or_else(|error| panic!("a server failed to start: {error}"));
    }

    /// Runs until `condition` holds.
    ///
    /// # Panics
    /// Panics if it does not hold within [`HEAL_TIMEOUT`].
    pub fn expect(&mut self, what: &str, condition: impl FnMut(&mut Cluster) -> bool) {
        if !self.run_until(HEAL_TIMEOUT, condition) {
            let describe = |number: &usize| {
                format!("s{number} {}: {:?}\n", self.machines[*number].node_id.borrow(), self.status(*number))
            };
            let members: String = self.members.iter().map(describe).collect();
            panic!("the cluster did not heal by {:?}; expected {what}\n{members}", self.elapsed());
        }
    }

    /// Returns whether there is a leader whose committed configuration has every member as a voter,
    /// and every member has applied that configuration. With `exactly`, it lists no other server.
    pub fn members_vote(&self, exactly: bool) -> bool {
        let Some(leader) = self.leader().and_then(|leader| self.status(leader)) else { return false };
        let (index, peers) = &leader.configuration;
        let votes = |number: &usize| {
            let id = self.machines[*number].node_id.borrow();
            peers.iter().any(|peer| peer.voter && peer.id == *id)
                && self.status(*number).is_some_and(|own| own.applied >= *index && own.configuration.0 == *index)
        };
        self.members.iter().all(votes) && (!exactly || peers.len() == self.members.len())
    }

    /// Ends all faults, and runs until exactly the members vote and have caught up with the leader.
    pub fn heal(&mut self) {
        self.repair_network();
        self.restart_crashed();
        // Statuses from before this point must not count.
        self.machines.iter().for_each(|machine| drop(machine.status.take()));
        let mut target = None;
        self.expect("a leader, and exactly the members as voters", |cluster| {
            let applied = |number: usize| cluster.status(number).map(|status| status.applied);
            target = target.or_else(|| applied(cluster.leader()?));
            cluster.members_vote(true) && cluster.members.iter().all(|number| applied(*number) >= target)
        });
    }
}

/// A fault on the links between two groups of machines.
#[derive(Clone, Copy, Debug)]
pub enum LinkFault {
    /// Messages are lost, and a TCP connection that loses one stays silent forever.
    Drop,
    DropOutbound,
    DropInbound,
    /// Messages arrive when the fault ends, as TCP segments do after retransmission.
    Stall,
    /// Messages are delayed by a random time up to this one, which also reorders datagrams.
    Delay(Duration),
}
