//! `fleet doctor`: runs `doctor` on all machines, and merges their reports.

use corediscover_base::shell::command_line;
use corediscover_host::console::{Console, EXIT_FAILED};
use serde_json::json;

use super::connected::Fleet;
use super::machines::MachineOptions;
use crate::model::coverage::Coverage;
use crate::model::examination::{Common, duplicates, has_error, text, together};
use crate::model::failed_units;

/// Options of `fleet doctor`. The command's help describes the flags with the same names.
pub struct Options {
    pub hosts: Vec<String>,
    pub json: bool,
    pub full: bool,
}

/// Exits with status 1 if there is an error or a machine could not be checked.
pub fn run(machines: &MachineOptions, options: &Options, output: &mut dyn Console) -> anyhow::Result<u8> {
    let machines = &machines.overridden_by(&options.hosts);
    let mut fleet = Fleet::reach_hosts("doctor", &options.hosts, machines, output)?;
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
    if options.json && options.full {
        let mut document = json!(coverage);
        document["findings"] = json!(findings);
        document["summary"] = json!(summary);
        output.data(&format!("{document:#}\n"))?;
    } else if options.json {
        output.data(&(serde_json::to_string_pretty(&findings)? + "\n"))?;
        if !coverage.is_complete() {
            output.note(&summary);
        }
    } else {
        let open = if options.full { coverage.open_text() } else { String::new() };
        let findings: Vec<Common> = findings.iter().map(|common| from_here(common, &fleet)).collect();
        output.report(&format!("{open}{}{}{summary}\n", text(&findings), coverage.skipped_text()))?;
    }
    Ok(if has_error(&findings) { EXIT_FAILED } else { fleet.code() })
}

/// Turns a fix for root on the machine into one for the workstation. Many findings are about the whole cluster, so it runs on
/// the first machine only.
fn from_here(common: &Common, fleet: &Fleet) -> Common {
    let mut common = common.clone();
    let fix = common.finding.fix.as_str();
    let machine = fleet.machines.iter().find(|machine| common.machines.first() == Some(&machine.target.name));
    if let Some(machine) = machine.filter(|_| is_for_reporting_machine(fix)) {
        let ssh = ["corediscover", "fleet", "ssh", &machine.target.name];
        let more = if common.machines.len() > 1 { " # then check the other machines again" } else { "" };
        // Under sudo, the machine has already quoted the fix as one command.
        let command = if fix.starts_with("sudo sh -c ") {
            fix.to_owned()
        } else {
            let sudo = (machine.survey.user != 0).then_some("sudo");
            command_line(&sudo.into_iter().chain(["sh", "-c", fix]).collect::<Vec<_>>())
        };
        common.finding.fix = format!("{} {command}{more}", command_line(&ssh));
    }
    common
}

/// A comment such as `# on the clone` names another place, and running that fix on the reporting machine could do harm.
fn is_for_reporting_machine(fix: &str) -> bool {
    let is_for_workstation =
        ["fleet", "app", "deploy"].iter().any(|name| fix.starts_with(&format!("corediscover {name}")));
    let names_place = [" # on ", " # in "].iter().any(|comment| fix.contains(comment));
    !is_for_workstation && !names_place && !fix.starts_with('#')
}

#[cfg(test)]
mod tests {
    use super::is_for_reporting_machine;

    #[test]
    fn fix_for_another_machine_is_not_sent_to_the_one_that_has_reported_it() {
        assert!(is_for_reporting_machine(
            "sudo sh -c 'systemctl start docker' # after solving the cause above"
        ));
        assert!(!is_for_reporting_machine("sudo sh -c 'corediscover operator reset' # on the clone"));
        assert!(!is_for_reporting_machine("corediscover fleet up --network"));
    }
}
