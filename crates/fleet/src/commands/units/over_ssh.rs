//! The commands that change units: their arguments, and their implementation over SSH.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;

use super::machines::{MachineArgs, time};
use super::scheduled::control::{self, Operation};
use super::scheduled::deploy::{self, Options};
use super::scheduled::{Backend, Mode, no_scheduler};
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
use crate::model::scheduler::rows::Phase;
use crate::model::scheduler::validation::warnings;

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
    /// Accepted for scripts that were written for fleetctl; the command never waits for a unit.
    #[allow(dead_code, reason = "the flag asks for the only behaviour")]
    #[arg(long, hide = true)]
    no_block: bool,
}

/// Arguments of `load` and `start`.
#[derive(clap::Args)]
pub(super) struct StartArgs {
    /// Unit files, names of submitted units, or instances of templates.
    #[arg(required = true, value_name = "FILE|UNIT")]
    units: Vec<String>,
    /// Replace a submitted unit if its file differs. With the scheduler, `start` replaces running units one at a
    /// time, and restores them if one fails.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Arguments of the commands for existing units.
#[derive(clap::Args)]
pub(super) struct NamesArgs {
    /// Names or files of units.
    #[arg(required = true, value_name = "UNIT")]
    pub(super) units: Vec<String>,
    #[command(flatten)]
    pub(super) wait: WaitArgs,
}

#[derive(clap::Args)]
pub(super) struct WaitArgs {
    /// Do not wait until the units have stopped or started.
    #[arg(long)]
    no_block: bool,
    /// How long to wait for the scheduler's units; in a rolling update, for each of them.
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    wait: String,
    /// fleetctl's form of --wait, in half seconds. 0 waits forever, and a negative number does not wait.
    #[arg(long, hide = true, allow_negative_numbers = true)]
    block_attempts: Option<i32>,
}

impl WaitArgs {
    /// `None` if the command must not wait.
    pub(super) fn duration(&self) -> anyhow::Result<Option<Duration>> {
        let wait = match self.block_attempts.map(u32::try_from) {
            None => Some(time("--wait", &self.wait, "invalid value of --wait")?),
            Some(Ok(0)) => Some(Duration::MAX),
            Some(attempts) => attempts.ok().map(|attempts| Duration::from_millis(500) * attempts),
        };
        Ok(wait.filter(|_| !self.no_block))
    }
}

/// A unit that the user named.
pub(super) struct RequestedUnit {
    pub(super) name: String,
    /// The file's content, if the argument was a file.
    pub(super) file: Option<String>,
    /// Whether that file is the unit's template.
    pub(super) is_from_template: bool,
}

/// The steps to run, by machine index. Each step has the unit's name and the message to print on success.
type StepsByMachine = BTreeMap<usize, Vec<(String, Step, Option<String>)>>;

pub(super) fn submit(machines: &MachineArgs, args: SubmitArgs, output: &mut Output) -> anyhow::Result<u8> {
    let asked = args
        .units
        .iter()
        .map(|unit| read(unit, args.replace && template_of(&whole_name(unit)).is_none()))
        .collect::<anyhow::Result<Vec<_>>>()?;
    note_warnings(&asked, output);
    let options = Options { desired: Phase::Inactive, replace: args.replace, wait: None };
    let mut backend = Backend::open(machines, output)?;
    let fleet = match backend.mode() {
        Mode::Scheduler(cluster) => return deploy::run(&cluster, machines, asked, &options, output),
        Mode::Ssh(fleet) => fleet,
    };
    let (wanted, mut fine) = wanted(&fleet.known(), asked, args.replace, output);
    let mut work = StepsByMachine::new();
    fine &= place(fleet, &wanted, &mut work, output, |unit, _| {
        let said = if unit.asks.global {
            format!("Triggered global unit {} submit", unit.name)
        } else {
            format!("Unit {} inactive", unit.name)
        };
        (Step::Submit { text: unit.text.clone() }, said)
    });
    finish(fleet, &work, fine, output)
}

/// Prints the warnings about each local file once, even if several instances share the file.
fn note_warnings(units: &[RequestedUnit], output: &mut Output) {
    let mut files = BTreeMap::new();
    for unit in units {
        let name =
            template_of(&unit.name).filter(|_| unit.is_from_template).unwrap_or_else(|| unit.name.clone());
        files.insert(name, unit.file.as_deref().unwrap_or_default());
    }
    for (name, text) in files {
        for warning in warnings(text) {
            output.note(&format!("WARNING: {name}: {warning}"));
        }
    }
}

/// Reads the units of `load` and `start`, which cannot be templates.
fn read_startable(args: &StartArgs, desired: Phase) -> anyhow::Result<(Vec<RequestedUnit>, Options)> {
    let asked = args.units.iter().map(|unit| read(unit, false)).collect::<anyhow::Result<Vec<_>>>()?;
    // A socket with `Accept=yes` needs its template on the machine.
    let serves_socket = |template: &str| {
        let sockets = [".socket", "@.socket"].map(|suffix| template.replace("@.service", suffix));
        let mut others = asked.iter().filter(|other| !is_template(&other.name));
        desired == Phase::Loaded
            && others.any(|other| {
                sockets.contains(&template_of(&other.name).unwrap_or_else(|| other.name.clone()))
            })
    };
    if let Some(template) = asked.iter().find(|asked| is_template(&asked.name) && !serves_socket(&asked.name))
    {
        let (name, instance) = (&template.name, template.name.replace("@.", "@1."));
        let error = fault(
            format!("{name} is a template"),
            format!(
                "submit it, then start an instance: {instance}. For a socket with Accept=yes, `load` the socket \
                 and its template in one command, and start the socket"
            ),
        );
        return Err(error.context(Usage("a template cannot be started")));
    }
    Ok((asked, Options { desired, replace: args.replace, wait: args.wait.duration()? }))
}

pub(super) fn load(machines: &MachineArgs, args: &StartArgs, output: &mut Output) -> anyhow::Result<u8> {
    let (asked, options) = read_startable(args, Phase::Loaded)?;
    note_warnings(&asked, output);
    deploy::run(&Backend::open(machines, output)?.cluster()?, machines, asked, &options, output)
}

pub(super) fn start(machines: &MachineArgs, args: &StartArgs, output: &mut Output) -> anyhow::Result<u8> {
    let (asked, options) = read_startable(args, Phase::Launched)?;
    note_warnings(&asked, output);
    let mut backend = Backend::open(machines, output)?;
    super::exposure::note_units(&mut backend, &asked, output)?;
    let fleet = match backend.mode() {
        Mode::Scheduler(cluster) => return deploy::run(&cluster, machines, asked, &options, output),
        Mode::Ssh(fleet) => fleet,
    };
    let local: BTreeMap<String, String> =
        asked.iter().filter_map(|unit| Some((unit.name.clone(), unit.file.clone()?))).collect();
    let (wanted, mut fine) = wanted(&fleet.known(), asked, args.replace, output);
    for unit in wanted.iter().filter(|unit| !unit.asks.replaces.is_empty()) {
        let (name, others) = (&unit.name, unit.asks.replaces.join(" "));
        output.note(&format!(
            "WARNING: {name}: Replaces= has no effect, so {others} keeps running. To stop it, run \
             `corediscover fleet stop {others}`"
        ));
    }
    for unit in &wanted {
        if unit.asks.exclusive {
            output.note(&format!(
                "WARNING: {}: Exclusive= has no effect without `corediscover fleet up --scheduler`",
                unit.name
            ));
        }
        if unit.asks.pinned {
            output.note(&format!(
                "WARNING: {}: without `corediscover fleet up --scheduler`, Pinned= holds only until the unit is \
                 destroyed or its machine is left out of the list. MachineID= holds in those cases too",
                unit.name
            ));
        }
        for (machine, why) in misfits(&fleet.known(), unit) {
            let name = &unit.name;
            output.note(&format!(
                "WARNING: {name} stays on {machine}, which does not meet the requirements of its new file: {why}. \
                 To move it, run `corediscover fleet destroy {name}` and start its file again"
            ));
        }
    }
    let mut work = StepsByMachine::new();
    fine &= place(fleet, &wanted, &mut work, output, |unit, number| {
        let machine = &fleet.machines[number];
        let on = tables::place(&machine.place(), &View::default());
        let said = if unit.asks.global {
            format!("Triggered global unit {} start", unit.name)
        } else {
            format!("Unit {} launched on {on}", unit.name)
        };
        let is_ignored = local.get(&unit.name).is_some_and(|file| *file != unit.text);
        let said =
            if is_ignored { said + " with the file in the registry, not the local file" } else { said };
        (Step::Start { text: unit.text.clone(), no_block: options.wait.is_none() }, said)
    });
    finish(fleet, &work, fine, output)
}

pub(super) fn control(
    machines: &MachineArgs,
    args: &NamesArgs,
    operation: Operation,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let wait = args.wait.duration()?;
    let mut backend = Backend::open(machines, output)?;
    let fleet = match backend.mode() {
        Mode::Scheduler(cluster) => return control::run(&cluster, &args.units, operation, wait, output),
        Mode::Ssh(fleet) => fleet,
    };
    let no_block = wait.is_none();
    let (step, said): (Step, fn(&str, &str) -> String) = match operation {
        Operation::Stop => (Step::Stop { no_block }, |unit, on| format!("Unit {unit} loaded on {on}")),
        Operation::Restart => {
            (Step::Restart { no_block }, |unit, on| format!("Unit {unit} launched on {on}"))
        }
        Operation::Destroy => (Step::Destroy, |unit, _| format!("Destroyed {unit}")),
        Operation::Unload => return Err(no_scheduler()),
    };
    change(fleet, &args.units, output, step, operation.verb(), said)
}

/// Interprets an argument as a unit file or a unit name, and reads the file if there is one. A missing suffix
/// such as `.service` is added, unless the path exists without it.
pub(super) fn read(unit: &str, must_be_file: bool) -> anyhow::Result<RequestedUnit> {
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
        return Ok(RequestedUnit { name, file: None, is_from_template: false });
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
    Ok(RequestedUnit { name, file: Some(text), is_from_template: file != path })
}

/// The warning that fleet prints about a changed file, with the name of the file that was read.
pub(super) fn difference_warning(name: &str, is_from_template: bool) -> String {
    let file = template_of(name).filter(|_| is_from_template).unwrap_or_else(|| name.to_owned());
    format!(
        "WARNING: Unit {name} in registry differs from local unit file {file}. Add --replace to override."
    )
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
    for RequestedUnit { name, file, is_from_template } in asked {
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
    fleet: &mut Fleet,
    units: &[String],
    output: &mut Output,
    step: Step,
    verb: &str,
    said: impl Fn(&str, &str) -> String,
) -> anyhow::Result<u8> {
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
    finish(fleet, &work, fine, output)
}

/// Runs the steps on all machines in parallel and reports the results.
fn finish(fleet: &mut Fleet, work: &StepsByMachine, fine: bool, output: &mut Output) -> anyhow::Result<u8> {
    let mut fine = fine;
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
