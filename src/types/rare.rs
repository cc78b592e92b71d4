//! [`SparseBox`], which saves memory for large fields that most rows leave at their default.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::{Deref, DerefMut};

/// A box that allocates only for a non-default value. It takes one pointer and dereferences to `T`
/// either way.
#[derive(Clone)]
pub struct Rare<T>(Option<Box<T>>);

/// A type with a shared static default, which an empty [`SparseBox`] dereferences to.
pub trait Absent: Default + PartialEq + 'static {
    /// Returns the shared default value.
    fn absent() -> &'static Self;
}

/// Implements [`Absent`] for types, so that they can be stored in a [`SparseBox`].
macro_rules! absent {
    ($($name:ty),*) => {$(
        impl $crate::rare::Absent for $name {
            fn absent() -> &'static Self {
                static ABSENT: std::sync::LazyLock<$name> = std::sync::LazyLock::new(<$name>::default);
                &ABSENT
            }
        }
    )*};
}
pub(crate) use absent;

impl<T> Default for Rare<T> {
    fn default() -> Self {
        Rare(None)
    }
}

impl<T: Absent> From<T> for Rare<T> {
    fn from(part: T) -> Self {
        Rare((part != *T::absent()).then(|| Box::new(part)))
    }
}

impl<T: Absent> Deref for Rare<T> {
    type Target = T;
    fn deref(&self) -> &T {
        match &self.0 {
            Some(part) => part,
            None => T::absent(),
        }
    }
}

impl<T: Absent> DerefMut for Rare<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<T: Absent> PartialEq for Rare<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Absent + fmt::Debug> fmt::Debug for Rare<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl<T: Absent + Serialize> Serialize for Rare<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de, T: Absent + Deserialize<'de>> Deserialize<'de> for Rare<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    absent!(String);

    #[test]
    fn what_is_not_there_takes_a_pointer_and_reads_as_the_default() {
        assert_eq!(size_of::<Rare<String>>(), size_of::<usize>());
        let mut part = Rare::from(String::new());
        assert!(part.0.is_none() && part.is_empty());
        part.push('x');
        assert_eq!(*part, "x");
        part.clear();
        assert_eq!(part, Rare::default());
        assert_eq!(serde_json::to_string(&part).expect("JSON"), "\"\"");
        assert!(serde_json::from_str::<Rare<String>>("\"\"").expect("JSON").0.is_none());
    }
}
