//! Finds the containers and processes that use a store.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use corediscover_host::hint::fault;
use corediscover_scheduler::guard::HOLDER;
use rustix::fs::{AtFlags, CWD, StatxFlags};
use rustix::io::Errno;

use super::engine::{self, Container, ENGINES, Mount};
use super::location::{Location, is_system_path};
use super::tree;

/// Both engines name an anonymous volume with this many hexadecimal digits.
const ANONYMOUS_NAME_BYTES: usize = 64;
const TEMPORARY_DIRECTORIES: [&str; 4] = ["/run", "/tmp", "/var/cache", "/var/run"];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Access {
    Any,
    Write,
}

/// The running containers that mount a store or a part of it, or that can write to it through a parent directory.
fn mounting(locations: &[Location]) -> Result<Vec<Container>> {
    let is_use = |mount: &Mount| {
        let Ok(source) = mount.source.canonicalize() else { return false };
        // Monitoring tools mount directories such as `/`, and would otherwise prevent every move.
        let writes_below = mount.is_writable && !is_system_path(&source);
        locations.iter().any(|Location { path, .. }| {
            source.starts_with(path) || (writes_below && path.starts_with(&source))
        })
    };
    let mut found = Vec::new();
    for engine in ENGINES {
        for container in engine::running_containers(engine)? {
            // The holder of volumes only protects them from a prune.
            let is_holder = container.name.trim_start_matches('/').starts_with(HOLDER);
            if !is_holder && container.mounts.iter().flatten().any(is_use) {
                found
                    .push(Container { name: container.name.trim_start_matches('/').to_owned(), ..container });
            }
        }
    }
    Ok(found)
}

pub(super) fn containers(locations: &[Location]) -> Result<Vec<String>> {
    let mut names: Vec<String> = mounting(locations)?.into_iter().map(|container| container.name).collect();
    names.sort();
    names.dedup();
    Ok(names)
}

/// An image's `VOLUME` creates an anonymous volume, even inside another mount. The unit file does not show it, and
/// stopping a container that has `--rm` deletes it. A unit that names such a volume takes it along.
pub(super) fn check_no_anonymous_data(locations: &[Location]) -> Result<()> {
    let is_moved = |mount: &Mount| {
        mount
            .source
            .canonicalize()
            .is_ok_and(|source| locations.iter().any(|location| location.path == source))
    };
    for Container { name, mounts } in mounting(locations)? {
        if let Some(mount) =
            mounts.iter().flatten().find(|mount| !is_moved(mount) && has_anonymous_data(mount))
        {
            return Err(fault(
                format!(
                    "the container {name} keeps {} in an anonymous volume, whose files the move would lose",
                    mount.destination.display()
                ),
                "back those files up while the container runs, and mount a named volume at exactly that path. If you \
                 do not need them, run `corediscover fleet stop UNIT` before the move",
            ));
        }
    }
    Ok(())
}

pub(super) fn has_anonymous_data(mount: &Mount) -> bool {
    mount.is_writable
        && mount.name.len() == ANONYMOUS_NAME_BYTES
        && mount.name.bytes().all(|byte| byte.is_ascii_hexdigit())
        && !TEMPORARY_DIRECTORIES.iter().any(|path| mount.destination.starts_with(path))
        && tree::has_data(&mount.source).unwrap_or(true)
}

pub(super) fn check_unused(locations: &[Location]) -> Result<()> {
    let advice = "stop it, or choose another machine";
    if let Some(name) = containers(locations)?.first() {
        return Err(fault(
            format!("the container {name} uses data that the move or upload would replace"),
            advice,
        ));
    }
    locations.iter().try_for_each(|location| check_processes(&location.path, Access::Any, advice))
}

/// The digests do not reveal a process that is idle during the copy, and writes to the old copy afterwards.
pub(super) fn check_no_writer(path: &Path) -> Result<()> {
    check_processes(path, Access::Write, "stop that process, which can still write to the data")
}

fn check_processes(path: &Path, access: Access, advice: &str) -> Result<()> {
    let Some(id) = process_using(path, access)? else { return Ok(()) };
    let name = fs::read_to_string(format!("/proc/{id}/comm")).unwrap_or_default();
    Err(fault(format!("process {id} ({}) uses {}", name.trim().escape_debug(), path.display()), advice))
}

/// A process that has its working directory, an open file or a mapped file in `top`. Inodes are compared, because a
/// process in a container, or behind a bind mount, reaches the same files through other paths.
pub(super) fn process_using(top: &Path, access: Access) -> Result<Option<u32>> {
    let (open, mut user) = (open_files(access), None);
    tree::walk(top, true, &mut |_, metadata| {
        user = user.or_else(|| open.get(&(metadata.dev(), metadata.ino())).copied());
        Ok(())
    })?;
    Ok(user)
}

/// A process for each device and inode that is in use.
fn open_files(access: Access) -> HashMap<(u64, u64), u32> {
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
    // The permissions of a link in /proc show how its file was opened.
    let is_writable =
        |link: &Path| fs::symlink_metadata(link).is_ok_and(|metadata| !metadata.permissions().readonly());
    let mut open = HashMap::new();
    for process in entries("/proc".into()) {
        let Some(id) = process.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let files = ["fd", "map_files"].into_iter().flat_map(|name| entries(process.path().join(name)));
        let directory = (access == Access::Any).then(|| process.path().join("cwd"));
        let links = files.map(|file| file.path()).filter(|link| access == Access::Any || is_writable(link));
        open.extend(links.chain(directory).filter_map(|link| Some((identity(&link)?, id))));
    }
    open
}

/// Uses the kernel's cached attributes, because an unrelated process may have a file on an NFS server that is down.
fn identity(link: &Path) -> Option<(u64, u64)> {
    match rustix::fs::statx(CWD, link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO) {
        Ok(found) => Some((rustix::fs::makedev(found.stx_dev_major, found.stx_dev_minor), found.stx_ino)),
        // Linux has `statx` since 4.11.
        Err(Errno::NOSYS) => fs::metadata(link).ok().map(|metadata| (metadata.dev(), metadata.ino())),
        Err(_) => None,
    }
}
