//! Finds the real path of a store, and the file system that it is on.

use std::fs;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result};
use corediscover_base::mount_table;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_scheduler::model::unit_data::Store;

use super::engine::{self, COPY_BY_HAND, Labels};

/// Replacing one of these paths, or a parent of one, would break the target.
const SYSTEM_PATHS: &str = "/boot /dev /etc/corediscover /etc/fstab /etc/group /etc/hostname /etc/hosts \
    /etc/machine-id /etc/passwd /etc/resolv.conf /etc/shadow /etc/ssh /etc/ssl/certs /etc/systemd/system /home \
    /opt/bin /proc /root/.ssh /run /sys /tmp /usr/bin /usr/lib /usr/lib64 /usr/local/bin /usr/sbin /var/home \
    /var/lib/containers/storage/volumes /var/lib/corediscover /var/lib/docker/containers /var/lib/docker/volumes \
    /var/log/journal";
/// Any other type of file system may be mounted on several machines.
const LOCAL_FILE_SYSTEMS: &str =
    "bcachefs btrfs ext2 ext3 ext4 f2fs fuse.fuse-overlayfs jfs overlay rootfs tmpfs xfs zfs";

pub(super) struct Location {
    /// The path without symbolic links. It need not exist.
    pub(super) path: PathBuf,
    pub(super) mount_point: PathBuf,
    pub(super) may_be_shared: bool,
    pub(super) labels: Labels,
}

impl Location {
    pub(super) fn of(store: &Store) -> Result<Self> {
        let (path, labels) = match store {
            Store::Path(path) => (PathBuf::from(path), None),
            Store::Volume { engine, name } => {
                engine::volume(engine, name).map(|volume| (volume.mountpoint, volume.labels))?
            }
        };
        if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
            return Err(fault(
                format!("{} is not an absolute path without `..`", path.display()),
                COPY_BY_HAND,
            ));
        }
        let real = resolve(&path.components().collect::<PathBuf>())?;
        if is_system_path(&path) || is_system_path(&real) {
            return Err(fault(
                format!("{} belongs to the machine itself, so it cannot be moved", path.display()),
                "mount it read-only (`:ro`) in the unit, or use --without-data",
            ));
        }
        let mounts = fs::read("/proc/self/mounts").context("cannot read /proc/self/mounts")?;
        let fstab = fs::read_to_string("/etc/fstab").unwrap_or_default();
        let location = Self::among_mounts(real, &String::from_utf8_lossy(&mounts), &fstab)?;
        Ok(Self { labels: labels.unwrap_or_default(), ..location })
    }

    pub(super) fn among_mounts(path: PathBuf, mounts: &str, fstab: &str) -> Result<Self> {
        let mut points = mount_table::parse(mounts).map(|mount| mount.point);
        if let Some(inner) = points.find(|point| point.starts_with(&path) && *point != path) {
            return Err(fault(
                format!("another file system is mounted inside {}, at {}", path.display(), inner.display()),
                format!("unmount it, or {COPY_BY_HAND}"),
            ));
        }
        let mount = mount_table::innermost(mounts, &path);
        let (mount_point, kind) =
            mount.map_or_else(|| ("/".into(), "rootfs".into()), |mount| (mount.point, mount.kind));
        let listed = mount_table::innermost(fstab, &path).map(|mount| mount.point);
        if let Some(point) = listed.filter(|point| !mount_point.starts_with(point)) {
            return Err(fault(
                format!("{} is listed in /etc/fstab, but is not mounted", point.display()),
                "mount it first, because mounting it later would hide the data",
            ));
        }
        let may_be_shared = !LOCAL_FILE_SYSTEMS.split(' ').any(|local| local == kind);
        Ok(Self { path, mount_point, may_be_shared, labels: Labels::new() })
    }

    pub(super) fn is_mount_point(&self) -> bool {
        self.path == self.mount_point
    }

    /// The directory for staged and earlier data, on the store's file system. For a volume it is the parent of
    /// `_data`, whose other entries the engines ignore.
    pub(super) fn work_directory(&self) -> &Path {
        self.path.parent().filter(|_| !self.is_mount_point()).unwrap_or(&self.path)
    }
}

pub(super) fn describe(store: &Store) -> String {
    match store {
        Store::Volume { name, .. } => format!("the volume {name}"),
        Store::Path(path) => path.clone(),
    }
}

pub(super) fn is_system_path(path: &Path) -> bool {
    SYSTEM_PATHS.split(' ').any(|system| Path::new(system).starts_with(path))
}

/// Resolves the symbolic links in a path that need not exist. An interrupted activation can leave a link dangling.
fn resolve(path: &Path) -> Result<PathBuf> {
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Err(error), Some((parent, name))) if error.kind() == ErrorKind::NotFound => {
            let Ok(link) = fs::read_link(path) else { return Ok(resolve(parent)?.join(name)) };
            Some(resolve(&parent.join(link))?)
                .filter(|real| real.parent().is_some_and(Path::exists))
                .with_context(|| format!("{} is a link into a missing directory", path.display()))
                .hint("mount or create that directory, or remove the link")
        }
        (result, _) => result.with_context(|| format!("cannot resolve {}", path.display())),
    }
}
