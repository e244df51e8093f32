//! Reads a backup into the staging directories of its stores, or into a directory for inspection.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use corediscover_catalog::volume_backups::part_name;
use corediscover_host::hint::fault;
use corediscover_scheduler::model::unit_data::Store;
use corediscover_volumes::fetch::{Misdated, Observer, Source};
use corediscover_volumes::inherited::Inheritance;
use corediscover_volumes::loader::Loader;
use corediscover_volumes::model::DUMP_PART;
use serde::{Deserialize, Serialize};

use super::archive::DATA;
use super::engine::{self, Labels};
use super::location::Location;
use super::remote::{call, stream};
use super::request::Request;
use super::server;
use super::staging::{self, PrivateDirectory, Staging};
use super::tree::{self, STAGING_PREFIX};
use crate::Machine;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fetch {
    pub source: Source,
    pub destination: Destination,
    /// Without one, a dump is only fetched.
    pub loader: Option<Loader>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Destination {
    /// The copies wait for [`Machine::activate`]. `id` is as for a move.
    Staging { id: String, stores: Vec<Store> },
    /// A new directory, which gets one entry for each part of the backup.
    Directory(PathBuf),
}

#[derive(Serialize, Deserialize)]
pub enum FetchEvent {
    /// The total number of bytes that have been written.
    Progress(u64),
    /// The reason why a copy could not be used.
    Skipped(String),
    /// A directory above the data was missing. Only a machine without [`Machine::missing_parents`] sends this.
    Created(String),
    Misdated(Misdated),
}

impl Machine {
    /// Fetches a backup on this machine. The machine gives up, and removes what it has written, when the connection ends
    /// or `observe` fails.
    pub fn fetch(&self, fetch: Fetch, observe: &mut dyn FnMut(FetchEvent) -> Result<()>) -> Result<()> {
        let mut pending = Vec::new();
        stream(self, &Request::Fetch(Box::new(fetch)), None, &|| false, &mut |bytes| {
            pending.extend_from_slice(bytes);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = pending.drain(..=end).collect();
                observe(serde_json::from_slice(&line).context("the machine sent an invalid event")?)?;
            }
            Ok(())
        })
    }

    /// The directories above the stores that a fetch would create. On another machine, each may have been a disk.
    pub fn missing_parents(&self, stores: &[Store]) -> Result<BTreeSet<PathBuf>> {
        call(self, &Request::MissingParents { stores: stores.to_vec() }, &|| false)
    }

    /// Whether this machine has reported all backups that it holds for the cluster's predecessors.
    pub fn has_scanned(&self, inheritance: &Inheritance) -> Result<bool> {
        call(self, &Request::IsScanned(inheritance.clone()), &|| false)
    }

    /// Puts fetched data in place as its next generation. Returns the paths at which the earlier data was set aside.
    pub fn activate(&self, id: &str, stores: &[Store]) -> Result<Vec<String>> {
        call(self, &Request::Activate { id: id.to_owned(), stores: stores.to_vec() }, &|| false)
    }

    /// Removes fetched data that was not activated.
    pub fn discard(&self, stores: &[Store]) -> Result<()> {
        call(self, &Request::Discard { stores: stores.to_vec() }, &|| false)
    }
}

/// Prints the events. A write fails once the workstation has disconnected, which ends the fetch.
struct Printer {
    /// The size of the parts that are complete.
    finished: u64,
    last_progress: Instant,
}

fn print(event: &FetchEvent) -> Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(event)?).context("the workstation has disconnected")
}

impl Observer for Printer {
    fn progress(&mut self, bytes: u64) -> Result<()> {
        if self.last_progress.elapsed() < PROGRESS_INTERVAL {
            return Ok(());
        }
        print(&FetchEvent::Progress(self.finished + bytes))?;
        self.last_progress = Instant::now();
        Ok(())
    }

    fn skipped(&mut self, reason: &str) -> Result<()> {
        print(&FetchEvent::Skipped(reason.to_owned()))
    }

    fn misdated(&mut self, files: &Misdated) -> Result<()> {
        print(&FetchEvent::Misdated(files.clone()))
    }
}

impl Fetch {
    /// Runs on the machine.
    pub(super) fn execute(&self) -> Result<()> {
        let printer = &mut Printer { finished: 0, last_progress: Instant::now() };
        match &self.destination {
            Destination::Directory(path) => self.fill_directory(path, printer),
            Destination::Staging { id, stores } => {
                // Replacing the copies of another attempt while it activates them would leave it with empty volumes.
                let lock = server::lock()?;
                let locations = stores.iter().map(create).collect::<Result<Vec<_>>>()?;
                let copies = locations.iter().map(|location| Staging::create(location, id, false));
                let copies = copies.collect::<Result<Vec<_>>>()?;
                drop(lock);
                let result = self.fill_staging(stores, &copies, printer);
                let _lock = server::lock()?;
                // If another attempt has replaced this one, the staging directory is no longer ours.
                for location in
                    locations.iter().filter(|location| result.is_err() && Staging::open(location, id).is_ok())
                {
                    drop(staging::discard(location));
                }
                result
            }
        }
    }

    fn fetch(&self, part: &str, destination: &Path, printer: &mut Printer) -> Result<()> {
        self.source.fetch(part, destination, printer)?;
        printer.finished += self.source.backup.parts[part].bytes;
        print(&FetchEvent::Progress(printer.finished))
    }

    fn fill_staging(&self, stores: &[Store], copies: &[Staging], printer: &mut Printer) -> Result<()> {
        let mut destinations = BTreeMap::new();
        for (store, copy) in stores.iter().zip(copies) {
            let part = part_name(store.source());
            self.fetch(&part, &copy.shared_path(DATA), printer)?;
            destinations.insert(part, copy.data());
        }
        if let Some(first) = copies.first().filter(|_| self.source.backup.parts.contains_key(DUMP_PART)) {
            let dump = first.shared_path(DUMP_PART);
            self.fetch(DUMP_PART, &dump, printer)?;
            self.loader.as_ref().context("a dump cannot be restored without an image")?.load(
                &dump,
                &destinations,
                printer,
            )?;
            fs::remove_dir_all(&dump).context("cannot remove the dump")?;
        }
        copies.iter().try_for_each(|copy| copy.sync(&copy.data()).and_then(|()| copy.mark_verified()))
    }

    /// The directory gets its name only when it is complete.
    fn fill_directory(&self, path: &Path, printer: &mut Printer) -> Result<()> {
        let (shown, advice) = (path.display(), "name a directory that does not exist yet");
        let (parent, name) = path
            .parent()
            .zip(path.file_name())
            .ok_or_else(|| fault(format!("cannot create {shown}"), advice))?;
        if path.is_symlink() || tree::has_data(path)? {
            return Err(fault(format!("{shown} already exists"), advice));
        }
        fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
        let unfinished = parent.join(format!("{STAGING_PREFIX}{}", name.to_string_lossy()));
        remove_if_there(&unfinished)?;
        let directory = PrivateDirectory::create(&unfinished)?;
        // A volume can have any name, so the parts are kept apart from the files of an attempt.
        let mut fill = || {
            fs::create_dir(directory.join(DATA))?;
            for part in self.source.backup.parts.keys() {
                self.fetch(part, &directory.shared_path("part"), printer)?;
                fs::rename(directory.join("part"), directory.join(DATA).join(part))?;
            }
            fs::set_permissions(directory.join(DATA), fs::metadata(directory.join("."))?.permissions())?;
            rustix::fs::syncfs(File::open(directory.join(DATA))?)
                .context("cannot write the files to the disk")?;
            fs::rename(directory.join(DATA), path).with_context(|| format!("cannot create {shown}"))
        };
        fill().and(remove_if_there(&unfinished))?;
        self.load_in_directory(path, printer)
            .with_context(|| format!("the dump is in {shown}, but cannot be loaded"))
    }

    /// A check must also show a mistake in the restore command. Only root can enter the directory.
    fn load_in_directory(&self, path: &Path, printer: &mut Printer) -> Result<()> {
        let parts = &self.source.backup.parts;
        let Some(loader) = self.loader.as_ref().filter(|_| parts.contains_key(DUMP_PART)) else {
            return Ok(());
        };
        let volumes =
            parts.keys().filter(|part| *part != DUMP_PART).map(|part| (part.clone(), path.join(part)));
        loader.load(&path.join(DUMP_PART), &volumes.collect(), printer)
    }
}

fn remove_if_there(directory: &Path) -> Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot remove {}", directory.display())),
    }
}

pub(super) fn missing_parents(stores: &[Store]) -> Result<BTreeSet<PathBuf>> {
    let mut missing = BTreeSet::new();
    for store in stores.iter().filter(|store| matches!(store, Store::Path(_))) {
        missing
            .extend(Some(Location::of(store)?.work_directory().to_owned()).filter(|parent| !parent.exists()));
    }
    Ok(missing)
}

/// Creates the volume, or the parents of the path.
fn create(store: &Store) -> Result<Location> {
    if let Store::Volume { engine, name } = store {
        engine::create_volume(engine, name, &Labels::new())?;
    }
    let location = Location::of(store)?;
    let parent = location.work_directory();
    fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
    Ok(location)
}
