//! `x-schedule`: the keys that contradict a schedule, and the rules that keep two runs from overlapping.

use super::Builder;
use crate::model::Problem;

const KEY: &str = "x-schedule";

impl Builder<'_> {
    pub(super) fn check_schedule(&mut self) -> Result<(), Problem> {
        let (service, name) = (self.service, self.name);
        let Some(cron) = &service.extensions.schedule else { return Ok(()) };
        if let Some((other, _)) =
            self.project.services.iter().find(|(_, other)| other.depends_on.contains_key(name))
        {
            let reason =
                format!("{name} runs only at the times of its x-schedule, so no service can depend on it");
            let fix = "remove the dependency. For a run in each deployment too, add a second service with `x-job: true`";
            return Err(Problem::in_service(other, &format!("depends_on.{name}"), reason, fix));
        }
        let (key, reason, fix) = if self.description.is_job {
            (
                KEY,
                "a service runs either in each deployment or on a schedule",
                "remove `x-job` or `deploy.mode`, or use two services",
            )
        } else if service.replicas() > 1 || service.deploy.mode.as_deref() == Some("global") {
            ("deploy", "a scheduled job runs once, on one machine", "remove `replicas` and `mode`")
        } else if !service.ports.is_empty() || !service.extensions.routes.is_empty() {
            (KEY, "a scheduled job cannot have routes or published ports", "remove `ports` and `x-routes`")
        } else {
            if cron.matches_either_day() {
                self.note(
                    KEY,
                    "as in cron, the job runs if either the day of the month or that of the week matches",
                );
            }
            self.note_keys_of_servers();
            return Ok(());
        };
        Err(self.problem(key, reason, fix))
    }

    fn note_keys_of_servers(&mut self) {
        let service = self.service;
        for (key, policy) in [
            ("restart", &service.restart),
            ("deploy.restart_policy", &service.deploy.restart_policy.condition),
        ] {
            if policy.as_deref().is_some_and(|policy| !["no", "none"].contains(&policy)) {
                self.note(key, "it has no effect, because a scheduled job runs again only at its next time");
            }
        }
        for (key, is_set) in [
            ("healthcheck", service.healthcheck.is_some()),
            ("x-restart-unhealthy", service.extensions.restart_unhealthy == Some(true)),
        ] {
            if is_set {
                self.note(key, "it has no effect, because only the exit status of a scheduled job counts");
            }
        }
    }

    /// A machine that is cut off would keep running the job beside its successor. A pinned job has no successor, so it
    /// needs no lease, and keeps running without a leader.
    pub(super) fn keep_runs_apart(&mut self) {
        let description = &mut self.description;
        if description.schedule.is_some() && !description.rules.pinned {
            description.rules.exclusive = true;
            description.is_stateless = !self.writes_shared_storage;
        }
    }
}
