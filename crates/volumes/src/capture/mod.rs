//! Copies the data of some sets into their staging directories, as it was at one instant.
//!
//! The result is what a power failure at that instant would have left, with all acknowledged writes. If that cannot be
//! guaranteed, the capture fails.

mod content;
mod dump;
mod freezer;
mod instant;
mod leftovers;
mod metadata;
mod mirror;
pub(crate) mod staging;
#[cfg(test)]
mod tests;
mod writers;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_catalog::volume_backups::{DeclaredSet, Part, part_name};
use corediscover_scheduler::guard::{self, CurrentData};
use corediscover_scheduler::model::unit_data::Store;
use ring::digest::{SHA256, digest};

use self::content::Overrun;
use self::instant::Disturbed;
use self::mirror::Mirror;
use crate::paths;

/// A complete copy, which stays valid until the next capture of its set.
pub(crate) struct Captured {
    pub directory: PathBuf,
    pub time: i64,
    pub pause: Duration,
    pub generation: String,
    pub parts: BTreeMap<String, Part>,
}

/// The current data of a set, by the name of each part.
#[derive(PartialEq, Eq)]
pub(crate) struct Sources(BTreeMap<String, CurrentData>);

impl Sources {
    /// Fails unless the guard would let the service start on this data, because a backup of an empty directory would
    /// displace the good ones.
    pub(crate) fn of(set: &DeclaredSet) -> anyhow::Result<Self> {
        let locate = |source: &String| {
            let store = Store::of_source(source)
                .with_context(|| format!("{source:?} is neither a volume nor a path"))?;
            Ok((part_name(source), guard::current_data(&store)?))
        };
        set.policy.sources.iter().map(locate).collect::<anyhow::Result<_>>().map(Self)
    }

    fn paths(&self) -> Vec<&Path> {
        self.0.values().map(|data| data.path.as_path()).collect()
    }

    fn generation(&self) -> String {
        let stamps = self.0.values().filter_map(|data| data.stamp.as_ref());
        let text: String = stamps.map(|stamp| format!("{} {}\n", stamp.id, stamp.generation)).collect();
        digest(&SHA256, text.as_bytes()).as_ref()[..6].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// Keeps the staging directory of a set between its backups, so that only the changed files are read.
pub(crate) struct Capturer {
    pub set: DeclaredSet,
    mirror: Option<Mirror>,
    /// The data of the last capture, if that has succeeded.
    captured: Option<Sources>,
}

/// Captures sets at one instant, and returns the result of each. A set with a dump must be alone.
pub(crate) fn capture(capturers: &mut [&mut Capturer]) -> Vec<anyhow::Result<Captured>> {
    let attempt = |capturers: &mut [&mut Capturer]| match capturers {
        [only] if only.set.policy.has_dump => vec![only.dump()],
        _ => instant::copy(capturers),
    };
    let mut results = attempt(capturers);
    // A scheduled job that starts at the same time as every backup must not make all of them fail.
    if results.iter().any(|result| result.as_ref().is_err_and(anyhow::Error::is::<Disturbed>)) {
        results = attempt(capturers);
    }
    capturers.iter_mut().zip(results).map(|(capturer, result)| capturer.conclude(result)).collect()
}

/// A capture, and the data that was current when it began.
struct Unconfirmed {
    captured: Captured,
    sources: Sources,
}

impl Capturer {
    pub(crate) fn new(set: DeclaredSet) -> Self {
        Self { set, mirror: None, captured: None }
    }

    /// Whether the data is certainly still that of the last capture.
    pub(crate) fn is_unchanged(&self) -> bool {
        self.mirror.as_ref().is_some_and(Mirror::is_current)
            && Sources::of(&self.set).is_ok_and(|sources| Some(sources) == self.captured)
    }

    fn dump(&mut self) -> anyhow::Result<Unconfirmed> {
        self.mirror = None;
        let sources = Sources::of(&self.set)?;
        let directory = staging::create(&self.set.name, &sources.paths())?;
        Ok(Unconfirmed { captured: dump::capture(&self.set, &sources, directory)?, sources })
    }

    /// The mirror of the last capture is used again if it still fits.
    fn open_mirror(&mut self, sources: &Sources) -> anyhow::Result<&mut Mirror> {
        let roots: BTreeMap<String, PathBuf> =
            sources.0.iter().map(|(part, data)| (part.clone(), data.path.clone())).collect();
        let mirror = match self.mirror.take().filter(|old| old.has_roots(&roots) && old.directory().exists())
        {
            Some(mirror) => mirror,
            None => Mirror::new(staging::create(&self.set.name, &sources.paths())?, roots),
        };
        let mirror = self.mirror.insert(mirror);
        paths::check_room(mirror.directory(), 0).map(|()| mirror)
    }

    fn conclude(&mut self, result: anyhow::Result<Unconfirmed>) -> anyhow::Result<Captured> {
        self.captured = None;
        // The disk may be full, so the live data gets the space back.
        if result.as_ref().is_err_and(|error| !error.is::<Overrun>() && !error.is::<Disturbed>()) {
            self.mirror = None;
        }
        let Unconfirmed { captured, sources } = result?;
        ensure!(Sources::of(&self.set)? == sources, "the data was replaced during the capture");
        self.captured = Some(sources);
        Ok(captured)
    }

    /// Gives the space of the staged copy to the live data if their disk fills. A reflink needs more with each write to the original.
    pub(crate) fn make_room(&mut self) {
        let directory = self.mirror.as_ref().map(Mirror::directory).filter(|directory| directory.exists());
        if directory.is_some_and(|directory| paths::check_room(directory, 0).is_err()) {
            self.remove_copy();
        }
    }

    /// Frees the space of a copy that the next capture cannot use.
    pub(crate) fn release(&mut self) {
        if self.mirror.is_none() {
            self.remove_copy();
        }
    }

    /// [`Self::is_unchanged`] keeps working, and the next capture copies everything.
    pub(crate) fn remove_copy(&mut self) {
        if let Err(error) = staging::remove(&self.set.name) {
            // The index would describe files that are gone.
            self.mirror = None;
            tracing::warn!("cannot remove the staged copy of {}: {error:#}", self.set.name);
        }
    }
}
