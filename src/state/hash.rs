//! A deterministic hash of the replicated state.
//!
//! It covers exactly what a snapshot contains, in the snapshot's encoding, so it does not depend on
//! whether a server replayed the log or loaded a snapshot. Secondary indexes are derived from those
//! rows and are not hashed.

use crate::command::kind;
use crate::{Snapshot, records};
use ring::digest::{Context, Digest, SHA256};
use std::io::{self, Write};
use tribune_types::replicas::StateHash;

/// Increment this when the snapshot encoding of an unchanged state changes, for example when a row
/// gains a field. Servers that differ in it are not compared, so a rolling upgrade raises no false
/// alarm.
const HASH_FORMAT: u32 = 1;

/// Returns the name under which operators see the records of a type.
fn table_name(kind: u8) -> &'static str {
    match kind {
        kind::SERVICE_VIRTUAL_IP | kind::FREE_VIRTUAL_IP => "virtual-ips",
        kind::REGISTER => "catalog",
        kind::COORDINATES => "coordinates",
        kind::SESSION => "sessions",
        kind::ACL_TOKEN => "acl-tokens",
        kind::ACL_POLICY => "acl-policies",
        kind::ACL_ROLE => "acl-roles",
        kind::ACL_BINDING_RULE => "acl-binding-rules",
        kind::ACL_AUTH_METHOD => "acl-auth-methods",
        kind::KVS => "kv",
        kind::TOMBSTONE => "tombstones",
        kind::PREPARED_QUERY => "prepared-queries",
        kind::AUTOPILOT => "autopilot",
        kind::CA | kind::CA_PROVIDER_STATE | kind::CA_CONFIG => "connect-ca",
        kind::CONFIG_ENTRY => "config-entries",
        kind::FEDERATION_STATE => "federation-states",
        kind::SYSTEM_METADATA => "system-metadata",
        kind::INDEX => "indexes",
        kind::PEERING | kind::TRUST_BUNDLE | kind::PEERING_SECRETS => "peerings",
        _ => "other",
    }
}

/// Hashes what is written to it.
struct Hasher(Context);

impl Default for Hasher {
    fn default() -> Self {
        Hasher(Context::new(&SHA256))
    }
}

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn hex(digest: &Digest) -> String {
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Snapshot {
    /// Hashes the whole state. Servers that applied the same log return equal values. This reads
    /// every row: call it off the runtime threads.
    pub fn hash(&self) -> StateHash {
        let mut hashers = std::collections::BTreeMap::<_, Hasher>::new();
        for section in records::sections() {
            let hasher = hashers.entry(section.map_or("header", table_name)).or_default();
            // A row that cannot be encoded fails in the same way on every server that has it.
            if let Err(error) = records::write_section(self.tables(), section, hasher) {
                hasher.0.update(error.to_string().as_bytes());
            }
        }
        let mut total = Context::new(&SHA256);
        let tables = hashers.into_iter().map(|(name, hasher)| {
            let digest = hasher.0.finish();
            total.update(digest.as_ref());
            (name.to_owned(), hex(&digest))
        });
        let tables = tables.collect();
        StateHash { format: HASH_FORMAT, total: hex(&total.finish()), tables }
    }
}
