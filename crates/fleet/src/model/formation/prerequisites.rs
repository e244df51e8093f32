//! Determines which units cannot work on a machine because other software is missing.

use corediscover_provision::model::units::{REGISTRATOR, RESOLVED};
use corediscover_resolver::model::podman;

use super::facts::Facts;

/// Docker's socket.
pub(super) const DOCKER_SOCKET: &str = "/var/run/docker.sock";
/// Links Docker's socket to Podman's, now and at each boot.
const PROVIDE_PODMAN: &str = "systemctl enable --now podman.socket && \
    echo 'L /run/docker.sock - - - - /run/podman/podman.sock' >/etc/tmpfiles.d/podman-api.conf && \
    systemd-tmpfiles --create podman-api.conf";

impl Facts {
    /// Returns a note for each unit that is skipped or has no effect because the machine lacks a prerequisite.
    pub fn left_out(&self) -> Vec<String> {
        let has = |unit: &str| self.units.contains(&unit);
        let mut notes = Vec::new();
        if !self.docker && !has(REGISTRATOR) {
            notes.push(if self.podman {
                format!(
                    "Docker is missing, so the registrator needs Podman's API at {DOCKER_SOCKET} to register containers; \
                     provide it with `{PROVIDE_PODMAN}` as root and run this again"
                )
            } else {
                "Docker is missing, so its containers are not registered; install it and run this again".to_owned()
            });
        }
        if let Some(fix) = self.group_fix.as_ref().filter(|_| !has(REGISTRATOR)) {
            notes.push(format!(
                "containers are not registered, because the registrator needs the group `docker`, which is missing. \
                 Run the following there as root, then repeat this command: {fix}"
            ));
        }
        if self.podman_lacks_dns && self.resolved {
            notes.push(format!(
                "Podman's containers cannot resolve names in the cluster's domain. Once the registrator is installed, \
                 set their DNS server as root and restart them: {}",
                podman::setup_command()
            ));
        }
        if !self.resolved && !has(RESOLVED) {
            notes.push(
                "systemd-resolved is not running, so its programs cannot resolve names in the cluster's domain; install or \
                 start it and run this again"
                    .to_owned(),
            );
        }
        notes.into_iter().map(|note| format!("{}: {note}", self.name)).collect()
    }

    /// Whether the reverse proxy can run. If the HAProxy binary is missing, its Docker image is used.
    pub fn can_proxy(&self) -> bool {
        self.haproxy || self.docker
    }
}
