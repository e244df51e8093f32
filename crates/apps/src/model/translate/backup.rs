//! The data that is backed up, and the commands of a dump.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use corediscover_catalog::schedule::attachments::{AttachedFile, Content};
use corediscover_catalog::volume_backups::{Policy, RECIPE_FILE, Recipe, RecipeMount, part_name};
use corediscover_scheduler::model::unit_data::Store;

use super::Builder;
use crate::model::compose::{Backup, BackupChoice};
use crate::model::{Problem, enumerate};

const KEY: &str = "x-backup";
/// The log lists the parts of each backup.
const SOURCES_MAX: usize = 16;

/// Must follow the placement, which decides about the pins.
pub(super) fn add_policies(builders: &mut [Builder<'_>]) -> Vec<Problem> {
    let with_choice =
        builders.iter().filter(|one| !matches!(one.service.extensions.backup, BackupChoice::Unset));
    let mounts =
        with_choice.flat_map(|builder| &builder.description.mounts).filter(|mount| mount.is_writable);
    let decided: Vec<String> = mounts.map(|mount| mount.source.clone()).collect();
    let servers = builders.iter().filter(|builder| !builder.description.runs_to_completion());
    let served: Vec<Store> = servers.flat_map(|builder| builder.description.written("1")).collect();
    let mut problems: Vec<Problem> =
        builders.iter_mut().filter_map(|builder| builder.add_policy(&decided, &served).err()).collect();
    let mut parts = BTreeMap::new();
    for builder in &*builders {
        let Some(policy) = &builder.description.backup else { continue };
        for source in &policy.sources {
            if let Some(other) = parts.insert(part_name(source), source).filter(|other| *other != source) {
                let reason = format!("{source} and {other} would have the same name in a backup");
                problems.push(builder.problem(KEY, reason, "rename one of them, or exclude it"));
            }
        }
        let shares_data = |other: &&Builder<'_>| {
            other.name != builder.name
                && other.description.backup.as_ref().is_some_and(|own| own.overlaps(policy))
        };
        if let Some(other) = builders.iter().find(shares_data).filter(|_| policy.has_dump) {
            let reason = format!("the x-backup of {} includes the same data as this dump", other.name);
            problems.push(builder.problem(KEY, reason, "exclude the shared mount in one of the services"));
        }
    }
    problems
}

impl Builder<'_> {
    /// `decided` is the data of the services with `x-backup`, whose choice also holds for those that share it.
    /// `served` is the data of the services that keep running. Its backups have their names, and not that of a job.
    fn add_policy(&mut self, decided: &[String], served: &[Store]) -> Result<(), Problem> {
        let (backup, mounts) = match &self.service.extensions.backup {
            BackupChoice::Off => return Ok(()),
            BackupChoice::On(backup) => (backup, self.backed_up_mounts(&backup.exclude)?),
            BackupChoice::Unset => {
                let mut mounts = self.backed_up_mounts(&[])?;
                let is_decided =
                    |source: &str| decided.iter().any(|other| Path::new(source).starts_with(other));
                mounts.retain(|mount| !is_decided(&mount.source) && !self.has_driver_options(mount));
                let description = &self.description;
                let is_served = |own: Store| served.iter().any(|store| store.overlaps(&own));
                mounts.retain(|mount| {
                    description.schedule.is_none() || !Store::of_source(&mount.source).is_some_and(is_served)
                });
                if mounts.is_empty()
                    || !description.rules.pinned
                    || description.is_stateless
                    || description.is_job
                {
                    return Ok(());
                }
                (&Backup::default(), mounts)
            }
        };
        let has_dump = !backup.dump.is_empty();
        self.check_backup(&mounts, backup)?;
        // A restore would empty the mounts that the dump does not include.
        if has_dump && mounts.len() > 1 {
            let targets = enumerate(mounts.iter().map(|mount| &mount.target));
            let fix = "list the others under `exclude`, or mount them read-only";
            return Err(self.problem(
                KEY,
                format!("a dump restores one mount, but the service writes to {targets}"),
                fix,
            ));
        }
        self.description.backup = Some(Policy {
            sources: mounts.iter().map(|mount| mount.source.clone()).collect(),
            interval_seconds: u32::try_from(backup.every.as_secs()).unwrap_or(u32::MAX),
            pause_millis: if has_dump {
                0
            } else {
                u32::try_from(backup.pause.as_millis()).unwrap_or(u32::MAX)
            },
            has_dump,
        });
        if has_dump {
            let recipe = Recipe {
                dump: backup.dump.clone(),
                restore: backup.restore.clone(),
                mounts,
                environment: self.container.create.env.clone().unwrap_or_default(),
                user: self.container.create.user.clone().unwrap_or_default(),
            };
            let content = Content(serde_json::json!(recipe).to_string().into());
            let file = AttachedFile { content, mode: 0o400, ..AttachedFile::default() };
            self.attachments.files.insert(RECIPE_FILE.to_owned(), file);
        }
        if self.writes_shared_storage {
            self.note(KEY, "it does not include the volumes on shared storage");
        }
        Ok(())
    }

    /// The data to which the service writes, without the excluded mounts.
    fn backed_up_mounts(&mut self, exclude: &[String]) -> Result<Vec<RecipeMount>, Problem> {
        let written = self.description.mounts.iter().filter(|mount| mount.is_writable);
        let written: BTreeSet<&str> = written.map(|mount| mount.source.as_str()).collect();
        let read_bind = |bind: &String| {
            let mut fields = bind.split(':').map(str::to_owned);
            Some(RecipeMount { source: fields.next()?, target: fields.next()? })
        };
        let binds = self.container.host().binds.iter().flatten().filter_map(read_bind);
        let mounts: Vec<RecipeMount> =
            binds.filter(|mount| written.contains(mount.source.as_str())).collect();
        let is_at = |mount: &RecipeMount, path: &String| Path::new(&mount.target) == Path::new(path);
        if let Some(path) = exclude.iter().find(|path| !mounts.iter().any(|mount| is_at(mount, path))) {
            let targets = enumerate(mounts.iter().map(|mount| &mount.target));
            let fix = format!("exclude takes whole mounts, by their paths in the container: {targets}");
            return Err(self.problem(
                KEY,
                format!("the service has no data that is mounted at {path:?}"),
                fix,
            ));
        }
        let (excluded, mounts): (Vec<_>, Vec<_>) =
            mounts.into_iter().partition(|mount| exclude.iter().any(|path| is_at(mount, path)));
        if mounts.is_empty() && !excluded.is_empty() {
            return Err(self.problem(
                KEY,
                "it excludes all of the service's data",
                "exclude less, or write `x-backup: false`",
            ));
        }
        let is_included = |inner: &&RecipeMount| {
            mounts.iter().any(|outer| Path::new(&inner.source).starts_with(&outer.source))
        };
        if let Some(mount) = excluded.iter().find(is_included) {
            let reason = format!(
                "{} cannot be excluded, because another mount contains {}",
                mount.target, mount.source
            );
            return Err(self.problem(KEY, reason, "move that data out of the other mount's directory"));
        }
        Ok(mounts)
    }

    fn has_driver_options(&self, mount: &RecipeMount) -> bool {
        let mut volumes =
            self.container.volumes.iter().filter(|one| one.name.as_ref() == Some(&mount.source));
        volumes.any(|volume| volume.driver_opts.as_ref().is_some_and(|options| !options.is_empty()))
    }

    fn check_backup(&self, mounts: &[RecipeMount], backup: &Backup) -> Result<(), Problem> {
        let (reason, fix) = if self.description.is_job {
            ("a job has no backups".to_owned(), "move the key to a service that writes to the same data")
        } else if self.description.schedule.is_some() && !backup.dump.is_empty() {
            ("a dump needs a container that keeps running".to_owned(), "remove `dump` and `restore`")
        } else if mounts.is_empty() {
            (
                "the service writes to no volume or directory on its machine".to_owned(),
                "mount a volume where the service keeps its data, or remove the key",
            )
        } else if !self.description.rules.pinned {
            (
                "only the data of a pinned service has backups".to_owned(),
                "remove `x-pinned: false` or `deploy.mode: global`, or this key",
            )
        } else if let Some(mount) = mounts.iter().find(|mount| self.has_driver_options(mount)) {
            (
                format!("the volume {} has driver_opts, so it could not be restored elsewhere", mount.source),
                "mount its directory instead, or exclude it",
            )
        } else if mounts.len() > SOURCES_MAX {
            (
                format!("a backup is limited to {SOURCES_MAX} volumes and paths"),
                "list some under `exclude`, mount a common parent, or write `x-backup: false`",
            )
        } else {
            return Ok(());
        };
        Err(self.problem(KEY, reason, fix))
    }
}
