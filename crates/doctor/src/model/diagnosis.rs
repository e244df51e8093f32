//! The complete output of `doctor`: its findings, the checks that it skipped, and the open ports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use corediscover_base::count::counted;
use serde::Serialize;

use super::coverage::{Inputs, Reason, Skip};
use super::environment::Environment;
use super::exposure::{self, OpenPort};
use super::{Check, Level, Report, one_line};

/// A report, with the reason for everything that was not checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Diagnosis {
    #[serde(flatten)]
    pub report: Report,
    skipped: Vec<Skip>,
    not_applicable: Vec<Skip>,
    /// The machine's listeners. They are not findings, because many clusters are open on purpose.
    pub open: Vec<OpenPort>,
}

impl From<Report> for Diagnosis {
    fn from(mut report: Report) -> Self {
        let checks = std::mem::take(&mut report.checks);
        let mut diagnosis =
            Self { report, skipped: Vec::new(), not_applicable: Vec::new(), open: Vec::new() };
        for check in checks {
            diagnosis.run(check.name, |_| Some(check));
        }
        diagnosis
    }
}

impl Diagnosis {
    /// Runs a check. `judge` returns `None` if an essential fact is missing.
    pub fn run(&mut self, name: &'static str, judge: impl FnOnce(&mut Inputs) -> Option<Check>) {
        let mut inputs = Inputs::default();
        let judged = judge(&mut inputs);
        let has_run = judged.is_some();
        let mut check = judged.unwrap_or_else(|| Check::of(name, Vec::new()));
        let mut gaps = inputs.complete(&mut check);
        if !has_run && gaps.is_empty() {
            check = check.but_not("its input is missing");
            gaps = Inputs::default().complete(&mut check);
        }
        for gap in gaps {
            let list = if gap.reason == Reason::NotApplicable {
                &mut self.not_applicable
            } else {
                &mut self.skipped
            };
            list.push(gap.reason.skip(name, &gap.detail));
        }
        self.report.checks.push(check);
    }

    /// Rewrites all commands and hints for the machine on which they are printed.
    pub fn adapt(&mut self, environment: &Environment) {
        for finding in self.report.checks.iter_mut().flat_map(|check| &mut check.findings) {
            finding.fix = environment.fix(&finding.fix);
        }
        for command in self.open.iter_mut().filter_map(|port| port.close.as_mut()) {
            *command = environment.fix(command);
        }
        for skip in &mut self.skipped {
            skip.fix = environment.hint(&skip.fix);
        }
    }

    /// The last line of the output.
    pub fn summary(&self) -> String {
        let skipped: Vec<_> = self.skipped.iter().map(|skip| (skip.check.as_str(), skip)).collect();
        summary(self.report.count(Level::Error), self.report.count(Level::Warning), &skipped, "")
    }
}

/// Counts the findings and the skipped checks. Each skip comes with the name under which it is listed, and
/// `label` precedes each list of names.
pub fn summary(errors: usize, warnings: usize, skipped: &[(&str, &Skip)], label: &str) -> String {
    let findings = format!("{}, {}", counted(errors, "error"), counted(warnings, "warning"));
    if skipped.is_empty() {
        return if errors + warnings == 0 { "nothing is wrong".to_owned() } else { findings };
    }
    let checks: BTreeSet<_> = skipped.iter().map(|(name, skip)| (name, &skip.check)).collect();
    let mut reasons: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, skip) in skipped {
        reasons.entry(&skip.reason).or_default().insert(name);
    }
    let reasons: Vec<_> = reasons
        .into_iter()
        .map(|(reason, names)| format!("{reason} ({label}{})", Vec::from_iter(names).join(", ")))
        .collect();
    one_line(&format!("{findings}, {} skipped: {}", counted(checks.len(), "check"), reasons.join("; ")))
}

/// Formats one hint for each reason.
pub fn hints<'a>(skipped: impl Iterator<Item = &'a Skip>) -> String {
    let hints: BTreeSet<_> = skipped.map(|skip| format!("hint: {}: {}", skip.reason, skip.fix)).collect();
    hints.iter().map(|hint| one_line(hint) + "\n").collect()
}

/// Terminal output: one line per passed check and one block per finding, then the open ports and the summary.
impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for source in &self.report.settings {
            writeln!(f, "settings: {source}")?;
        }
        for check in &self.report.checks {
            // "ok" above a list of open ports would suggest that they are safe.
            if check.is_fine() && check.name != exposure::NAME {
                writeln!(f, "ok: {}", check.name)?;
            }
            for finding in &check.findings {
                writeln!(f, "{}: {}", finding.level, one_line(&finding.symptom))?;
                writeln!(f, "  cause: {}", one_line(&finding.cause))?;
                writeln!(f, "  fix: {}", finding.fix)?;
            }
            for (label, list) in [("not checked", &self.skipped), ("not applicable", &self.not_applicable)] {
                for skip in list.iter().filter(|skip| skip.check == check.name) {
                    writeln!(f, "{label}: {}: {}", check.name, one_line(&skip.detail))?;
                }
            }
        }
        for port in &self.open {
            write!(f, "open: {port}")?;
        }
        for note in &self.report.notes {
            writeln!(f, "note: {}", one_line(note))?;
        }
        writeln!(f, "{}{}", hints(self.skipped.iter()), self.summary())
    }
}

#[cfg(test)]
mod tests {
    use super::{Check, Diagnosis, Reason, Report};
    use crate::model::coverage::Fact;

    /// Runs a check that ignores a missing fact.
    fn output_without(reason: Reason) -> String {
        let mut diagnosis = Diagnosis::from(Report::default());
        let fact: Fact<()> = Err(reason.gap("no file")).into();
        diagnosis.run("files", |inputs| {
            inputs.get(&fact);
            Some(Check::of("files", Vec::new()))
        });
        diagnosis.to_string()
    }

    #[test]
    fn check_that_ignores_a_missing_fact_counts_as_skipped() {
        assert_eq!(
            output_without(Reason::Root),
            "not checked: files: no file\nhint: root is needed: run this command with sudo\n\
             0 errors, 0 warnings, 1 check skipped: root is needed (files)\n"
        );
    }

    #[test]
    fn check_that_does_not_apply_is_not_skipped() {
        assert_eq!(
            output_without(Reason::NotApplicable),
            "not applicable: files: no file\nnothing is wrong\n"
        );
    }

    #[test]
    fn check_that_stops_without_a_reason_counts_as_skipped() {
        let mut diagnosis = Diagnosis::from(Report::default());
        diagnosis.run("files", |_| None);
        assert!(diagnosis.summary().contains("1 check skipped"), "{diagnosis}");
    }
}
