//! Chooses between the scheduler and plain SSH for the commands that work with both.

use corediscover_host::console::Console;
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::signers::KeyFiles;
use corediscover_scheduler::operations::transport::AgentTransport;

use super::connected::Fleet;
use super::locate;
use super::machines::{ListSource, MachineOptions};
use super::scheduled::signers::operator_keys;

/// The means by which a command reaches the units.
pub(super) enum Backend {
    Agent(Box<AgentTransport>),
    Ssh { fleet: Fleet, has_scheduler: bool },
}

impl Backend {
    pub(super) fn open(options: &MachineOptions, output: &mut dyn Console) -> anyhow::Result<Self> {
        if let Some(agent) = options.agent()? {
            return Ok(Self::Agent(Box::new(agent)));
        }
        let mut fleet = Fleet::reach_listed(options, output)?;
        let has_scheduler = !options.no_scheduler && fleet.has_scheduler();
        if has_scheduler {
            fleet.excuse_down();
        } else if options.source == ListSource::Remembered {
            // Each machine knows only its own units.
            locate::add_unlisted(&mut fleet, options, output)?;
        }
        if has_scheduler && !fleet.failed.is_empty() {
            output.note(&format!(
                "note: continuing without {}, because the scheduler needs only one machine",
                fleet.failed.join(", ")
            ));
        }
        Ok(Self::Ssh { fleet, has_scheduler })
    }

    /// The operator's keys for signing units.
    pub(super) fn keys(&self, options: &MachineOptions) -> KeyFiles {
        match self {
            Self::Agent(_) => options.key_files(),
            Self::Ssh { fleet, .. } => operator_keys(options, &fleet.machines),
        }
    }

    pub(super) fn mode(&mut self) -> Mode<'_> {
        match self {
            Self::Agent(agent) => Mode::Scheduler(Cluster::new(&**agent)),
            Self::Ssh { fleet, has_scheduler: true } => Mode::Scheduler(fleet.cluster()),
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
