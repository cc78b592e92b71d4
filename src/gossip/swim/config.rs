//! SWIM settings and timing profiles (`spec/gossip.md` 3.1).

use crate::keyring::Keyring;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tribune_types::Cidr;

/// Versions of a node: `[pmin, pmax, pcur, dmin, dmax, dcur]` (`spec/gossip.md` 2.2).
pub type Versions = [u8; 6];

/// The versions that Consul agents send: protocol 1..=5 using 2, delegate 2..=5 using 4.
pub const VERSIONS: Versions = [1, 5, 2, 2, 5, 4];

/// SWIM intervals and multipliers (`spec/gossip.md` 3.1). Each profile is tuned to its network's
/// latency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Timeout for a whole stream, from dialing to the last byte.
    pub stream_timeout: Duration,
    /// Number of members that send an indirect probe.
    pub indirect_checks: usize,
    /// A message is sent `retransmit_mult * ceil(log10(n + 1))` times.
    pub retransmit_mult: u32,
    /// Multiplier for the minimum suspicion timeout.
    pub suspicion_mult: u32,
    /// Ratio of the maximum suspicion timeout to the minimum.
    pub suspicion_max_timeout_mult: u32,
    /// Interval between push/pull (anti-entropy) exchanges. Zero disables them.
    pub push_pull_interval: Duration,
    /// Time between two probes.
    pub probe_interval: Duration,
    /// Timeout for the ack to a direct probe.
    pub probe_timeout: Duration,
    /// Time between two rounds of gossip.
    pub gossip_interval: Duration,
    /// Number of members contacted in each gossip round.
    pub gossip_nodes: usize,
    /// How long dead members keep receiving gossip, so that they can refute.
    pub gossip_to_the_dead: Duration,
    /// Time after which a dead member's name can be reused at another address. Zero means never.
    pub dead_node_reclaim: Duration,
}

impl Timing {
    /// Returns the profile for a local network.
    pub fn lan() -> Timing {
        Timing {
            stream_timeout: Duration::from_secs(10),
            indirect_checks: 3,
            retransmit_mult: 4,
            suspicion_mult: 4,
            suspicion_max_timeout_mult: 6,
            push_pull_interval: Duration::from_secs(30),
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            gossip_interval: Duration::from_millis(200),
            gossip_nodes: 3,
            gossip_to_the_dead: Duration::from_secs(30),
            dead_node_reclaim: Duration::from_secs(30),
        }
    }

    /// Returns the profile for gossip between datacenters.
    pub fn wan() -> Timing {
        Timing {
            stream_timeout: Duration::from_secs(30),
            suspicion_mult: 6,
            push_pull_interval: Duration::from_secs(60),
            probe_interval: Duration::from_secs(5),
            probe_timeout: Duration::from_secs(3),
            gossip_interval: Duration::from_millis(500),
            gossip_to_the_dead: Duration::from_secs(60),
            ..Timing::lan()
        }
    }

    /// Returns the profile for nodes on one machine.
    pub fn local() -> Timing {
        Timing {
            stream_timeout: Duration::from_secs(1),
            indirect_checks: 1,
            retransmit_mult: 2,
            suspicion_mult: 3,
            push_pull_interval: Duration::from_secs(15),
            probe_timeout: Duration::from_millis(200),
            gossip_interval: Duration::from_millis(100),
            gossip_to_the_dead: Duration::from_secs(15),
            ..Timing::lan()
        }
    }
}

/// Settings of one member of one pool.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of this node, unique in the pool.
    pub name: String,
    /// The advertised address. Its port is also the default for members that do not specify one.
    pub advertise: SocketAddr,
    /// Intervals and multipliers.
    pub timing: Timing,
    /// Versions that we announce.
    pub versions: Versions,
    /// Whether to send a TCP fallback ping after a failed direct probe.
    pub stream_pings: bool,
    /// Exclusive upper bound of the Lifeguard health score.
    pub awareness_max: u32,
    /// Target size of packets, bytes.
    pub packet_size: usize,
    /// Whether to compress outgoing traffic.
    pub compression: bool,
    /// Whether to reject unencrypted traffic when a keyring is set.
    pub verify_incoming: bool,
    /// Whether to encrypt outgoing traffic when a keyring is set.
    pub verify_outgoing: bool,
    /// Keys of the pool; `None` without encryption.
    pub keyring: Option<Arc<Keyring>>,
    /// Networks whose members are accepted; empty accepts all.
    pub allowed: Vec<Cidr>,
}

impl Config {
    /// Returns a configuration with the given timing and Consul's defaults for everything else.
    pub fn new(name: impl Into<String>, advertise: SocketAddr, timing: Timing) -> Self {
        Config {
            name: name.into(),
            advertise,
            timing,
            versions: VERSIONS,
            stream_pings: true,
            awareness_max: 8,
            packet_size: 1400,
            compression: true,
            verify_incoming: true,
            verify_outgoing: true,
            keyring: None,
            allowed: Vec::new(),
        }
    }

    /// Returns whether packets and members from this IP address are allowed.
    pub fn allows(&self, ip: std::net::IpAddr) -> bool {
        self.allowed.is_empty() || self.allowed.iter().any(|network| network.contains(ip))
    }
}
