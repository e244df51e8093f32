//! `fleet status`, `cat` and `journal`: show a unit's state, file and log. Without a unit, `status` shows the
//! whole cluster.

use serde::Serialize;

use super::locate::{extend, is_called, reach_holders};
use super::machines::MachineArgs;
use super::scheduled::{Backend, Mode, control};
use super::{Fleet, report_failure, whole};
use crate::cli::{EXIT_FAILED, Output};
use crate::fleet::Machine;
use crate::hint::fault;
use crate::model::fleet::schedule::{holders, text_to_read, whole_name};
use crate::model::fleet::shell::command_line;
use crate::model::fleet::tables::{self, Place, View};
use crate::model::unit_name;

/// Arguments of `status`.
#[derive(clap::Args)]
pub(super) struct StatusArgs {
    /// Names of units, or of the machines to query for the cluster [default: show the whole cluster and its services].
    #[arg(value_name = "UNIT|HOST")]
    units: Vec<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Accepted for scripts that were written for fleetctl; the command never waits for a unit.
    #[allow(dead_code, reason = "the flag asks for the only behaviour")]
    #[arg(long, hide = true)]
    no_block: bool,
}

/// Arguments of `cat`.
#[derive(clap::Args)]
pub(super) struct CatArgs {
    /// Names of units.
    #[arg(required = true, value_name = "UNIT")]
    units: Vec<String>,
}

/// Arguments of `journal`.
#[derive(clap::Args)]
pub(super) struct JournalArgs {
    /// Name of the unit.
    #[arg(value_name = "UNIT")]
    unit: String,
    /// Keep printing new lines.
    #[arg(long, short)]
    follow: bool,
    /// Number of lines to print, counted from the end.
    #[arg(long, short = 'n', default_value_t = 10)]
    lines: u32,
    /// Output format of journalctl, such as `cat` or `json`.
    #[arg(long, short, value_name = "FORMAT")]
    output: Option<String>,
    /// Fail if sudo is not available, instead of printing only the lines that the user may read.
    #[arg(long)]
    sudo: bool,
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

pub(super) fn status(machines: &MachineArgs, args: StatusArgs, output: &mut Output) -> anyhow::Result<u8> {
    if args.units.is_empty() {
        return whole::status(&mut Fleet::reach(machines, output)?, args.json, output);
    }
    let may_be_hosts = args.units.iter().all(|word| may_be_host(word));
    if may_be_hosts && !machines.has_list() && !machines.uses_agent() {
        let mut fleet = Fleet::reach_these(&machines.or_hosts("status", &args.units)?, machines, output)?;
        return whole::status(&mut fleet, args.json, output);
    }
    let mut fleet = reach_holders(machines, &args.units, output)?;
    if may_be_hosts && select_hosts(&mut fleet, machines, &args.units, output)? {
        return whole::status(&mut fleet, args.json, output);
    }
    let (found, fine) = find(&fleet, &args.units, output);
    if args.json {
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
        return Ok(if fine { fleet.code() } else { EXIT_FAILED });
    }
    for (unit, number) in found {
        let ask = |_, machine: &Machine| {
            let words = ["systemctl", "status", "--full", "--no-pager", "--", &unit];
            // The exit code of systemctl only reflects the unit's state. Reading the journal lines requires
            // root.
            let answer = match machine.check_root() {
                Ok(()) => machine.run_as_root(&words, &[])?,
                Err(_) => machine.connection.run(&words, &[])?,
            };
            Ok(answer.text() + &answer.errors())
        };
        for (number, text) in fleet.on(&[number], ask, |_| None, output) {
            let place = tables::place(&fleet.machines[number].place(), &View::default());
            output.data(&format!("-- {unit} on {place}\n{text}"))?;
        }
    }
    Ok(if fine { fleet.code() } else { EXIT_FAILED })
}

/// Whether an argument is neither a path, a full unit name, nor a numbered instance such as `web@1`.
fn may_be_host(word: &str) -> bool {
    let is_numbered =
        word.rsplit('@').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    !word.contains('/') && !is_numbered && unit_name::fault(word).is_some()
}

/// If all `names` are machines and none is a unit, keeps only those machines and returns `true`.
fn select_hosts(
    fleet: &mut Fleet,
    args: &MachineArgs,
    names: &[String],
    output: &mut Output,
) -> anyhow::Result<bool> {
    if names.iter().any(|name| !holders(&fleet.known(), &whole_name(name)).is_empty()) {
        return Ok(false);
    }
    let has_all = |fleet: &Fleet| {
        names.iter().all(|name| fleet.machines.iter().any(|machine| is_called(machine, name)))
    };
    if !has_all(fleet) {
        extend(fleet, args, &[], names, output)?;
    }
    let are_hosts = has_all(fleet);
    if are_hosts {
        fleet.machines.retain(|machine| names.iter().any(|name| is_called(machine, name)));
    }
    Ok(are_hosts)
}

/// Returns a pair of full unit name and machine index for each machine that has one of the units. The second
/// value is `false` if some unit was not found on any machine; each such unit is reported.
fn find(fleet: &Fleet, units: &[String], output: &mut Output) -> (Vec<(String, usize)>, bool) {
    let known = fleet.known();
    let mut found = Vec::new();
    let mut fine = true;
    for unit in units.iter().map(|unit| whole_name(unit)) {
        let places = holders(&known, &unit);
        if places.is_empty() {
            let error = fault(
                "no reachable machine has this unit",
                "`corediscover fleet list-units` lists loaded units, and `list-unit-files` all submitted units",
            );
            report_failure(&unit, &error, output);
            fine = false;
        }
        found.extend(places.into_iter().map(|number| (unit.clone(), number)));
    }
    (found, fine)
}

pub(super) fn cat(machines: &MachineArgs, args: CatArgs, output: &mut Output) -> anyhow::Result<u8> {
    let mut backend = Backend::open(machines, output)?;
    let fleet = match backend.mode() {
        Mode::Scheduler(cluster) => return control::cat(&cluster, &args.units, output),
        Mode::Ssh(fleet) => fleet,
    };
    let (_, fine) = find(fleet, &args.units, output);
    for unit in &args.units {
        if let Some(text) = text_to_read(&fleet.known(), &whole_name(unit)) {
            output.data(&text)?;
        }
    }
    Ok(if fine { fleet.code() } else { EXIT_FAILED })
}

/// Runs `journal`. If several machines have the unit, prints each log under the machine's name.
pub(super) fn journal(machines: &MachineArgs, args: JournalArgs, output: &mut Output) -> anyhow::Result<u8> {
    let fleet = reach_holders(machines, std::slice::from_ref(&args.unit), output)?;
    let unit = whole_name(&args.unit);
    let (found, mut fine) = find(&fleet, std::slice::from_ref(&unit), output);
    if args.follow && found.len() > 1 {
        return Err(fault(
            format!("{unit} is on {} machines, and only one can be followed", found.len()),
            "omit -f, or select one machine with --machines",
        ));
    }
    let lines = args.lines.to_string();
    let mut words = vec!["journalctl", "--no-pager", "--unit", &unit, "--lines", &lines];
    if args.follow {
        words.push("--follow");
    }
    if let Some(format) = &args.output {
        words.extend(["--output", format.as_str()]);
    }
    let as_root: Vec<&str> = ["sudo", "-n", "--"].into_iter().chain(words.iter().copied()).collect();
    let several = found.len() > 1;
    for (_, number) in found {
        let machine = &fleet.machines[number];
        if several {
            output.data(&format!("-- {}\n", tables::place(&machine.place(), &View::default())))?;
        }
        // Without root, journalctl still prints the user's own lines.
        let needs_sudo = machine.survey.user != 0 && (args.sudo || machine.check_root().is_ok());
        let words = if needs_sudo { &as_root } else { &words };
        let mut printed = Ok(());
        let code = machine.connection.follow(&command_line(words), &mut |_, bytes| {
            printed = output.bytes(bytes);
            printed.as_ref().map_err(|_| anyhow::anyhow!("standard output is closed")).copied()
        });
        // If standard output is closed, skip the remaining machines.
        printed?;
        let error = match code {
            Ok(0) => continue,
            Ok(code) => fault(format!("journalctl exited with status {code}"), "see its message above"),
            Err(error) => error,
        };
        report_failure(&machine.target.name, &error, output);
        fine = false;
    }
    Ok(if fine { fleet.code() } else { EXIT_FAILED })
}
