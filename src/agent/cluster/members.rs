//! The API representation of gossip pool members (`spec/http-api.md` 3.2.4).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tribune_filter::{Field, FieldKind, Filterable, Typed, Value};
use tribune_gossip::{self as gossip, MemberStatus};

/// A member of a gossip pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Member {
    /// Node name; `node.dc` in the WAN pool.
    pub name: String,
    /// IP address.
    pub addr: String,
    /// Gossip port.
    pub port: u16,
    /// Serf tags.
    pub tags: BTreeMap<String, String>,
    /// Gossip status.
    pub status: MemberStatus,
    /// Minimum supported gossip protocol version.
    pub protocol_min: u8,
    /// Maximum supported gossip protocol version.
    pub protocol_max: u8,
    /// Gossip protocol version in use.
    pub protocol_cur: u8,
    /// Minimum supported delegate protocol version.
    pub delegate_min: u8,
    /// Maximum supported delegate protocol version.
    pub delegate_max: u8,
    /// Delegate protocol version in use.
    pub delegate_cur: u8,
}

impl From<&gossip::Member> for Member {
    fn from(member: &gossip::Member) -> Member {
        let [protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur] = member.protocol;
        Member {
            name: member.name.clone(),
            addr: member.address.to_string(),
            port: member.port,
            tags: (*member.tags).clone(),
            status: member.status,
            protocol_min,
            protocol_max,
            protocol_cur,
            delegate_min,
            delegate_max,
            delegate_cur,
        }
    }
}

impl Filterable for Member {
    const FIELDS: &'static [Field<Self>] = &[
        Field { name: "Name", kind: FieldKind::Str, get: |row| row.name.value() },
        Field { name: "Addr", kind: FieldKind::Bytes, get: |row| Value::Ip(row.addr.parse().ok()) },
        Field { name: "Port", kind: FieldKind::Uint(16), get: |row| row.port.value() },
        Field { name: "Tags", kind: FieldKind::Map(&FieldKind::Str), get: |row| row.tags.value() },
        Field { name: "Status", kind: FieldKind::Int, get: |row| Value::Int(row.status as i64) },
        Field { name: "ProtocolMin", kind: FieldKind::Uint(8), get: |row| row.protocol_min.value() },
        Field { name: "ProtocolMax", kind: FieldKind::Uint(8), get: |row| row.protocol_max.value() },
        Field { name: "ProtocolCur", kind: FieldKind::Uint(8), get: |row| row.protocol_cur.value() },
        Field { name: "DelegateMin", kind: FieldKind::Uint(8), get: |row| row.delegate_min.value() },
        Field { name: "DelegateMax", kind: FieldKind::Uint(8), get: |row| row.delegate_max.value() },
        Field { name: "DelegateCur", kind: FieldKind::Uint(8), get: |row| row.delegate_cur.value() },
    ];
}

#[cfg(test)]
mod filter_tests {
    use crate::*;
    use tribune_filter::Filter;

    #[test]
    fn members_are_filtered_by_their_own_fields() {
        let tags = BTreeMap::from([("role".to_owned(), "consul".to_owned())]);
        let status = MemberStatus::Alive;
        let member =
            Member { addr: "127.0.0.1".into(), port: 8301, tags, status, protocol_cur: 2, ..Member::default() };
        for (text, expected) in [
            ("127 in Addr", Ok(true)),
            ("9 in Addr", Ok(false)),
            ("Addr is empty", Ok(false)),
            ("Port == 8301", Ok(true)),
            ("Status == 1", Ok(true)),
            ("Tags.role == consul", Ok(true)),
            (
                "300 in Addr",
                Err("\"300\" for selector \"Addr\": strconv.ParseUint: parsing \"300\": value out of range"),
            ),
            (
                "ProtocolCur == x",
                Err("\"x\" for selector \"ProtocolCur\": strconv.ParseUint: parsing \"x\": invalid syntax"),
            ),
        ] {
            let result = Filter::<Member>::parse(text).map(|filter| filter.matches(&member));
            let prefix = "Failed to create boolean expression evaluator: Failed to coerce value ";
            assert_eq!(
                result.map_err(|error| error.message),
                expected.map_err(|rest| format!("{prefix}{rest}")),
                "{text}"
            );
        }
    }
}
