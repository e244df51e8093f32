//! Lets the new version of a service wait until the data of the old one has been captured.
//!
//! The request is a file with the unit's name, which the backup service removes after the capture.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::files::create_private_folder;
use tokio::time::{sleep, timeout};

use crate::paths::{self, RUNTIME_DIRECTORY};

/// The service is down meanwhile, so it starts without the capture after this time.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

fn directory() -> PathBuf {
    Path::new(RUNTIME_DIRECTORY).join("updates")
}

/// Returns when the backup service has tried to capture the unit's data.
pub async fn capture_before_start(unit: &str) -> anyhow::Result<()> {
    let request = directory().join(unit);
    File::create(&request).context("the backup service of this machine does not run")?;
    let served = async {
        while request.exists() {
            sleep(POLL_INTERVAL).await;
        }
    };
    let result = timeout(TIMEOUT, served).await.ok();
    paths::remove(&request)?;
    result.with_context(|| format!("the capture has not finished within {} seconds", TIMEOUT.as_secs()))
}

pub(crate) fn accept_requests() -> anyhow::Result<()> {
    create_private_folder(&directory())
}

pub(crate) fn waiting_units() -> BTreeSet<String> {
    paths::names_in(&directory()).into_iter().collect()
}

pub(crate) fn release(unit: &str) {
    if let Err(error) = paths::remove(&directory().join(unit)) {
        tracing::warn!("{unit} has to wait for its timeout: {error:#}");
    }
}
