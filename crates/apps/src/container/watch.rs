//! Follows a running container through Docker's events, also across a restart of Docker.

use std::cell::Cell;
use std::collections::HashMap;
use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use bollard::Docker;
use bollard::models::{ContainerState, EventMessage, HealthStatusEnum};
use bollard::query_parameters::EventsOptions;
use corediscover_scheduler::model::run_status::{Check, ExitCause, Obstacle, RunStatus};
use corediscover_scheduler::run_files;
use futures_util::{Stream, StreamExt as _};
use jiff::Timestamp;
use nix::sys::signal::Signal;
use tokio::time::{sleep, timeout};

use super::output::{self, Attachment};
use super::{NOT_FOUND, connect, has_status, now};

/// How long the last output and the last events of a container may take to arrive.
pub(super) const DRAIN_TIME: Duration = Duration::from_secs(2);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// Docker drops the events of a subscriber that is slow, so the state is also read at this interval.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Operators send these signals to make a program reload its files, and not to stop it.
const RELOAD_SIGNALS: [Signal; 4] = [Signal::SIGHUP, Signal::SIGUSR1, Signal::SIGUSR2, Signal::SIGWINCH];

/// The status is only a report, so a failure to write it must not end a running container.
pub(super) fn report(unit: &str, change: impl FnOnce(&mut RunStatus)) {
    drop(run_files::update_status(unit, change));
}

/// Waits for Docker, and never starts it.
pub(super) async fn until_connected(unit: &str) -> Docker {
    loop {
        // While Docker starts, its socket accepts connections without a response.
        if let Ok(Ok(docker)) = timeout(DRAIN_TIME * 5, connect()).await {
            report(unit, |status| {
                drop(status.obstacle.take_if(|obstacle| *obstacle == Obstacle::DockerDown));
            });
            return docker;
        }
        report(unit, |status| status.obstacle = Some(Obstacle::DockerDown));
        sleep(RECONNECT_INTERVAL).await;
    }
}

/// The events of one container. They end with the connection.
fn events(
    docker: &Docker,
    container: &str,
    since: Timestamp,
    actions: [&str; 3],
) -> impl Stream<Item = EventMessage> {
    let filters = HashMap::from([
        ("container".to_owned(), vec![container.to_owned()]),
        ("event".to_owned(), actions.map(str::to_owned).into()),
    ]);
    let since = Some(format!("{}.{:09}", since.as_second(), since.subsec_nanosecond()));
    let all = docker.events(Some(EventsOptions { since, until: None, filters: Some(filters) }));
    // The filter also matches containers whose names only begin with this one's.
    let is_own = move |event: &EventMessage| {
        let attributes = event.actor.as_ref().and_then(|actor| actor.attributes.as_ref());
        ready(attributes.and_then(|all| all.get("name")).is_some_and(|name| name == container))
    };
    all.scan((), |(), event| ready(event.ok())).filter(is_own)
}

/// Waits while `docker stop` keeps a container down, as a backup tool does in order to copy its files. Returns the time of its
/// next start, or `None` if it was killed or removed instead, or if Docker itself stops. `since` precedes its last start.
pub(super) async fn until_started(
    docker: &Docker,
    unit: &str,
    container: &str,
    since: Timestamp,
) -> Option<Timestamp> {
    let all = events(docker, container, since, ["stop", "start", "destroy"]);
    let mut events = pin!(all.skip_while(|event| ready(event.action.as_deref() != Some("stop"))));
    timeout(DRAIN_TIME, events.next()).await.ok()??;
    report(unit, |status| {
        status.end_run(ExitCause::StoppedFromOutside, now());
        status.obstacle = Some(Obstacle::Stopped);
    });
    let next = pin!(events.filter(|event| ready(event.action.as_deref() != Some("stop")))).next().await;
    report(unit, |status| status.obstacle = None);
    let started = next.filter(|event| event.action.as_deref() == Some("start"))?;
    Timestamp::from_nanosecond(started.time_nano?.into()).ok()
}

pub(super) struct Watcher<'a> {
    pub(super) unit: &'a str,
    pub(super) container: &'a str,
    pub(super) stop_signal: i32,
    pub(super) stores_logs: bool,
}

/// The events of one run.
#[derive(Default)]
struct History {
    /// Whether Docker has sent a signal that is meant to stop the container.
    was_signalled: bool,
    /// Whether Docker has been down since the container was last seen running. Without `live-restore`, it has then stopped the
    /// container.
    was_disconnected: bool,
    exit_status: Option<i64>,
}

impl Watcher<'_> {
    /// `since` precedes the start of the container.
    pub(super) async fn until_exit(
        &self,
        mut docker: Docker,
        mut since: Timestamp,
        mut output: Option<Attachment>,
    ) -> ExitCause {
        let mut history = History::default();
        loop {
            let (attachment, copied_until) = (output.take(), Cell::new(None));
            let mut copying = pin!(async {
                if let Some(attachment) = attachment {
                    attachment.copy().await;
                    copied_until.set(Some(Timestamp::now()));
                }
            });
            let state = {
                let mut following = pin!(self.follow(&docker, since, &mut history));
                tokio::select! {
                    () = &mut copying => following.await,
                    state = &mut following => {
                        timeout(DRAIN_TIME, copying).await.unwrap_or_default();
                        state
                    }
                }
            };
            if let Some(state) = state {
                return exit_cause(&docker, &state, &history).await;
            }

            since = copied_until.get().unwrap_or_else(Timestamp::now);
            sleep(RECONNECT_INTERVAL).await;
            docker = until_connected(self.unit).await;
            history.was_disconnected = true;
            if self.stores_logs {
                output = Attachment::open(&docker, self.container).await.ok();
                output::catch_up(&docker, self.container, since, Timestamp::now()).await;
            }
        }
    }

    /// Returns the final state of the container, or `None` if the connection is lost before that.
    async fn follow(
        &self,
        docker: &Docker,
        since: Timestamp,
        history: &mut History,
    ) -> Option<ContainerState> {
        let mut events = pin!(events(docker, self.container, since, ["die", "kill", "health_status"]));
        loop {
            let state = match timeout(POLL_INTERVAL, docker.inspect_container(self.container, None)).await {
                Ok(Ok(container)) => container.state.unwrap_or_default(),
                Ok(found) if has_status(&found, NOT_FOUND) => ContainerState::default(),
                // Docker may have stopped the container because it is shutting down.
                _ => history.exit_status.map(|_| ContainerState::default())?,
            };
            let is_running = state.running == Some(true);
            if history.exit_status.is_some() {
                return Some(state);
            }
            if is_running {
                history.was_disconnected = false;
                self.report_health(&state);
            }
            match timeout(if is_running { POLL_INTERVAL } else { DRAIN_TIME }, events.next()).await {
                Ok(Some(event)) => self.record(event, history),
                Ok(None) => return None,
                Err(_) if is_running => {}
                Err(_) => return Some(state),
            }
        }
    }

    fn record(&self, event: EventMessage, history: &mut History) {
        let attributes = event.actor.and_then(|actor| actor.attributes).unwrap_or_default();
        let number = |key: &str| attributes.get(key).and_then(|value| value.parse::<i32>().ok());
        match event.action.as_deref() {
            Some("die") => history.exit_status = Some(number("exitCode").unwrap_or(1).into()),
            Some("kill") => {
                let signal = number("signal").unwrap_or(self.stop_signal);
                history.was_signalled |=
                    signal == self.stop_signal || RELOAD_SIGNALS.iter().all(|other| *other as i32 != signal);
            }
            _ => {}
        }
    }

    fn report_health(&self, state: &ContainerState) {
        report(self.unit, |status| match state.health.as_ref().and_then(|health| health.status) {
            Some(HealthStatusEnum::HEALTHY) => status.set_healthy(true, now()),
            Some(HealthStatusEnum::UNHEALTHY) => status.set_healthy(false, now()),
            Some(HealthStatusEnum::STARTING) => {}
            _ => status.run.iter_mut().for_each(|run| run.check = Check::Absent),
        });
    }
}

async fn exit_cause(docker: &Docker, state: &ContainerState, history: &History) -> ExitCause {
    let was_stopped_with_docker = history.was_disconnected
        && !docker.info().await.is_ok_and(|info| info.live_restore_enabled == Some(true));
    match history.exit_status.or(state.exit_code) {
        _ if history.was_signalled || was_stopped_with_docker => ExitCause::StoppedFromOutside,
        Some(1..) if state.oom_killed == Some(true) => ExitCause::OutOfMemory,
        Some(status) => ExitCause::Status(status.try_into().unwrap_or(u8::MAX)),
        // The container was removed.
        None => ExitCause::StoppedFromOutside,
    }
}
