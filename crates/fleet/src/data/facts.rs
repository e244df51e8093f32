//! Inspects the stores on a machine without changing anything.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use corediscover_host::hint::fault;
use corediscover_scheduler::model::unit_data::Store;
use serde::{Deserialize, Serialize};

use super::checks::outermost;
use super::engine::{COPY_BY_HAND, Labels};
use super::location::{Location, describe};
use super::staging;
use super::tree::{self, Usage};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Facts {
    pub(super) store: Store,
    /// The boot id, device and inode, if the store exists.
    pub(super) identity: Option<String>,
    pub(super) is_directory: bool,
    pub(super) is_mount_point: bool,
    pub(super) has_data: bool,
    pub(super) may_be_shared: bool,
    /// A path and its parents, as far as they exist. It is empty for a volume.
    pub(super) ancestors: BTreeMap<PathBuf, Ancestor>,
    pub(super) labels: Labels,
    pub(super) user_mapping: Option<String>,
    /// The size of the data on the source, and of earlier attempts' staging on the target.
    pub(super) usage: Usage,
    pub(super) device: u64,
    pub(super) free: Usage,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Ancestor {
    pub(super) user: u32,
    pub(super) group: u32,
    pub(super) mode: u32,
    /// Whether the store's file system is mounted here.
    pub(super) is_mount_point: bool,
}

/// The facts of the [`outermost`] stores.
pub(super) fn inspect(stores: &[Store], is_source: bool) -> Result<Vec<Facts>> {
    let locations =
        stores.iter().map(|store| Ok((store, Location::of(store)?))).collect::<Result<BTreeMap<_, _>>>()?;
    let copied = outermost(stores);
    for outer in &copied {
        for (inner, location) in &locations {
            if outer.contains(inner) != location.path.starts_with(&locations[outer].path) {
                return Err(fault(
                    format!(
                        "{} and {} overlap through a symbolic link or a volume",
                        describe(outer),
                        describe(inner)
                    ),
                    format!("use the real paths in the unit, or {COPY_BY_HAND}"),
                ));
            }
        }
    }
    copied.iter().map(|store| inspect_store(store, &locations[store], is_source)).collect()
}

fn inspect_store(store: &Store, location: &Location, is_source: bool) -> Result<Facts> {
    let (path, name) = (&location.path, describe(store));
    let unreadable = || format!("cannot inspect {name}");
    let nearest = path.ancestors().find(|path| path.exists()).with_context(unreadable)?;
    let metadata = fs::metadata(nearest).with_context(unreadable)?;
    if is_source && nearest != path {
        return Err(fault(
            format!("{name} does not exist"),
            "check that its disk is mounted. If it has never been used, create it on that machine first; --without-data \
             would leave all other data behind too",
        ));
    }
    if !metadata.is_dir() && !metadata.is_file() {
        return Err(fault(
            format!("{name} is neither a directory nor a regular file"),
            "mount it read-only (`:ro`) in the unit, or use --without-data",
        ));
    }
    let space = rustix::fs::statvfs(nearest).with_context(unreadable)?;
    if !is_source && space.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) {
        return Err(fault(
            format!("{name} is on a read-only file system"),
            "make it writable, or choose another machine",
        ));
    }
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").context("cannot read the boot id")?;
    let ancestor = |path: &Path| {
        let metadata = fs::metadata(path).ok()?;
        let is_mount_point = path.canonicalize().ok()? == location.mount_point;
        Some((
            path.to_owned(),
            Ancestor { user: metadata.uid(), group: metadata.gid(), mode: metadata.mode(), is_mount_point },
        ))
    };
    Ok(Facts {
        store: store.clone(),
        identity: (nearest == path).then(|| format!("{} {} {}", boot.trim(), metadata.dev(), metadata.ino())),
        is_directory: path.is_dir(),
        is_mount_point: location.is_mount_point(),
        has_data: tree::has_data(path).with_context(unreadable)?,
        may_be_shared: location.may_be_shared,
        ancestors: match store {
            Store::Path(path) => Path::new(path).ancestors().filter_map(ancestor).collect(),
            Store::Volume { .. } => BTreeMap::new(),
        },
        labels: location.labels.clone(),
        user_mapping: None,
        usage: if is_source {
            tree::usage(path)?
        } else {
            tree::usage(&staging::root(location)).unwrap_or_default()
        },
        device: metadata.dev(),
        // A file system without a limit, as Btrfs is for inodes, reports a total of 0.
        free: Usage {
            bytes: if space.f_blocks == 0 { u64::MAX } else { space.f_bavail.saturating_mul(space.f_frsize) },
            inodes: if space.f_files == 0 { u64::MAX } else { space.f_favail },
        },
    })
}
