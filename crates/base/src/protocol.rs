//! The protocol version, which determines the log commands, fields, requests and gossip messages that agents
//! of different releases may use with each other.
//!
//! Every member announces its version in its gossip tags and in the RPC hello; a member without one runs
//! release 0.1. The catalog has its own protocol version (`Catalog::protocol`), which is raised once a
//! feature needs it and every server supports it.

use crate::tags::TagMap;

/// The protocol version of release 0.1.
pub const FIRST: u32 = 1;
/// The protocol version of release 0.5, the oldest that can serve in a cluster with this release.
pub const OLDEST_SUPPORTED: u32 = 15;
/// The protocol version of this release. Raise it together with the first command, field, request or rule
/// that the previous release does not support.
pub const CURRENT: u32 = 16;
/// The gossip tag with a member's protocol version.
pub const TAG: &str = "protocol";

/// The protocol version of a member with these tags.
pub fn of_tags(tags: &TagMap) -> u32 {
    tags.get(TAG).and_then(|number| number.parse().ok()).unwrap_or(FIRST)
}

/// Whether a member with these tags can serve in a cluster with this release.
pub fn is_supported(tags: &TagMap) -> bool {
    of_tags(tags) >= OLDEST_SUPPORTED
}

/// The refusal of a member whose protocol version is below [`OLDEST_SUPPORTED`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name} runs a release older than 0.5, which cannot serve in a cluster with release 0.6 or later: upgrade it \
     through release 0.5"
)]
pub struct Outdated {
    pub name: String,
}

#[cfg(test)]
mod tests {
    use super::{FIRST, TAG, TagMap, of_tags};

    #[test]
    fn missing_or_invalid_tag_means_the_first_protocol_version() {
        assert_eq!(of_tags(&TagMap::default()), FIRST);
        let tags = |number: &str| TagMap::from([(TAG.to_owned(), number.to_owned())]);
        assert_eq!((of_tags(&tags("7")), of_tags(&tags("?"))), (7, FIRST));
    }
}
