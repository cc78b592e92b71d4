//! Config entries: the mesh configuration stored on the servers, with one module per family of
//! kinds (`spec/mesh.md` 2).
//!
//! An entry is normalized (defaults filled in, case canonicalized), validated and then stored.
//! Validation across entries is done by [`graph`](super::graph) and [`chain`](super::chain).

pub mod api_gateway;
pub mod certificates;
pub mod defaults;
pub mod exported_services;
pub mod extensions;
pub mod gateways;
pub mod intentions;
pub mod mesh;
pub mod parts;
pub mod resolver;
pub mod routing;

pub use api_gateway::{ApiGateway, BoundApiGateway, HttpRoute, TcpRoute};
pub use certificates::{FileSystemCertificate, InlineCertificate, JwtProvider};
pub use defaults::{ProxyDefaults, ServiceDefaults};
pub use exported_services::{ExportedServices, SamenessGroup};
pub use gateways::{IngressGateway, TerminatingGateway};
pub use intentions::ServiceIntentions;
pub use mesh::MeshDefaults;
pub use resolver::ServiceResolver;
pub use routing::{ServiceRouter, ServiceSplitter};

use crate::decode::coerce;
use crate::shape::{MAX_ELEMENTS, Record, Shape, Shaped};
use crate::{DecodeError, ErrorList};
use api_gateway::Status;
use blake2::Digest;
use blake2::digest::consts::U8;
use parts::Meta;
use serde::ser::{SerializeStruct, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tribune_codec::msgpack;
use tribune_types::Index;
use tribune_types::validate::entry_name_error;

/// The fields common to all config entries.
pub trait Entry: Record + Shaped + Clone + Default + PartialEq {
    /// Returns the entry's name.
    fn name(&self) -> &str;
    /// Sets the name, unless the kind has a fixed one.
    fn set_name(&mut self, name: &str);
    /// Returns the entry's metadata.
    fn meta(&self) -> &Meta;
    /// Returns the content hash, the create index and the modify index.
    fn stamps(&self) -> [u64; 3];
    /// Sets the hash and the indexes.
    fn stamp(&mut self, stamps: [u64; 3]);
}

/// Normalization and validation for one kind of entry.
pub trait Validate {
    /// The reason why an entry of this kind is invalid.
    type Error: Into<EntryError>;

    /// Fills in defaults and converts values to their canonical form.
    fn normalize(&mut self) {}

    /// Validates the entry's name.
    ///
    /// # Errors
    /// Returns Consul's error message if the name is not allowed for this kind.
    fn check_name(&self) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Validates the entry on its own.
    ///
    /// # Errors
    /// Returns Consul's error message if the entry is invalid.
    fn check(&self) -> Result<(), Self::Error>;

    /// Returns warnings about settings that are valid but not recommended.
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

/// Declares config entry types: records that start with a name and end with metadata, hash and
/// indexes.
macro_rules! entries {
    ($($(#[$doc:meta])* $name:ident { $($rows:tt)* })*) => {
        $crate::shape::records! {$(
            $(#[$doc])*
            $name {
                /// Name of the entry.
                "Name" => name: String, always;
                $($rows)*
                /// Metadata.
                "Meta" => meta: $crate::entries::parts::Meta;
                /// Content hash, used to compare entries.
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

stamped!(MeshDefaults, |_entry| mesh::MESH, |_entry, _name| ());

/// Declares the config entry kinds, in listing order.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal;)*) => {
        /// The kind of a config entry.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $($(#[$doc])* $kind,)*
        }

        /// A config entry of any kind.
        #[derive(Clone, Debug, PartialEq)]
        pub enum ConfigEntry {
            $($(#[$doc])* $kind(Box<$kind>),)*
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Kind] = &[$(Kind::$kind),*];
            /// The names of all kinds.
            pub const NAMES: &[&str] = &[$($name),*];

            /// Returns the name of the kind, such as `service-defaults`.
            pub fn name(self) -> &'static str {
                match self { $(Kind::$kind => $name,)* }
            }

            /// Returns an entry of this kind with default values.
            pub fn empty(self) -> ConfigEntry {
                match self { $(Kind::$kind => ConfigEntry::$kind(Box::default()),)* }
            }

            /// Returns the schema of user input for this kind.
            pub fn shape(self) -> &'static Shape {
                match self { $(Kind::$kind => &$kind::SHAPE,)* }
            }

            /// Deserializes an entry from JSON in the form that the HTTP API returns.
            ///
            /// # Errors
            /// Returns an error if the value does not match the kind's schema.
            pub fn typed(self, value: Value) -> serde_json::Result<ConfigEntry> {
                Ok(match self { $(Kind::$kind => ConfigEntry::$kind(Box::new($kind::deserialize(value)?)),)* })
            }

            /// Decodes an entry from a MessagePack map and returns it with the number of bytes
            /// read.
            pub(crate) fn decode(self, bytes: &[u8]) -> Result<(ConfigEntry, usize), msgpack::Error> {
                Ok(match self { $(Kind::$kind => {
                    let (entry, length) = msgpack::from_prefix::<$kind>(bytes)?;
                    (ConfigEntry::$kind(Box::new(entry)), length)
                })* })
            }
        }

        impl ConfigEntry {
            /// Returns the entry's kind.
            pub fn kind(&self) -> Kind {
                match self { $(ConfigEntry::$kind(_) => Kind::$kind,)* }
            }

            /// Returns the entry's name.
            pub fn name(&self) -> &str {
                match self { $(ConfigEntry::$kind(entry) => entry.name(),)* }
            }

            /// Sets the name, unless the kind has a fixed one.
            pub fn set_name(&mut self, name: &str) {
                match self { $(ConfigEntry::$kind(entry) => entry.set_name(name),)* }
            }

            /// Returns the entry's metadata.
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

            fn normalize_content(&mut self) {
                match self { $(ConfigEntry::$kind(entry) => entry.normalize(),)* }
            }

            /// Validates the entry's name.
            ///
            /// # Errors
            /// Returns Consul's error message if the name is not allowed for this kind.
            pub fn check_name(&self) -> Result<(), EntryError> {
                match self { $(ConfigEntry::$kind(entry) => Ok(entry.check_name()?),)* }
            }

            /// Validates the entry on its own.
            ///
            /// # Errors
            /// Returns Consul's error message if the entry is invalid.
            pub fn check(&self) -> Result<(), EntryError> {
                self.check_name()?;
                if self.name().is_empty() {
                    return Err(EntryError::MissingName);
                }
                // First, because validation compares and quotes the name once per list element.
                if let Some(reason) = entry_name_error(self.name()) {
                    return Err(EntryError::InvalidName { field: "Name", reason });
                }
                match self { $(ConfigEntry::$kind(entry) => {
                    entry.overfull().map_or(Ok(()), |list| Err(EntryError::TooManyElements(list)))?;
                    entry.check()?;
                })* }
                find_invalid_name(&self.to_json()).map_or(Ok(()), Err)
            }

            /// Returns warnings about settings that are valid but not recommended.
            pub fn warnings(&self) -> Vec<String> {
                match self { $(ConfigEntry::$kind(entry) => entry.warnings(),)* }
            }

            fn write<S: SerializeStruct>(&self, out: &mut S) -> Result<(), S::Error> {
                match self { $(ConfigEntry::$kind(entry) => entry.write(out),)* }
            }
        }

        $(impl $kind {
            /// Returns the entry if it is of this kind.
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
    /// Defaults for one service.
    ServiceDefaults = "service-defaults";
    /// Defaults for all proxies.
    ProxyDefaults = "proxy-defaults";
    /// L7 routing rules for a service.
    ServiceRouter = "service-router";
    /// Weighted traffic splitting for a service.
    ServiceSplitter = "service-splitter";
    /// Subsets, redirects and failover for a service.
    ServiceResolver = "service-resolver";
    /// Listeners of an ingress gateway.
    IngressGateway = "ingress-gateway";
    /// External services behind a terminating gateway.
    TerminatingGateway = "terminating-gateway";
    /// Intentions of a destination service.
    ServiceIntentions = "service-intentions";
    /// Mesh-wide settings.
    MeshDefaults = "mesh";
    /// Services exported to cluster peers.
    ExportedServices = "exported-services";
    /// Consul Enterprise only.
    SamenessGroup = "sameness-group";
    /// Listeners of an API gateway. Its routes are separate entries.
    ApiGateway = "api-gateway";
    /// The routes that the leader has bound to an API gateway's listeners.
    BoundApiGateway = "bound-api-gateway";
    /// An HTTP route of an API gateway.
    HttpRoute = "http-route";
    /// A TCP route of an API gateway.
    TcpRoute = "tcp-route";
    /// A certificate stored in files on the gateway's host.
    FileSystemCertificate = "file-system-certificate";
    /// A certificate and private key stored in the entry.
    InlineCertificate = "inline-certificate";
    /// A trusted JWT issuer.
    JwtProvider = "jwt-provider";
}

impl Kind {
    /// Parses the name of a kind.
    ///
    /// # Errors
    /// Returns `invalid config entry kind: <name>` for an unknown name.
    pub fn parse(name: &str) -> Result<Kind, UnknownKind> {
        let found = Kind::ALL.iter().find(|kind| kind.name() == name);
        found.copied().ok_or_else(|| UnknownKind(name.to_owned()))
    }
}

impl ConfigEntry {
    /// Parses an entry from user input, given as JSON or converted from HCL.
    ///
    /// # Errors
    /// Returns an error if the kind is missing, a key is unknown or a value has the wrong type
    /// (`spec/mesh.md` 1).
    pub fn read(raw: Value) -> Result<ConfigEntry, ReadError> {
        let Some(kind) = raw.get("Kind").or_else(|| raw.get("kind")) else {
            return Err(ReadError::MissingKind);
        };
        let Value::String(kind) = kind else { return Err(ReadError::KindNotString) };
        let kind = Kind::parse(kind)?;
        let coerced = coerce(raw, kind.shape())?;
        if let Some(list) = overfull_list(&coerced, kind.shape(), "") {
            return Err(ReadError::TooManyElements(list));
        }
        Ok(kind.typed(coerced).map_err(DecodeError::from)?)
    }

    /// Fills in defaults, converts values to their canonical form and updates the content hash.
    pub fn normalize(&mut self) {
        self.normalize_content();
        self.update_hash();
    }

    /// Recomputes the content hash.
    pub fn update_hash(&mut self) {
        let [_, create_index, modify_index] = self.stamps();
        self.stamp([0; 3]);
        let mut hash = blake2::Blake2b::<U8>::new();
        hash.update(self.encoded().unwrap_or_default());
        self.stamp([u64::from_be_bytes(hash.finalize().into()), create_index, modify_index]);
    }

    /// Returns the content hash, or 0 if the entry has not been normalized.
    pub fn hash(&self) -> u64 {
        self.stamps()[0]
    }

    /// Resets the content hash to 0.
    pub fn clear_hash(&mut self) {
        let [_, create_index, modify_index] = self.stamps();
        self.stamp([0, create_index, modify_index]);
    }

    /// Returns the Raft index at which the entry was created.
    pub fn create_index(&self) -> Index {
        self.stamps()[1]
    }

    /// Returns the Raft index of the last change.
    pub fn modify_index(&self) -> Index {
        self.stamps()[2]
    }

    /// Sets the create and modify indexes.
    pub fn set_indexes(&mut self, create_index: Index, modify_index: Index) {
        self.stamp([self.stamps()[0], create_index, modify_index]);
    }

    /// Returns the status written by the leader, or `None` for kinds that have no status.
    pub fn status(&self) -> Option<&Status> {
        match self {
            ConfigEntry::ApiGateway(entry) => Some(&entry.status),
            ConfigEntry::HttpRoute(entry) => Some(&entry.status),
            ConfigEntry::TcpRoute(entry) => Some(&entry.status),
            _ => None,
        }
    }

    /// Sets the status, for kinds that have one.
    pub fn set_status(&mut self, status: Status) {
        match self {
            ConfigEntry::ApiGateway(entry) => entry.status = status,
            ConfigEntry::HttpRoute(entry) => entry.status = status,
            ConfigEntry::TcpRoute(entry) => entry.status = status,
            _ => {}
        }
    }

    /// Copies the status from the stored entry. Clients cannot set it.
    pub fn keep_status(&mut self, stored: Option<&ConfigEntry>) {
        self.set_status(stored.and_then(ConfigEntry::status).cloned().unwrap_or_default());
    }

    /// Returns whether two entries are equal, ignoring hash and indexes.
    pub fn is_same(&self, other: &ConfigEntry) -> bool {
        let mut other = other.clone();
        other.stamp(self.stamps());
        *self == other
    }
}

/// Returns the key of a list or map with more than [`MAX_ELEMENTS`] elements. This runs before
/// deserialization, which turns each element into a struct of hundreds of bytes.
fn overfull_list(value: &Value, shape: &Shape, key: &'static str) -> Option<&'static str> {
    match (value, shape) {
        (Value::Array(items), Shape::List(_)) if items.len() > MAX_ELEMENTS => Some(key),
        (Value::Object(items), Shape::Map(_)) if items.len() > MAX_ELEMENTS => Some(key),
        (Value::Array(items), Shape::List(shape)) => items.iter().find_map(|item| overfull_list(item, shape, key)),
        (Value::Object(items), Shape::Map(shape)) => items.values().find_map(|item| overfull_list(item, shape, key)),
        (Value::Object(object), Shape::Object(fields)) => {
            fields.iter().find_map(|field| overfull_list(object.get(field.name)?, field.shape, field.name))
        }
        _ => None,
    }
}

/// Fields that hold names of entries, services or peers.
const NAMES: [&str; 3] = ["Name", "Service", "Peer"];

/// Fields with free-form content, which is not validated.
const OPAQUE: [&str; 3] = ["Arguments", "Config", "Meta"];

/// Returns the error for the first invalid name in an entry. Stored entries may have such names, so
/// replicated entries are not checked.
fn find_invalid_name(value: &Value) -> Option<EntryError> {
    match value {
        Value::Array(parts) => parts.iter().find_map(find_invalid_name),
        Value::Object(fields) => fields.iter().find_map(|(key, value)| match value {
            Value::String(name) => {
                let field = NAMES.into_iter().find(|field| field == key)?;
                Some(EntryError::InvalidName { field, reason: entry_name_error(name)? })
            }
            _ if OPAQUE.contains(&key.as_str()) => None,
            _ => find_invalid_name(value),
        }),
        _ => None,
    }
}

/// Serializes an entry with `Kind` as its first field.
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
    /// Encodes the entry as a MessagePack map.
    pub(crate) fn encoded(&self) -> Result<Vec<u8>, msgpack::Error> {
        let bounds = msgpack::Bounds { depth: msgpack::STORED_DEPTH - 8, bytes: tribune_types::bounds::COMMAND_BYTES };
        let mut out = Vec::with_capacity(256);
        msgpack::append_within(bounds, &mut out, &Tagged(self))?;
        Ok(out)
    }

    /// Converts the entry to JSON.
    pub fn to_json(&self) -> Value {
        serde_json::to_value(Tagged(self)).unwrap_or_default()
    }
}

/// The user-facing format. RPC and Raft use a different one: see [`wire`](crate::wire).
impl Serialize for ConfigEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Tagged(self).serialize(serializer)
    }
}

/// A name that is not that of a config entry kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid config entry kind: {0}")]
pub struct UnknownKind(pub String);

/// An error parsing a config entry from user input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The input has no `Kind`.
    #[error("Payload does not contain a kind/Kind key at the top level")]
    MissingKind,
    /// `Kind` is not a string.
    #[error("Kind value in payload is not a string")]
    KindNotString,
    /// `Kind` is not a config entry kind.
    #[error(transparent)]
    UnknownKind(#[from] UnknownKind),
    /// The input does not match the schema of its kind.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// This list or map is too long.
    #[error("{0} has more than {MAX_ELEMENTS} elements")]
    TooManyElements(&'static str),
}

/// The reason why a config entry is invalid on its own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The entry has no name.
    #[error("Name is required")]
    MissingName,
    /// A name in the entry is too long or cannot be printed.
    #[error("{field} {reason}")]
    InvalidName {
        /// Name of the field.
        field: &'static str,
        /// The cause.
        reason: String,
    },
    /// This list or map is too long.
    #[error("{0} has more than {MAX_ELEMENTS} elements")]
    TooManyElements(&'static str),
    /// Invalid metadata, for a kind that has no other checks.
    #[error(transparent)]
    Meta(#[from] ErrorList<parts::MetaError>),
    /// An invalid `service-defaults` entry.
    #[error(transparent)]
    ServiceDefaults(#[from] defaults::ServiceDefaultsError),
    /// An invalid `proxy-defaults` entry.
    #[error(transparent)]
    ProxyDefaults(#[from] defaults::ProxyDefaultsError),
    /// An invalid `service-router` entry.
    #[error(transparent)]
    Router(#[from] routing::RouterError),
    /// An invalid `service-splitter` entry.
    #[error(transparent)]
    Splitter(#[from] routing::SplitterError),
    /// An invalid `service-resolver` entry.
    #[error(transparent)]
    Resolver(#[from] resolver::ResolverError),
    /// An invalid `ingress-gateway` entry.
    #[error(transparent)]
    IngressGateway(#[from] gateways::IngressGatewayError),
    /// An invalid `terminating-gateway` entry.
    #[error(transparent)]
    TerminatingGateway(#[from] gateways::TerminatingGatewayError),
    /// An invalid `service-intentions` entry.
    #[error(transparent)]
    Intentions(#[from] intentions::IntentionsError),
    /// An invalid `mesh` entry.
    #[error(transparent)]
    MeshDefaults(#[from] mesh::MeshDefaultsError),
    /// An invalid `exported-services` entry.
    #[error(transparent)]
    ExportedServices(#[from] exported_services::ExportedServicesError),
    /// An invalid `sameness-group` entry.
    #[error(transparent)]
    SamenessGroup(#[from] exported_services::SamenessGroupError),
    /// An invalid `api-gateway` entry.
    #[error(transparent)]
    ApiGateway(#[from] api_gateway::ApiGatewayError),
    /// An invalid `http-route` or `tcp-route` entry.
    #[error(transparent)]
    GatewayRoute(#[from] api_gateway::GatewayRouteError),
    /// An invalid `inline-certificate` entry.
    #[error(transparent)]
    Certificate(#[from] certificates::CertificateError),
    /// An invalid `jwt-provider` entry.
    #[error(transparent)]
    JwtProvider(#[from] certificates::JwtProviderError),
}
