//! Reports the scheduler's alarms: units that do not run, and machines that it cannot use.

use std::collections::BTreeMap;

use corediscover_base::shell::quote;
use corediscover_catalog::schedule::alarms::{explain_command, log_command};
use corediscover_catalog::schedule::overview::{Alarm, Overview};
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_scheduler::model::volumes::unprotected;

use super::{Check, Finding};

pub const NAME: &str = "scheduler";

pub fn judge(overview: &Overview) -> Check {
    let finding = |alarm: &Alarm| {
        let Alarm { message, cause, fix } = alarm;
        if alarm.may_be_intended() {
            Finding::warning(message, cause, fix)
        } else {
            Finding::error(message, cause, fix)
        }
    };
    Check::of(NAME, overview.alarms.iter().map(finding).collect())
}

/// Like [`judge`], with fixes for the machine `own`, whose journal has only the logs of its own units.
pub fn judge_on(overview: &Overview, own: &str) -> Check {
    let mut remote_logs = BTreeMap::new();
    for (name, unit) in &overview.units {
        for node in unit.copies.keys().filter(|node| *node != own) {
            remote_logs.insert(log_command(name, node), (name, node));
        }
    }
    let mut check = judge(overview);
    for finding in &mut check.findings {
        if let Some((name, node)) = remote_logs.get(&finding.fix) {
            finding.fix = format!(
                "{} # the whole log is on {node}: journalctl -u {}",
                explain_command(name),
                quote(name)
            );
        }
    }
    check
}

/// The warning for a unit without a pin, if the unit keeps data on its machine.
pub fn unpinned_data(unit: &SignedUnit) -> Option<Finding> {
    let volumes = unprotected(&unit.name, &unit.text).join(", ");
    (!volumes.is_empty()).then(|| {
        Finding::warning(
            format!("{} keeps data on its machine ({volumes}), but is not pinned", unit.name),
            "if that machine fails, the unit starts elsewhere without its data. Add Pinned=true to [X-Fleet], or \
             Pinned=false if the data is shared or not needed, and run `corediscover fleet start --replace` on your \
             workstation",
            format!("corediscover fleet cat {} # prints the file to change", quote(&unit.name)),
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Overview, judge_on, log_command};

    #[test]
    fn journal_is_suggested_only_on_the_machine_of_the_unit() {
        let state = json!({
            "Units": {"web.service": {"Copies": {"a": {}}}},
            "Alarms": [{"Fix": log_command("web.service", "a")}],
        });
        let overview: Overview = serde_json::from_value(state).unwrap();
        assert!(judge_on(&overview, "a").findings[0].fix.starts_with("journalctl "));
        assert!(judge_on(&overview, "b").findings[0].fix.starts_with("corediscover explain web.service #"));
    }
}
