//! Errors of admitting members, exchanging state and broadcasting. Most messages match those of
//! memberlist and Serf.

use crate::swim::Rejection;
use crate::wire;
use std::io;
use std::net::SocketAddr;
use tribune_codec::msgpack;
use tribune_types::error::os_message;

/// Hint appended to node ID conflicts.
const ID_ADVICE: &str = "a copied data directory needs an id of its own: remove the file node-id from the copy";

/// Why a node may not be a member of a pool (`spec/gossip.md` 6.4).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    /// The node is a server of another cluster.
    #[error(transparent)]
    ForeignCluster(#[from] Rejection),
    /// The node has the local node's ID.
    #[error("Member '{member}' has conflicting node ID '{id}' with this agent's ID; {ID_ADVICE}")]
    LocalId {
        /// The node's name.
        member: String,
        /// The node ID.
        id: String,
    },
    /// The node has the ID of another live member.
    #[error("Member '{member}' has conflicting node ID '{id}' with member '{owner}'; {ID_ADVICE}")]
    DuplicateId {
        /// The node's name.
        member: String,
        /// The node ID.
        id: String,
        /// The name of the member that has the ID.
        owner: String,
    },
    /// The node of a LAN pool belongs to another datacenter.
    #[error("Member '{member}' part of wrong datacenter '{datacenter}'")]
    WrongDatacenter {
        /// The node's name.
        member: String,
        /// The node's datacenter.
        datacenter: String,
    },
    /// The node belongs to a network segment.
    #[error("Member '{member}' part of segment '{segment}'; Network Segments are a Consul Enterprise feature")]
    Segment {
        /// The node's name.
        member: String,
        /// The node's segment.
        segment: String,
    },
    /// The node belongs to an admin partition.
    #[error("Member '{member}' part of partition '{partition}'; Admin Partitions are a Consul Enterprise feature")]
    Partition {
        /// The node's name.
        member: String,
        /// The node's partition.
        partition: String,
    },
    /// The node of a WAN pool is not a server.
    #[error("Member '{member}' is not a server")]
    NotAServer {
        /// The node's name.
        member: String,
    },
}

/// Why the remote state of a push/pull was not merged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// A node uses a protocol version that not all live nodes support.
    #[error("Node '{node}' {}protocol version ({version}) is incompatible: [{min}, {max}]", if *.is_delegate { "delegate " } else { "" })]
    Version {
        /// The node's name.
        node: String,
        /// Whether this is the Serf version, as opposed to the SWIM version.
        is_delegate: bool,
        /// The version that the node uses.
        version: u8,
        /// The oldest version that all live nodes support.
        min: u8,
        /// The newest version that all live nodes support.
        max: u8,
    },
    /// A node's IP address has this invalid length.
    #[error("IP byte length is invalid: {0} bytes is not either 4 or 16")]
    AddressLength(usize),
    /// A node may not be a member.
    #[error(transparent)]
    Admission(#[from] AdmissionError),
}

/// Why no message could be read from a stream.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The operating system reported an error.
    #[error("{}", os_message(.0))]
    Io(#[from] io::Error),
    /// The stream ended before the message was complete.
    #[error("EOF")]
    Closed,
    /// Incoming streams have used up their shared memory budget.
    #[error("memory budget for incoming streams exceeded")]
    OverBudget,
    /// The message is malformed or cannot be decrypted.
    #[error(transparent)]
    Message(#[from] wire::Error),
}

/// Why an exchange on an outgoing stream failed.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// The connection could not be opened.
    #[error("dial tcp {to}: connect: {}", os_message(.source))]
    Connect {
        /// The member's address.
        to: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The connection through the gateway transport could not be opened.
    #[error(transparent)]
    Gateway(io::Error),
    /// The connection to this address was not opened in time.
    #[error("dial tcp {0}: i/o timeout")]
    ConnectTimeout(SocketAddr),
    /// The request could not be sent.
    #[error("write tcp {to}: {}", os_message(.source))]
    Write {
        /// The member's address.
        to: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The reply could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The member at this address did not reply in time.
    #[error("read tcp {0}: i/o timeout")]
    ReadTimeout(SocketAddr),
    /// The member replied with an error.
    #[error("remote error: {message}")]
    Remote {
        /// The member's message.
        message: String,
    },
    /// The reply acknowledges another ping.
    #[error("sequence number from ack ({acked}) doesn't match ping ({sent})")]
    WrongAck {
        /// The sequence number of the ping.
        sent: u32,
        /// The sequence number in the reply.
        acked: u32,
    },
    /// The reply is of the wrong type.
    #[error("reply type does not match the request")]
    WrongReply,
    /// The member's state contains a server of another cluster.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The member's state was not merged.
    #[error(transparent)]
    Merge(#[from] MergeError),
    /// The pool shut down during the exchange.
    #[error(transparent)]
    Stopped(tribune_types::Error),
}

/// Why tags, a user event, a query or a response cannot be sent. Limits are in bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The tags cannot be serialized.
    #[error(transparent)]
    Msgpack(#[from] msgpack::Error),
    /// The tags exceed this limit.
    #[error("Encoded length of tags exceeds limit of {0} bytes")]
    TagsTooLarge(usize),
    /// The name and payload of a user event exceed this configured limit.
    #[error("user event exceeds configured limit of {0} bytes before encoding")]
    EventOverConfiguredLimit(usize),
    /// The name and payload of a user event exceed this hard limit.
    #[error("user event exceeds sane limit of {0} bytes before encoding")]
    EventOverHardLimit(usize),
    /// An encoded user event exceeds this configured limit.
    #[error("encoded user event exceeds configured limit of {0} bytes after encoding")]
    EncodedEventOverConfiguredLimit(usize),
    /// An encoded user event exceeds this hard limit.
    #[error("encoded user event exceeds sane limit of {0} bytes after encoding")]
    EncodedEventOverHardLimit(usize),
    /// A query exceeds this limit.
    #[error("query exceeds limit of {0} bytes")]
    QueryTooLarge(usize),
    /// A response exceeds this limit.
    #[error("response exceeds limit of {0} bytes")]
    ResponseTooLarge(usize),
}

impl From<EncodeError> for tribune_types::Error {
    fn from(error: EncodeError) -> Self {
        Self::new(error.to_string())
    }
}

/// Why a join address yields no IP address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The part before the slash is empty.
    #[error("empty node name provided")]
    EmptyName,
    /// This address is not an IP address, but has several colons.
    #[error("address {0}: too many colons in address")]
    TooManyColons(String),
    /// This port is not a number up to 65535.
    #[error("strconv.ParseUint: parsing \"{0}\": invalid syntax")]
    InvalidPort(String),
    /// This host name has no address.
    #[error("lookup {0}: no such host")]
    NoSuchHost(String),
}
