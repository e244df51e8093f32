//! `fleet list-machines`, `list-units` and `list-unit-files`: the same tables as fleetctl prints.

use corediscover_base::unit_file::unit_options;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_host::console::{Console, EXIT_SUCCESS, Usage};
use corediscover_scheduler::fleetctl::scheduled::{machine_rows, unit_file_rows, unit_rows};
use corediscover_scheduler::fleetctl::tables::{self, MachineRow, NoColumn, UnitFileRow, UnitRow, View};
use corediscover_scheduler::operations::report::note_alarms;

use super::backend::{Backend, Mode};
use super::connected::Fleet;
use super::machines::MachineOptions;
use crate::Machine;
use crate::model::schedule::text_of;
use crate::model::survey::{Desired, UnitRecord};

/// Options of the list commands. The command's help describes the flags with the same names.
pub struct Options {
    pub full: bool,
    pub no_legend: bool,
    pub fields: Vec<String>,
    pub json: bool,
    /// Whether standard output is a terminal.
    pub is_terminal: bool,
}

impl Options {
    /// Whether a person reads the table. Scripts rely on fleetctl's columns and on its order of rows.
    fn is_interactive(&self) -> bool {
        !self.json && !self.no_legend && self.fields.is_empty() && self.is_terminal
    }

    fn print<Row: serde::Serialize>(
        self,
        rows: &[Row],
        table: fn(&[Row], &View) -> Result<String, NoColumn>,
        output: &mut dyn Console,
    ) -> anyhow::Result<()> {
        if self.json {
            return output.data(&(serde_json::to_string_pretty(rows)? + "\n"));
        }
        let view = View { full: self.full, no_legend: self.no_legend, fields: self.fields };
        let table = table(rows, &view).map_err(anyhow::Error::from);
        output.data(&table.map_err(|error| error.context(Usage("invalid value of --fields")))?)
    }
}

/// Returns the rows of a table from the scheduler or from the machines, and the exit code.
fn collect<Row>(
    backend: &mut Backend,
    scheduled: fn(&Overview) -> Vec<Row>,
    over_ssh: impl Fn(&Fleet) -> Vec<Row>,
    output: &mut dyn Console,
) -> anyhow::Result<(Vec<Row>, u8)> {
    match backend.mode() {
        Mode::Scheduler(cluster) => {
            let overview = cluster.overview()?;
            note_alarms(&overview, output);
            Ok((scheduled(&overview), EXIT_SUCCESS))
        }
        Mode::Ssh(fleet) => Ok((over_ssh(fleet), fleet.code())),
    }
}

pub fn machines(
    machines: &MachineOptions,
    mut options: Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let row = |machine: &Machine| MachineRow {
        place: machine.place(),
        hostname: machine.survey.hostname.clone(),
        metadata: machine.target.metadata.clone(),
    };
    let (mut rows, code) = collect(
        &mut Backend::open(machines, output)?,
        machine_rows,
        |fleet| fleet.machines.iter().map(row).collect(),
        output,
    )?;
    rows.sort_by(|one, other| (&one.place.id, &one.place.name).cmp(&(&other.place.id, &other.place.name)));
    if options.is_interactive() {
        options.fields = ["machine", "ip", "metadata", "hostname"].map(str::to_owned).into();
    }
    options.print(&rows, tables::machines, output)?;
    Ok(code)
}

/// Collects the units that `of` returns for each machine, paired with that machine and sorted by unit name.
fn sorted<'a, Units: Iterator<Item = &'a UnitRecord>>(
    fleet: &'a Fleet,
    of: impl Fn(&'a Machine) -> Units,
) -> Vec<(&'a UnitRecord, &'a Machine)> {
    let machines = fleet.machines.iter();
    let mut units: Vec<(&UnitRecord, &Machine)> =
        machines.flat_map(|machine| of(machine).map(move |unit| (unit, machine))).collect();
    units.sort_by_key(|(unit, machine)| (unit.name.clone(), machine.survey.machine_id.clone()));
    units
}

pub fn units(
    machines: &MachineOptions,
    mut options: Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let is_interactive = options.is_interactive();
    let (rows, code) = collect(
        &mut Backend::open(machines, output)?,
        unit_rows,
        |fleet| units_over_ssh(fleet, is_interactive),
        output,
    )?;
    if is_interactive {
        options.fields = ["unit", "machine", "active", "sub", "hostname"].map(str::to_owned).into();
    }
    options.print(&rows, tables::units, output)?;
    Ok(code)
}

/// Lists both the units submitted with `fleet` and corediscover's own units.
fn units_over_ssh(fleet: &Fleet, is_interactive: bool) -> Vec<UnitRow> {
    let units = if is_interactive {
        let submitted = sorted(fleet, |machine| machine.survey.units.iter());
        [submitted, sorted(fleet, |machine| machine.survey.own.iter())].concat()
    } else {
        sorted(fleet, |machine| machine.survey.units.iter().chain(&machine.survey.own))
    };
    units
        .into_iter()
        .filter(|(unit, _)| unit.desired > Desired::Inactive)
        .map(|(unit, machine)| UnitRow {
            unit: unit.name.clone(),
            machine: machine.place(),
            load: unit.load.clone(),
            active: unit.active.clone(),
            sub: unit.sub.clone(),
            hash: unit.hash(),
            hostname: machine.survey.hostname.clone(),
        })
        .collect()
}

pub fn unit_files(
    machines: &MachineOptions,
    options: Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let mut backend = Backend::open(machines, output)?;
    let (mut rows, code) = collect(&mut backend, unit_file_rows, unit_files_over_ssh, output)?;
    if options.fields.iter().any(|field| field == "desc") {
        describe(&mut backend, &mut rows)?;
    }
    options.print(&rows, tables::unit_files, output)?;
    Ok(code)
}

/// Fills in the descriptions, which takes further requests to the scheduler.
fn describe(backend: &mut Backend, rows: &mut [UnitFileRow]) -> anyhow::Result<()> {
    let names: Vec<String> = rows.iter().map(|row| row.unit.clone()).collect();
    let texts: Vec<Option<String>> = match backend.mode() {
        Mode::Scheduler(cluster) => {
            let mut files = cluster.files(&names)?;
            names.iter().map(|name| files.remove(name).map(|file| file.text)).collect()
        }
        Mode::Ssh(fleet) => names.iter().map(|name| text_of(&fleet.known(), name)).collect(),
    };
    for (row, text) in rows.iter_mut().zip(texts) {
        let mut options = unit_options(&text.unwrap_or_default()).into_iter();
        if let Some(option) = options.find(|option| option.section == "Unit" && option.key == "Description") {
            row.description = option.value;
        }
    }
    Ok(())
}

fn unit_files_over_ssh(fleet: &Fleet) -> Vec<UnitFileRow> {
    let mut rows: Vec<UnitFileRow> = Vec::new();
    for (unit, machine) in sorted(fleet, |machine| machine.survey.units.iter()) {
        let global = Requirements::read(&unit.name, &unit.text).is_ok_and(|rules| rules.global);
        // A global unit gets one line, however many machines have it.
        if global && rows.last().is_some_and(|last| last.unit == unit.name && last.hash == unit.hash()) {
            continue;
        }
        rows.push(UnitFileRow {
            unit: unit.name.clone(),
            hash: unit.hash(),
            dstate: unit.desired.word().to_owned(),
            state: (!global).then(|| unit.state().to_owned()),
            target: (!global && unit.desired > Desired::Inactive).then(|| machine.place()),
            global,
            description: String::new(),
        });
    }
    rows
}
