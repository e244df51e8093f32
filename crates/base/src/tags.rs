//! Compact storage for member tags.
//!
//! Every agent stores the tags of all other members, decodes them again in every exchange, and receives most
//! claims many times. So tags are stored as one string plus end offsets, which clones share.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::de::{self, DeserializeSeed, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Initial string capacity for decoding typical tags.
const TEXT_BYTES_USUAL: usize = 256;
/// Initial capacity for the end offsets of names and values.
const ENDS_USUAL: usize = 32;

/// Names and values, sorted by name. Clones share them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TagMap(Arc<Parts>);

#[derive(Default, PartialEq, Eq)]
struct Parts {
    /// Name, value, name, value and so on, with nothing between them.
    text: Box<str>,
    /// Where each name and each value ends.
    ends: Box<[u32]>,
}

impl TagMap {
    /// The value of a tag.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// Names and values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let Parts { text, ends } = &*self.0;
        let mut start = 0;
        let mut next = move |end: u32| {
            let end = end as usize;
            &text[std::mem::replace(&mut start, end)..end]
        };
        ends.as_chunks().0.iter().map(move |&[name, value]| (next(name), next(value)))
    }

    pub fn is_empty(&self) -> bool {
        self.0.ends.is_empty()
    }

    /// Sets a tag.
    #[cfg(any(test, feature = "testing"))]
    pub fn insert(&mut self, name: String, value: String) {
        let mut tags: BTreeMap<String, String> =
            self.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        tags.insert(name, value);
        *self = tags.into();
    }

    fn is_sorted(&self) -> bool {
        self.iter().map(|(name, _)| name).is_sorted_by(|one, next| one < next)
    }
}

impl From<BTreeMap<String, String>> for TagMap {
    fn from(tags: BTreeMap<String, String>) -> Self {
        let mut parts = Writer::default();
        for (name, value) in &tags {
            parts.add(name);
            parts.add(value);
        }
        parts.finish()
    }
}

impl FromIterator<(String, String)> for TagMap {
    fn from_iter<T: IntoIterator<Item = (String, String)>>(tags: T) -> Self {
        tags.into_iter().collect::<BTreeMap<_, _>>().into()
    }
}

impl<const COUNT: usize> From<[(String, String); COUNT]> for TagMap {
    fn from(tags: [(String, String); COUNT]) -> Self {
        tags.into_iter().collect()
    }
}

impl PartialEq<BTreeMap<String, String>> for TagMap {
    fn eq(&self, other: &BTreeMap<String, String>) -> bool {
        self.iter().eq(other.iter().map(|(name, value)| (name.as_str(), value.as_str())))
    }
}

impl fmt::Debug for TagMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for TagMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for TagMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(WholeMap)
    }
}

/// Deserializes a map of strings without allocating for each name and value.
struct WholeMap;

impl<'de> Visitor<'de> for WholeMap {
    type Value = TagMap;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of strings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<TagMap, A::Error> {
        let mut parts =
            Writer { text: String::with_capacity(TEXT_BYTES_USUAL), ends: Vec::with_capacity(ENDS_USUAL) };
        while map.next_key_seed(&mut parts)?.is_some() {
            map.next_value_seed(&mut parts)?;
        }
        let tags = parts.finish();
        if tags.is_sorted() {
            return Ok(tags);
        }
        // No release sends them in another order, but the format allows it.
        Ok(tags.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }
}

/// A builder for a [`TagMap`].
#[derive(Default)]
struct Writer {
    text: String,
    ends: Vec<u32>,
}

impl Writer {
    fn add(&mut self, part: &str) {
        self.text.push_str(part);
        // A frame has at most a few megabytes, so the offset fits.
        self.ends.push(u32::try_from(self.text.len()).unwrap_or(u32::MAX));
    }

    fn finish(self) -> TagMap {
        TagMap(Arc::new(Parts { text: self.text.into(), ends: self.ends.into() }))
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for &mut Writer {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, part: &str) -> Result<(), E> {
        self.add(part);
        Ok(())
    }

    fn visit_bytes<E: de::Error>(self, part: &[u8]) -> Result<(), E> {
        let text = str::from_utf8(part).map_err(|_| E::invalid_value(Unexpected::Bytes(part), &self))?;
        self.add(text);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::TagMap;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn tag_map_behaves_and_serializes_like_a_string_map() {
        for pairs in [&[][..], &[("", "")], &[("id", "7")], &[("dc", ""), ("id", "ä€"), ("role", "node")]]
        {
            let wanted = map(pairs);
            let tags = TagMap::from(wanted.clone());
            assert_eq!(tags, wanted);
            assert_eq!(tags.is_empty(), wanted.is_empty());
            for name in ["", "dc", "id", "role", "r"] {
                assert_eq!(tags.get(name), wanted.get(name).map(String::as_str), "{name}");
            }
            let bytes = rmp_serde::to_vec(&wanted).unwrap();
            assert_eq!(rmp_serde::to_vec(&tags).unwrap(), bytes, "the format on the wire is the same");
            assert_eq!(rmp_serde::from_slice::<TagMap>(&bytes).unwrap(), tags);
        }
    }

    #[test]
    fn decoding_sorts_tags_and_keeps_the_last_duplicate() {
        let sent = b"\x83\xa1b\xa11\xa1a\xa12\xa1b\xa13";
        assert_eq!(rmp_serde::from_slice::<TagMap>(sent).unwrap(), map(&[("a", "2"), ("b", "3")]));
        assert!(rmp_serde::from_slice::<TagMap>(b"\x81\xa1a\x01").is_err(), "a number is not a string");
        assert!(rmp_serde::from_slice::<TagMap>(b"\x81\xa1a\xa1\xff").is_err(), "not UTF-8");
    }
}
