//! The operator's computer: Compose, Docker and the project's files.

mod compose;
pub mod copies;
mod files;
mod git;

use std::process::{Command, Stdio};

use anyhow::Context as _;
use corediscover_host::accounts;

pub use self::compose::{Compose, ProjectOptions};
pub use self::files::read_local;
pub use self::git::commit;
use crate::model::image::Inspection;

/// Runs Docker's command line, and returns its output.
pub fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    let output =
        Command::new("docker").args(arguments).stdin(Stdio::null()).output().context("cannot run docker")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "`docker {}` failed: {}", arguments.join(" "), errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The output of `docker image inspect` for an image on this computer.
pub fn inspect_image(reference: &str) -> anyhow::Result<Inspection> {
    Ok(serde_json::from_str(&docker(&["image", "inspect", "--format={{json .}}", "--", reference])?)?)
}

/// The person who runs this command, for the history. A CI job names the person who has started it.
pub fn operator() -> String {
    const NAME_BYTES_MAX: usize = 64;
    let variables = ["GITHUB_ACTOR", "GITLAB_USER_LOGIN", "SUDO_USER", "USER", "LOGNAME"];
    let named =
        variables.into_iter().find_map(|name| std::env::var(name).ok().filter(|user| !user.is_empty()));
    let uid = nix::unistd::geteuid().as_raw();
    let user = named.or_else(|| accounts::names_by_uid().remove(&uid)).unwrap_or_else(|| uid.to_string());
    let mut operator = format!("{user}@{}", host_name());
    operator.truncate(operator.floor_char_boundary(NAME_BYTES_MAX));
    operator
}

/// The host name of the computer that runs this process.
pub fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}
