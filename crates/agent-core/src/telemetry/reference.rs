//! Generates the tables of `docs/metrics.md`.

use std::fmt::Write as _;

use expect_test::expect_file;

use super::prometheus::allowed;
use crate::metrics::computed::{OF_AGENTS, OF_LEADERS, OF_SERVERS};
use crate::metrics::counted::{COUNTERS, TIMERS, http_timer, labelled};

const MARKER: &str = "<!-- `make regenerate` writes the rest of this page. -->\n";

/// A metric's name, labels and help text.
type Row<'a> = (&'a str, &'a [&'a str], &'a str);

fn table<'a>(title: &str, rows: impl IntoIterator<Item = Row<'a>>) -> String {
    let mut text = format!("\n## {title}\n\n| Name | Labels | Meaning |\n|---|---|---|\n");
    for (name, own, help) in rows {
        let labels = super::labels(name, &[]).map(|(label, _)| label);
        let labels: Vec<String> = labels
            .map(|label| format!("`{label}`"))
            .chain(own.iter().map(|label| format!("`{label}`")))
            .collect();
        let name = format!("consul.{name}");
        writeln!(text, "| `{}`<br>`{name}` | {} | {help} |", allowed(&name), labels.join(", ")).unwrap();
    }
    text
}

#[test]
fn metrics_reference_is_current() {
    // A timer with labels exists only after its first use.
    http_timer("GET", "v1_status_leader");
    let http = labelled()[0];
    let labels: Vec<&str> = http.labels.iter().map(|(name, _)| *name).collect();
    let timers = TIMERS.iter().map(|timer| (timer.name, &[][..], timer.help));
    let tables = [
        table("Gauges of every agent", OF_AGENTS.iter().copied()),
        table("Gauges of servers", OF_SERVERS.iter().copied()),
        table("Gauges of the leader", OF_LEADERS.iter().copied()),
        table("Counters", COUNTERS.iter().map(|counter| (counter.name, &[][..], counter.help))),
        table("Timers", timers.chain([(http.name, &labels[..], http.help)])),
    ];
    let page = expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/metrics.md")];
    page.assert_eq(&[page.data().split_once(MARKER).unwrap().0, MARKER, &tables.concat()].concat());
}
