//! A closed-loop load generator: sends requests over many connections and measures the servers' CPU time.
//!
//! CPU time is the user and system time of all given processes, from `/proc/PID/stat`. Unlike rates and 99th
//! percentiles, it hardly depends on the generator, which shares the servers' cores.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::try_join_all;

use super::process;

/// Load before the measurement, to fill caches and open connections.
const WARM_UP: Duration = Duration::from_millis(500);

/// A connection that sends a request and waits for the response.
pub(crate) trait Client {
    async fn request(&mut self) -> Result<()>;
}

/// The results of a measurement.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// Requests per second.
    pub(crate) rate: f64,
    /// Median time of a request in ms.
    pub(crate) median: f64,
    /// 99th percentile in ms.
    pub(crate) slowest: f64,
    /// CPU time of all servers per request in µs.
    pub(crate) cpu: f64,
}

/// Runs all clients for `time` against the processes `servers`.
pub(crate) async fn run<C: Client>(mut clients: Vec<C>, servers: &[u32], time: Duration) -> Result<Load> {
    all(&mut clients, WARM_UP).await?;
    let before = process::cpu(servers)?;
    let start = Instant::now();
    let mut latencies = all(&mut clients, time).await?;
    let elapsed = start.elapsed();
    let used = process::cpu(servers)?.saturating_sub(before);
    latencies.sort();
    let count = latencies.len();
    let requests = f64::from(u32::try_from(count)?);
    let at = |index: usize| latencies[index.min(count - 1)].as_secs_f64() * 1e3;
    Ok(Load {
        rate: requests / elapsed.as_secs_f64(),
        median: at(count / 2),
        slowest: at(count * 99 / 100),
        cpu: used.as_secs_f64() * 1e6 / requests,
    })
}

/// Alternating measurements of two candidates. The speed of a shared machine varies from second to second,
/// possibly by more than the difference between the candidates.
pub(crate) struct Rounds(Vec<[Load; 2]>);

impl Rounds {
    /// Calls `measure` for candidates 0 and 1 in each round, each for a quarter of `time`.
    pub(crate) async fn run(
        count: usize,
        time: Duration,
        mut measure: impl AsyncFnMut(usize, Duration) -> Result<Load>,
    ) -> Result<Self> {
        let mut rounds = Vec::new();
        for round in 0..count {
            let first = round % 2;
            let mut pair = [measure(first, time / 4).await?, measure(1 - first, time / 4).await?];
            pair.rotate_left(first);
            rounds.push(pair);
        }
        Ok(Self(rounds))
    }

    /// Returns the round with the median ratio between the two candidates for this figure.
    pub(crate) fn median(&self, figure: fn(&Load) -> f64) -> [Load; 2] {
        let mut rounds = self.0.clone();
        let ratio = |[first, second]: &[Load; 2]| figure(first) / figure(second);
        rounds.sort_by(|one, other| ratio(one).total_cmp(&ratio(other)));
        rounds[rounds.len() / 2]
    }
}

async fn all<C: Client>(clients: &mut [C], time: Duration) -> Result<Vec<Duration>> {
    let end = Instant::now() + time;
    let loops = clients.iter_mut().map(async |client| {
        let mut latencies = Vec::new();
        loop {
            let sent = Instant::now();
            client.request().await?;
            let answered = Instant::now();
            latencies.push(answered - sent);
            if answered >= end {
                return anyhow::Ok(latencies);
            }
        }
    });
    Ok(try_join_all(loops).await?.concat())
}
