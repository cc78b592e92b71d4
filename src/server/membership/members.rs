//! The members of a datacenter. Gossip implements [`Members`]; a standalone server lists only
//! itself.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;
use tribune_gossip::{MemberStatus, serf};

/// A member of a gossip pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Node name; in the WAN pool without the datacenter.
    pub name: String,
    /// Node id; empty when it announces none.
    pub id: String,
    /// Datacenter.
    pub datacenter: String,
    /// Address.
    pub address: IpAddr,
    /// Status.
    pub status: MemberStatus,
    /// Agent version.
    pub version: String,
    /// Set for servers.
    pub server: Option<ServerDetails>,
}

/// The server attributes in a member's gossip tags (`spec/semantics.md` 13.2, `spec/gossip.md`
/// 6.2).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerDetails {
    /// RPC port.
    pub port: u16,
    /// Metadata of the server's `consul` service.
    pub meta: BTreeMap<String, String>,
    /// Whether the server is in bootstrap mode.
    pub bootstrap: bool,
    /// The server's `bootstrap_expect`; 0 if unset.
    pub expect: u32,
    /// Whether the server is a non-voter.
    pub non_voter: bool,
    /// Port of its WAN pool, if it has one.
    pub wan_join_port: Option<u16>,
}

/// Strips the `.<datacenter>` suffix from a WAN member name.
fn short_name<'a>(name: &'a str, datacenter: &str) -> &'a str {
    name.strip_suffix(datacenter).and_then(|name| name.strip_suffix('.')).unwrap_or(name)
}

/// Extracts the version from a build tag, such as `1.21.4` from `1.21.4:9e7a5a6b`.
fn parse_version(build: &str) -> Option<String> {
    let starts = build.char_indices().filter(|(_, letter)| letter.is_ascii_digit()).map(|(at, _)| at);
    for start in starts {
        let mut parts = build[start..].splitn(3, '.');
        let digits = |part: Option<&str>| {
            let part = part.unwrap_or_default();
            let end = part.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(part.len());
            (!part[..end].is_empty()).then(|| (part[..end].to_owned(), end == part.len()))
        };
        if let (Some((major, true)), Some((minor, true)), Some((patch, _))) =
            (digits(parts.next()), digits(parts.next()), digits(parts.next()))
        {
            return Some(format!("{major}.{minor}.{patch}"));
        }
    }
    None
}

impl Member {
    /// Converts a Serf member. Returns `None` if its status is unknown.
    pub fn from_gossip(member: &serf::Member) -> Option<Member> {
        if member.status == MemberStatus::None {
            return None;
        }
        let tag = |name: &str| member.tags.get(name).map_or("", String::as_str);
        let build = tag("build");
        let server = ServerDetails::from_gossip(member);
        let name = if server.is_some() { short_name(&member.name, tag("dc")) } else { &member.name };
        Some(Member {
            name: name.to_owned(),
            id: tag("id").to_owned(),
            datacenter: tag("dc").to_owned(),
            address: member.address,
            status: member.status,
            version: parse_version(build).unwrap_or_else(|| build.split(':').next().unwrap_or_default().to_owned()),
            server,
        })
    }

    /// Returns the member's RPC address, if it is a server.
    pub fn server_address(&self) -> Option<SocketAddr> {
        self.server.as_ref().map(|server| SocketAddr::new(self.address, server.port))
    }
}

impl ServerDetails {
    /// Parses a member's server tags. Returns `None` for a client or for invalid tags
    /// (`spec/gossip.md` 6.3).
    pub fn from_gossip(member: &serf::Member) -> Option<ServerDetails> {
        let tags = &member.tags;
        if tags.get("role").map(String::as_str) != Some("consul") {
            return None;
        }
        let number = |name: &str| tags.get(name).map(|text| text.parse::<u32>().ok());
        // An optional tag may be absent, but must be a number if present.
        let optional = |name: &str| number(name).map_or(Some(0), |parsed| parsed);
        let port = u16::try_from(number("port")??).ok()?;
        number("vsn")??;
        let expect = optional("expect")?;
        let raft_version = optional("raft_vsn")?;
        let wan_join_port = u16::try_from(optional("wan_join_port")?).ok()?;
        let grpc = ["grpc_port", "grpc_tls_port"];
        if grpc.iter().any(|name| tags.contains_key(*name))
            && !grpc.iter().any(|name| number(name).flatten().is_some_and(|port| port > 0))
        {
            return None;
        }
        let flags = tags.iter().filter(|(name, _)| name.starts_with("ft_"));
        if flags.map(|(_, text)| text.parse::<u32>()).any(|parsed| parsed.is_err()) {
            return None;
        }
        let version = parse_version(tags.get("build")?)?;
        let non_voter = tags.contains_key("nonvoter") || tags.contains_key("read_replica");
        let mut meta: BTreeMap<String, String> = [
            ("non_voter", non_voter.to_string()),
            ("raft_version", raft_version.to_string()),
            ("read_replica", non_voter.to_string()),
            ("serf_protocol_current", member.protocol[2].to_string()),
            ("serf_protocol_max", member.protocol[1].to_string()),
            ("serf_protocol_min", member.protocol[0].to_string()),
            ("version", version),
        ]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value))
        .collect();
        for name in grpc {
            if let Some(port) = number(name).flatten().filter(|port| *port > 0) {
                meta.insert(name.to_owned(), port.to_string());
            }
        }
        Some(ServerDetails {
            port,
            meta,
            bootstrap: tags.contains_key("bootstrap"),
            expect,
            non_voter,
            wan_join_port: Some(wan_join_port).filter(|port| *port > 0),
        })
    }
}

/// A source of the member list and of notifications about changes.
pub trait Members: Send + Sync + 'static {
    /// All members of this datacenter. An unchanged member is the same `Arc` as before.
    fn list(&self) -> Vec<Arc<Member>>;
    /// Fires whenever the list has changed.
    fn changes(&self) -> watch::Receiver<u64>;
}

/// A member list that is set explicitly, for standalone servers and tests.
pub struct StaticMembers {
    members: parking_lot::RwLock<Vec<Arc<Member>>>,
    changed: watch::Sender<u64>,
}

impl StaticMembers {
    /// Starts with this list.
    pub fn new(members: Vec<Member>) -> Self {
        let members = members.into_iter().map(Arc::new).collect();
        StaticMembers { members: parking_lot::RwLock::new(members), changed: watch::Sender::new(0) }
    }

    /// Replaces the list.
    pub fn set(&self, members: Vec<Member>) {
        *self.members.write() = members.into_iter().map(Arc::new).collect();
        self.changed.send_modify(|count| *count += 1);
    }
}

impl Members for StaticMembers {
    fn list(&self) -> Vec<Arc<Member>> {
        self.members.read().clone()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}
