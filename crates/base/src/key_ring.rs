//! The keyring of cluster keys. It holds more than one key during a key rotation.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::cluster_key::{ClusterKey, KeyId};

/// Maximum number of keys in a keyring. It is small because every member lists the key ids in its gossip tags.
pub const KEYS_MAX: usize = 4;

/// Why a keyring change was rejected. The messages are Consul's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RingError {
    /// Only an installed key can become the primary one.
    #[error("Requested key is not in the keyring")]
    NotInstalled,
    /// The primary key cannot be removed.
    #[error("Removing the primary key is not allowed")]
    Primary,
    /// See [`KEYS_MAX`].
    #[error("the keyring already has the maximum of {KEYS_MAX} keys: remove unused keys first")]
    Full,
}

/// How agents without the cluster key are treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlainText {
    /// They are rejected.
    Refused,
    /// They are accepted until all live members have the key. The leader then switches to `Refused`.
    Ending,
    /// They are accepted until an operator changes the setting. Used when the cluster is giving up its key.
    Allowed,
}

/// A cluster's keys. The primary key encrypts and authenticates outgoing data, and every key is accepted for
/// incoming data.
///
/// All machines have the same keyring. If two machines differ, the keyring with the greater [`RingState`]
/// takes precedence, and gossip spreads it to all others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredRing", into = "StoredRing")]
pub struct KeyRing {
    /// Incremented with each change.
    version: u64,
    plain: PlainText,
    primary: ClusterKey,
    others: Vec<ClusterKey>,
}

/// The keyring's format in files and on the wire.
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
        let primary = keys.next().ok_or("the keyring has no keys")?;
        let ring = Self { version: stored.version, plain: stored.plain, primary, others: keys.collect() };
        if ring.others.len() >= KEYS_MAX { Err("the keyring has too many keys") } else { Ok(ring) }
    }
}

impl KeyRing {
    /// A new keyring with a single key. Agents without the key are rejected.
    pub fn new(primary: ClusterKey) -> Self {
        Self { version: 0, plain: PlainText::Refused, primary, others: Vec::new() }
    }

    /// A new keyring for a cluster that has had no key so far. Agents without the key are accepted during the
    /// migration.
    pub fn for_moving(primary: ClusterKey) -> Self {
        Self { plain: PlainText::Ending, ..Self::new(primary) }
    }

    /// The key that this machine uses to encrypt and authenticate.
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

    /// Whether the two keyrings have a key in common, so that machines that use them can communicate.
    pub fn shares_a_key_with(&self, other: &Self) -> bool {
        self.keys().any(|key| other.get(key.id()).is_some())
    }

    /// How agents without the key are treated.
    pub fn plain(&self) -> PlainText {
        self.plain
    }

    /// The keyring's public state, which contains no secrets.
    pub fn state(&self) -> RingState {
        RingState { version: self.version, plain: self.plain, ids: self.keys().map(ClusterKey::id).collect() }
    }

    /// Whether this keyring supersedes `other`.
    pub fn is_later_than(&self, other: &Self) -> bool {
        self.state() > other.state()
    }

    /// Sets how agents without the key are treated.
    pub fn set_plain(&mut self, plain: PlainText) {
        if self.plain != plain {
            self.plain = plain;
            self.version += 1;
        }
    }

    /// Whether the [`PlainText`] mode is final: the migration to encryption is over, and the keyring's
    /// version is above 0.
    ///
    /// The version matters because a machine that is given the key during a migration creates a keyring with
    /// version 0 and [`PlainText::Ending`]. That keyring supersedes one with version 0 and
    /// [`PlainText::Refused`], so it would make the whole cluster accept agents without the key again.
    pub fn is_settled(&self) -> bool {
        self.version > 0 && self.plain != PlainText::Ending
    }

    /// Rejects agents without the key from now on. Called once all live members have the key.
    pub fn settle(&mut self) {
        self.plain = PlainText::Refused;
        self.version += 1;
    }

    /// Adds a key for reading incoming messages. Installing an existing key is not an error.
    ///
    /// # Errors
    /// Returns [`RingError::Full`] if the keyring already has [`KEYS_MAX`] keys.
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
    /// Returns [`RingError::NotInstalled`] if the key is not in the keyring.
    pub fn make_primary(&mut self, key: &ClusterKey) -> Result<(), RingError> {
        if *key == self.primary {
            return Ok(());
        }
        let place = self.others.iter().position(|other| other == key).ok_or(RingError::NotInstalled)?;
        std::mem::swap(&mut self.primary, &mut self.others[place]);
        self.version += 1;
        Ok(())
    }

    /// Removes a key. As in Consul, removing a key that is not installed is not an error.
    ///
    /// # Errors
    /// Returns [`RingError::Primary`] if the key is the primary key.
    pub fn remove(&mut self, key: &ClusterKey) -> Result<(), RingError> {
        if *key == self.primary {
            return Err(RingError::Primary);
        }
        let before = self.others.len();
        self.others.retain(|other| other != key);
        self.version += u64::from(self.others.len() != before);
        Ok(())
    }

    /// Returns the keyring with `key`, which an operator has configured on this machine by hand, as the
    /// primary key. The other keys are kept, up to [`KEYS_MAX`] in total. The version is unchanged, so the
    /// cluster's own changes take precedence.
    #[must_use]
    pub fn given(&self, key: ClusterKey) -> Self {
        let others = self.keys().filter(|known| **known != key).take(KEYS_MAX - 1).cloned().collect();
        Self { version: self.version, plain: self.plain, primary: key, others }
    }
}

/// A member's keyring state, as published in its gossip tags. A greater state supersedes a lesser one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RingState {
    version: u64,
    plain: PlainText,
    /// The primary key first.
    ids: Vec<KeyId>,
}

impl RingState {
    /// Whether the keyring contains the key with this id.
    pub fn has(&self, id: KeyId) -> bool {
        self.ids.contains(&id)
    }

    /// How agents without the key are treated.
    pub fn plain(&self) -> PlainText {
        self.plain
    }

    /// The ids of the keys, the primary one first.
    pub fn ids(&self) -> &[KeyId] {
        &self.ids
    }

    /// The sort key. Manually configured keys can produce two keyrings with the same version. The keyring
    /// with more keys then takes precedence, because it lets more machines communicate.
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

/// The string is not a [`RingState`] in its `Display` format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid keyring state")]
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
    use super::{KEYS_MAX, KeyRing, RingError, RingState};
    use crate::cluster_key::ClusterKey;

    fn key(byte: u8) -> ClusterKey {
        ClusterKey::new(&[byte; 32]).unwrap()
    }

    #[test]
    fn key_rotation_installs_promotes_and_removes_keys() {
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
        assert_eq!(ring.remove(&old), Ok(()), "removing a missing key is not an error");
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
    fn keyring_and_its_state_round_trip() {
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
    fn manually_given_key_is_primary_until_the_cluster_changes_the_keyring() {
        let before = KeyRing::new(key(1));
        let given = before.given(key(2));
        assert_eq!(given.keys().collect::<Vec<_>>(), [&key(2), &key(1)]);
        assert!(given.is_later_than(&before), "the new keyring spreads to the other machines");
        let mut changed = before.clone();
        changed.install(key(3)).unwrap();
        assert!(changed.is_later_than(&given));
    }
}
