//! `app restore`.
//!
//! The backup is fetched and verified while the service keeps running. Only then does the service stop, for the time of a rename.
//! The command has the application's lease from before the fetch, which replaces the staged copies of any other attempt.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_base::count::relative;
use corediscover_base::size;
use corediscover_catalog::schedule::cutovers::{Cutover, Restore};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::Presence;
use corediscover_catalog::volume_backups::{Backup, Report, SetName};
use corediscover_fleet::data::{Destination, Fetch, FetchEvent};
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::hint::{self, WithHint as _, fault};
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::operations::cluster::find_node;
use corediscover_volumes::fetch::Source;
use corediscover_volumes::loader::Loader;
use corediscover_volumes::model::DUMP_PART;

use super::switch::{Switch, resumption};
use super::{refused, select};
use crate::model::backups::{Item, Moment, Restoration, RestoreOptions, choose, find_set, shown_time};
use crate::model::pinning::Member;
use crate::model::snapshot::Snapshot;
use crate::operations::connection::{Connection, Host};
use crate::operations::driver::Driver;
use crate::operations::process::DeferredSignal;
use crate::operations::relocation::{check_target, moving_order};
use crate::operations::remote::Remote;
use crate::operations::ssh::connect;
use crate::operations::stored_record::StoredRecord;
use crate::operations::{Access, Reporter, UNCHANGED, cutover};

/// A machine that has just fallen silent is declared dead within this time.
pub(super) const VERDICT_WAIT: Duration = Duration::from_secs(40);

/// The command's help describes the arguments with the same names.
#[derive(Debug, Clone, Default)]
pub struct RestoreRequest {
    pub service: String,
    pub index: u32,
    pub host: Option<String>,
    pub moment: Moment,
    pub into: Option<PathBuf>,
    pub restore_command: Option<String>,
    pub without_data: bool,
    pub is_confirmed: bool,
    pub cancel: bool,
    pub timeout: Duration,
}

pub fn restore(
    access: &Access,
    application: &str,
    request: &RestoreRequest,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    run(&connect(access, reporter.console)?, application, request, reporter)
}

pub(in crate::operations) fn run(
    connection: &dyn Connection,
    application: &str,
    request: &RestoreRequest,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let remote = &Remote::new(connection)?;
    request.moment.check_past(remote.process.timestamp().as_second()).map_err(refused)?;
    let restorer = Restorer { remote, application, request };
    match &request.into {
        Some(directory) => restorer.fill_directory(directory.clone(), reporter),
        None if request.cancel => restorer.cancel(reporter),
        None => restorer.replace_data(Occasion::Command, reporter),
    }
    .map(|()| EXIT_SUCCESS)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Command,
    /// `fleet replace` waits for the services only when all of them have their data.
    Replacement,
    /// The services may lack their images, files and dependencies, so nobody waits for their start.
    Rebuild,
}

pub(super) struct Restorer<'a> {
    pub remote: &'a Remote<'a>,
    pub application: &'a str,
    pub request: &'a RestoreRequest,
}

pub(super) fn describe(set: &SetName, backup: &Backup, report: &Report) -> String {
    let (ago, size) = (|time: i64| relative((time - report.time).min(-1)), size::format(backup.bytes()));
    let Backup { id, time, revision, .. } = backup;
    let confirmed =
        report.sets.get(set).map(|set| set.current_until(backup)).filter(|confirmed| confirmed != time);
    let unchanged = confirmed.map_or_default(|time| format!(", still current {}", ago(time)));
    format!(
        "{set}: backup {id} of {} ({}{unchanged}; revision {revision}, {size})",
        shown_time(*time),
        ago(*time)
    )
}

fn check_interruption(signal: &dyn DeferredSignal) -> anyhow::Result<()> {
    if signal.is_pending() {
        return Err(fault(
            "the command was interrupted while it was fetching the backup",
            "the machine stops the fetch by itself, and a repeated command begins it again",
        ));
    }
    Ok(())
}

impl Restorer<'_> {
    /// Defers SIGINT and SIGTERM until `work` has ended, and its error has been printed.
    fn with_deferred_signals(
        &self,
        reporter: &mut Reporter<'_>,
        work: impl FnOnce(&dyn DeferredSignal, &mut Reporter<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let signal = self.remote.process.defer_signals()?;
        let result = work(&*signal, reporter);
        if let Err(error) = &result
            && signal.is_pending()
        {
            reporter.console.note(&hint::report(error));
        }
        signal.deliver()?;
        result
    }

    fn chosen_node(&self, overview: &Overview) -> anyhow::Result<Option<String>> {
        self.request.host.as_ref().map(|host| find_node(&self.remote.cluster, overview, host)).transpose()
    }

    fn check_restore_command(&self, backup: &Backup) -> anyhow::Result<()> {
        if self.request.restore_command.is_some() && !backup.parts.contains_key(DUMP_PART) {
            return Err(fault(format!("the backup {} is no dump", backup.id), "remove --restore-command"));
        }
        Ok(())
    }

    fn fetch(
        &self,
        machine: &dyn Host,
        (set, backup): (&SetName, &Backup),
        destination: Destination,
        loader: Option<Loader>,
        may_continue: &mut dyn FnMut() -> anyhow::Result<()>,
        console: &mut dyn Console,
    ) -> anyhow::Result<()> {
        let source =
            Source { access: self.remote.backup_access(set)?, set: set.clone(), backup: backup.clone() };
        let (bar, mut shown, mut warnings) =
            (console.progress_bar(set.label(), backup.bytes()), 0, Vec::new());
        let result = machine.fetch(Fetch { source, destination, loader }, &mut |event| {
            match event {
                FetchEvent::Progress(total) => {
                    bar(total.saturating_sub(shown));
                    shown = shown.max(total);
                }
                FetchEvent::Created(parent) => warnings.push(format!(
                    "{parent} was created as an ordinary directory. Mounting a disk there later would hide the data"
                )),
                FetchEvent::Misdated(files) => warnings.push(format!(
                    "restic cannot restore modification times after the year 2262, so {:?} is dated before 1902 (files like it: {})",
                    files.example, files.count
                )),
                FetchEvent::Skipped(reason) => {
                    warnings.push(format!("another copy was used instead of the one on {reason}"));
                }
            }
            may_continue()
        });
        drop(bar);
        warnings.dedup();
        for warning in warnings {
            console.note(&format!("warning: {warning}"));
        }
        // The error of an interruption would otherwise read like a lost connection.
        may_continue().and(result)
    }

    /// Returns `None` if the service has been removed.
    fn loader(&self) -> anyhow::Result<Option<Loader>> {
        let RestoreRequest { service, restore_command, .. } = self.request;
        let snapshot = match self.remote.existing(self.application, std::slice::from_ref(service)) {
            Err(_) if restore_command.is_none() => return Ok(None),
            result => result?,
        };
        let replica = snapshot.replicas(self.application).find(|(name, _)| name.service == service);
        Ok(replica.map(|(_, one)| Loader {
            image: one.image.reference.clone(),
            content: one.image.content.clone(),
            script: restore_command.clone(),
        }))
    }

    fn fill_directory(&self, directory: PathBuf, reporter: &mut Reporter<'_>) -> anyhow::Result<()> {
        let RestoreRequest { service, index, moment, .. } = self.request;
        let (report, overview, mut notes) =
            (self.remote.backups()?, self.remote.cluster.overview()?, Vec::new());
        select(&report, self.application, std::slice::from_ref(service))?;
        let (name, set) = find_set(&report, self.application, service, *index).ok_or_else(|| {
            fault(format!("the replica {index} of {service} has no backups"), "check --index")
        })?;
        let backup = choose(&report, name, set, moment, &mut notes).map_err(refused)?;
        for note in &notes {
            reporter.console.note(note);
        }
        let (working, own) = (self.remote.nodes(&overview), set.stored.as_ref().map(|stored| &stored.node));
        let default = own.filter(|node| working.contains_key(*node)).or(working.keys().next()).cloned();
        let node = self.chosen_node(&overview)?.or(default).context("no machine is working")?;
        self.check_restore_command(backup)?;
        reporter.console.note(&format!("fetching {}", describe(name, backup, &report)));
        let line = format!("The backup {} is in {} on {node}.", backup.id, directory.display());
        let (machine, loader) = (self.remote.machine(&overview, &node)?, self.loader()?);
        self.with_deferred_signals(reporter, |signal, reporter| {
            let destination = Destination::Directory(directory);
            self.fetch(
                machine,
                (name, backup),
                destination,
                loader,
                &mut || check_interruption(signal),
                reporter.console,
            )
        })?;
        reporter.line(&line);
        Ok(())
    }

    pub(super) fn replace_data(&self, occasion: Occasion, reporter: &mut Reporter<'_>) -> anyhow::Result<()> {
        let stored =
            StoredRecord::read_idle(self.remote, self.application, reporter.console).context(UNCHANGED)?;
        let (plan, snapshot) = self.prepare(occasion, reporter).context(UNCHANGED)?;
        self.execute(stored, &plan, &snapshot, occasion, reporter)
    }

    /// `snapshot` is the state for which the plan was made.
    pub(super) fn execute(
        &self,
        mut stored: StoredRecord,
        plan: &Restoration,
        snapshot: &Snapshot,
        occasion: Occasion,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<()> {
        let remote = self.remote;
        let (machine, id) =
            (remote.machine(&snapshot.overview, &plan.to)?, &format!("{:032x}", remote.process.random()));
        self.with_deferred_signals(reporter, |signal, reporter| {
            stored.locked(remote, |stored| {
                let fetched = plan.items.iter().try_for_each(|Item { set, backup, stores, image }| {
                    let destination = Destination::Staging { id: id.clone(), stores: stores.clone() };
                    // The other sets belong to services that only stay together with the named one.
                    let script = self.request.restore_command.clone().filter(|_| *set == plan.items[0].set);
                    let loader = Some(Loader {
                        image: image.reference.clone(),
                        content: image.content.clone(),
                        script,
                    });
                    let may_continue = &mut || check_interruption(signal).and_then(|()| stored.renew(remote));
                    self.fetch(machine, (set, backup), destination, loader, may_continue, reporter.console)
                });
                let driver = Driver { remote, stored, interruption: signal, reporter };
                let mut switch =
                    Switch { restorer: self, plan, planned: snapshot, machine, id, occasion, driver };
                fetched.inspect_err(|_| switch.discard()).context(UNCHANGED)?;
                switch.run()
            })
        })?;
        let names: Vec<&str> = plan.items.iter().map(|item| item.set.as_str()).collect();
        reporter.line(&format!("Restored {} on {}.", names.join(", "), plan.to));
        Ok(())
    }

    /// The unfinished restore of this replica. That of another one is an error.
    pub(super) fn unfinished<'b>(&self, overview: &'b Overview) -> anyhow::Result<Option<&'b Restore>> {
        let found = overview.cutovers.get(self.application).and_then(Cutover::restore);
        let own =
            found.filter(|row| (&row.service, row.index) == (&self.request.service, self.request.index));
        if own.is_none() {
            cutover::refuse_during_restore(self.application, overview)?;
        }
        Ok(own)
    }

    fn cancel(&self, reporter: &mut Reporter<'_>) -> anyhow::Result<()> {
        let Self { remote, application, request } = *self;
        let mut stored = StoredRecord::read_idle(remote, application, reporter.console)?;
        let overview = remote.cluster.overview()?;
        let row = self.unfinished(&overview)?.ok_or_else(|| {
            fault(
                format!("{} has no unfinished restore", request.service),
                "`corediscover app start` starts a stopped service",
            )
        })?;
        let changes =
            cutover::removal(application, &overview).into_iter().chain(resumption(&row.running, &overview));
        stored.locked(remote, |_| remote.cluster.change(changes.collect()))?;
        reporter.line(&format!(
            "The restore is cancelled. {} starts on the data that its machine has, which may already be that of the backup.",
            request.service
        ));
        Ok(())
    }

    /// Makes the plan, shows it, and asks for a confirmation.
    fn prepare(
        &self,
        occasion: Occasion,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<(Restoration, Snapshot)> {
        let (remote, RestoreRequest { service, index, .. }) = (self.remote, self.request);
        let is_in_doubt =
            |overview: &Overview| overview.machines.values().any(|one| one.presence == Presence::Unreachable);
        remote.cluster.poll(VERDICT_WAIT, |overview| !is_in_doubt(overview) || overview.outage)?;
        let advice =
            "to restore a removed application, deploy it first. `corediscover app backups` lists its backups";
        let snapshot = remote.existing(self.application, std::slice::from_ref(service)).hint(advice)?;
        let found = snapshot.replicas(self.application).find(|(name, description)| {
            name.service == service
                && description.rules.pinned
                && name.replica().is_some_and(|(_, number)| number == *index)
        });
        let (name, description) = found.ok_or_else(|| {
            if snapshot
                .replicas(self.application)
                .any(|(name, one)| name.service == service && !one.rules.pinned)
            {
                return fault(
                    format!("{service} has no data of its own"),
                    "`corediscover app backups` lists the services with backups",
                );
            }
            let advice = format!("check --index, or run `corediscover app scale {service}={index}`");
            fault(format!("{service} has no replica with the number {index}"), advice)
        })?;
        let named = Member { unit: snapshot.files[&name.unit()].clone(), description: description.clone() };
        let mut options = RestoreOptions {
            node: self.chosen_node(&snapshot.overview)?,
            moment: self.request.moment.clone(),
            without_data: self.request.without_data,
            ..RestoreOptions::default()
        };
        // The newest backup may by now be one of the data that the operator wants to replace.
        if let Some(row) = self.unfinished(&snapshot.overview)?.filter(|_| occasion == Occasion::Command) {
            reporter
                .console
                .note(&format!("note: this completes the restore of {service} that was interrupted"));
            if options.moment == Moment::Newest {
                options.moments.extend(RestoreOptions::moments_of(row));
            }
            options.node =
                options.node.or(Some(row.to.clone()).filter(|node| is_online(&snapshot.overview, node)));
        }
        let report = remote.backups()?;
        let plan = Restoration::plan(&snapshot, &report, &named, moving_order(&snapshot, &name), &options)
            .map_err(refused)?;
        self.check_restore_command(&plan.items[0].backup)?;
        if plan.is_moving && occasion == Occasion::Command {
            check_target(remote, &snapshot, &plan.members, &plan.to, reporter.console)?;
        }
        plan.notes.iter().for_each(|note| reporter.console.note(note));
        for Item { set, backup, .. } in &plan.items {
            reporter.console.note(&format!("restoring {} on {}", describe(set, backup, &report), plan.to));
        }
        for parent in remote.machine(&snapshot.overview, &plan.to)?.missing_parents(&plan.stores())? {
            reporter.console.note(&format!(
                "warning: {} does not exist on {}, so the restore creates it as an ordinary directory. If the data belongs on \
                 a separate disk, mount that disk first, because mounting it later would hide the data",
                parent.display(),
                plan.to
            ));
        }
        let question = "The service loses all writes after that time. Its present data is set aside, not deleted. Continue?";
        match if self.request.is_confirmed { Some(true) } else { reporter.console.confirm(question) } {
            Some(false) => Err(fault(
                "the restore was cancelled",
                "--at selects another backup, and --into only reads one",
            )),
            None if !plan.is_lost => Err(fault(
                format!("the restore would replace the data on {}, and was not confirmed", plan.from),
                "pass --yes. If you may want the present data back, run `corediscover app backup` first",
            )),
            _ => Ok((plan, snapshot)),
        }
    }
}
