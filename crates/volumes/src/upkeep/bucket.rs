//! Looks after the repositories in the bucket.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::volume_backups::{Access, Repository, SetName};
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, read_text, write_atomic};
use corediscover_host::{clock, web};

use super::{CHECK_INTERVAL, Subject, is_due, touch};
use crate::agent::Agent;
use crate::model::snapshots::{Listed, Stored};
use crate::paths;
use crate::restic::{Address, Failure, Program, Purpose, Restic, upload_password};

/// A prune downloads packs in order to rewrite them, and providers charge for that.
const PRUNE_INTERVAL: Duration = Duration::from_hours(1);
/// For the same reason, each daily check reads only one of this many parts of the data.
const CHECK_PARTS: i64 = 7;
const CHECKED: &str = "checked";
const VISITED: &str = "visited";
/// It contains the number of the part that has failed its check.
const DAMAGED: &str = "damaged";
const EMPTIED: &str = "emptied";

/// The directory of a set's markers.
fn markers(set: &SetName) -> anyhow::Result<PathBuf> {
    let path = paths::state("bucket")?.join(set.as_str());
    create_private_folder(&path).map(|()| path)
}

/// Makes the next [`maintain`] do all of its work.
pub(crate) fn make_due(set: &SetName) -> anyhow::Result<()> {
    paths::remove(&markers(set)?)
}

fn open(subject: &Subject<'_>, access: &Access, program: &Program) -> anyhow::Result<Restic> {
    let address =
        Address::reach(&subject.agent.runtime, access, subject.name, &subject.repository, Purpose::Read)?;
    Restic::new(program.clone(), address, access, subject.name)
}

fn list(restic: &Restic) -> anyhow::Result<Vec<Listed>> {
    if restic.is_absent() { Ok(Vec::new()) } else { restic.snapshots() }
}

/// Runs after an upload. A failure becomes a problem of the repository, and not of the backup. After an
/// operator's backup, known problems are checked again at once.
pub(crate) fn maintain(agent: &Agent, program: &Program, name: &SetName, is_manual: bool) {
    let work = || {
        let access = agent.access(name)?;
        let repository =
            access.bucket_place().map(|place| Repository { place, lineage: access.lineage.clone() });
        let Some(subject) = repository.and_then(|own| Subject::new(agent, &access, name, own)) else {
            return Ok(());
        };
        prune_and_check(&subject, &access, program, is_manual)
            .or_else(|error| subject.report(BTreeSet::new(), Some(web::message(&error))))
    };
    if let Err(error) = work() {
        tracing::warn!("cannot maintain the backups of {name} in the bucket: {error:#}");
    }
}

fn prune_and_check(
    subject: &Subject<'_>,
    access: &Access,
    program: &Program,
    is_manual: bool,
) -> anyhow::Result<()> {
    let Subject { agent, name, .. } = subject;
    let (markers, Some(upload)) = (markers(name)?, &access.bucket) else { return Ok(()) };
    let is_retry = is_manual && subject.problem().is_some();
    // The other parts would pass their checks, so a damaged part is the one that is checked again.
    let damaged_part = read_text(&markers.join(DAMAGED)).ok().and_then(|text| text.parse().ok());
    let is_check_due = is_retry || is_due(&markers.join(CHECKED), CHECK_INTERVAL);
    if !is_retry
        && (!is_due(&markers.join(VISITED), PRUNE_INTERVAL) || (damaged_part.is_some() && !is_check_due))
    {
        return Ok(());
    }
    touch(&markers.join(VISITED))?;
    let restic = open(subject, access, program)?;
    if is_check_due {
        // The recipients may have changed.
        let password = access.passwords.get(name.application()).context("the application has no password")?;
        agent.runtime.block_on(upload_password(upload, &access.lineage, name, password))?;
        let part = damaged_part.unwrap_or(clock::now() / 86_400 % CHECK_PARTS + 1);
        // A failed download looks like damage too.
        match restic.check(part, CHECK_PARTS).or_else(|_| restic.check(part, CHECK_PARTS)) {
            Err(error) if Failure::is_damage(&error) => {
                write_atomic(&markers.join(DAMAGED), part.to_string().as_bytes(), MODE_PRIVATE)?;
                touch(&markers.join(CHECKED))?;
                let path = format!("volumes/{}/{name}/", access.lineage);
                return Err(error.context(format!(
                    "the repository is damaged. Repair it with restic, or move the objects below {path} away, and then run \
                     `app backup`"
                )));
            }
            result => result.context("cannot check the repository")?,
        }
        paths::remove(&markers.join(DAMAGED))?;
        touch(&markers.join(CHECKED))?;
    }
    let stored: Vec<Stored> = restic.snapshots()?.iter().map(Listed::stored).collect();
    let lost = subject.prune(&restic, &stored, None).context("cannot remove the expired backups")?;
    subject.report(lost, None)
}

/// Scans the repositories of predecessors, and empties those of deleted sets. No machine has the data of these sets, so the
/// first one that has restic does that.
pub(crate) fn maintain_ownerless(agent: &Agent, node: &str, access: &Access) -> anyhow::Result<()> {
    let mut able = access
        .peers
        .iter()
        .filter(|(_, peer)| peer.machine.as_ref().is_some_and(|one| one.problem.is_none()));
    let Some(place) = access.bucket_place().filter(|_| able.next().is_some_and(|(first, _)| first == node))
    else {
        return Ok(());
    };
    for (name, set) in &access.sets {
        for repository in set.unscanned.iter().filter(|repository| repository.place == place) {
            let subject = Subject { agent, name, set, repository: repository.clone() };
            open(&subject, access, &Program::find()?)
                .and_then(|restic| subject.import(&list(&restic)?))
                .or_else(|error| subject.report(BTreeSet::new(), Some(web::message(&error))))?;
        }
        let marker = paths::state("bucket")?.join(name.as_str()).join(EMPTIED);
        if !set.is_deleted {
            paths::remove(&marker)?;
        } else if !marker.exists() {
            let repository = Repository { place: place.clone(), lineage: access.lineage.clone() };
            empty(&Subject { agent, name, set, repository }, access)
                .with_context(|| format!("cannot delete the backups of {name} from the bucket"))?;
        }
    }
    Ok(())
}

fn empty(subject: &Subject<'_>, access: &Access) -> anyhow::Result<()> {
    let restic = open(subject, access, &Program::find()?)?;
    let ids: Vec<String> = list(&restic)?.into_iter().map(|snapshot| snapshot.id).collect();
    // A new deployment may have added a backup since `access` was read.
    let is_still_deleted =
        subject.agent.access(subject.name)?.sets.get(subject.name).is_some_and(|set| set.is_deleted);
    if is_still_deleted && !ids.is_empty() {
        restic.unlock()?;
        restic.forget(&ids, None)?;
    }
    touch(&markers(subject.name)?.join(EMPTIED))
}
