//! Reads and writes `state.bin`, the dump of all tables as typed records (`spec/snapshot.md` 3).
//!
//! Records of types that Tribune has no table for are preserved and written back unchanged in their
//! position, so migrating a cluster through Tribune does not lose them.

use crate::catalog::nodes::request_node;
use crate::catalog::register::request_checks;
use crate::cluster::{ClusterTables, Mismatches, UnsupportedVersion, version};
use crate::command::kind;
use crate::storage::index::split_peer_prefix;
use crate::storage::tables::{Tables, Writer};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use tribune_codec::msgpack;
use tribune_mesh::ConfigEntry;
use tribune_mesh::intention::Intention;
use tribune_mesh::wire::{ConfigEntryOp, ConfigEntryRequest};
use tribune_peering::{Peering, TrustBundle};
use tribune_types::acl::{AclPolicy, AclRole, AclToken, AuthMethod, BindingRule};
use tribune_types::ca::{CaConfiguration, CaProviderState, CaRoot};
use tribune_types::federation::{FederationState, FederationStateOp, FederationStateRequest};
use tribune_types::name::is_same;
use tribune_types::operator::AutopilotConfig;
use tribune_types::overview::ServerSummary;
use tribune_types::virtual_ip::{FreeVirtualIp, ServiceVirtualIp, encode_offset};
use tribune_types::{
    Blob, DirEntry, HealthCheck, Index, Node, NodeCoordinate, NodeService, PreparedQuery, RegisterRequest, Session,
    SystemMetadataEntry, Timestamp,
};

/// An error restoring a state dump. The store is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The stream cannot be read or ends inside a record.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The dump does not begin with its header.
    #[error("failed to decode the snapshot header: {0}")]
    Header(msgpack::Error),
    /// The snapshot belongs to a cluster that is too new for this release.
    #[error(transparent)]
    Version(#[from] UnsupportedVersion),
    /// A record that only Consul Enterprise supports.
    #[error("msg type <{0}> is a Consul Enterprise log entry. Consul CE cannot restore it")]
    Enterprise(u8),
    /// A record type that is not valid in a snapshot.
    #[error("Unrecognized msg type {0}")]
    UnknownType(u8),
    /// A record that does not decode or contradicts the records before it.
    #[error("record {record} of type {kind}: {source}")]
    Record {
        /// Zero-based number of the record.
        record: usize,
        /// Type byte.
        kind: u8,
        /// The cause.
        source: InvalidRecord,
    },
}

/// The reason why a record of a state dump cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecord {
    /// The record is not valid MessagePack, or has the wrong structure.
    #[error("{}", _0.0)]
    Msgpack(msgpack::Error),
    /// The protobuf message in the record does not decode.
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    /// The check with this ID is in the record of another node.
    #[error("check {0:?} belongs to a different node than its record")]
    ForeignCheck(String),
}

/// Record types in the order in which they are written. Types without a table are opaque.
const ORDER: [u8; 25] = [
    kind::SERVICE_VIRTUAL_IP,
    kind::FREE_VIRTUAL_IP,
    kind::REGISTER,
    kind::COORDINATES,
    kind::SESSION,
    kind::ACL_TOKEN,
    kind::ACL_POLICY,
    kind::ACL_ROLE,
    kind::ACL_BINDING_RULE,
    kind::ACL_AUTH_METHOD,
    kind::KVS,
    kind::TOMBSTONE,
    kind::PREPARED_QUERY,
    kind::AUTOPILOT,
    kind::CA,
    kind::CA_PROVIDER_STATE,
    kind::CA_CONFIG,
    kind::CONFIG_ENTRY,
    kind::FEDERATION_STATE,
    kind::SYSTEM_METADATA,
    kind::INDEX,
    kind::PEERING,
    kind::TRUST_BUNDLE,
    kind::PEERING_SECRETS,
    42,
];

/// Enterprise types begin here.
const ENTERPRISE: u8 = 64;

/// An empty chunking state. That record always comes last, even when empty.
const NO_CHUNKS: [u8; 11] = *b"\x81\xa8ChunkMap\x80";

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Header {
    last_index: Index,
    /// Stored in the header because Consul ignores unknown fields but rejects unknown records.
    #[serde(skip_serializing_if = "Option::is_none")]
    servers: Option<Arc<ServerSummary>>,
    /// Absent for the base version.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_version: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replica_mismatches: Option<Arc<Mismatches>>,
}

impl Header {
    fn from_tables(tables: &Tables) -> Header {
        Header {
            last_index: tables.last_index,
            servers: tables.servers.clone(),
            cluster_version: Some(tables.cluster.version).filter(|cluster| *cluster > version::BASE),
            replica_mismatches: tables.cluster.mismatches.clone(),
        }
    }

    fn read(input: &mut impl BufRead) -> Result<Header, RestoreError> {
        let mut record = Vec::with_capacity(1024);
        msgpack::read_value(input, &mut record)?;
        msgpack::from_slice(&record).map_err(RestoreError::Header)
    }

    fn cluster_version(&self) -> u32 {
        self.cluster_version.unwrap_or_default().max(version::BASE)
    }
}

/// Where a dump comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A Raft snapshot of this cluster. This release must support its cluster version.
    Raft,
    /// An archive that an operator restores. The leader has checked its version, and all servers
    /// must treat it alike.
    Operator,
}

/// Returns the version of the cluster that wrote a dump. Reads only the header.
///
/// # Errors
/// Returns an error if the header cannot be read.
pub fn cluster_version_of(state_bin: &mut dyn Read) -> Result<u32, RestoreError> {
    Ok(Header::read(&mut BufReader::new(state_bin))?.cluster_version())
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct IndexEntry {
    key: String,
    value: Index,
}

/// Writes records through one buffer.
struct Sink<'a> {
    out: BufWriter<&'a mut dyn Write>,
    record: Vec<u8>,
}

impl<'a> Sink<'a> {
    fn new(out: &'a mut dyn Write) -> Sink<'a> {
        Sink { out: BufWriter::with_capacity(1 << 18, out), record: Vec::with_capacity(1024) }
    }

    fn put<T: Serialize + ?Sized>(&mut self, kind: Option<u8>, value: &T) -> io::Result<()> {
        self.record.clear();
        self.record.extend(kind);
        msgpack::append(&mut self.record, value).map_err(io::Error::other)?;
        self.out.write_all(&self.record)
    }

    /// Writes a row that Consul stores as a protobuf message.
    fn message(&mut self, kind: u8, row: &impl prost::Message) -> io::Result<()> {
        self.put(Some(kind), &Blob::from(row.encode_to_vec()))
    }

    fn raw(&mut self, kind: u8, value: &[u8]) -> io::Result<()> {
        self.out.write_all(&[kind])?;
        self.out.write_all(value)
    }
}

/// Writes the dump.
pub fn write(tables: &Tables, out: &mut dyn Write) -> io::Result<()> {
    let mut sink = Sink::new(out);
    sections().try_for_each(|section| put_section(tables, section, &mut sink))?;
    sink.out.flush()
}

/// Returns the sections of a dump in order: `None` for the header, then the record types.
pub fn sections() -> impl Iterator<Item = Option<u8>> {
    std::iter::once(None).chain(ORDER.into_iter().chain([kind::CHUNKING]).map(Some))
}

/// Writes one of the [`sections`] of the dump.
pub fn write_section(tables: &Tables, section: Option<u8>, out: &mut dyn Write) -> io::Result<()> {
    let mut sink = Sink::new(out);
    put_section(tables, section, &mut sink)?;
    sink.out.flush()
}

fn put_section(tables: &Tables, section: Option<u8>, sink: &mut Sink) -> io::Result<()> {
    let Some(kind) = section else { return sink.put(None, &Header::from_tables(tables)) };
    let opaque = tables.opaque.get(&kind).map_or(&[][..], Vec::as_slice);
    if kind == kind::CHUNKING {
        return sink.raw(kind, opaque.last().map_or(&NO_CHUNKS[..], |chunks| chunks));
    }
    write_table(tables, kind, sink)?;
    opaque.iter().try_for_each(|record| sink.raw(kind, record))
}

fn write_table(tables: &Tables, kind: u8, sink: &mut Sink) -> io::Result<()> {
    let tag = Some(kind);
    match kind {
        kind::REGISTER => {
            let peers = tables.peerings.catalogs.iter().map(|slot| &*slot.value);
            for catalog in peers.chain([tables]) {
                catalog.nodes.iter().try_for_each(|slot| write_node(catalog, &slot.value, sink))?;
            }
        }
        kind::COORDINATES => tables.coordinates.iter().try_for_each(|slot| sink.put(tag, &[&slot.value]))?,
        kind::SESSION => tables.sessions.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?,
        kind::KVS => tables.kvs.iter().try_for_each(|row| sink.put(tag, &**row))?,
        kind::TOMBSTONE => {
            for slot in tables.tombstones.iter() {
                let key = String::from_utf8_lossy(crate::storage::radix::Entry::key(slot)).into_owned();
                sink.put(tag, &DirEntry { key, modify_index: slot.value, ..Default::default() })?;
            }
        }
        kind::PREPARED_QUERY => tables.queries.iter().try_for_each(|slot| sink.put(tag, &*slot.value.definition))?,
        kind::AUTOPILOT => tables.autopilot.iter().try_for_each(|row| sink.put(tag, &**row))?,
        kind::SYSTEM_METADATA => tables.system_metadata.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?,
        kind::ACL_TOKEN => tables.acl.tokens.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?,
        kind::ACL_POLICY => tables.acl.policies.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?,
        kind::ACL_ROLE => tables.acl.roles.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?,
        kind::ACL_BINDING_RULE => tables.acl.rules.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?,
        kind::ACL_AUTH_METHOD => tables.acl.methods.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?,
        kind::CA => tables.ca.roots.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?,
        kind::CA_PROVIDER_STATE => tables.ca.states.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?,
        kind::CA_CONFIG => tables.ca.config.iter().try_for_each(|row| sink.put(tag, &**row))?,
        kind::SERVICE_VIRTUAL_IP => {
            tables.virtual_ips.services.iter().try_for_each(|slot| sink.put(tag, &*slot.value))?;
        }
        kind::FREE_VIRTUAL_IP => {
            let ips = &tables.virtual_ips;
            let free = ips.free.iter().map(|slot| (slot.value, false));
            let counter = (ips.counter > 0).then_some((ips.counter, true));
            free.chain(counter).try_for_each(|(offset, is_counter)| {
                sink.put(tag, &FreeVirtualIp { ip: encode_offset(offset), is_counter })
            })?;
        }
        kind::CONFIG_ENTRY => {
            for slot in tables.entries.rows.iter() {
                let entry = ConfigEntry::clone(&slot.value);
                sink.put(tag, &ConfigEntryRequest::new(ConfigEntryOp::Nothing, entry))?;
            }
        }
        kind::FEDERATION_STATE => tables.federation.iter().try_for_each(|slot| {
            let state = Some(FederationState::clone(&slot.value));
            let op = FederationStateOp::Upsert;
            sink.put(tag, &FederationStateRequest { op, state, ..FederationStateRequest::default() })
        })?,
        kind::INDEX => {
            let peers = tables.peerings.catalogs.iter();
            // Use the peering's name in its original case, not the lowercased key.
            let peers = peers.filter_map(|slot| {
                let name = &tables.peerings.rows.get(crate::storage::radix::Entry::key(slot))?.value.name;
                Some(slot.value.indexes.rows_of_peer(name).collect::<Vec<_>>())
            });
            let mut rows = tables.indexes.rows().into_iter().chain(peers.flatten());
            rows.try_for_each(|(key, value)| sink.put(tag, &IndexEntry { key, value }))?;
        }
        kind::PEERING => tables.peerings.rows.iter().try_for_each(|slot| sink.message(kind, &*slot.value))?,
        kind::TRUST_BUNDLE => tables.peerings.bundles.iter().try_for_each(|slot| sink.message(kind, &*slot.value))?,
        kind::PEERING_SECRETS => {
            tables.peerings.secrets.iter().try_for_each(|slot| sink.message(kind, &*slot.value))?
        }
        _ => {}
    }
    Ok(())
}

/// Writes a record for the node, then one per instance, then one per check.
fn write_node(tables: &Tables, node: &Node, sink: &mut Sink) -> io::Result<()> {
    let mut record = RegisterRequest {
        datacenter: node.datacenter.clone(),
        id: node.id.clone(),
        node: node.node.clone(),
        address: node.address.clone(),
        tagged_addresses: node.tagged_addresses.clone(),
        node_meta: node.meta.clone(),
        locality: node.locality.clone(),
        peer_name: node.peer_name.clone(),
        create_index: node.create_index,
        modify_index: node.modify_index,
        ..Default::default()
    };
    sink.put(Some(kind::REGISTER), &record)?;
    for service in tables.services_on(&node.node) {
        record.service = Some(service.clone());
        sink.put(Some(kind::REGISTER), &record)?;
    }
    record.service = None;
    for slot in tables.checks.iter_prefix(&crate::storage::key::join(&[&node.node])) {
        record.check = Some(slot.value.clone());
        record.time = slot.value.since;
        sink.put(Some(kind::REGISTER), &record)?;
    }
    Ok(())
}

/// Reads a dump into new tables.
pub fn read(state_bin: &mut dyn Read, source: Source) -> Result<Tables, RestoreError> {
    let reader = walk(state_bin, source, |_| {})?;
    let mut writer = reader.writer;
    let mut peer_indexes: BTreeMap<String, Vec<(String, Index)>> = BTreeMap::new();
    let mut local = Vec::new();
    for IndexEntry { key, value } in reader.indexes {
        match split_peer_prefix(&key) {
            Some((peer, name)) => peer_indexes.entry(peer.to_owned()).or_default().push((name.to_owned(), value)),
            None => local.push((key, value)),
        }
    }
    for (peer, rows) in peer_indexes {
        writer.in_catalog_of(&peer, |writer| writer.tables.indexes.restore(rows));
    }
    writer.tables.indexes.restore(local);
    writer.tables.last_index = reader.last_index;
    Ok(writer.tables)
}

/// Validates a dump by reading it like [`read`] and discarding the result.
///
/// # Errors
/// Returns the error that restoring the dump would return.
pub fn verify(state_bin: &mut dyn Read) -> Result<(), RestoreError> {
    walk(state_bin, Source::Raft, |reader| reader.writer = Writer::default()).map(drop)
}

/// Reads all records. Decoding takes about as long as inserting, so the two run on separate
/// threads.
fn walk(
    state_bin: &mut dyn Read,
    source: Source,
    after_batch: impl FnMut(&mut Reader) + Send,
) -> Result<Reader, RestoreError> {
    let mut input = BufReader::with_capacity(1 << 18, state_bin);
    let header = Header::read(&mut input)?;
    let version = header.cluster_version();
    if source == Source::Raft {
        UnsupportedVersion::check(version)?;
    }
    let mut reader = Reader { writer: Writer::default(), last_index: header.last_index, indexes: Vec::new() };
    reader.writer.tables.servers = header.servers;
    reader.writer.tables.cluster = ClusterTables { version, mismatches: header.replica_mismatches };
    let (rows, batches) = sync_channel(QUEUE_BATCHES);
    thread::scope(|scope| {
        let storing = scope.spawn(move || store(reader, batches, after_batch));
        let read = read_rows(&mut input, &rows);
        drop(rows);
        // A storing error takes precedence, because its record comes before the one that failed to
        // decode.
        let reader = storing.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        read.map(|()| reader)
    })
}

/// Rows per batch, and the number of batches by which decoding may run ahead of storing.
const BATCH_ROWS: usize = 128;
const QUEUE_BATCHES: usize = 16;

/// A decoded record: its number, its type, and a closure that stores it.
type Row = (usize, u8, StoreFn);
type StoreFn = Box<dyn FnOnce(&mut Reader) -> Result<(), InvalidRecord> + Send>;

/// Decodes rows until the input ends or the storing thread stops.
fn read_rows(input: &mut impl BufRead, rows: &SyncSender<Vec<Row>>) -> Result<(), RestoreError> {
    let mut records = Records { input, number: 0, node: None, record: Vec::with_capacity(1024) };
    let mut failure = None;
    let mut read = std::iter::from_fn(|| records.next().transpose());
    loop {
        let good = read.by_ref().take(BATCH_ROWS).map_while(|row| row.map_err(|error| failure = Some(error)).ok());
        let batch: Vec<Row> = good.collect();
        let is_last = batch.len() < BATCH_ROWS;
        // Send the rows that precede a decoding error before reporting it.
        if rows.send(batch).is_err() {
            return Ok(());
        }
        if is_last {
            return failure.map_or(Ok(()), Err);
        }
    }
}

/// Decodes the records of a dump.
struct Records<'a, R> {
    input: &'a mut R,
    number: usize,
    /// The node of the previous registration record.
    node: Option<PartialRegistration>,
    /// Buffer for a record that spans reads.
    record: Vec<u8>,
}

impl<R: BufRead> Records<'_, R> {
    fn next(&mut self) -> Result<Option<Row>, RestoreError> {
        let Some(kind) = next_byte(self.input)? else { return Ok(None) };
        let buffered = self.input.fill_buf().unwrap_or_default();
        let row = match read_row(kind, buffered, &mut self.node) {
            Ok((row, len)) => {
                self.input.consume(len);
                Ok(row)
            }
            // The record may be incomplete in the buffer: read all of it and retry.
            Err(_) => {
                self.record.clear();
                msgpack::read_value(self.input, &mut self.record)?;
                read_row(kind, &self.record, &mut self.node).map(|(row, _)| row)
            }
        };
        let number = self.number;
        self.number += 1;
        match row {
            Ok(row) => Ok(Some((number, kind, row))),
            Err(RecordError::Type(error)) => Err(error),
            Err(RecordError::Content(source)) => Err(RestoreError::Record { record: number, kind, source }),
        }
    }
}

/// Puts rows into the tables in their order.
fn store(
    mut reader: Reader,
    batches: Receiver<Vec<Row>>,
    mut after_batch: impl FnMut(&mut Reader),
) -> Result<Reader, RestoreError> {
    for batch in batches {
        for (record, kind, store) in batch {
            let mark = reader.writer.touched.mark();
            store(&mut reader).map_err(|source| RestoreError::Record { record, kind, source })?;
            reader.writer.touched.rewind(mark);
        }
        after_batch(&mut reader);
    }
    Ok(reader)
}

fn next_byte(input: &mut impl BufRead) -> io::Result<Option<u8>> {
    loop {
        match input.fill_buf() {
            Ok(bytes) => {
                let byte = bytes.first().copied();
                input.consume(usize::from(byte.is_some()));
                return Ok(byte);
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

enum RecordError {
    Type(RestoreError),
    Content(InvalidRecord),
}

impl From<msgpack::Error> for RecordError {
    fn from(error: msgpack::Error) -> Self {
        RecordError::Content(InvalidRecord::Msgpack(error))
    }
}

struct Reader {
    writer: Writer,
    last_index: Index,
    indexes: Vec<IndexEntry>,
}

/// Decodes the value at the start of `record` and returns it with its length.
fn decode<T: DeserializeOwned>(record: &[u8]) -> Result<(T, usize), RecordError> {
    Ok(msgpack::from_stored_prefix(record)?)
}

/// Decodes the record at the start of `record` and returns it with its length. `node` is the node
/// of the previous registration record.
fn read_row(kind: u8, record: &[u8], node: &mut Option<PartialRegistration>) -> Result<(StoreFn, usize), RecordError> {
    match kind {
        kind::REGISTER => {
            let (request, len) = read_registration(record, node)?;
            Ok((Box::new(|reader| reader.registration(request)), len))
        }
        kind::COORDINATES => row(record, |reader, rows: Vec<NodeCoordinate>| {
            let writer = reader.writer_at(reader.last_index);
            rows.into_iter().for_each(|row| writer.put_coordinate(row));
        }),
        kind::SESSION => row(record, |reader, row: Session| drop(reader.writer_at(row.modify_index).put_session(row))),
        kind::KVS => row(record, |reader, row: DirEntry| drop(reader.writer_at(row.modify_index).put_entry(row))),
        kind::TOMBSTONE => row(record, |reader, row: DirEntry| {
            reader.writer_at(row.modify_index).put_tombstone(row.key.as_bytes());
        }),
        kind::PREPARED_QUERY => {
            row(record, |reader, row: PreparedQuery| reader.writer_at(row.modify_index).put_query(row))
        }
        kind::AUTOPILOT => row(record, |reader, row: AutopilotConfig| {
            reader.writer.tables.autopilot = Some(Arc::new(row));
        }),
        kind::SYSTEM_METADATA => row(record, |reader, row: SystemMetadataEntry| {
            reader.writer_at(row.modify_index).put_system_metadata(row);
        }),
        kind::ACL_TOKEN => row(record, Reader::token),
        kind::ACL_POLICY => row(record, |reader, row: AclPolicy| reader.writer_at(row.modify_index).put_policy(row)),
        kind::ACL_ROLE => row(record, |reader, row: AclRole| reader.writer_at(row.modify_index).put_role(row)),
        kind::ACL_BINDING_RULE => {
            row(record, |reader, row: BindingRule| reader.writer_at(row.modify_index).put_rule(row))
        }
        kind::ACL_AUTH_METHOD => {
            row(record, |reader, row: AuthMethod| reader.writer_at(row.modify_index).put_method(row))
        }
        kind::CA => row(record, |reader, row: CaRoot| reader.writer_at(row.modify_index).put_ca_root(row)),
        kind::CA_PROVIDER_STATE => row(record, |reader, row: CaProviderState| {
            reader.writer_at(row.modify_index).put_ca_state(row);
        }),
        kind::CA_CONFIG => row(record, |reader, row: CaConfiguration| reader.writer.put_ca_config(row)),
        kind::SERVICE_VIRTUAL_IP => row(record, |reader, row: ServiceVirtualIp| {
            reader.writer_at(row.modify_index).put_virtual_ip(row);
        }),
        kind::FREE_VIRTUAL_IP => row(record, |reader, row: FreeVirtualIp| reader.writer.put_free_virtual_ip(&row)),
        kind::INTENTION => {
            row(record, |reader, row: Intention| reader.writer_at(row.modify_index).put_legacy_intention(&row))
        }
        kind::CONFIG_ENTRY => row(record, |reader, ConfigEntryRequest { entry: mut row, .. }| {
            if row.hash() == 0 {
                row.update_hash();
            }
            reader.writer_at(row.modify_index()).put_config_entry(Arc::new(row));
        }),
        kind::FEDERATION_STATE => row(record, |reader, FederationStateRequest { state, .. }| {
            if let Some(row) = state {
                reader.writer_at(row.modify_index).put_federation_state(row);
            }
        }),
        kind::INDEX => row(record, |reader, row| reader.indexes.push(row)),
        kind::PEERING => message(record, |reader, row: Peering| reader.writer_at(row.modify_index).put_peering(row)),
        kind::TRUST_BUNDLE => message(record, |reader, row: TrustBundle| {
            reader.writer_at(row.modify_index).put_trust_bundle(row);
        }),
        kind::PEERING_SECRETS => message(record, |reader, row| reader.writer.put_peering_secrets(row)),
        kind if ORDER.contains(&kind) || kind == kind::CHUNKING => {
            let len = msgpack::value_len(record)?;
            Ok((
                put(Bytes::copy_from_slice(&record[..len]), move |reader, record| reader.keep_opaque(kind, record)),
                len,
            ))
        }
        kind @ ENTERPRISE.. => Err(RecordError::Type(RestoreError::Enterprise(kind))),
        kind => Err(RecordError::Type(RestoreError::UnknownType(kind))),
    }
}

fn put<T: Send + 'static>(row: T, put: impl FnOnce(&mut Reader, T) + Send + 'static) -> StoreFn {
    Box::new(move |reader| {
        put(reader, row);
        Ok(())
    })
}

fn row<T>(
    record: &[u8],
    into_tables: impl FnOnce(&mut Reader, T) + Send + 'static,
) -> Result<(StoreFn, usize), RecordError>
where
    T: DeserializeOwned + Send + 'static,
{
    let (row, len) = decode(record)?;
    Ok((put(row, into_tables), len))
}

/// Decodes a row that Consul stores as a protobuf message.
fn message<T>(
    record: &[u8],
    into_tables: impl FnOnce(&mut Reader, T) + Send + 'static,
) -> Result<(StoreFn, usize), RecordError>
where
    T: prost::Message + Default + 'static,
{
    let (bytes, len) = decode::<Blob>(record)?;
    let row = T::decode(&*bytes.0).map_err(|error| RecordError::Content(error.into()))?;
    Ok((put(row, into_tables), len))
}

/// A registration record without the node's details. Every record repeats them, so they are decoded
/// once per node and skipped afterwards.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PartialRegistration {
    node: String,
    peer_name: String,
    service: Option<Arc<NodeService>>,
    check: Option<Arc<HealthCheck>>,
    checks: Option<Vec<Arc<HealthCheck>>>,
    time: Timestamp,
}

fn read_registration(
    record: &[u8],
    last: &mut Option<PartialRegistration>,
) -> Result<(RegisterRequest, usize), RecordError> {
    let (row, len): (PartialRegistration, usize) = decode(record)?;
    let has_content = row.service.is_some() || row.check.is_some() || row.checks.is_some();
    let is_known = last.as_ref().is_some_and(|last| last.node == row.node && last.peer_name == row.peer_name);
    if has_content && is_known {
        let PartialRegistration { node, peer_name, service, check, checks, time } = row;
        let request = RegisterRequest { node, peer_name, service, check, checks, time, ..RegisterRequest::default() };
        return Ok((request, len));
    }
    // Update `last` only on success, because a record that fails is decoded again.
    let whole = decode(record)?;
    *last = Some(PartialRegistration { node: row.node, peer_name: row.peer_name, ..PartialRegistration::default() });
    Ok(whole)
}

impl Reader {
    /// Returns the writer set to `index`, so that storing a row advances the table indexes to it.
    fn writer_at(&mut self, index: Index) -> &mut Writer {
        self.writer.index = index;
        &mut self.writer
    }

    /// Stores a token. Legacy tokens without an accessor are dropped: their rule language is
    /// obsolete, so they grant nothing.
    fn token(&mut self, mut row: AclToken) {
        if row.accessor_id.is_empty() || row.secret_id.is_empty() {
            return;
        }
        if row.hash.is_empty() {
            row.set_hash();
        }
        self.writer_at(row.modify_index).put_token(row);
    }

    fn keep_opaque(&mut self, kind: u8, record: Bytes) {
        Arc::make_mut(&mut self.writer.tables.opaque).entry(kind).or_default().push(record);
    }

    fn registration(&mut self, request: RegisterRequest) -> Result<(), InvalidRecord> {
        let last_index = self.last_index;
        match request.peer_name.clone().as_str() {
            "" => restore_rows(&mut self.writer, request, last_index),
            peer => self.writer.in_catalog_of(peer, |writer| restore_rows(writer, request, last_index)),
        }
    }
}

/// Stores the rows of a registration. A row without indexes gets the dump's last index.
fn restore_rows(writer: &mut Writer, request: RegisterRequest, last_index: Index) -> Result<(), InvalidRecord> {
    let stamp = |create: &mut Index, modify: &mut Index| {
        if *create == 0 {
            (*create, *modify) = (last_index, last_index);
        }
    };
    let has_content = request.service.is_some() || request_checks(&request).next().is_some();
    if !has_content || writer.tables.node(&request.node).is_none() {
        let mut node = request_node(&request);
        stamp(&mut node.create_index, &mut node.modify_index);
        writer.index = node.modify_index;
        writer.put_node(node);
    }
    let RegisterRequest { node, service, check, checks, time, .. } = request;
    if let Some(service) = service {
        let mut row = Arc::unwrap_or_clone(service);
        stamp(&mut row.create_index, &mut row.modify_index);
        writer.index = row.modify_index;
        writer.put_service(&node, row);
    }
    for check in check.into_iter().chain(checks.into_iter().flatten()) {
        let mut row = HealthCheck { since: time, ..Arc::unwrap_or_clone(check) };
        if !is_same(&row.node, &node) {
            return Err(InvalidRecord::ForeignCheck(row.check_id.clone()));
        }
        stamp(&mut row.create_index, &mut row.modify_index);
        writer.index = row.modify_index;
        writer.put_check(row);
    }
    Ok(())
}
