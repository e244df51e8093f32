//! The operator's computer: Compose, Docker and the project's files.

mod compose;
mod files;

use std::process::{Command, Stdio};

use anyhow::Context as _;
use serde_json::Value;

pub use self::compose::{Compose, ProjectOptions};
pub use self::files::read_local;

/// Runs Docker's command line, and returns its output.
pub fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    let output =
        Command::new("docker").args(arguments).stdin(Stdio::null()).output().context("cannot run docker")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "`docker {}` failed: {}", arguments.join(" "), errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The output of `docker image inspect` for an image on this computer.
pub fn inspect_image(reference: &str) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&docker(&["image", "inspect", "--format={{json .}}", "--", reference])?)?)
}
