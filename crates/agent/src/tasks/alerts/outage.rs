//! Every server watches for a lost quorum, during which the leader's tasks cannot report anything.

use std::path::Path;
use std::time::Duration;

use corediscover_agent_core::handle::ConsensusState;
use corediscover_alerts::model::message::Content;
use corediscover_alerts::model::outage::{Obstacle, Outage};
use corediscover_alerts::model::survey::rebooting;
use corediscover_alerts::sender;
use corediscover_catalog::alerts::Settings;
use corediscover_host::files::{self, MODE_PRIVATE};
use corediscover_host::versioned::Format;
use corediscover_host::{clock, runtime};
use tokio::time::{Instant, sleep};

use super::{AlertTask, Pace, WRITE_RETRY};

const FILE: &str = "alerts-outage.json";
const FORMAT: Format = Format::new(1);

/// An unbroken series of failed probes.
struct Failing {
    began: Instant,
    since: i64,
    next_attempt: Instant,
    backoff: Duration,
}

impl Failing {
    fn begin() -> Self {
        Self {
            began: Instant::now(),
            since: clock::now(),
            next_attempt: Instant::now(),
            backoff: Duration::ZERO,
        }
    }
}

impl AlertTask {
    /// The reason why this server cannot write to the log, if there is one.
    pub(super) async fn obstacle(&self) -> Option<Obstacle> {
        let status = self.agent.consensus.status().await;
        match status.storage {
            Some(message) if status.state == ConsensusState::Leader => Some(Obstacle::FullDisk(message)),
            // A follower with a full disk lags behind, and the leader reports that.
            Some(_) if self.agent.consensus.freshness().known_leader => None,
            _ => (!self.has_quorum().await).then_some(Obstacle::NoLeader),
        }
    }

    pub(super) async fn watch_for_outages(&self) -> ! {
        let mut outage = self.load_outage().await;
        let (mut failing, mut working_since) = (None, None);
        loop {
            if self.table().active().is_none() {
                (failing, working_since) = (None, None);
                self.end_as_client(&mut outage).await;
            }
            let settings = self.wait_for(|table| table.active().cloned()).await;
            let (obstacle, before) = (self.obstacle().await, outage.clone());
            if let Some(obstacle) = obstacle {
                working_since = None;
                let failing = failing.get_or_insert_with(Failing::begin);
                // A cluster with two servers has no quorum while one of them reboots.
                let is_planned = rebooting(&self.agent.replica.load(), clock::now()).is_some();
                if failing.began.elapsed() >= settings.delay() && !is_planned {
                    self.announce(&obstacle, &settings, failing, &mut outage).await;
                }
            } else {
                failing = None;
                let working = working_since.get_or_insert_with(Instant::now).elapsed();
                // The sender goes first, so that the end has the same text as the alert.
                let is_due =
                    |outage: &&Outage| working >= settings.delay() * if outage.is_sent { 1 } else { 2 };
                let ended_at = clock::now() - working.as_secs().cast_signed();
                if let Some(end) = outage.as_ref().filter(is_due).map(|outage| outage.end(ended_at))
                    && self.write(end).await
                {
                    outage = None;
                }
            }
            if outage != before {
                self.store_outage(outage.clone()).await;
            }
            self.pause(Pace::of(&settings).survey(), self.table().revision).await;
        }
    }

    /// A server that was cut off and replaced returns as a client, and no other agent knows of its alert.
    async fn end_as_client(&self, outage: &mut Option<Outage>) {
        let Some(sent) = outage.as_ref().filter(|outage| outage.is_sent) else { return };
        while self.table().active().is_none() {
            if self.write(sent.end(clock::now())).await {
                *outage = None;
                return self.store_outage(None).await;
            }
            sleep(WRITE_RETRY).await;
        }
    }

    /// Notes the outage, and sends its alert if that is this server's task.
    async fn announce(
        &self,
        obstacle: &Obstacle,
        settings: &Settings,
        failing: &mut Failing,
        outage: &mut Option<Outage>,
    ) {
        let (voters, number) = (self.voters().await, self.table().outages);
        // Another server has recorded the end of the outage that this one remembers.
        outage.take_if(|outage| outage.number < number);
        if outage.as_ref().is_some_and(|outage| outage.is_sent)
            || !voters.alive.iter().any(|name| name == self.node())
        {
            return;
        }
        let since = outage.as_ref().map_or(failing.since, |outage| outage.start.problem.since);
        let start = obstacle.event(self.node(), &voters, since, clock::now());
        // A repeated attempt describes the current state, which is not worth a write to the disk.
        let outage = outage.get_or_insert_with(|| Outage { number, start: start.clone(), is_sent: false });
        if !obstacle.is_sent_by(self.node(), &voters) || Instant::now() < failing.next_attempt {
            return;
        }
        let content = Content::Events { events: vec![start.clone()], dropped: 0 };
        match sender::send(settings, &self.origin(settings), &content).await {
            Ok(()) => *outage = Outage { number, start, is_sent: true },
            Err(error) => {
                tracing::warn!("cannot deliver the alert about the outage, retrying: {error}");
                failing.backoff = Pace::of(settings).next_backoff(failing.backoff);
                failing.next_attempt = Instant::now() + failing.backoff;
            }
        }
    }

    async fn load_outage(&self) -> Option<Outage> {
        let path = self.data_dir.as_ref()?.join(FILE);
        let loaded = runtime::spawn_blocking(move || read(&path)).await.ok()?;
        loaded
            .inspect_err(|error| tracing::warn!("an alert about an outage may be repeated: {error:#}"))
            .ok()?
    }

    /// The alert does not depend on this, because the disk may be full.
    async fn store_outage(&self, outage: Option<Outage>) {
        let Some(path) = self.data_dir.as_ref().map(|directory| directory.join(FILE)) else { return };
        let store = move || match outage {
            Some(outage) => files::write_atomic(&path, &FORMAT.encode(&outage)?, MODE_PRIVATE),
            None => Ok(files::remove_if_there(&path)?),
        };
        if let Ok(Err(error)) = runtime::spawn_blocking(store).await {
            tracing::warn!("a restart may repeat the alert about the outage: {error:#}");
        }
    }
}

fn read(path: &Path) -> anyhow::Result<Option<Outage>> {
    let bytes = files::read_if_there(path)?;
    bytes.map(|bytes| FORMAT.decode(&bytes).map_err(|error| error.about(path, "delete the file"))).transpose()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn file_of_format_1_is_read() {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/alerts-1");
        let outage = super::read(&fixtures.join(super::FILE)).unwrap().unwrap();
        assert_eq!((outage.number, outage.is_sent, outage.start.problem.since), (2, true, 100));
    }
}
