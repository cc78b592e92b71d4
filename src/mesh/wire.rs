//! Encoding of config entries for RPC and snapshots. A message is a byte string of concatenated
//! MessagePack values, in which the kind precedes the entry (`spec/rpc.md` 5, `spec/snapshot.md`
//! 3.4).

use crate::entries::{ConfigEntry, Kind};
use crate::resolve::ServiceConfig;
use serde::de::{self, Deserializer, Visitor};
use serde::ser::{self, Serializer};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use tribune_codec::msgpack::{self, Error, Shape};
use tribune_messages::requests::{read_replies, writes};
use tribune_types::QueryMeta;
use tribune_types::secret::hidden;

type Result<T, E = Error> = std::result::Result<T, E>;

/// The operation of a [`ConfigEntryRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConfigEntryOp {
    /// Unspecified, as in snapshots and from old clients. The RPC method determines the operation.
    #[default]
    #[serde(rename = "")]
    Nothing,
    /// Stores the entry.
    Upsert,
    /// Stores the entry if its `ModifyIndex` matches the stored one.
    UpsertCas,
    /// Like `UpsertCas`, but also stores the status written by the leader.
    UpsertWithStatusCas,
    /// Deletes the entry.
    Delete,
    /// Deletes the entry if its `ModifyIndex` matches the stored one.
    DeleteCas,
}

/// A request to write or delete a config entry.
#[derive(Clone, derive_more::Debug, PartialEq)]
pub struct ConfigEntryRequest {
    /// Operation to perform.
    pub op: ConfigEntryOp,
    /// Target datacenter.
    pub datacenter: String,
    /// Entry to write or delete.
    pub entry: ConfigEntry,
    /// ACL token of the caller.
    #[debug("{}", hidden(token))]
    pub token: String,
    /// In the Raft log, the index of the config entries against which the leader checked this
    /// change. Ignored in requests.
    pub checked_at: Option<tribune_types::Index>,
}

impl ConfigEntryRequest {
    /// Creates a request for the Raft log. It has no token, because authorization has already
    /// happened.
    pub fn new(op: ConfigEntryOp, entry: ConfigEntry) -> ConfigEntryRequest {
        ConfigEntryRequest { op, datacenter: String::new(), entry, token: String::new(), checked_at: None }
    }
}

writes!(ConfigEntryRequest);

/// The response to a delete request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigEntryDeleteResponse {
    /// Whether the entry was deleted.
    pub deleted: bool,
}

/// The response to a query for one entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigEntryResponse {
    /// The entry, if it exists.
    pub entry: Option<Arc<ConfigEntry>>,
    /// Query metadata.
    pub meta: QueryMeta,
}

/// The entries of one kind, or of all kinds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexedConfigEntries {
    /// Requested kind; empty for all.
    pub kind: String,
    /// The entries.
    pub entries: Vec<Arc<ConfigEntry>>,
    /// Query metadata.
    pub meta: QueryMeta,
}

/// Entries of different kinds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexedGenericConfigEntries {
    /// The entries.
    pub entries: Vec<Arc<ConfigEntry>>,
    /// Query metadata.
    pub meta: QueryMeta,
}

/// The central configuration of a proxy or service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceConfigResponse {
    /// Resolved configuration.
    pub config: ServiceConfig,
    /// Query metadata.
    pub meta: QueryMeta,
}

read_replies!(ConfigEntryResponse IndexedConfigEntries IndexedGenericConfigEntries ServiceConfigResponse);

/// A message that is serialized as a single byte string.
trait Packed: Sized {
    /// Encodes the content of the byte string.
    fn pack(&self) -> Result<Vec<u8>>;
    /// Decodes the content of the byte string.
    fn unpack(bytes: &[u8]) -> Result<Self>;
}

macro_rules! packed {
    ($($name:ident)*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_bytes(&self.pack().map_err(|error| ser::Error::custom(error.0))?)
            }
        }
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_bytes(Unpack(PhantomData))
            }
        }
    )*};
}
packed!(ConfigEntryRequest ConfigEntryResponse IndexedConfigEntries IndexedGenericConfigEntries ServiceConfigResponse);

struct Unpack<T>(PhantomData<T>);

impl<T: Packed> Visitor<'_> for Unpack<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a byte string with values")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<T, E> {
        T::unpack(bytes).map_err(|error| E::custom(error.0))
    }
}

/// Writes concatenated MessagePack values.
#[derive(Default)]
struct Writer(Vec<u8>);

impl Writer {
    fn put<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        msgpack::append(&mut self.0, value)
    }

    /// Writes the header of a map with this many fields.
    fn map(&mut self, fields: u16) {
        match u8::try_from(fields) {
            Ok(few @ 0..16) => self.0.push(0x80 | few),
            _ => {
                self.0.push(0xde);
                self.0.extend_from_slice(&fields.to_be_bytes());
            }
        }
    }

    /// Writes one map that has `extra_fields` fields from `write`, followed by the fields of all
    /// `maps`.
    fn merged_map(
        &mut self,
        extra_fields: u16,
        maps: &[Vec<u8>],
        write: impl FnOnce(&mut Writer) -> Result<()>,
    ) -> Result<()> {
        let mut fields = Vec::new();
        let mut count = u64::from(extra_fields);
        for map in maps {
            let mut map = Reader(map);
            count += map.container()?;
            fields.push(map.0);
        }
        self.map(u16::try_from(count).map_err(|_| Error("too many fields".into()))?);
        write(self)?;
        fields.into_iter().for_each(|fields| self.0.extend_from_slice(fields));
        Ok(())
    }

    /// Writes the header of an array.
    fn array(&mut self, length: usize) -> Result<()> {
        // Encode an array of nils, which take one byte each, and keep only its header.
        let head = msgpack::to_vec(&vec![(); length])?;
        self.0.extend_from_slice(&head[..head.len() - length]);
        Ok(())
    }

    /// Writes the fields of an entry. Those of `proxy-defaults` are wrapped in a byte string.
    fn entry(&mut self, entry: &ConfigEntry) -> Result<()> {
        let fields = entry.encoded()?;
        if entry.kind() == Kind::ProxyDefaults {
            return self.put(&tribune_types::Blob::from(fields));
        }
        self.0.extend_from_slice(&fields);
        Ok(())
    }
}

/// Reads concatenated MessagePack values.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn get<T: Deserialize<'a>>(&mut self) -> Result<T> {
        let (value, length) = msgpack::from_prefix(self.0)?;
        self.0 = &self.0[length..];
        Ok(value)
    }

    /// Returns the next value without decoding it.
    fn raw(&mut self) -> Result<&'a [u8]> {
        let (value, rest) = self.0.split_at(msgpack::value_len(self.0)?);
        self.0 = rest;
        Ok(value)
    }

    /// Reads the header of a map or array and returns its length.
    fn container(&mut self) -> Result<u64> {
        let bad = || Error("expected a map or an array".into());
        let (&marker, rest) = self.0.split_first().ok_or_else(bad)?;
        if marker == 0xc0 {
            self.0 = rest;
            return Ok(0);
        }
        let shape = Shape::for_marker(marker);
        let length = usize::from(shape.length_bytes);
        if !shape.container || rest.len() < length {
            return Err(bad());
        }
        let (length, rest) = rest.split_at(length);
        self.0 = rest;
        let counted = length.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        Ok(if length.is_empty() { shape.fixed } else { counted })
    }

    /// Reads a map and returns its keys with their undecoded values.
    fn fields(&mut self) -> Result<Vec<(String, &'a [u8])>> {
        let count = self.container()?;
        let mut fields = Vec::new();
        for _ in 0..count {
            fields.push((self.get()?, self.raw()?));
        }
        Ok(fields)
    }

    fn entry(&mut self, kind: Kind) -> Result<ConfigEntry> {
        let value = self.raw()?;
        let is_byte_string = matches!(value[0], 0xa0..=0xbf | 0xc4..=0xc6 | 0xd9..=0xdb);
        if is_byte_string {
            let inner: tribune_types::Blob = msgpack::from_slice(value)?;
            return Ok(kind.decode(&inner.0)?.0);
        }
        Ok(kind.decode(value)?.0)
    }
}

fn kind(name: &str) -> Result<Kind> {
    Kind::parse(name).map_err(|error| Error(error.to_string()))
}

impl Packed for ConfigEntryRequest {
    fn pack(&self) -> Result<Vec<u8>> {
        let mut out = Writer::default();
        out.put(self.entry.kind().name())?;
        out.map(4 + u16::from(self.checked_at.is_some()));
        if let Some(index) = self.checked_at {
            out.put("CheckedAt")?;
            out.put(&index)?;
        }
        out.put("Datacenter")?;
        out.put(&self.datacenter)?;
        out.put("Entry")?;
        out.entry(&self.entry)?;
        out.put("Op")?;
        out.put(&self.op)?;
        out.put("Token")?;
        out.put(&self.token)?;
        Ok(out.0)
    }

    fn unpack(bytes: &[u8]) -> Result<Self> {
        let mut input = Reader(bytes);
        let kind = kind(&input.get::<String>()?)?;
        let mut request = ConfigEntryRequest::new(ConfigEntryOp::Nothing, kind.empty());
        for (name, value) in input.fields()? {
            match name.as_str() {
                "CheckedAt" => request.checked_at = msgpack::from_slice(value)?,
                "Datacenter" => request.datacenter = msgpack::from_slice(value)?,
                "Entry" => request.entry = Reader(value).entry(kind)?,
                "Op" => request.op = msgpack::from_slice(value)?,
                "Token" => request.token = msgpack::from_slice(value)?,
                _ => {}
            }
        }
        Ok(request)
    }
}

impl Packed for ConfigEntryResponse {
    fn pack(&self) -> Result<Vec<u8>> {
        let mut out = Writer::default();
        match &self.entry {
            Some(entry) => {
                out.put(entry.kind().name())?;
                out.entry(entry)?;
            }
            None => out.put("")?,
        }
        out.put(&self.meta)?;
        Ok(out.0)
    }

    fn unpack(bytes: &[u8]) -> Result<Self> {
        let mut input = Reader(bytes);
        let entry = match input.get::<String>()?.as_str() {
            "" => None,
            name => Some(Arc::new(input.entry(kind(name)?)?)),
        };
        Ok(ConfigEntryResponse { entry, meta: input.get()? })
    }
}

impl Packed for IndexedConfigEntries {
    fn pack(&self) -> Result<Vec<u8>> {
        let mut out = Writer::default();
        out.put(&self.entries.len())?;
        out.put(&self.kind)?;
        out.merged_map(2, &[msgpack::to_vec(&self.meta)?], |out| {
            out.put("Entries")?;
            out.array(self.entries.len())?;
            self.entries.iter().try_for_each(|entry| out.entry(entry))?;
            out.put("Kind")?;
            out.put(&self.kind)
        })?;
        Ok(out.0)
    }

    fn unpack(bytes: &[u8]) -> Result<Self> {
        let mut input = Reader(bytes);
        let _count: u64 = input.get()?;
        let requested: String = input.get()?;
        let meta = Reader(input.0).get()?;
        let mut entries = Vec::new();
        for (name, value) in input.fields()? {
            if name != "Entries" {
                continue;
            }
            let mut list = Reader(value);
            for _ in 0..list.container()? {
                entries.push(Arc::new(list.entry(kind(&entry_kind(&requested, list.0)?)?)?));
            }
        }
        Ok(IndexedConfigEntries { kind: requested, entries, meta })
    }
}

/// Returns the requested kind or, if that is empty, the kind that the next entry names.
fn entry_kind(requested: &str, bytes: &[u8]) -> Result<String> {
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Named {
        kind: String,
    }
    if !requested.is_empty() {
        return Ok(requested.to_owned());
    }
    match msgpack::from_prefix::<Named>(bytes) {
        Ok((named, _)) => Ok(named.kind),
        // Only `proxy-defaults` is wrapped in a byte string.
        Err(_) => Ok(Kind::ProxyDefaults.name().to_owned()),
    }
}

impl Packed for IndexedGenericConfigEntries {
    fn pack(&self) -> Result<Vec<u8>> {
        let mut out = Writer::default();
        out.put(&self.entries.len())?;
        for entry in &self.entries {
            out.put(entry.kind().name())?;
            out.entry(entry)?;
        }
        out.put(&self.meta)?;
        Ok(out.0)
    }

    fn unpack(bytes: &[u8]) -> Result<Self> {
        let mut input = Reader(bytes);
        let count: u64 = input.get()?;
        let mut entries = Vec::new();
        for _ in 0..count {
            let kind = kind(&input.get::<String>()?)?;
            entries.push(Arc::new(input.entry(kind)?));
        }
        Ok(IndexedGenericConfigEntries { entries, meta: input.get()? })
    }
}

impl Packed for ServiceConfigResponse {
    fn pack(&self) -> Result<Vec<u8>> {
        let mut out = Writer::default();
        out.merged_map(0, &[msgpack::to_vec(&self.config)?, msgpack::to_vec(&self.meta)?], |_| Ok(()))?;
        Ok(out.0)
    }

    fn unpack(bytes: &[u8]) -> Result<Self> {
        Ok(ServiceConfigResponse { config: msgpack::from_slice(bytes)?, meta: msgpack::from_slice(bytes)? })
    }
}
