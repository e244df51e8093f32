//! The commands that exist only with the scheduler. They connect to the cluster and run the scheduler's operations.

pub mod adopt;
pub(super) mod hosts;
pub(super) mod setup;
pub mod signers;

use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::console::{Console, Usage};
use corediscover_scheduler::model::relocation::NamedData;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::relocation::Mover;
use corediscover_scheduler::operations::{drain, unpin};

use self::hosts::SshHosts;
use super::backend::{Backend, no_scheduler};
use super::connected::Fleet;
use super::machines::MachineOptions;
use crate::model::schedule::whole_name;

pub fn drain(
    machines: &MachineOptions,
    hosts: &[String],
    options: &drain::Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let mut backend = Backend::open(&machines.or_listed(hosts), output)?;
    drain::drain(&backend.cluster()?, hosts, options, output)
}

/// Moves the units that have data, and then drains the machines.
pub fn drain_with_data(
    machines: &MachineOptions,
    hosts: &[String],
    options: &drain::Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let wait = options.wait.context(Usage("--move-data has to wait for the units"))?;
    with_mover(&machines.or_listed(hosts), wait, output, |mover| {
        mover.vacate(&drain::find_nodes(mover.cluster, hosts)?, options.partial)?;
        drain::drain(mover.cluster, hosts, options, mover.output)
    })
}

/// The forms of `fleet move`.
pub enum MoveRequest {
    WithData { host: String, named: NamedData },
    WithoutData { host: String },
    Cancel,
}

pub fn move_unit(
    machines: &MachineOptions,
    unit: &str,
    request: &MoveRequest,
    wait: Duration,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let name = whole_name(unit);
    with_mover(machines, wait, output, |mover| match request {
        MoveRequest::WithData { host, named } => mover.move_unit(&name, host, named),
        MoveRequest::WithoutData { host } => mover.move_without_data(&name, host),
        MoveRequest::Cancel => mover.cancel(&name),
    })
}

fn with_mover(
    machines: &MachineOptions,
    wait: Duration,
    output: &mut dyn Console,
    work: impl FnOnce(&mut Mover<'_>) -> anyhow::Result<u8>,
) -> anyhow::Result<u8> {
    let (backend, unconnected) = (Backend::open(machines, output)?, Fleet::default());
    let (cluster, fleet) = match &backend {
        Backend::Agent(agent) => (Cluster::new(&**agent), &unconnected),
        Backend::Ssh { fleet, has_scheduler: true } => (fleet.cluster(), fleet),
        Backend::Ssh { .. } => return Err(no_scheduler()),
    };
    work(&mut Mover { cluster: &cluster, hosts: &mut SshHosts::new(machines, fleet), wait, output })
}

pub fn undrain(machines: &MachineOptions, hosts: &[String], output: &mut dyn Console) -> anyhow::Result<u8> {
    let mut backend = Backend::open(&machines.or_listed(hosts), output)?;
    drain::undrain(&backend.cluster()?, hosts, output)
}

pub fn grace(
    machines: &MachineOptions,
    wanted: Option<Duration>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    drain::grace(&Backend::open(machines, output)?.cluster()?, wanted, output)
}

pub fn unpin(
    machines: &MachineOptions,
    unit: &str,
    options: &unpin::Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    with_mover(machines, options.wait.unwrap_or_default(), output, |mover| {
        mover.unpin(&whole_name(unit), options)
    })
}
