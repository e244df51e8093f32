//! Formats the report about alerts.

use std::time::Duration;

use corediscover_base::count::relative;
use corediscover_base::{duration, table};
use corediscover_catalog::alerts::Report;

/// One sentence about the settings.
pub fn summary(report: &Report) -> String {
    let Some(settings) = &report.settings else {
        return "Alerts are off; `corediscover alerts set` turns them on".to_owned();
    };
    if report.paused {
        return "Alerts are paused".to_owned();
    }
    format!(
        "Alerts go to a webhook ({}) after {}; disks count from {}%; {}",
        settings.format,
        duration::format(Duration::from_secs(settings.delay_seconds.into())),
        settings.disk_percent,
        if settings.has_heartbeat { "the heartbeat is on" } else { "no heartbeat" }
    )
}

/// The reasons why alerts do not arrive, and the disks that are nearly full.
pub fn warnings(report: &Report) -> Vec<String> {
    let alarms = report.alarms.iter().map(|alarm| format!("{}: {}", alarm.message, alarm.cause));
    let disks = report.disks.iter().flat_map(|(node, disks)| disks.iter().map(|disk| disk.describe(node)));
    alarms.chain(disks.map(|parts| table::visible(&parts.join(": ")))).collect()
}

/// The problems that have been reported and have not ended.
pub fn problem_table(report: &Report) -> String {
    if report.filtered {
        return "The problems are hidden, because the token may not read all nodes and services\n".to_owned();
    }
    if report.problems.is_empty() {
        return "No problem is open\n".to_owned();
    }
    let mut rows = vec![["Problem", "Started"].map(str::to_owned)];
    let started = |since: i64| relative((since - report.time).min(-1));
    rows.extend(report.problems.iter().map(|problem| [problem.message.clone(), started(problem.since)]));
    table::lay_out(&rows)
}
