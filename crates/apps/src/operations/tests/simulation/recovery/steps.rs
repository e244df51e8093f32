//! The steps of the model test of backups, and their random choice.

use histories::chance::Chance;
use serde_json::{Value, json};

use super::super::world::NODES;
use super::super::{Fault, FaultKind};

/// A restore makes fewer requests than this.
const REQUESTS_MAX: usize = 70;

/// A service with data.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Service {
    Database,
    Uploads,
}

impl Service {
    pub(super) const ALL: [Self; 2] = [Self::Database, Self::Uploads];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Database => "db",
            Self::Uploads => "web",
        }
    }

    pub(super) fn volume(self) -> &'static str {
        match self {
            Self::Database => "shop_data",
            Self::Uploads => "shop_other",
        }
    }
}

/// A file without any key about backups.
pub(super) fn services(web_tag: &str) -> Value {
    let mount = |volume: &str| json!([{"type": "volume", "source": volume, "target": "/data"}]);
    json!({
        "db": {"image": "db:1", "volumes": mount("data")},
        "web": {"image": format!("web:{web_tag}"), "volumes": mount("other")},
    })
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Deploy {
        web_tag: &'static str,
    },
    /// `age` counts back from the newest backup. Without it, the command chooses.
    Restore {
        service: Service,
        age: Option<usize>,
    },
    CancelRestore(Service),
    /// Replaces the machine that has failed last.
    Replace,
    Move {
        service: Service,
        to: &'static str,
    },
    Rollback,
    Start,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Failure {
    PowerOff,
    Partition,
    /// The workstation cannot reach the machine either.
    PartitionWithoutSsh,
}

/// Something that happens while a command is suspended.
#[derive(Debug, Clone, Copy)]
pub(super) enum Interference {
    Command(Action),
    Repair,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Run(Action),
    Interrupt(Action, Fault),
    Suspend {
        action: Action,
        at: usize,
        meanwhile: Interference,
    },
    /// Runs the last command again.
    Repeat,
    BackUp,
    Wait {
        seconds: u64,
    },
    /// The machine of a service fails, and the leader declares it dead.
    Fail(Service, Failure),
    /// The failed machine returns.
    Repair,
}

pub(super) fn plan(seed: u64) -> Vec<Step> {
    let rng = &mut Chance::new(seed);
    let mut steps = vec![Step::Run(Action::Deploy { web_tag: "1" })];
    for _ in 0..rng.pick(&[3, 5, 8]) {
        steps.extend(
            [Step::Wait { seconds: rng.pick(&[1, 5]) }]
                .into_iter()
                .chain(rng.one_in(2).then_some(Step::BackUp)),
        );
        let service = rng.pick(&Service::ALL);
        if rng.one_in(2) {
            let failure = rng.pick(&[Failure::PowerOff, Failure::Partition, Failure::PartitionWithoutSsh]);
            steps.push(Step::Fail(service, failure));
            let recovery = rng.pick(&[Action::Replace, Action::Restore { service, age: None }]);
            steps.extend(disturbed(recovery, service, rng));
            steps.extend(rng.one_in(3).then(|| Step::Run(action(service, rng))));
            steps.push(Step::Repair);
        } else {
            steps.extend(disturbed(action(service, rng), service, rng));
        }
    }
    steps
}

fn action(service: Service, rng: &mut Chance) -> Action {
    match rng.below(10) {
        0 | 1 => Action::Deploy { web_tag: rng.pick(&["1", "2", "crashes"]) },
        2..=4 => Action::Restore { service, age: rng.pick(&[None, Some(0), Some(1), Some(3)]) },
        5 => Action::CancelRestore(service),
        6 => Action::Replace,
        7 => Action::Move { service, to: rng.pick(&NODES) },
        8 => Action::Rollback,
        _ => Action::Start,
    }
}

fn disturbed(first: Action, service: Service, rng: &mut Chance) -> Vec<Step> {
    let at = rng.below(REQUESTS_MAX);
    let step = match rng.below(6) {
        0 | 1 => return vec![Step::Run(first)],
        2 => {
            let rivals = [first, first, action(service, rng)].map(Interference::Command);
            let meanwhile = if rng.one_in(4) { Interference::Repair } else { rng.pick(&rivals) };
            Step::Suspend { action: first, at, meanwhile }
        }
        _ => {
            let kinds =
                [FaultKind::Kill, FaultKind::CtrlC, FaultKind::DisconnectAfter, FaultKind::LoseResponse];
            Step::Interrupt(first, Fault { step: at, kind: rng.pick(&kinds) })
        }
    };
    [step].into_iter().chain((!rng.one_in(3)).then_some(Step::Repeat)).collect()
}
