//! The leader sends the queued events, the tests and the heartbeats.

use std::time::Duration;

use corediscover_alerts::model::message::Content;
use corediscover_alerts::sender;
use corediscover_catalog::alerts::{AlertCommand, Alerts, Event, Failure, Settings};
use corediscover_host::clock;
use tokio::time::{Instant, sleep};

use super::{AlertTask, Pace, WRITE_RETRY};

/// The failure after another attempt with this error; `None` if the table already has it.
fn changed_failure(known: Option<&Failure>, error: String) -> Option<Failure> {
    let failure = Failure { since: known.map_or_else(clock::now, |failure| failure.since), error };
    (known != Some(&failure)).then_some(failure)
}

impl AlertTask {
    /// A request is not cancelled when the leadership ends, because the receiver may already have the message. Its
    /// delivery is then recorded through the new leader.
    pub(super) async fn keep_delivering(&self) -> ! {
        let (mut leading, mut backoff) = (self.leading.clone(), Duration::ZERO);
        loop {
            if leading.wait_for(|leads| *leads).await.is_err() {
                std::future::pending::<!>().await;
            }
            // The previous leader may still be sending the events that are in the queue.
            let has_quorum = self.has_quorum().await;
            let table = self.table();
            if let Some(settings) = table.active().filter(|_| !has_quorum || !table.queue.is_empty()) {
                sleep(settings.delay().min(sender::TIMEOUT)).await;
            }
            loop {
                tokio::select! {
                    biased;
                    Ok(()) = leading.changed() => break,
                    () = self.wait_for(|table| table.queue.get_min().map(drop)) => {}
                }
                let delay = self.deliver(&mut backoff).await;
                self.pause(delay, self.table().revision).await;
            }
        }
    }

    /// Sends the whole queue as one message, and returns the time until the next attempt.
    async fn deliver(&self, backoff: &mut Duration) -> Duration {
        if !self.has_quorum().await || !*self.leading.borrow() {
            return WRITE_RETRY;
        }
        let table = self.table();
        let (Some(settings), Some((last, _))) = (table.active(), table.queue.get_max()) else {
            return WRITE_RETRY;
        };
        let events = table.queue.values().map(|event| Event::clone(event)).collect();
        let content = Content::Events { events, dropped: table.dropped() };
        let pace = Pace::of(settings);
        if let Err(error) = sender::send(settings, &self.origin(settings), &content).await {
            tracing::warn!("cannot deliver an alert, retrying: {error}");
            if let Some(failure) = changed_failure(table.delivery_failure.as_ref(), error) {
                self.write(AlertCommand::DeliveryFailed(failure)).await;
            }
            *backoff = pace.next_backoff(*backoff);
            return *backoff;
        }
        tracing::info!(events = table.queue.len(), "delivered an alert");
        // The write is repeated instead of the message.
        while !self.write(AlertCommand::Delivered(*last)).await {
            sleep(WRITE_RETRY).await;
        }
        *backoff = Duration::ZERO;
        pace.message()
    }

    pub(super) async fn keep_testing(&self) -> ! {
        loop {
            let pending = |table: &Alerts| Some((table.test.as_ref()?.id.clone(), table.candidate.clone()?));
            let (id, settings) = self.wait_for(pending).await;
            let error = self.test(&settings).await.err();
            while !self.write(AlertCommand::FinishTest { id: id.clone(), error: error.clone() }).await {
                sleep(WRITE_RETRY).await;
            }
        }
    }

    /// The heartbeat comes first, so that no message announces settings that are then dropped.
    async fn test(&self, settings: &Settings) -> Result<(), String> {
        if let Some(url) = &settings.heartbeat {
            sender::beat(url).await.map_err(|error| format!("the heartbeat: {error}"))?;
        }
        let content = Content::Test { open_problems: self.table().open.len() };
        let result = sender::send(settings, &self.origin(settings), &content).await;
        result.map_err(|error| format!("the webhook: {error}"))
    }

    /// A heartbeat shows that the cluster has a quorum and can write.
    pub(super) async fn keep_beating(&self) -> ! {
        loop {
            self.wait_for(|table| table.active()?.heartbeat.as_ref().map(drop)).await;
            let works = self.obstacle().await.is_none();
            let table = self.table();
            let Some(settings) = table.active() else { continue };
            let next = Instant::now() + Pace::of(settings).routine();
            if let Some(url) = settings.heartbeat.as_ref().filter(|_| works) {
                self.record_heartbeat(table.heartbeat_failure.as_ref(), sender::beat(url).await).await;
            }
            self.pause(next.duration_since(Instant::now()), table.revision).await;
        }
    }

    async fn record_heartbeat(&self, known: Option<&Failure>, result: Result<(), String>) {
        let change = match result {
            Ok(()) => known.map(|_| AlertCommand::Heartbeat(None)),
            Err(error) => {
                tracing::warn!("cannot send the heartbeat of the alerts: {error}");
                changed_failure(known, error).map(|failure| AlertCommand::Heartbeat(Some(failure)))
            }
        };
        if let Some(command) = change {
            self.write(command).await;
        }
    }
}
