//! Formats the leader's report on the servers, for `status` and `operator servers`.

use serde_json::Value;

/// Formats the report as human-readable lines.
pub fn lines(report: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let none = Vec::new();
    let servers = report["Servers"].as_array().unwrap_or(&none);
    let voters = servers.iter().filter(|server| server["Voter"] == true).count();
    let origin = if report["WantedByOperator"] == true { " (set by an operator)" } else { "" };
    let mode = match report["Mode"].as_str() {
        Some("auto") => format!("dead servers are replaced after {}", text(&report["ReplaceAfter"])),
        Some("propose") => "replacements are only proposed".to_owned(),
        _ => "replacement is disabled".to_owned(),
    };
    let mut lines = vec![format!("Servers: {voters} voting, {} wanted{origin}; {mode}", report["Wanted"])];
    if let Some(pending) = report["Pending"].as_object() {
        lines.push(format!(
            "Pending: {} becomes a server, {}",
            text(&pending["Node"]),
            text(&pending["Purpose"])
        ));
    }
    if let Some(proposal) = report["Proposal"].as_object() {
        let what = match proposal["Old"].as_str() {
            Some(old) => format!("{} to replace {old}", text(&proposal["New"])),
            None => format!("{} as an additional server", text(&proposal["New"])),
        };
        lines.push(format!("Proposal: {what}; apply it with `operator servers replace`"));
    }
    if let Some(last) = report["Last"].as_object() {
        lines.push(format!(
            "Last change: {} at {}, {}",
            text(&last["New"]),
            text(&last["At"]),
            text(&last["Purpose"])
        ));
    }
    if let Some(reason) = report["Reason"].as_str() {
        lines.push(format!("No server change is in progress: {reason}"));
    } else if let Some(failure) = report["Failure"].as_str() {
        lines.push(format!("Last failure: {failure}"));
    }
    if let Some(reasons) = report["NoReplacement"].as_str().filter(|_| report["Reason"].is_null()) {
        lines.push(format!("No machine could replace a server ({reasons})"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::lines;

    #[test]
    fn report_shows_pending_change_last_change_and_reason() {
        let report = json!({
            "Mode": "auto", "ReplaceAfter": "30s", "Wanted": 3, "WantedByOperator": false,
            "Servers": [{"Voter": true}, {"Voter": true}, {"Voter": false}],
            "Pending": {"Node": "c", "Purpose": "in the place of b: it is dead"}, "Proposal": null,
            "Last": {"New": "a", "At": "2026-01-01T00:00:00Z", "Purpose": "one more server"},
            "Reason": "b is dead, and there is no client that could become a server",
        });
        assert_eq!(
            lines(&report),
            [
                "Servers: 2 voting, 3 wanted; dead servers are replaced after 30s",
                "Pending: c becomes a server, in the place of b: it is dead",
                "Last change: a at 2026-01-01T00:00:00Z, one more server",
                "No server change is in progress: b is dead, and there is no client that could become a server",
            ]
        );
    }
}
