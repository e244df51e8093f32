//! Checks unit files and user-data for mistakes that machines would ignore or read in an unexpected way.
//!
//! The linter is meant for users' files, and tests also run it on our generated output. It does not replace
//! systemd's own checks.

mod butane;
mod cloud_config;
mod cloud_init;
mod cloud_init_keys;
mod coreos_keys;
mod ignition;
mod language;
mod original;
mod ports;
mod python;
mod rule;
mod schema;
mod source;
mod substitution;
mod unit;
mod unit_name;
mod unit_parser;

use std::fmt;

pub use self::butane::butane;
pub use self::cloud_config::cloud_config;
use self::cloud_config::in_original_order;
pub use self::cloud_init::cloud_init;
pub use self::ignition::ignition;
use self::ignition::looks_octal;
pub use self::language::Language;
pub use self::original::original;
pub use self::rule::{Rule, Severity};
pub use self::source::Source;
pub use self::unit::{unit, unit_file};
use self::unit_parser::Reader;
use super::spec_file;
use super::yaml::{self, Fault, Kind, Node, Style};

/// The message and the fix for a Docker API port without TLS.
const OPEN_DOCKER: &str = "anyone who can reach port 2375 has root access to this machine";
const OPEN_DOCKER_FIX: &str = "use Docker's socket, or TLS on 2376";

/// A problem in the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The line number, starting at 1.
    pub line: usize,
    /// The column number, starting at 1.
    pub column: usize,
    /// The violated rule.
    pub rule: Rule,
    pub severity: Severity,
    /// A description of the problem.
    pub reason: String,
    /// How to fix it.
    pub fix: String,
}

impl Finding {
    fn new(
        line: usize,
        column: usize,
        rule: Rule,
        reason: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self { line, column, rule, severity: rule.severity(), reason: reason.into(), fix: fix.into() }
    }

    fn at(node: &Node, rule: Rule, reason: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(node.line, node.column, rule, reason, fix)
    }

    fn not_yaml(text: &str, fault: &Fault) -> Self {
        // The parser reports an error at the end of the input as being past the last line.
        let line = fault.line.clamp(1, text.lines().count().max(1));
        let reason = fault.reason.lines().next().unwrap_or_default();
        Self::new(
            line,
            fault.column,
            Rule::NotYaml,
            reason,
            "this is not YAML: look for an unclosed quote or bracket, and check the indentation",
        )
    }

    /// Downgrades the finding to a note, for cases that may be intentional.
    fn into_note(self) -> Self {
        Self { severity: Severity::Info, ..self }
    }

    /// The line that `coreos-cloudinit -validate` prints for this problem.
    pub fn original(&self) -> String {
        format!("line {}: {}: {}", self.line, self.severity.word(), self.reason)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}: {} ({})", self.line, self.column, self.severity.word(), self.reason, self.fix)
    }
}

/// Checks `text` with the rules for `language`.
pub fn lint(language: Language, text: &str) -> Vec<Finding> {
    let mut findings = match language {
        Language::CloudConfig => cloud_config(text),
        Language::CloudInit => cloud_init(text),
        Language::Ignition => ignition(text),
        Language::Butane => butane(text),
        Language::Unit => unit_file(text),
        Language::DropIn => unit(text),
        Language::Script => script(text),
        Language::Compose => compose(text),
        Language::SpecFile => settings(text),
    };
    // YAML counts a single carriage return as a line break, but editors do not.
    let lines = text.lines().count().max(1);
    for finding in &mut findings {
        finding.line = finding.line.min(lines);
    }
    findings
}

/// Checks only the shebang line of a script.
fn script(text: &str) -> Vec<Finding> {
    let first = text.split('\n').next().unwrap_or_default();
    let reason = "the interpreter will not be found, because the line has a Windows line ending (CRLF)";
    let fix = "save the file with Unix line endings (LF), or convert it: `sed -i 's/\\r$//' FILE`";
    let finding = Finding::new(1, 1, Rule::LineEnds, reason, fix);
    if first.ends_with('\r') { vec![finding] } else { Vec::new() }
}

/// Checks a Docker Compose file for YAML errors and an exposed Docker API. Other checks are left to
/// `docker compose config`.
fn compose(text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    match yaml::parse(text) {
        Ok(Some(root)) => root.visit(&mut |node| check_docker(text, node, &mut findings)),
        Ok(None) => {}
        Err(fault) => findings.push(Finding::not_yaml(text, &fault)),
    }
    findings
}

/// Checks a corediscover spec file.
fn settings(text: &str) -> Vec<Finding> {
    let Err(error) = spec_file::read(text) else { return Vec::new() };
    let fix = "`corediscover cloud-init --print-spec` prints all settings with comments";
    vec![Finding::new(error.line.max(1), error.column.max(1), Rule::InvalidValue, error.reason, fix)]
}

/// Whether the text opens Docker's API to the network without encryption.
fn opens_docker(text: &str) -> bool {
    let is_open = ["0.0.0.0:2375", "tcp://:2375", "[::]:2375"].iter().any(|form| text.contains(form));
    is_open && !text.contains("--tls")
}

/// Whether `path` is in a temporary directory.
fn is_temporary(path: &str) -> bool {
    ["/tmp/", "/var/tmp/"].iter().any(|dir| path.starts_with(dir))
}

/// Returns the contents of the units and drop-ins under `path`, each with the unit's name.
fn units_in<'a>(root: &'a Node, path: &[&str], content: &str) -> Vec<(&'a Node, &'a str)> {
    let mut node = root;
    for key in path {
        let Some(below) = node.get(key) else { return Vec::new() };
        node = below;
    }
    let mut found = Vec::new();
    for unit in node.items() {
        let name = unit.get("name").and_then(Node::text).unwrap_or_default();
        found.extend(unit.get(content).map(|text| (text, name)));
        for key in ["drop_ins", "dropins"] {
            let drop_ins = unit.get(key).map_or_default(Node::items);
            found.extend(drop_ins.iter().filter_map(|drop_in| drop_in.get(content)).map(|text| (text, name)));
        }
    }
    found
}

/// Checks a unit that is embedded in another file. For a block scalar, findings get their own line in the
/// file; otherwise they all get the line where the unit starts. If `reader` is `None`, it is detected from
/// the unit.
fn embedded_unit(file: &str, node: &Node, reader: Option<Reader>) -> Vec<Finding> {
    let Kind::Scalar { text, .. } = &node.kind else { return Vec::new() };
    let reader = reader.unwrap_or_else(|| Reader::of(text));
    unit::unit_for(reader, text).into_iter().map(|finding| placed(file, node, finding)).collect()
}

/// Converts the position of a finding from the unit to the file.
fn placed(file: &str, node: &Node, mut finding: Finding) -> Finding {
    if matches!(node.kind, Kind::Scalar { style: Style::Block, .. }) {
        finding.line += node.line;
        finding.line = finding.line.min(file.lines().count().max(1));
        finding.column = indentation(file, finding.line) + 1;
    } else {
        finding.reason = format!("in line {} of the unit: {}", finding.line, finding.reason);
        (finding.line, finding.column) = (node.line, node.column);
    }
    finding
}

/// Returns the number of leading spaces on a line. Lines are numbered from 1.
fn indentation(file: &str, line: usize) -> usize {
    file.lines().nth(line - 1).map_or(0, |line| line.len() - line.trim_start().len())
}

/// Reports an exposed Docker port in any string. In a block scalar, the finding points to the exact line.
fn check_docker(file: &str, node: &Node, findings: &mut Vec<Finding>) {
    let Kind::Scalar { text, style } = &node.kind else { return };
    for (number, _) in text.lines().enumerate().filter(|(_, line)| opens_docker(line)) {
        let (line, column) = if *style == Style::Block {
            // In a folded block, the line is only approximate.
            let place = (node.line + 1 + number).min(file.lines().count().max(1));
            (place, indentation(file, place) + 1)
        } else {
            (node.line, node.column)
        };
        findings.push(Finding::new(line, column, Rule::DockerOnTcp, OPEN_DOCKER, OPEN_DOCKER_FIX));
    }
}

/// Finds a value that YAML parsers read differently.
fn check_ambiguous(node: &Node, findings: &mut Vec<Finding>) {
    if node.is_ambiguous() {
        let text = node.text().unwrap_or_default();
        findings.push(Finding::at(
            node,
            Rule::Ambiguous,
            format!("some YAML parsers read `{text}` as a number, time or boolean, and others as a string"),
            "put a string in quotes, and write a boolean as true or false",
        ));
    }
}

/// Finds a second document in a file, which the machine's parser does not read.
fn check_documents(text: &str, reason: &str, severity: Severity, findings: &mut Vec<Finding>) {
    if let Some(line) = yaml::second_document(text) {
        let fix = "remove this `---`, or put the documents into separate files";
        findings.push(Finding { severity, ..Finding::new(line, 1, Rule::SecondDocument, reason, fix) });
    }
}

#[cfg(test)]
mod tests {
    use super::{Language, lint};

    #[test]
    fn a_drop_in_needs_no_install_section() {
        let text = "[Unit]\nDescription=a\n[Service]\nExecStart=/a\n";
        let found = |name| lint(Language::guess(name, text), text).len();
        assert_eq!((found("a.service"), found("10-a.conf")), (1, 0));
    }

    #[test]
    fn checks_compose_and_spec_files() {
        for (text, places) in [
            ("services:\n  a:\n    image: a\n    command: [a, \"b\"]\n", &[][..]),
            ("services:\n  a:\n    command: dockerd -H tcp://0.0.0.0:2375\n", &[(3, 14)]),
            ("services: [\n", &[(1, 11)]),
            ("servers: 3\ndatacenter: ams\n", &[]),
            ("servers: 4\n", &[(1, 10)]),
        ] {
            let found = lint(Language::guess("a.yaml", text), text);
            let found: Vec<_> = found.iter().map(|found| (found.line, found.column)).collect();
            assert_eq!(found, places, "{text}");
        }
    }
}
