//! Measures how long the scheduler takes to place the units of one dead machine, in this process.
//!
//! The time covers the planner's decision, and applying that decision to the catalog.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use corediscover_base::protocol;
use corediscover_catalog::schedule::ScheduleCommand;
use corediscover_catalog::schedule::change::{Change, Submission};
use corediscover_catalog::schedule::rows::{Phase, Presence, SignedUnit};
use corediscover_catalog::state::{Catalog, Command, TableCommand};
use corediscover_scheduler::model::liveness::Assessment;
use corediscover_scheduler::model::planner::decide;

use super::table::{Better, Figure, Row};

const UNITS_PER_MACHINE: usize = 20;
const ROUNDS: usize = 9;

pub(crate) fn measure() -> Result<Vec<Row>> {
    Ok(vec![Row {
        what: "placement after one death, 100 machines, 2,000 units with `Conflicts=`".to_owned(),
        unit: "ms",
        better: Better::Less,
        ours: Figure::new("", median_millis(100)?),
        peers: vec![Figure::new("a tenth of both", median_millis(10)?)],
        goal: Some(100.0),
    }])
}

fn apply(catalog: &mut Catalog, command: ScheduleCommand) -> Result<()> {
    Ok(catalog
        .apply(catalog.index() + 1, &Command::Table(TableCommand::Schedule(command)))
        .result
        .map(drop)?)
}

/// Applies the next decision, and returns the number of units that it has placed.
fn place(catalog: &mut Catalog, assessment: &Assessment) -> Result<usize> {
    let decision = decide(catalog.table(), assessment, |_| true, 0).context("no unit was placed")?;
    let count =
        decision.placements.values().flatten().filter(|placement| !placement.slots.is_empty()).count();
    apply(catalog, ScheduleCommand::Decide(decision)).map(|()| count)
}

fn median_millis(machines: usize) -> Result<f64> {
    let mut catalog = Catalog::default();
    catalog.apply(1, &Command::Protocol { number: protocol::CURRENT }).result?;
    for number in 0..machines {
        apply(
            &mut catalog,
            ScheduleCommand::Attend { node: format!("host-{number}"), report: Arc::default() },
        )?;
    }
    for number in 0..machines * UNITS_PER_MACHINE {
        let text = "[Service]\nExecStart=/bin/true\n[X-Fleet]\nConflicts=%p@*.service\n".to_owned();
        let unit = Arc::new(SignedUnit {
            name: format!("app-{}@{number}.service", number / 5),
            text,
            ..SignedUnit::default()
        });
        let mut change =
            Change::Put(Box::new(Submission { unit, desired: Phase::Launched, ..Submission::default() }));
        change.prepare().map_err(anyhow::Error::msg)?;
        apply(&mut catalog, ScheduleCommand::Change(vec![change]))?;
    }
    place(&mut catalog, &Assessment::default())?;
    let mut times = Vec::new();
    for number in 0..ROUNDS {
        let assessment = Assessment {
            presence: [(format!("host-{number}"), Presence::Dead)].into(),
            ..Assessment::default()
        };
        let begin = Instant::now();
        ensure!(place(&mut catalog.clone(), &assessment)? == UNITS_PER_MACHINE, "some units did not move");
        times.push(begin.elapsed());
    }
    times.sort();
    Ok(times[ROUNDS / 2].as_secs_f64() * 1000.0)
}
