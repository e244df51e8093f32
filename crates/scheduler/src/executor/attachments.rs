//! Fetches the attachments of accepted units in the background, and verifies them against the signed digest.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use corediscover_catalog::schedule::ATTACHMENTS_PATH;
use corediscover_catalog::schedule::attachments::{Attachments, DIRECTORY};
use corediscover_client::Client;
use corediscover_host::hint::causes;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::sleep;

use super::ErrorLog;
use super::file_store::{self, Digests, FileStore};
use super::jobs::Jobs;
use crate::model::executor::{Executor, Shortage};

const RETRY_STEP: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Leaves the connection to the servers free for heartbeats.
static FETCHES: Semaphore = Semaphore::const_new(2);
/// The mount is attempted once, before the first file is written.
static MOUNT: OnceCell<()> = OnceCell::const_new();

/// A unit's name and the digest of its attachments.
type Key = (String, String);

pub(super) struct Fetcher {
    store: FileStore,
    jobs: Jobs<Key, Attachments>,
    /// The last failure, with the delay before the next attempt.
    failures: BTreeMap<Key, (Shortage, Duration)>,
    /// Whether a first attempt is in progress, which normally ends at once.
    pub(super) is_busy: bool,
    errors: ErrorLog,
}

impl Fetcher {
    pub(super) fn open() -> Self {
        Self {
            store: FileStore::open(Path::new(DIRECTORY)),
            jobs: Jobs::default(),
            failures: BTreeMap::new(),
            is_busy: false,
            errors: ErrorLog::default(),
        }
    }

    /// Stages the attachments that have arrived, and passes the missing ones to the executor before its step.
    pub(super) fn receive(&mut self, executor: &mut Executor, accepted: &Digests) {
        for (key, result) in self.jobs.take_finished() {
            match result.map(|attachments| self.store.stage(&key.0, &key.1, &attachments)) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => self.fail(key, Shortage::Failed(causes(&error))),
                Err(error) => self.fail(key, Shortage::Fetching(error)),
            }
        }
        // An installed unit that had lost its files may start in this step.
        self.activate(&executor.attachments());
        let missing = accepted.iter().filter(|(unit, digest)| !self.store.has(unit, digest));
        let shortages = missing.map(|(unit, digest)| {
            let failure = self.failures.get(&(unit.clone(), digest.clone()));
            (unit.clone(), failure.map_or(Shortage::Fetching(String::new()), |(last, _)| last.clone()))
        });
        executor.set_shortages(shortages.collect());
    }

    /// Gives each unit the files of the version that is installed after the step, and starts the missing fetches.
    pub(super) fn sync(&mut self, client: &Client, executor: &Executor, accepted: &Digests) {
        let installed = executor.attachments();
        self.activate(&installed);
        let result = self.store.retain(&installed, accepted).and(self.store.refresh_logins());
        self.errors.check("cannot update attached files", result);
        self.failures.retain(|(unit, digest), _| accepted.get(unit) == Some(digest));
        let needed: Vec<Key> =
            accepted.clone().into_iter().filter(|(unit, _)| executor.needs_attachments(unit)).collect();
        self.is_busy = needed.iter().any(|key| !self.failures.contains_key(key));
        self.jobs.run_only(needed, |key| {
            let delay = self.failures.get(&key).map_or(Duration::ZERO, |(_, delay)| *delay);
            fetch(client.clone(), key, delay)
        });
    }

    /// See [`Jobs::finish`].
    pub(super) async fn finish(&mut self) {
        self.jobs.finish().await;
    }

    fn activate(&mut self, installed: &Digests) {
        for (unit, digest) in installed {
            if let Err(error) = self.store.activate(unit, digest) {
                self.fail((unit.clone(), digest.clone()), Shortage::Failed(causes(&error)));
            }
        }
    }

    fn fail(&mut self, key: Key, shortage: Shortage) {
        let (last, delay) = self.failures.remove(&key).unzip();
        if last.as_ref() != Some(&shortage) {
            let (Shortage::Fetching(error) | Shortage::Failed(error)) = &shortage;
            tracing::warn!("cannot install the attached files of {}: {error}", key.0);
        }
        self.failures.insert(key, (shortage, RETRY_MAX.min(delay.unwrap_or_default() + RETRY_STEP)));
    }
}

async fn fetch(client: Client, (unit, digest): Key, delay: Duration) -> anyhow::Result<Attachments> {
    sleep(delay).await;
    MOUNT.get_or_init(mount).await;
    let _permit = FETCHES.acquire().await?;
    let response = client.get(ATTACHMENTS_PATH, &[("name", &unit)]).await?.accepted()?;
    // The parser's error could quote a secret.
    let found: Option<Attachments> =
        response.json(ATTACHMENTS_PATH).ok().context("the agent's response is invalid")?;
    let attachments = found.context("the servers have none for this machine")?;
    ensure!(attachments.digest() == digest, "the servers sent other files than those that were signed");
    Ok(attachments)
}

async fn mount() {
    if let Err(error) = file_store::mount(Path::new(DIRECTORY)).await {
        tracing::warn!(
            "cannot mount a tmpfs on {DIRECTORY}, so attached scripts may not run: {}",
            causes(&error)
        );
    }
}
