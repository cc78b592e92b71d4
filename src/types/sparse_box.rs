//! [`SparseBox`], which saves memory for large fields that most rows leave at their default.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::{Deref, DerefMut};

/// A box that allocates only for a non-default value. It takes one pointer and dereferences to `T`
/// either way.
#[derive(Clone)]
pub struct SparseBox<T>(Option<Box<T>>);

/// A type with a shared static default, which an empty [`SparseBox`] dereferences to.
pub trait Absent: Default + PartialEq + 'static {
    /// Returns the shared default value.
    fn absent() -> &'static Self;
}

/// Implements [`Absent`] for types, so that they can be stored in a [`SparseBox`].
macro_rules! absent {
    ($($name:ty),*) => {$(
        impl $crate::sparse_box::Absent for $name {
            fn absent() -> &'static Self {
                static ABSENT: std::sync::LazyLock<$name> = std::sync::LazyLock::new(<$name>::default);
                &ABSENT
            }
        }
    )*};
}
pub(crate) use absent;

impl<T> Default for SparseBox<T> {
    fn default() -> Self {
        SparseBox(None)
    }
}

impl<T: Absent> From<T> for SparseBox<T> {
    fn from(part: T) -> Self {
        SparseBox((part != *T::absent()).then(|| Box::new(part)))
    }
}

impl<T: Absent> Deref for SparseBox<T> {
    type Target = T;
    fn deref(&self) -> &T {
        match &self.0 {
            Some(part) => part,
            None => T::absent(),
        }
    }
}

impl<T: Absent> DerefMut for SparseBox<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<T: Absent> PartialEq for SparseBox<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Absent + fmt::Debug> fmt::Debug for SparseBox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl<T: Absent + Serialize> Serialize for SparseBox<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de, T: Absent + Deserialize<'de>> Deserialize<'de> for SparseBox<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    absent!(String);

    #[test]
    fn default_value_takes_one_pointer_and_no_allocation() {
        assert_eq!(size_of::<SparseBox<String>>(), size_of::<usize>());
        let mut part = SparseBox::from(String::new());
        assert!(part.0.is_none() && part.is_empty());
        part.push('x');
        assert_eq!(*part, "x");
        part.clear();
        assert_eq!(part, SparseBox::default());
        assert_eq!(serde_json::to_string(&part).expect("JSON"), "\"\"");
        assert!(serde_json::from_str::<SparseBox<String>>("\"\"").expect("JSON").0.is_none());
    }
}
