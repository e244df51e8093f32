//! Reads and writes an application's record, and holds the lease that excludes other commands.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_base::shell::quote;
use corediscover_host::console::Console;
use corediscover_host::hint::{causes, fault};
use corediscover_host::versioned::Format;
use serde::Deserialize;
use serde_json::json;

use super::remote::Remote;
use crate::model::record::{FORMAT, Lease, PREFIX, Record};
use crate::model::snapshot::Snapshot;
use crate::relay::Request;

const RENEW_AFTER: Duration = Duration::from_secs(3);
/// A lease that has not changed for this long belongs to a command that has died.
const EXPIRES_AFTER: Duration = Duration::from_secs(15);
/// The time for an election, after which a request is given up.
pub(super) const RETRY_TIME: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    key: String,
    value: Option<String>,
    modify_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TransactionResponse {
    results: Option<Vec<TransactionResult>>,
}

#[derive(Deserialize)]
struct TransactionResult {
    #[serde(rename = "KV")]
    entry: Entry,
}

impl Entry {
    fn record(&self) -> anyhow::Result<Record> {
        let bytes = STANDARD.decode(self.value.as_deref().unwrap_or_default())?;
        let advice = format!(
            "delete the entry with `corediscover kv delete {}`. Only the history is lost",
            quote(&self.key)
        );
        Format::new(FORMAT).decode(&bytes).map_err(|error| error.about(self.key.as_ref(), &advice))
    }
}

/// The records of all applications.
pub(super) fn all(
    remote: &Remote<'_>,
    console: &mut dyn Console,
) -> anyhow::Result<BTreeMap<String, Record>> {
    let mut records = BTreeMap::new();
    for entry in remote.get::<Vec<Entry>>(&format!("/v1/kv/{PREFIX}"), &["recurse"])? {
        match entry.record() {
            Ok(record) => drop(records.insert(entry.key.trim_start_matches(PREFIX).to_owned(), record)),
            Err(error) => console.note(&format!("warning: {}", causes(&error))),
        }
    }
    Ok(records)
}

#[derive(Default)]
pub(super) struct StoredRecord {
    pub record: Record,
    application: String,
    /// The entry's `ModifyIndex`; 0 if it does not exist.
    index: u64,
    /// When the lease was last written.
    renewed: Option<Instant>,
    /// Whether `record` has a correction that is not stored yet.
    pub is_corrected: bool,
}

impl StoredRecord {
    pub(super) fn read(remote: &Remote<'_>, application: &str) -> anyhow::Result<Self> {
        let entry = remote.get::<Vec<Entry>>(&format!("/v1/kv/{PREFIX}{application}"), &[])?.pop();
        let record = entry.as_ref().map(Entry::record).transpose()?.unwrap_or_default();
        let index = entry.map_or(0, |entry| entry.modify_index);
        Ok(Self { record, application: application.to_owned(), index, renewed: None, is_corrected: false })
    }

    /// Reads the record, and fails if another command is changing the application.
    pub(super) fn read_idle(
        remote: &Remote<'_>,
        application: &str,
        console: &mut dyn Console,
    ) -> anyhow::Result<Self> {
        let (first, begin) = (Self::read(remote, application)?, remote.process.now());
        let Some(Lease { holder, .. }) = &first.record.lease else { return Ok(first) };
        console.note(&format!("checking whether the command that {holder} has started is still running"));
        loop {
            remote.process.sleep(Duration::from_secs(1));
            let stored = Self::read(remote, application)?;
            if stored.record.lease.is_some() && stored.index != first.index {
                return Err(fault(
                    format!("a command of {holder} is changing {application}"),
                    "wait until it has finished",
                ));
            }
            if stored.record.lease.is_none() || remote.process.since(begin) >= EXPIRES_AFTER {
                return Ok(stored);
            }
        }
    }

    /// Makes the record describe what runs.
    pub(super) fn reconcile(&mut self, remote: &Remote<'_>, snapshot: &Snapshot, console: &mut dyn Console) {
        if self.record.reconcile(&self.application, snapshot, remote.process.timestamp().as_second()) {
            self.is_corrected = true;
            console.note(&format!(
                "note: the history of {} does not match its units, so this command starts from what runs",
                self.application
            ));
        }
    }

    /// Runs `work` with the lease. It fails if the record has changed since it was read.
    pub(super) fn locked<T>(
        &mut self,
        remote: &Remote<'_>,
        work: impl FnOnce(&mut Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let holder = crate::workstation::operator();
        self.record.lease = Some(Lease {
            id: format!("{:032x}", remote.process.random()),
            holder,
            renewed: remote.process.timestamp().as_second(),
        });
        self.save(remote).context(super::UNCHANGED)?;
        let result = work(self);
        self.record.lease = None;
        // The work has recorded its result, and a lease that is not released expires.
        drop(self.save(remote));
        result
    }

    /// Confirms that this command still has the lease, if it has taken one.
    pub(super) fn renew(&mut self, remote: &Remote<'_>) -> anyhow::Result<()> {
        if self.renewed.is_some_and(|time| remote.process.since(time) >= RENEW_AFTER) {
            self.save(remote)
        } else {
            Ok(())
        }
    }

    pub(super) fn save(&mut self, remote: &Remote<'_>) -> anyhow::Result<()> {
        if let Some(lease) = &mut self.record.lease {
            lease.renewed = remote.process.timestamp().as_second();
        }
        self.record.has_settings &= !self.record.revisions.is_empty();
        let (key, value) = (
            format!("{PREFIX}{}", self.application),
            STANDARD.encode(Format::new(self.record.format()).encode(&self.record)?),
        );
        let verb = if self.record == Record::default() { "delete-cas" } else { "cas" };
        let body =
            json!([{"KV": {"Verb": verb, "Key": key, "Value": value, "Index": self.index}}]).to_string();
        let (request, begin) = (Request::Put { path: "/v1/txn".to_owned(), body }, remote.process.now());
        let response = loop {
            match remote.request(&request) {
                Err(_) if self.renewed.is_some() && remote.process.since(begin) < RETRY_TIME => {
                    remote.process.sleep(Duration::from_secs(1));
                }
                other => break other?,
            }
        };
        self.index = if response.status == 200 {
            let results = serde_json::from_str::<TransactionResponse>(&response.body)?.results;
            results.into_iter().flatten().next().map_or(0, |result| result.entry.modify_index)
        } else {
            // An earlier attempt may have succeeded without a response.
            let stored = Self::read(remote, &self.application)?;
            if stored.record != self.record {
                return Err(fault(
                    format!("another command has changed {} meanwhile", self.application),
                    "wait for it, and try again",
                ));
            }
            stored.index
        };
        self.renewed = self.record.lease.as_ref().map(|_| remote.process.now());
        Ok(())
    }
}
