//! Keeps the changes that a container makes to a file or directory that was sent with it.
//!
//! Attachments are in memory, and are replaced with each version. A container that may write to one gets a copy on disk
//! instead. When the container is removed, that copy is kept if it differs from the original.
//!
//! | path below `/var/lib/apps/.sent/APP/SERVICE` | content |
//! |---|---|
//! | `INSTANCE/NAME`, `INSTANCE/NAME.original` | the copy that a container mounts, and the file as it was sent |
//! | `INSTANCE/NAME.manifest` | the files that were sent, if the copy is a directory |
//! | `changed-TIME-INSTANCE/NAME` | a changed copy whose container is gone |
//! | `NAME.inherit` | the request to make the newest changed copy the service's data |

use std::fs::{self, File, Permissions};
use std::future::pending;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use bollard::Docker;
use corediscover_catalog::schedule::application::{BUNDLE_DIRECTORY, UnitName};
use corediscover_catalog::schedule::attachments::DIRECTORY;
use corediscover_host::files::{MODE_PRIVATE, read_at_most, remove_if_there, sync_folder, write_atomic};
use corediscover_scheduler::guard::unmounted_disk;
use tokio::time::sleep;

use super::data_directory::close_data_directory;
use super::ownership::owner_of;
use super::watch::report;
use super::{now, read_file, sync};
use crate::model::container::{ContainerFile, FILE};
use crate::model::local::{Choice, Owner, SENT_BYTES_MAX, sent_directory};
use crate::model::short_digest;
use crate::model::unit::Description;

const ORIGINAL: &str = "original";
const MANIFEST: &str = "manifest";
const INHERIT: &str = "inherit";
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// The executor writes all attachments of a unit within this time.
const INSTALLATION_SECONDS: i64 = 1;

/// A writable file among a unit's attachments.
struct SentFile {
    attachment: PathBuf,
    /// The path in the container.
    target: String,
}

fn writable_paths(file: &ContainerFile) -> impl Iterator<Item = SentFile> {
    let is_sent =
        |source: &str| [DIRECTORY, BUNDLE_DIRECTORY].iter().any(|root| Path::new(source).starts_with(root));
    let binds = file.binds().filter(move |bind| bind.is_writable && is_sent(bind.source));
    binds.map(|bind| SentFile { attachment: bind.source.into(), target: bind.target.to_owned() })
}

fn writable_files(file: &ContainerFile) -> Vec<SentFile> {
    writable_paths(file).filter(|sent| sent.attachment.is_file()).collect()
}

/// The files of the version that is installed now.
fn installed_files(name: &UnitName<'_>) -> Vec<SentFile> {
    let Ok(mut file) = read_file(name) else { return Vec::new() };
    file.resolve(name);
    writable_files(&file)
}

pub(super) fn service_directory(name: &UnitName<'_>) -> PathBuf {
    Path::new(&sent_directory(name.application)).join(name.service)
}

/// The name of a copy, which shows the operator which file it is.
fn copy_name(target: &str) -> String {
    let name = target.rsplit('/').next().unwrap_or_default();
    format!("{}-{}", &name[..name.floor_char_boundary(100)], short_digest(target, 8))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Copies a file with its owner, mode and time. The copy appears completely or not at all.
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let work = || -> io::Result<()> {
        let (mut source, directory) = (File::open(from)?, to.parent().unwrap_or(to));
        let (metadata, temporary) = (source.metadata()?, to.with_added_extension("partial"));
        fs::create_dir_all(directory)?;
        let mut target = File::create(&temporary)?;
        fchown(&target, Some(metadata.uid()), Some(metadata.gid()))?;
        target.set_permissions(metadata.permissions())?;
        io::copy(&mut source, &mut target)?;
        target.set_modified(metadata.modified()?)?;
        target.sync_all()?;
        fs::rename(&temporary, to)?;
        sync_folder(directory)
    };
    work().with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

/// A copy without an original counts as changed, and so does one that cannot be read.
fn is_changed(copy: &Path) -> bool {
    let read = |path: &Path| read_at_most(path, SENT_BYTES_MAX).ok().flatten();
    read(copy).is_none_or(|content| Some(content) != read(&copy.with_added_extension(ORIGINAL)))
}

/// Makes the container mount a copy on disk of each writable path, and creates the missing copies.
pub(super) async fn copy_to_disk(
    docker: &Docker,
    name: &UnitName<'_>,
    file: &mut ContainerFile,
) -> anyhow::Result<()> {
    let directory = service_directory(name).join(name.instance);
    for SentFile { attachment, target } in writable_paths(file).collect::<Vec<_>>() {
        let (path, ownership) = (directory.join(copy_name(&target)), file.owners.get(&target));
        // The versions of earlier releases have no owners, and write to a directory among the attachments.
        if !attachment.is_file() && ownership.is_none() {
            continue;
        }
        let manifest = path.with_added_extension(MANIFEST);
        if !(if attachment.is_file() { &path } else { &manifest }).exists() {
            if let Some(point) = unmounted_disk(&path)? {
                bail!("the copy of {target} belongs on {point}, which is not mounted");
            }
            close_data_directory(docker).await?;
            let Owner { user, group } = owner_of(docker, file, ownership).await?;
            if attachment.is_file() {
                let original = path.with_added_extension(ORIGINAL);
                copy(&attachment, &original)?;
                ownership.map(|_| chown(&original, Some(user), Some(group))).transpose()?;
                copy(&original, &path)?;
            } else {
                fs::create_dir_all(&path)?;
                chown(&path, Some(user), Some(group))?;
                fs::set_permissions(&path, Permissions::from_mode(ownership.map_or(0o755, |one| one.mode)))?;
                sync::copy_once(&attachment, &path, &manifest)?;
            }
        }
        file.replace_source(&target, &path.to_string_lossy());
    }
    Ok(())
}

/// Keeps the changed copies of a container that is gone, and deletes the others.
pub(super) async fn keep_changed(docker: &Docker, name: &UnitName<'_>) -> anyhow::Result<()> {
    let directory = service_directory(name);
    let kept = |time: i64| directory.join(format!("changed-{time}-{}", name.instance));
    for (sent, time) in changed_attachments(name) {
        close_data_directory(docker).await?;
        copy(&sent.attachment, &kept(time).join(copy_name(&sent.target)))?;
    }
    let own = directory.join(name.instance);
    let is_copy = |path: &PathBuf| {
        path.extension().is_none_or(|end| [ORIGINAL, MANIFEST, "partial"].iter().all(|other| end != *other))
    };
    let mut changed = Vec::new();
    for path in entries(&own).filter(is_copy) {
        let has_changes = if path.is_dir() {
            sync::remove_unchanged(&path, &path.with_added_extension(MANIFEST))?
        } else {
            is_changed(&path)
        };
        changed.extend(has_changes.then_some(path));
    }
    let settle = || {
        let kept = kept(now());
        for path in &changed {
            fs::create_dir_all(&kept)?;
            fs::rename(path, kept.join(path.file_name().unwrap_or_default()))?;
        }
        if own.exists() { fs::remove_dir_all(&own) } else { Ok(()) }
    };
    settle().with_context(|| format!("cannot keep the changed files in {}", own.display()))
}

/// The containers of release 0.4 write to the attachments themselves. Each comes with the time of its installation.
fn changed_attachments(name: &UnitName<'_>) -> Vec<(SentFile, i64)> {
    let modified = |path: &Path| path.metadata().map(|found| found.mtime()).ok();
    let Some(installed) = modified(&Path::new(DIRECTORY).join(name.unit()).join(FILE)) else {
        return Vec::new();
    };
    let is_changed = |sent: &SentFile| modified(&sent.attachment) > Some(installed + INSTALLATION_SECONDS);
    installed_files(name).into_iter().filter(is_changed).map(|sent| (sent, installed)).collect()
}

/// The paths in the container of the files that it has changed.
pub(super) fn changed_targets(name: &UnitName<'_>) -> Vec<String> {
    let directory = service_directory(name).join(name.instance);
    let copies = installed_files(name).into_iter().filter(|sent| {
        let path = directory.join(copy_name(&sent.target));
        path.exists() && is_changed(&path)
    });
    copies
        .chain(changed_attachments(name).into_iter().map(|(sent, _)| sent))
        .map(|sent| sent.target)
        .collect()
}

/// Reports the first change to a sent file of a replica that could be moved, so that the leader keeps it on this machine.
pub(super) async fn report_changes(name: &UnitName<'_>, description: &Description) -> ! {
    let Description { rules, remembered, .. } = description;
    let is_disposable = |shown: &String| remembered.sent.get(shown) == Some(&Choice::Files);
    if !rules.pinned
        && !rules.global
        && !description.runs_to_completion()
        && !remembered.owners.keys().all(is_disposable)
    {
        let directory = service_directory(name).join(name.instance);
        let copies =
            Vec::from_iter(installed_files(name).iter().map(|sent| directory.join(copy_name(&sent.target))));
        let modified = |path: &Path| path.metadata().and_then(|found| found.modified()).ok();
        let mut times =
            Vec::from_iter(copies.iter().map(|copy| modified(&copy.with_added_extension(ORIGINAL))));
        // A file is read only after its time has changed.
        let has_changed = |(copy, time): (&PathBuf, &mut _)| {
            std::mem::replace(time, modified(copy)) != *time && is_changed(copy)
        };
        while !copies.is_empty() && !copies.iter().zip(&mut times).any(has_changed) {
            sleep(CHANGE_INTERVAL).await;
        }
        report(&name.unit(), |status| status.has_changed_files = !copies.is_empty());
    }
    pending().await
}

/// Lets the service's next container take over the changed file as its data. The current one may still write to it.
pub(super) fn request_inheritance(name: &UnitName<'_>, target: &str) -> anyhow::Result<()> {
    let directory = service_directory(name);
    fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    write_atomic(&directory.join(copy_name(target)).with_added_extension(INHERIT), &[], MODE_PRIVATE)
}

/// Copies the newest changed file to `data`, if that was requested.
pub(super) fn inherit(name: &UnitName<'_>, target: &str, data: &Path) -> anyhow::Result<()> {
    let (directory, file_name) = (service_directory(name), copy_name(target));
    let request = directory.join(&file_name).with_added_extension(INHERIT);
    if !request.exists() {
        return Ok(());
    }
    if data.metadata().is_ok_and(|found| found.len() > 0) {
        return Ok(remove_if_there(&request)?);
    }
    let copies = entries(&directory)
        .map(|other| other.join(&file_name))
        .filter(|path| path.exists() && is_changed(path));
    let Some(newest) = copies.max_by_key(|path| path.metadata().and_then(|found| found.modified()).ok())
    else {
        bail!("the changed file {target} is gone. To start without it, delete {}", request.display());
    };
    copy(&newest, data)?;
    Ok(remove_if_there(&request)?)
}
