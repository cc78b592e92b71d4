//! Config entries: settings of the mesh that the servers keep, one file a family (`spec/mesh.md` 2).
//!
//! An entry is settled (defaults filled in, names in their usual letters), checked, and then stored. What it means together
//! with others is the business of [`graph`](super::graph) and [`chain`](super::chain).

pub mod api_gateway;
pub mod certificates;
pub mod defaults;
pub mod extensions;
pub mod gateways;
pub mod intentions;
pub mod parts;
pub mod resolver;
pub mod routing;
pub mod whole;

pub use api_gateway::{ApiGateway, BoundApiGateway, HttpRoute, TcpRoute};
pub use certificates::{FileSystemCertificate, InlineCertificate, JwtProvider};
pub use defaults::{ProxyDefaults, ServiceDefaults};
pub use gateways::{IngressGateway, TerminatingGateway};
pub use intentions::ServiceIntentions;
pub use resolver::ServiceResolver;
pub use routing::{ServiceRouter, ServiceSplitter};
pub use whole::{ExportedServices, MeshDefaults, SamenessGroup};

use crate::decode::fit;
use crate::shape::{PARTS, Record, Shape, Shaped};
use api_gateway::Status;
use blake2::Digest;
use blake2::digest::consts::U8;
use parts::Meta;
use serde::ser::{SerializeStruct, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tribune_types::Index;
use tribune_types::msgpack;
use tribune_types::validate::entry_name_error;

/// What every entry has.
pub trait Entry: Record + Shaped + Clone + Default + PartialEq {
    /// Its name.
    fn name(&self) -> &str;
    /// Gives it a name, if that is not always the same.
    fn set_name(&mut self, name: &str);
    /// Its metadata.
    fn meta(&self) -> &Meta;
    /// Hash of its content; indexes of its insert and of its last change.
    fn stamps(&self) -> [u64; 3];
    /// Sets the hash and the indexes.
    fn stamp(&mut self, stamps: [u64; 3]);
}

/// What holds for entries of a kind.
pub trait Rules {
    /// Fills in defaults and brings values into their usual form.
    fn settle(&mut self) {}

    /// Refuses a name that the kind does not have.
    ///
    /// # Errors
    /// The reference's words.
    fn check_name(&self) -> Result<(), String> {
        Ok(())
    }

    /// Refuses what contradicts itself.
    ///
    /// # Errors
    /// The reference's words.
    fn check(&self) -> Result<(), String>;

    /// What works and should not stay like that.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

macro_rules! stamped {
    ($name:ident, |$this:ident| $own:expr, |$to_name:ident, $value:ident| $set:expr) => {
        impl $crate::entries::Entry for $name {
            fn name(&self) -> &str {
                let $this = self;
                $own
            }
            fn set_name(&mut self, $value: &str) {
                let $to_name = self;
                $set
            }
            fn meta(&self) -> &$crate::entries::parts::Meta {
                &self.meta
            }
            fn stamps(&self) -> [u64; 3] {
                [self.hash, self.create_index, self.modify_index]
            }
            fn stamp(&mut self, stamps: [u64; 3]) {
                [self.hash, self.create_index, self.modify_index] = stamps;
            }
        }
    };
}
pub(crate) use stamped;

/// Declares entries: records with a name in front, and metadata, hash and indexes behind.
macro_rules! entries {
    ($($(#[$doc:meta])* $name:ident { $($rows:tt)* })*) => {
        $crate::shape::records! {$(
            $(#[$doc])*
            $name {
                /// Its name.
                "Name" => name: String, always;
                $($rows)*
                /// Metadata.
                "Meta" => meta: $crate::entries::parts::Meta;
                /// Of the content, to compare by.
                "Hash" => hash: u64;
                /// Raft index of the insert.
                "CreateIndex" => create_index: tribune_types::Index, always;
                /// Raft index of the last change.
                "ModifyIndex" => modify_index: tribune_types::Index, always;
            }
        )*}
        $($crate::entries::stamped!($name, |entry| &entry.name, |entry, name| name.clone_into(&mut entry.name));)*
    };
}
pub(crate) use entries;

stamped!(MeshDefaults, |_entry| whole::MESH, |_entry, _name| ());

/// Declares the kinds, in the order in which they are listed.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal;)*) => {
        /// A kind of entry.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $($(#[$doc])* $kind,)*
        }

        /// An entry of any kind.
        #[derive(Clone, Debug, PartialEq)]
        pub enum ConfigEntry {
            $($(#[$doc])* $kind(Box<$kind>),)*
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Kind] = &[$(Kind::$kind),*];
            /// Their names.
            pub const NAMES: &[&str] = &[$($name),*];

            /// Its name.
            pub fn name(self) -> &'static str {
                match self { $(Kind::$kind => $name,)* }
            }

            /// An entry that says nothing.
            pub fn empty(self) -> ConfigEntry {
                match self { $(Kind::$kind => ConfigEntry::$kind(Box::default()),)* }
            }

            /// What people may write for it.
            pub fn shape(self) -> &'static Shape {
                match self { $(Kind::$kind => &$kind::SHAPE,)* }
            }

            /// The entry in a value that has its shape, as agents show it.
            ///
            /// # Errors
            /// The value has another one.
            pub fn typed(self, value: Value) -> serde_json::Result<ConfigEntry> {
                Ok(match self { $(Kind::$kind => ConfigEntry::$kind(Box::new($kind::deserialize(value)?)),)* })
            }

            /// The entry in an encoded map.
            pub(crate) fn decode(self, bytes: &[u8]) -> Result<(ConfigEntry, usize), msgpack::Error> {
                Ok(match self { $(Kind::$kind => {
                    let (entry, length) = msgpack::from_prefix::<$kind>(bytes)?;
                    (ConfigEntry::$kind(Box::new(entry)), length)
                })* })
            }
        }

        impl ConfigEntry {
            /// Its kind.
            pub fn kind(&self) -> Kind {
                match self { $(ConfigEntry::$kind(_) => Kind::$kind,)* }
            }

            /// Its name.
            pub fn name(&self) -> &str {
                match self { $(ConfigEntry::$kind(entry) => entry.name(),)* }
            }

            /// Gives it a name, if its kind has more than one.
            pub fn set_name(&mut self, name: &str) {
                match self { $(ConfigEntry::$kind(entry) => entry.set_name(name),)* }
            }

            /// Its metadata.
            pub fn meta(&self) -> &Meta {
                match self { $(ConfigEntry::$kind(entry) => entry.meta(),)* }
            }

            /// Estimates the heap memory that a clone allocates.
            pub fn heap_bytes(&self) -> usize {
                match self { $(ConfigEntry::$kind(entry) => entry.heap_bytes(),)* }
            }

            fn stamps(&self) -> [u64; 3] {
                match self { $(ConfigEntry::$kind(entry) => entry.stamps(),)* }
            }

            fn stamp(&mut self, stamps: [u64; 3]) {
                match self { $(ConfigEntry::$kind(entry) => entry.stamp(stamps),)* }
            }

            fn settle_content(&mut self) {
                match self { $(ConfigEntry::$kind(entry) => entry.settle(),)* }
            }

            /// Refuses a name that its kind does not have.
            ///
            /// # Errors
            /// The reference's words.
            pub fn check_name(&self) -> Result<(), String> {
                match self { $(ConfigEntry::$kind(entry) => entry.check_name(),)* }
            }

            /// Refuses what contradicts itself.
            ///
            /// # Errors
            /// The reference's words.
            pub fn check(&self) -> Result<(), String> {
                self.check_name()?;
                if self.name().is_empty() {
                    return parts::refuse("Name is required");
                }
                // First, because validation compares and quotes the name once per list element.
                if let Some(why) = entry_name_error(self.name()) {
                    return parts::refuse(format!("Name {why}"));
                }
                match self { $(ConfigEntry::$kind(entry) => {
                    entry.overfull().map_or(Ok(()), |list| parts::refuse(format!("{list} has more than {PARTS} parts")))?;
                    entry.check()?;
                })* }
                wrong_name(&self.to_json()).map_or(Ok(()), Err)
            }

            /// What works and should not stay like that.
            pub fn warnings(&self) -> Vec<String> {
                match self { $(ConfigEntry::$kind(entry) => entry.warnings(),)* }
            }

            fn write<S: SerializeStruct>(&self, out: &mut S) -> Result<(), S::Error> {
                match self { $(ConfigEntry::$kind(entry) => entry.write(out),)* }
            }
        }

        $(impl $kind {
            /// The entry, if it is of this kind.
            pub fn of(entry: &ConfigEntry) -> Option<&$kind> {
                match entry {
                    ConfigEntry::$kind(entry) => Some(entry),
                    _ => None,
                }
            }
        })*

        $(impl From<$kind> for ConfigEntry {
            fn from(entry: $kind) -> ConfigEntry {
                ConfigEntry::$kind(Box::new(entry))
            }
        })*
    };
}

kinds! {
    /// How a service behaves.
    ServiceDefaults = "service-defaults";
    /// How all proxies behave.
    ProxyDefaults = "proxy-defaults";
    /// Requests go to one service or another by what they ask for.
    ServiceRouter = "service-router";
    /// Requests are spread over services.
    ServiceSplitter = "service-splitter";
    /// Which instances answer for a service.
    ServiceResolver = "service-resolver";
    /// A way into the mesh.
    IngressGateway = "ingress-gateway";
    /// A way out of the mesh.
    TerminatingGateway = "terminating-gateway";
    /// Who may call a service.
    ServiceIntentions = "service-intentions";
    /// What holds for the mesh as a whole.
    MeshDefaults = "mesh";
    /// Services that others may use.
    ExportedServices = "exported-services";
    /// Enterprise.
    SamenessGroup = "sameness-group";
    /// A way into the mesh whose routes are entries of their own.
    ApiGateway = "api-gateway";
    /// What the leader has bound to the ports of a gateway.
    BoundApiGateway = "bound-api-gateway";
    /// Where HTTP requests at a gateway go.
    HttpRoute = "http-route";
    /// Where connections at a gateway go.
    TcpRoute = "tcp-route";
    /// A certificate in files of the gateway.
    FileSystemCertificate = "file-system-certificate";
    /// A certificate with its key.
    InlineCertificate = "inline-certificate";
    /// Somebody whose tokens are believed.
    JwtProvider = "jwt-provider";
}

impl Kind {
    /// The kind of this name.
    ///
    /// # Errors
    /// `invalid config entry kind: <name>`.
    pub fn parse(name: &str) -> Result<Kind, String> {
        let found = Kind::ALL.iter().find(|kind| kind.name() == name);
        found.copied().ok_or_else(|| format!("invalid config entry kind: {name}"))
    }
}

impl ConfigEntry {
    /// Reads what people write, as JSON or from HCL.
    ///
    /// # Errors
    /// No kind, unknown keys, values that do not fit (`spec/mesh.md` 1).
    pub fn read(raw: Value) -> Result<ConfigEntry, String> {
        let Some(kind) = raw.get("Kind").or_else(|| raw.get("kind")) else {
            return Err("Payload does not contain a kind/Kind key at the top level".into());
        };
        let Value::String(kind) = kind else { return Err("Kind value in payload is not a string".into()) };
        let kind = Kind::parse(kind)?;
        let fitted = fit(raw, kind.shape())?;
        if let Some(list) = overfull_list(&fitted, kind.shape(), "") {
            return Err(format!("{list} has more than {PARTS} parts"));
        }
        kind.typed(fitted).map_err(|error| error.to_string())
    }

    /// Fills in defaults, brings values into their usual form and notes what they come to.
    pub fn settle(&mut self) {
        self.settle_content();
        self.seal();
    }

    /// Notes what the content comes to.
    pub fn seal(&mut self) {
        let [_, create_index, modify_index] = self.stamps();
        self.stamp([0; 3]);
        let mut hash = blake2::Blake2b::<U8>::new();
        hash.update(self.encoded().unwrap_or_default());
        self.stamp([u64::from_be_bytes(hash.finalize().into()), create_index, modify_index]);
    }

    /// Hash of its content; 0 when it was not settled.
    pub fn hash(&self) -> u64 {
        self.stamps()[0]
    }

    /// Forgets the hash.
    pub fn unseal(&mut self) {
        let [_, create_index, modify_index] = self.stamps();
        self.stamp([0, create_index, modify_index]);
    }

    /// Raft index of the insert.
    pub fn create_index(&self) -> Index {
        self.stamps()[1]
    }

    /// Raft index of the last change.
    pub fn modify_index(&self) -> Index {
        self.stamps()[2]
    }

    /// Sets the indexes of the insert and of the last change.
    pub fn set_indexes(&mut self, create_index: Index, modify_index: Index) {
        self.stamp([self.stamps()[0], create_index, modify_index]);
    }

    /// What the leader says of it; none for kinds of which it says nothing.
    pub fn status(&self) -> Option<&Status> {
        match self {
            ConfigEntry::ApiGateway(entry) => Some(&entry.status),
            ConfigEntry::HttpRoute(entry) => Some(&entry.status),
            ConfigEntry::TcpRoute(entry) => Some(&entry.status),
            _ => None,
        }
    }

    /// Notes what the leader says of it.
    pub fn set_status(&mut self, status: Status) {
        match self {
            ConfigEntry::ApiGateway(entry) => entry.status = status,
            ConfigEntry::HttpRoute(entry) => entry.status = status,
            ConfigEntry::TcpRoute(entry) => entry.status = status,
            _ => {}
        }
    }

    /// Takes over what the leader has said of the stored entry; who writes one has no say in that.
    pub fn keep_status(&mut self, stored: Option<&ConfigEntry>) {
        self.set_status(stored.and_then(ConfigEntry::status).cloned().unwrap_or_default());
    }

    /// They say the same.
    pub fn is_same(&self, other: &ConfigEntry) -> bool {
        let mut other = other.clone();
        other.stamp(self.stamps());
        *self == other
    }
}

/// Returns the key of a list or map with more than [`PARTS`] elements, before each element becomes a struct of hundreds of bytes.
fn overfull_list(value: &Value, shape: &Shape, key: &'static str) -> Option<&'static str> {
    match (value, shape) {
        (Value::Array(items), Shape::List(_)) if items.len() > PARTS => Some(key),
        (Value::Object(items), Shape::Map(_)) if items.len() > PARTS => Some(key),
        (Value::Array(items), Shape::List(shape)) => items.iter().find_map(|item| overfull_list(item, shape, key)),
        (Value::Object(items), Shape::Map(shape)) => items.values().find_map(|item| overfull_list(item, shape, key)),
        (Value::Object(given), Shape::Object(fields)) => {
            fields.iter().find_map(|field| overfull_list(given.get(field.name)?, field.shape, field.name))
        }
        _ => None,
    }
}

/// Fields with names of entries, services, peers and the like.
const NAMES: [&str; 3] = ["Name", "Service", "Peer"];

/// Fields whose content is that of others.
const OPAQUE: [&str; 3] = ["Arguments", "Config", "Meta"];

/// Says what is wrong with the first bad name of an entry. Stored entries may have such names: copies of them are not asked.
fn wrong_name(value: &Value) -> Option<String> {
    match value {
        Value::Array(parts) => parts.iter().find_map(wrong_name),
        Value::Object(fields) => fields.iter().find_map(|(key, value)| match value {
            Value::String(name) if NAMES.contains(&key.as_str()) => Some(format!("{key} {}", entry_name_error(name)?)),
            _ if OPAQUE.contains(&key.as_str()) => None,
            _ => wrong_name(value),
        }),
        _ => None,
    }
}

/// An entry with its kind in front of its fields.
struct Tagged<'a>(&'a ConfigEntry);

impl Serialize for Tagged<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_struct("ConfigEntry", 16)?;
        out.serialize_field("Kind", self.0.kind().name())?;
        self.0.write(&mut out)?;
        out.end()
    }
}

impl ConfigEntry {
    /// The map of its fields, encoded.
    pub(crate) fn encoded(&self) -> Result<Vec<u8>, msgpack::Error> {
        let bounds = msgpack::Bounds { depth: msgpack::STORED_DEPTH - 8, bytes: tribune_types::bounds::COMMAND_BYTES };
        let mut out = Vec::with_capacity(256);
        msgpack::to_end_within(bounds, &mut out, &Tagged(self))?;
        Ok(out)
    }

    /// As JSON.
    pub fn to_json(&self) -> Value {
        serde_json::to_value(Tagged(self)).unwrap_or_default()
    }
}

/// For people. On the wire entries have a form of their own: see [`wire`](crate::wire).
impl Serialize for ConfigEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Tagged(self).serialize(serializer)
    }
}
