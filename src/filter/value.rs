//! The interface between rows and expressions: field tables, field types and borrowed values.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::sync::Arc;
use tribune_types::sparse_box::{Absent, SparseBox};

/// A type whose rows can be filtered.
pub trait Filterable: Sized + Send + Sync + 'static {
    /// The selectable fields, in any order.
    const FIELDS: &'static [Field<Self>];
}

/// One selectable field.
pub struct Field<T> {
    /// Name in selectors, as in the JSON of the row.
    pub name: &'static str,
    /// The field's type, which determines the valid operators and nested selectors.
    pub kind: FieldKind,
    /// Borrows the value.
    pub get: fn(&T) -> Value<'_>,
}

/// The type of a field.
#[derive(Clone, Copy)]
pub enum FieldKind {
    /// A string.
    Str,
    /// A boolean.
    Bool,
    /// A signed integer.
    Int,
    /// An unsigned integer of the given bit width.
    Uint(u32),
    /// A list of strings.
    Strs,
    /// List of bytes.
    Bytes,
    /// A map from strings to values of one type.
    Map(&'static FieldKind),
    /// A nested object.
    Object(&'static dyn Table),
    /// A list of nested objects.
    Objects(&'static dyn Table),
}

/// A borrowed field value.
#[derive(Clone, Copy)]
pub enum Value<'a> {
    /// A string.
    Str(&'a str),
    /// A boolean.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer.
    Uint(u64),
    /// A list of strings.
    Strs(&'a [String]),
    /// List of bytes.
    Bytes(&'a [u8]),
    /// An IP address, treated as a list of its bytes. `None` is an empty list.
    Ip(Option<IpAddr>),
    /// A map. `None` behaves like an empty one.
    Map(Option<&'a dyn Mapping>),
    /// A nested object.
    Object(&'a dyn Record),
    /// List of objects.
    Objects(&'a dyn Sequence),
}

/// A type-erased table of fields.
pub trait Table: Send + Sync {
    /// Returns the index and type of the named field.
    fn find(&self, name: &str) -> Option<(usize, FieldKind)>;
}

/// A type-erased row.
pub trait Record {
    /// Returns the value of the field at `index` in the row's table.
    fn field(&self, index: usize) -> Value<'_>;
}

/// A type-erased list of rows.
pub trait Sequence {
    /// Returns the number of rows.
    fn len(&self) -> usize;
    /// Returns whether there are no rows.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Returns the row at `index`.
    fn item(&self, index: usize) -> &dyn Record;
}

/// A type-erased map.
pub trait Mapping {
    /// Returns the number of entries.
    fn len(&self) -> usize;
    /// Returns whether there are no entries.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Returns the value for `key`.
    fn get(&self, key: &str) -> Option<Value<'_>>;
}

/// [`Table`] of a filterable type.
pub struct TableOf<T>(PhantomData<fn(&T)>);

impl<T> TableOf<T> {
    /// The field table of `T`.
    pub const TABLE: TableOf<T> = TableOf(PhantomData);
}

impl<T: Filterable> Table for TableOf<T> {
    fn find(&self, name: &str) -> Option<(usize, FieldKind)> {
        T::FIELDS.iter().enumerate().find(|(_, field)| field.name == name).map(|(index, field)| (index, field.kind))
    }
}

impl<T: Filterable> Record for T {
    fn field(&self, index: usize) -> Value<'_> {
        (T::FIELDS[index].get)(self)
    }
}

/// A Rust type that can be used as a field.
pub trait Typed {
    /// The corresponding field type.
    const KIND: FieldKind;
    /// Borrows the value.
    fn value(&self) -> Value<'_>;
}

/// Infers the field type from an accessor, so that tables need not spell out types.
pub const fn kind_of<T, V: Typed + ?Sized>(_: fn(&T) -> &V) -> FieldKind {
    V::KIND
}

macro_rules! scalars {
    ($($type:ty => $kind:expr, $make:expr;)*) => {$(
        impl Typed for $type {
            const KIND: FieldKind = $kind;
            fn value(&self) -> Value<'_> {
                let make: fn(&$type) -> Value<'_> = $make;
                make(self)
            }
        }
    )*};
}

scalars! {
    String => FieldKind::Str, |v| Value::Str(v);
    str => FieldKind::Str, |v| Value::Str(v);
    bool => FieldKind::Bool, |v| Value::Bool(*v);
    i64 => FieldKind::Int, |v| Value::Int(*v);
    u8 => FieldKind::Uint(8), |v| Value::Uint(u64::from(*v));
    u16 => FieldKind::Uint(16), |v| Value::Uint(u64::from(*v));
    Vec<String> => FieldKind::Strs, |v| Value::Strs(v);
    Option<Vec<String>> => FieldKind::Strs, |v| Value::Strs(v.as_deref().unwrap_or_default());
    Vec<u8> => FieldKind::Bytes, |v| Value::Bytes(v);
}

impl<T: Filterable> Typed for T {
    const KIND: FieldKind = FieldKind::Object(&TableOf::<T>::TABLE);
    fn value(&self) -> Value<'_> {
        Value::Object(self)
    }
}

impl<T: Filterable> Typed for Arc<T> {
    const KIND: FieldKind = T::KIND;
    fn value(&self) -> Value<'_> {
        Value::Object(self.as_ref())
    }
}

impl<T: Filterable + Absent> Typed for SparseBox<T> {
    const KIND: FieldKind = T::KIND;
    fn value(&self) -> Value<'_> {
        Value::Object(&**self)
    }
}

impl<T: Filterable> Typed for Vec<T> {
    const KIND: FieldKind = FieldKind::Objects(&TableOf::<T>::TABLE);
    fn value(&self) -> Value<'_> {
        Value::Objects(self)
    }
}

impl<T: Filterable> Typed for Vec<Arc<T>> {
    const KIND: FieldKind = FieldKind::Objects(&TableOf::<T>::TABLE);
    fn value(&self) -> Value<'_> {
        Value::Objects(self)
    }
}

impl<V: Typed + 'static> Typed for BTreeMap<String, V> {
    const KIND: FieldKind = FieldKind::Map(&V::KIND);
    fn value(&self) -> Value<'_> {
        Value::Map(Some(self))
    }
}

impl<V: Typed + 'static> Typed for Option<BTreeMap<String, V>> {
    const KIND: FieldKind = FieldKind::Map(&V::KIND);
    fn value(&self) -> Value<'_> {
        Value::Map(self.as_ref().map(|map| map as &dyn Mapping))
    }
}

impl<V: Typed> Mapping for BTreeMap<String, V> {
    fn len(&self) -> usize {
        BTreeMap::len(self)
    }
    fn get(&self, key: &str) -> Option<Value<'_>> {
        BTreeMap::get(self, key).map(Typed::value)
    }
}

impl<T: Filterable> Sequence for Vec<T> {
    fn len(&self) -> usize {
        Vec::len(self)
    }
    fn item(&self, index: usize) -> &dyn Record {
        &self[index]
    }
}

impl<T: Filterable> Sequence for Vec<Arc<T>> {
    fn len(&self) -> usize {
        Vec::len(self)
    }
    fn item(&self, index: usize) -> &dyn Record {
        self[index].as_ref()
    }
}
