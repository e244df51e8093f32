//! Looks after the repositories on this machine's disk.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use corediscover_catalog::volume_backups::{Access, Place, Repository, SetChange, SetName};
use corediscover_host::web;

use super::{CHECK_INTERVAL, Subject, age, is_due, touch};
use crate::agent::Agent;
use crate::inherited::scan_marker;
use crate::model::rest::is_digest;
use crate::model::snapshots::Stored;
use crate::paths;
use crate::restic::{Address, Failure, Program, Restic};

/// A running upload renews its lock every five minutes.
const ABANDONED_AFTER: Duration = Duration::from_hours(1);
/// The marker of the last check, in the repository.
const CHECKED: &str = "checked";

/// Makes one round. A repository of an unknown lineage belongs to another cluster, and is left alone.
pub(crate) fn maintain(agent: &Agent, node: &str, known: &Access) -> anyhow::Result<()> {
    let (Some(place), root) = (known.place_of(node), paths::repositories()?) else { return Ok(()) };
    for lineage in known.predecessors.iter().chain([&known.lineage]) {
        let repository = Repository { place: place.clone(), lineage: lineage.clone() };
        let expected = known.sets.iter().filter(|(_, set)| {
            set.is_deleted
                || set.unscanned.contains(&repository)
                || set.problems.iter().any(|problem| problem.repository == repository)
                || set.snapshots_in(&repository).next().is_some()
        });
        let names: BTreeSet<SetName> =
            expected.map(|(name, _)| name.clone()).chain(paths::sets_in(&root.join(lineage))).collect();
        for name in &names {
            let access = agent.access(name)?;
            let Some(subject) = Subject::new(agent, &access, name, repository.clone()) else { continue };
            let local = Local { subject, access: &access, path: root.join(lineage).join(name.as_str()) };
            if let Err(error) = local.maintain() {
                tracing::warn!("cannot maintain {}: {error:#}", local.path.display());
                local.subject.report(BTreeSet::new(), Some(web::message(&error)))?;
            }
        }
    }
    Ok(())
}

struct Local<'a> {
    subject: Subject<'a>,
    access: &'a Access,
    path: PathBuf,
}

impl Local<'_> {
    fn restic(&self) -> anyhow::Result<Restic> {
        Restic::new(Program::find()?, Address::local(&self.path), self.access, self.subject.name)
    }

    /// The place of a repository that has failed its check. Its name is no valid name of a set.
    fn damaged_path(&self) -> PathBuf {
        self.path.with_file_name(format!("{}@damaged", self.subject.name.label()))
    }

    fn maintain(&self) -> anyhow::Result<()> {
        let Self { subject, path, .. } = self;
        if subject.set.is_deleted {
            return self.delete();
        }
        let scanned = scan_marker(path, &self.access.lineage);
        let is_inherited = subject.repository.lineage != self.access.lineage && path.exists();
        if subject.set.unscanned.contains(&subject.repository) || (is_inherited && !scanned.exists()) {
            subject.import(&if path.exists() { self.restic()?.snapshots()? } else { Vec::new() })?;
            return if path.exists() { touch(&scanned) } else { Ok(()) };
        }
        let is_elsewhere =
            |place: &Place| *place != subject.repository.place && self.access.is_available(place);
        let has_other_copies = subject.set.copies().any(|copy| is_elsewhere(&copy.repository.place));
        let has_successor = has_other_copies || !subject.recorded().is_empty();
        if has_successor && age(&self.damaged_path()).is_some_and(|age| age >= CHECK_INTERVAL) {
            paths::remove(&self.damaged_path())?;
        }
        if subject.recorded().is_empty() {
            // All of its backups have expired since another holder took over.
            if has_other_copies && age(&path.join("locks")).is_some_and(|age| age >= ABANDONED_AFTER) {
                return self.delete();
            }
            let is_solved = has_other_copies && !self.damaged_path().exists();
            return subject.report(BTreeSet::new(), subject.problem().filter(|_| !is_solved).cloned());
        }
        let stored = stored_snapshots(path)?;
        if stored.is_empty() {
            return self.report_all_lost(format!("{} has lost its backups", path.display()));
        }
        // No new backup could replace one that a check gives up. A restore verifies what it reads in any case.
        if !self.access.peers.contains_key(&subject.set.node) {
            return Ok(());
        }
        if !path.join("config").try_exists()? {
            return self.set_aside(&anyhow!("its file `config` is missing"));
        }
        let restic = self.restic()?;
        // A prune that was killed has left a lock that refuses all uploads.
        if fs::read_dir(path.join("locks")).is_ok_and(|mut locks| locks.next().is_some()) {
            restic.unlock()?;
        }
        if is_due(&path.join(CHECKED), CHECK_INTERVAL)
            && let Some(damage) = self.check(&restic)?
        {
            return self.set_aside(&damage);
        }
        let lost = subject.prune(&restic, &stored, Some(paths::space(path)?.for_prune()));
        // A prune also fails on damaged files, but its error does not name that cause.
        if lost.is_err()
            && let Ok(Some(damage)) = self.check(&restic)
        {
            return self.set_aside(&damage);
        }
        let problem = subject.problem().filter(|_| self.damaged_path().exists()).cloned();
        subject.report(lost.context("cannot remove the expired backups")?, problem)
    }

    /// Reads the whole repository, and returns the description of any damage.
    fn check(&self, restic: &Restic) -> anyhow::Result<Option<anyhow::Error>> {
        match restic.check(1, 1).or_else(|_| restic.check(1, 1)) {
            Ok(()) => touch(&self.path.join(CHECKED)).map(|()| None),
            Err(error) if Failure::is_damage(&error) => Ok(Some(error)),
            Err(error) => Err(error.context("cannot check the repository")),
        }
    }

    fn report_all_lost(&self, problem: String) -> anyhow::Result<()> {
        self.subject.report(self.subject.recorded().into_iter().map(str::to_owned).collect(), Some(problem))
    }

    /// New backups would refer to the damaged files, so they need a new repository. The old one may still be of use.
    fn set_aside(&self, error: &anyhow::Error) -> anyhow::Result<()> {
        let damaged = self.damaged_path();
        tracing::error!("{} is damaged: {error:#}", self.path.display());
        paths::remove(&damaged)?;
        fs::rename(&self.path, &damaged).with_context(|| format!("cannot rename {}", self.path.display()))?;
        touch(&damaged.join(CHECKED))?;
        self.report_all_lost(format!(
            "the repository was damaged, so check that machine's disk. The next backup goes into a new one, and {} is kept \
             for a day or until you delete it",
            damaged.display()
        ))?;
        self.subject.agent.change(self.subject.name, SetChange::Request).map(drop)
    }

    fn delete(&self) -> anyhow::Result<()> {
        let damaged = self.damaged_path();
        paths::remove(&damaged)?;
        if self.path.exists() {
            tracing::info!("deleting {}", self.path.display());
            // The rename is atomic, so that an upload never finds half of a repository.
            fs::rename(&self.path, &damaged)
                .with_context(|| format!("cannot rename {}", self.path.display()))?;
            paths::remove(&damaged)?;
        }
        self.subject.report(BTreeSet::new(), None)
    }
}

/// The names of the files are the ids, so the listing needs no run of restic.
fn stored_snapshots(repository: &Path) -> anyhow::Result<Vec<Stored>> {
    let directory = repository.join("snapshots");
    let entries = match fs::read_dir(&directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        result => result.with_context(|| format!("cannot list {}", directory.display()))?,
    };
    let mut stored = Vec::new();
    for entry in entries {
        let entry = entry?;
        let (id, found) = (entry.file_name().to_string_lossy().into_owned(), entry.metadata()?);
        let time = i128::from(found.mtime()) * 1_000_000_000 + i128::from(found.mtime_nsec());
        stored.extend(is_digest(&id).then_some(Stored { id, time }));
    }
    Ok(stored)
}
