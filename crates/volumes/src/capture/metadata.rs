//! Copies the owner, the mode, the times and the extended attributes of a file.

use std::collections::BTreeSet;
use std::fs::{self, File, FileTimes, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown, lchown};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

/// The attributes that mean the same on another machine. The guard's stamp and SELinux's labels are not among them.
const PORTABLE: [&[u8]; 3] = [b"user.", b"system.posix_acl_", b"security.capability"];
const ACCESS_ACL: &str = "system.posix_acl_access";
/// Linux's limit for an attribute's value, and for the list of names.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// For a regular file or a directory. A change of the owner clears capabilities and the setuid bit, so it comes first.
pub(super) fn copy(source: &File, found: &Metadata, target: &File) -> io::Result<()> {
    fchown(target, Some(found.uid()), Some(found.gid()))?;
    let wanted = attribute_names(source)?;
    for name in attribute_names(target)?.difference(&wanted) {
        rustix::fs::fremovexattr(target, &name[..])?;
    }
    for name in &wanted {
        let mut value = vec![0_u8; ATTRIBUTE_BYTES_MAX];
        match rustix::fs::fgetxattr(source, &name[..], &mut value[..]) {
            // It has been removed meanwhile.
            Err(Errno::NODATA) => {}
            length => rustix::fs::fsetxattr(target, &name[..], &value[..length?], XattrFlags::empty())?,
        }
    }
    target.set_permissions(found.permissions())?;
    target.set_times(FileTimes::new().set_modified(found.modified()?))
}

/// For a link or a special file, which must not be opened. `source` is the path of its descriptor.
pub(super) fn copy_to_path(source: &Path, found: &Metadata, target: &Path) -> io::Result<()> {
    lchown(target, Some(found.uid()), Some(found.gid()))?;
    if !found.is_symlink() {
        copy_acl(source, target)?;
        fs::set_permissions(target, found.permissions())?;
    }
    let time = Timespec { tv_sec: found.mtime(), tv_nsec: found.mtime_nsec() };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, target, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// The mode of a file with an ACL shows the ACL's mask as the rights of the group, so the mode alone could grant too much.
fn copy_acl(source: &Path, target: &Path) -> rustix::io::Result<()> {
    let mut acl = vec![0_u8; ATTRIBUTE_BYTES_MAX];
    match rustix::fs::getxattr(source, ACCESS_ACL, &mut acl[..]) {
        // The copy may have inherited one from its directory.
        Err(Errno::NODATA | Errno::NOTSUP) => match rustix::fs::lremovexattr(target, ACCESS_ACL) {
            Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
            result => result,
        },
        length => rustix::fs::lsetxattr(target, ACCESS_ACL, &acl[..length?], XattrFlags::empty()),
    }
}

fn attribute_names(file: &File) -> io::Result<BTreeSet<Vec<u8>>> {
    // Most files have none, and need no buffer.
    if matches!(rustix::fs::flistxattr_query(file), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(BTreeSet::new());
    }
    let mut list = vec![0_u8; ATTRIBUTE_BYTES_MAX];
    let length = rustix::fs::flistxattr(file, &mut list[..])?;
    let names = list[..length].split(|byte| *byte == 0);
    Ok(names
        .filter(|name| PORTABLE.iter().any(|prefix| name.starts_with(prefix)))
        .map(<[u8]>::to_vec)
        .collect())
}
