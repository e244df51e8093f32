//! Records in the log that a command keeps services stopped. [`corediscover_catalog::schedule::cutovers`] has the reasons.

use anyhow::Context as _;
use corediscover_catalog::schedule::change::Change;
use corediscover_catalog::schedule::cutovers::{Cutover, CutoverKind};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::hint::fault;

use super::remote::Remote;

/// A cutover that this command owns.
pub(super) struct OwnCutover<'a> {
    remote: &'a Remote<'a>,
    application: &'a str,
    row: Cutover,
}

impl<'a> OwnCutover<'a> {
    /// Takes over the cutover that `overview` shows, if there is one. The caller has the application's lease.
    pub(super) fn begin(
        remote: &'a Remote<'a>,
        application: &'a str,
        overview: &Overview,
        kind: CutoverKind,
    ) -> anyhow::Result<Self> {
        let own = Self {
            remote,
            application,
            row: Cutover { id: format!("{:032x}", remote.process.random()), kind },
        };
        let replaces = overview.cutovers.get(application).map(|earlier| earlier.id.clone());
        let sent = remote.cluster.change(vec![change(application, replaces, Some(own.row.clone()))]);
        // Only the response may have been lost.
        if sent.is_err() && remote.cluster.overview()?.cutovers.get(application) != Some(&own.row) {
            sent.context("cannot record the command in the cluster's log")?;
        }
        Ok(own)
    }

    /// Applies changes, unless another command has taken over.
    pub(super) fn change(&self, changes: Vec<Change>) -> anyhow::Result<()> {
        self.send(Some(self.row.clone()), changes)
    }

    /// Like [`Self::change`], and removes the row in the same log entry.
    pub(super) fn end(self, changes: Vec<Change>) -> anyhow::Result<()> {
        self.send(None, changes)
    }

    fn send(&self, next: Option<Cutover>, mut changes: Vec<Change>) -> anyhow::Result<()> {
        changes.insert(0, change(self.application, Some(self.row.id.clone()), next));
        self.remote.cluster.change(changes)
    }
}

pub(super) fn change(application: &str, replaces: Option<String>, cutover: Option<Cutover>) -> Change {
    let is_recorded = !injected!(RestoreNotRecorded);
    let (replaces, cutover) = (replaces.filter(|_| is_recorded), cutover.filter(|_| is_recorded));
    Change::SetCutover { application: application.to_owned(), replaces, cutover }
}

/// The change that removes the row of an interrupted command, if there is one.
pub(super) fn removal(application: &str, overview: &Overview) -> Option<Change> {
    Some(change(application, Some(overview.cutovers.get(application)?.id.clone()), None))
}

/// A service that ran between an interrupted restore and its repetition would lose those writes.
pub(super) fn refuse_during_restore(application: &str, overview: &Overview) -> anyhow::Result<()> {
    let Some(restore) = overview.cutovers.get(application).and_then(Cutover::restore) else { return Ok(()) };
    let command = restore.command(application);
    Err(fault(
        format!("the restore of {} is unfinished", restore.service),
        format!(
            "`{command}` completes it, and `{command} --cancel` starts the service on the data that it has"
        ),
    ))
}
