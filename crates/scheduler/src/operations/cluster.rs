//! The `fleet` commands for a cluster with the scheduler. They use an agent's API, directly or through SSH.

pub(super) mod adopt;
pub(super) mod control;
pub(super) mod deploy;
pub(super) mod drain;
mod interruption;
mod pins;
mod progress;
pub(super) mod refusal;
mod rollout;
pub(super) mod setup;
pub(super) mod signers;
pub(super) mod unpin;

use std::cell::Cell;
use std::collections::BTreeMap;

use anyhow::Context as _;
use serde::de::DeserializeOwned;

use super::Fleet;
use super::machines::MachineArgs;
use crate::cli::Output;
use crate::cli::scheduler::Request;
use crate::client::Client;
use crate::fleet::Machine;
use crate::hint::fault;
use crate::model::scheduler::change::Change;
use crate::model::scheduler::detail::expanded;
use crate::model::scheduler::overview::{NAMES_MAX, Overview};
use crate::model::scheduler::rows::SignedUnit;
use crate::model::table::indented;

/// Half of the agent's default limit for a request.
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// The means by which a command reaches the units.
pub(super) enum Backend {
    Agent(Box<Client>),
    Ssh { fleet: Fleet, has_scheduler: bool },
}

impl Backend {
    pub(super) fn open(args: &MachineArgs, output: &mut Output) -> anyhow::Result<Self> {
        if let Some(client) = args.agent()? {
            return Ok(Self::Agent(Box::new(client)));
        }
        let fleet = Fleet::reach(args, output)?;
        let has_scheduler = !args.no_scheduler && fleet.has_scheduler();
        if has_scheduler && !fleet.failed.is_empty() {
            output.note(&format!(
                "note: continuing without {}, because the scheduler needs only one machine",
                fleet.failed.join(", ")
            ));
        }
        Ok(Self::Ssh { fleet, has_scheduler })
    }

    pub(super) fn mode(&mut self) -> Mode<'_> {
        match self {
            Self::Agent(client) => Mode::Scheduler(Cluster::Agent(client)),
            Self::Ssh { fleet, has_scheduler: true } => Mode::Scheduler(Cluster::through(fleet)),
            Self::Ssh { fleet, .. } => Mode::Ssh(fleet),
        }
    }

    /// For the commands that exist only with the scheduler.
    pub(super) fn cluster(&mut self) -> anyhow::Result<Cluster<'_>> {
        match self.mode() {
            Mode::Scheduler(cluster) => Ok(cluster),
            Mode::Ssh(_) => Err(no_scheduler()),
        }
    }
}

pub(super) enum Mode<'a> {
    Scheduler(Cluster<'a>),
    Ssh(&'a mut Fleet),
}

pub(super) fn no_scheduler() -> anyhow::Error {
    fault(
        "this command needs the scheduler, and no reachable machine has it",
        "turn it on with `corediscover fleet up --scheduler`",
    )
}

/// A client for the scheduler's API.
pub(super) enum Cluster<'a> {
    Agent(&'a Client),
    /// The machines, and the index of the one that responded last.
    Ssh(Vec<&'a Machine>, Cell<usize>),
}

impl<'a> Cluster<'a> {
    pub(super) fn through(fleet: &'a Fleet) -> Self {
        Self::Ssh(
            fleet.machines.iter().filter(|machine| machine.survey.has_scheduler).collect(),
            Cell::new(0),
        )
    }

    fn send<T: DeserializeOwned>(&self, request: &Request) -> anyhow::Result<T> {
        let body = match self {
            Self::Agent(client) => request.send(client)?,
            Self::Ssh(machines, last) => {
                // A write is not repeated, because it may have been applied.
                let attempts = if matches!(request, Request::Changes(_)) { 1 } else { machines.len() };
                let (input, mut result) = (serde_json::to_vec(request)?, Err(no_scheduler()));
                for (number, machine) in machines.iter().enumerate().cycle().skip(last.get()).take(attempts) {
                    result = machine.agent_output(&["scheduler", "request"], &input);
                    if result.is_ok() {
                        last.set(number);
                        break;
                    }
                }
                result?
            }
        };
        serde_json::from_str(&body).context("cannot parse the scheduler's response")
    }

    pub(super) fn overview(&self) -> anyhow::Result<Overview> {
        let overview: Overview = self.send(&Request::State)?;
        if overview.cluster.is_empty() {
            return Err(fault(
                "no machine of this cluster has contacted the scheduler",
                "run `corediscover fleet up --scheduler`, or read `journalctl -u corediscover-scheduler` on a machine",
            ));
        }
        Ok(overview)
    }

    /// The signed files of those units that exist.
    pub(super) fn files(&self, names: &[String]) -> anyhow::Result<BTreeMap<String, SignedUnit>> {
        let mut files = BTreeMap::new();
        for names in names.chunks(NAMES_MAX) {
            let units: Vec<SignedUnit> = self.send(&Request::Units(names.to_vec()))?;
            files.extend(units.into_iter().map(|unit| (unit.name.clone(), unit)));
        }
        Ok(files)
    }

    /// Applies the changes in order, in one atomic request unless they are too large for that.
    fn change(&self, changes: Vec<Change>) -> anyhow::Result<()> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        let mut changes = changes.into_iter().peekable();
        while let Some(change) = changes.next() {
            bytes += serde_json::to_vec(&change)?.len();
            batch.push(change);
            if bytes >= REQUEST_BYTES_MAX || changes.peek().is_none() {
                self.send::<bool>(&Request::Changes(std::mem::take(&mut batch)))?;
                bytes = 0;
            }
        }
        Ok(())
    }
}

/// Prints the problems that fleetctl's tables have no column for.
pub(super) fn note_alarms(overview: &Overview, output: &mut Output) {
    for alarm in &overview.alarms {
        output.note(&format!("WARNING: {}: {}", alarm.message, indented(&expanded(&alarm.cause))));
    }
    for (node, machine) in overview.machines.iter().filter(|(_, machine)| !machine.unmanaged.is_empty()) {
        let names: Vec<&str> = machine.unmanaged.iter().map(String::as_str).collect();
        output.note(&format!(
            "note: {node} also has units that were started over SSH: {}. `corediscover fleet adopt` hands them to the scheduler",
            names.join(", ")
        ));
    }
}

/// Fails for a unit that is not in the table but runs somewhere, so that it is not started twice.
fn check_adopted(overview: &Overview, name: &str) -> anyhow::Result<()> {
    let holder = overview.machines.iter().find(|(_, machine)| machine.unmanaged.contains(name));
    match holder.filter(|_| !overview.units.contains_key(name)) {
        Some((node, _)) => Err(fault(
            format!("{name} was started on {node} over SSH, so the scheduler does not manage it"),
            format!("run `corediscover fleet adopt {name}` first, or add --no-scheduler"),
        )),
        None => Ok(()),
    }
}
