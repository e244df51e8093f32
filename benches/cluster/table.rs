//! Formats the results as a table. Only this module prints.
//!
//! A goal is a design target, and missing it never fails a run. The absolute goals assume two cores on which
//! bare hyper takes 5.7 µs for a request, and a disk that syncs in 0.2 ms. The manual omits the goals.

use std::fmt::Write as _;
use std::io::{self, Write as _};

use anyhow::Result;

use super::place::Sandbox;

/// Whether higher or lower figures are better.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Better {
    More,
    Less,
}

/// One figure.
#[derive(Clone)]
pub(crate) struct Figure {
    /// Name of the program; empty for corediscover.
    pub(crate) name: String,
    pub(crate) value: f64,
    /// A note, shown in brackets.
    pub(crate) note: String,
}

impl Figure {
    pub(crate) fn new(name: &str, value: f64) -> Self {
        Self { name: name.to_owned(), value, note: String::new() }
    }

    pub(crate) fn noted(name: &str, value: f64, note: String) -> Self {
        Self { note, ..Self::new(name, value) }
    }

    /// The median of the values, with their range as a note.
    pub(crate) fn median(name: &str, values: &mut [f64]) -> Self {
        values.sort_by(f64::total_cmp);
        let range = format!("{} to {}", number(values[0]), number(values[values.len() - 1]));
        Self::noted(name, values[values.len() / 2], range)
    }
}

/// A row of the table.
pub(crate) struct Row {
    pub(crate) what: String,
    pub(crate) unit: &'static str,
    pub(crate) better: Better,
    pub(crate) ours: Figure,
    pub(crate) peers: Vec<Figure>,
    /// The goal in `unit`.
    pub(crate) goal: Option<f64>,
}

/// The smallest figure that the table can show. Smaller figures are rounded up to it in ratios.
const SMALLEST: f64 = 0.01;

/// How many times better `a` is than `b`.
fn times(better: Better, a: f64, b: f64) -> f64 {
    let (a, b) = (a.max(SMALLEST), b.max(SMALLEST));
    if better == Better::More { a / b } else { b / a }
}

pub(crate) fn number(value: f64) -> String {
    match value {
        value if value >= 1000.0 => {
            let mut digits = format!("{value:.0}");
            for position in (1..digits.len() - 2).rev().step_by(3) {
                digits.insert(position, ',');
            }
            digits
        }
        value if value >= 100.0 => format!("{value:.0}"),
        value if value >= 10.0 => format!("{value:.1}"),
        value => format!("{value:.2}"),
    }
}

impl Row {
    fn line(&self) -> String {
        let show = |figure: &Figure| {
            let mut text = format!("{} {}", figure.name, number(figure.value)).trim_start().to_owned();
            if !figure.note.is_empty() {
                write!(text, " ({})", figure.note).ok();
            }
            text
        };
        let ratio = |peer: &Figure| format!("{:.2}", times(self.better, self.ours.value, peer.value));
        let ratios: Vec<String> = self.peers.iter().map(ratio).collect();
        let ratios = if ratios.is_empty() { String::new() } else { format!("**{}**", ratios.join(" · ")) };
        let sign = if self.better == Better::More { "≥" } else { "≤" };
        let goal = self.goal.map_or(String::new(), |goal| format!("{sign} {}", number(goal)));
        let stands = self
            .goal
            .map_or(String::new(), |goal| format!("{:.2}", times(self.better, self.ours.value, goal)));
        format!(
            "| {} | {} | {} | {} | {ratios} | {goal} | {stands} |",
            self.what,
            self.unit,
            show(&self.ours),
            self.peers.iter().map(show).collect::<Vec<_>>().join(" · "),
        )
    }
}

/// Prints the table for docs/benchmarks.md.
pub(crate) fn print(rows: &[Row], place: &Sandbox, versions: &[String]) -> Result<()> {
    let cores = std::thread::available_parallelism()?;
    let sync = place.sync_time()?.as_secs_f64() * 1e3;
    let mut text = format!(
        "{cores} cores, load average {} before the start; 512 bytes are durable after {sync:.2} ms{}.\n",
        place.busy,
        versions.iter().map(|version| format!("; {version}")).collect::<String>()
    );
    if rows.is_empty() {
        return write(&text);
    }
    text.push_str("\n| measurement | unit | corediscover | peer | ratio | goal | ratio to goal |\n");
    text.push_str("|---|---|---|---|---|---|---|\n");
    for row in rows {
        text.push_str(&row.line());
        text.push('\n');
    }
    write(&text)
}

/// Prints results.
pub(crate) fn write(text: &str) -> Result<()> {
    Ok(io::stdout().write_all(text.as_bytes())?)
}

/// Prints a progress message.
pub(crate) fn say(text: &str) {
    // Fails if stderr is closed.
    writeln!(io::stderr(), "{text}").ok();
}
