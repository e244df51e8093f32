//! Measures and syncs a tree of files, and computes its digest without relying on tar.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::{Context as _, Result};
use ring::digest::{Context, Digest, SHA256};
use rustix::fs::{Mode, OFlags, SeekFrom};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

pub(super) use corediscover_volumes::model::{ASIDE_PREFIX, STAGING_PREFIX};
/// Prefixes of the extended attributes that belong to a machine or its file system, and are not copied.
pub(super) const LOCAL_ATTRIBUTES: [&str; 6] =
    ["security.selinux", "security.ima", "security.evm", "system.nfs4", "trusted.SGI_", "btrfs."];
/// Linux's limit for an attribute's value, and for the list of names.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
const BLOCK_BYTES: usize = 4096;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Usage {
    pub(super) bytes: u64,
    pub(super) inodes: u64,
}

/// The sorted names in a directory.
pub(super) fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    let mut names =
        fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Whether an entry of a store's top directory belongs to the unit. A mount point can have other entries.
pub(super) fn is_data(top: &Path, name: &OsStr) -> bool {
    if name == "lost+found" {
        let path = top.join(name);
        return path.is_symlink() || !names(&path).is_ok_and(|names| names.is_empty());
    }
    ![STAGING_PREFIX, ASIDE_PREFIX].iter().any(|prefix| name.as_bytes().starts_with(prefix.as_bytes()))
}

/// Whether `path` is a file, or a directory with data.
pub(super) fn has_data(path: &Path) -> io::Result<bool> {
    if path.is_dir() { Ok(names(path)?.iter().any(|name| is_data(path, name))) } else { path.try_exists() }
}

/// Visits everything but sockets in a fixed order. With `is_live`, files may disappear meanwhile.
pub(super) fn walk(
    top: &Path,
    is_live: bool,
    visit: &mut dyn FnMut(&Path, &Metadata) -> io::Result<()>,
) -> Result<()> {
    let mut pending = vec![top.to_owned()];
    while let Some(path) = pending.pop() {
        let result = fs::symlink_metadata(&path).and_then(|metadata| {
            if metadata.is_dir() {
                let names = names(&path)?.into_iter().filter(|name| path != top || is_data(top, name));
                pending.extend(names.map(|name| path.join(name)));
            }
            if metadata.file_type().is_socket() { Ok(()) } else { visit(&path, &metadata) }
        });
        match result {
            Err(error) if is_live && error.kind() == ErrorKind::NotFound => {}
            result => {
                result.with_context(|| format!("cannot access {}", path.to_string_lossy().escape_debug()))?;
            }
        }
    }
    Ok(())
}

/// The space that a tree takes on its disk.
pub(super) fn usage(top: &Path) -> Result<Usage> {
    let mut usage = Usage::default();
    let mut linked = HashSet::new();
    walk(top, true, &mut |_, metadata| {
        if metadata.is_dir() || metadata.nlink() == 1 || linked.insert((metadata.dev(), metadata.ino())) {
            usage.bytes += metadata.blocks() * 512;
            usage.inodes += 1;
        }
        Ok(())
    })?;
    Ok(usage)
}

/// Calls `fsync` for every file and directory. Links and special files are written with their directory.
pub(super) fn sync(top: &Path) -> Result<()> {
    walk(top, false, &mut |path, metadata| {
        if metadata.is_file() || metadata.is_dir() { open(path)?.sync_all() } else { Ok(()) }
    })
}

/// Neither follows a link nor blocks on a FIFO, in case one has replaced the file.
fn open(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// A digest of names, types, owners, modes, modification times, attributes, links and contents.
pub(super) fn digest(top: &Path) -> Result<String> {
    let mut context = Context::new(&SHA256);
    let mut add = |bytes: &[u8]| {
        context.update(&(bytes.len() as u64).to_le_bytes());
        context.update(bytes);
    };
    let mut first_names = HashMap::new();
    let mut buffer = vec![0; 64 * BLOCK_BYTES];
    walk(top, false, &mut |path, metadata| {
        let name = path.strip_prefix(top).unwrap_or(path).as_os_str();
        add(name.as_bytes());
        let attributes = attributes(path)?;
        let (mode, user, group) = (metadata.mode(), metadata.uid(), metadata.gid());
        let (seconds, nanoseconds) = (metadata.mtime(), metadata.mtime_nsec());
        add(format!("{mode} {user} {group} {seconds} {nanoseconds} {}", attributes.len()).as_bytes());
        for (key, value) in &attributes {
            add(key.as_bytes());
            add(value);
        }
        // tar keeps hard links only between regular files and between symbolic links.
        if metadata.nlink() > 1 && (metadata.is_file() || metadata.is_symlink()) {
            let first =
                first_names.entry((metadata.dev(), metadata.ino())).or_insert_with(|| name.to_owned());
            if first != name {
                add(b"");
                add(first.as_bytes());
                return Ok(());
            }
        }
        if metadata.is_file() {
            add(content_digest(path, metadata.len(), &mut buffer)?.as_ref());
        } else if metadata.is_symlink() {
            add(fs::read_link(path)?.as_os_str().as_bytes());
        } else if !metadata.is_dir() {
            add(&metadata.rdev().to_le_bytes());
        }
        Ok(())
    })?;
    Ok(hex(context.finish().as_ref()))
}

/// Skips holes and blocks of zeros alike, because two file systems can place the holes differently.
fn content_digest(path: &Path, length: u64, buffer: &mut [u8]) -> io::Result<Digest> {
    let file = open(path)?;
    let mut context = Context::new(&SHA256);
    context.update(&length.to_le_bytes());
    let mut offset = 0;
    while offset < length {
        match rustix::fs::seek(&file, SeekFrom::Data(offset)) {
            Ok(start) => offset = start - start % BLOCK_BYTES as u64,
            Err(Errno::NXIO) => break,
            Err(Errno::INVAL | Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }
        let count = usize::try_from(length.saturating_sub(offset)).unwrap_or(usize::MAX).min(buffer.len());
        file.read_exact_at(&mut buffer[..count], offset)?;
        for block in buffer[..count].chunks(BLOCK_BYTES) {
            if block != &[0; BLOCK_BYTES][..block.len()] {
                context.update(&offset.to_le_bytes());
                context.update(block);
            }
            offset += block.len() as u64;
        }
    }
    Ok(context.finish())
}

/// The extended attributes that are copied, which include ACLs and capabilities.
pub(super) fn attributes(path: &Path) -> io::Result<BTreeMap<OsString, Vec<u8>>> {
    let mut list = vec![0_u8; ATTRIBUTE_BYTES_MAX];
    let length = match rustix::fs::llistxattr(path, &mut list[..]) {
        Err(Errno::NOTSUP) => 0,
        result => result?,
    };
    let is_local = |name: &[u8]| LOCAL_ATTRIBUTES.iter().any(|prefix| name.starts_with(prefix.as_bytes()));
    let mut attributes = BTreeMap::new();
    for name in list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty() && !is_local(name)) {
        let name = OsStr::from_bytes(name);
        let mut value = vec![0_u8; ATTRIBUTE_BYTES_MAX];
        let length = rustix::fs::lgetxattr(path, name, &mut value[..])?;
        attributes.insert(name.to_owned(), value[..length].to_vec());
    }
    Ok(attributes)
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
