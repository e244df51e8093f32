//! `fleet unpin`, which removes a unit's pin or moves it to another machine.

use super::drain::find_node;
use super::pins::{all_files, has_rule, with_followers};
use super::progress::finish;
use super::{Backend, Cluster};
use crate::cli::fleet::machines::MachineArgs;
use crate::cli::fleet::units::WaitArgs;
use crate::cli::{EXIT_FINE, Output};
use crate::hint::fault;
use crate::model::fleet::schedule::whole_name;
use crate::model::scheduler::change::Change;
use crate::model::scheduler::forecast::Forecast;
use crate::model::scheduler::overview::Overview;
use crate::model::scheduler::rows::Phase;
use crate::model::scheduler::volumes::unprotected;
use crate::model::shell::{command_line, quote};

#[derive(clap::Args)]
pub(in crate::cli::fleet) struct Args {
    /// Name or file of the unit.
    unit: String,
    /// Pin the unit to this machine instead, for example after you have restored its data there.
    #[arg(long, value_name = "HOST")]
    to: Option<String>,
    /// Continue even if the unit's machine still works.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub(in crate::cli::fleet) fn run(
    machines: &MachineArgs,
    args: &Args,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let (wait, names) = (args.wait.duration()?, [whole_name(&args.unit)]);
    let [name] = &names;
    let mut backend = Backend::open(machines, output)?;
    let cluster = backend.cluster()?;
    let overview = cluster.overview()?;
    let to = args.to.as_ref().map(|host| find_node(&cluster, &overview, host)).transpose()?;
    let pin = overview.pins.get(name).ok_or_else(|| {
        fault(
            format!("{name} is not pinned, or the agent is too old to report pins"),
            "`corediscover explain UNIT` on a member shows a unit's pin",
        )
    })?;
    if let Some(node) = to.as_ref().filter(|node| !overview.pinnable.contains(*node)) {
        return Err(fault(
            format!("{node} reports no disk marker, so it cannot run pinned units"),
            "upgrade it with `corediscover fleet up`",
        ));
    }
    let may_move = match &to {
        Some(node) => *node != pin.node,
        None => cluster.files(&names)?.values().any(has_rule),
    };
    if may_move && pin.problem.is_none() && !args.force {
        return Err(fault(
            format!("nothing was changed: {} still has the data of {name}", pin.node),
            "add --force to let the unit start on another machine. Its data is not copied",
        ));
    }
    let warnings = if may_move { check_move(&cluster, &overview, name, to.as_deref())? } else { Vec::new() };
    cluster.change(vec![Change::Unpin { name: name.clone(), to: to.clone() }])?;
    output.data(
        &to.map_or_else(|| format!("Unpinned {name}\n"), |node| format!("Pinned {name} to {node}\n")),
    )?;
    if may_move {
        output.note(&format!("note: no data was copied from {}", pin.node));
    }
    for warning in warnings {
        output.note(&format!("WARNING: {warning}"));
    }
    if overview.units.contains_key(name) {
        finish(&cluster, &names, "unpin", wait, output)
    } else {
        Ok(EXIT_FINE)
    }
}

/// Fails if the move would leave the unit without a machine, or restart a running unit without its data. Otherwise
/// it returns warnings about the other units that are affected.
fn check_move(
    cluster: &Cluster<'_>,
    overview: &Overview,
    name: &str,
    to: Option<&str>,
) -> anyhow::Result<Vec<String>> {
    let (files, pin) = (all_files(cluster, overview)?, &overview.pins[name]);
    let mut forecast = Forecast::of_unpinning(overview, &files, name, to)?;
    // If the old machine or its disk is lost, the units are already down, and nothing may delay their recovery.
    if pin.problem.is_none() {
        refuse_harm(overview, &forecast, name)?;
    }
    let names = [name.to_owned()];
    let mut warnings = Vec::new();
    // The forecast omits the followers that have no machine now, but their data is on the old machine too.
    for follower in with_followers(&files, &names).into_keys().filter(|follower| *follower != name) {
        let volumes = unprotected(follower, &files[follower].text).join(", ");
        match overview.pins.get(follower) {
            Some(own) if Some(own.node.as_str()) != to => {
                forecast.unplaced.remove(follower);
                warnings.push(format!(
                    "{follower} follows {name}, but stays pinned to {}. To move it too, copy its data, and run \
                     `corediscover fleet unpin {} --to {} --force`",
                    own.node,
                    quote(follower),
                    to.unwrap_or("HOST")
                ));
            }
            None if !volumes.is_empty() => {
                let location = format!("{follower} keeps data on {} ({volumes})", pin.node);
                forecast.stranded.insert(follower.clone(), location);
            }
            _ => {}
        }
    }
    forecast.unplaced.remove(name);
    warnings.extend(
        forecast.stranded.values().map(|location| format!("{location}, which is not copied when it moves")),
    );
    warnings.extend(
        forecast.unplaced.iter().map(|(other, reasons)| format!("{other} loses its machine, and {reasons}")),
    );
    Ok(warnings)
}

fn refuse_harm(overview: &Overview, forecast: &Forecast, name: &str) -> anyhow::Result<()> {
    if let Some(reasons) = forecast.unplaced.get(name) {
        return Err(fault(
            format!("nothing was changed, because {name} would stay down after the move: {reasons}"),
            "if the reason names another unit, unload or move that unit first. To change this unit's rules, stop \
             it, edit its file, and run `corediscover fleet load --replace FILE`",
        ));
    }
    let running =
        forecast.stranded.iter().filter(|(other, _)| overview.units[*other].desired == Phase::Launched);
    let (names, locations): (Vec<&str>, Vec<&str>) =
        running.map(|(other, location)| (other.as_str(), location.as_str())).unzip();
    if names.is_empty() {
        return Ok(());
    }
    Err(fault(
        format!(
            "nothing was changed, because other units would move too, and restart without their data:\n  {}",
            locations.join("\n  ")
        ),
        format!(
            "run `corediscover fleet stop {}`, copy that data too, and repeat this command",
            command_line(&names)
        ),
    ))
}
