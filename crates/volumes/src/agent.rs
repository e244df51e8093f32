//! Sends the backup service's requests to the agent. The methods that are not `async` block.

use std::time::Duration;

use anyhow::Context as _;
use corediscover_catalog::schedule::application::RECORD_PREFIX;
use corediscover_catalog::volume_backups::{ACCESS_PATH, Access, PATH, SetChange, SetName, VolumeCommand};
use corediscover_client::Client;
use serde::Deserialize;
use tokio::runtime::Handle;

/// An election must not discard a backup that has been uploaded.
const RETRIES: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Agent {
    pub client: Client,
    pub runtime: Handle,
}

/// The part of an application's KV entry that has the numbers of its revisions.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Record {
    revisions: Vec<Revision>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Revision {
    number: u64,
}

impl Agent {
    pub(crate) fn node(&self) -> anyhow::Result<String> {
        let own = self.runtime.block_on(self.client.agent_self())?;
        own["Config"]["NodeName"].as_str().map(str::to_owned).context("the agent reports no node name")
    }

    /// Reads this machine's sets, after waiting for an urgent change since `index`. It updates `index`.
    pub(crate) fn follow(&self, index: &mut u64, wait: Duration) -> anyhow::Result<Access> {
        let (known, seconds) = (index.to_string(), format!("{}s", wait.as_secs()));
        let query = [("index", known.as_str()), ("wait", seconds.as_str())];
        let reply = self.runtime.block_on(self.client.get_blocking(ACCESS_PATH, &query, wait))?.accepted()?;
        *index = reply.index().unwrap_or_default();
        Ok(reply.json(ACCESS_PATH)?)
    }

    pub(crate) async fn read_set(&self, set: &SetName) -> anyhow::Result<Access> {
        Ok(self.client.get_json(ACCESS_PATH, &[("set", set.as_str())]).await?)
    }

    pub(crate) fn access(&self, set: &SetName) -> anyhow::Result<Access> {
        self.runtime.block_on(self.read_set(set))
    }

    /// Returns false if the table has refused the command. Every command that the service sends can be repeated.
    pub(crate) fn send(&self, command: &VolumeCommand) -> anyhow::Result<bool> {
        let body = serde_json::to_vec(command)?;
        let attempt =
            || self.runtime.block_on(self.client.put(PATH, &[], body.clone()))?.accepted()?.json(PATH);
        let mut result = attempt();
        for _ in 0..RETRIES {
            if result.is_err() {
                std::thread::sleep(RETRY_DELAY);
                result = attempt();
            }
        }
        result.context("cannot write to the cluster's log")
    }

    pub(crate) fn change(&self, set: &SetName, change: SetChange) -> anyhow::Result<bool> {
        self.send(&VolumeCommand::Change { set: set.clone(), change: Box::new(change) })
    }

    /// The number of the application's latest revision. It only describes a backup, so it is 0 after an error.
    pub(crate) fn revision(&self, application: &str) -> u64 {
        let key = format!("{RECORD_PREFIX}{application}");
        let reply = self.runtime.block_on(self.client.kv_get(&key, &[("raw", "")]));
        let record = reply.ok().and_then(|reply| reply.json::<Record>(&key).ok());
        record.and_then(|record| Some(record.revisions.last()?.number)).unwrap_or_default()
    }
}
