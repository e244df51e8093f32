//! The ring of cluster keys, which has more than one while the key is changed.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use super::cluster_key::{ClusterKey, KEY_ID_BYTES, KeyId, NoKeyId, PROOF_BYTES, WrongKey};

/// Most keys of a ring. Their ids are in the tags of every member.
pub const KEYS_MAX: usize = 4;

/// A change of the ring that is not possible, in Consul's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RingError {
    /// Only an installed key can become the primary one.
    #[error("Requested key is not in the keyring")]
    NotInstalled,
    /// The primary key cannot be removed.
    #[error("Removing the primary key is not allowed")]
    Primary,
    /// See [`KEYS_MAX`].
    #[error("the keyring has {KEYS_MAX} keys already: remove those that are no longer used")]
    Full,
}

/// What becomes of agents that do not have the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlainText {
    /// They are refused.
    Refused,
    /// They are served until all living members have the key; then the leader ends it.
    Ending,
    /// They are served until an operator ends it: the cluster gives up its key.
    Allowed,
}

/// The keys of a cluster: everything is encrypted and proved with the primary one, and read with each of them.
///
/// All machines have the same ring. Of two different ones that machines of a cluster have, the one with the later
/// [`RingState`] holds, and gossip brings it to all others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredRing", into = "StoredRing")]
pub struct KeyRing {
    /// Counted up with each change.
    version: u64,
    plain: PlainText,
    primary: ClusterKey,
    others: Vec<ClusterKey>,
}

/// How a ring is written into files and sent.
#[derive(Serialize, Deserialize)]
struct StoredRing {
    version: u64,
    plain: PlainText,
    /// The primary key first.
    keys: Vec<ClusterKey>,
}

impl From<KeyRing> for StoredRing {
    fn from(ring: KeyRing) -> Self {
        Self { version: ring.version, plain: ring.plain, keys: ring.keys().cloned().collect() }
    }
}

impl TryFrom<StoredRing> for KeyRing {
    type Error = &'static str;

    fn try_from(stored: StoredRing) -> Result<Self, &'static str> {
        let mut keys = stored.keys.into_iter();
        let primary = keys.next().ok_or("a keyring without keys")?;
        let ring = Self { version: stored.version, plain: stored.plain, primary, others: keys.collect() };
        if ring.others.len() >= KEYS_MAX { Err("a keyring with too many keys") } else { Ok(ring) }
    }
}

impl KeyRing {
    /// A ring of one key that nobody has changed yet; agents without it are refused.
    pub fn new(primary: ClusterKey) -> Self {
        Self { version: 0, plain: PlainText::Refused, primary, others: Vec::new() }
    }

    /// The same for a cluster that had no key until now.
    pub fn for_moving(primary: ClusterKey) -> Self {
        Self { plain: PlainText::Ending, ..Self::new(primary) }
    }

    /// The key that this machine encrypts and proves with.
    pub fn primary(&self) -> &ClusterKey {
        &self.primary
    }

    /// All keys, the primary one first.
    pub fn keys(&self) -> impl Iterator<Item = &ClusterKey> {
        std::iter::once(&self.primary).chain(&self.others)
    }

    /// The key with this id.
    pub fn get(&self, id: KeyId) -> Option<&ClusterKey> {
        self.keys().find(|key| key.id() == id)
    }

    /// Whether machines with these two rings can talk to each other.
    pub fn shares_a_key_with(&self, other: &Self) -> bool {
        self.keys().any(|key| other.get(key.id()).is_some())
    }

    /// What becomes of agents without the key.
    pub fn plain(&self) -> PlainText {
        self.plain
    }

    /// What others may know of this ring.
    pub fn state(&self) -> RingState {
        RingState { version: self.version, plain: self.plain, ids: self.keys().map(ClusterKey::id).collect() }
    }

    /// Whether this ring takes the place of `other`.
    pub fn is_later_than(&self, other: &Self) -> bool {
        self.state() > other.state()
    }

    /// Sets what becomes of agents without the key.
    pub fn set_plain(&mut self, plain: PlainText) {
        if self.plain != plain {
            self.plain = plain;
            self.version += 1;
        }
    }

    /// Whether the cluster has decided what becomes of agents without the key. Until then, one machine that was given the
    /// key while its cluster had none makes all others serve such agents again.
    pub fn is_settled(&self) -> bool {
        self.version > 0 && self.plain != PlainText::Ending
    }

    /// All living members have the key: refuses agents without it from now on.
    pub fn settle(&mut self) {
        self.plain = PlainText::Refused;
        self.version += 1;
    }

    /// Adds a key with which messages can be read from now on. One that is there is no error.
    ///
    /// # Errors
    /// [`RingError::Full`].
    pub fn install(&mut self, key: ClusterKey) -> Result<(), RingError> {
        if self.keys().any(|known| *known == key) {
            return Ok(());
        }
        if self.keys().count() >= KEYS_MAX {
            return Err(RingError::Full);
        }
        self.others.push(key);
        self.version += 1;
        Ok(())
    }

    /// Makes an installed key the primary one.
    ///
    /// # Errors
    /// [`RingError::NotInstalled`].
    pub fn make_primary(&mut self, key: &ClusterKey) -> Result<(), RingError> {
        if *key == self.primary {
            return Ok(());
        }
        let place = self.others.iter().position(|other| other == key).ok_or(RingError::NotInstalled)?;
        std::mem::swap(&mut self.primary, &mut self.others[place]);
        self.version += 1;
        Ok(())
    }

    /// Removes a key. One that is not installed is no error, as in Consul.
    ///
    /// # Errors
    /// [`RingError::Primary`].
    pub fn remove(&mut self, key: &ClusterKey) -> Result<(), RingError> {
        if *key == self.primary {
            return Err(RingError::Primary);
        }
        let before = self.others.len();
        self.others.retain(|other| other != key);
        self.version += u64::from(self.others.len() != before);
        Ok(())
    }

    /// The ring of a machine that was given another key by hand, which it uses from now on. It keeps its other keys as
    /// far as there is room. The version stays: what the cluster has decided holds.
    #[must_use]
    pub fn given(&self, key: ClusterKey) -> Self {
        let others = self.keys().filter(|known| **known != key).take(KEYS_MAX - 1).cloned().collect();
        Self { version: self.version, plain: self.plain, primary: key, others }
    }
}

/// What the tags of a member say about its ring. The greater one is the later one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RingState {
    version: u64,
    plain: PlainText,
    /// The primary key first.
    ids: Vec<KeyId>,
}

impl RingState {
    /// Whether a machine with this ring can read what is encrypted with the key.
    pub fn has(&self, id: KeyId) -> bool {
        self.ids.contains(&id)
    }

    /// What becomes of agents without the key.
    pub fn plain(&self) -> PlainText {
        self.plain
    }

    /// The ids of the keys, the primary one first.
    pub fn ids(&self) -> &[KeyId] {
        &self.ids
    }

    /// Of two rings with one version, which were given by hand, the larger one helps more machines to talk.
    fn rank(&self) -> (u64, PlainText, usize, &[KeyId]) {
        (self.version, self.plain, self.ids.len(), &self.ids)
    }
}

impl PartialOrd for RingState {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for RingState {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl fmt::Display for RingState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plain = match self.plain {
            PlainText::Refused => 'r',
            PlainText::Ending => 'e',
            PlainText::Allowed => 'a',
        };
        write!(f, "{}{plain}", self.version)?;
        self.ids.iter().try_for_each(|id| write!(f, ",{id}"))
    }
}

/// The text was not written by [`RingState`]'s `Display`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no state of a keyring")]
pub struct NoRingState;

impl FromStr for RingState {
    type Err = NoRingState;

    fn from_str(text: &str) -> Result<Self, NoRingState> {
        let (head, ids) = text.split_once(',').ok_or(NoRingState)?;
        let (version, plain) = match head.as_bytes() {
            [.., b'r'] => (&head[..head.len() - 1], PlainText::Refused),
            [.., b'e'] => (&head[..head.len() - 1], PlainText::Ending),
            [.., b'a'] => (&head[..head.len() - 1], PlainText::Allowed),
            _ => return Err(NoRingState),
        };
        let version = version.parse().map_err(|_| NoRingState)?;
        let ids: Vec<KeyId> =
            ids.split(',').map(str::parse::<KeyId>).collect::<Result<_, _>>().map_err(|_| NoRingState)?;
        if ids.len() > KEYS_MAX { Err(NoRingState) } else { Ok(Self { version, plain, ids }) }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterKey, KEYS_MAX, KeyRing, RingError, RingState};

    fn key(byte: u8) -> ClusterKey {
        ClusterKey::new(&[byte; 32]).unwrap()
    }

    #[test]
    fn a_ring_changes_its_primary_key_without_a_gap() {
        let (old, new) = (key(1), key(2));
        let mut ring = KeyRing::new(old.clone());
        assert_eq!(ring.make_primary(&new), Err(RingError::NotInstalled));
        assert_eq!(ring.install(new.clone()), Ok(()));
        let installed = ring.clone();
        assert_eq!((ring.install(new.clone()), &ring), (Ok(()), &installed), "a second time changes nothing");
        assert_eq!(ring.make_primary(&new), Ok(()));
        assert_eq!(ring.keys().collect::<Vec<_>>(), [&new, &old]);
        assert_eq!(ring.remove(&new), Err(RingError::Primary));
        assert_eq!(ring.remove(&old), Ok(()));
        assert_eq!(ring.remove(&old), Ok(()), "a key that is not there is no error");
        assert_eq!(ring.keys().collect::<Vec<_>>(), [&new]);
        assert!(ring.is_later_than(&installed) && !installed.is_later_than(&ring));
        assert!(
            ring.is_settled()
                && !KeyRing::new(key(1)).is_settled()
                && !KeyRing::for_moving(key(1)).is_settled()
        );
        let last = u8::try_from(KEYS_MAX + 1).unwrap();
        assert!((3..=last).all(|number| ring.install(key(number)).is_ok()));
        assert_eq!(ring.install(key(last + 1)), Err(RingError::Full));
    }

    #[test]
    fn a_ring_and_its_state_are_read_as_they_were_written() {
        let mut ring = KeyRing::for_moving(key(1));
        ring.install(key(2)).unwrap();
        let written = serde_json::to_string(&ring).unwrap();
        assert!(written.starts_with(r#"{"version":1,"plain":"ending","keys":["AQEB"#), "{written}");
        assert_eq!(serde_json::from_str::<KeyRing>(&written).unwrap(), ring);
        assert!(serde_json::from_str::<KeyRing>(r#"{"version":1,"plain":"refused","keys":[]}"#).is_err());
        let state = ring.state();
        assert_eq!(state.to_string(), format!("1e,{},{}", key(1).id(), key(2).id()));
        assert_eq!(state.to_string().parse(), Ok(state.clone()));
        assert!(state.has(key(2).id()) && !state.has(key(3).id()));
        for text in ["", "1", "1e", "1e,", "e,01234567", "1x,01234567", "1e,0123456"] {
            assert!(text.parse::<RingState>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_key_given_by_hand_is_used_until_the_cluster_says_otherwise() {
        let before = KeyRing::new(key(1));
        let given = before.given(key(2));
        assert_eq!(given.keys().collect::<Vec<_>>(), [&key(2), &key(1)]);
        assert!(given.is_later_than(&before), "the others learn the key");
        let mut changed = before.clone();
        changed.install(key(3)).unwrap();
        assert!(changed.is_later_than(&given));
    }
}
