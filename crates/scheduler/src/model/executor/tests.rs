//! Units wait for their attachments and images.

use std::sync::Arc;

use corediscover_catalog::schedule::application::SECTION;
use corediscover_catalog::schedule::detail::{NO_IMAGE, NOT_REGISTERED, PULLING, STARTING, cause};
use corediscover_catalog::schedule::messages::{Health, UnitState};
use corediscover_catalog::schedule::rows::SignedUnit;

use super::*;
use crate::model::run_status::{Check, Run, RunStatus};

const WEB: &str = "web.service";

/// A machine whose units start and stop at once.
#[derive(Default)]
struct Host {
    executor: Executor,
    now: Duration,
    assignments: BTreeMap<String, Assignment>,
    shortage: Option<Shortage>,
    running: BTreeSet<String>,
    /// The unit whose state [`Host::run`] returns instead of [`WEB`].
    watched: Option<&'static str>,
}

impl Host {
    fn with(command: &str) -> Self {
        let mut host = Self { executor: Executor::default().with_preparation(), ..Self::default() };
        host.assign(WEB, command);
        host
    }

    fn assign(&mut self, name: &str, command: &str) -> &mut Assignment {
        let (text, version) = (format!("[Service]\nExecStart={command}"), self.now.as_secs());
        let assignment = self.assignments.entry(name.into()).or_default();
        assignment.unit = Arc::new(SignedUnit { name: name.into(), text, version, ..SignedUnit::default() });
        assignment.desired = Phase::Launched;
        assignment
    }

    fn run(&mut self, seconds: u32) -> UnitState {
        let mut state = None;
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            let observe = |name: String| {
                let active = if self.running.contains(&name) { "active" } else { "inactive" };
                let sub = if active == "active" { "running" } else { "dead" }.into();
                (name, Observed { load: "loaded".into(), active: active.into(), sub, ..Observed::default() })
            };
            let inputs = Inputs {
                now: self.now,
                assignments: Some(&self.assignments),
                refusals: &BTreeMap::new(),
                has_lease: true,
                systemd: &self.executor.units_to_observe().into_iter().map(observe).collect(),
                services: Some(&[]),
            };
            self.executor.set_shortages(self.shortage.iter().map(|one| (WEB.into(), one.clone())).collect());
            let actions = self.executor.step(&inputs);
            self.running = &(&self.running - &actions.stop) | &actions.start;
            state = self.executor.states(&inputs).remove(self.watched.unwrap_or(WEB));
        }
        state.unwrap_or_default()
    }

    fn finish(&mut self, result: Availability) -> UnitState {
        self.run(10);
        let request = self.executor.preparations(self.now).remove(0);
        self.executor.finish_preparation(&request, result, self.now);
        self.run(2)
    }
}

fn denied() -> Availability {
    Availability::Failed { image: "web".into(), error: "denied".into() }
}

#[test]
fn new_unit_and_its_dependents_wait_for_its_files() {
    let mut host = Host::with("/bin/web\n[X-Fleet]\nAttachmentDigest=0a");
    host.assign("web.timer", "");
    host.assign("side.service", "/bin/side\n[Unit]\nBindsTo=web.service");
    host.assign("later.service", "/bin/later\n[Unit]\nAfter=side.service");
    host.shortage = Some(Shortage::Fetching(String::new()));
    assert_eq!(
        (host.run(9).health, host.running.len(), host.executor.installed().count()),
        (Health::Pending, 0, 3)
    );
    host.shortage = Some(Shortage::Failed("full".into()));
    assert_eq!((host.run(9).health, host.running.len()), (Health::Failed, 1));
    host.shortage = None;
    assert_eq!((host.run(1).health, host.running.len()), (Health::Pending, 1));
    assert_eq!((host.run(9).health, host.running.len()), (Health::Ready, 4));
}

#[test]
fn old_version_keeps_running_with_its_files_but_can_be_stopped() {
    let mut host = Host::with("/bin/web\n[X-Fleet]\nAttachmentDigest=0a");
    host.run(9);
    host.shortage = Some(Shortage::Fetching(String::new()));
    for held in [true, false] {
        host.assign(WEB, "/bin/web\n[X-Fleet]\nAttachmentDigest=0b").held = held;
        assert_eq!((host.run(9).version, host.running.len()), (0, 1));
        assert_eq!((&*host.executor.attachments()[WEB], host.executor.needs_attachments(WEB)), ("0a", !held));
    }
    host.assignments.get_mut(WEB).unwrap().desired = Phase::Loaded;
    assert_eq!((host.run(9).health, host.running.len()), (Health::Pending, 0));
    host.shortage = None;
    assert_eq!((host.run(9).health, &*host.executor.attachments()[WEB]), (Health::Ready, "0b"));
}

#[test]
fn new_copy_starts_only_after_a_successful_pull() {
    let mut host = Host::with("docker run web");
    assert_ne!(host.run(5).detail, PULLING);
    assert_eq!(host.finish(Availability::Missing).detail, PULLING);
    assert_eq!(cause(&host.finish(denied()).detail), NO_IMAGE);
    assert!(host.running.is_empty() && host.executor.preparations(host.now).is_empty());
    assert_eq!(host.executor.failed_pulls()[WEB].error, "denied");
    assert_ne!(host.finish(Availability::Present).detail, PULLING);
    assert_eq!((host.run(5).health, host.executor.failed_pulls().len()), (Health::Ready, 0));
}

#[test]
fn failed_pull_outlasts_its_unit_until_it_expires_or_the_image_appears() {
    let mut host = Host::with("docker run web");
    host.finish(denied());
    host.run(900);
    host.assignments.clear();
    host.run(590);
    let mut other = host.executor.clone();
    assert_eq!(other.failed_pulls().len(), 1);
    other.images_appeared(&["web:latest".into()].into());
    host.run(20);
    assert!(other.failed_pulls().is_empty() && host.executor.failed_pulls().is_empty());
}

#[test]
fn copy_that_has_run_is_never_listed_as_a_failed_pull() {
    let mut host = Host::with("docker run web");
    host.finish(Availability::Unknown);
    assert!(host.running.remove(WEB));
    host.assign(WEB, "docker run web:2");
    assert_eq!((host.finish(denied()).health, host.executor.failed_pulls().len()), (Health::Failed, 0));
    host.finish(Availability::Missing);
    assert!(host.running.contains(WEB));
}

#[test]
fn three_seconds_of_probation_count_from_the_start_of_the_container() {
    const REPLICA: &str = "app.shop.web@1.service";
    let mut host = Host { watched: Some(REPLICA), ..Host::default() };
    host.assign(REPLICA, &format!("/bin/true\n[{SECTION}]\nLasting=true"));
    host.run(1);
    assert_eq!(host.executor.time_to_progress(host.now), Some(Duration::ZERO));
    let report = |host: &mut Host, check| {
        let status =
            RunStatus { run: Some(Run { started: 0, check, process: None }), ..RunStatus::default() };
        host.executor.set_run_statuses(&[(REPLICA.to_owned(), status)].into(), 0);
    };
    // Docker is slow to start the container.
    report(&mut host, Check::Starting);
    assert_eq!(host.run(10).detail, STARTING);
    report(&mut host, Check::Absent);
    assert_eq!(host.run(3).detail, STARTING);
    assert_eq!(host.executor.time_to_progress(host.now), Some(Duration::from_secs(1)));
    assert_eq!(host.run(1).detail, NOT_REGISTERED);
    assert_eq!(host.executor.time_to_progress(host.now), None);
}
