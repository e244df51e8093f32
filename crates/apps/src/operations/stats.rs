//! `app stats`. It uses Docker's command line on the machines.

use std::time::{Duration, Instant};

use corediscover_fleet::{Machine, on_all};
use corediscover_host::console::{EXIT_FAILED, EXIT_SUCCESS};
use corediscover_host::hint::{causes, fault};
use corediscover_scheduler::fleetctl::scheduled::is_online;

use super::remote::Remote;
use super::ssh::connect;
use super::{Access, Reporter};
use crate::model::stats::StatsRow;

/// Docker itself takes up to two seconds for a sample.
const INTERVAL: Duration = Duration::from_secs(2);
/// Moves the cursor to the top left corner, and clears the screen.
const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[2J";

/// How often the command prints, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refresh {
    Once,
    /// Each sample follows the previous one.
    Append,
    /// Each sample replaces the previous one on a terminal.
    Redraw,
}

pub struct Options {
    /// The services to show; all if it is empty.
    pub services: Vec<String>,
    /// Whether stopped containers are shown too.
    pub all: bool,
    pub refresh: Refresh,
}

/// A machine that the command samples.
struct Source<'a> {
    node: &'a str,
    machine: &'a Machine,
}

pub fn run(
    access: &Access,
    application: &str,
    options: &Options,
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<u8> {
    let session = connect(access, reporter.console)?;
    let snapshot = Remote::new(&session)?.existing(application, &options.services)?;
    let (overview, mut sources, mut missing) = (&snapshot.overview, Vec::new(), Vec::new());
    let mut code = EXIT_SUCCESS;
    for node in overview.machines.keys() {
        let has_units = snapshot
            .units(application)
            .any(|(name, _)| overview.units[&name.unit()].copies.contains_key(node));
        match session.machine(overview, node) {
            // A replica can move to any machine while the command runs.
            Some(machine) if has_units || options.refresh != Refresh::Once => {
                sources.push(Source { node, machine });
            }
            None if has_units && is_online(overview, node) => {
                missing.push(format!(
                    "warning: the replicas on {node} are missing, because there is no SSH connection to it"
                ));
                code = EXIT_FAILED;
            }
            None if has_units => {
                missing.push(format!("note: the replicas on {node} are missing, because it is down"));
            }
            _ => {}
        }
    }
    loop {
        let (begin, mut rows, mut failures) = (Instant::now(), Vec::new(), Vec::new());
        let samples = on_all(&sources, |source| sample(source, application, options.all), |_, _| ());
        for (Source { node, .. }, result) in sources.iter().zip(samples) {
            match result {
                Ok(found) => rows.extend(found),
                Err(error) => {
                    failures.push(format!("warning: the replicas on {node} are missing: {}", causes(&error)));
                }
            }
        }
        rows.retain(|row| options.services.is_empty() || options.services.contains(&row.service));
        rows.sort_by(|one, other| (&one.service, one.replica).cmp(&(&other.service, other.replica)));
        print(&rows, options.refresh, reporter)?;
        missing.iter().chain(&failures).for_each(|line| reporter.console.note(line));
        if options.refresh == Refresh::Once {
            return Ok(if failures.is_empty() { code } else { EXIT_FAILED });
        }
        if failures.len() == sources.len() {
            return Err(fault("no machine reports its containers", "run `corediscover fleet doctor`"));
        }
        std::thread::sleep(INTERVAL.saturating_sub(begin.elapsed()));
    }
}

/// Docker fails if a named container has just been removed, so it samples all of them.
fn sample(
    Source { node, machine }: &Source<'_>,
    application: &str,
    all: bool,
) -> anyhow::Result<Vec<StatsRow>> {
    let mut words = vec!["docker", "stats", "--no-stream", "--format={{json .}}"];
    words.extend(all.then_some("--all"));
    let output = machine.query_as_root(&words)?.expect_success("`docker stats`")?;
    Ok(StatsRow::parse(application, node, &output)?)
}

fn print(rows: &[StatsRow], refresh: Refresh, reporter: &mut Reporter<'_>) -> anyhow::Result<()> {
    match refresh {
        Refresh::Once => reporter.result(&rows, &StatsRow::table(rows)),
        _ if reporter.json => reporter.console.data(&(serde_json::to_string(rows)? + "\n")),
        Refresh::Append => reporter.console.data(&(StatsRow::table(rows) + "\n")),
        Refresh::Redraw => {
            reporter.console.bytes(CLEAR_SCREEN)?;
            reporter.console.data(&StatsRow::table(rows))
        }
    }
}
