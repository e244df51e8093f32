//! The main process of a unit: starts its container once, and exits when the container does. systemd decides whether
//! it runs again.

use std::cell::Cell;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use bollard::Docker;
use bollard::models::ContainerInspectResponse;
use corediscover_catalog::schedule::STOP_TIMEOUT;
use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::jobs::is_scheduled;
use corediscover_host::console::{Console, EXIT_SUCCESS};
use corediscover_host::hint::causes;
use corediscover_host::process::start_ticks;
use corediscover_host::signals::stop_request;
use corediscover_scheduler::model::guard::GuardedStores;
use corediscover_scheduler::model::run_status::{Check, ExitCause, MainProcess, Run, RunStatus, SERVER_AGE};
use corediscover_scheduler::run_files::{self, ContainerRecord};
use corediscover_scheduler::{guard, installed_assignment};
use corediscover_volumes::update::capture_before_start;
use jiff::Timestamp;
use nix::sys::signal::Signal;
use tokio::time::sleep;

use super::draining::{drain, listeners};
use super::output::{Attachment, catch_up};
use super::second_writer::SecondWriters;
use super::stop::{kill_if_running, stop_container, stop_other_writers};
use super::watch::{DRAIN_TIME, Watcher, until_connected, until_started};
use super::{
    NOT_FOUND, creation, has_status, now, parse, read_file, remove_container, sent_files, sources, sync,
};
use crate::model::container::ContainerFile;
use crate::model::unit::{Description, EXIT_STOPPED, version_of};
use crate::workstation::host_name;

/// The label with everything that Docker cannot change in an existing container.
const LABEL: &str = "corediscover.version";
const DATA_INTERVAL: Duration = Duration::from_secs(2);
/// Docker's default for `stop_grace_period`.
const STOP_SECONDS: u64 = 10;

const EXIT_KILLED: u8 = 137;

/// The machine's record of the unit at this start.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Absent,
    OtherVersion,
    SameVersion,
}

struct Supervisor<'a> {
    name: UnitName<'a>,
    description: Description,
    stores: GuardedStores,
    record: ContainerRecord,
    origin: Origin,
    /// The number of restarts that operators have requested.
    requested_restarts: u64,
    /// Whether the container has data, and was still listening on a port at [`SERVER_AGE`].
    has_served: Cell<bool>,
    console: &'a mut dyn Console,
}

/// Runs the container of a unit, and returns the exit status for systemd.
pub async fn run(unit: &str, console: &mut dyn Console) -> anyhow::Result<u8> {
    let stop = stop_request(|| ())?;
    if is_scheduled(unit) {
        begin_scheduled_run(unit, console)?;
    }
    let mut supervisor = Supervisor::new(unit, console)?;
    run_files::update_status(unit, |status| status.prepare(supervisor.requested_restarts))?;
    if supervisor.record.finished_at_restarts == Some(supervisor.requested_restarts) {
        run_files::update_status(unit, |status| status.is_finished = true)?;
        return Ok(EXIT_SUCCESS);
    }
    let cause = supervisor.run_until(stop).await;
    let Some(cause) = cause.inspect_err(|_| drop(report_failed_start(unit)))? else {
        return Ok(EXIT_STOPPED);
    };
    // A database exits with status 0 after `kill PID`, and Docker does not report that signal.
    let is_server = !supervisor.description.runs_to_completion()
        && (supervisor.has_served.get()
            || run_files::read_status(unit).is_some_and(|status| status.is_server(now())));
    let is_finished = cause == ExitCause::Status(0) && supervisor.description.may_finish && !is_server;
    run_files::update_status(unit, |status| {
        status.end_run(cause, now());
        (status.obstacle, status.is_finished) = (None, is_finished);
    })?;
    if is_finished {
        let finished_at_restarts = Some(supervisor.requested_restarts);
        // A failure must not become the exit status, or systemd would run the container again at once.
        let saved = run_files::write_container_record(
            unit,
            &ContainerRecord { finished_at_restarts, ..supervisor.record },
        );
        if let Err(error) = saved {
            supervisor
                .console
                .note(&format!("warning: the container runs again after a reboot: {}", causes(&error)));
        }
    }
    Ok(match cause {
        ExitCause::Status(0) if is_server => EXIT_STOPPED,
        ExitCause::Status(status) => status,
        ExitCause::OutOfMemory => EXIT_KILLED,
        ExitCause::StoppedFromOutside
        | ExitCause::StartFailed
        | ExitCause::Stopped
        | ExitCause::StoppedWhileUnhealthy => EXIT_STOPPED,
    })
}

/// In the machine's own network, the ports of other programs would count.
async fn notice_server(
    process: Option<&MainProcess>,
    description: &Description,
    has_served: &Cell<bool>,
) -> ! {
    if let Some(process) = process.filter(|_| description.keeps_data() && !description.networks.is_empty()) {
        sleep(SERVER_AGE).await;
        has_served.set(listeners(process).await.is_ok_and(|found| !found.all.is_empty()));
    }
    pending().await
}

/// The unit's `ExecStopPost=` ends the record, with the container's last exit. A full disk does not prevent the run.
fn begin_scheduled_run(unit: &str, console: &mut dyn Console) -> anyhow::Result<()> {
    if let Err(error) = run_files::update_job_runs(unit, |runs| runs.begin(now())) {
        console.note(&format!("warning: cannot record this run: {}", causes(&error)));
    }
    run_files::update_status(unit, |status| status.last_exit = None)
}

/// A run that is on record stays there, so that the unit's `ExecStopPost=` stops the container if it has started.
fn report_failed_start(unit: &str) -> anyhow::Result<()> {
    run_files::update_status(unit, |status| {
        if status.run.is_none() {
            status.end_run(ExitCause::StartFailed, now());
        }
    })
}

impl<'a> Supervisor<'a> {
    fn new(unit: &'a str, console: &'a mut dyn Console) -> anyhow::Result<Self> {
        let (name, assignment) = (parse(unit)?, installed_assignment(unit)?);
        let text = &assignment.unit.text;
        let (description, version) = (Description::parse(text), version_of(text));
        anyhow::ensure!(
            description.schedule.is_none() || name.is_scheduled(),
            "an earlier release has started the scheduled job {unit} as a service; run `corediscover deploy` with this release"
        );
        let (origin, stored) = match run_files::read_container_record(unit)? {
            None => (Origin::Absent, None),
            Some(record) if record.version == version => (Origin::SameVersion, Some(record)),
            Some(_) => (Origin::OtherVersion, None),
        };
        let record = stored.unwrap_or(ContainerRecord {
            version,
            is_pinned: description.rules.pinned,
            finished_at_restarts: None,
        });
        let stores = GuardedStores::of(unit, text);
        Ok(Self {
            name,
            description,
            stores,
            record,
            origin,
            requested_restarts: assignment.restarts,
            has_served: Cell::new(false),
            console,
        })
    }

    /// Returns `None` if the unit is stopped before its container has started.
    async fn run_until(&mut self, stop: impl Future) -> anyhow::Result<Option<ExitCause>> {
        let (mut stop, unit, container) = (pin!(stop), self.name.unit(), self.name.container());
        let (docker, stores_logs) = tokio::select! {
            prepared = Box::pin(self.prepare()) => prepared?,
            _ = &mut stop => return run_files::update_status(&unit, |status| status.obstacle = None).map(|()| None),
        };
        let mut since = Timestamp::now();
        loop {
            let cause = Box::pin(self.run_once(docker.clone(), since, stores_logs, stop.as_mut())).await?;
            let may_stay_stopped = self.description.keeps_data() && !self.description.runs_to_completion();
            if cause != ExitCause::StoppedFromOutside || !may_stay_stopped {
                return Ok(Some(cause));
            }
            let started = tokio::select! {
                started = until_started(&docker, &unit, &container, since) => started,
                _ = &mut stop => return Ok(Some(ExitCause::Stopped)),
            };
            let Some(started) = started else { return Ok(Some(cause)) };
            // The next start of the unit kills a container that has been started on other data.
            if guard::check(&unit, &self.stores)?.is_some() {
                return Ok(Some(cause));
            }
            if stores_logs {
                catch_up(&docker, &container, started, Timestamp::now()).await;
            }
            since = started;
        }
    }

    /// Starts the container unless it runs, and follows it until it has exited. `since` precedes its start.
    async fn run_once(
        &mut self,
        docker: Docker,
        since: Timestamp,
        stores_logs: bool,
        stop: impl Future,
    ) -> anyhow::Result<ExitCause> {
        let (unit, container) = (self.name.unit(), self.name.container());
        let output = if stores_logs { Some(Attachment::open(&docker, &container).await?) } else { None };
        let process = self.start(&docker).await?;
        if let Err(error) = guard::record(&unit, &self.stores) {
            self.console.note(&format!("warning: cannot record the data yet: {}", causes(&error)));
        }

        let second_writers = SecondWriters {
            docker: docker.clone(),
            application: self.name.application,
            stores: &self.stores,
        };
        let is_stopping = Cell::new(false);
        let stopping = async {
            tokio::select! {
                _ = stop => {}
                never = second_writers.kill_on_start(|line| self.console.note(line)) => never,
                never = sent_files::report_changes(&self.name, &self.description) => never,
                never = notice_server(process.as_ref(), &self.description, &self.has_served) => never,
            }
            is_stopping.set(true);
            if let Some(process) = &process {
                drain(&unit, process, &self.description, self.console).await;
            }
            stop_container(&container, process.as_ref()).await?;
            // The watcher normally ends first, with the container's last output.
            sleep(DRAIN_TIME).await;
            anyhow::Ok(())
        };
        let stop_signal = process.as_ref().map_or(Signal::SIGTERM as i32, |process| process.stop_signal);
        let watcher = Watcher { unit: &unit, container: &container, stop_signal, stores_logs };
        let cause = tokio::select! {
            cause = watcher.until_exit(docker, since, output) => cause,
            stopped = stopping => stopped.map(|()| ExitCause::Stopped)?,
        };
        Ok(if is_stopping.get() { ExitCause::Stopped } else { cause })
    }

    /// Waits until the container can start, and creates it if necessary. Also returns whether its output is stored.
    async fn prepare(&mut self) -> anyhow::Result<(Docker, bool)> {
        let (name, mut file) = (self.name, read_file(&self.name)?);
        file.resolve(&name);
        file.expand_templates(&name, &host_name());
        let docker = until_connected(&name.unit()).await;
        self.wait_for_data(&docker).await?;
        let label = self.label(&docker, &file).await?;
        let existing = self.existing_container(&docker, &label).await?;
        if self.origin == Origin::OtherVersion
            && self.description.backup.as_ref().is_some_and(|policy| !policy.has_dump)
            && let Err(error) = capture_before_start(&name.unit()).await
        {
            self.console.note(&format!(
                "warning: the data from before this update is not backed up: {}",
                causes(&error)
            ));
        }
        if self.origin != Origin::SameVersion {
            sent_files::keep_changed(&docker, &name).await?;
            run_files::write_container_record(&name.unit(), &self.record)?;
        }
        if existing.is_none() {
            sources::choose_local_image(&self.description.image, &mut file).await?;
            sources::provide_image(&docker, &file).await?;
            // A pull can take hours.
            self.wait_for_data(&docker).await?;
        }
        sources::wait_for_networks(&docker, &file).await?;
        creation::choose_resolver(&mut file);
        sent_files::copy_to_disk(&docker, &name, &mut file).await?;
        sources::check_volume_settings(&docker, &file).await?;
        sources::provide_mounts(&docker, &name, &file).await?;
        SecondWriters { docker: docker.clone(), application: name.application, stores: &self.stores }
            .refuse()
            .await?;
        stop_other_writers(&docker, &name.unit(), &self.stores).await?;
        let stores_logs = file.stores_logs();
        // Docker creates the missing sources of mounts, so the container is created only after the guard's check.
        if let Some(container) = existing {
            creation::rejoin_networks(&docker, &name, &container, &file).await?;
        } else {
            sync::sync_all(&name, &file)?;
            file.set_label(LABEL, &label);
            if let Some(port) = self.description.served_port {
                file.check_port(&name, port);
            }
            creation::create(&docker, &name, file).await?;
        }
        Ok((docker, stores_logs))
    }

    /// Docker ties a container to the id of the one whose namespace it joins.
    async fn label(&self, docker: &Docker, file: &ContainerFile) -> anyhow::Result<String> {
        let Some(other) = file.namespace_owner() else { return Ok(self.record.version.clone()) };
        let found = docker.inspect_container(other, None).await;
        let id = found.with_context(|| format!("cannot join the namespace of {other}"))?.id;
        Ok(format!("{} {}", self.record.version, id.unwrap_or_default()))
    }

    /// Returns the stopped container of this version, and removes any other one with its name. Each run of a scheduled
    /// job gets a new container, so that the lock files of an interrupted run cannot stop the later ones.
    async fn existing_container(
        &self,
        docker: &Docker,
        label: &str,
    ) -> anyhow::Result<Option<ContainerInspectResponse>> {
        let name = self.name.container();
        let found = docker.inspect_container(&name, None).await;
        if has_status(&found, NOT_FOUND) {
            return Ok(None);
        }
        let container = found.with_context(|| format!("cannot inspect the container {name}"))?;
        let labels = container.config.as_ref().and_then(|config| config.labels.as_ref());
        let state = container.state.clone().unwrap_or_default();
        if labels.and_then(|labels| labels.get(LABEL)).is_none_or(|own| own != label)
            || state.dead == Some(true)
            || self.name.is_scheduled()
        {
            return remove_container(docker, &name).await.map(|()| None);
        }
        // Someone has started it by hand, without the guard.
        if state.running == Some(true) {
            docker
                .stop_container(&name, None)
                .await
                .with_context(|| format!("cannot stop the container {name}"))?;
        }
        Ok(Some(container))
    }

    /// Kills the container if it is started by hand meanwhile. It has the wrong data, so it must not serve for a grace period.
    async fn wait_for_data(&mut self, docker: &Docker) -> anyhow::Result<()> {
        let (container, mut logged) = (self.name.container(), None);
        while let Some(reason) = guard::check(&self.name.unit(), &self.stores)? {
            if logged.as_ref() != Some(&reason) {
                self.console.note(&format!("waiting for the data: {reason}"));
            }
            logged = Some(reason);
            kill_if_running(docker, &container).await;
            sleep(DATA_INTERVAL).await;
        }
        if logged.is_some() {
            kill_if_running(docker, &container).await;
        }
        Ok(())
    }

    /// Returns the container's first process, unless it has already exited.
    async fn start(&self, docker: &Docker) -> anyhow::Result<Option<MainProcess>> {
        let (unit, name) = (self.name.unit(), self.name.container());
        // The run is on record first, so that the container is stopped even if this process is killed now.
        let run = Run { started: now(), check: Check::Starting, process: None };
        run_files::update_status(&unit, |status| status.begin_run(run))?;
        let started = docker.start_container(&name, None).await;
        if matches!(started, Err(bollard::errors::Error::DockerResponseServerError { .. })) {
            run_files::update_status(&unit, RunStatus::cancel_run)?;
        }
        started.context("cannot start the container")?;
        let container = docker.inspect_container(&name, None).await.unwrap_or_default();
        let process = self.main_process(container);
        run_files::update_status(&unit, |status| {
            status.run.iter_mut().for_each(|run| run.process.clone_from(&process));
        })?;
        Ok(process)
    }

    fn main_process(&self, container: ContainerInspectResponse) -> Option<MainProcess> {
        let (id, config) = (i32::try_from(container.state?.pid?).ok()?, container.config?);
        let signal = config.stop_signal.unwrap_or_default().to_ascii_uppercase();
        let named = format!("SIG{}", signal.trim_start_matches("SIG")).parse().unwrap_or(Signal::SIGTERM);
        let seconds =
            config.stop_timeout.and_then(|seconds| u64::try_from(seconds).ok()).unwrap_or(STOP_SECONDS);
        Some(MainProcess {
            id,
            start_ticks: start_ticks(id)?,
            stop_signal: signal.parse().unwrap_or(named as i32),
            stop_seconds: if self.description.rules.exclusive {
                seconds.min(STOP_TIMEOUT.as_secs())
            } else {
                seconds
            },
        })
    }
}
