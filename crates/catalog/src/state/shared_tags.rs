//! A service's tags, shared by all of its checks instead of copied into each.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::cost::cost_of;

/// A list of tags that is cheap to clone. It is serialized and compared like a `Vec<String>`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SharedTags(Option<Arc<List>>);

// `Arc` compares pointers first when its content is `Eq`, so comparing two clones does not read the tags.
#[derive(PartialEq, Eq)]
struct List {
    cost: usize,
    tags: Vec<String>,
}

impl SharedTags {
    /// The sum of [`cost_of`] for all tags.
    pub fn cost(&self) -> usize {
        self.0.as_ref().map_or(0, |list| list.cost)
    }
}

impl Deref for SharedTags {
    type Target = [String];

    fn deref(&self) -> &[String] {
        self.0.as_ref().map_or(&[], |list| &list.tags)
    }
}

impl From<Vec<String>> for SharedTags {
    fn from(tags: Vec<String>) -> Self {
        let cost = tags.iter().map(|tag| cost_of(tag)).sum();
        Self((!tags.is_empty()).then(|| Arc::new(List { cost, tags })))
    }
}

impl<'a> IntoIterator for &'a SharedTags {
    type Item = &'a String;
    type IntoIter = std::slice::Iter<'a, String>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl PartialEq<Vec<String>> for SharedTags {
    fn eq(&self, other: &Vec<String>) -> bool {
        **self == **other
    }
}

impl fmt::Debug for SharedTags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl Serialize for SharedTags {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SharedTags {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::from)
    }
}
