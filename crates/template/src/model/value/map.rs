//! Go maps: reference types whose entries are sorted when printed or iterated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::types::MAP;
use super::{Text, Type, Value};

/// A map key. Its ordering is the order in which templates see the entries.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Nil,
    Bool(bool),
    /// The bits of a float, encoded so that they sort numerically.
    Float(u64),
    Int(i64),
    Text(Text),
}

/// A snapshot of a map's entries.
pub(crate) type Entries = Arc<BTreeMap<Key, Value>>;

/// A map. All clones share the entries.
#[derive(Debug, Clone)]
pub(crate) struct Map(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    of: Type,
    /// See [`Value::depth`].
    depth: AtomicUsize,
    /// The lock is only held to read or replace the pointer. Iteration works on a snapshot, so it can safely
    /// access the same map again.
    entries: Mutex<Option<Entries>>,
}

impl Map {
    /// A map of the type `of`.
    pub(crate) fn new(of: Type, entries: impl IntoIterator<Item = (Key, Value)>) -> Self {
        Self::from_vec(of, entries.into_iter().collect())
    }

    /// The non-generic part of [`Map::new`], split off to avoid monomorphization.
    fn from_vec(of: Type, entries: Vec<(Key, Value)>) -> Self {
        let entries = BTreeMap::from_iter(entries);
        let depth = 1 + entries.values().map(Value::depth).max().unwrap_or_default();
        Self(Arc::new(Shared { of, depth: depth.into(), entries: Mutex::new(Some(Arc::new(entries))) }))
    }

    pub(crate) fn nil(of: Type) -> Self {
        Self(Arc::new(Shared { of, depth: 0.into(), entries: Mutex::new(None) }))
    }

    /// `map[string]interface {}`.
    pub(crate) fn of_any(entries: impl IntoIterator<Item = (Text, Value)>) -> Self {
        Self::new(MAP, entries.into_iter().map(|(key, value)| (Key::Text(key), value.wrapped())))
    }

    pub(crate) fn of(&self) -> Type {
        self.0.of
    }

    /// The type of the keys.
    pub(crate) fn key_type(&self) -> Type {
        if let Type::Map(key, _) = self.0.of { *key } else { Type::Any }
    }

    pub(crate) fn is_nil(&self) -> bool {
        self.0.entries.lock().is_none()
    }

    pub(crate) fn entries(&self) -> Entries {
        self.0.entries.lock().clone().unwrap_or_default()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.entries.lock().as_ref().map_or(0, |entries| entries.len())
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Value> {
        self.0.entries.lock().as_ref()?.get(key).cloned()
    }

    pub(crate) fn get_text(&self, key: &str) -> Option<Value> {
        self.get(&Key::Text(key.into()))
    }

    pub(super) fn depth(&self) -> usize {
        self.0.depth.load(Ordering::Relaxed)
    }

    pub(crate) fn insert(&self, key: Key, value: Value) {
        self.0.depth.fetch_max(1 + value.depth(), Ordering::Relaxed);
        let mut entries = self.0.entries.lock();
        Arc::make_mut(entries.get_or_insert_default()).insert(key, value.wrapped());
    }

    pub(crate) fn remove(&self, key: &Key) {
        if let Some(entries) = self.0.entries.lock().as_mut() {
            Arc::make_mut(entries).remove(key);
        }
    }
}

impl PartialEq for Map {
    fn eq(&self, other: &Self) -> bool {
        if Arc::ptr_eq(&self.0, &other.0) {
            return true;
        }
        self.0.of == other.0.of && self.entries() == other.entries()
    }
}

impl Key {
    /// Converts a value to a key, if it is comparable in Go.
    pub(crate) fn from_value(value: &Value) -> Option<Self> {
        Some(match value {
            Value::Nothing | Value::Nil => Self::Nil,
            Value::Bool(value) => Self::Bool(*value),
            Value::Float(number) => Self::Float(sortable(*number)),
            Value::Text(text) => Self::Text(text.clone()),
            Value::Int(number) | Value::Int64(number) => Self::Int(*number),
            other => Self::Int(i64::try_from(other.as_uint()?).ok()?),
        })
    }

    pub(crate) fn value(&self) -> Value {
        match self {
            Self::Nil => Value::Nil,
            Self::Bool(value) => Value::Bool(*value),
            Self::Float(bits) => Value::Float(number_of(*bits)),
            Self::Int(number) => Value::Int(*number),
            Self::Text(text) => Value::Text(text.clone()),
        }
    }
}

const SIGN: u64 = 1 << 63;

/// Encodes a float so that integer order matches numeric order.
fn sortable(number: f64) -> u64 {
    let bits = number.to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

fn number_of(bits: u64) -> f64 {
    f64::from_bits(if bits & SIGN == 0 { !bits } else { bits & !SIGN })
}

#[cfg(test)]
mod tests {
    use super::{Key, Value};

    #[test]
    fn float_keys_sort_numerically() {
        let numbers = [-1e300, -1.5, -0.0, 0.5, 2.0, f64::INFINITY];
        let keys: Vec<Key> = numbers.iter().filter_map(|one| Key::from_value(&Value::Float(*one))).collect();
        assert!(keys.is_sorted());
        let back: Vec<Value> = keys.iter().map(Key::value).collect();
        assert_eq!(back, numbers.map(Value::Float));
    }
}
