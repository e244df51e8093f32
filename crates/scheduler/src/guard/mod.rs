//! Applies the decisions of [`crate::model::guard`] to this machine's disks. All functions block, and need root.

mod disk;
mod holder;

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_catalog::schedule::STATE_DIRECTORY;
use corediscover_catalog::schedule::application::{accept_data_command, outdated_copy_advice};
use corediscover_host::files::{MODE_PRIVATE, read_if_there, write_atomic};
use corediscover_host::hint::fault;
use corediscover_host::versioned::Format;

use self::disk::MachineDisk;
pub use self::disk::{STAMP_ATTRIBUTE, unmounted_disk};
pub use self::holder::HOLDER;
use crate::model::guard::{CopyReport, Disk as _, GuardedStores, Records, Request, Stamp};
use crate::model::run_status::Obstacle;
use crate::model::unit_data::Store;
use crate::run_files;

const FORMAT: Format = Format::new(1);
const RECORDS_LOCK: &str = "/run/corediscover-data.lock";
const HOLDER_LOCK: &str = "/run/corediscover-volumes.lock";

fn records_path() -> PathBuf {
    Path::new(STATE_DIRECTORY).join("data.json")
}

pub(crate) fn read_records() -> anyhow::Result<Records> {
    let path = records_path();
    let advice = "restore the file. If you delete it, pinned units start on whatever data this machine has";
    let decode = |bytes: Vec<u8>| FORMAT.decode(&bytes).map_err(|error| error.about(&path, advice));
    Ok(read_if_there(&path)?.map(decode).transpose()?.unwrap_or_default())
}

fn lock(path: &str) -> anyhow::Result<File> {
    let file = File::options().create(true).append(true).mode(MODE_PRIVATE).open(path);
    file.and_then(|file| file.lock().map(|()| file)).with_context(|| format!("cannot lock {path}"))
}

fn update_records<T>(change: impl FnOnce(&mut Records) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let _lock = lock(RECORDS_LOCK)?;
    let before = read_records()?;
    let mut after = before.clone();
    let result = change(&mut after)?;
    if after != before {
        write_atomic(&records_path(), &FORMAT.encode(&after)?, MODE_PRIVATE)?;
    }
    Ok(result)
}

/// Returns the reason why a unit must not start, and reports it to the executor.
pub fn check(unit: &str, stores: &GuardedStores) -> anyhow::Result<Option<String>> {
    let reason =
        if stores.is_empty() { None } else { read_records()?.obstacle(stores, &MachineDisk::default())? };
    run_files::update_status(unit, |status| status.obstacle = reason.clone().map(Obstacle::Data))?;
    Ok(reason)
}

/// Fails if a unit must not start on the data that this machine has.
pub fn require(unit: &str, stores: &GuardedStores) -> anyhow::Result<()> {
    let Some(reason) = check(unit, stores)? else { return Ok(()) };
    let command = accept_data_command(unit, "HOST");
    let advice = outdated_copy_advice(unit, &reason).unwrap_or_else(|| {
        format!(
            "bring the data back. To start with what this machine has, run `{command}` on your workstation"
        )
    });
    Err(fault(format!("{unit} waits for its data: {reason}"), advice))
}

/// Records the data of a unit that has passed [`check`].
pub fn record(unit: &str, stores: &GuardedStores) -> anyhow::Result<()> {
    if stores.owned.is_empty() {
        return Ok(());
    }
    // A file system that hangs must do so before the lock is taken, or it would block all other units.
    let mut disk = MachineDisk::default();
    read_records()?.obstacle(stores, &disk)?;
    update_records(|records| records.record(unit, stores, &mut disk))
}

/// The data on which a unit would start now.
#[derive(Debug, PartialEq, Eq)]
pub struct CurrentData {
    /// It has no symbolic links.
    pub path: PathBuf,
    pub stamp: Option<Stamp>,
}

/// Fails if the store is missing, or is not the data that the machine has recorded.
pub fn current_data(store: &Store) -> anyhow::Result<CurrentData> {
    let disk = MachineDisk::default();
    let stores = GuardedStores { owned: [store.clone()].into(), ..GuardedStores::default() };
    if let Some(reason) = read_records()?.obstacle(&stores, &disk)? {
        anyhow::bail!(reason);
    }
    let path = disk.directory(store)?.with_context(|| format!("{store} does not exist on a local disk"))?;
    let path = path.canonicalize().with_context(|| format!("cannot find {store}"))?;
    Ok(CurrentData { path, stamp: disk.find(store)?.and_then(|found| found.stamp) })
}

/// The path of a store on a local disk, whether or not it is the current data.
pub fn path_of(store: &Store) -> anyhow::Result<Option<PathBuf>> {
    MachineDisk::default().directory(store)
}

/// Executes a request of an operator's command.
pub fn serve(request: &Request) -> anyhow::Result<Vec<CopyReport>> {
    let mut disk = MachineDisk::default();
    let inspect = Request::Inspect { stores: request.stores().to_vec() };
    let reports = read_records()?.serve(&inspect, &mut disk)?;
    if matches!(request, Request::Inspect { .. }) {
        return Ok(reports);
    }
    let reports = update_records(|records| records.serve(request, &mut disk))?;
    if matches!(request, Request::Retire { .. } | Request::Release { .. }) {
        holder::release(request.stores())?;
    }
    Ok(reports)
}

/// Protects the volumes that have a record from `docker system prune`.
pub(crate) fn hold_volumes(is_installed: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let _lock = lock(HOLDER_LOCK)?;
    holder::hold(&read_records()?.held_volumes(is_installed))
}

/// Ends the protection of all volumes, when corediscover is removed.
pub(crate) fn release_all() -> anyhow::Result<()> {
    if !records_path().exists() {
        return Ok(());
    }
    let _lock = lock(HOLDER_LOCK)?;
    holder::remove()
}
