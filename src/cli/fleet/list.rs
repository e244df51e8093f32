//! `fleet list-machines`, `list-units` and `list-unit-files`: the same tables as fleetctl prints.

use std::io::IsTerminal as _;

use super::Fleet;
use super::machines::MachineArgs;
use crate::cli::{Output, Usage};
use crate::fleet::Machine;
use crate::model::fleet::requirements::Requirements;
use crate::model::fleet::survey::{Desired, UnitRecord};
use crate::model::fleet::tables::{self, MachineRow, NamedUnitRow, NoColumn, UnitFileRow, UnitRow, View};

/// Arguments of the list commands.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Print IDs and hashes in full.
    #[arg(long, short = 'l')]
    full: bool,
    /// Omit the column headers.
    #[arg(long)]
    no_legend: bool,
    /// Print only these columns.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    fields: Vec<String>,
    /// Print JSON.
    #[arg(long, conflicts_with_all = ["full", "no_legend", "fields"])]
    json: bool,
}

impl Args {
    /// Whether a person reads the table. Scripts rely on fleetctl's columns and on its order of rows.
    fn is_interactive(&self) -> bool {
        !self.json && !self.no_legend && self.fields.is_empty() && std::io::stdout().is_terminal()
    }

    fn print<Row: serde::Serialize>(
        self,
        rows: &[Row],
        table: fn(&[Row], &View) -> Result<String, NoColumn>,
        output: &mut Output,
    ) -> anyhow::Result<()> {
        if self.json {
            return output.data(&(serde_json::to_string_pretty(rows)? + "\n"));
        }
        let view = View { full: self.full, no_legend: self.no_legend, fields: self.fields };
        let table = table(rows, &view).map_err(anyhow::Error::from);
        output.data(&table.map_err(|error| error.context(Usage("invalid value of --fields")))?)
    }
}

pub(super) fn machines(machines: &MachineArgs, mut args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let fleet = Fleet::reach(machines, output)?;
    let row = |machine: &Machine| MachineRow {
        place: machine.place(),
        hostname: machine.survey.hostname.clone(),
        metadata: machine.target.metadata.clone(),
    };
    let mut rows: Vec<MachineRow> = fleet.machines.iter().map(row).collect();
    rows.sort_by(|one, other| (&one.place.id, &one.place.name).cmp(&(&other.place.id, &other.place.name)));
    if args.is_interactive() {
        args.fields = ["machine", "ip", "metadata", "hostname"].map(str::to_owned).into();
    }
    args.print(&rows, tables::machines, output)?;
    Ok(fleet.code())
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

/// Runs `list-units`, which shows both the units submitted with `fleet` and corediscover's own units.
pub(super) fn units(machines: &MachineArgs, mut args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let fleet = Fleet::reach(machines, output)?;
    let units = if args.is_interactive() {
        args.fields = ["unit", "machine", "active", "sub", "hostname"].map(str::to_owned).into();
        let submitted = sorted(&fleet, |machine| machine.survey.units.iter());
        [submitted, sorted(&fleet, |machine| machine.survey.own.iter())].concat()
    } else {
        sorted(&fleet, |machine| machine.survey.all_units())
    };
    let rows: Vec<NamedUnitRow> = units
        .into_iter()
        .filter(|(unit, _)| unit.desired > Desired::Inactive)
        .map(|(unit, machine)| NamedUnitRow {
            state: UnitRow {
                unit: unit.name.clone(),
                machine: machine.place(),
                load: unit.load.clone(),
                active: unit.active.clone(),
                sub: unit.sub.clone(),
                hash: unit.hash(),
            },
            hostname: machine.survey.hostname.clone(),
        })
        .collect();
    args.print(&rows, tables::named_units, output)?;
    Ok(fleet.code())
}

pub(super) fn unit_files(machines: &MachineArgs, args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let fleet = Fleet::reach(machines, output)?;
    let mut rows: Vec<UnitFileRow> = Vec::new();
    for (unit, machine) in sorted(&fleet, |machine| machine.survey.units.iter()) {
        let global = Requirements::read(&unit.name, &unit.text).is_ok_and(|asks| asks.global);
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
        });
    }
    args.print(&rows, tables::unit_files, output)?;
    Ok(fleet.code())
}
