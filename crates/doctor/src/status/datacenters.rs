//! Formats the report on the datacenters, for `status` and `operator federation`.

use corediscover_base::table::{lay_out, visible};
use corediscover_catalog::federation::{Problem, Report};

/// Formats a problem with its cause and its fix.
pub fn describe(Problem { message, cause, fix, .. }: &Problem) -> String {
    format!("{}: {}\n  fix: {}", visible(message), visible(cause), visible(fix))
}

/// Formats each datacenter's servers and round-trip time.
pub fn table(report: &Report) -> String {
    if !report.mode.is_open() {
        return "The WAN port is closed; `corediscover operator federation enable` opens it\n".to_owned();
    }
    let mut rows = vec![["Datacenter", "Servers", "Round trip"].map(str::to_owned)];
    for (position, view) in report.datacenters.iter().enumerate() {
        let alive = view.servers.iter().filter(|server| server.alive).count();
        let round_trip = match view.round_trip_ms {
            _ if position == 0 => "local".to_owned(),
            Some(millis) => format!("{millis:.1} ms"),
            None if alive > 0 => "connecting".to_owned(),
            None => "unreachable".to_owned(),
        };
        let role = if position > 0 && view.name == report.primary_datacenter { " (primary)" } else { "" };
        rows.push([format!("{}{role}", view.name), format!("{alive} of {}", view.servers.len()), round_trip]);
    }
    lay_out(&rows)
}
