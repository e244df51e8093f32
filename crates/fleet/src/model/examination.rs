//! Merges the reports of all machines for `fleet doctor`, and compares their clocks.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use corediscover_base::shell::command_line;
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_doctor::model::{Finding, Level, one_line, scheduler};
use serde::Serialize;
use serde_json::Value;

use super::schedule::Candidate;

/// Maximum tolerated clock skew, in seconds. Clocks are read in whole seconds, and responses take time.
const DIFFERENCE_SECONDS_MAX: u64 = 5;

/// How many seconds a machine's clock is ahead of ours, if known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clock(Option<i64>);

impl Clock {
    /// Compares the output of `date +%s` with our own time, in seconds since 1970.
    pub fn read(output: &str, ours: i64) -> Self {
        Self(output.trim().parse::<i64>().ok().and_then(|theirs| theirs.checked_sub(ours)))
    }

    pub(super) fn is_known(self) -> bool {
        self.0.is_some()
    }
}

/// A finding, with the machines that reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Common {
    #[serde(flatten)]
    pub finding: Finding,
    pub machines: Vec<String>,
}

/// Merges the findings of all machines, errors first. `reports` has each machine's name and its output of
/// `doctor --json`.
pub fn together(reports: &[(String, Value)], clocks: &[(String, Clock)]) -> Vec<Common> {
    let mut all: Vec<Common> = Vec::new();
    for (name, report) in reports {
        for check in report["checks"].as_array().into_iter().flatten() {
            // All members report the same units, but with their own fixes and with logs of different moments.
            let is_shared = check["name"] == scheduler::NAME;
            for finding in check["findings"].as_array().into_iter().flatten().map(read) {
                let is_same =
                    |other: &Finding| *other == finding || (is_shared && other.symptom == finding.symptom);
                match all.iter_mut().find(|common| is_same(&common.finding)) {
                    Some(common) => common.machines.push(name.clone()),
                    None => all.push(Common { finding, machines: vec![name.clone()] }),
                }
            }
        }
    }
    all.extend(different_clocks(clocks));
    all.sort_by_key(|common| std::cmp::Reverse(common.finding.level));
    all
}

fn read(finding: &Value) -> Finding {
    let text = |field: &str| finding[field].as_str().unwrap_or_default();
    let (symptom, cause, fix) = (text("symptom"), text("cause"), text("fix"));
    if finding["level"] == "error" {
        Finding::error(symptom, cause, fix)
    } else {
        Finding::warning(symptom, cause, fix)
    }
}

/// Reports the machines whose clocks differ from the median.
fn different_clocks(clocks: &[(String, Clock)]) -> Vec<Common> {
    let mut known: Vec<(i64, &str)> =
        clocks.iter().filter_map(|(name, clock)| Some((clock.0?, name.as_str()))).collect();
    known.sort_unstable();
    let Some((middle, reference)) = known.get(known.len().saturating_sub(1) / 2).copied() else {
        return Vec::new();
    };
    let differs = known.iter().filter(|(ahead, _)| ahead.abs_diff(middle) > DIFFERENCE_SECONDS_MAX);
    let finding = |(ahead, name): &(i64, &str)| {
        let way = if *ahead > middle { "ahead of" } else { "behind" };
        Common {
            finding: Finding::error(
                format!("the clock is {} s {way} that of {reference}", ahead.abs_diff(middle)),
                "one of the two machines has a wrong clock; certificates may seem invalid, and logs cannot be compared",
                "timedatectl set-ntp true",
            ),
            machines: vec![(*name).to_owned()],
        }
    };
    differs.map(finding).collect()
}

/// Reports the units that were started over SSH on several machines although they are not global.
pub fn duplicates(machines: &[Candidate<'_>]) -> Vec<Common> {
    let mut holders: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for machine in machines {
        for unit in machine.survey.units.iter().filter(|unit| unit.state() == "launched") {
            if !Requirements::read(&unit.name, &unit.text).is_ok_and(|rules| rules.global) {
                holders.entry(&unit.name).or_default().push(machine.name.to_owned());
            }
        }
    }
    let finding = |(unit, machines): (&str, Vec<String>)| Common {
        finding: Finding::warning(
            format!("{unit} runs on {} machines", machines.len()),
            "it was started again while its first machine was not in the list; `fleet up --scheduler` prevents this",
            command_line(&[
                "corediscover",
                "fleet",
                "--no-scheduler",
                "--machines",
                &machines[1..].join(","),
                "destroy",
                unit,
            ]),
        ),
        machines,
    };
    holders.into_iter().filter(|(_, machines)| machines.len() > 1).map(finding).collect()
}

/// Formats the findings for the terminal, each with the names of its machines.
pub fn text(findings: &[Common]) -> String {
    let mut text = String::new();
    for Common { finding, machines } in findings {
        let Finding { level, symptom, cause, fix } = finding;
        let (symptom, cause) = (one_line(symptom), one_line(cause));
        // Writing to a String cannot fail.
        let _infallible =
            write!(text, "{level}: {}: {symptom}\n  cause: {cause}\n  fix: {fix}\n", machines.join(", "));
    }
    text
}

/// Whether one of the findings is an error.
pub fn has_error(findings: &[Common]) -> bool {
    findings.iter().any(|common| common.finding.level == Level::Error)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Clock, has_error, text, together};

    #[test]
    fn merges_identical_findings_of_several_machines() {
        let finding = |level: &str, symptom: &str| json!({"level": level, "symptom": symptom, "cause": "c", "fix": "f"});
        let report =
            |findings: serde_json::Value| json!({"checks": [{"findings": findings}, {"findings": []}]});
        let reports = [
            ("a".to_owned(), report(json!([finding("warning", "late"), finding("error", "lost")]))),
            ("b".to_owned(), report(json!([finding("error", "lost")]))),
            ("c".to_owned(), report(json!([]))),
        ];
        let found = together(&reports, &[]);
        assert_eq!(
            text(&found),
            "error: a, b: lost\n  cause: c\n  fix: f\nwarning: a: late\n  cause: c\n  fix: f\n"
        );
        assert!(has_error(&found) && !has_error(&found[1..]));
    }

    #[test]
    fn compares_clocks_with_the_median() {
        let clock = |name: &str, seconds: &str| (name.to_owned(), Clock::read(seconds, 1_000));
        let summary = |clocks: &[(String, Clock)]| {
            let found = together(&[], clocks);
            let lines =
                found.iter().map(|common| format!("{} {}", common.machines[0], common.finding.symptom));
            lines.collect::<Vec<_>>().join("; ")
        };
        assert_eq!(summary(&[clock("a", "1003\n"), clock("b", "1000\n"), clock("c", "?")]), "");
        // The local clock may be the wrong one.
        assert_eq!(summary(&[clock("a", "5000"), clock("b", "5001")]), "");
        assert_eq!(
            summary(&[clock("a", "1090"), clock("b", "1000"), clock("c", "1001")]),
            "a the clock is 89 s ahead of that of c"
        );
        assert_eq!(
            summary(&[clock("a", "1000"), clock("b", "940")]),
            "a the clock is 60 s ahead of that of b"
        );
        // Extreme values from a machine must not overflow.
        assert_eq!(
            summary(&[clock("a", "9223372036854775807"), clock("b", "-9000000000000000000")]),
            "a the clock is 18223372036854775807 s ahead of that of b"
        );
        assert_eq!(summary(&[clock("a", "-9223372036854775808"), clock("b", "1000")]), "");
        assert_eq!(summary(&[]), "");
    }
}
