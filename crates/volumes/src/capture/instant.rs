//! Copies the files of some sets during one freeze of all containers that write to them.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use corediscover_base::duration;
use corediscover_host::clock;

use super::content::{Overrun, Pass};
use super::freezer::Freeze;
use super::mirror::Mirror;
use super::writers::Writers;
use super::{Captured, Capturer, Sources, Unconfirmed};

/// The number of passes before the freeze. Each one leaves less for the next.
const LIVE_PASSES_MAX: usize = 3;

#[derive(Debug, thiserror::Error)]
#[error("a container that may write to the data has started or ended during the capture")]
pub(super) struct Disturbed;

/// One set during a capture.
struct Subject<'a> {
    sources: Sources,
    mirror: &'a mut Mirror,
    /// The time that its last live pass took.
    effort: Duration,
    result: Option<anyhow::Result<Captured>>,
}

/// Returns the result of each set. A set that fails does not make the others fail.
pub(super) fn copy(capturers: &mut [&mut Capturer]) -> Vec<anyhow::Result<Unconfirmed>> {
    let limit = capturers.iter().map(|capturer| capturer.set.policy.pause_millis).min().unwrap_or_default();
    let limit = Duration::from_millis(limit.into());
    let mut subjects: Vec<anyhow::Result<Subject<'_>>> = Vec::new();
    for capturer in capturers {
        subjects.push(Sources::of(&capturer.set).and_then(|sources| {
            Ok(Subject {
                mirror: capturer.open_mirror(&sources)?,
                sources,
                effort: Duration::ZERO,
                result: None,
            })
        }));
    }
    for _ in 0..LIVE_PASSES_MAX {
        let begin = Instant::now();
        for slot in &mut subjects {
            if let Ok(subject) = slot
                && let Err(error) = subject.copy_live()
            {
                *slot = Err(error);
            }
        }
        if begin.elapsed() < limit / 2 {
            break;
        }
    }
    let common = copy_frozen(subjects.iter_mut().flatten().collect(), limit);
    let finish = |subject: anyhow::Result<Subject<'_>>| {
        let Subject { sources, result, .. } = subject?;
        let result = match &common {
            Err(error) if error.is::<Disturbed>() => Err(Disturbed.into()),
            Err(error) if !error.is::<Overrun>() => Err(anyhow!("{error:#}")),
            _ => result.unwrap_or_else(|| Err(Overrun.into())),
        };
        Ok(Unconfirmed { captured: result.map_err(|error| explain(error, limit))?, sources })
    };
    subjects.into_iter().map(finish).collect()
}

/// Sets the result of each subject, unless the freeze fails as a whole.
fn copy_frozen(mut subjects: Vec<&mut Subject<'_>>, limit: Duration) -> anyhow::Result<()> {
    let find_writers = |subjects: &[&mut Subject<'_>]| {
        Writers::find(&subjects.iter().flat_map(|subject| subject.sources.paths()).collect::<Vec<&Path>>())
    };
    if subjects.is_empty() {
        return Ok(());
    }
    // A set that needs more than the pause must not take it from the others.
    subjects.sort_by_key(|subject| subject.effort);
    let writers = find_writers(&subjects)?;
    let frozen = Freeze::begin(writers.cgroups.clone(), limit).map(|freeze| {
        let time = clock::now();
        for subject in &mut subjects {
            subject.result = Some(subject.copy_frozen(&freeze, time));
        }
        // All containers have waited for all sets.
        let pause = freeze.confirm().unwrap_or(limit);
        subjects
            .iter_mut()
            .flat_map(|subject| subject.result.iter_mut().flatten())
            .for_each(|one| one.pause = pause);
    });
    let has_failed = frozen.is_err() || subjects.iter().any(|subject| matches!(subject.result, Some(Err(_))));
    ensure!(!has_failed || writers.cgroups.iter().all(|cgroup| cgroup.directory.exists()), Disturbed);
    frozen?;
    ensure!(!find_writers(&subjects)?.has_started_since(&writers)?, Disturbed);
    Ok(())
}

impl Subject<'_> {
    fn copy_live(&mut self) -> anyhow::Result<()> {
        let begin = Instant::now();
        self.mirror.update(Pass::Live)?;
        self.effort = begin.elapsed();
        Ok(())
    }

    fn copy_frozen(&mut self, freeze: &Freeze, time: i64) -> anyhow::Result<Captured> {
        let parts = self.mirror.update(Pass::Frozen { deadline: freeze.deadline() })?;
        Ok(Captured {
            directory: self.mirror.directory().to_owned(),
            time,
            pause: freeze.confirm()?,
            generation: self.sources.generation(),
            parts,
        })
    }
}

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
