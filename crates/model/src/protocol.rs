//! The protocol number: which log commands, fields, requests and gossip messages two agents of different releases may
//! use.
//!
//! Every member announces the number that it speaks in its gossip tags and in the RPC hello; a member without a
//! number is of release 0.1. The catalog has a number of its own (`Catalog::protocol`). It is raised once a feature
//! needs it and every server speaks it.

use super::membership::TagMap;

/// What release 0.1 speaks.
pub const FIRST: u32 = 1;
/// What this version speaks. Raise it together with the first command, field, request or rule that the previous
/// release does not know.
pub const CURRENT: u32 = 3;
/// The gossip tag with a member's number.
pub const TAG: &str = "protocol";

/// The number that a member with these tags speaks.
pub fn of_tags(tags: &TagMap) -> u32 {
    tags.get(TAG).and_then(|number| number.parse().ok()).unwrap_or(FIRST)
}

#[cfg(test)]
mod tests {
    use super::{FIRST, TAG, TagMap, of_tags};

    #[test]
    fn a_member_without_a_number_is_of_release_0_1() {
        assert_eq!(of_tags(&TagMap::default()), FIRST);
        let tags = |number: &str| TagMap::from([(TAG.to_owned(), number.to_owned())]);
        assert_eq!((of_tags(&tags("7")), of_tags(&tags("?"))), (7, FIRST));
    }
}
