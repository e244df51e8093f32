//! The replica on disk: a cache that lets a restarted client serve reads while no server is available.
//!
//! It holds no unique data, so a damaged file is discarded with a warning.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use corediscover_catalog::state::{Catalog, Depth};
use corediscover_host::disk::Disk;
use corediscover_host::files::{MODE_PRIVATE, create_private_folder_on, read_if_there_on, write_atomic_on};

const MAGIC: [u8; 8] = *b"CDREPLIC";
const FORMAT_VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;

/// A saved replica.
pub(super) struct SavedReplica {
    pub(super) catalog: Catalog,
    /// Whether the version that saved it knew all tables that this version knows. Otherwise rows may be
    /// missing.
    pub(super) is_complete: bool,
}

/// The file in which the replica is saved.
pub(super) struct ReplicaFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl ReplicaFile {
    /// Creates the file's directory.
    ///
    /// # Errors
    /// When the directory cannot be created.
    pub(super) fn open(disk: Arc<dyn Disk>, data: &Path) -> anyhow::Result<Self> {
        let dir = data.join("replica");
        create_private_folder_on(&*disk, &dir)?;
        Ok(Self { disk, path: dir.join("discovery.snapshot") })
    }

    /// The catalog as it was saved, if it can be read.
    pub(super) fn load(&self) -> Option<SavedReplica> {
        let read = read_if_there_on(&*self.disk, &self.path)
            .and_then(|bytes| bytes.map(|bytes| decode(&bytes)).transpose());
        read.unwrap_or_else(|error| {
            tracing::warn!(path = %self.path.display(), %error, "discarding the saved local catalog");
            None
        })
    }

    /// Saves a catalog. Blocks.
    ///
    /// # Errors
    /// When it cannot be written.
    pub(super) fn save(&self, catalog: &Catalog) -> anyhow::Result<()> {
        let tables = catalog.to_bytes(Depth::Discovery)?;
        let mut bytes = Vec::with_capacity(HEADER_BYTES + tables.len());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes.extend_from_slice(&crc32fast::hash(&tables).to_le_bytes());
        bytes.extend_from_slice(&tables);
        write_atomic_on(&*self.disk, &self.path, &bytes, MODE_PRIVATE)
    }
}

fn decode(bytes: &[u8]) -> anyhow::Result<SavedReplica> {
    anyhow::ensure!(bytes.len() >= HEADER_BYTES && bytes[0..8] == MAGIC, "it is not a replica file");
    let number = |from: usize| u32::from_le_bytes(std::array::from_fn(|at| bytes[from + at]));
    anyhow::ensure!(
        number(8) == FORMAT_VERSION,
        "it has format {}; this version reads formats up to {FORMAT_VERSION}",
        number(8)
    );
    anyhow::ensure!(crc32fast::hash(&bytes[HEADER_BYTES..]) == number(12), "its checksum is wrong");
    let tables = &bytes[HEADER_BYTES..];
    Ok(SavedReplica {
        catalog: Catalog::from_bytes(tables)?,
        is_complete: Catalog::is_complete_snapshot(tables),
    })
}
