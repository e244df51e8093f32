//! The way in which a service's container is restarted and watched.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::application::shortened;

use super::Builder;
use crate::model::Problem;
use crate::model::compose::Time;
use crate::model::unit::Supervision;

const DRAIN_SECONDS: u64 = 30;
/// A DNS label has 63 bytes, and the number of the replica follows.
const HOST_NAME_BYTES_MAX: usize = 57;

impl Builder<'_> {
    /// Sets the declarations about restarts, and returns the settings for systemd.
    pub(super) fn supervise(&mut self) -> Result<Supervision, Problem> {
        let policy = &self.service.deploy.restart_policy;
        let written = policy.condition.as_deref().or(self.service.restart.as_deref()).unwrap_or("on-failure");
        let restart = match written.split(':').next().unwrap_or_default() {
            "always" | "any" | "unless-stopped" => "always",
            "on-failure" => "on-failure",
            "no" | "none" => "no",
            _ => {
                let fix = "use always, on-failure or \"no\"";
                return Err(self.problem("restart", format!("`{written}` is not a policy"), fix));
            }
        };
        let description = &mut self.description;
        description.may_finish =
            description.schedule.is_none() && (description.is_job || restart != "always");
        // A database that recovers after a crash looks like a hung one.
        let by_default = !description.keeps_data() && restart != "no";
        description.restarts_unhealthy = !description.runs_to_completion()
            && self.service.extensions.restart_unhealthy.unwrap_or(by_default);
        self.description.drain_seconds = self.drain_seconds();
        let restart_seconds = policy.delay.map_or(2, Time::seconds);
        Ok(Supervision {
            restart,
            restart_seconds: restart_seconds.max(1),
            stop_seconds: self.stop_seconds(),
        })
    }

    /// See [`super::Translated::unchecked_ports`].
    pub(super) fn unchecked_ports(&self) -> Option<BTreeSet<u16>> {
        let is_checked = self.service.healthcheck.is_some()
            || self.registration.endpoints.iter().any(|endpoint| endpoint.is_checked);
        let exposed = self.container.create.exposed_ports.iter().flatten();
        let ports = exposed.filter_map(|port| port.strip_suffix("/tcp")?.parse().ok());
        (self.description.has_stable_addresses && !self.description.is_in_place && !is_checked)
            .then(|| ports.collect())
    }

    fn drain_seconds(&mut self) -> u64 {
        let (written, description) = (self.service.extensions.drain_seconds, &self.description);
        // The lease of an exclusive unit leaves no time for it.
        if !description.runs_to_completion() && !description.rules.exclusive {
            return written.unwrap_or(DRAIN_SECONDS);
        }
        if written.is_some_and(|seconds| seconds > 0) {
            self.note("x-drain", "it has no effect for a job or with shared storage");
        }
        0
    }

    pub(super) fn monitor_seconds(&self) -> u64 {
        self.service.deploy.update_config.monitor.map_or(0, Time::seconds_rounded_up)
    }

    /// Docker's default host name changes with each container, and some brokers name their data directory after it.
    pub(super) fn keep_host_name(&mut self) {
        let (service, description) = (self.service, &self.description);
        let has_other_name = service.hostname.is_some()
            || service.uses_host_network()
            || service.uts.as_deref() == Some("host")
            || service.network_mode.contains(':');
        if !description.rules.pinned || description.is_job || has_other_name {
            return;
        }
        let name =
            format!("{}-{}", self.project.name, self.name).replace(['_', '.'], "-").to_ascii_lowercase();
        let adopted = self.adopted_host_name().filter(|_| self.replicas() == 1);
        self.container.create.hostname =
            Some(adopted.unwrap_or_else(|| format!("{}-%i", shortened(&name, HOST_NAME_BYTES_MAX))));
    }

    /// The host name of the container that Compose has run for this service.
    fn adopted_host_name(&mut self) -> Option<String> {
        let (inputs, key) = (self.inputs, self.name.to_owned());
        let earlier = || inputs.earlier.iter().find_map(|version| version.remembered.host_names.get(&key));
        let name = inputs.adopted_host_names.get(self.name).or_else(earlier)?;
        self.description.remembered.host_names.insert(key, name.clone());
        Some(name.clone())
    }
}
