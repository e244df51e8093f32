//! Lint rules for address variables. coreos-cloudinit substitutes them before it parses the YAML, so even in
//! comments and scripts.

use super::{Finding, Rule};

/// The variables that coreos-cloudinit substitutes.
const VARIABLES: [&str; 4] = ["private_ipv4", "public_ipv4", "private_ipv6", "public_ipv6"];

/// Finds variables that are not replaced, or replaced by mistake.
pub(super) fn check(text: &str, findings: &mut Vec<Finding>) {
    for (number, line) in (1..).zip(text.lines()) {
        for variable in VARIABLES {
            check_line(number, line, variable, findings);
        }
    }
}

fn check_line(number: usize, line: &str, variable: &str, findings: &mut Vec<Finding>) {
    let mut find = |at: usize, rule, reason: String, fix: String| {
        findings.push(Finding::new(number, line[..at].chars().count() + 1, rule, reason, fix));
    };
    let braced = format!("${{{variable}}}");
    if let Some(at) = line.find(&braced) {
        find(at, Rule::BracedVariable, format!("`{braced}` is not replaced"), format!("use `${variable}`"));
    }
    let name = format!("${variable}");
    for (start, _) in line.match_indices(&name) {
        let rest = &line[start + name.len()..];
        if line[..start].ends_with('\\') {
            continue;
        }
        if VARIABLES.iter().any(|other| rest.starts_with(&format!("${other}"))) {
            find(
                start,
                Rule::AdjacentVariables,
                format!("the variable right after `{name}` is not replaced"),
                "put another character between them".to_owned(),
            );
        } else if rest.starts_with(|next: char| next.is_ascii_alphanumeric() || next == '_') {
            find(
                start,
                Rule::VariableRunsOn,
                format!("`{name}` is replaced within a longer word"),
                format!(
                    "follow it with a character other than a letter, digit or `_`, or write `\\{name}` to keep it"
                ),
            );
        }
    }
}
