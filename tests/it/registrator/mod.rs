//! Registrator tests: transcripts of the pure model, and the real binary with a real Docker engine and a mock
//! agent, or with a mock engine and a real agent.

mod agent;
mod churn;
mod command_line;
mod draining;
pub(crate) mod engine;
mod key_stores;
mod podman;
mod proxy;
mod scenarios;
mod secure;
mod stories;
mod system;

use std::process::Stdio;

use crate::support::{Running, corediscover};

/// Starts the registrator with `agent` as its registry.
fn registrator(agent: &agent::Agent, options: &[&str]) -> Running {
    registrator_with(agent, options, &[])
}

fn registrator_with(agent: &agent::Agent, options: &[&str], environment: &[(&str, &str)]) -> Running {
    let mut command = corediscover();
    command.arg("registrator").args(options).arg(agent.uri()).envs(environment.iter().copied());
    Running::start("registrator", command.stdout(Stdio::null()))
}

/// The host name that Docker reports, which is the first part of every service ID.
fn hostname() -> String {
    crate::support::docker::docker(&["info", "--format", "{{.Name}}"])
}
