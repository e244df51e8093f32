//! Finds the failed units among those that were started over SSH, for `fleet status` and `fleet doctor`. The
//! cluster has no record of their states.

use corediscover_catalog::schedule::alarms::log_command;
use corediscover_doctor::model::Finding;

use super::examination::Common;
use super::schedule::Candidate;
use super::survey::{Desired, UnitRecord};

/// Returns one finding for each failed unit of each machine.
pub fn of(machines: &[Candidate<'_>]) -> Vec<Common> {
    let mut all = Vec::new();
    for machine in machines {
        let findings = machine.survey.units.iter().filter_map(|unit| failure(unit, machine.name));
        all.extend(findings.map(|finding| Common { finding, machines: vec![machine.name.to_owned()] }));
    }
    all
}

fn failure(unit: &UnitRecord, machine: &str) -> Option<Finding> {
    let has_failed = unit.active == "failed" || unit.sub.starts_with("auto-restart");
    (has_failed && unit.desired == Desired::Launched).then(|| {
        Finding::error(
            format!("{} has failed on {machine}", unit.name),
            format!("systemd reports it as {} ({})", unit.active, unit.sub),
            log_command(&unit.name, machine),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{Desired, UnitRecord, failure};

    #[test]
    fn units_that_were_stopped_or_have_finished_are_not_reported() {
        for (desired, active, sub, is_reported) in [
            (Desired::Launched, "failed", "failed", true),
            (Desired::Launched, "activating", "auto-restart", true),
            (Desired::Launched, "inactive", "dead", false),
            (Desired::Loaded, "failed", "failed", false),
        ] {
            let [name, text, load, active, sub] =
                ["web.service", "", "loaded", active, sub].map(str::to_owned);
            let unit = UnitRecord { name, text, desired, load, active, sub };
            assert_eq!(failure(&unit, "a").is_some(), is_reported, "{unit:?}");
        }
    }
}
