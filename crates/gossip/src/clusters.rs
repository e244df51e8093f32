//! Derives a member's cluster from its tags, and decides whether two members can be in the same cluster.
//!
//! Two clusters are never merged, because their KV entries and logs would conflict. Gossip keeps them apart,
//! so that no agent becomes a member of a cluster whose servers would reject it. A cluster that was recovered
//! after losing its quorum has a new id, but its members still have to find those with the old id; the common
//! origin shows that they belong together.

use std::net::SocketAddr;

use corediscover_base::protocol;
use serde::{Deserialize, Serialize};

use crate::tags::Tags;

/// Tag with the datacenter that a member is configured for.
const TAG_DATACENTER: &str = "dc";
/// Tag with the cluster that a member belongs to, once it has formed.
pub const TAG_CLUSTER: &str = "cluster";
/// Tag with the cluster that a member's disk is bound to, until the member has that cluster's catalog.
pub const TAG_BOUND: &str = "bound";
/// Tag with the number of times that a member's cluster was recovered; absent for 0.
pub const TAG_EPOCH: &str = "epoch";
/// Tag with the id of the original cluster that a recovered cluster descends from.
pub const TAG_ORIGIN: &str = "origin";

/// A join target that belongs to another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OtherCluster {
    /// The target's gossip address.
    pub address: SocketAddr,
    /// The target's cluster.
    pub cluster: String,
    /// Number of live members in that cluster.
    pub members: usize,
    /// RPC addresses of that cluster's servers.
    pub servers: Vec<SocketAddr>,
    /// This agent's own cluster.
    pub own: String,
    /// Number of members in this agent's cluster, including those that are currently down.
    pub own_members: usize,
    /// The value that `operator reset --encrypt` needs for this machine to talk to that cluster. Never an
    /// actual key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypt: Option<String>,
}

/// A join target that this agent cannot talk to, because only one side has an encryption key or their keys
/// differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Locked {
    /// The target's gossip address.
    pub address: SocketAddr,
    /// Whether the target has a key that this agent lacks. If false, the target has no key and this agent
    /// requires encryption.
    pub has_key: bool,
    /// The target's cluster, if it discloses that to non-members.
    pub cluster: Option<String>,
    /// This agent's own cluster, if it is in one.
    pub own: Option<String>,
    /// Number of members in this agent's cluster, including those that are currently down.
    pub own_members: usize,
}

impl Tags {
    fn tag(&self, name: &str) -> Option<&str> {
        self.as_map().get(name).filter(|value| !value.is_empty())
    }

    /// Whether the member's release can serve in a cluster with this one.
    pub(crate) fn are_supported(&self) -> bool {
        protocol::is_supported(self.as_map())
    }

    /// The cluster that the member is in, or will be in once it has the catalog.
    pub fn cluster(&self) -> Option<&str> {
        self.tag(TAG_CLUSTER).or_else(|| self.tag(TAG_BOUND))
    }

    /// The id that the member's cluster had before any recovery; `None` when the tags do not say.
    fn origin(&self) -> Option<&str> {
        let never_recovered = self.tag(TAG_EPOCH).is_none_or(|epoch| epoch == "0");
        self.tag(TAG_ORIGIN).or_else(|| self.cluster().filter(|_| never_recovered))
    }

    /// The datacenter in `others`, if it differs from ours.
    pub fn other_datacenter<'a>(&self, others: &'a Self) -> Option<&'a str> {
        let theirs = others.tag(TAG_DATACENTER)?;
        self.tag(TAG_DATACENTER).is_some_and(|ours| ours != theirs).then_some(theirs)
    }

    /// Whether the two members are certainly in different clusters. A member without a cluster can join any
    /// cluster in its datacenter, and a recovered cluster without an origin tag may be the same cluster.
    /// Members that already share a cluster stay together whatever their datacenters are called.
    pub fn are_of_another_cluster(&self, others: &Self) -> bool {
        let has_none = self.cluster().is_none() || others.cluster().is_none();
        if has_none {
            return self.other_datacenter(others).is_some();
        }
        self.cluster() != others.cluster()
            && matches!((self.origin(), others.origin()), (Some(ours), Some(theirs)) if ours != theirs)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{TAG_BOUND, TAG_CLUSTER, TAG_DATACENTER, TAG_EPOCH, TAG_ORIGIN, Tags};

    fn tags(pairs: &[(&str, &str)]) -> Tags {
        let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        pairs.collect::<BTreeMap<_, _>>().try_into().unwrap()
    }

    #[test]
    fn clusters_differ_unless_one_may_be_a_recovery_of_the_other() {
        let blank = tags(&[]);
        let (first, other) = (tags(&[(TAG_CLUSTER, "a")]), tags(&[(TAG_CLUSTER, "b")]));
        let starting = tags(&[(TAG_BOUND, "a")]);
        let recovered = tags(&[(TAG_CLUSTER, "a1"), (TAG_EPOCH, "1"), (TAG_ORIGIN, "a")]);
        let again = tags(&[(TAG_CLUSTER, "a2"), (TAG_EPOCH, "2"), (TAG_ORIGIN, "a")]);
        let (blank_1, blank_2) = (tags(&[(TAG_DATACENTER, "dc1")]), tags(&[(TAG_DATACENTER, "dc2")]));
        let first_1 = tags(&[(TAG_DATACENTER, "dc1"), (TAG_CLUSTER, "a")]);
        let first_2 = tags(&[(TAG_DATACENTER, "dc2"), (TAG_BOUND, "a")]);
        let by_release_0_1 = tags(&[(TAG_CLUSTER, "b1"), (TAG_EPOCH, "1")]);
        for (one, two, apart) in [
            (&blank, &blank, false),
            (&blank, &first, false),
            (&first, &first, false),
            (&first, &other, true),
            (&starting, &first, false),
            (&starting, &other, true),
            (&recovered, &first, false),
            (&recovered, &again, false),
            (&recovered, &other, true),
            (&by_release_0_1, &first, false),
            (&by_release_0_1, &recovered, false),
            (&blank_1, &blank_2, true),
            (&blank_1, &first_1, false),
            (&blank_2, &first_1, true),
            (&blank_2, &first, false),
            (&first_1, &first_2, false),
        ] {
            assert_eq!(one.are_of_another_cluster(two), apart, "{one:?} {two:?}");
            assert_eq!(two.are_of_another_cluster(one), apart, "{two:?} {one:?}");
        }
    }
}
