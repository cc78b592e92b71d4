//! Macros and types for declaring settings. Each row gives a setting's key, type, default, reload
//! behavior, name in `/v1/agent/self` and description. `settings!` declares a configuration block
//! as a struct, and `rows!` declares keys that have no struct field.

use super::reader::Reader;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use tribune_types::GoDuration;

/// The type of a setting's value.
#[derive(Clone, Copy)]
pub enum ValueType {
    /// true or false.
    Bool,
    /// A signed integer.
    Int,
    /// An unsigned 32-bit integer.
    Uint,
    /// A number.
    Float,
    /// A string.
    Text,
    /// A Go duration string, such as `10s`.
    Duration,
    /// One of the listed strings.
    Enum(&'static [&'static str]),
    /// A list of strings.
    Texts,
    /// A map of strings.
    TextMap,
    /// A map of string lists.
    HeaderMap,
    /// An object without fixed keys.
    Free,
    /// A list of objects without fixed keys.
    FreeList,
    /// An object.
    Object(&'static [Key]),
    /// A list of objects.
    Objects(&'static [Key]),
    /// A map of objects.
    ObjectMap(&'static [Key]),
    /// Additional keys that are flattened into the enclosing object.
    Part(&'static [Key]),
}

impl fmt::Display for ValueType {
    /// Writes the type name used in the documentation.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ValueType::Bool => "bool",
            ValueType::Int | ValueType::Uint => "integer",
            ValueType::Float => "number",
            ValueType::Text => "string",
            ValueType::Duration => "duration",
            ValueType::Enum(variants) => return write!(f, "`{}`", variants.join("`, `")),
            ValueType::Texts => "list of strings",
            ValueType::TextMap => "map of strings",
            ValueType::HeaderMap => "map of lists",
            ValueType::Free | ValueType::Object(_) | ValueType::Part(_) => "block",
            ValueType::FreeList | ValueType::Objects(_) => "list of blocks",
            ValueType::ObjectMap(_) => "labeled blocks",
        })
    }
}

/// Special handling of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Note {
    /// No special handling.
    Plain,
    /// An alternative name for the given key in the same object.
    Alias(&'static str),
    /// Deprecated in favor of the given path. Setting it causes a warning.
    Deprecated(&'static str),
    /// Has no effect. Setting it causes a warning.
    Ignored,
    /// An Enterprise feature. Setting it causes a warning with the given label.
    Enterprise(&'static str),
}

/// When a changed value takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// On reload.
    Reload,
    /// On restart.
    Restart,
    /// Never. The setting is accepted but ignored.
    Unused,
    /// The key is a block, and each nested key has its own behavior.
    Block,
}

/// The schema entry for one configuration key.
#[derive(Clone, Copy)]
pub struct Key {
    /// The key's name in lower case.
    pub name: &'static str,
    /// The type of its value.
    pub kind: ValueType,
    /// Any special handling.
    pub note: Note,
    /// The default value in HCL syntax, or empty if there is none.
    pub default: &'static str,
    /// When a change takes effect.
    pub change: Change,
    /// Name in `/v1/agent/self`, appended to the block's name. A dot starts a nested object. Empty
    /// if the value is not shown, or is shown only in a derived form.
    pub shown: &'static str,
    /// Description for docs/settings.md.
    pub text: &'static str,
}

impl Key {
    /// Creates an undocumented key, for definitions and deprecated settings.
    pub const fn new(name: &'static str, kind: ValueType, note: Note) -> Key {
        Key { name, kind, note, default: "", change: Change::Block, shown: "", text: "" }
    }
}

/// A Rust type that can be read from a configuration value.
pub trait Setting: Sized {
    /// The corresponding configuration type.
    const KIND: ValueType;

    /// Reads the value at `path`. An unset value is empty, 0 or false. Conversion errors are
    /// reported elsewhere.
    fn read(r: &Reader<'_>, path: &str) -> Self;
}

macro_rules! simple_settings {
    ($($type:ty, $kind:ident, $read:ident;)*) => {$(
        impl Setting for $type {
            const KIND: ValueType = ValueType::$kind;

            fn read(r: &Reader<'_>, path: &str) -> Self {
                r.$read(path)
            }
        }
    )*};
}

simple_settings! {
    bool, Bool, bool;
    i64, Int, int;
    i32, Int, count;
    u32, Int, count;
    u64, Int, count;
    usize, Int, count;
    f64, Float, float;
    String, Text, string;
    Option<String>, Text, non_empty_string;
    GoDuration, Duration, valid_duration;
    Vec<String>, Texts, strings;
    BTreeMap<String, String>, TextMap, string_map;
    Map<String, Value>, Free, object;
    Vec<Map<String, Value>>, FreeList, free_list;
}

impl Setting for Option<PathBuf> {
    const KIND: ValueType = ValueType::Text;

    fn read(r: &Reader<'_>, path: &str) -> Self {
        r.non_empty_string(path).map(PathBuf::from)
    }
}

/// Joins the path of an object and a key.
pub fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_string() } else { format!("{path}.{name}") }
}

/// Declares keys without struct fields. Each is a doc comment followed by `"name": Kind = default,
/// change, "shown";`.
macro_rules! rows {
    ($($(#[doc = $text:literal])+ $name:literal: $kind:ident $(($inner:expr))? $(= $default:literal)?, $change:ident $(, $shown:literal)?;)*) => {
        &[$($crate::setting::Key {
            name: $name,
            kind: $crate::setting::ValueType::$kind $(($inner))?,
            note: $crate::setting::Note::Plain,
            default: concat!("" $(, stringify!($default))?),
            change: $crate::setting::Change::$change,
            shown: concat!("" $(, $shown)?),
            text: concat!($($text),+),
        }),*]
    };
}

/// Declares a configuration block as a struct. Each row is a doc comment followed by `name: type =
/// default, change, "shown";` and becomes a field read from the key of the same name. The
/// optional sections are:
///
/// - `parts`: structs whose keys are flattened into this block.
/// - `keys`: [`rows!`] without a field.
/// - `derived`: fields that `resolve` computes from other values.
/// - `with`: an additional table of keys.
macro_rules! settings {
    (
        $(#[doc = $about:literal])+
        $block:ident {
            $($(#[doc = $text:literal])+ $(#[debug $debug:tt])? $name:ident: $type:ty $(= $default:literal)?, $change:ident $(, $shown:literal)?;)*
        }
        $(parts { $($(#[doc = $part_text:literal])+ $part:ident: $part_type:ty;)* })?
        $(keys { $($rows:tt)* })?
        $(derived { $($(#[doc = $derived_text:literal])+ $(#[debug $derived_debug:tt])? $derived:ident: $derived_type:ty;)* })?
        $(with $more:expr)?
    ) => {
        $(#[doc = $about])+
        #[derive(Clone, derive_more::Debug, Default, PartialEq)]
        pub struct $block {
            $($(#[doc = $text])+ $(#[debug $debug])? pub $name: $type,)*
            $($($(#[doc = $part_text])+ pub $part: $part_type,)*)?
            $($($(#[doc = $derived_text])+ $(#[debug $derived_debug])? pub $derived: $derived_type,)*)?
        }

        impl $block {
            /// The schema of this block.
            pub(crate) const KEYS: &'static [$crate::setting::Key] = &[
                $($crate::setting::Key {
                    name: stringify!($name),
                    kind: <$type as $crate::setting::Setting>::KIND,
                    note: $crate::setting::Note::Plain,
                    default: concat!("" $(, stringify!($default))?),
                    change: $crate::setting::Change::$change,
                    shown: concat!("" $(, $shown)?),
                    text: concat!($($text),+),
                },)*
                $($($crate::setting::Key::new("", $crate::setting::ValueType::Part(<$part_type>::KEYS), $crate::setting::Note::Plain),)*)?
                $($crate::setting::Key::new("", $crate::setting::ValueType::Part({
                    const ROWS: &[$crate::setting::Key] = $crate::setting::rows! { $($rows)* };
                    ROWS
                }), $crate::setting::Note::Plain),)?
                $($crate::setting::Key::new("", $crate::setting::ValueType::Part($more), $crate::setting::Note::Plain),)?
            ];
        }

        impl $crate::setting::Setting for $block {
            const KIND: $crate::setting::ValueType = $crate::setting::ValueType::Object(Self::KEYS);

            fn read(r: &$crate::reader::Reader<'_>, path: &str) -> Self {
                $block {
                    $($name: $crate::setting::Setting::read(r, &$crate::setting::join(path, stringify!($name))),)*
                    $($($part: $crate::setting::Setting::read(r, path),)*)?
                    $($($derived: Default::default(),)*)?
                }
            }
        }
    };
}

/// Declares an enum setting whose values are compared with the given `str` method. An unknown value
/// reads as the default, and is rejected later by validation or at startup.
macro_rules! enum_setting {
    ($(#[doc = $about:literal])+ $name:ident by $same:ident { $($(#[$meta:meta])+ $variant:ident = $word:literal,)+ }) => {
        $(#[doc = $about])+
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum $name {
            $($(#[$meta])+ $variant,)+
        }

        impl $name {
            /// Parses a configuration value.
            pub fn parse(word: &str) -> Option<$name> {
                $(if word.$same($word) {
                    return Some($name::$variant);
                })+
                None
            }

            /// Returns the name used in configuration files.
            pub fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $word,)+
                }
            }
        }

        impl $crate::setting::Setting for $name {
            const KIND: $crate::setting::ValueType = $crate::setting::ValueType::Enum(&[$($word),+]);

            fn read(r: &$crate::reader::Reader<'_>, path: &str) -> Self {
                $name::parse(&r.string(path)).unwrap_or_default()
            }
        }
    };
}

pub(crate) use {enum_setting, rows, settings};
