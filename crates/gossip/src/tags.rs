//! The tags of a member, limited to a size that fits into a datagram.

use std::collections::BTreeMap;

use corediscover_base::tags::TagMap;
use serde::{Deserialize, Serialize};

/// Maximum encoded size of one member's tags in bytes, at which two members still fit into a datagram. Serf,
/// and so Consul, has the same limit.
pub const TAGS_BYTES_MAX: usize = 512;
/// Maximum size of the `MessagePack` header of a map, or of a string of up to 64 KiB.
const ENCODING_OVERHEAD_BYTES: usize = 3;

/// The tags given are too long to be gossiped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the encoded gossip tags are {bytes} bytes long; the limit is {TAGS_BYTES_MAX}")]
pub struct TagsTooLong {
    /// The encoded size of the tags.
    pub bytes: usize,
}

/// Tags known to be short enough for a datagram.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "TagMap", into = "TagMap")]
pub struct Tags(TagMap);

impl Tags {
    pub fn as_map(&self) -> &TagMap {
        &self.0
    }
}

impl TryFrom<TagMap> for Tags {
    type Error = TagsTooLong;

    fn try_from(tags: TagMap) -> Result<Self, TagsTooLong> {
        let pairs: usize =
            tags.iter().map(|(name, value)| encoded_bytes(name.len()) + encoded_bytes(value.len())).sum();
        let bytes = ENCODING_OVERHEAD_BYTES + pairs;
        if bytes > TAGS_BYTES_MAX { Err(TagsTooLong { bytes }) } else { Ok(Self(tags)) }
    }
}

impl TryFrom<BTreeMap<String, String>> for Tags {
    type Error = TagsTooLong;

    fn try_from(tags: BTreeMap<String, String>) -> Result<Self, TagsTooLong> {
        TagMap::from(tags).try_into()
    }
}

impl From<Tags> for TagMap {
    fn from(tags: Tags) -> Self {
        tags.0
    }
}

/// The encoded size of a string of this length in `MessagePack`: the header is one byte for up to 31 bytes,
/// and two for up to 255.
pub(crate) fn encoded_bytes(length: usize) -> usize {
    length
        + match length {
            0..=31 => 1,
            32..=255 => 2,
            _ => ENCODING_OVERHEAD_BYTES,
        }
}
