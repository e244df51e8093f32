//! `fleet submit`, `start`, `stop`, `restart` and `destroy`: the commands that change units.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;

use super::machines::MachineArgs;
use super::{Fleet, report_failure};
use crate::cli::{EXIT_FAILED, Output, Usage};
use crate::fleet::units::Step;
use crate::hint::{WithHint as _, fault};
use crate::host::files;
use crate::model::fleet::requirements::{Requirements, template_of};
use crate::model::fleet::schedule::{
    Candidate, UnitToPlace, holders, homes, is_template, misfits, schedule, text_of, whole_name,
};
use crate::model::fleet::survey::{Desired, UnitRecord};
use crate::model::fleet::tables::{self, View};
use crate::model::provision::lint::{Finding, Language, Rule, lint, unit_name_fault};

/// Maximum size of a unit file in bytes; anything larger is assumed not to be a unit.
const UNIT_BYTES_MAX: u64 = 1 << 20;

/// Arguments of `submit`.
#[derive(clap::Args)]
pub(super) struct SubmitArgs {
    /// Unit files.
    #[arg(required = true, value_name = "FILE")]
    units: Vec<String>,
    /// Replace a submitted unit if its file differs.
    #[arg(long)]
    replace: bool,
}

/// Arguments of `start`.
#[derive(clap::Args)]
pub(super) struct StartArgs {
    /// Unit files, names of submitted units, or instances of templates.
    #[arg(required = true, value_name = "FILE|UNIT")]
    units: Vec<String>,
    /// Replace a submitted unit if its file differs.
    #[arg(long)]
    replace: bool,
    /// Do not wait for the units to start.
    #[arg(long)]
    no_block: bool,
}

/// Arguments of `stop` and `restart`.
#[derive(clap::Args)]
pub(super) struct NamesArgs {
    /// Names of units.
    #[arg(required = true, value_name = "UNIT")]
    units: Vec<String>,
    /// Do not wait until the units have stopped or started.
    #[arg(long)]
    no_block: bool,
}

/// Arguments of `destroy`.
#[derive(clap::Args)]
pub(super) struct DestroyArgs {
    /// Names of units.
    #[arg(required = true, value_name = "UNIT")]
    units: Vec<String>,
}

/// A unit that the user named.
struct RequestedUnit {
    name: String,
    /// The file's content, if the argument was a file.
    file: Option<String>,
}

/// The steps to run, by machine index. Each step has the unit's name and the message to print on success.
type StepsByMachine = BTreeMap<usize, Vec<(String, Step, Option<String>)>>;

pub(super) fn submit(machines: &MachineArgs, args: SubmitArgs, output: &mut Output) -> anyhow::Result<u8> {
    let asked = args.units.iter().map(|unit| read(unit, true)).collect::<anyhow::Result<Vec<_>>>()?;
    let mut fleet = Fleet::reach(machines, output)?;
    let (wanted, mut fine) = wanted(&fleet.known(), asked, args.replace, output);
    let mut work = StepsByMachine::new();
    fine &= place(&fleet, &wanted, &mut work, output, |unit, _| {
        let said = if unit.asks.global {
            format!("Triggered global unit {} submit", unit.name)
        } else {
            format!("Unit {} inactive", unit.name)
        };
        (Step::Submit { text: unit.text.clone() }, said)
    });
    finish(&mut fleet, &work, fine, output)
}

pub(super) fn start(machines: &MachineArgs, args: StartArgs, output: &mut Output) -> anyhow::Result<u8> {
    let asked = args.units.iter().map(|unit| read(unit, false)).collect::<anyhow::Result<Vec<_>>>()?;
    if let Some(template) = asked.iter().find(|asked| is_template(&asked.name)) {
        let (name, instance) = (&template.name, template.name.replace("@.", "@1."));
        let error =
            fault(format!("{name} is a template"), format!("submit it, then start an instance: {instance}"));
        return Err(error.context(Usage("a template cannot be started")));
    }
    let mut fleet = Fleet::reach(machines, output)?;
    let (wanted, mut fine) = wanted(&fleet.known(), asked, args.replace, output);
    for unit in wanted.iter().filter(|unit| !unit.asks.replaces.is_empty()) {
        let (name, others) = (&unit.name, unit.asks.replaces.join(" "));
        output.note(&format!(
            "WARNING: {name}: Replaces= has no effect, so {others} keeps running. To stop it, run \
             `corediscover fleet stop {others}`"
        ));
    }
    for unit in &wanted {
        for (machine, why) in misfits(&fleet.known(), unit) {
            let name = &unit.name;
            output.note(&format!(
                "WARNING: {name} stays on {machine}, which does not meet the requirements of its new file: {why}. \
                 To move it, run `corediscover fleet destroy {name}` and start its file again"
            ));
        }
    }
    let mut work = StepsByMachine::new();
    fine &= place(&fleet, &wanted, &mut work, output, |unit, number| {
        let machine = &fleet.machines[number];
        let on = tables::place(&machine.place(), &View::default());
        let said = if unit.asks.global {
            format!("Triggered global unit {} start", unit.name)
        } else {
            format!("Unit {} launched on {on}", unit.name)
        };
        (Step::Start { text: unit.text.clone(), no_block: args.no_block }, said)
    });
    finish(&mut fleet, &work, fine, output)
}

pub(super) fn stop(machines: &MachineArgs, args: NamesArgs, output: &mut Output) -> anyhow::Result<u8> {
    let no_block = args.no_block;
    change(machines, &args.units, output, Step::Stop { no_block }, "stop", |unit, on| {
        format!("Unit {unit} loaded on {on}")
    })
}

pub(super) fn restart(machines: &MachineArgs, args: NamesArgs, output: &mut Output) -> anyhow::Result<u8> {
    let no_block = args.no_block;
    change(machines, &args.units, output, Step::Restart { no_block }, "restart", |unit, on| {
        format!("Unit {unit} launched on {on}")
    })
}

pub(super) fn destroy(machines: &MachineArgs, args: DestroyArgs, output: &mut Output) -> anyhow::Result<u8> {
    change(machines, &args.units, output, Step::Destroy, "destroy", |unit, _| format!("Destroyed {unit}"))
}

/// Interprets an argument as a unit file or a unit name, and reads the file if there is one. A missing suffix
/// such as `.service` is added, unless the path exists without it.
fn read(unit: &str, must_be_file: bool) -> anyhow::Result<RequestedUnit> {
    let mut path = Path::new(unit).to_owned();
    if !path.exists()
        && let Some(name) = path.file_name().and_then(|name| name.to_str()).map(whole_name)
    {
        path.set_file_name(name);
    }
    if path.is_dir() {
        let error = fault(
            format!("{unit} is a directory"),
            format!("name the unit files in it: {}/*.service", unit.trim_end_matches('/')),
        );
        return Err(error.context(Usage("a unit file is needed")));
    }
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    if let Some(why) = unit_name_fault(&name) {
        let error = fault(
            format!("`{name}` is not a valid unit name: {why}"),
            "use a name such as `web.service` or `web@1.service`",
        );
        return Err(error.context(Usage("a unit name is needed")));
    }
    // For an instance, the template file may be in the same directory.
    let beside = template_of(&name).map(|template| path.with_file_name(template));
    let file = [Some(path.clone()), beside].into_iter().flatten().find(|path| path.is_file());
    let Some(file) = file else {
        if must_be_file || unit.contains('/') {
            return Err(fault(format!("there is no file {unit}"), "give the path of a unit file"));
        }
        return Ok(RequestedUnit { name, file: None });
    };
    let read = || -> anyhow::Result<String> {
        if std::fs::metadata(&file)?.len() > UNIT_BYTES_MAX {
            return Err(fault(
                format!("the file is larger than {UNIT_BYTES_MAX} bytes"),
                "give the path of a unit file",
            ));
        }
        files::read_text(&file)
    };
    let text = read()
        .with_context(|| format!("cannot read {}", file.display()))
        .hint("a unit file must be a text file")?;
    Ok(RequestedUnit { name, file: Some(text) })
}

/// Determines each unit's content, from its local file or from the copy that was already submitted. The
/// second value is `false` if some unit has no usable content; each such unit is reported.
fn wanted(
    known: &[Candidate<'_>],
    asked: Vec<RequestedUnit>,
    replace: bool,
    output: &mut Output,
) -> (Vec<UnitToPlace>, bool) {
    let mut wanted = Vec::new();
    let mut fine = true;
    for RequestedUnit { name, file } in asked {
        let mut there = text_of(known, &name);
        if let (Some(text), Some(file)) = (&there, &file)
            && text != file
            && !replace
        {
            output.note(&format!(
                "WARNING: Unit {name} in registry differs from local unit file {name}. Add --replace to override."
            ));
        } else if file.is_some() {
            there = None;
        }
        if there.is_none()
            && let Some(error) = file.as_deref().and_then(unreadable)
        {
            report_failure(&name, &error, output);
            fine = false;
            continue;
        }
        let Some(text) = there.or(file) else {
            report_failure(&name, &fault("no machine has this unit", "give the path of its file"), output);
            fine = false;
            continue;
        };
        match Requirements::read(&name, &text) {
            Ok(asks) => {
                for key in &asks.unknown {
                    output.note(&format!(
                        "WARNING: {name}: unrecognized requirement in [X-Fleet] section: {key:?}"
                    ));
                }
                wanted.push(UnitToPlace { name, text, asks });
            }
            Err(error) => {
                let error =
                    fault(error, "correct its [X-Fleet] section; `corediscover lint` explains the rules");
                report_failure(&name, &error, output);
                fine = false;
            }
        }
    }
    (wanted, fine)
}

/// Returns an error for the first line that fleet would reject. systemd merely ignores such lines.
fn unreadable(text: &str) -> Option<anyhow::Error> {
    let breaks = |finding: &Finding| matches!(finding.rule, Rule::NotAnOption | Rule::OptionBeforeSection);
    let finding = lint(Language::Unit, text).into_iter().find(breaks)?;
    Some(fault(format!("line {}: {}", finding.line, finding.reason), finding.fix))
}

/// Schedules the units and adds their steps to `work`. Returns `false` if some unit fits on no machine; each
/// such unit is reported.
fn place(
    fleet: &Fleet,
    wanted: &[UnitToPlace],
    work: &mut StepsByMachine,
    output: &mut Output,
    step: impl Fn(&UnitToPlace, usize) -> (Step, String),
) -> bool {
    let missing: Vec<&str> = fleet.failed.iter().map(String::as_str).collect();
    let mut fine = true;
    for (unit, places) in wanted.iter().zip(schedule(&fleet.known(), wanted, &missing)) {
        match places {
            Ok(places) => {
                for (at, number) in places.into_iter().enumerate() {
                    let (step, said) = step(unit, number);
                    // A global unit is reported once, not once per machine.
                    let said = (at == 0 || !unit.asks.global).then_some(said);
                    work.entry(number).or_default().push((unit.name.clone(), step, said));
                }
            }
            Err(why) => {
                let advice = "`corediscover fleet list-machines` shows the metadata, `list-unit-files` shows where units are";
                report_failure(&unit.name, &fault(why, advice), output);
                fine = false;
            }
        }
    }
    fine
}

/// Applies one step to units that the machines already have.
fn change(
    machines: &MachineArgs,
    units: &[String],
    output: &mut Output,
    step: Step,
    verb: &str,
    said: impl Fn(&str, &str) -> String,
) -> anyhow::Result<u8> {
    let mut fleet = Fleet::reach(machines, output)?;
    let mut work = StepsByMachine::new();
    let mut fine = true;
    for unit in units.iter().map(|unit| whole_name(unit)) {
        let unit = &unit;
        let known = fleet.known();
        let places = homes(&known, unit);
        if places.is_empty() {
            let error = if holders(&known, unit).is_empty() {
                fault(
                    "no reachable machine has this unit",
                    "`corediscover fleet list-unit-files` lists all units",
                )
            } else {
                fault(
                    "this unit belongs to corediscover, so `fleet` can only show it",
                    "`corediscover fleet up` starts stopped units, and `corediscover fleet down` removes a machine",
                )
            };
            report_failure(unit, &error, output);
            fine = false;
        }
        let global = text_of(&known, unit)
            .is_some_and(|text| Requirements::read(unit, &text).is_ok_and(|asks| asks.global));
        for (at, number) in places.into_iter().enumerate() {
            let on = tables::place(&fleet.machines[number].place(), &View::default());
            let has = |there: &&UnitRecord| there.name == *unit && there.desired == Desired::Inactive;
            let is_only_submitted = fleet.machines[number].survey.units.iter().any(|there| has(&there));
            let line = match step {
                Step::Stop { .. } if is_only_submitted && !global => Some(format!("Unit {unit} inactive")),
                Step::Destroy => (at == 0).then(|| said(unit, &on)),
                _ if global => (at == 0).then(|| format!("Triggered global unit {unit} {verb}")),
                _ => Some(said(unit, &on)),
            };
            work.entry(number).or_default().push((unit.clone(), step.clone(), line));
        }
    }
    finish(&mut fleet, &work, fine, output)
}

/// Runs the steps on all machines in parallel and reports the results.
fn finish(fleet: &mut Fleet, work: &StepsByMachine, fine: bool, output: &mut Output) -> anyhow::Result<u8> {
    let mut fine = fine;
    let numbers: Vec<usize> = work.keys().copied().collect();
    let done = fleet.on(
        &numbers,
        |number, machine| {
            machine.check_root()?;
            // One unit's failure must not stop the steps for the machine's other units.
            Ok(work[&number].iter().map(|(unit, step, _)| machine.carry_out(unit, step)).collect::<Vec<_>>())
        },
        |results| match results.iter().filter(|result| result.is_ok()).count() {
            0 => None,
            1 => Some("1 unit done".to_owned()),
            count => Some(format!("{count} units done")),
        },
        output,
    );
    for (number, results) in done {
        for ((_, _, said), result) in work[&number].iter().zip(results) {
            match (result, said) {
                (Ok(()), Some(said)) => output.data(&format!("{said}\n"))?,
                (Ok(()), None) => {}
                (Err(error), _) => {
                    report_failure(&fleet.machines[number].target.name, &error, output);
                    fine = false;
                }
            }
        }
    }
    Ok(if fine { fleet.code() } else { EXIT_FAILED })
}
