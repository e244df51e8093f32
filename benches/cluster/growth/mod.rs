//! Measures how the cost of each operation grows with the data. Two clusters hold the same kind of data, one of them ten
//! times as much, and the operations in [`tables`] run on both in turn.
//!
//! The cost is the agents' CPU time for one request, until all their threads sleep again. Work that a timer
//! starts later is not counted. In a row "after a change", an uncounted write precedes every read, so that no
//! cached response applies.
//!
//! Requests use a management token by default. A restricted token may read everything except an unused
//! prefix, and a narrow token may read only a few items.
//!
//! The cost may grow 12 times if the result grows with the data, and otherwise 2 times. The larger data set
//! fits less well into the CPU's caches, so even a single pass over the data can miss that goal.

pub(crate) mod churn;
mod client;
mod fixture;
mod memory;
mod meter;
mod operation;
mod proxy;
mod report;
mod tables;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use self::client::Timeout;
use self::fixture::Fixture;
use self::operation::{DataSet, Goal, Operation};
use self::report::Report;
use super::place::Sandbox;

/// The larger cluster has this many times the data of the smaller one.
const FACTOR: u32 = 10;
/// A data set is abandoned after this many timeouts, since they usually have a common cause.
const TIMEOUTS_MAX: usize = 2;
const ROUNDS: usize = 5;
/// A round at one size lasts `--seconds` divided by this number, or one request if that is longer.
const ROUND_DIVISOR: u32 = 250;

/// Prints the rows that contain one of the strings in `only`, or all rows if there are none.
pub(crate) async fn report(place: &Sandbox, time: Duration, only: &[String]) -> Result<()> {
    let mut report = Report::start(only)?;
    for data in tables::ALL {
        let measured = measure(place, data, time, &mut report).await;
        if let Err(error) = measured {
            report.row(&data.title("the remaining rows"), "", Goal::Linear, Err(error))?;
        }
    }
    memory::measure(place, &mut report).await?;
    proxy::measure(place, &mut report).await?;
    report.finish()
}

async fn measure(place: &Sandbox, data: &DataSet, time: Duration, report: &mut Report<'_>) -> Result<()> {
    let start = async || {
        anyhow::Ok([
            Fixture::start(place, data, data.size).await?,
            Fixture::start(place, data, data.size * FACTOR).await?,
        ])
    };
    let mut reusable = None;
    let mut timeouts = 0;
    let title = data.title("writing all of them");
    if report.selects(&title) {
        let pair = reusable.insert(start().await?);
        report.row(
            &title,
            "ms",
            Goal::Linear,
            Ok(pair.each_ref().map(|fixture| fixture.fill_cpu.as_secs_f64() * 1e3)),
        )?;
    }
    for (name, operation) in data.rows() {
        let title = data.title(&name);
        if !report.selects(&title) {
            continue;
        }
        ensure!(timeouts < TIMEOUTS_MAX, "not measured, because {timeouts} rows have timed out");
        let mut pair = match reusable.take() {
            Some(pair) => pair,
            None => start().await?,
        };
        let costs = compare(&mut pair, &operation, time).await;
        // After a timeout the agent is still busy, so the next row needs new clusters.
        if costs.as_ref().is_err_and(anyhow::Error::is::<Timeout>) {
            timeouts += 1;
        } else {
            reusable = Some(pair);
        }
        report.row(&title, "µs", operation.goal, costs)?;
    }
    Ok(())
}

/// Returns the CPU time per request at both sizes, from the round with the median ratio.
async fn compare(
    [small, large]: &mut [Fixture; 2],
    operation: &Operation,
    time: Duration,
) -> Result<[f64; 2]> {
    small.verify(operation).await.context("at N")?;
    large.verify(operation).await.context("at 10 N")?;
    let start = Instant::now();
    let mut rounds = Vec::new();
    while rounds.is_empty() || (rounds.len() < ROUNDS && start.elapsed() < time / 2) {
        let time = time / ROUND_DIVISOR;
        rounds.push([small.repeat(operation, time).await?, large.repeat(operation, time).await?]);
    }
    rounds.sort_by(|one, other| (one[1] / one[0]).total_cmp(&(other[1] / other[0])));
    Ok(rounds[rounds.len() / 2])
}
