//! Prints failures and alarms while a command continues.

use corediscover_base::table::indented;
use corediscover_catalog::schedule::detail::expanded;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::console::Console;
use corediscover_host::hint;

/// Prints the error of one unit or machine, always with a hint.
pub fn report_failure(name: &str, error: &anyhow::Error, output: &mut dyn Console) {
    let mut report = hint::report(error);
    if !report.contains(&format!("\n{}", hint::HINT_PREFIX)) {
        report.push('\n');
        report.push_str(hint::HINT_PREFIX);
        report.push_str("run the same command again, or log in to the machine to investigate");
    }
    output.note(&report.replacen("error: ", &format!("error: {name}: "), 1));
}

/// Prints the problems that fleetctl's tables have no column for.
pub fn note_alarms(overview: &Overview, output: &mut dyn Console) {
    for alarm in &overview.alarms {
        output.note(&format!("warning: {}: {}", alarm.message, indented(&expanded(&alarm.cause))));
    }
    for (node, machine) in overview.machines.iter().filter(|(_, machine)| !machine.unmanaged.is_empty()) {
        let names: Vec<&str> = machine.unmanaged.iter().map(String::as_str).collect();
        output.note(&format!(
            "note: {node} also has units that were started over SSH: {}. `corediscover fleet adopt` hands them to the scheduler",
            names.join(", ")
        ));
    }
}
