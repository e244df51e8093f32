//! Stores the cluster's keyring in a file in the data directory that only the owner can read.
//!
//! A keyring from another machine or from etcd is saved before it is used, so that no machine advertises keys
//! that it could lose. The file is removed only by an operator, or when a bootstrap is abandoned before its
//! cluster formed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use corediscover_agent_config::Settings;
use corediscover_agent_core::acl::PolicyFile;
use corediscover_agent_core::handle::{ClusterKeys, Keys};
use corediscover_base::cluster_key::{ClusterKey, KeyId};
use corediscover_base::key_ring::{KeyRing, PlainText};
use corediscover_host::data_dir::has_cluster_state;
use corediscover_host::disk::Disk;
use corediscover_host::files::{MODE_PRIVATE, read_if_there_on, write_atomic_on};
use corediscover_host::hint::fault;
use corediscover_host::platform::Platform;
use corediscover_host::versioned::Format;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

/// Name of the keyring file.
pub const KEY_RING_FILE: &str = "keyring.json";
/// Format of [`KEY_RING_FILE`].
pub const KEY_RING_FORMAT: Format = Format::new(1);
/// Number of removed keys whose ids are remembered.
const REMOVED_MAX: usize = 256;

/// Content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct KeyringFile {
    /// `None` if the machine was moved to a cluster without a key. A file that lacks this field is damaged.
    #[serde(deserialize_with = "Option::deserialize")]
    ring: Option<KeyRing>,
    /// The id of the key that `encrypt` last specified. `encrypt` is applied only when it changes, because
    /// the old key stays in the configuration after the cluster has rotated its keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    given: Option<String>,
    /// The ids of the keys that the cluster has removed, the latest first. Outdated user-data can put such a key
    /// back into the configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed: Vec<String>,
}

/// The key for a machine that moves to another cluster. Its configuration may still contain the previous
/// cluster's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextKey {
    /// The new cluster has no key.
    Absent,
    /// A key that is already in this machine's keyring.
    Known(KeyId),
    /// An explicitly given key.
    Given(ClusterKey),
}

impl NextKey {
    /// Builds the keyring file for use after the reset, from the current one.
    ///
    /// # Errors
    /// If the current file is damaged or lacks the key.
    pub(crate) fn file(&self, disk: &dyn Disk, data: &Path) -> anyhow::Result<Vec<u8>> {
        let (ring, given) =
            read(disk, &data.join(KEY_RING_FILE))?.map_or((None, None), |stored| (stored.ring, stored.given));
        let key = match self {
            Self::Absent => None,
            Self::Given(key) => Some(key.clone()),
            Self::Known(id) => Some(ring.as_ref().and_then(|ring| ring.get(*id)).cloned().ok_or_else(|| {
                fault(
                    format!("{} has no key with the id {id}", data.join(KEY_RING_FILE).display()),
                    "run `corediscover keyring --print` on a machine of the other cluster, save the key to a \
                     file, and pass it with `--encrypt @FILE`",
                )
            })?),
        };
        KEY_RING_FORMAT
            .encode(&KeyringFile { ring: key.map(KeyRing::new), given, removed: Vec::new() })
            .context("cannot encode the keyring")
    }
}

/// Persists the keyring.
#[derive(Debug, Clone)]
pub(crate) struct KeyStore {
    disk: Arc<dyn Disk>,
    /// `None`: in memory only.
    path: Option<PathBuf>,
    given: Option<String>,
    removed: Vec<String>,
    /// Whether the configuration requires peers to have a key, if it specifies that.
    demanded: Option<bool>,
    keys: ClusterKeys,
}

impl KeyStore {
    /// Reads the keyring, or creates one with the configured key. `known` is the keyring of the cluster that
    /// this machine has just joined through a bootstrap store.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read, or the agent runs with `-secure` and has no key.
    pub(crate) fn open(
        settings: &Settings,
        disk: Arc<dyn Disk>,
        known: Option<&KeyRing>,
    ) -> anyhow::Result<Self> {
        Self::load(settings, disk, known, Self::save)
    }

    /// Returns the keys with which the agent would start. It fails as [`Self::open`] does, but writes nothing.
    pub(crate) fn preview(settings: &Settings, disk: Arc<dyn Disk>) -> anyhow::Result<ClusterKeys> {
        Ok(Self::load(settings, disk, None, |_, _| {})?.keys)
    }

    /// Calls `save` if the keyring differs from the stored one.
    fn load(
        settings: &Settings,
        disk: Arc<dyn Disk>,
        known: Option<&KeyRing>,
        save: fn(&Self, &KeyRing),
    ) -> anyhow::Result<Self> {
        let (encrypt, dir) = (&settings.encrypt, settings.data_dir.as_deref());
        let path = dir.filter(|_| !encrypt.in_memory).map(|dir| dir.join(KEY_RING_FILE));
        let stored = path.as_deref().map(|path| read(&*disk, path)).transpose()?.flatten();
        let given = encrypt.key.as_ref().map(|key| key.id().to_string());
        let is_order = stored.as_ref().is_none_or(|stored| stored.given != given);
        let secure = settings.acl.settings.secure;
        let removed = stored.as_ref().map_or_default(|stored| stored.removed.clone());
        let own = match (stored.as_ref().and_then(|stored| stored.ring.as_ref()), &encrypt.key) {
            (Some(ring), Some(key)) if is_order => {
                let is_secured = secure || dir.is_some_and(|dir| PolicyFile::was_secured(&*disk, dir));
                if is_secured && removed.contains(&key.id().to_string()) {
                    Some(ring.clone())
                } else {
                    Some(with_given(ring, key, !is_secured && was_in_a_cluster(&*disk, dir)))
                }
            }
            (Some(ring), _) => Some(ring.clone()),
            (None, Some(_)) if !is_order => None,
            (None, Some(key)) if was_in_a_cluster(&*disk, dir) => Some(KeyRing::for_moving(key.clone())),
            (None, Some(key)) => Some(KeyRing::new(key.clone())),
            (None, None) => None,
        };
        // A machine that joins a cluster adopts the cluster's keyring, whatever it had before.
        let ring = known.cloned().or(own);
        if secure && ring.is_none() {
            return Err(fault(
                "--secure needs a cluster key, because any machine could otherwise join and become a server",
                "pass the key with --encrypt-file FILE. For a new cluster, create the file with `(umask 077; \
                 corediscover keygen > FILE)`; otherwise copy the output of `corediscover keyring --print` from a member",
            ));
        }
        let demanded = if secure { Some(true) } else { encrypt.demanded };
        let store = Self { disk, path, given, removed, demanded, keys: ClusterKeys::default() };
        if let Some(ring) = ring {
            if let Some(key) = &encrypt.key
                && ring.get(key.id()).is_none()
            {
                tracing::warn!("ignoring the key in `encrypt`: it is not in the cluster's keyring");
            }
            if stored != Some(store.file(&ring)) {
                save(&store, &ring);
            }
            store.take(ring);
        }
        Ok(store)
    }

    /// The keys for the other parts of the agent.
    pub(crate) fn keys(&self) -> &ClusterKeys {
        &self.keys
    }

    /// Saves and applies each newer keyring that is offered.
    pub(crate) async fn keep(
        mut self,
        platform: Arc<dyn Platform>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let mut offers = self.keys.offers();
        loop {
            let offered = offers.borrow_and_update().clone();
            if let Some(ring) = offered
                && self.keys.current().ring.is_none_or(|current| ring.is_later_than(&current))
            {
                self.note_removed(&ring);
                let (store, saved) = (self.clone(), ring.clone());
                platform.blocking(move || store.save(&saved)).await?;
                tracing::info!(keys = ring.keys().count(), "the cluster's keyring has changed");
                self.take((*ring).clone());
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                changed = offers.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    }

    fn note_removed(&mut self, next: &KeyRing) {
        let Some(current) = self.keys.current().ring else { return };
        for id in current.keys().map(ClusterKey::id).filter(|id| next.get(*id).is_none()) {
            self.removed.insert(0, id.to_string());
        }
        self.removed.truncate(REMOVED_MAX);
    }

    fn file(&self, ring: &KeyRing) -> KeyringFile {
        KeyringFile { ring: Some(ring.clone()), given: self.given.clone(), removed: self.removed.clone() }
    }

    fn take(&self, ring: KeyRing) {
        let demanded = self.demanded.unwrap_or(ring.plain() == PlainText::Refused);
        self.keys.set(Keys { ring: Some(Arc::new(ring)), demanded });
    }

    fn save(&self, ring: &KeyRing) {
        let Some(path) = &self.path else { return };
        let written = KEY_RING_FORMAT
            .encode(&self.file(ring))
            .map_err(anyhow::Error::from)
            .and_then(|bytes| write_atomic_on(&*self.disk, path, &bytes, MODE_PRIVATE));
        // The agent must keep running, and other agents have the keys too. But this machine may lack them
        // after a restart.
        if let Err(error) = written {
            tracing::error!("cannot save the cluster's keyring on this machine: {error:#}");
        }
    }
}

/// The keyring to use when the configured key has changed since the last start.
///
/// A keyring with both keys spreads to every machine that has either. If one of the two is a mistake, such as
/// another cluster's key, it would become valid in the whole cluster.
fn with_given(ring: &KeyRing, key: &ClusterKey, keep_others: bool) -> KeyRing {
    if ring.get(key.id()).is_some() {
        ring.clone()
    } else if keep_others {
        tracing::warn!(
            "the configured cluster key has changed, and the previous keys stay valid; check them with \
             `corediscover keyring --list`"
        );
        ring.given(key.clone())
    } else {
        tracing::warn!("the configured cluster key has changed, and replaces this machine's previous keys");
        KeyRing::new(key.clone())
    }
}

fn was_in_a_cluster(disk: &dyn Disk, dir: Option<&Path>) -> bool {
    dir.is_some_and(|dir| has_cluster_state(disk, dir))
}

fn read(disk: &dyn Disk, path: &Path) -> anyhow::Result<Option<KeyringFile>> {
    let Some(bytes) = read_if_there_on(disk, path)? else { return Ok(None) };
    let advice = "copy the file from another machine in the cluster, or remove it and pass the cluster's key with --encrypt-file";
    KEY_RING_FORMAT.decode(&bytes).map(Some).map_err(|error| error.about_secrets(path, advice))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;
    use std::sync::Arc;

    use corediscover_agent_config::{EncryptFragment, Fragment, Settings};
    use corediscover_base::cluster_key::ClusterKey;
    use corediscover_base::key_ring::{KeyRing, PlainText};
    use corediscover_host::disk::HostDisk;
    use corediscover_host::files::write_atomic;
    use corediscover_host::platform::HostPlatform;

    use super::{KEY_RING_FILE, KeyStore, NextKey};

    fn key(byte: u8) -> ClusterKey {
        ClusterKey::new(&[byte; 32]).unwrap()
    }

    fn settings(dir: &Path, encrypt: Option<&ClusterKey>) -> Settings {
        let encrypt = encrypt.map(|key| key.to_base64().parse().unwrap());
        let fragment = Fragment {
            data_dir: Some(dir.to_owned()),
            bind_addr: Some("127.0.0.1".to_owned()),
            encrypt: EncryptFragment { encrypt, ..EncryptFragment::default() },
            ..Fragment::default()
        };
        Settings::check(fragment, "m1").unwrap()
    }

    fn open(dir: &Path, encrypt: Option<&ClusterKey>, known: Option<&KeyRing>) -> anyhow::Result<KeyStore> {
        KeyStore::open(&settings(dir, encrypt), Arc::new(HostDisk), known)
    }

    /// The ring that an agent has after a start.
    fn ring(dir: &Path, encrypt: Option<&ClusterKey>, known: Option<&KeyRing>) -> Option<KeyRing> {
        open(dir, encrypt, known).unwrap().keys().current().ring.as_deref().cloned()
    }

    #[test]
    fn keyring_survives_restarts_and_overrides_an_unchanged_encrypt() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ring(dir.path(), None, None), None);
        let first = KeyRing::new(key(1));
        assert_eq!(ring(dir.path(), Some(&key(1)), None), Some(first.clone()));
        let mode = std::fs::metadata(dir.path().join(KEY_RING_FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(ring(dir.path(), None, None), Some(first.clone()));
        let mut later = first.clone();
        later.install(key(2)).unwrap();
        later.make_primary(&key(2)).unwrap();
        later.remove(&key(1)).unwrap();
        assert_eq!(ring(dir.path(), Some(&key(1)), Some(&later)), Some(later.clone()));
        assert_eq!(ring(dir.path(), Some(&key(1)), None), Some(later), "an unchanged `encrypt` is ignored");
    }

    #[test]
    fn a_key_that_an_operator_changes_in_the_configuration_is_used() {
        let dir = tempfile::tempdir().unwrap();
        ring(dir.path(), Some(&key(1)), None);
        write_atomic(&dir.path().join("peers.json"), b"[]", 0o600).unwrap();
        let found = ring(dir.path(), Some(&key(2)), None).unwrap();
        assert_eq!(found.keys().collect::<Vec<_>>(), [&key(2), &key(1)]);
    }

    #[test]
    fn corrected_key_replaces_the_wrong_one_before_the_first_join_and_under_secure() {
        for secure in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            ring(dir.path(), Some(&key(1)), None);
            if secure {
                write_atomic(&dir.path().join("peers.json"), b"[]", 0o600).unwrap();
            }
            let mut corrected = settings(dir.path(), Some(&key(2)));
            corrected.acl.settings.secure = secure;
            KeyStore::open(&corrected, Arc::new(HostDisk), None).unwrap();
            assert_eq!(ring(dir.path(), None, None), Some(KeyRing::new(key(2))));
        }
    }

    #[test]
    fn moved_machine_uses_its_new_clusters_key_despite_the_configuration() {
        let dir = tempfile::tempdir().unwrap();
        ring(dir.path(), Some(&key(1)), None);
        let next = |next: &NextKey| {
            let file = next.file(&HostDisk, dir.path())?;
            write_atomic(&dir.path().join(KEY_RING_FILE), &file, 0o600)
        };
        next(&NextKey::Given(key(2))).unwrap();
        assert_eq!(ring(dir.path(), Some(&key(1)), None), Some(KeyRing::new(key(2))));
        let refused = corediscover_host::hint::report(&next(&NextKey::Known(key(1).id())).unwrap_err());
        assert!(
            refused.contains("has no key with the id ") && refused.contains("keyring --print"),
            "{refused}"
        );
        next(&NextKey::Known(key(2).id())).unwrap();
        assert_eq!(ring(dir.path(), Some(&key(1)), None), Some(KeyRing::new(key(2))));
        next(&NextKey::Absent).unwrap();
        for _ in 0..2 {
            assert_eq!(ring(dir.path(), Some(&key(1)), None), None);
        }
        assert_eq!(
            ring(dir.path(), Some(&key(3)), None),
            Some(KeyRing::new(key(3))),
            "a changed `encrypt` is applied"
        );
    }

    #[test]
    fn existing_member_accepts_plaintext_but_a_new_machine_does_not() {
        for (trace, wanted) in [(None, PlainText::Refused), (Some("peers.json"), PlainText::Ending)] {
            let dir = tempfile::tempdir().unwrap();
            if let Some(trace) = trace {
                write_atomic(&dir.path().join(trace), b"[]", 0o600).unwrap();
            }
            let keys = open(dir.path(), Some(&key(1)), None).unwrap().keys().current();
            assert_eq!(keys.demanded, wanted == PlainText::Refused);
            assert_eq!(keys.ring.unwrap().plain(), wanted);
        }
        let dir = tempfile::tempdir().unwrap();
        let known = KeyRing::new(key(7));
        assert_eq!(
            ring(dir.path(), Some(&key(1)), Some(&known)),
            Some(known),
            "the cluster's keyring takes precedence"
        );
    }

    #[test]
    fn damaged_file_is_rejected_without_leaking_its_content() {
        let dir = tempfile::tempdir().unwrap();
        for keys in [r#"["c2VjcmV0"]"#, r#""c2VjcmV0""#] {
            let text = format!(r#"{{"ring": {{"version": 0, "plain": "refused", "keys": {keys}}}}}"#);
            write_atomic(&dir.path().join(KEY_RING_FILE), text.as_bytes(), 0o600).unwrap();
            let report = corediscover_host::hint::report(&open(dir.path(), None, None).unwrap_err());
            assert!(
                report.contains("keyring.json is damaged") && report.contains("-encrypt-file"),
                "{report}"
            );
            assert!(!report.contains("c2Vj"), "{report}");
        }
    }

    #[tokio::test]
    async fn member_of_a_secured_cluster_ignores_a_removed_key_in_its_configuration() {
        let dir = tempfile::tempdir().unwrap();
        write_atomic(&dir.path().join("acl-policy.json"), br#"{"policy": null, "mode": "on"}"#, 0o600)
            .unwrap();
        let store = open(dir.path(), Some(&key(1)), None).unwrap();
        let mut rotated = KeyRing::new(key(2));
        rotated.settle();
        store.keys().offer(rotated.clone());
        let stop = tokio_util::sync::CancellationToken::new();
        stop.cancel();
        store.keep(Arc::new(HostPlatform), stop).await.unwrap();
        for configured in [key(2), key(1)] {
            assert_eq!(ring(dir.path(), Some(&configured), None).as_ref(), Some(&rotated));
        }
    }

    #[tokio::test]
    async fn an_offered_ring_is_saved_before_it_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), Some(&key(1)), None).unwrap();
        let keys = store.keys().clone();
        let mut later = KeyRing::new(key(1));
        later.install(key(2)).unwrap();
        let mut changes = keys.changes();
        let stop = tokio_util::sync::CancellationToken::new();
        let (kept, ()) = tokio::join!(store.keep(Arc::new(HostPlatform), stop.clone()), async {
            keys.offer(later.clone());
            changes.changed().await.unwrap();
            assert_eq!(ring(dir.path(), Some(&key(1)), None), Some(later.clone()));
            stop.cancel();
        });
        kept.unwrap();
        assert_eq!(keys.current().ring.as_deref(), Some(&later));
    }
}
