//! The commands that change units. Each uses the scheduler if the cluster has it, and SSH otherwise.

pub mod files;
mod local_images;
mod over_ssh;

use std::time::Duration;

use corediscover_base::unit_file::template_of;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_host::console::Console;
use corediscover_scheduler::operations::attach::Workstation;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::control::{self, Operation};
use corediscover_scheduler::operations::deploy::{self, Options, RequestedUnit};
use corediscover_scheduler::operations::signers::KeyFiles;

use self::files::{note_warnings, read_unit, whole_names};
use super::backend::{Backend, Mode};
use super::machines::MachineOptions;
use crate::model::schedule::whole_name;

pub fn submit(
    machines: &MachineOptions,
    units: &[String],
    replace: bool,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let requested = units
        .iter()
        .map(|unit| read_unit(unit, replace && template_of(&whole_name(unit)).is_none()))
        .collect::<anyhow::Result<Vec<_>>>()?;
    note_warnings(&requested, output);
    let options = Options { desired: Phase::Inactive, replace, stop_first: false, wait: None };
    let mut backend = Backend::open(machines, output)?;
    let keys = backend.keys(machines);
    match backend.mode() {
        Mode::Scheduler(cluster) => schedule(&cluster, &keys, requested, &options, output),
        Mode::Ssh(fleet) => over_ssh::submit(fleet, requested, replace, output),
    }
}

pub fn load(
    machines: &MachineOptions,
    requested: Vec<RequestedUnit>,
    replace: bool,
    wait: Option<Duration>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let options = Options { desired: Phase::Loaded, replace, stop_first: false, wait };
    note_warnings(&requested, output);
    let mut backend = Backend::open(machines, output)?;
    let keys = backend.keys(machines);
    schedule(&backend.cluster()?, &keys, requested, &options, output)
}

pub fn start(
    machines: &MachineOptions,
    requested: Vec<RequestedUnit>,
    replace: bool,
    stop_first: bool,
    wait: Option<Duration>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let options = Options { desired: Phase::Launched, replace, stop_first, wait };
    note_warnings(&requested, output);
    let mut backend = Backend::open(machines, output)?;
    local_images::check(&backend, &requested, output)?;
    super::exposure::note_units(&mut backend, &requested, output)?;
    let keys = backend.keys(machines);
    match backend.mode() {
        Mode::Scheduler(cluster) => schedule(&cluster, &keys, requested, &options, output),
        Mode::Ssh(fleet) => over_ssh::start(fleet, requested, &options, output),
    }
}

fn schedule(
    cluster: &Cluster<'_>,
    keys: &KeyFiles,
    mut requested: Vec<RequestedUnit>,
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    Workstation::from_environment().attach(cluster, &mut requested, options.replace, output)?;
    deploy::run(cluster, keys, requested, options, output)
}

pub fn control(
    machines: &MachineOptions,
    units: &[String],
    operation: Operation,
    wait: Option<Duration>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let mut backend = Backend::open(machines, output)?;
    match backend.mode() {
        Mode::Scheduler(cluster) => control::run(&cluster, &whole_names(units), operation, wait, output),
        Mode::Ssh(fleet) => over_ssh::control(fleet, units, operation, wait.is_none(), output),
    }
}
