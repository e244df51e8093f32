//! The state that is stored for each remote member.

use std::hash::{DefaultHasher, Hasher as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::key_ring::RingState;

use crate::member::{Member, MemberStatus, TAG_KEYS};
use crate::message::{Claim, State};
use crate::tags::Tags;

/// Parses the state of a member's keyring from its tags.
pub(crate) fn ring_of(tags: &Tags) -> Option<Arc<RingState>> {
    tags.as_map().get(TAG_KEYS)?.parse().ok().map(Arc::new)
}

/// The length and hash of a member's encoded name, address, incarnation and tags, for recognising them
/// without storing a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) length: usize,
    hash: u64,
}

impl Mark {
    pub(crate) fn of(fields: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(fields);
        Self { length: fields.len(), hash: hasher.finish() }
    }
}

/// The state of one remote member.
#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub(crate) address: SocketAddr,
    pub(crate) tags: Tags,
    pub(crate) incarnation: u64,
    pub(crate) state: State,
    /// Whether the member announced that it is leaving. If so, it is marked as left rather than failed when
    /// it stops responding.
    pub(crate) leaving: bool,
    /// When the member entered this state locally.
    pub(crate) since: Duration,
    /// How long the member had already been in this state at `since`, according to other members.
    pub(crate) age_then: Duration,
    /// The member's position on the ring of name hashes.
    pub(crate) place: u64,
    /// The state of the member's keyring; see [`ring_of`].
    pub(crate) keys: Option<Arc<RingState>>,
    /// The mark of the claim that set the address, incarnation and tags; `None` if they were set in another
    /// way. Receiving that claim again changes nothing.
    pub(crate) claim: Option<Mark>,
}

impl Record {
    pub(crate) fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(self.since).saturating_add(self.age_then)
    }

    pub(crate) fn set_tags(&mut self, tags: Tags) {
        self.keys = ring_of(&tags);
        self.tags = tags;
        self.claim = None;
    }

    /// Whether the member is alive or suspected, and so is probed and receives gossip.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.state, State::Alive | State::Suspect)
    }

    /// The status that users see.
    pub(crate) fn status(&self) -> MemberStatus {
        self.state.status(self.leaving)
    }

    pub(crate) fn member(&self, name: &str) -> Member {
        Member {
            name: name.to_owned(),
            address: self.address.ip(),
            port: self.address.port(),
            tags: self.tags.as_map().clone(),
            status: self.status(),
            incarnation: self.incarnation,
        }
    }

    /// Whether both records look the same to the rest of the agent.
    pub(crate) fn looks_like(&self, other: &Self) -> bool {
        let seen = |record: &Self| (record.address, record.incarnation, record.status());
        seen(self) == seen(other) && self.tags == other.tags
    }

    /// The claim that this member is not alive, for the member to refute; `None` while it is alive or
    /// suspected.
    pub(crate) fn accusation(&self, name: &str) -> Option<Claim> {
        let (name, incarnation) = (name.to_owned(), self.incarnation);
        match self.state {
            State::Alive | State::Suspect => None,
            State::Failed => Some(Claim::Failed { name, incarnation }),
            State::Left => Some(Claim::Left { name, address: self.address, incarnation }),
            State::Pruned => Some(Claim::Pruned { name, incarnation }),
        }
    }
}
