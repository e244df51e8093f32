//! Runs the scenarios on a platform, and records their observations.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use super::platform::{Container, Operation, Platform, result_of};
use crate::host::Host as _;
use crate::machines::TIMEOUT;
use crate::wait::eventually;

/// The limit for one attempt of a probe, in seconds. A connection can hang if it was opened before its route existed.
const ATTEMPT_SECONDS: &str = "30";
/// Replaces [`TIMEOUT`] once the test is certain to fail, so that it reports the other differences soon.
const TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// The value of each behaviour, or the reason why it could not be observed. No value is empty.
pub(super) type Observations = BTreeMap<String, Result<String, String>>;
/// An error ends the scenario, because its later steps would be meaningless.
pub(super) type Outcome = Result<(), String>;

pub(super) struct Scenario {
    /// The name of a directory in `projects/`.
    pub(super) project: &'static str,
    pub(super) steps: fn(&mut Session) -> Outcome,
}

/// The place where a script runs. Each variant names a service, and refers to one of its containers.
#[derive(Clone, Copy)]
pub(super) enum Place {
    Inside(&'static str),
    /// The container's machine. `$CONTAINER` is the container's name.
    MachineOf(&'static str),
    /// A host outside the machines. `$MACHINE` is the address of the container's machine.
    ClientOf(&'static str),
}

/// One scenario on one platform.
pub(super) struct Session<'a> {
    /// A TCP server that is on none of the machines. Clients have the same IP address.
    pub(super) outside: SocketAddr,
    platform: &'a dyn Platform,
    project: &'static str,
    containers: Vec<Container<'a>>,
    observations: Observations,
}

/// Runs the scenarios concurrently, because they spend most of their time waiting.
pub(super) fn run(scenarios: &[Scenario], platform: &dyn Platform, outside: SocketAddr) -> Observations {
    let run_one = |&Scenario { project, steps }: &Scenario| {
        let mut session =
            Session { outside, platform, project, containers: Vec::new(), observations: Observations::new() };
        let outcome = session.apply(Operation::Up).and_then(|()| steps(&mut session));
        session.record("all steps", outcome.map(|()| "succeed".to_owned()));
        session.observations
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = scenarios.iter().map(|scenario| scope.spawn(|| run_one(scenario))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

impl Session<'_> {
    pub(super) fn apply(&mut self, operation: Operation) -> Outcome {
        let command = self.platform.command(operation);
        self.platform.shell(self.project, &command).map_err(|error| format!("{operation:?}: {error}"))?;
        // After a removal, a scenario can still inspect the machines on which the containers ran.
        if !matches!(operation, Operation::Down | Operation::DownWithVolumes) {
            self.containers = self.platform.containers(self.project)?;
        }
        Ok(())
    }

    /// Changes the project's files with a script.
    pub(super) fn edit(&self, script: &str) -> Outcome {
        self.platform.shell(self.project, script).map(drop)
    }

    /// Records the output of a script. The script must fail for as long as it is too early for the observation.
    pub(super) fn observe(&mut self, behaviour: &str, place: Place, script: &str) {
        self.record(behaviour, self.run(place, script));
    }

    /// Repeats a script until it succeeds, and returns its stdout.
    pub(super) fn run(&self, place: Place, script: &str) -> Result<String, String> {
        self.retry(|| self.attempt(place, script)).map_err(|error| format!("`{script}`: {error}"))
    }

    /// Makes the service's program exit with a status, and records whether its container starts again.
    pub(super) fn observe_exit(&mut self, behaviour: &str, service: &'static str, status: u8) -> Outcome {
        let inside = Place::Inside(service);
        let starts = self.run(inside, &format!("echo {status} >/tmp/status; grep -c start /tmp/events"))?;
        // The container may end before `docker exec` has returned.
        drop(self.attempt(inside, "kill -USR2 1"));
        let container = self.container(service)?;
        let has_restarted = format!("[ $(grep -c start /tmp/events) -gt {starts} ]");
        let result = self.retry(|| {
            if container.machine.try_shell(&container.has_ended).status.success() {
                return Ok("stays stopped".to_owned());
            }
            self.attempt(inside, &has_restarted).map(|_| "starts again".to_owned())
        });
        self.record(behaviour, result);
        Ok(())
    }

    pub(super) fn record(&mut self, behaviour: &str, result: Result<String, String>) {
        let result = match result {
            Ok(value) if value.trim().is_empty() => Err("the output is empty".to_owned()),
            other => other,
        };
        let earlier = self.observations.insert(format!("{}: {behaviour}", self.project), result);
        assert!(earlier.is_none(), "{} has two behaviours named `{behaviour}`", self.project);
    }

    fn container(&self, service: &str) -> Result<&Container<'_>, String> {
        let found = self.containers.iter().find(|container| container.service == service);
        found.ok_or_else(|| format!("{service} has no container"))
    }

    fn attempt(&self, place: Place, script: &str) -> Result<String, String> {
        let (Place::Inside(service) | Place::MachineOf(service) | Place::ClientOf(service)) = place;
        let Container { machine, name, .. } = self.container(service)?;
        let shell = |program| [program, "-euo", "pipefail", "-c", script];
        let run_on_machine = |prefix: &[&str], program| {
            machine.try_run(&[&["timeout", ATTEMPT_SECONDS], prefix, &shell(program)].concat())
        };
        let output = match place {
            Place::Inside(_) => run_on_machine(&["docker", "exec", name], "sh"),
            Place::MachineOf(_) => run_on_machine(&["env", &format!("CONTAINER={name}")], "bash"),
            Place::ClientOf(_) => {
                let mut command = Command::new("timeout");
                command.env_clear().env("PATH", "/usr/bin:/bin").env("MACHINE", &machine.address);
                command.arg(ATTEMPT_SECONDS).args(shell("bash")).output().unwrap()
            }
        };
        // The shell ignores the status of a command substitution in an argument, so any message counts as a failure.
        if output.stderr.is_empty() {
            result_of(output)
        } else {
            Err(String::from_utf8_lossy(&output.stderr).trim_end().to_owned())
        }
    }

    /// Returns the first success, or the last error after the timeout.
    fn retry(&self, probe: impl Fn() -> Result<String, String>) -> Result<String, String> {
        let has_failed = self.observations.values().any(Result::is_err);
        let deadline = Instant::now() + if has_failed { TIMEOUT_AFTER_FAILURE } else { TIMEOUT };
        eventually(Duration::MAX, "the probe succeeds", || {
            Some(probe()).filter(|result| result.is_ok() || Instant::now() >= deadline)
        })
    }
}
