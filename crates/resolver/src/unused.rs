//! Finds out why containers do not use the resolver, although it answers at their DNS address.

use std::time::Duration;

use corediscover_base::shell::command_line;
use serde_json::Value;

use super::inside::first_server;
use super::{docker, podman, system};
use crate::model::LINK_ADDRESS;
use crate::model::docker::DAEMON_FILE;
use crate::model::podman::setup_command;

/// Timeout for each request to dockerd, which may be hung.
const DOCKER_WAIT: Duration = Duration::from_secs(5);
/// A shell comment for fixes that restart dockerd.
const RESTART_NOTE: &str = "# stops the running containers; with live-restore, restart them afterwards";

/// The reason why containers query another DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerProblem {
    pub cause: String,
    /// A shell command line for root.
    pub fix: String,
}

/// Checks that the container engine gives containers the resolver's address. `apply` is the command line of
/// `resolved apply` for this machine.
///
/// # Errors
/// If systemd is missing, or the engine's configuration cannot be read.
pub fn container_problem(apply: &str) -> anyhow::Result<Option<ContainerProblem>> {
    let (cause, fix) = match docker::started()? {
        None if podman::lacks_setting()? => (
            format!("Podman does not give containers the DNS server {LINK_ADDRESS}"),
            format!("{} # then restart the containers", setup_command()),
        ),
        None => return Ok(None),
        Some(started) if !docker::is_configured()? && !docker::still_gives(&started)? => (
            format!("`dns` in {DAEMON_FILE} does not list {LINK_ADDRESS}"),
            format!("{apply} --docker --restart-docker always {RESTART_NOTE}"),
        ),
        Some(started) if docker::is_unread_by(&started)? => (
            "dockerd has not been restarted since its DNS setting changed".to_owned(),
            format!("systemctl restart docker {RESTART_NOTE}"),
        ),
        Some(_) => {
            // Only root can inspect containers, but every user may run the other checks.
            let names = outdated_containers().unwrap_or_default();
            if names.is_empty() {
                return Ok(None);
            }
            (
                format!(
                    "these containers were started before Docker's DNS setting changed: {}",
                    names.join(", ")
                ),
                format!("docker restart {}", command_line(&names)),
            )
        }
    };
    Ok(Some(ContainerProblem { cause, fix }))
}

/// Returns the names of containers that have kept an earlier DNS server through a restart of dockerd. Only the
/// default bridge is checked, because in other networks `resolv.conf` always lists Docker's embedded server.
fn outdated_containers() -> anyhow::Result<Vec<String>> {
    let ids = system::run_within(DOCKER_WAIT, "docker", &["ps", "--quiet", "--filter", "network=bridge"])?;
    if ids.trim().is_empty() {
        return Ok(Vec::new());
    }
    let inspect: Vec<&str> = std::iter::once("inspect").chain(ids.split_whitespace()).collect();
    let containers: Vec<Value> = serde_json::from_str(&system::run_within(DOCKER_WAIT, "docker", &inspect)?)?;
    Ok(containers.iter().filter_map(name_if_outdated).collect())
}

fn name_if_outdated(container: &Value) -> Option<String> {
    let mut mounts = container["Mounts"].as_array().into_iter().flatten();
    let has_own_servers = container["HostConfig"]["Dns"][0].is_string()
        || mounts.any(|mount| mount["Destination"] == "/etc/resolv.conf");
    if has_own_servers {
        return None;
    }
    let content = system::read_configuration(container["ResolvConfPath"].as_str()?).ok()?;
    let server = first_server(&String::from_utf8_lossy(&content))?;
    let name = container["Name"].as_str()?.trim_start_matches('/');
    (server != LINK_ADDRESS && !server.is_loopback()).then(|| name.to_owned())
}
