//! The lock and the incarnation of the agent's data directory.

use std::path::Path;
use std::time::SystemTime;

use anyhow::Context as _;
use corediscover_agent_config::Settings;
use corediscover_election::{INCARNATION_FILE, Incarnation};
use corediscover_host::data_dir::refuse_consul_server;
use corediscover_host::disk::{Disk, FileLock, HostDisk};
use corediscover_host::files::{
    MODE_PRIVATE, create_private_folder, create_private_folder_on, lock as lock_dir, read_if_there_on,
    write_atomic_on,
};
use corediscover_host::hint::WithHint as _;
use corediscover_host::site::Site;

/// File that is locked while an agent uses the data directory.
pub(crate) const LOCK_FILE: &str = "agent.lock";

/// Locks the data directory until the returned file is dropped: two agents would overwrite each other's state.
pub(crate) fn lock(settings: &Settings) -> anyhow::Result<Option<Box<dyn FileLock>>> {
    let Some(dir) = &settings.data_dir else { return Ok(None) };
    let advice = "set --data-dir to a directory that this user can write to";
    refuse_consul_server(dir)?;
    create_private_folder(dir).hint(advice)?;
    lock_dir(&HostDisk, dir, &dir.join(LOCK_FILE)).map(Some)
}

/// Reads the incarnation of the data directory, or creates one. Without a data directory (`-dev`), every
/// start gets a new one.
pub(crate) fn incarnation(settings: &Settings, site: &Site) -> anyhow::Result<Incarnation> {
    let fresh = || Incarnation::from_random(site.platform.random_bits());
    let Some(dir) = &settings.data_dir else { return Ok(fresh()) };
    create_private_folder_on(&*site.disk, dir)
        .hint("set --data-dir to a directory that this user can write to")?;
    read_or_make(&*site.disk, &dir.join(INCARNATION_FILE), fresh)
}

/// When the data directory was created.
pub(crate) fn created_at(data: &Path) -> Option<SystemTime> {
    std::fs::metadata(data.join(INCARNATION_FILE)).and_then(|file| file.modified()).ok()
}

fn read_or_make(
    disk: &dyn Disk,
    path: &Path,
    fresh: impl Fn() -> Incarnation,
) -> anyhow::Result<Incarnation> {
    if let Some(bytes) = read_if_there_on(disk, path)? {
        let text = String::from_utf8_lossy(&bytes);
        return text
            .trim()
            .parse()
            .with_context(|| format!("{} is damaged", path.display()))
            .hint("the file identifies this machine's disk and cannot be restored: start with an empty data directory");
    }
    let incarnation = fresh();
    write_atomic_on(disk, path, format!("{incarnation}\n").as_bytes(), MODE_PRIVATE)
        .hint("set --data-dir to a directory that this user can write to")?;
    Ok(incarnation)
}
