//! The steps of the model test, and their random choice.

use histories::chance::Chance;
use serde_json::{Value, json};

use super::super::oracle::CO_WRITER;
use super::super::world::NODES;
use super::super::{Fault, FaultKind};

pub(super) const VOLUME: &str = "shop_data";
pub(super) const PATH: &str = "/mnt/disk/pg";
/// The two names that the database can have.
pub(super) const DATABASES: [&str; 2] = ["db", "pg"];
/// Most commands make fewer requests than this.
const REQUESTS_MAX: usize = 70;

/// The parts of a Compose file that change. The database always has the volume.
#[derive(Debug, Clone, Copy)]
pub(super) struct File {
    pub database: &'static str,
    pub database_tag: &'static str,
    pub web_tag: &'static str,
    /// Whether a second service writes to the volume.
    pub has_worker: bool,
    /// Whether the database also writes to [`PATH`].
    pub has_path: bool,
}

fn bind_mount() -> Value {
    json!({"type": "bind", "source": PATH, "target": "/pg"})
}

impl File {
    pub(super) fn services(self) -> Value {
        let volume = json!({"type": "volume", "source": "data", "target": "/data"});
        let mounts: Vec<Value> =
            std::iter::once(volume.clone()).chain(self.has_path.then(bind_mount)).collect();
        let mut services = json!({
            self.database: {"image": format!("db:{}", self.database_tag), "volumes": mounts},
            "web": {"image": format!("web:{}", self.web_tag), "deploy": {"replicas": 2}},
        });
        if self.has_worker {
            services[CO_WRITER] = json!({"image": "worker:1", "volumes": [volume]});
        }
        services
    }

    /// Another application, whose database has the same path.
    pub(super) fn staging() -> Value {
        json!({"db": {"image": "db:staging", "volumes": [bind_mount()]}})
    }
}

/// A machine, which is chosen when the step runs.
#[derive(Debug, Clone, Copy)]
pub(super) enum Node {
    /// The machine of the database, or the first one.
    Home,
    Fixed(&'static str),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Deploy(File),
    DeployWithoutData(File),
    ScaleWeb(u32),
    ScaleDatabase { name: &'static str, replicas: u32 },
    Rollback,
    Stop,
    Start,
    Move(Node),
    MoveWithoutData(Node),
    CancelMove,
    Remove,
    RemoveWithVolumes,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Run(Action),
    Interrupt(Action, Fault),
    /// Runs the last command again.
    Repeat,
    DeployStaging,
    RemoveStaging,
    Wait {
        seconds: u64,
    },
    SaveSnapshot,
    RestoreSnapshot,
    RestoreUnits,
    DeleteRecord,
    PowerOff(Node),
    BlockSsh(Node),
    /// Brings back all machines, with their disks and SSH.
    Repair,
    RebootWithoutDisk(Node),
    LoseVolumes(Node),
    Prune(Node),
}

/// Each run has a few kinds of steps, which finds more faults than an even mix of all of them.
pub(super) fn plan(seed: u64) -> Vec<Step> {
    let rng = &mut Chance::new(seed);
    let mut file = File {
        database: "db",
        database_tag: "1",
        web_tag: "1",
        has_worker: rng.one_in(2),
        has_path: rng.one_in(2),
    };
    let mut steps = vec![Step::Run(Action::Deploy(file)), Step::SaveSnapshot];
    if rng.one_in(6) {
        steps.splice(..0, [Step::BlockSsh(node(rng))]);
    }
    let kinds: Vec<usize> = (0..rng.pick(&[5, 8, 12])).map(|_| rng.below(KINDS)).chain([0]).collect();
    for _ in 0..rng.pick(&[8, 12, 20]) {
        match step_of_kind(rng.pick(&kinds), &mut file, rng) {
            Step::Run(action) if rng.one_in(3) => {
                let kind = rng.pick(&[
                    FaultKind::Kill,
                    FaultKind::CtrlC,
                    FaultKind::DisconnectAfter,
                    FaultKind::LoseResponse,
                ]);
                steps.push(Step::Interrupt(action, Fault { step: rng.below(REQUESTS_MAX), kind }));
                steps.extend(rng.one_in(2).then_some(Step::Repeat));
            }
            step @ (Step::PowerOff(_) | Step::BlockSsh(_) | Step::RebootWithoutDisk(_)) => {
                steps.extend([step, Step::Wait { seconds: rng.pick(&[1, 20]) }]);
                for _ in 0..rng.below(3) {
                    steps.push(step_of_kind(rng.pick(&kinds), &mut file, rng));
                }
                steps.push(Step::Repair);
            }
            // Docker itself protects the volume of a running container.
            Step::Prune(_) if steps.len() % 2 == 0 => {
                steps.extend([
                    Step::Run(Action::ScaleDatabase { name: file.database, replicas: 0 }),
                    Step::Prune(Node::Home),
                ]);
            }
            step => steps.push(step),
        }
    }
    if rng.one_in(3) {
        for action in [Action::Stop, Action::Start] {
            steps.insert(1 + rng.below(steps.len()), Step::Run(action));
        }
    }
    steps
}

fn node(rng: &mut Chance) -> Node {
    if rng.one_in(2) { Node::Home } else { Node::Fixed(rng.pick(&NODES)) }
}

const KINDS: usize = 25;

fn step_of_kind(kind: usize, file: &mut File, rng: &mut Chance) -> Step {
    let any = Node::Fixed(rng.pick(&NODES));
    Step::Run(match kind {
        0 => {
            file.web_tag = rng.pick(&["1", "2", "3", "crashes"]);
            Action::Deploy(*file)
        }
        1 => {
            file.database_tag = rng.pick(&["1", "2", "crashes"]);
            Action::Deploy(*file)
        }
        2 | 3 => {
            file.database = if file.database == DATABASES[0] { DATABASES[1] } else { DATABASES[0] };
            Action::Deploy(*file)
        }
        4 => {
            (file.has_worker, file.has_path) = (rng.one_in(2), rng.one_in(2));
            Action::Deploy(*file)
        }
        5 => Action::DeployWithoutData(*file),
        6 => Action::ScaleWeb(rng.pick(&[0, 1, 3])),
        7 => Action::ScaleDatabase {
            name: rng.pick(&[file.database, file.database, DATABASES[0]]),
            replicas: rng.pick(&[0, 1]),
        },
        8 => Action::Rollback,
        9 | 10 => Action::Move(any),
        11 => Action::MoveWithoutData(any),
        12 => Action::CancelMove,
        13 => Action::Remove,
        14 => Action::RemoveWithVolumes,
        15 => return rng.pick(&[Step::DeployStaging, Step::RemoveStaging]),
        16 => return Step::SaveSnapshot,
        17 => return Step::RestoreSnapshot,
        18 => return Step::RestoreUnits,
        19 => return Step::DeleteRecord,
        20 => return Step::PowerOff(node(rng)),
        21 => return Step::BlockSsh(node(rng)),
        22 => return Step::RebootWithoutDisk(node(rng)),
        23 => return Step::Prune(node(rng)),
        _ => return Step::LoseVolumes(node(rng)),
    })
}
