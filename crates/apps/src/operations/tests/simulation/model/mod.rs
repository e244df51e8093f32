//! The model test, which applies random sequences of commands, interruptions and failures of machines.
//!
//! The oracle checks the data after every tick. This module checks the results of each step:
//!
//! - No command changes a version or a number of replicas that it was not asked to change.
//! - A failed update is undone, and a prune deletes no data that an application has.
//! - `app ps` and the alarms of `status`, `doctor` and the web interface agree with the containers.

mod faults;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use corediscover_catalog::state::Catalog;
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS};
use histories::explore::{Histories, explore};

use self::steps::{Action, DATABASES, File, Node, PATH, Step, VOLUME};
use super::container::State;
use super::world::NODES;
use super::{APPLICATION, Command, Fault, MoveKind, Run, Terminal, TestCluster};

/// Long enough for all units to start or stop.
const SETTLING_TIME: Duration = Duration::from_secs(20);

struct Model;

/// The image of each replica in the table, by service.
type Replicas = BTreeMap<String, Vec<String>>;

struct Operator {
    cluster: TestCluster,
    snapshot: Option<Catalog>,
    last_action: Option<Action>,
    /// Whether the volume may be unprotected, because the application was removed or has not started on it yet.
    may_lose_volume: bool,
    /// Whether the last deployment has succeeded, and no command has failed or removed the application since.
    is_settled: bool,
}

impl Operator {
    fn replicas(&self) -> Replicas {
        let snapshot = self.cluster.inspect(|remote| remote.snapshot(APPLICATION));
        let mut replicas = Replicas::new();
        for (name, description) in snapshot.replicas(APPLICATION) {
            replicas.entry(name.service.to_owned()).or_default().push(description.image.source.clone());
        }
        replicas
    }

    fn database(&self) -> &'static str {
        DATABASES.into_iter().find(|name| self.cluster.home(name).is_some()).unwrap_or(DATABASES[0])
    }

    fn node(&self, node: Node) -> &'static str {
        match node {
            Node::Home => self.cluster.home(self.database()).unwrap_or(NODES[0]),
            Node::Fixed(node) => node,
        }
    }

    fn command(&self, action: Action) -> Command {
        let service = self.database();
        match action {
            Action::Deploy(file) => {
                Command::DeployConfirmed { services: file.services(), without_data: None }
            }
            Action::DeployWithoutData(file) => {
                self.cluster.accept_loss(&[VOLUME, PATH], &NODES);
                Command::DeployConfirmed { services: file.services(), without_data: Some(file.database) }
            }
            Action::ScaleWeb(replicas) => Command::Scale { service: "web", replicas },
            Action::ScaleDatabase { name, replicas } => Command::Scale { service: name, replicas },
            Action::Rollback => Command::Rollback(None),
            Action::Stop => Command::Stop(&[]),
            Action::Start => Command::Start(&[]),
            Action::Move(node) => Command::Move { service, kind: MoveKind::WithData(self.node(node)) },
            Action::MoveWithoutData(node) => {
                self.cluster.accept_loss(&[VOLUME, PATH], &[self.node(node)]);
                Command::Move { service, kind: MoveKind::WithoutData(self.node(node)) }
            }
            Action::CancelMove => Command::Move { service, kind: MoveKind::Cancel },
            Action::Remove => Command::Remove,
            Action::RemoveWithVolumes => Command::RemoveWithVolumes,
        }
    }

    fn run(&mut self, action: Action, fault: Option<Fault>) -> String {
        let (before, command) = (self.replicas(), self.command(action));
        let terminal = Terminal::new(&self.cluster);
        let run = match fault {
            Some(fault) => terminal.with_fault(fault).run(&command),
            None => terminal.run(&command),
        };
        self.check_replicas(action, &run, fault.is_none(), &before);
        let has_succeeded = run.status == Some(EXIT_SUCCESS);
        self.is_settled = match action {
            Action::Deploy(_) => has_succeeded,
            Action::Remove | Action::RemoveWithVolumes => false,
            _ => has_succeeded && self.is_settled,
        };
        self.may_lose_volume = match action {
            Action::Deploy(_) if has_succeeded && run.output.contains("is healthy, at revision") => false,
            Action::Deploy(_)
            | Action::ScaleWeb(_)
            | Action::ScaleDatabase { .. }
            | Action::Rollback
            | Action::Stop
            | Action::Start => self.may_lose_volume,
            _ => true,
        };
        self.last_action = Some(action);
        run.output
    }

    fn check_replicas(&self, action: Action, run: &Run, is_uninterrupted: bool, before: &Replicas) {
        let after = self.replicas();
        let versions = |replicas: &Replicas, service: &str| -> BTreeSet<String> {
            replicas.get(service).into_iter().flatten().cloned().collect()
        };
        let scaled = match action {
            Action::ScaleWeb(_) => Some("web"),
            Action::ScaleDatabase { name, .. } => Some(name),
            Action::Move(_)
            | Action::MoveWithoutData(_)
            | Action::CancelMove
            | Action::Stop
            | Action::Start => None,
            Action::Deploy(file)
                if is_uninterrupted && self.is_settled && run.status == Some(EXIT_FAILED) =>
            {
                // Only a service with data keeps its new version, and a rollback needs its machines.
                let is_undone =
                    after.get("web") == before.get("web") || run.output.contains("rollback has failed");
                return assert!(
                    is_undone,
                    "the failed update to web:{} was not undone:\n{}",
                    file.web_tag, run.output
                );
            }
            _ => return,
        };
        for service in before.keys().chain(after.keys()) {
            let is_kept = if scaled == Some(service) {
                !before.contains_key(service)
                    || versions(&after, service).is_subset(&versions(before, service))
            } else {
                before.get(service) == after.get(service)
            };
            assert!(
                is_kept,
                "the command was not asked to change {service} from {before:?} to {after:?}:\n{}",
                run.output
            );
        }
    }

    /// Returns the output of a command.
    fn step(&mut self, step: Step) -> String {
        let cluster = &self.cluster;
        // No command can protect data that is lost before the cluster has seen it. `deploy` only warns about a dead machine.
        if let Step::PowerOff(node) | Step::LoseVolumes(node) | Step::Prune(node) = step {
            cluster.take_back_data(self.node(node), VOLUME);
        }
        match step {
            Step::Run(action) => return self.run(action, None),
            Step::Interrupt(action, fault) => return self.run(action, Some(fault)),
            Step::Repeat => return self.last_action.map_or_default(|action| self.run(action, None)),
            Step::DeployStaging => {
                return Terminal::new(cluster)
                    .for_application("staging")
                    .run(&Command::Deploy(File::staging()))
                    .output;
            }
            Step::RemoveStaging => {
                return Terminal::new(cluster).for_application("staging").run(&Command::Remove).output;
            }
            Step::Wait { seconds } => cluster.wait(Duration::from_secs(seconds)),
            Step::SaveSnapshot => self.snapshot = Some(cluster.snapshot()),
            Step::RestoreSnapshot => self.snapshot.iter().for_each(|saved| cluster.restore(saved)),
            Step::RestoreUnits => {
                self.is_settled = false;
                return self
                    .snapshot
                    .iter()
                    .flat_map(|saved| cluster.restore_units(saved))
                    .collect::<Vec<_>>()
                    .join("\n");
            }
            Step::DeleteRecord => cluster.delete_record(),
            Step::PowerOff(node) => cluster.power_off(self.node(node)),
            Step::BlockSsh(node) => cluster.set_ssh(self.node(node), false),
            Step::Repair => self.repair(),
            Step::RebootWithoutDisk(node) => cluster.reboot(self.node(node), false),
            Step::LoseVolumes(node) => cluster.lose_volumes(self.node(node)),
            Step::Prune(node) => {
                assert!(
                    !cluster.prune(self.node(node)) || self.may_lose_volume,
                    "the prune has deleted the application's data"
                );
            }
        }
        String::new()
    }

    fn repair(&self) {
        for node in NODES {
            self.cluster.set_ssh(node, true);
            if self.cluster.world().machines[node].disk.is_mounted() {
                self.cluster.power_on(node);
            } else {
                self.cluster.reboot(node, true);
            }
        }
    }

    /// Nothing is green while a container crashes or waits, and nothing is red while all of them work.
    fn check_reports(&self) {
        self.cluster.wait(SETTLING_TIME);
        let troubled = {
            let world = self.cluster.world();
            let own = world.containers().filter(|container| container.application == APPLICATION);
            own.filter(|container| container.state != State::Healthy).count()
        };
        let rows = self.cluster.ps();
        let unwell = rows.iter().filter(|row| !row.ends_with("healthy") && !row.ends_with("stopped")).count();
        let mut alarms = self.cluster.overview().alarms;
        alarms.retain(|alarm| {
            !alarm.may_be_intended() && alarm.message.contains(&format!("app.{APPLICATION}."))
        });
        assert!(troubled <= unwell, "`app ps` hides a problem: {rows:?}");
        assert_eq!(alarms.is_empty(), unwell == 0, "`app ps` and the alarms disagree: {rows:?} {alarms:?}");
    }
}

impl Histories for Model {
    type Step = Step;

    fn name(&self) -> &'static str {
        "no_sequence_of_commands_and_failures_endangers_data"
    }

    fn plan(&self, seed: u64) -> Vec<Step> {
        steps::plan(seed)
    }

    fn play(&self, _: u64, steps: &[Step], mut story: Option<&mut Vec<String>>) -> u64 {
        let cluster = TestCluster::new();
        // A deployment can find this data only if it searches the machine.
        if let Some(Step::BlockSsh(Node::Fixed(node))) = steps.first() {
            cluster.put_data(node, VOLUME);
        }
        let mut operator =
            Operator { cluster, snapshot: None, last_action: None, may_lose_volume: true, is_settled: false };
        let mut hasher = DefaultHasher::new();
        for step in steps {
            if let Some(story) = &mut story {
                story.push(format!("{step:?}"));
            }
            let output = operator.step(*step);
            output.hash(&mut hasher);
            if let Some(story) = &mut story {
                story.extend(output.lines().map(|line| format!("    {line}")));
            }
        }
        operator.check_reports();
        operator.repair();
        operator.check_reports();
        hasher.finish()
    }
}

#[test]
fn no_sequence_of_commands_and_failures_endangers_data() {
    explore(&Model, 8_000);
}
