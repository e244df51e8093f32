//! Implements Consul's lock and semaphore protocols on top of the KV store.
//!
//! A lock belongs to the session that has acquired the key `PREFIX/.lock`. For a semaphore, the value of that
//! key lists the holders instead. Each contender also acquires its own key, `PREFIX/SESSION`. When a
//! contender dies, its session ends and no longer holds that key, so the others can drop it from the list.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use corediscover_client::ClientError;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::keys::{Keys, ReadResult};

/// KV flags with which Consul's clients mark the keys of locks and semaphores.
const FLAGS_ONE: u64 = 0x2ddc_cbc0_58a5_0c18;
const FLAGS_SEVERAL: u64 = 0xe0f6_9a2b_aa41_4de0;
/// Retry interval when the lock is free but cannot be acquired, which happens during the lock delay after a
/// holder dies.
const DELAY_RETRY: Duration = Duration::from_secs(1);
/// Value of a semaphore holder's contender key. The keys of waiting contenders are empty.
const HOLDS: &str = "holds";
/// Number of low bits of the fencing token that hold a log index. The high bits hold the number of
/// recoveries, because log indexes restart after `operator recover`.
const INDEX_BITS: u32 = 40;

/// The value of a semaphore's `PREFIX/.lock` key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Holders {
    limit: u32,
    holders: BTreeMap<String, bool>,
}

/// A semaphore's current holder list, with the index needed to update it with check-and-set.
struct State {
    /// The modify index of the list; 0 if it does not exist.
    index: u64,
    list: Holders,
}

/// This session's claim on a lock or semaphore.
pub(crate) struct Contender<'a> {
    keys: &'a Keys<'a>,
    dir: String,
    lock: String,
    own: String,
    limit: u32,
    session: &'a str,
}

impl<'a> Contender<'a> {
    pub(crate) fn new(keys: &'a Keys<'a>, prefix: &str, limit: u32, session: &'a str) -> Self {
        let dir = format!("{prefix}/");
        let (lock, own) = (format!("{dir}.lock"), format!("{dir}{session}"));
        Self { keys, dir, lock, own, limit, session }
    }

    /// Waits for the lock and returns the fencing token. Returns `None` if ACLs forbid reading the number of
    /// recoveries, because a fencing token without that number could be lower than an earlier holder's.
    pub(crate) async fn acquire(&self) -> anyhow::Result<Option<u64>> {
        let index = if self.limit == 1 { self.acquire_alone().await? } else { self.acquire_among().await? };
        let request = self.keys.with_retries(|| self.keys.client.recoveries());
        match request.await {
            Ok(epoch) => Ok(Some((epoch << INDEX_BITS) + index)),
            Err(error) if error.is_forbidden() => Ok(None),
            Err(error) => Err(error).context("cannot compute the fencing token"),
        }
    }

    async fn acquire_alone(&self) -> anyhow::Result<u64> {
        let mut index = 0;
        loop {
            let found = self.keys.read(&self.lock, false, index).await.context("failed to read lock")?;
            index = 0;
            match found.entries.first() {
                Some(entry) if entry.flags != FLAGS_ONE => bail!("Existing key does not match lock use"),
                Some(entry) if entry.session == self.session => return Ok(entry.modify_index),
                Some(entry) if !entry.session.is_empty() => {
                    index = found.index;
                    continue;
                }
                _ => {}
            }
            let taking = self.keys.write(&self.lock, "", FLAGS_ONE, ("acquire", self.session));
            if !taking.await.context("failed to acquire lock")? {
                sleep(DELAY_RETRY).await;
            }
        }
    }

    async fn acquire_among(&self) -> anyhow::Result<u64> {
        let entering = self.keys.write(&self.own, "", FLAGS_SEVERAL, ("acquire", self.session));
        if !entering.await.context("failed to make contender entry")? {
            bail!("failed to make contender entry");
        }
        let mut index = 0;
        loop {
            let found = self.keys.read(&self.dir, true, index).await.context("failed to read prefix")?;
            index = 0;
            if !found.entries.iter().any(|entry| entry.session == self.session) {
                bail!("the session {} has ended", self.session);
            }
            let mut state = self.state(&found)?;
            if state.list.limit != self.limit {
                bail!("semaphore limit conflict (lock: {}, local: {})", state.list.limit, self.limit);
            }
            if state.list.holders.contains_key(self.session) {
                return self.number().await;
            }
            if state.list.holders.len() >= self.limit as usize {
                index = found.index;
                continue;
            }
            state.list.holders.insert(self.session.to_owned(), true);
            // If another contender won the race, the next read shows it.
            self.store(&state).await.context("failed to update lock")?;
        }
    }

    /// Returns a log index that is unique to this semaphore holder, for use in its fencing token.
    ///
    /// The index of the holder list is not unique, because two holders may be added before either reads it.
    /// So each holder writes its own key again. That write succeeds only while its session is alive, and
    /// therefore before another contender takes over its slot.
    async fn number(&self) -> anyhow::Result<u64> {
        let marking = self.keys.write(&self.own, HOLDS, FLAGS_SEVERAL, ("acquire", self.session));
        let marked = marking.await.context("failed to update contender entry")?;
        let found = self.keys.read(&self.own, false, 0).await.context("failed to read contender entry")?;
        match found.entries.first() {
            Some(entry) if marked && entry.session == self.session => Ok(entry.modify_index),
            _ => bail!("the session {} has ended", self.session),
        }
    }

    /// Completes when this session has lost the lock, or the lock's state cannot be read.
    pub(crate) async fn lost(&self) -> anyhow::Error {
        let mut index = 0;
        loop {
            let (key, recurse) = if self.limit == 1 { (&self.lock, false) } else { (&self.dir, true) };
            let found = match self.keys.read(key, recurse, index).await {
                Ok(found) => found,
                Err(error) => return error,
            };
            match self.is_held(&found) {
                Ok(true) => index = found.index,
                Ok(false) => return anyhow!("the session {} no longer holds {}", self.session, self.lock),
                Err(error) => return error,
            }
        }
    }

    fn is_held(&self, found: &ReadResult) -> anyhow::Result<bool> {
        if self.limit == 1 {
            return Ok(found.entries.first().is_some_and(|entry| entry.session == self.session));
        }
        Ok(self.state(found)?.list.holders.contains_key(self.session))
    }

    /// Releases the lock; does nothing if it is not held.
    pub(crate) async fn release(&self) -> anyhow::Result<()> {
        if self.limit == 1 {
            self.keys.write(&self.lock, "", FLAGS_ONE, ("release", self.session)).await?;
            return Ok(());
        }
        loop {
            let mut state = self.state(&self.keys.read(&self.dir, true, 0).await?)?;
            if state.list.holders.remove(self.session).is_none() || self.store(&state).await? {
                // The contender key is deleted with the session.
                return Ok(());
            }
        }
    }

    /// Deletes the lock's key if it has no holders. Returns `false` if it is in use.
    pub(crate) async fn clean_up(&self) -> anyhow::Result<bool> {
        let index = if self.limit == 1 {
            let found = self.keys.read(&self.lock, false, 0).await?;
            let Some(entry) = found.entries.first() else { return Ok(true) };
            if !entry.session.is_empty() {
                return Ok(false);
            }
            entry.modify_index
        } else {
            let state = self.state(&self.keys.read(&self.dir, true, 0).await?)?;
            if !state.list.holders.is_empty() {
                return Ok(false);
            }
            state.index
        };
        Ok(index == 0 || self.keys.delete(&self.lock, index).await?)
    }

    /// Decodes the holder list, dropping holders whose session has ended.
    fn state(&self, found: &ReadResult) -> anyhow::Result<State> {
        let none = || Holders { limit: self.limit, holders: BTreeMap::new() };
        let lock = found.entries.iter().find(|entry| entry.key == self.lock);
        if lock.is_some_and(|entry| entry.flags != FLAGS_SEVERAL) {
            bail!("Existing key does not match semaphore use");
        }
        let value = lock.and_then(|entry| entry.value.as_deref()).filter(|value| !value.is_empty());
        let mut list = match value {
            Some(value) => decode(value)
                .with_context(|| format!("{} does not contain a valid holder list", self.lock))?,
            None => none(),
        };
        let alive: BTreeSet<&str> = found.entries.iter().map(|entry| entry.session.as_str()).collect();
        list.holders.retain(|session, _| alive.contains(session.as_str()));
        Ok(State { index: lock.map_or(0, |entry| entry.modify_index), list })
    }

    /// Writes the holder list with check-and-set.
    async fn store(&self, state: &State) -> Result<bool, ClientError> {
        let text = serde_json::to_string(&state.list).unwrap_or_default();
        let index = state.index.to_string();
        self.keys.write(&self.lock, &text, FLAGS_SEVERAL, ("cas", &index)).await
    }
}

fn decode(value: &str) -> anyhow::Result<Holders> {
    Ok(serde_json::from_slice(&BASE64.decode(value)?)?)
}
