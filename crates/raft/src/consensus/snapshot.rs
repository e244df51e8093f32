//! Snapshot files, which hold the whole catalog at one log position. A new file is written next to the old
//! one and then renamed over it.
//!
//! The layout is `magic 8 | version u32 | checksum u32 | meta length u32 | meta | catalog`, little endian.
//! The checksum covers everything after it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use corediscover_agent_core::codec::decode as decode_value;
use corediscover_host::disk::{self, Disk};
use corediscover_host::files::{ADVICE_NEWER, MODE_PRIVATE};
use corediscover_host::hint::WithHint as _;
use corediscover_host::runtime::spawn_blocking;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::types::{LogId, SnapshotMeta};

const MAGIC: [u8; 8] = *b"CDSNAPSH";
const FORMAT_VERSION: u32 = 1;
const HEADER_BYTES: usize = 20;
const FILE: &str = "catalog.snapshot";

/// Temporary name of the file while it is written. A leftover file with this name is incomplete.
const FILE_UNFINISHED: &str = "catalog.snapshot.new";

/// Time between attempts to write a snapshot while the disk is full.
const ROOM_PAUSE: Duration = Duration::from_secs(1);
const ADVICE: &str =
    "if other servers are running, move this server's data directory away and let it rejoin as a new machine";

/// Where the last snapshot is kept: a file, or memory for `-dev`.
#[derive(Clone)]
pub(super) struct SnapshotStore {
    place: Option<Location>,
    memory: Arc<Mutex<Option<(SnapshotMeta, Bytes)>>>,
    /// The log position of the kept snapshot. A snapshot that took long to build must not replace a later one that was
    /// installed meanwhile, because the log entries between them are already gone.
    saved: Arc<Mutex<Option<LogId>>>,
    closed: CancellationToken,
}

#[derive(Clone)]
struct Location {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl SnapshotStore {
    /// Keeps the snapshot in memory.
    pub(super) fn in_memory() -> Self {
        Self { place: None, memory: Arc::default(), saved: Arc::default(), closed: CancellationToken::new() }
    }

    /// Keeps the snapshot in a file of `dir`, which is created.
    ///
    /// # Errors
    /// When the directory cannot be created.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn in_dir(dir: &Path) -> anyhow::Result<Self> {
        Self::on(Arc::new(corediscover_host::disk::HostDisk), dir)
    }

    /// As [`SnapshotStore::in_dir`], on any disk.
    ///
    /// # Errors
    /// When the directory cannot be created.
    pub(super) fn on(disk: Arc<dyn Disk>, dir: &Path) -> anyhow::Result<Self> {
        let shown = dir.display();
        disk.create_folder(dir).with_context(|| format!("cannot create the directory {shown}"))?;
        disk.remove(&dir.join(FILE_UNFINISHED))
            // After a process was killed, the kernel may show a file name that is not on the disk yet. Sync it, because
            // Raft relies on the snapshot.
            .and_then(|()| disk.sync_folder(dir))
            .with_context(|| format!("cannot prepare the directory {shown}"))?;
        let place = Some(Location { disk, dir: dir.to_owned() });
        Ok(Self { place, memory: Arc::default(), saved: Arc::default(), closed: CancellationToken::new() })
    }

    /// Whether a snapshot of this size fits on the disk alongside the current one.
    pub(super) fn fits(&self, bytes: u64) -> bool {
        self.place.as_ref().is_none_or(|place| disk::may_fit(&*place.disk, &place.dir, bytes))
    }

    /// Fails any snapshot that is waiting for disk space. Called when the server shuts down.
    pub(super) fn close(&self) {
        self.closed.cancel();
    }

    /// Makes a snapshot durable. On a full disk it waits for space, because Raft shuts down permanently when
    /// its storage fails.
    ///
    /// # Errors
    /// When the disk reports another error, or the server stops.
    pub(super) async fn save_when_space_allows(
        &self,
        meta: &SnapshotMeta,
        catalog: &Bytes,
    ) -> io::Result<()> {
        let mut has_logged = false;
        loop {
            let (meta, catalog) = (meta.clone(), catalog.clone());
            let saved = self.off_thread(move |store| store.save(&meta, &catalog)).await;
            match saved {
                Err(error) if disk::is_full(&error) => {
                    if !std::mem::replace(&mut has_logged, true) {
                        tracing::warn!("not enough disk space for a Raft snapshot, retrying: {error}");
                    }
                }
                saved => return saved,
            }
            tokio::select! {
                biased;
                () = tokio::time::sleep(ROOM_PAUSE) => {}
                () = self.closed.cancelled() => return Err(io::Error::other("the server is stopping")),
            }
        }
    }

    /// Runs blocking work on another thread, or inline if the disk is simulated.
    ///
    /// # Errors
    /// When `work` fails.
    pub(super) async fn off_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let store = self.clone();
        if self.place.as_ref().is_none_or(|place| place.disk.threads()) {
            return spawn_blocking(move || work(&store)).await.map_err(io::Error::other)?;
        }
        work(&store)
    }

    /// Replaces an older snapshot; durable on return. Blocks.
    ///
    /// # Errors
    /// When it cannot be written; the old snapshot is then still there.
    pub(super) fn save(&self, meta: &SnapshotMeta, catalog: &Bytes) -> io::Result<()> {
        let mut saved = self.saved.lock();
        if meta.last_log_id < *saved {
            return Ok(());
        }
        self.write(meta, catalog)?;
        *saved = meta.last_log_id;
        Ok(())
    }

    fn write(&self, meta: &SnapshotMeta, catalog: &Bytes) -> io::Result<()> {
        let Some(place) = &self.place else {
            *self.memory.lock() = Some((meta.clone(), catalog.clone()));
            return Ok(());
        };
        let meta = rmp_serde::to_vec_named(meta).map_err(io::Error::other)?;
        let mut bytes = Vec::with_capacity(HEADER_BYTES + meta.len());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        let length = u32::try_from(meta.len()).map_err(io::Error::other)?;
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(&meta);
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&bytes[16..]);
        checksum.update(catalog);
        bytes[12..16].copy_from_slice(&checksum.finalize().to_le_bytes());
        let (path, unfinished) = (place.dir.join(FILE), place.dir.join(FILE_UNFINISHED));
        disk::replace_with_parts(&*place.disk, &path, &unfinished, &[&bytes, catalog], MODE_PRIVATE).map_err(
            |error| io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display())),
        )
    }

    /// The snapshot, if there is one. Blocks.
    ///
    /// # Errors
    /// When the file is damaged or has an unsupported format version.
    pub(super) fn load(&self) -> anyhow::Result<Option<(SnapshotMeta, Bytes)>> {
        let Some(place) = &self.place else { return Ok(self.memory.lock().clone()) };
        let path = place.dir.join(FILE);
        let bytes = match place.disk.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", path.display())).hint(ADVICE);
            }
        };
        let loaded =
            decode(Bytes::from(bytes)).with_context(|| format!("{} cannot be used", path.display()))?;
        let mut saved = self.saved.lock();
        *saved = loaded.0.last_log_id.max(*saved);
        Ok(Some(loaded))
    }
}

pub(super) fn decode(bytes: Bytes) -> anyhow::Result<(SnapshotMeta, Bytes)> {
    let number = |from: usize| u32::from_le_bytes(std::array::from_fn(|at| bytes[from + at]));
    let read = || {
        ensure!(bytes.len() >= HEADER_BYTES && bytes[0..8] == MAGIC, "it is not a snapshot (offset 0)");
        ensure!(
            crc32fast::hash(&bytes[16..]) == number(12),
            "it is damaged: the checksum of the data from offset 16 is wrong"
        );
        let meta_end = HEADER_BYTES + number(16) as usize;
        ensure!(meta_end <= bytes.len(), "it is damaged at offset 16: the header is too long");
        let meta = decode_value(&bytes[HEADER_BYTES..meta_end])
            .context("it is damaged at offset 20: its header is unreadable")?;
        Ok((meta, bytes.slice(meta_end..)))
    };
    if bytes.len() >= HEADER_BYTES && bytes[0..8] == MAGIC && number(8) != FORMAT_VERSION {
        let version = number(8);
        return Err(anyhow::anyhow!(
            "it has format {version} (at offset 8); this version reads formats up to {FORMAT_VERSION}"
        ))
        .hint(ADVICE_NEWER);
    }
    read().hint(ADVICE)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use corediscover_host::disk::simulated::SimulatedDisk;

    use super::{FILE, SnapshotStore};
    use crate::consensus::types::{LogId, SnapshotMeta};

    #[tokio::test(start_paused = true)]
    async fn saving_waits_for_space_and_keeps_the_old_snapshot() {
        let disk = SimulatedDisk::new(1);
        let store = SnapshotStore::on(Arc::new(disk.clone()), Path::new("/data/snapshots")).unwrap();
        let meta = |index| SnapshotMeta {
            last_log_id: Some(LogId::new_term_index(1, index)),
            ..SnapshotMeta::default()
        };
        store.save(&meta(1), &Bytes::from_static(b"old")).unwrap();
        disk.set(|faults| faults.capacity = Some(500));
        assert!(!store.fits(1000) && store.fits(10));
        let new = Bytes::from(vec![1; 1000]);
        {
            let second = meta(2);
            let saving = store.save_when_space_allows(&second, &new);
            tokio::pin!(saving);
            tokio::select! {
                saved = &mut saving => panic!("{saved:?}"),
                () = tokio::time::sleep(Duration::from_mins(1)) => {}
            }
            assert_eq!(store.load().unwrap().unwrap().1, "old");
            disk.set(|faults| faults.capacity = None);
            saving.await.unwrap();
        }
        assert_eq!(store.load().unwrap().unwrap(), (meta(2), new.clone()));
        disk.set(|faults| faults.capacity = Some(500));
        let third = meta(3);
        let saving = store.save_when_space_allows(&third, &new);
        store.close();
        assert!(saving.await.unwrap_err().to_string().contains("the server is stopping"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_is_saved_when_the_disk_does_not_report_its_free_space() {
        let disk = SimulatedDisk::new(1);
        let store = SnapshotStore::on(Arc::new(disk.clone()), Path::new("/data/snapshots")).unwrap();
        disk.set(|faults| faults.free_unknown = true);
        assert!(store.fits(1000), "unknown free space counts as enough");
        let snapshot = Bytes::from(vec![1; 1000]);
        store.save_when_space_allows(&SnapshotMeta::default(), &snapshot).await.unwrap();
        assert_eq!(store.load().unwrap().unwrap().1, snapshot);
    }

    #[test]
    fn snapshot_round_trips_and_every_flipped_byte_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let store = SnapshotStore::in_dir(dir.path()).unwrap();
        assert!(store.load().unwrap().is_none());
        let meta = SnapshotMeta { last_log_id: Some(LogId::new_term_index(3, 9)), ..SnapshotMeta::default() };
        store.save(&meta, &Bytes::from_static(b"catalog")).unwrap();
        let (loaded, catalog) = store.load().unwrap().unwrap();
        assert_eq!((loaded, &catalog[..]), (meta, &b"catalog"[..]));
        let path = dir.path().join(FILE);
        let good = std::fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x10;
            corediscover_host::files::write_atomic(&path, &bad, 0o600).unwrap();
            let error = store.load().unwrap_err();
            assert!(format!("{error:#}").contains(FILE), "{error:#}");
        }
    }
}
