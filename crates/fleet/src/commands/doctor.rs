//! `fleet doctor`: runs `doctor` on all machines, and merges their reports.

use serde_json::json;

use super::Fleet;
use super::machines::MachineArgs;
use crate::cli::{EXIT_FAILED, Output};
use crate::model::fleet::coverage::Coverage;
use crate::model::fleet::examination::{duplicates, has_error, text, together};
use crate::model::fleet::failed_units;

/// Arguments of `doctor`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Machines as [user@]host[:port]. An alternative to --machines or --vagrant.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the comment is help text")]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// Print the findings as a JSON array.
    #[arg(long)]
    json: bool,
    /// Also list each machine's open ports. With --json, print an object that includes the skipped checks.
    #[arg(long)]
    full: bool,
}

/// Exits with status 1 if there is an error or a machine could not be checked.
pub(super) fn run(machines: &MachineArgs, args: &Args, output: &mut Output) -> anyhow::Result<u8> {
    let mut fleet = Fleet::reach_these(&machines.or_hosts("doctor", &args.hosts)?, machines, output)?;
    let all: Vec<usize> = (0..fleet.machines.len()).collect();
    let examined = fleet.on(&all, |_, machine| machine.examine(), |_| None, output);
    let name = |number: usize| fleet.machines[number].target.name.clone();
    let clocks: Vec<_> = examined.iter().map(|(number, (_, clock))| (name(*number), *clock)).collect();
    let reports: Vec<_> = examined.into_iter().map(|(number, (report, _))| (name(number), report)).collect();
    let findings =
        [failed_units::of(&fleet.known()), together(&reports, &clocks), duplicates(&fleet.known())].concat();
    super::exposure::note_reports(&reports, output);
    let coverage = Coverage::of(&reports, &clocks, &fleet.failed);
    let summary = if findings.is_empty() && coverage.is_complete() {
        let names: Vec<&str> = reports.iter().map(|(name, _)| name.as_str()).collect();
        format!("no problems found on {}", names.join(", "))
    } else {
        coverage.summary(&findings)
    };
    if args.json && args.full {
        let mut document = json!(coverage);
        document["findings"] = json!(findings);
        document["summary"] = json!(summary);
        output.data(&format!("{document:#}\n"))?;
    } else if args.json {
        output.data(&(serde_json::to_string_pretty(&findings)? + "\n"))?;
        if !coverage.is_complete() {
            output.note(&summary);
        }
    } else {
        let open = if args.full { coverage.open_text() } else { String::new() };
        output.data(&format!("{open}{}{}{summary}\n", text(&findings), coverage.skipped_text()))?;
    }
    Ok(if has_error(&findings) { EXIT_FAILED } else { fleet.code() })
}
