//! The model test of backups, restores and `fleet replace`, with interruptions, rival commands, partitions and returning machines.
//!
//! The oracle checks that a write is lost only if it is newer than the backup that the operator has accepted. This module checks:
//!
//! - No command reports a success that is not true, and a failed update leaves the old version running.
//! - A service that is down has an alarm.
//! - The commands that the alarms name bring all services back.

mod steps;

use std::cell::{Cell, RefCell};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use corediscover_catalog::schedule::GRACE;
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS};
use histories::explore::{Histories, explore, finds};
use histories::mutants::Mutant;

use self::steps::{Action, Failure, Interference, Service, Step, services};
use super::world::NODES;
use super::{APPLICATION, Command, MoveKind, Run, Terminal, TestCluster};
use crate::model::backups::Moment;

/// Long enough for all units to start or stop.
const SETTLING_TIME: Duration = Duration::from_secs(20);

struct Model;

struct Operator {
    cluster: TestCluster,
    last_action: Cell<Option<Action>>,
    last_failed: Cell<&'static str>,
    output: RefCell<Vec<String>>,
}

impl Operator {
    fn command(&self, action: Action) -> Command {
        match action {
            Action::Deploy { web_tag } => Command::Deploy(services(web_tag)),
            Action::Restore { service, age } => {
                let backup =
                    age.and_then(|age| self.cluster.backups(service.name()).into_iter().nth_back(age));
                Command::Restore {
                    service: service.name(),
                    moment: backup.map_or_default(|one| Moment::Id(one.id)),
                }
            }
            Action::CancelRestore(service) => Command::CancelRestore { service: service.name() },
            Action::Replace => Command::Replace { node: self.last_failed.get() },
            Action::Move { service, to } => {
                Command::Move { service: service.name(), kind: MoveKind::WithData(to) }
            }
            Action::Rollback => Command::Rollback(None),
            Action::Start => Command::Start(&[]),
        }
    }

    /// The image with which a service serves on the machine of its pin.
    fn serving(&self, service: Service) -> Option<String> {
        let (node, world) = (self.cluster.home(service.name())?, self.cluster.world());
        let mut containers =
            world.machines[node].containers.values().filter(|_| world.machines[node].is_heard());
        containers.find(|one| one.service == service.name() && one.is_serving()).map(|one| one.image.clone())
    }

    fn run(&self, action: Action, terminal: Terminal<'_>) -> Run {
        let run = terminal.answering(true).run(&self.command(action));
        self.output.borrow_mut().push(format!("{action:?}\n{}", run.output));
        self.last_action.set(Some(action));
        run
    }

    /// Runs a command with which nothing else interferes.
    fn run_alone(&self, action: Action, terminal: Terminal<'_>) -> Run {
        let run = self.run(action, terminal);
        if run.status == Some(EXIT_SUCCESS) {
            self.check_success(action, &run);
        }
        run
    }

    fn check_success(&self, action: Action, run: &Run) {
        let is_restored = |service: Service| {
            let origin = self.cluster.origin_of(service.volume(), self.cluster.home(service.name()).unwrap());
            origin.is_some_and(|id| run.accepted_backups.contains(&id))
        };
        let is_true = match action {
            Action::Restore { service, .. } => is_restored(service),
            Action::Replace => {
                let is_shown =
                    |service: &Service| run.output.contains(&format!("restoring shop/{}:", service.name()));
                Service::ALL
                    .iter()
                    .all(|service| self.cluster.home(service.name()) != Some(self.last_failed.get()))
                    && Service::ALL.into_iter().filter(is_shown).all(is_restored)
            }
            Action::Move { service, to } => self.cluster.home(service.name()) == Some(to),
            _ => true,
        };
        assert!(is_true, "the command has reported a false success:\n{}", run.output);
    }

    fn step(&self, step: Step) {
        let terminal = Terminal::new(&self.cluster);
        match step {
            Step::Run(action @ Action::Deploy { web_tag: "crashes" }) => {
                let is_settled = self.cluster.history().last().is_some_and(|row| row.ends_with("succeeded"));
                let (before, run) = (Service::ALL.map(|one| self.serving(one)), self.run(action, terminal));
                if is_settled && before.iter().all(Option::is_some) {
                    assert_eq!(run.status, Some(EXIT_FAILED), "{}", run.output);
                    assert_eq!(
                        self.serving(Service::Uploads),
                        before[1],
                        "the site stays down:\n{}",
                        run.output
                    );
                }
            }
            Step::Run(action) => drop(self.run_alone(action, terminal)),
            Step::Interrupt(action, fault) => drop(self.run_alone(action, terminal.with_fault(fault))),
            Step::Suspend { action, at, meanwhile } => {
                let interfere = move |position: usize| match meanwhile {
                    _ if position != at => {}
                    Interference::Command(rival) => drop(self.run_alone(rival, Terminal::new(&self.cluster))),
                    Interference::Repair => self.repair(),
                };
                self.run(action, terminal.before_step(interfere));
            }
            Step::Repeat => {
                self.last_action.get().into_iter().for_each(|action| self.step(Step::Run(action)));
            }
            Step::BackUp => self.cluster.back_up(),
            Step::Wait { seconds } => self.cluster.wait(Duration::from_secs(seconds)),
            Step::Fail(service, failure) => self.fail(service, failure),
            Step::Repair => self.repair(),
        }
    }

    fn fail(&self, service: Service, failure: Failure) {
        self.repair();
        let Some(node) = self.cluster.home(service.name()) else { return };
        self.last_failed.set(node);
        match failure {
            Failure::PowerOff => self.cluster.power_off(node),
            Failure::Partition | Failure::PartitionWithoutSsh => self.cluster.cut_off(node),
        }
        self.cluster.set_ssh(node, !matches!(failure, Failure::PartitionWithoutSsh));
        self.cluster.wait(GRACE + Duration::from_secs(1));
    }

    fn repair(&self) {
        let node = self.last_failed.get();
        if !self.cluster.world().machines[node].is_heard() {
            self.cluster.world().machine(node).accepts_ssh = true;
            self.cluster.world().machine(node).off_since = None;
            self.cluster.reconnect(node);
        }
    }

    fn check_alarms(&self) {
        self.cluster.wait(SETTLING_TIME);
        let alarms = self.cluster.overview().alarms;
        for service in Service::ALL.into_iter().filter(|one| self.cluster.home(one.name()).is_some()) {
            let has_alarm =
                alarms.iter().any(|alarm| alarm.message.contains(APPLICATION) && !alarm.may_be_intended());
            assert!(
                self.serving(service).is_some() || has_alarm,
                "{} is down without an alarm",
                service.name()
            );
        }
    }

    /// Completes whatever was interrupted.
    fn finish(&self) {
        let overview = self.cluster.overview();
        let restored = overview.cutovers.get(APPLICATION).and_then(|row| row.restore());
        for service in Service::ALL {
            if overview.transfer_of(&format!("app.{APPLICATION}.{}@1.service", service.name())).is_some() {
                self.cluster.run(&Command::Move { service: service.name(), kind: MoveKind::Cancel });
            }
            if restored.is_some_and(|row| row.service == service.name()) {
                self.run_alone(Action::Restore { service, age: None }, Terminal::new(&self.cluster))
                    .assert_success();
            }
        }
        self.run(Action::Deploy { web_tag: "1" }, Terminal::new(&self.cluster)).assert_success();
        self.cluster.wait(SETTLING_TIME);
        assert_eq!(self.cluster.containers(), ["db:1", "web:1"]);
    }
}

impl Histories for Model {
    type Step = Step;

    fn name(&self) -> &'static str {
        "writes_are_lost_only_after_the_backup_that_the_operator_has_accepted"
    }

    fn plan(&self, seed: u64) -> Vec<Step> {
        steps::plan(seed)
    }

    fn play(&self, _: u64, steps: &[Step], mut story: Option<&mut Vec<String>>) -> u64 {
        let operator = Operator {
            cluster: TestCluster::new(),
            last_action: Cell::new(None),
            last_failed: Cell::new(NODES[0]),
            output: RefCell::default(),
        };
        let mut hasher = DefaultHasher::new();
        for step in steps {
            story.as_mut().into_iter().for_each(|story| story.push(format!("{step:?}")));
            operator.step(*step);
            let output = operator.output.take();
            output.hash(&mut hasher);
            if let Some(story) = &mut story {
                story.extend(output.iter().flat_map(|text| text.lines()).map(|line| format!("    {line}")));
            }
        }
        operator.repair();
        operator.check_alarms();
        operator.finish();
        hasher.finish()
    }
}

#[test]
fn writes_are_lost_only_after_the_backup_that_the_operator_has_accepted() {
    explore(&Model, 8_000);
}

#[track_caller]
fn assert_finds(fault: Mutant, seed: u64, messages: &[&str]) {
    assert!(finds(&Model, fault, seed, messages, 300), "no run finds {fault:?}");
}

#[test]
fn finds_a_broken_release_that_stays() {
    assert_finds(Mutant::DataUpdateKept, 0, &["the site stays down"]);
}

#[test]
fn finds_an_interrupted_restore_without_an_alarm() {
    assert_finds(Mutant::RestoreNotRecorded, 12, &["is down without an alarm"]);
}

#[test]
fn finds_an_old_copy_that_serves_its_own_clients() {
    assert_finds(Mutant::OldCopyNotStopped, 0, &["is a second writer", "runs on stale data"]);
}

#[test]
fn finds_traffic_to_an_old_copy_that_returns() {
    assert_finds(Mutant::StrayAdmitted, 6, &["is a second writer", "runs on stale data"]);
}
