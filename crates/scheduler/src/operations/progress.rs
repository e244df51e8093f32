//! Waits for units to reach their desired states, and prints fleetctl's lines for them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use corediscover_base::duration;
use corediscover_base::shell::quote;
use corediscover_catalog::schedule::detail::{self, NO_IMAGE, NOT_RUNNING, PULL_FAILED};
use corediscover_catalog::schedule::messages::Health;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::rows::{Drain, Phase};
use corediscover_catalog::schedule::transfers::Transfer;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint::fault;

use super::cluster::Cluster;
use super::report::report_failure;
use crate::fleetctl::scheduled::{is_online, place};
use crate::fleetctl::tables::{self, View};
use crate::model::companions;
pub(super) use crate::model::progress::{Progress, progress};

/// A command explains its delay after this time.
const QUIET_TIME: Duration = Duration::from_secs(10);

pub(super) fn transfer_advice(name: &str, Transfer { from, to, .. }: &Transfer) -> String {
    let command = format!("corediscover fleet move {}", quote(name));
    format!(
        "wait for the move. If it was interrupted, `{command} {}` finishes it, and `{command} --cancel` keeps the unit \
         on {from}",
        quote(to)
    )
}

/// fleetctl's line for a unit that has reached its state.
pub(super) fn result_line(overview: &Overview, name: &str, verb: &str) -> String {
    let Some(unit) = overview.units.get(name) else { return format!("Destroyed {name}\n") };
    let state = unit.desired.word();
    match unit.current().next() {
        _ if unit.global => format!("Triggered global unit {name} {verb}\n"),
        Some((node, _)) => {
            format!("Unit {name} {state} on {}\n", tables::place(&place(overview, node), &View::default()))
        }
        None => format!("Unit {name} {state}\n"),
    }
}

/// Waits for all units and reports each result. Without `wait`, it only reports that the changes were made.
pub fn finish(
    cluster: &Cluster<'_>,
    names: &[String],
    verb: &str,
    wait: Option<Duration>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    finish_with(cluster, names, verb, wait, &BTreeMap::new(), output)
}

/// Keeps a result line from implying that a changed local file is in use. `had_state` is `None` if there is no such
/// file, and otherwise says whether the command had nothing to do.
pub(super) fn qualified(line: String, name: &str, had_state: Option<bool>) -> String {
    match had_state {
        None => line,
        Some(true) => format!("Unit {name} unchanged: it keeps the file in the registry\n"),
        Some(false) => format!("{} with the file in the registry, not the local file\n", line.trim_end()),
    }
}

/// Like [`progress`], but fails if the unit is no longer meant to have the state that `verb` requested.
fn outcome(overview: &Overview, name: &str, verb: &str) -> Progress {
    let desired = overview.units.get(name).map(|unit| unit.desired);
    let is_intended = match verb {
        "start" | "restart" => desired == Some(Phase::Launched),
        "load" => desired >= Some(Phase::Loaded),
        "stop" => desired < Some(Phase::Launched),
        "unload" => desired < Some(Phase::Loaded),
        "destroy" => desired.is_none(),
        _ => true,
    };
    if is_intended {
        progress(overview, name, None, false)
    } else {
        Progress::Failed("another command has changed its state meanwhile".to_owned())
    }
}

/// The advice for a unit that lacks another one. An error while reading its file must not hide the command's result.
fn companion_advice(cluster: &Cluster<'_>, overview: &Overview, name: &str) -> Option<String> {
    overview.units.get(name).filter(|unit| unit.desired > Phase::Inactive)?;
    let files = cluster.files(&[name.to_owned()]).ok()?;
    companions::advice(overview, name, &files.get(name)?.text)
}

/// Prints the facts that the result line of a successful command leaves out.
fn note_caveats(cluster: &Cluster<'_>, overview: &Overview, name: &str, output: &mut dyn Console) {
    let Some(unit) = overview.units.get(name) else { return };
    for (node, copy) in unit.current() {
        if !is_online(overview, node) {
            output.note(&format!(
                "warning: {node} sends no heartbeats, so {name} changes there only when it returns"
            ));
        } else if copy.state.has_finished() || detail::cause(&copy.state.detail) == NOT_RUNNING {
            output.note(&format!(
                "note: {name} is not running on {node}: it has already finished, or systemd has skipped it"
            ));
        }
    }
    if let Some(reasons) = overview.skip_reasons(name) {
        output.note(&format!("warning: {name} is missing on some machines, until they fit: {reasons}"));
    }
    // systemd starts a socket with `Accept=yes` even without its template, and then fails at the first connection.
    if unit.desired == Phase::Launched
        && name.rsplit('.').next() == Some("socket")
        && let Some(advice) = companion_advice(cluster, overview, name)
    {
        output.note(&format!("warning: {advice}"));
    }
}

/// Like [`finish`]. `ignored` has the units whose changed local file was not used; see [`qualified`].
pub(super) fn finish_with(
    cluster: &Cluster<'_>,
    names: &[String],
    verb: &str,
    wait: Option<Duration>,
    ignored: &BTreeMap<String, bool>,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let Some(wait) = wait else {
        let overview = cluster.overview()?;
        for name in names {
            let global =
                if overview.units.get(name).is_some_and(|unit| unit.global) { "global " } else { "" };
            let line = format!("Triggered {global}unit {name} {verb}\n");
            output.data(&qualified(line, name, ignored.get(name).copied()))?;
        }
        return Ok(EXIT_SUCCESS);
    };
    let (begin, mut noted) = (Instant::now(), BTreeSet::new());
    let overview = cluster.poll(wait, |overview| {
        let mut is_done = true;
        for name in names {
            let Progress::Waiting(reason) = outcome(overview, name, verb) else { continue };
            is_done = false;
            if begin.elapsed() >= QUIET_TIME && noted.insert(name) {
                output.note(&format!("waiting for {name} ({reason})"));
            }
        }
        is_done
    })?;
    let mut code = EXIT_SUCCESS;
    for name in names {
        let reason = match outcome(&overview, name, verb) {
            Progress::Done => {
                output.data(&qualified(
                    result_line(&overview, name, verb),
                    name,
                    ignored.get(name).copied(),
                ))?;
                note_caveats(cluster, &overview, name, output);
                continue;
            }
            Progress::Waiting(reason) => format!("not finished after {} ({reason})", duration::format(wait)),
            Progress::Failed(reason) => detail::expanded(&reason),
        };
        let advice = if let Some(transfer) = overview.transfer_of(name) {
            transfer_advice(name, transfer)
        } else if reason.contains(PULL_FAILED) || reason.contains(NO_IMAGE) {
            "correct the image's name, or send the image with `corediscover fleet push IMAGE`. For a private registry, \
             run `docker login`, make sure that [X-Fleet] has AttachLogin=REGISTRY, and use `start --replace`".to_owned()
        } else if reason.contains("(fleet push)") {
            "send the image with `corediscover fleet push IMAGE`; the unit starts as soon as a machine fits"
                .to_owned()
        } else if overview.pins.get(name).is_some_and(|pin| pin.problem.is_some()) {
            format!(
                "the unit waits for its machine. If a machine has its current data, run `corediscover fleet unpin {name} --to \
                 HOST`; omit --to if the data is gone for good"
            )
        } else if let Some(pin) = overview
            .pins
            .get(name)
            .filter(|pin| overview.machines.get(&pin.node).is_some_and(|home| home.drain != Drain::Off))
        {
            format!("run `corediscover fleet undrain {}`", pin.node)
        } else if let Some(advice) = companion_advice(cluster, &overview, name) {
            advice
        } else if overview.units.get(name).is_some_and(|unit| unit.copies.is_empty()) {
            format!(
                "the scheduler places it as soon as a machine fits; `corediscover fleet destroy {name}` removes it"
            )
        } else if overview
            .units
            .get(name)
            .is_some_and(|unit| unit.current().any(|(_, copy)| copy.state.health == Health::Refused))
        {
            "remove the cause on that machine, or sign the file with an allowed key by adding --replace"
                .to_owned()
        } else {
            format!(
                "the change stays in effect; see `corediscover fleet list-units` and `corediscover fleet journal {name}`"
            )
        };
        report_failure(name, &fault(reason, advice), output);
        code = EXIT_FAILED;
    }
    Ok(code)
}
