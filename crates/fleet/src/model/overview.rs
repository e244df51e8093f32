//! Builds the table of service instances that `fleet status` prints when no unit is given.

use std::collections::BTreeMap;

use corediscover_registration::service::META_CONTAINER;
use serde::Serialize;
use serde_json::Value;

/// Prints when each running container was started, its name and its id. Without Docker or Podman it prints nothing.
/// Podman's lines are given Docker's format: the time in UTC, and a slash before the name.
pub const CONTAINERS_SCRIPT: &str = include_str!("../scripts/list-containers.sh");
/// Length of a date with hours and minutes: `2026-12-21T08:00`.
const MINUTES_LENGTH: usize = 16;
/// Length of the container id in a service's metadata.
const SHORT_ID_LENGTH: usize = 12;

/// A machine's services, checks and containers.
#[derive(Debug, Clone, Default)]
pub struct Runs {
    /// The response to `/v1/agent/services`.
    pub services: Value,
    /// The response to `/v1/agent/checks`.
    pub checks: Value,
    /// The output of [`CONTAINERS_SCRIPT`].
    pub containers: String,
}

/// An instance of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Instance {
    /// Name of the service.
    pub service: String,
    /// Host name of its machine.
    pub machine: String,
    /// Its port; 0 for none.
    pub port: u64,
    /// Its container; empty if it has none.
    pub container: String,
    /// When its container was started, in UTC; empty if that is not known.
    pub since: String,
    /// The worst state of its checks.
    pub state: &'static str,
}

impl Runs {
    /// The instances on the machine with this host name.
    pub fn instances(&self, machine: &str) -> Vec<Instance> {
        let (mut started, mut names) = (BTreeMap::new(), BTreeMap::new());
        for (since, rest) in self.containers.lines().filter_map(|line| line.split_once(" /")) {
            let (name, id) = rest.split_once(' ').unwrap_or((rest, ""));
            started.insert(name, since);
            if let Some(short) = id.get(..SHORT_ID_LENGTH) {
                names.insert(short, name);
            }
        }
        let services = self.services.as_object().into_iter().flatten();
        let instance = |(id, service): (&String, &Value)| {
            // The registrator's ids are `HOST:CONTAINER:PORT`, unless the container sets `SERVICE_ID`.
            let by_id = id.split(':').nth(1).filter(|name| started.contains_key(name));
            let by_meta =
                service["Meta"][META_CONTAINER].as_str().and_then(|short| names.get(short).copied());
            let container = by_meta.or(by_id).unwrap_or_default();
            let since = started.get(container).and_then(|since| since.get(..MINUTES_LENGTH));
            Instance {
                service: service["Service"].as_str().unwrap_or_default().to_owned(),
                machine: machine.to_owned(),
                port: service["Port"].as_u64().unwrap_or_default(),
                container: container.to_owned(),
                since: since.unwrap_or_default().replace('T', " "),
                state: self.state(id),
            }
        };
        services.map(instance).collect()
    }

    fn state(&self, service: &str) -> &'static str {
        let checks = self.checks.as_object().into_iter().flatten().map(|(_, check)| check);
        let states: Vec<&str> = checks
            .filter(|check| check["ServiceID"] == service)
            .filter_map(|check| check["Status"].as_str())
            .collect();
        let worst = ["critical", "warning"].into_iter().find(|state| states.contains(state));
        worst.unwrap_or("passing")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Runs;

    #[test]
    fn container_of_a_service_with_a_custom_id_is_found_by_its_metadata() {
        let runs = Runs {
            services: json!({"custom": {"Meta": {"corediscover-container": "0123456789ab"}}}),
            containers: "2026-12-21T08:01:02.5Z /web.1 0123456789abcdef\n".to_owned(),
            ..Runs::default()
        };
        assert_eq!(runs.instances("core-1")[0].container, "web.1");
    }

    #[test]
    fn instance_shows_its_container_and_worst_check_state() {
        let runs = Runs {
            services: json!({
                "core-1:web.1:80": {"Service": "web", "Port": 32768},
                "db": {"Service": "db", "Port": 5432},
                "core-1:gone:80": {"Service": "old", "Port": 80},
            }),
            checks: json!({
                "a": {"ServiceID": "db", "Status": "passing"},
                "b": {"ServiceID": "db", "Status": "critical"},
                "c": {"ServiceID": "", "Status": "warning"},
            }),
            containers: "2026-12-21T08:01:02.5Z /web.1\n2026-12-21T09:00:00Z /other\n".to_owned(),
        };
        let summary: Vec<String> = runs
            .instances("core-1")
            .into_iter()
            .map(|one| {
                format!("{} {} [{}] [{}] {}", one.service, one.port, one.container, one.since, one.state)
            })
            .collect();
        assert_eq!(
            summary,
            [
                "old 80 [] [] passing",
                "web 32768 [web.1] [2026-12-21 08:01] passing",
                "db 5432 [] [] critical",
            ]
        );
    }
}
