//! Copies the data of a set into a staging directory, as it was at one instant.
//!
//! The result is what a power failure at that instant would have left, with all acknowledged writes. If that cannot be
//! guaranteed, the capture fails.

mod content;
mod dump;
mod freezer;
mod leftovers;
mod metadata;
mod mirror;
pub(crate) mod staging;
#[cfg(test)]
mod tests;
mod writers;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use corediscover_base::duration;
use corediscover_catalog::volume_backups::{DeclaredSet, Part, SetName, part_name};
use corediscover_host::clock;
use corediscover_scheduler::guard::{self, CurrentData};
use corediscover_scheduler::model::unit_data::Store;
use ring::digest::{SHA256, digest};

use self::content::{Overrun, Pass};
use self::freezer::Freeze;
use self::mirror::Mirror;
use self::writers::Writers;
use crate::paths;

/// The number of passes before the freeze. Each one leaves less for the next.
const LIVE_PASSES_MAX: usize = 3;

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
    set: SetName,
    mirror: Option<Mirror>,
}

impl Capturer {
    pub(crate) fn new(set: SetName) -> Self {
        Self { set, mirror: None }
    }

    pub(crate) fn capture(&mut self, set: &DeclaredSet) -> anyhow::Result<Captured> {
        let sources = Sources::of(set)?;
        let result = if set.policy.has_dump {
            self.mirror = None;
            staging::create(&self.set, &sources.paths())
                .and_then(|directory| dump::capture(set, &sources, directory))
        } else {
            // A scheduled job that starts at the same time as every backup must not make all of them fail.
            let limit = Duration::from_millis(set.policy.pause_millis.into());
            self.copy(&sources, limit).or_else(|error| {
                if error.is::<Disturbed>() { self.copy(&sources, limit) } else { Err(error) }
            })
        };
        // The disk may be full, so the live data gets the space back.
        if result.as_ref().is_err_and(|error| !error.is::<Overrun>() && !error.is::<Disturbed>()) {
            self.discard();
        }
        let captured = result?;
        ensure!(Sources::of(set)? == sources, "the data was replaced during the capture");
        Ok(captured)
    }

    /// Gives the space of the staged copy to the live data if their disk fills. A reflink needs more with each write to the original.
    pub(crate) fn make_room(&mut self) {
        if self.mirror.as_ref().is_some_and(|mirror| paths::check_room(mirror.directory(), 0).is_err()) {
            self.discard();
        }
    }

    /// Frees the space of a copy that the next capture cannot use.
    pub(crate) fn release(&mut self) {
        if self.mirror.is_none() {
            self.discard();
        }
    }

    pub(crate) fn discard(&mut self) {
        self.mirror = None;
        if let Err(error) = staging::remove(&self.set) {
            tracing::warn!("cannot remove the staged copy of {}: {error:#}", self.set);
        }
    }

    fn copy(&mut self, sources: &Sources, limit: Duration) -> anyhow::Result<Captured> {
        let roots: BTreeMap<String, PathBuf> =
            sources.0.iter().map(|(part, data)| (part.clone(), data.path.clone())).collect();
        let mirror =
            match self.mirror.take().filter(|mirror| mirror.has_roots(&roots) && mirror.directory().exists())
            {
                Some(mirror) => mirror,
                None => Mirror::new(staging::create(&self.set, &sources.paths())?, roots),
            };
        let mirror = self.mirror.insert(mirror);
        paths::check_room(mirror.directory(), 0)?;
        for _ in 0..LIVE_PASSES_MAX {
            let begin = Instant::now();
            mirror.update(Pass::Live)?;
            if begin.elapsed() < limit / 2 {
                break;
            }
        }
        let writers = Writers::find(&sources.paths())?;
        let explain = |error: anyhow::Error| {
            let has_ended = writers.cgroups.iter().any(|cgroup| !cgroup.directory.exists());
            if has_ended { Disturbed.into() } else { explain(error, limit) }
        };
        let freeze = Freeze::begin(writers.cgroups.clone(), limit).map_err(explain)?;
        let time = clock::now();
        let parts = mirror.update(Pass::Frozen { deadline: freeze.deadline() });
        let pause = freeze.end();
        let (parts, pause) = parts.and_then(|parts| Ok((parts, pause?))).map_err(explain)?;
        let is_disturbed = Writers::find(&sources.paths())?.has_started_since(&writers)?;
        ensure!(!is_disturbed, Disturbed);
        Ok(Captured {
            directory: mirror.directory().to_owned(),
            time,
            pause,
            generation: sources.generation(),
            parts,
        })
    }
}

#[derive(Debug, thiserror::Error)]
#[error("a container that may write to the data has started or ended during the capture")]
struct Disturbed;

fn explain(error: anyhow::Error, limit: Duration) -> anyhow::Error {
    if !error.is::<Overrun>() {
        return error;
    }
    anyhow::Error::new(Overrun).context(format!(
        "the changed files could not be copied within the pause of {} (raise `pause` in x-backup, keep the data on XFS or \
         btrfs, or use `dump`)",
        duration::format(limit)
    ))
}
