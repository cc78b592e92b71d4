//! Entries on the wire and in snapshots: byte strings that hold values back to back, the kind in front of what belongs to it
//! (`spec/rpc.md` 5, `spec/snapshot.md` 3.4).

use crate::entries::{ConfigEntry, Kind};
use crate::resolve::ServiceConfig;
use serde::de::{self, Deserializer, Visitor};
use serde::ser::{self, Serializer};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use tribune_types::QueryMeta;
use tribune_types::msgpack::{self, Error, Shape};
use tribune_types::requests::{answers, writes};
use tribune_types::secret::hidden;

type Result<T, E = Error> = std::result::Result<T, E>;

/// What a [`ConfigEntryRequest`] does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConfigEntryOp {
    /// A snapshot or an old caller says nothing: the method decides.
    #[default]
    #[serde(rename = "")]
    Nothing,
    /// Stores the entry.
    Upsert,
    /// Stores it over the one that has its ModifyIndex.
    UpsertCas,
    /// The same with what the leader says of it.
    UpsertWithStatusCas,
    /// Removes it.
    Delete,
    /// Removes it if it has this ModifyIndex.
    DeleteCas,
}

/// A change of an entry.
#[derive(Clone, derive_more::Debug, PartialEq)]
pub struct ConfigEntryRequest {
    /// What is to be done.
    pub op: ConfigEntryOp,
    /// Target datacenter.
    pub datacenter: String,
    /// The entry.
    pub entry: ConfigEntry,
    /// Secret of the caller.
    #[debug("{}", hidden(token))]
    pub token: String,
    /// In the log: the index of the config entries against which the leader checked this change. Ignored in requests.
    pub checked_at: Option<tribune_types::Index>,
}

impl ConfigEntryRequest {
    /// For the log: who asked is settled by then.
    pub fn new(op: ConfigEntryOp, entry: ConfigEntry) -> ConfigEntryRequest {
        ConfigEntryRequest { op, datacenter: String::new(), entry, token: String::new(), checked_at: None }
    }
}

writes!(ConfigEntryRequest);

/// What became of a removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigEntryDeleteResponse {
    /// It is gone.
    pub deleted: bool,
}

/// An entry, if there is one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigEntryResponse {
    /// The entry.
    pub entry: Option<Arc<ConfigEntry>>,
    /// About the answer.
    pub meta: QueryMeta,
}

/// Entries of a kind, or of all.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexedConfigEntries {
    /// The kind that was asked for.
    pub kind: String,
    /// The entries.
    pub entries: Vec<Arc<ConfigEntry>>,
    /// About the answer.
    pub meta: QueryMeta,
}

/// Entries of different kinds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexedGenericConfigEntries {
    /// The entries.
    pub entries: Vec<Arc<ConfigEntry>>,
    /// About the answer.
    pub meta: QueryMeta,
}

/// What entries say about a proxy or a service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceConfigResponse {
    /// What they say.
    pub config: ServiceConfig,
    /// About the answer.
    pub meta: QueryMeta,
}

answers!(ConfigEntryResponse IndexedConfigEntries IndexedGenericConfigEntries ServiceConfigResponse);

/// A value that is written as one byte string.
trait Packed: Sized {
    /// Its content.
    fn pack(&self) -> Result<Vec<u8>>;
    /// The value of this content.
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

/// Values back to back, as they are written.
#[derive(Default)]
struct Out(Vec<u8>);

impl Out {
    fn put<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        msgpack::to_end_of(&mut self.0, value)
    }

    /// So many fields of a map follow.
    fn map(&mut self, fields: u16) {
        match u8::try_from(fields) {
            Ok(few @ 0..16) => self.0.push(0x80 | few),
            _ => {
                self.0.push(0xde);
                self.0.extend_from_slice(&fields.to_be_bytes());
            }
        }
    }

    /// The fields of several maps as one, behind those that the caller writes; `more` is their number.
    fn joined(&mut self, more: u16, maps: &[Vec<u8>], write: impl FnOnce(&mut Out) -> Result<()>) -> Result<()> {
        let mut fields = Vec::new();
        let mut count = u64::from(more);
        for map in maps {
            let mut map = In(map);
            count += map.container()?;
            fields.push(map.0);
        }
        self.map(u16::try_from(count).map_err(|_| Error("too many fields".into()))?);
        write(self)?;
        fields.into_iter().for_each(|fields| self.0.extend_from_slice(fields));
        Ok(())
    }

    /// An array's values follow.
    fn array(&mut self, length: usize) -> Result<()> {
        // the head of an array with so many values; each nil has one byte
        let head = msgpack::to_vec(&vec![(); length])?;
        self.0.extend_from_slice(&head[..head.len() - length]);
        Ok(())
    }

    /// The fields of an entry. Those of `proxy-defaults` stand in a byte string of their own.
    fn entry(&mut self, entry: &ConfigEntry) -> Result<()> {
        let fields = entry.encoded()?;
        if entry.kind() == Kind::ProxyDefaults {
            return self.put(&tribune_types::Blob::from(fields));
        }
        self.0.extend_from_slice(&fields);
        Ok(())
    }
}

/// Values back to back, as they are read.
struct In<'a>(&'a [u8]);

impl<'a> In<'a> {
    fn get<T: Deserialize<'a>>(&mut self) -> Result<T> {
        let (value, length) = msgpack::from_prefix(self.0)?;
        self.0 = &self.0[length..];
        Ok(value)
    }

    /// The next value as it stands.
    fn raw(&mut self) -> Result<&'a [u8]> {
        let (value, rest) = self.0.split_at(msgpack::value_len(self.0)?);
        self.0 = rest;
        Ok(value)
    }

    /// How many elements the next container has; they follow.
    fn container(&mut self) -> Result<u64> {
        let bad = || Error("a container is missing".into());
        let (&marker, rest) = self.0.split_first().ok_or_else(bad)?;
        if marker == 0xc0 {
            self.0 = rest;
            return Ok(0);
        }
        let shape = Shape::of(marker);
        let length = usize::from(shape.length_bytes);
        if !shape.container || rest.len() < length {
            return Err(bad());
        }
        let (length, rest) = rest.split_at(length);
        self.0 = rest;
        let counted = length.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        Ok(if length.is_empty() { shape.fixed } else { counted })
    }

    /// The fields of the next map.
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
        let is_text = matches!(value[0], 0xa0..=0xbf | 0xc4..=0xc6 | 0xd9..=0xdb);
        if is_text {
            let inner: tribune_types::Blob = msgpack::from_slice(value)?;
            return Ok(kind.decode(&inner.0)?.0);
        }
        Ok(kind.decode(value)?.0)
    }
}

fn kind(name: &str) -> Result<Kind> {
    Kind::parse(name).map_err(Error)
}

impl Packed for ConfigEntryRequest {
    fn pack(&self) -> Result<Vec<u8>> {
        let mut out = Out::default();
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
        let mut input = In(bytes);
        let kind = kind(&input.get::<String>()?)?;
        let mut request = ConfigEntryRequest::new(ConfigEntryOp::Nothing, kind.empty());
        for (name, value) in input.fields()? {
            match name.as_str() {
                "CheckedAt" => request.checked_at = msgpack::from_slice(value)?,
                "Datacenter" => request.datacenter = msgpack::from_slice(value)?,
                "Entry" => request.entry = In(value).entry(kind)?,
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
        let mut out = Out::default();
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
        let mut input = In(bytes);
        let entry = match input.get::<String>()?.as_str() {
            "" => None,
            name => Some(Arc::new(input.entry(kind(name)?)?)),
        };
        Ok(ConfigEntryResponse { entry, meta: input.get()? })
    }
}

impl Packed for IndexedConfigEntries {
    fn pack(&self) -> Result<Vec<u8>> {
        let mut out = Out::default();
        out.put(&self.entries.len())?;
        out.put(&self.kind)?;
        out.joined(2, &[msgpack::to_vec(&self.meta)?], |out| {
            out.put("Entries")?;
            out.array(self.entries.len())?;
            self.entries.iter().try_for_each(|entry| out.entry(entry))?;
            out.put("Kind")?;
            out.put(&self.kind)
        })?;
        Ok(out.0)
    }

    fn unpack(bytes: &[u8]) -> Result<Self> {
        let mut input = In(bytes);
        let _count: u64 = input.get()?;
        let asked: String = input.get()?;
        let meta = In(input.0).get()?;
        let mut entries = Vec::new();
        for (name, value) in input.fields()? {
            if name != "Entries" {
                continue;
            }
            let mut list = In(value);
            for _ in 0..list.container()? {
                entries.push(Arc::new(list.entry(kind(&own_kind(&asked, list.0)?)?)?));
            }
        }
        Ok(IndexedConfigEntries { kind: asked, entries, meta })
    }
}

/// The kind that was asked for, or the one that the next entry names.
fn own_kind(asked: &str, bytes: &[u8]) -> Result<String> {
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "PascalCase", default)]
    struct Named {
        kind: String,
    }
    if !asked.is_empty() {
        return Ok(asked.to_owned());
    }
    match msgpack::from_prefix::<Named>(bytes) {
        Ok((named, _)) => Ok(named.kind),
        // those of one kind alone stand in a byte string
        Err(_) => Ok(Kind::ProxyDefaults.name().to_owned()),
    }
}

impl Packed for IndexedGenericConfigEntries {
    fn pack(&self) -> Result<Vec<u8>> {
        let mut out = Out::default();
        out.put(&self.entries.len())?;
        for entry in &self.entries {
            out.put(entry.kind().name())?;
            out.entry(entry)?;
        }
        out.put(&self.meta)?;
        Ok(out.0)
    }

    fn unpack(bytes: &[u8]) -> Result<Self> {
        let mut input = In(bytes);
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
        let mut out = Out::default();
        out.joined(0, &[msgpack::to_vec(&self.config)?, msgpack::to_vec(&self.meta)?], |_| Ok(()))?;
        Ok(out.0)
    }

    fn unpack(bytes: &[u8]) -> Result<Self> {
        Ok(ServiceConfigResponse { config: msgpack::from_slice(bytes)?, meta: msgpack::from_slice(bytes)? })
    }
}
