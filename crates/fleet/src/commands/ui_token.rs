//! `fleet ui-token`: prints a short-lived token for the web UI on the operator's workstation.

use std::time::Duration;

use corediscover_base::duration;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_scheduler::operations::report::report_failure;

use super::connected::Fleet;
use super::machines::MachineOptions;

/// Options of `fleet ui-token`. The command's help describes the flags with the same names.
pub struct Options {
    pub hosts: Vec<String>,
    pub ttl: Duration,
    pub read_only: bool,
}

/// Creates the token on the first machine where that succeeds. Only the secret is printed on stdout.
pub fn run(machines: &MachineOptions, options: &Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let ttl = duration::format(options.ttl);
    let machines = &machines.overridden_by(&options.hosts);
    let fleet = Fleet::reach_hosts("ui-token", &options.hosts, machines, output)?;
    let mut words = vec!["ui-token", "--ttl", &ttl];
    words.extend(options.read_only.then_some("--read-only"));
    for machine in &fleet.machines {
        match machine.agent_output(&words, &[]) {
            Ok(secret) => {
                output.data(&secret)?;
                let access = if options.read_only { "read" } else { "read and change" };
                output.note(&format!("note: this token can {access} everything for {ttl}"));
                return Ok(EXIT_SUCCESS);
            }
            Err(error) => report_failure(&machine.target.name, &error, output),
        }
    }
    Ok(EXIT_FAILED)
}
