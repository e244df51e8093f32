//! Places and controls units over SSH, in a cluster without the scheduler.

use std::collections::BTreeMap;

use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_host::console::{Console, EXIT_FAILED};
use corediscover_host::hint::fault;
use corediscover_provision::model::lint::{Finding, Language, Rule, lint};
use corediscover_scheduler::fleetctl::tables::{self, View};
use corediscover_scheduler::model::attach::declarations::first_key;
use corediscover_scheduler::operations::control::Operation;
use corediscover_scheduler::operations::deploy::{Options, RequestedUnit, difference_warning};
use corediscover_scheduler::operations::report::report_failure;

use crate::commands::backend::no_scheduler;
use crate::commands::connected::Fleet;
use crate::model::schedule::{
    Candidate, UnitToPlace, holders, homes, misfits, schedule, text_of, whole_name,
};
use crate::model::survey::{Desired, UnitRecord};
use crate::units::Step;

/// The steps to run, by machine index. Each step has the unit's name and the message to print on success.
type StepsByMachine = BTreeMap<usize, Vec<(String, Step, Option<String>)>>;

pub(super) fn submit(
    fleet: &mut Fleet,
    requested: Vec<RequestedUnit>,
    replace: bool,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let (wanted, mut all_ok) = wanted(&fleet.known(), requested, replace, output);
    let mut work = StepsByMachine::new();
    all_ok &= place(fleet, &wanted, &mut work, output, |unit, _| {
        let message = if unit.asks.global {
            format!("Triggered global unit {} submit", unit.name)
        } else {
            format!("Unit {} inactive", unit.name)
        };
        (Step::Submit { text: unit.text.clone() }, message)
    });
    run_steps(fleet, &work, all_ok, output)
}

pub(super) fn start(
    fleet: &mut Fleet,
    requested: Vec<RequestedUnit>,
    options: &Options,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let local: BTreeMap<String, String> =
        requested.iter().filter_map(|unit| Some((unit.name.clone(), unit.file.clone()?))).collect();
    let (wanted, mut all_ok) = wanted(&fleet.known(), requested, options.replace, output);
    for unit in wanted.iter().filter(|unit| !unit.asks.replaces.is_empty()) {
        let (name, others) = (&unit.name, unit.asks.replaces.join(" "));
        output.note(&format!(
            "warning: {name}: Replaces= has no effect, so {others} keeps running. To stop it, run \
             `corediscover fleet stop {others}`"
        ));
    }
    for unit in &wanted {
        let ignored = [
            ("Exclusive", unit.asks.exclusive),
            ("ReserveMemory", unit.asks.memory.is_some()),
            ("StartFirst", unit.asks.start_first),
        ];
        for (key, _) in ignored.into_iter().filter(|(_, is_set)| *is_set) {
            output.note(&format!(
                "warning: {}: {key}= has no effect without `corediscover fleet up --scheduler`",
                unit.name
            ));
        }
        if unit.asks.pinned {
            output.note(&format!(
                "warning: {}: without `corediscover fleet up --scheduler`, Pinned= holds only until the unit is \
                 destroyed or its machine is left out of the list. MachineID= holds in those cases too",
                unit.name
            ));
        }
        for (machine, why) in misfits(&fleet.known(), unit) {
            let name = &unit.name;
            output.note(&format!(
                "warning: {name} stays on {machine}, which does not meet the requirements of its new file: {why}. \
                 To move it, run `corediscover fleet destroy {name}` and start its file again"
            ));
        }
    }
    let mut work = StepsByMachine::new();
    all_ok &= place(fleet, &wanted, &mut work, output, |unit, number| {
        let machine = &fleet.machines[number];
        let on = tables::place(&machine.place(), &View::default());
        let message = if unit.asks.global {
            format!("Triggered global unit {} start", unit.name)
        } else {
            format!("Unit {} launched on {on}", unit.name)
        };
        let is_ignored = local.get(&unit.name).is_some_and(|file| *file != unit.text);
        let message =
            if is_ignored { message + " with the file in the registry, not the local file" } else { message };
        (Step::Start { text: unit.text.clone(), no_block: options.wait.is_none() }, message)
    });
    run_steps(fleet, &work, all_ok, output)
}

pub(super) fn control(
    fleet: &mut Fleet,
    units: &[String],
    operation: Operation,
    no_block: bool,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let (step, message): (Step, fn(&str, &str) -> String) = match operation {
        Operation::Stop => (Step::Stop { no_block }, |unit, on| format!("Unit {unit} loaded on {on}")),
        Operation::Restart => {
            (Step::Restart { no_block }, |unit, on| format!("Unit {unit} launched on {on}"))
        }
        Operation::Destroy => (Step::Destroy, |unit, _| format!("Destroyed {unit}")),
        Operation::Unload => return Err(no_scheduler()),
    };
    change(fleet, units, output, step, operation.verb(), message)
}

/// Determines each unit's content, from its local file or from the copy that was already submitted. The
/// second value is `false` if some unit has no usable content; each such unit is reported.
fn wanted(
    known: &[Candidate<'_>],
    requested: Vec<RequestedUnit>,
    replace: bool,
    output: &mut dyn Console,
) -> (Vec<UnitToPlace>, bool) {
    let mut wanted = Vec::new();
    let mut all_ok = true;
    for RequestedUnit { name, file, is_from_template, .. } in requested {
        let mut there = text_of(known, &name);
        if let (Some(text), Some(file)) = (&there, &file)
            && text != file
            && !replace
        {
            output.note(&difference_warning(&name, is_from_template));
        } else if file.is_some() {
            there = None;
        }
        if there.is_none()
            && let Some(error) = file.as_deref().and_then(unreadable)
        {
            report_failure(&name, &error, output);
            all_ok = false;
            continue;
        }
        let Some(text) = there.or(file) else {
            report_failure(&name, &fault("no machine has this unit", "give the path of its file"), output);
            all_ok = false;
            continue;
        };
        if let Some(key) = first_key(&text) {
            let advice = "turn it on with `corediscover fleet up --scheduler`, and do not use --no-scheduler";
            report_failure(&name, &fault(format!("{key}= needs the scheduler"), advice), output);
            all_ok = false;
            continue;
        }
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
                all_ok = false;
            }
        }
    }
    (wanted, all_ok)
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
    output: &mut dyn Console,
    step: impl Fn(&UnitToPlace, usize) -> (Step, String),
) -> bool {
    let missing: Vec<&str> = fleet.failed.iter().map(String::as_str).collect();
    let mut all_ok = true;
    for (unit, places) in wanted.iter().zip(schedule(&fleet.known(), wanted, &missing)) {
        match places {
            Ok(places) => {
                for (at, number) in places.into_iter().enumerate() {
                    let (step, message) = step(unit, number);
                    // A global unit is reported once, not once per machine.
                    let message = (at == 0 || !unit.asks.global).then_some(message);
                    work.entry(number).or_default().push((unit.name.clone(), step, message));
                }
            }
            Err(why) => {
                let advice = "`corediscover fleet list-machines` shows the metadata, `list-unit-files` shows where units are";
                report_failure(&unit.name, &fault(why, advice), output);
                all_ok = false;
            }
        }
    }
    all_ok
}

/// Applies one step to units that the machines already have.
fn change(
    fleet: &mut Fleet,
    units: &[String],
    output: &mut dyn Console,
    step: Step,
    verb: &str,
    message: impl Fn(&str, &str) -> String,
) -> anyhow::Result<u8> {
    let mut work = StepsByMachine::new();
    let mut all_ok = true;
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
            all_ok = false;
        }
        let global = text_of(&known, unit)
            .is_some_and(|text| Requirements::read(unit, &text).is_ok_and(|rules| rules.global));
        for (at, number) in places.into_iter().enumerate() {
            let on = tables::place(&fleet.machines[number].place(), &View::default());
            let has = |there: &&UnitRecord| there.name == *unit && there.desired == Desired::Inactive;
            let is_only_submitted = fleet.machines[number].survey.units.iter().any(|there| has(&there));
            let line = match step {
                Step::Stop { .. } if is_only_submitted && !global => Some(format!("Unit {unit} inactive")),
                Step::Destroy => (at == 0).then(|| message(unit, &on)),
                _ if global => (at == 0).then(|| format!("Triggered global unit {unit} {verb}")),
                _ => Some(message(unit, &on)),
            };
            work.entry(number).or_default().push((unit.clone(), step.clone(), line));
        }
    }
    run_steps(fleet, &work, all_ok, output)
}

/// Runs the steps on all machines in parallel and reports the results.
fn run_steps(
    fleet: &mut Fleet,
    work: &StepsByMachine,
    all_ok: bool,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let mut all_ok = all_ok;
    let numbers: Vec<usize> = work.keys().copied().collect();
    let done = fleet.on(
        &numbers,
        |number, machine| {
            machine.check_root()?;
            let steps: Vec<_> = work[&number].iter().map(|(unit, step, _)| (unit.as_str(), step)).collect();
            Ok(machine.carry_out_all(&steps))
        },
        |_| None,
        output,
    );
    for (number, results) in done {
        for ((_, _, message), result) in work[&number].iter().zip(results) {
            match (result, message) {
                (Ok(()), Some(message)) => output.data(&format!("{message}\n"))?,
                (Ok(()), None) => {}
                (Err(error), _) => {
                    report_failure(&fleet.machines[number].target.name, &error, output);
                    all_ok = false;
                }
            }
        }
    }
    Ok(if all_ok { fleet.code() } else { EXIT_FAILED })
}
