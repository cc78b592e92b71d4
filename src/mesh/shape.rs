//! Schemas of config entries. The `records!` macro generates a struct, its JSON and MessagePack
//! encodings, and the [`Shape`] that drives lenient decoding, all from one declaration.
//!
//! A field is declared as `"Key" => field: Type;`. The key is the name in JSON and on the wire. The
//! Rust field name is accepted as an alias in user input. Empty values are omitted from output
//! unless the declaration ends in `always`.

use serde::Serialize;
use serde::ser::SerializeStruct;
use serde_json::Value;
use std::collections::BTreeMap;
use tribune_types::mesh::{PeeredServiceName, ServiceName};
use tribune_types::service::{Expose, ExposePath, MeshGateway, TransparentProxy};
use tribune_types::{Blob, GoDuration, Timestamp};

/// The schema of a value in user input.
#[derive(Debug)]
pub enum Shape {
    /// A string.
    String,
    /// A boolean.
    Bool,
    /// An integer.
    Int,
    /// An unsigned integer with this maximum.
    Uint(u64),
    /// A floating-point number.
    Float,
    /// A string such as `10s`, or a number of nanoseconds.
    Duration,
    /// An RFC 3339 time.
    Time,
    /// Bytes in base64.
    Bytes,
    /// Any value.
    Any,
    /// A list.
    List(&'static Shape),
    /// An object with arbitrary keys.
    Map(&'static Shape),
    /// An object with these keys.
    Object(&'static [Field]),
}

/// A field of an object schema.
#[derive(Debug)]
pub struct Field {
    /// Canonical key.
    pub name: &'static str,
    /// Alternative key in snake_case.
    pub alias: &'static str,
    /// Schema of the value.
    pub shape: &'static Shape,
}

/// Maximum number of elements in a list or map of an entry. Every server iterates over them
/// whenever an entry that they refer to changes.
pub const MAX_ELEMENTS: usize = 10_000;

/// A type that can appear in a config entry.
pub trait Shaped {
    /// Schema of the type.
    const SHAPE: Shape;
    /// Whether an empty value is serialized as `null`.
    const NULLABLE: bool = false;
    /// Returns whether the value is empty and can be omitted from output.
    fn is_empty(&self) -> bool {
        false
    }
    /// Returns the key of a list or map with more than [`MAX_ELEMENTS`] elements, or an empty key
    /// if that is the value itself.
    fn overfull(&self) -> Option<&'static str> {
        None
    }
    /// Estimates the heap memory that a clone allocates.
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// Estimates the heap memory of a map. A B-tree allocates its slots eleven at a time.
fn map_bytes<'a, T: Shaped + 'a>(pairs: impl ExactSizeIterator<Item = (&'a String, &'a T)>) -> usize {
    let slots = pairs.len().next_multiple_of(11) * size_of::<(String, T)>();
    slots + pairs.map(|(key, value)| key.len() + value.heap_bytes()).sum::<usize>()
}

impl Shaped for String {
    const SHAPE: Shape = Shape::String;
    fn is_empty(&self) -> bool {
        String::is_empty(self)
    }
    fn heap_bytes(&self) -> usize {
        self.len()
    }
}

impl Shaped for Value {
    const SHAPE: Shape = Shape::Any;
    fn is_empty(&self) -> bool {
        self.is_null()
    }
    fn heap_bytes(&self) -> usize {
        match self {
            Value::String(string) => string.len(),
            Value::Array(values) => values.heap_bytes(),
            Value::Object(fields) => map_bytes(fields.iter()),
            _ => 0,
        }
    }
}

/// A struct declared with `records!`.
pub trait Record {
    /// Serializes the fields.
    ///
    /// # Errors
    /// Returns the serializer's error.
    fn write<S: SerializeStruct>(&self, out: &mut S) -> Result<(), S::Error>;
}

macro_rules! shaped {
    ($($type:ty = $shape:expr, $empty:expr;)*) => {$(
        impl Shaped for $type {
            const SHAPE: Shape = $shape;
            fn is_empty(&self) -> bool {
                let empty: fn(&$type) -> bool = $empty;
                empty(self)
            }
        }
    )*};
}

shaped! {
    bool = Shape::Bool, |on| !on;
    i64 = Shape::Int, |number| *number == 0;
    u32 = Shape::Uint(u32::MAX as u64), |number| *number == 0;
    u64 = Shape::Uint(u64::MAX), |number| *number == 0;
    GoDuration = Shape::Duration, GoDuration::is_zero;
    Timestamp = Shape::Time, Timestamp::is_zero;
    Blob = Shape::Bytes, Blob::is_empty;
}

impl<T: Shaped> Shaped for Option<T> {
    const SHAPE: Shape = T::SHAPE;
    fn is_empty(&self) -> bool {
        self.is_none()
    }
    fn overfull(&self) -> Option<&'static str> {
        self.as_ref().and_then(T::overfull)
    }
    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::heap_bytes)
    }
}

impl<T: Shaped> Shaped for Box<T> {
    const SHAPE: Shape = T::SHAPE;
    fn is_empty(&self) -> bool {
        T::is_empty(self)
    }
    fn overfull(&self) -> Option<&'static str> {
        T::overfull(self)
    }
    fn heap_bytes(&self) -> usize {
        size_of::<T>() + T::heap_bytes(self)
    }
}

impl<T: Shaped> Shaped for Vec<T> {
    const SHAPE: Shape = Shape::List(&T::SHAPE);
    const NULLABLE: bool = true;
    fn is_empty(&self) -> bool {
        Vec::is_empty(self)
    }
    fn overfull(&self) -> Option<&'static str> {
        if self.len() > MAX_ELEMENTS { Some("") } else { self.iter().find_map(T::overfull) }
    }
    fn heap_bytes(&self) -> usize {
        self.iter().map(|item| size_of::<T>() + item.heap_bytes()).sum()
    }
}

impl<T: Shaped> Shaped for BTreeMap<String, T> {
    const SHAPE: Shape = Shape::Map(&T::SHAPE);
    const NULLABLE: bool = true;
    fn is_empty(&self) -> bool {
        BTreeMap::is_empty(self)
    }
    fn overfull(&self) -> Option<&'static str> {
        if self.len() > MAX_ELEMENTS { Some("") } else { self.values().find_map(T::overfull) }
    }
    fn heap_bytes(&self) -> usize {
        map_bytes(self.iter())
    }
}

/// Serializes a field. An empty value is skipped unless `always` is set, in which case an empty
/// list or map becomes `null`.
///
/// # Errors
/// Returns the serializer's error.
pub fn write_field<S, T>(out: &mut S, key: &'static str, value: &T, always: bool) -> Result<(), S::Error>
where
    S: SerializeStruct,
    T: Shaped + Serialize,
{
    match (value.is_empty(), always) {
        (true, false) => out.skip_field(key),
        (true, true) if T::NULLABLE => out.serialize_field(key, &()),
        _ => out.serialize_field(key, value),
    }
}

/// Declares records; see the module documentation.
macro_rules! records {
    ($($(#[$doc:meta])* $name:ident {
        $($(#[$field_doc:meta])* $key:literal => $field:ident : $type:ty $(, $always:ident)?;)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, derive_more::Debug, Default, PartialEq)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
        }

        impl $crate::shape::Shaped for $name {
            const SHAPE: $crate::shape::Shape = $crate::shape::Shape::Object(&[$($crate::shape::Field {
                name: $key,
                alias: stringify!($field),
                shape: &<$type as $crate::shape::Shaped>::SHAPE,
            }),*]);
            fn overfull(&self) -> Option<&'static str> {
                $(if let Some(key) = $crate::shape::Shaped::overfull(&self.$field) {
                    return Some(if key.is_empty() { $key } else { key });
                })*
                None
            }
            fn heap_bytes(&self) -> usize {
                0 $(+ $crate::shape::Shaped::heap_bytes(&self.$field))*
            }
        }

        impl $crate::shape::Record for $name {
            fn write<S: serde::ser::SerializeStruct>(&self, out: &mut S) -> Result<(), S::Error> {
                $($crate::shape::write_field(out, $key, &self.$field, $crate::shape::always!($($always)?))?;)*
                Ok(())
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut out = serializer.serialize_struct(stringify!($name), [$($key),*].len())?;
                $crate::shape::Record::write(self, &mut out)?;
                serde::ser::SerializeStruct::end(out)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Fields;
                impl<'de> serde::de::Visitor<'de> for Fields {
                    type Value = $name;
                    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                        f.write_str("an object")
                    }
                    fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<$name, A::Error> {
                        let mut record = $name::default();
                        while let Some(key) = map.next_key::<String>()? {
                            match key.as_str() {
                                $($key => record.$field = map.next_value::<Option<$type>>()?.unwrap_or_default(),)*
                                _ => drop(map.next_value::<serde::de::IgnoredAny>()?),
                            }
                        }
                        Ok(record)
                    }
                }
                deserializer.deserialize_struct(stringify!($name), &[$($key),*], Fields)
            }
        }
    )*};
}
pub(crate) use records;

/// Expands to whether a field is marked `always`.
macro_rules! always {
    () => {
        false
    };
    (always) => {
        true
    };
}
pub(crate) use always;

/// Declares the schemas of structs that are defined in other crates.
macro_rules! shapes {
    ($($type:ty { $($key:literal => $alias:literal : $field:ty;)* })*) => {$(
        impl Shaped for $type {
            const SHAPE: Shape = Shape::Object(&[$(Field { name: $key, alias: $alias, shape: &<$field>::SHAPE }),*]);
        }
    )*};
}

shapes! {
    TransparentProxy {
        "OutboundListenerPort" => "outbound_listener_port": i64;
        "DialedDirectly" => "dialed_directly": bool;
    }
    ServiceName {
        "Name" => "name": String;
    }
    PeeredServiceName {
        "Peer" => "peer": String;
        "ServiceName" => "service_name": ServiceName;
    }
    Expose {
        "Checks" => "checks": bool;
        "Paths" => "paths": Vec<ExposePath>;
    }
    ExposePath {
        "ListenerPort" => "listener_port": i64;
        "Path" => "path": String;
        "LocalPathPort" => "local_path_port": i64;
        "Protocol" => "protocol": String;
        "ParsedFromCheck" => "parsed_from_check": bool;
    }
}

impl Shaped for MeshGateway {
    const SHAPE: Shape = Shape::Object(&[Field { name: "Mode", alias: "mode", shape: &Shape::String }]);
    fn heap_bytes(&self) -> usize {
        self.mode.len()
    }
}

/// A duration that is serialized as nanoseconds. User input may still be a string such as `10s`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Nanos(pub GoDuration);

impl Serialize for Nanos {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_i64(self.0.0)
    }
}

impl<'de> serde::Deserialize<'de> for Nanos {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        GoDuration::deserialize(deserializer).map(Nanos)
    }
}

impl Shaped for Nanos {
    const SHAPE: Shape = Shape::Duration;
    fn is_empty(&self) -> bool {
        self.0.is_zero()
    }
}
