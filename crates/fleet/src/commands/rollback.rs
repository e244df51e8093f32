//! `fleet rollback`: connects to the cluster, and returns units to their previous versions.

use corediscover_host::console::Console;
use corediscover_scheduler::operations::rollback::{self, Options};

use super::backend::Backend;
use super::machines::MachineOptions;
use super::units::files::whole_names;

pub fn run(
    machines: &MachineOptions,
    units: &[String],
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let mut backend = Backend::open(machines, output)?;
    let keys = backend.keys(machines);
    rollback::run(&backend.cluster()?, &keys, &whole_names(units), options, output)
}
