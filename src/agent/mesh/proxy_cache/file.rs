//! The cache file of one proxy: a SHA-256 checksum, followed by the results of its queries in
//! msgpack.

use crate::services::persist::{file_name, write_file};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};
use tribune_codec::msgpack;
use tribune_mesh::wire::ConfigEntryResponse;
use tribune_proxycfg::{DataQuery, DataResult, Input};
use tribune_types::ca::IssuedCert;
use tribune_types::{Blob, Timestamp};

/// Name of the directory in the data directory.
const DIRECTORY: &str = "proxies";

/// Length of the checksum.
const CHECKSUM_BYTES: usize = 32;

/// The results that a proxy's configuration is computed from.
pub(super) type Inputs = BTreeMap<DataQuery, Input>;

/// Encoded inputs.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Contents {
    /// Hash of the datacenter and the token that the results were read with.
    owner: String,
    /// When the first leaf certificate expires, in seconds since 1970. Zero if there is none.
    expires: i64,
    /// Results by [`key`]. An empty value is a rejected query.
    results: BTreeMap<String, Blob>,
}

/// Returns the key of a query. If another version formats it differently, the result is missing and
/// the proxy waits for it, so a test pins the format.
fn key(query: &DataQuery) -> String {
    format!("{query:?}")
}

fn leaf_of(input: &Input) -> Option<&IssuedCert> {
    match input {
        Input::Known(DataResult::Leaf(leaf) | DataResult::IngressLeaf(leaf)) => Some(leaf),
        _ => None,
    }
}

impl Contents {
    pub(super) fn encode(owner: String, inputs: &Inputs) -> Result<Contents, msgpack::Error> {
        let mut results = BTreeMap::new();
        for (query, input) in inputs {
            let encoded = match input {
                Input::Known(result) => encode(result).transpose()?,
                Input::Unavailable => Some(Vec::new()),
            };
            results.extend(encoded.map(|bytes| (key(query), Blob::from(bytes))));
        }
        let expires = inputs.values().filter_map(leaf_of).map(|leaf| leaf.valid_before.unix()).min().unwrap_or(0);
        Ok(Contents { owner, expires, results })
    }

    /// Returns whether there is nothing to use: the certificate has expired, or all results were
    /// taken.
    pub(super) fn is_unusable(&self) -> bool {
        self.expires <= Timestamp::now().unix() || self.results.is_empty()
    }

    /// Removes and returns the result of a query.
    pub(super) fn take(&mut self, query: &DataQuery) -> Option<Input> {
        if self.is_unusable() {
            return None;
        }
        let bytes = self.results.remove(&key(query))?;
        if bytes.is_empty() { Some(Input::Unavailable) } else { decode(query, &bytes.0).map(Input::Known) }
    }
}

macro_rules! codec {
    (stored: $($stored:ident)*; local: $($local:ident)*;) => {
        /// Encodes a result. Returns `None` for what the agent knows without servers.
        fn encode(result: &DataResult) -> Option<Result<Vec<u8>, msgpack::Error>> {
            match result {
                $(DataResult::$stored(value) => Some(msgpack::to_vec(value)),)*
                DataResult::Entry(entry) => {
                    Some(msgpack::to_vec(&ConfigEntryResponse { entry: Some(entry.clone()), ..Default::default() }))
                }
                $(DataResult::$local(_))|* => None,
            }
        }

        fn decode(question: &DataQuery, bytes: &[u8]) -> Option<DataResult> {
            match question {
                $(DataQuery::$stored(_) => msgpack::from_slice(bytes).ok().map(DataResult::$stored),)*
                DataQuery::Entry(_) => msgpack::from_slice::<ConfigEntryResponse>(bytes).ok()?.entry.map(DataResult::Entry),
                $(DataQuery::$local(_))|* => None,
            }
        }
    };
}

codec! {
    stored: Roots Leaf IngressLeaf Intentions IntentionsOf ProxyDefaults ServiceDefaults Resolvers GatewayServices JwtProvider
        MeshDefaults Chain Instances Members MeshGateways Datacenters Query Services Peers FederatedGateways;
    local: Registration OpenByDefault Domain;
}

/// The file of a proxy. Its methods block.
pub(super) struct CacheFile {
    path: PathBuf,
    /// Held during a write, so that a write in flight cannot undo [`CacheFile::close`].
    is_closed: Mutex<bool>,
}

impl CacheFile {
    pub(super) fn new(data_dir: &Path, proxy: &str) -> CacheFile {
        CacheFile { path: data_dir.join(DIRECTORY).join(file_name(proxy)), is_closed: Mutex::new(false) }
    }

    /// Returns the contents, or nothing if the file is missing, is corrupt or has another owner.
    pub(super) fn read(&self, owner: &str) -> Contents {
        let Ok(bytes) = fs::read(&self.path) else { return Contents::default() };
        let verified = bytes.split_at_checked(CHECKSUM_BYTES).filter(|(sum, body)| Sha256::digest(body)[..] == **sum);
        let contents = verified.and_then(|(_, body)| msgpack::from_slice::<Contents>(body).ok());
        if contents.is_none() {
            tracing::warn!(target: "agent.proxy", path = %self.path.display(), "ignoring a corrupt proxy cache file");
        }
        contents.filter(|contents| contents.owner == owner).unwrap_or_default()
    }

    /// Replaces the contents. If that fails the file is removed, because its intentions may be out
    /// of date. It is also removed if there are no inputs.
    pub(super) fn write(&self, owner: String, inputs: &Inputs) {
        let is_closed = self.is_closed.lock();
        if *is_closed {
            return;
        }
        if inputs.is_empty() {
            return self.remove();
        }
        let body = Contents::encode(owner, inputs).and_then(|contents| msgpack::to_vec(&contents));
        let written = body
            .map_err(io::Error::other)
            .and_then(|body| write_file(&self.path, &[&Sha256::digest(&body)[..], &body].concat(), true));
        if let Err(error) = written {
            tracing::warn!(target: "agent.proxy", path = %self.path.display(), %error, "failed to write the proxy cache");
            self.remove();
        }
    }

    pub(super) fn remove(&self) {
        remove(&self.path);
    }

    /// Removes the file and ignores later writes.
    pub(super) fn close(&self) {
        *self.is_closed.lock() = true;
        self.remove();
    }
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::error!(target: "agent.proxy", path = %path.display(), %error, "failed to remove a proxy cache file");
    }
}

/// Removes the files of all proxies except these.
pub(super) fn retain(data_dir: &Path, proxies: &[String]) {
    let retained: Vec<PathBuf> = proxies.iter().map(|proxy| CacheFile::new(data_dir, proxy).path).collect();
    let paths = fs::read_dir(data_dir.join(DIRECTORY)).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| !retained.contains(path)).for_each(|path| remove(&path));
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tribune_mesh::intention::Intention;
    use tribune_mesh::{ConfigEntry, Kind};
    use tribune_proxycfg::{ChainKey, EntryKey, IngressLeafKey, InstancesKey, PreparedQueryKey};

    fn inputs(seconds_left: i64) -> Inputs {
        let valid_before = Timestamp::from_unix(Timestamp::now().unix() + seconds_left);
        let leaf = IssuedCert { private_key_pem: "key".into(), valid_before, ..IssuedCert::default() };
        let deny = Intention { source_name: "web".into(), action: "deny".into(), ..Intention::default() };
        let entry = serde_json::json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "http" });
        let entry = ConfigEntry::read(entry).expect("valid");
        Inputs::from([
            (DataQuery::Leaf("db".into()), Input::Known(DataResult::Leaf(Arc::new(leaf)))),
            (DataQuery::Intentions("db".into()), Input::Known(DataResult::Intentions(Arc::new(vec![deny])))),
            (
                DataQuery::Entry(EntryKey { kind: Kind::ServiceDefaults, name: "db".into() }),
                Input::Known(DataResult::Entry(Arc::new(entry))),
            ),
            (DataQuery::Peers(()), Input::Unavailable),
        ])
    }

    /// The keys come from `Debug`, so renaming a variant or a field invalidates existing files.
    #[test]
    fn keys_are_stable_across_versions() {
        let name = || "a".to_owned();
        let keys = [
            (DataQuery::Roots(()), "Roots(())"),
            (DataQuery::Leaf(name()), r#"Leaf("a")"#),
            (
                DataQuery::IngressLeaf(IngressLeafKey::default()),
                r#"IngressLeaf(IngressLeafKey { service: "", hosts: [] })"#,
            ),
            (DataQuery::Intentions(name()), r#"Intentions("a")"#),
            (DataQuery::IntentionsOf(name()), r#"IntentionsOf("a")"#),
            (DataQuery::ProxyDefaults(()), "ProxyDefaults(())"),
            (DataQuery::ServiceDefaults(name()), r#"ServiceDefaults("a")"#),
            (DataQuery::Resolvers(()), "Resolvers(())"),
            (
                DataQuery::Entry(EntryKey { kind: Kind::ServiceDefaults, name: name() }),
                r#"Entry(EntryKey { kind: ServiceDefaults, name: "a" })"#,
            ),
            (DataQuery::GatewayServices(name()), r#"GatewayServices("a")"#),
            (DataQuery::JwtProvider(name()), r#"JwtProvider("a")"#),
            (DataQuery::MeshDefaults(()), "MeshDefaults(())"),
            (
                DataQuery::Chain(ChainKey::default()),
                r#"Chain(ChainKey { service: "", datacenter: "", protocol: "", mesh_gateway: "", connect_timeout_ms: 0 })"#,
            ),
            (
                DataQuery::Instances(InstancesKey::default()),
                r#"Instances(InstancesKey { service: "", datacenter: "", peer: "", filter: "" })"#,
            ),
            (
                DataQuery::Members(InstancesKey::default()),
                r#"Members(InstancesKey { service: "", datacenter: "", peer: "", filter: "" })"#,
            ),
            (DataQuery::MeshGateways(name()), r#"MeshGateways("a")"#),
            (DataQuery::Datacenters(()), "Datacenters(())"),
            (DataQuery::Query(PreparedQueryKey::default()), r#"Query(PreparedQueryKey { name: "", datacenter: "" })"#),
            (DataQuery::Services(name()), r#"Services("a")"#),
            (DataQuery::Peers(()), "Peers(())"),
            (DataQuery::FederatedGateways(()), "FederatedGateways(())"),
        ];
        for (query, expected) in keys {
            assert_eq!(key(&query), expected);
        }
        let kinds = [
            (Kind::ApiGateway, "ApiGateway"),
            (Kind::BoundApiGateway, "BoundApiGateway"),
            (Kind::FileSystemCertificate, "FileSystemCertificate"),
            (Kind::HttpRoute, "HttpRoute"),
            (Kind::IngressGateway, "IngressGateway"),
            (Kind::InlineCertificate, "InlineCertificate"),
            (Kind::TcpRoute, "TcpRoute"),
        ];
        for (kind, expected) in kinds {
            assert_eq!(format!("{kind:?}"), expected);
        }
    }

    #[test]
    fn inputs_are_restored_unless_they_are_foreign_corrupt_or_expired() {
        let directory = tempfile::tempdir().expect("a directory");
        let (file, valid) = (CacheFile::new(directory.path(), "db"), inputs(600));
        file.write("owner".into(), &valid);
        let mut contents = file.read("owner");
        for (query, input) in &valid {
            assert_eq!(contents.take(query).as_ref(), Some(input));
        }
        assert!(file.read("other token").is_unusable());
        let mut bytes = fs::read(&file.path).expect("a file");
        let source = bytes.windows(3).position(|window| window == b"web").expect("the source of the intention");
        bytes[source] = b'x';
        fs::write(&file.path, bytes).expect("written");
        assert!(file.read("owner").is_unusable());
        file.write("owner".into(), &inputs(-1));
        assert_eq!(file.read("owner").take(&DataQuery::Intentions("db".into())), None);
    }
}
