//! Merges the logs of templates from all working machines of a cluster, for `app logs`.

use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::console::{Console, EXIT_FAILED, EXIT_SUCCESS};
use corediscover_scheduler::fleetctl::scheduled::is_online;

use super::merged::{Printer, parse_format, print_from};
use super::reader::Query;
use super::{DEFAULT_LINES, Options, UnitNamer, parse_since, zones};
use crate::commands::locate::{is_silent, unlisted};
use crate::commands::session::Session;
use crate::model::journal::filters::selects;

/// The lines of a machine that is down are not expected, so they do not affect the exit status.
pub fn run_in_session(
    session: Session<'_>,
    overview: &Overview,
    mut options: Options,
    name_of: UnitNamer,
    output: &mut dyn Console,
) -> anyhow::Result<u8> {
    let since = options.since.as_deref().map(parse_since).transpose()?;
    options.lines = options.lines.or(since.is_none().then_some(DEFAULT_LINES));
    let format = parse_format(options.output.as_deref())?;
    let is_selected = |unit: &&String| options.units.iter().any(|name| selects(name, unit));
    let known: Vec<&String> = overview.units.keys().filter(is_selected).collect();
    let (mut code, mut without_agent) = (EXIT_SUCCESS, Vec::new());
    for (node, view) in overview.machines.iter().filter(|(node, _)| session.machine(overview, node).is_none())
    {
        if is_silent(view) {
            let state = view.presence.word();
            output.note(&format!("note: the lines from {node} are missing, because its state is {state}"));
        } else if is_online(overview, node) {
            output.note(&format!(
                "warning: the lines from {node} are missing, because there is no SSH connection to it"
            ));
            if known.iter().any(|unit| overview.units[*unit].copies.contains_key(node)) {
                code = EXIT_FAILED;
            }
        } else {
            without_agent.push(node.as_str());
        }
    }
    // The containers of such a machine may still run.
    let more =
        unlisted::reach(&without_agent, session.machines().first(), overview, session.options, output)?;
    if !more.failed.is_empty() {
        code = EXIT_FAILED;
    }
    let mut machines = session.into_fleet().machines;
    machines.extend(more.machines);
    let known = known.into_iter().cloned().collect();
    let query = Query { options, since, known, format, zone: zones::local(), name_of };
    print_from(machines, query, Printer { output, unknown: Vec::new(), code })
}
