//! Merges the skipped checks and the open ports of all machines for `fleet doctor`.

use std::collections::BTreeMap;

use corediscover_doctor::model::coverage::{Reason, Skip};
use corediscover_doctor::model::diagnosis::{hints, summary};
use corediscover_doctor::model::exposure::OpenPort;
use corediscover_doctor::model::{Level, clock, one_line};
use serde::{Deserialize as _, Serialize};
use serde_json::Value;

use super::examination::{Clock, Common};

/// A skipped check, with the machines that skipped it.
#[derive(Debug, Serialize)]
struct CommonSkip {
    #[serde(flatten)]
    skip: Skip,
    machines: Vec<String>,
}

/// The parts of the machines' reports that are not findings.
#[derive(Debug, Default, Serialize)]
pub struct Coverage {
    skipped: Vec<CommonSkip>,
    /// The listeners of each machine.
    open: BTreeMap<String, Vec<OpenPort>>,
}

impl Coverage {
    /// `reports` has each machine's output of `doctor --json`, and `failed` names the machines without one.
    pub fn of(reports: &[(String, Value)], clocks: &[(String, Clock)], failed: &[String]) -> Self {
        let mut coverage = Self::default();
        for (machine, report) in reports {
            let unreadable =
                |_| vec![Reason::Failure.skip("all", "the report has no list of skipped checks")];
            for skip in Vec::<Skip>::deserialize(&report["skipped"]).unwrap_or_else(unreadable) {
                coverage.add(machine, skip);
            }
            coverage.open.insert(machine.clone(), Vec::deserialize(&report["open"]).unwrap_or_default());
        }
        for (machine, _) in clocks.iter().filter(|(_, clock)| !clock.is_known()) {
            coverage.add(machine, Reason::Failure.skip(clock::NAME, "`date +%s` printed no valid time"));
        }
        for machine in failed {
            coverage.add(machine, Reason::Unreachable.skip("all", "the machine sent no report"));
        }
        coverage
    }

    fn add(&mut self, machine: &str, skip: Skip) {
        match self.skipped.iter_mut().find(|common| common.skip == skip) {
            Some(common) => common.machines.push(machine.to_owned()),
            None => self.skipped.push(CommonSkip { skip, machines: vec![machine.to_owned()] }),
        }
    }

    /// Whether every check ran on every machine.
    pub fn is_complete(&self) -> bool {
        self.skipped.is_empty()
    }

    /// Formats the skipped checks and their hints.
    pub fn skipped_text(&self) -> String {
        let line = |CommonSkip { skip, machines }: &CommonSkip| {
            one_line(&format!("not checked: {}: {}: {}", machines.join(", "), skip.check, skip.detail)) + "\n"
        };
        self.skipped.iter().map(line).collect::<String>()
            + &hints(self.skipped.iter().map(|common| &common.skip))
    }

    /// Formats the listeners.
    pub fn open_text(&self) -> String {
        self.open
            .iter()
            .flat_map(|(name, ports)| ports.iter().map(move |port| format!("open: {name}: {port}")))
            .collect()
    }

    /// Counts the findings and the skipped checks.
    pub fn summary(&self, findings: &[Common]) -> String {
        let errors = findings.iter().filter(|common| common.finding.level == Level::Error).count();
        let skipped =
            self.skipped.iter().flat_map(|one| one.machines.iter().map(|name| (name.as_str(), &one.skip)));
        summary(errors, findings.len() - errors, &skipped.collect::<Vec<_>>(), "skipped on ")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Coverage;

    #[test]
    fn counts_skips_of_newer_and_unreachable_machines() {
        let newer = json!({"skipped": [{"check": "c", "detail": "d", "reason": "a new reason", "fix": "f", "more": 1}]});
        let reports = [("a", json!({"skipped": []})), ("b", newer)].map(|(name, one)| (name.to_owned(), one));
        assert!(Coverage::of(&reports[..1], &[], &[]).is_complete());
        let coverage = Coverage::of(&reports, &[], &["d".to_owned()]);
        assert!(coverage.skipped_text().contains("not checked: b: c: d\n"));
        assert!(!Coverage::of(&[("c".to_owned(), json!({}))], &[], &[]).is_complete());
        assert_eq!(
            coverage.summary(&[]),
            "0 errors, 0 warnings, 2 checks skipped: `doctor` could not be run (skipped on d); a new reason \
             (skipped on b)"
        );
    }
}
