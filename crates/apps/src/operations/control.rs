//! `app scale`, `rollback`, `restart` and `move`, and the entry points of `app stop` and `start`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_fleet::commands::scheduled::{MoveRequest, move_unit};
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::hint::{causes, fault};
use corediscover_scheduler::model::progress::{Progress, progress};
use corediscover_scheduler::operations::sealing::Sealer;

use super::connection::Connection;
use super::driver::Driver;
use super::remote::Remote;
use super::revision::Request;
use super::ssh::connect;
use super::stopping::without_replicas;
use super::stored_record::StoredRecord;
use super::submission::{Signed, destroy};
use super::{Access, Reporter, UNCHANGED, cutover, diagnosis, refusal};
use crate::model::REPLICAS_MAX;
use crate::model::record::{Outcome, ROLLBACK, Record};
use crate::model::restart::{self, Restart};
use crate::model::rollout::Rollout;
use crate::model::running::Running;
use crate::model::snapshot::Snapshot;
use crate::model::target::Target;

/// The application that a subcommand changes.
pub struct Control<'a> {
    pub access: &'a Access,
    pub application: &'a str,
    pub timeout: Duration,
}

impl Control<'_> {
    fn through<'a>(&'a self, connection: &'a dyn Connection) -> Controller<'a> {
        Controller { connection, application: self.application, timeout: self.timeout }
    }

    pub fn scale(&self, counts: &[(String, u32)], reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
        self.through(&connect(self.access, reporter.console)?).scale(counts, reporter)
    }

    pub fn rollback(
        &self,
        number: Option<u64>,
        is_confirmed: bool,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        self.through(&connect(self.access, reporter.console)?).rollback(number, is_confirmed, reporter)
    }

    pub fn restart(&self, services: &[String], reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
        self.through(&connect(self.access, reporter.console)?).restart(services, reporter)
    }

    pub fn stop(
        &self,
        services: &[String],
        grace_seconds: Option<u32>,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        self.through(&connect(self.access, reporter.console)?).stop(services, grace_seconds, reporter)
    }

    pub fn start(&self, services: &[String], reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
        self.through(&connect(self.access, reporter.console)?).start(services, reporter)
    }

    pub fn move_service(
        &self,
        service: &str,
        index: u32,
        request: &MoveRequest,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        let session = connect(self.access, reporter.console)?;
        let move_data = |unit: &str, request: &MoveRequest, console: &mut dyn Console| {
            move_unit(&self.access.machines, unit, request, self.timeout, console)
        };
        self.through(&session).move_service(service, index, request, move_data, reporter)
    }
}

/// Runs the subcommands of [`Control`] through an open connection.
pub(super) struct Controller<'a> {
    pub connection: &'a dyn Connection,
    pub application: &'a str,
    pub timeout: Duration,
}

impl Controller<'_> {
    /// Applies a revision that consists of stored versions. `is_confirmed` skips the question about secrets and data.
    fn revise(
        &self,
        services: &[String],
        is_confirmed: bool,
        reporter: &mut Reporter<'_>,
        choose: impl FnOnce(&Record, &Snapshot) -> anyhow::Result<Request>,
    ) -> anyhow::Result<u8> {
        let remote = Remote::new(self.connection)?;
        let mut stored = StoredRecord::read_idle(&remote, self.application, reporter.console)?;
        let snapshot = remote.existing(self.application, services)?;
        stored.reconcile(&remote, &snapshot, reporter.console);
        let only = (!services.is_empty()).then(|| services.iter().cloned().collect());
        let request = Request { only, ..choose(&stored.record, &snapshot).context(UNCHANGED)? };
        let mut checked = request.check(&remote, &stored, snapshot, reporter).context(UNCHANGED)?;
        checked.check_reach(&remote).context(UNCHANGED)?;
        checked.warn(&remote, reporter);
        checked.compare(&remote, &stored.record);
        reporter.line(&checked.summary(&remote).text());
        if !is_confirmed {
            checked.confirm_return(reporter.console).context(UNCHANGED)?;
        }
        checked.apply(&remote, &mut stored, &Sealer::default(), reporter)
    }

    pub(super) fn scale(&self, counts: &[(String, u32)], reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
        let services: Vec<String> = counts.iter().map(|(name, _)| name.clone()).collect();
        self.revise(&services, true, reporter, |record, snapshot| {
            // Scaling starts from the last successful revision, so it would undo a part of the interrupted one.
            if let Some(last) = record.revisions.last()
                && last.outcome == Outcome::Unfinished
                && !last.action.starts_with("scale")
            {
                return Err(fault(
                    format!("revision {} ({}) was interrupted", last.number, last.action),
                    "first run `corediscover deploy` or `corediscover app rollback`",
                ));
            }
            if record.current().is_none() {
                return Err(fault("no deployment has succeeded yet", "run `corediscover deploy`"));
            }
            let running = Running::of(self.application, snapshot);
            let mut target = running.target(self.application, record, snapshot);
            for (name, count) in counts {
                if running.has_several_versions(name) {
                    let advice = "first run `corediscover deploy` or `corediscover app rollback`";
                    return Err(fault(format!("{name} runs in several versions"), advice));
                }
                set_replicas(&mut target, name, *count)?;
            }
            if target.services.values().map(|service| u64::from(service.state.replicas)).sum::<u64>()
                > REPLICAS_MAX.into()
            {
                return Err(fault(
                    format!("an application is limited to {REPLICAS_MAX} replicas"),
                    "use a smaller number",
                ));
            }
            let words: Vec<String> = counts.iter().map(|(name, count)| format!("{name}={count}")).collect();
            let commit = record.current().map_or_default(|current| current.commit.clone());
            Ok(Request { commit, ..Request::new(format!("scale {}", words.join(" ")), target, self.timeout) })
        })
    }

    pub(super) fn rollback(
        &self,
        number: Option<u64>,
        is_confirmed: bool,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<u8> {
        self.revise(&[], is_confirmed, reporter, |record, snapshot| {
            let revision = record.rollback_target(number).ok_or_else(|| {
                let which =
                    number.map_or("an earlier revision".to_owned(), |number| format!("a revision {number}"));
                fault(
                    format!("{} does not have {which} that has succeeded", self.application),
                    "see `corediscover app history`",
                )
            })?;
            let target = Target::of_revision(self.application, revision, snapshot).map_err(refusal)?;
            let request = Request::new(format!("{ROLLBACK} {}", revision.number), target, self.timeout);
            Ok(Request { commit: revision.commit.clone(), ..request })
        })
    }

    pub(super) fn restart(&self, services: &[String], reporter: &mut Reporter<'_>) -> anyhow::Result<u8> {
        let remote = &Remote::new(self.connection)?;
        let mut stored = StoredRecord::read_idle(remote, self.application, reporter.console)?;
        let snapshot = remote.existing(self.application, services)?;
        cutover::refuse_during_restore(self.application, &snapshot.overview)?;
        let mut restarts = restart::plan(self.application, services, &snapshot);
        if let Some(idle) = services.iter().find(|service| !restarts.contains_key(*service)) {
            return Err(without_replicas(self.application, idle, &snapshot));
        }
        let jobs = snapshot.replicas(self.application).filter(|(name, _)| name.is_scheduled());
        for (name, _) in jobs.filter(|_| services.is_empty()) {
            reporter.console.note(&format!(
                "note: the scheduled job {} is restarted only if you name it, because that ends its run",
                name.service
            ));
        }
        let signed = sign_stand_ins(remote, &snapshot, &mut restarts, reporter.console);
        let (mut rollout, interruption, begin) = (
            Rollout::restart(&restarts, self.timeout),
            &*remote.process.defer_signals()?,
            remote.process.timestamp().as_second(),
        );
        let failure = stored.locked(remote, |stored| {
            let Some(failure) =
                Driver { remote, stored, interruption, reporter }.run(&mut rollout, &signed)?
            else {
                return Ok(None);
            };
            let error = diagnosis::explain(remote, &failure, begin);
            // A stand-in keeps serving for a replica that has not come back.
            let overview = remote.cluster.overview()?;
            let is_back = |restart: &&Restart| {
                restart.units.iter().all(|unit| progress(&overview, unit, None, true) == Progress::Done)
            };
            let needless = restarts.values().filter(is_back).flat_map(|restart| &restart.stand_in);
            destroy(remote, &overview, needless.map(|wanted| wanted.unit.name.clone()))?;
            Ok(Some(error))
        })?;
        failure.map_or(Ok(EXIT_SUCCESS), Err)
    }
}

/// A restart has never needed a signing key, so without one it continues without stand-ins.
fn sign_stand_ins(
    remote: &Remote<'_>,
    snapshot: &Snapshot,
    restarts: &mut BTreeMap<String, Restart>,
    console: &mut dyn Console,
) -> Signed {
    let new = restarts.values().flat_map(|restart| &restart.stand_in).filter(|wanted| !wanted.is_stored);
    let wanted: Vec<_> = new.map(|wanted| (wanted, Phase::Launched)).collect();
    if wanted.is_empty() {
        return Signed::default();
    }
    Signed::new(remote, &snapshot.overview, wanted.into_iter(), &Sealer::default(), console).unwrap_or_else(
        |error| {
            console.note(&format!(
                "warning: a service with one replica is unavailable while it restarts: {}",
                causes(&error)
            ));
            for restart in restarts.values_mut() {
                restart.stand_in.take_if(|wanted| !wanted.is_stored);
            }
            Signed::default()
        },
    )
}

fn set_replicas(target: &mut Target, name: &str, count: u32) -> anyhow::Result<()> {
    let is_followed =
        target.services.values().any(|other| other.description.follows.as_deref() == Some(name));
    let service = target.services.get_mut(name).ok_or_else(|| {
        fault(format!("the current revision has no service {name}"), "run `corediscover deploy`")
    })?;
    let description = &service.description;
    let run_job = format!("`corediscover app run {name}` runs it");
    let (reason, advice) = if description.is_job {
        ("it is a job", run_job.as_str())
    } else if count > 1 && description.schedule.is_some() {
        ("a scheduled job runs once, on one machine", "use 0 or 1")
    } else if count > 1 && description.rules.global {
        ("it is global", "remove `deploy.mode` from the Compose file")
    } else if count > 1 && (is_followed || description.follows.is_some()) {
        ("it shares a namespace", "remove `network_mode`, `pid` or `ipc` from the Compose file")
    } else if count > 1 && description.shares_data() && service.state.replicas < 2 {
        (
            "its replicas would write to the same files",
            "if that is safe, set `deploy.replicas` and `x-pinned: true` in the Compose file",
        )
    } else {
        service.state.replicas = count;
        return Ok(());
    };
    Err(fault(format!("{name} cannot be scaled to {count}, because {reason}"), advice))
}
