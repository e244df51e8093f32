//! Finds the directory of a store, and reads and writes its stamp.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use corediscover_base::mount_table;
use rustix::fs::XattrFlags;
use rustix::io::Errno;
use serde::Deserialize;

use crate::model::guard::{Disk, Found, Stamp};
use crate::model::unit_data::Store;

/// Only processes with `CAP_SYS_ADMIN` see attributes in this namespace. The value is `ID GENERATION`.
pub const STAMP_ATTRIBUTE: &str = "trusted.corediscover.data";
const STAMP_BYTES_MAX: usize = 128;

#[derive(Clone)]
enum Location {
    Directory {
        path: PathBuf,
        is_prunable: bool,
    },
    MissingVolume,
    /// The volume is mounted only while a container runs, and that mount fails if its source is missing.
    Elsewhere,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Volume {
    driver: String,
    mountpoint: PathBuf,
    options: Option<BTreeMap<String, String>>,
}

/// It caches the locations of volumes, so each check needs a new value.
#[derive(Default)]
pub(super) struct MachineDisk(RefCell<BTreeMap<Store, Location>>);

impl MachineDisk {
    pub(super) fn directory(&self, store: &Store) -> anyhow::Result<Option<PathBuf>> {
        Ok(if let Location::Directory { path, .. } = self.locate(store)? { Some(path) } else { None })
    }

    fn locate(&self, store: &Store) -> anyhow::Result<Location> {
        let Store::Volume { engine, name } = store else {
            return Ok(Location::Directory { path: store.source().into(), is_prunable: false });
        };
        if let Some(location) = self.0.borrow().get(store) {
            return Ok(location.clone());
        }
        let location = locate_volume(engine, name)?;
        self.0.borrow_mut().insert(store.clone(), location.clone());
        Ok(location)
    }
}

/// Runs Docker or Podman, and returns its output.
pub(super) fn run(engine: &str, arguments: &[&str], input: Stdio) -> anyhow::Result<String> {
    ensure!(["docker", "podman"].contains(&engine), "{engine:?} is neither docker nor podman");
    let output = Command::new(engine).args(arguments).stdin(input).output();
    let output = output.with_context(|| format!("cannot run {engine}"))?;
    let (verb, errors) = (arguments.first().unwrap_or(&""), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "`{engine} {verb}` has failed: {}", errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn locate_volume(engine: &str, name: &str) -> anyhow::Result<Location> {
    let inspect = || run(engine, &["volume", "inspect", "--", name], Stdio::null());
    let json = if let Ok(json) = inspect() {
        json
    } else {
        if !run(engine, &["volume", "ls", "--quiet"], Stdio::null())?.lines().any(|line| line == name) {
            return Ok(Location::MissingVolume);
        }
        // The volume may have been created between the two commands.
        inspect()?
    };
    let [volume]: [Volume; 1] = serde_json::from_str(&json)
        .with_context(|| format!("cannot parse the description of the volume {name}"))?;
    let options = volume.options.unwrap_or_default();
    let is_bind =
        options.get("o").is_some_and(|flags| flags.split(',').any(|flag| ["bind", "rbind"].contains(&flag)));
    Ok(match options.get("device") {
        _ if volume.driver != "local" => Location::Elsewhere,
        Some(device) if is_bind => Location::Directory { path: device.into(), is_prunable: false },
        Some(_) => Location::Elsewhere,
        None => Location::Directory {
            path: volume.mountpoint,
            is_prunable: engine == "docker" && options.is_empty(),
        },
    })
}

/// The path without symbolic links, as far as it exists.
fn resolve(path: &Path) -> PathBuf {
    let resolved = |known: &Path| Some(known.canonicalize().ok()?.join(path.strip_prefix(known).ok()?));
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.to_owned())
}

fn mount_point(path: &Path) -> anyhow::Result<PathBuf> {
    let mounts = fs::read("/proc/self/mounts").context("cannot read /proc/self/mounts")?;
    let mount = mount_table::innermost(&String::from_utf8_lossy(&mounts), path);
    Ok(mount.map_or_else(|| "/".into(), |mount| mount.point))
}

/// The mount point in `/etc/fstab` that belongs above the path, if nothing is mounted there.
pub fn unmounted_disk(path: &Path) -> anyhow::Result<Option<String>> {
    let (path, fstab) = (resolve(path), fs::read_to_string("/etc/fstab").unwrap_or_default());
    let Some(listed) = mount_table::innermost(&fstab, &path) else { return Ok(None) };
    let is_missing = !mount_point(&path)?.starts_with(&listed.point) && !listed.has_option("noauto");
    Ok(is_missing.then(|| listed.point.display().to_string()))
}

fn read_stamp(path: &Path) -> anyhow::Result<Option<Stamp>> {
    let mut value = [0_u8; STAMP_BYTES_MAX];
    let length = match rustix::fs::getxattr(path, STAMP_ATTRIBUTE, &mut value[..]) {
        Err(Errno::NODATA | Errno::NOTSUP | Errno::RANGE) => return Ok(None),
        result => result.with_context(|| format!("cannot read the attributes of {}", path.display()))?,
    };
    let parse = |text: &str| {
        let (id, generation) = text.split_once(' ')?;
        Some(Stamp { id: id.to_owned(), generation: generation.parse().ok()? })
    };
    Ok(parse(&String::from_utf8_lossy(&value[..length])))
}

fn has_content(path: &Path) -> std::io::Result<bool> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_dir() {
        return Ok(metadata.len() > 0);
    }
    Ok(fs::read_dir(path)?.flatten().any(|entry| entry.file_name() != "lost+found"))
}

impl Disk for MachineDisk {
    fn find(&self, store: &Store) -> anyhow::Result<Option<Found>> {
        let (path, is_prunable) = match self.locate(store)? {
            Location::Directory { path, is_prunable } => (path, is_prunable),
            Location::MissingVolume => return Ok(Some(Found::default())),
            Location::Elsewhere => return Ok(None),
        };
        let mut found = Found { is_prunable, ..Found::default() };
        match has_content(&path) {
            Ok(has_content) => {
                (found.exists, found.has_content) = (true, has_content);
                found.stamp = if path.is_dir() { read_stamp(&path)? } else { None };
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            // NFS with `root_squash` hides a service's directory from root. An empty mount point would be readable.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                (found.exists, found.has_content) = (true, true);
            }
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
        // This comes last, because the access above triggers an automount.
        found.mount_point = mount_point(&resolve(&path))?.display().to_string();
        found.unmounted = unmounted_disk(&path)?;
        Ok(Some(found))
    }

    fn stamp(&mut self, store: &Store, stamp: &Stamp) -> anyhow::Result<bool> {
        let Location::Directory { path, .. } = self.locate(store)? else { return Ok(false) };
        if !path.is_dir() {
            return Ok(false);
        }
        let failure = || format!("cannot mark {} as the current data", path.display());
        let directory = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(false),
            result => result.with_context(failure)?,
        };
        let value = format!("{} {}", stamp.id, stamp.generation);
        match rustix::fs::fsetxattr(&directory, STAMP_ATTRIBUTE, value.as_bytes(), XattrFlags::empty()) {
            Err(Errno::NOTSUP | Errno::PERM | Errno::ACCESS | Errno::ROFS) => return Ok(false),
            result => result.with_context(failure)?,
        }
        // After a power failure, the record must not name a stamp that the disk has lost.
        directory.sync_all().with_context(failure)?;
        // Some network file systems accept an attribute, and do not return it.
        Ok(read_stamp(&path)?.as_ref() == Some(stamp))
    }

    fn new_id(&mut self) -> String {
        format!("{:032x}", rand::random::<u128>())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};

    use super::MachineDisk;
    use crate::model::guard::{GuardedStores, Records};
    use crate::model::unit_data::Store;

    /// NFS with `root_squash` treats root like a thread without capabilities.
    #[test]
    fn directory_that_root_cannot_read_only_has_to_exist() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("pg");
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o000)).unwrap();
        let store = Store::Path(path.display().to_string());
        let stores = GuardedStores { owned: [store].into(), ..GuardedStores::default() };
        let check = move || {
            let none = CapabilitySet::empty();
            set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })
                .unwrap();
            assert!(fs::read_dir(&path).is_err());
            let mut records = Records::default();
            records.record("db.service", &stores, &mut MachineDisk::default()).unwrap();
            assert_eq!(records.obstacle(&stores, &MachineDisk::default()).unwrap(), None);

            fs::remove_dir(&path).unwrap();
            let obstacle = records.obstacle(&stores, &MachineDisk::default()).unwrap();
            assert_eq!(obstacle, Some(format!("{} does not exist", path.display())));
        };
        std::thread::spawn(check).join().unwrap();
    }
}
