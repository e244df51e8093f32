//! The commands that exist only with the scheduler. They connect to the cluster and run the scheduler's operations.

pub mod adopt;
pub(super) mod setup;
pub mod signers;

use std::time::Duration;

use corediscover_host::console::Console;
use corediscover_scheduler::operations::{drain, unpin};

use super::backend::Backend;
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
    unpin::run(&Backend::open(machines, output)?.cluster()?, &whole_name(unit), options, output)
}
