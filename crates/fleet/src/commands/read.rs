//! `fleet status` and `cat`: show a unit's state and file. Without a unit, `status` shows the whole cluster.

use corediscover_base::unit_name;
use corediscover_host::console::{Console, EXIT_FAILED};
use corediscover_scheduler::fleetctl::tables::{self, Place, View};
use corediscover_scheduler::operations::control;
use corediscover_scheduler::operations::report::report_failure;
use serde::Serialize;

use super::backend::{Backend, Mode};
use super::connected::Fleet;
use super::locate::{extend, is_called, reach_holders, unknown_unit};
use super::machines::MachineOptions;
use super::overview;
use super::units::files::whole_names;
use crate::Machine;
use crate::model::schedule::{holders, text_to_read, whole_name};

/// Options of `fleet status`. The command's help describes the flags with the same names.
pub struct StatusOptions {
    pub units: Vec<String>,
    pub json: bool,
}

/// The JSON output of `status` for one unit on one machine.
#[derive(Serialize)]
struct Row {
    unit: String,
    machine: Place,
    desired: &'static str,
    load: String,
    active: String,
    sub: String,
}

pub fn status(
    machines: &MachineOptions,
    options: StatusOptions,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    if options.units.is_empty() {
        return overview::status(&mut Fleet::reach(machines, output)?, options.json, output);
    }
    let may_be_hosts = options.units.iter().all(|word| may_be_host(word));
    if may_be_hosts && !machines.has_list() && !machines.uses_agent() {
        let machines = &machines.overridden_by(&options.units);
        let mut fleet = Fleet::reach_hosts("status", &options.units, machines, output)?;
        return overview::status(&mut fleet, options.json, output);
    }
    let mut fleet = reach_holders(machines, &options.units, output)?;
    if may_be_hosts && select_hosts(&mut fleet, machines, &options.units, output)? {
        return overview::status(&mut fleet, options.json, output);
    }
    let (found, all_ok) = find(&fleet, &options.units, output);
    if options.json {
        let mut rows = Vec::new();
        for (unit, number) in &found {
            let machine = &fleet.machines[*number];
            if let Some(record) = machine.survey.all_units().find(|record| record.name == *unit) {
                rows.push(Row {
                    unit: unit.clone(),
                    machine: machine.place(),
                    desired: record.desired.word(),
                    load: record.load.clone(),
                    active: record.active.clone(),
                    sub: record.sub.clone(),
                });
            }
        }
        output.data(&(serde_json::to_string_pretty(&rows)? + "\n"))?;
        return Ok(if all_ok { fleet.code() } else { EXIT_FAILED });
    }
    for (unit, number) in found {
        let query = |_, machine: &Machine| {
            let words = ["systemctl", "status", "--full", "--no-pager", "--", &unit];
            // The exit code of systemctl only reflects the unit's state. Reading the journal lines requires
            // root.
            let response = match machine.check_root() {
                Ok(()) => machine.run_as_root(&words, &[])?,
                Err(_) => machine.connection.run(&words, &[])?,
            };
            Ok(response.text() + &response.errors())
        };
        for (number, text) in fleet.on(&[number], query, |_| None, output) {
            let place = tables::place(&fleet.machines[number].place(), &View::default());
            output.data(&format!("-- {unit} on {place}\n{text}"))?;
        }
    }
    Ok(if all_ok { fleet.code() } else { EXIT_FAILED })
}

/// Whether an argument is neither a path, a full unit name, nor a numbered instance such as `web@1`.
pub fn may_be_host(word: &str) -> bool {
    let is_numbered =
        word.rsplit('@').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    !word.contains('/') && !is_numbered && unit_name::fault(word).is_some()
}

/// If all `names` are machines and none is a unit, keeps only those machines and returns `true`.
fn select_hosts(
    fleet: &mut Fleet,
    options: &MachineOptions,
    names: &[String],
    output: &mut dyn Console,
) -> anyhow::Result<bool> {
    if names.iter().any(|name| !holders(&fleet.known(), &whole_name(name)).is_empty()) {
        return Ok(false);
    }
    let has_all = |fleet: &Fleet| {
        names.iter().all(|name| fleet.machines.iter().any(|machine| is_called(machine, name)))
    };
    if !has_all(fleet) {
        extend(fleet, options, &[], names, output)?;
    }
    let are_hosts = has_all(fleet);
    if are_hosts {
        fleet.machines.retain(|machine| names.iter().any(|name| is_called(machine, name)));
    }
    Ok(are_hosts)
}

/// Returns a pair of full unit name and machine index for each machine that has one of the units. The second
/// value is `false` if some unit was not found on any machine; each such unit is reported.
pub(super) fn find(
    fleet: &Fleet,
    units: &[String],
    output: &mut dyn Console,
) -> (Vec<(String, usize)>, bool) {
    let known = fleet.known();
    let mut found = Vec::new();
    let mut all_ok = true;
    for unit in units.iter().map(|unit| whole_name(unit)) {
        let places = holders(&known, &unit);
        if places.is_empty() {
            report_failure(&unit, &unknown_unit(), output);
            all_ok = false;
        }
        found.extend(places.into_iter().map(|number| (unit.clone(), number)));
    }
    (found, all_ok)
}

pub fn cat(machines: &MachineOptions, units: &[String], output: &mut dyn Console) -> anyhow::Result<u8> {
    let mut backend = Backend::open(machines, output)?;
    let fleet = match backend.mode() {
        Mode::Scheduler(cluster) => return control::cat(&cluster, &whole_names(units), output),
        Mode::Ssh(fleet) => fleet,
    };
    let (_, all_ok) = find(fleet, units, output);
    for unit in units {
        if let Some(text) = text_to_read(&fleet.known(), &whole_name(unit)) {
            output.data(&text)?;
        }
    }
    Ok(if all_ok { fleet.code() } else { EXIT_FAILED })
}
