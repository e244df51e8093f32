//! Reports the scheduler's alarms: units that do not run, and machines that it cannot use.

use std::collections::BTreeMap;

use corediscover_base::shell::quote;
use corediscover_catalog::schedule::alarms::{explain_command, log_command};
use corediscover_catalog::schedule::overview::{Alarm, Overview};
use corediscover_catalog::schedule::rows::Presence;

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
    let images = overview.pushed.keys().filter_map(|reference| scarce_image(overview, reference));
    Check::of(NAME, overview.alarms.iter().map(finding).chain(images).collect())
}

/// The warning for a pushed image whose units have no machine to move to.
fn scarce_image(overview: &Overview, reference: &str) -> Option<Finding> {
    let working = overview.machines.iter().filter(|(_, machine)| machine.presence == Presence::Online);
    let (holders, others): (Vec<_>, Vec<_>) = working.map(|(node, _)| node).partition(|node| {
        overview.inventories.get(*node).is_some_and(|inventory| inventory.images.contains(reference))
    });
    match holders.as_slice() {
        [] => Some(Finding::warning(
            format!("no working machine has the pushed image {reference}"),
            "a pushed image is never pulled, so its units cannot be placed",
            format!(
                "corediscover fleet push {} # on your workstation; add --forget if no unit needs it",
                quote(reference)
            ),
        )),
        [node] if !others.is_empty() => Some(Finding::warning(
            format!("only {node} has the pushed image {reference}"),
            "if that machine fails, the image's units cannot start elsewhere",
            "corediscover fleet push # on your workstation, with all machines listed",
        )),
        _ => None,
    }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Overview, judge_on, log_command};

    #[test]
    fn pushed_image_needs_two_working_machines_unless_there_is_only_one() {
        let fixes = |second: &str| -> Vec<String> {
            let state = json!({
                "Machines": {"a": {}, "b": {"Presence": second}},
                "Inventories": {"a": {"Images": ["both:1"]}, "b": {"Images": ["both:1", "one:1"]}},
                "Pushed": {"both:1": {}, "one:1": {}},
            });
            let findings = judge_on(&serde_json::from_value(state).unwrap(), "a").findings;
            findings.iter().map(|finding| finding.fix.split(" #").next().unwrap().to_owned()).collect()
        };
        assert_eq!(fixes("online"), ["corediscover fleet push"]);
        assert_eq!(fixes("dead"), ["corediscover fleet push one:1"]);
    }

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
