//! The way in which a service's container is restarted and watched.

use super::Builder;
use crate::model::Problem;
use crate::model::compose::{is_unset, nanoseconds};
use crate::model::unit::Supervision;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;
const DRAIN_SECONDS: u64 = 30;
const DRAIN_SECONDS_MAX: u64 = 3600;

impl Builder<'_> {
    /// Sets the declarations about restarts, and returns the settings for systemd.
    pub(super) fn supervise(&mut self) -> Result<Supervision, Problem> {
        let (policy, is_lasting) = (&self.service["deploy"]["restart_policy"], self.description.is_lasting);
        // Docker's client, which release 0.4 runs, cannot distinguish a finished container from a stopped one.
        let default = if is_lasting { "on-failure" } else { "always" };
        let written = policy["condition"].as_str().or(self.service["restart"].as_str()).unwrap_or(default);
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
        description.may_finish = is_lasting && (description.is_job || restart != "always");
        // A database that recovers after a crash looks like a hung one.
        let by_default = !description.keeps_data() && restart != "no";
        description.restarts_unhealthy = is_lasting
            && !description.is_job
            && self.service["x-restart-unhealthy"].as_bool().unwrap_or(by_default);
        self.description.drain_seconds = self.drain_seconds()?;
        self.note_unchecked_start();
        let restart_seconds =
            nanoseconds(&policy["delay"]).map_or(2, |time| time.unsigned_abs() / NANOSECONDS_PER_SECOND);
        Ok(Supervision {
            restart,
            restart_seconds: restart_seconds.max(1),
            stop_seconds: self.stop_seconds(),
        })
    }

    /// An update replaces a serving replica with one that may not be listening yet.
    fn note_unchecked_start(&mut self) {
        let is_checked = !is_unset(&self.service["healthcheck"])
            || self.registration.endpoints.iter().any(|endpoint| endpoint.is_checked);
        let has_clients = self.project.services().any(|(_, other)| !other["depends_on"][self.name].is_null());
        if self.description.has_stable_addresses
            && !self.description.is_in_place
            && has_clients
            && !is_checked
        {
            self.note(
                "healthcheck",
                "without one here or in the image, a new replica gets requests before it is ready",
            );
        }
    }

    fn drain_seconds(&mut self) -> Result<u64, Problem> {
        let (written, description) = (&self.service["x-drain"], &self.description);
        let seconds = match nanoseconds(written).map(u64::try_from) {
            _ if written.is_null() => DRAIN_SECONDS,
            _ if *written == 0 => 0,
            Some(Ok(time)) if time <= DRAIN_SECONDS_MAX * NANOSECONDS_PER_SECOND => {
                time.div_ceil(NANOSECONDS_PER_SECOND)
            }
            _ => {
                return Err(self.problem(
                    "x-drain",
                    format!("{written} is not a duration from 0s to 1h"),
                    "write it as in 90s or 2m",
                ));
            }
        };
        // The lease of an exclusive unit leaves no time for it.
        if description.is_lasting && !description.is_job && !description.rules.exclusive {
            return Ok(seconds);
        }
        if !written.is_null() && seconds > 0 {
            self.note(
                "x-drain",
                "it has no effect for a job, with shared storage, or while a machine has release 0.4",
            );
        }
        Ok(0)
    }

    pub(super) fn monitor_seconds(&self) -> u64 {
        let time = nanoseconds(&self.service["deploy"]["update_config"]["monitor"]);
        time.map_or(0, |time| time.unsigned_abs().div_ceil(NANOSECONDS_PER_SECOND))
    }

    /// Docker's default host name changes with each container, and some brokers name their data directory after it.
    pub(super) fn keep_host_name(&mut self) {
        let (service, description) = (self.service, &self.description);
        let has_other_name = !is_unset(&service["hostname"])
            || service["network_mode"] == "host"
            || service["uts"] == "host"
            || description.follows.is_some();
        if description.is_lasting && description.rules.pinned && !description.is_job && !has_other_name {
            let name = format!("{}-{}", self.project.name(), self.name).replace(['_', '.'], "-");
            self.container.create["Hostname"] = format!("{}-%i", name.to_ascii_lowercase()).into();
        }
    }
}
