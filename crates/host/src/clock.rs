//! This machine's clock, and whether it is synchronised.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;

use super::program;

/// Files that exist inside containers; systemd (systemd(1)), Docker and Podman create them.
const CONTAINER_FILES: [&str; 3] = ["/run/systemd/container", "/.dockerenv", "/run/.containerenv"];
/// Timeout for systemd's response. systemd first has to start a small service.
const TIMEDATECTL_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether this is a container, which uses its host's clock.
pub fn is_container() -> bool {
    CONTAINER_FILES.iter().any(|path| Path::new(path).exists())
}

/// Whether the clock is synchronised, by any program.
///
/// # Errors
/// If systemd is missing or does not respond.
pub async fn is_synchronised() -> anyhow::Result<bool> {
    let arguments = ["show", "--property=NTPSynchronized", "--value"];
    let text = program::run("timedatectl", &arguments, TIMEDATECTL_TIMEOUT).await?;
    match text.trim() {
        "yes" => Ok(true),
        "no" => Ok(false),
        other => Err(anyhow::anyhow!("`{other}`")).context("unexpected output from timedatectl"),
    }
}

/// The current time in seconds since 1970.
pub fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}
