//! Runs commands against the local Docker engine, and removes the objects that a benchmark has created.

use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use super::table::say;

/// The Docker engine that the registrator watches, regardless of the user's environment.
const ENGINE: &str = "unix:///var/run/docker.sock";

/// Removes a Docker object on drop. Holds the removal command and the object's name.
pub(crate) struct Cleanup(pub(crate) &'static [&'static str], pub(crate) String);

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Err(error) = docker(&[self.0, &[self.1.as_str()]].concat()) {
            say(&format!("cannot remove {}: {error:#}", self.1));
        }
    }
}

pub(crate) fn engine(arguments: &[&str]) -> Command {
    let mut command = Command::new("docker");
    command.args(["--host", ENGINE]).args(arguments).stdin(Stdio::null());
    command
}

/// Runs `docker` and returns its output without the trailing newline.
pub(crate) fn docker(arguments: &[&str]) -> Result<String> {
    let output = engine(arguments).output().context("cannot run docker")?;
    ensure!(
        output.status.success(),
        "docker {}: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim_end()
    );
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}
