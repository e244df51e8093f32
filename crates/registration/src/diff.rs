//! Compares the agent's services with Docker's containers, and computes the commands that bring the agent up
//! to date.
//!
//! The changes are independent commands: if one fails, the next comparison produces it again. When the agent is up to date, the
//! list is empty.

use std::collections::BTreeMap;

use corediscover_base::container::parts_of;
use corediscover_catalog::health::SERVICE_MAINTENANCE_PREFIX;

use crate::checks::{CheckStatus, health_check_id, user_check_id};
use crate::drain::Hidden;
use crate::ownership::Ownership;
use crate::registered::{Registered, RegisteredService};
use crate::service::{DesiredService, META_CONTAINER, META_OWNER, OWNER_UNKNOWN, Service};

/// A change to the agent's services or checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Register a service, or replace the one with the same id.
    Register(Box<DesiredService>),
    /// Remove a service.
    Deregister {
        /// Service id.
        id: String,
        /// Short ID of its container; `None` if the registry does not record it, as for services left behind
        /// by gliderlabs/registrator.
        container: Option<String>,
    },
    /// Report the status of a HEALTHCHECK.
    UpdateCheck {
        /// Check id.
        id: String,
        status: CheckStatus,
        /// Output of the last probe.
        output: String,
    },
    /// Remove a check that an earlier registration had and the current one does not. Replacing all checks
    /// instead would cancel maintenance mode set by an operator, and remove checks that others have added.
    RemoveCheck {
        /// Check id.
        id: String,
    },
    /// Enable maintenance mode for the service, so that DNS does not return it.
    Pause {
        /// Service id.
        id: String,
        /// The reason shown in the maintenance check.
        why: Hidden,
    },
    /// Disable maintenance mode.
    Resume {
        /// Service id.
        id: String,
    },
}

/// Returns the commands that turn `registered` into `wanted`.
///
/// `sent` contains the services that this process has registered. The agent does not report check
/// definitions, so they cannot be compared; a service that is not in `sent` is therefore registered again,
/// even if it looks up to date. With `refresh`, the status of every HEALTHCHECK is reported again, to keep
/// its TTL from expiring.
pub fn diff(
    wanted: &BTreeMap<String, DesiredService>,
    registered: &Registered,
    sent: &BTreeMap<String, Service>,
    ownership: &Ownership,
    refresh: bool,
) -> Vec<Command> {
    let mut commands = Vec::new();
    for (id, service) in &registered.services {
        if !wanted.contains_key(id)
            && let Some(command) = removal(id, service, sent.get(id), ownership)
        {
            commands.push(command);
        }
    }
    for (id, wanted) in wanted {
        let held = registered.services.get(id);
        if held.is_some_and(|held| sent.contains_key(id) && is_of_another(held, ownership)) {
            continue;
        }
        let is_right = held.is_some_and(|held| {
            let has_health_check = registered.checks.contains_key(&health_check_id(id));
            sent.get(id) == Some(&wanted.service)
                && looks_right(held, wanted)
                && (has_health_check || wanted.health.is_none())
        });
        if !is_right {
            commands.push(Command::Register(Box::new(wanted.clone())));
        }
        state_commands(id, wanted, held.is_some(), registered, refresh, &mut commands);
    }
    commands
}

/// Returns the IDs of our services that another running registrator has overwritten. They are left alone,
/// because otherwise the two registrators would overwrite each other forever.
pub fn taken<'a>(
    registered: &'a Registered,
    sent: &'a BTreeMap<String, Service>,
    ownership: &'a Ownership,
) -> impl Iterator<Item = &'a str> {
    registered
        .services
        .iter()
        .filter(|(id, held)| sent.contains_key(*id) && is_of_another(held, ownership))
        .map(|(id, _)| id.as_str())
}

fn is_of_another(held: &RegisteredService, ownership: &Ownership) -> bool {
    held.meta.get(META_OWNER).is_some_and(|owner| *owner != ownership.owner)
}

fn removal(
    id: &str,
    held: &RegisteredService,
    sent: Option<&Service>,
    ownership: &Ownership,
) -> Option<Command> {
    // An agent without metadata support cannot store the owner. In that case a service is ours if this
    // process registered it.
    let ours = if held.meta.contains_key(META_OWNER) {
        ownership.has(id, held).then_some(&held.meta)
    } else {
        sent.map(|sent| &sent.meta)
    };
    if let Some(meta) = ours {
        let container = meta.get(META_CONTAINER).cloned();
        let is_kept = ownership.keeps(container.as_deref());
        return (!is_kept).then(|| Command::Deregister { id: id.to_owned(), container });
    }
    let is_unmarked = held.meta.get(META_OWNER).is_none_or(|owner| owner == OWNER_UNKNOWN);
    let (hostname, name) = parts_of(id).filter(|_| is_unmarked && ownership.cleanup)?;
    let is_left_behind = hostname == ownership.hostname && !ownership.running_names.contains(name);
    is_left_behind.then(|| Command::Deregister { id: id.to_owned(), container: None })
}

fn looks_right(held: &RegisteredService, wanted: &DesiredService) -> bool {
    let service = &wanted.service;
    // Agents older than Consul 1.0 have no metadata to compare.
    let is_meta_right = held.meta == service.meta || held.meta.is_empty();
    is_meta_right
        && held.name == service.name
        && held.tags == service.tags
        && held.address == service.address
        && held.port == service.port
}

fn state_commands(
    id: &str,
    wanted: &DesiredService,
    was_registered: bool,
    registered: &Registered,
    refresh: bool,
    commands: &mut Vec<Command>,
) {
    let health_check_id = health_check_id(id);
    let mut remove_unless = |is_wanted: bool, check_id: String| {
        if !is_wanted && registered.checks.contains_key(&check_id) {
            commands.push(Command::RemoveCheck { id: check_id });
        }
    };
    remove_unless(wanted.health.is_some(), health_check_id.clone());
    remove_unless(wanted.service.check.is_some(), user_check_id(id));
    if let Some((status, output)) = wanted.health_report() {
        let held = was_registered.then(|| registered.checks.get(&health_check_id)).flatten();
        // A missing check gets its status from the registration.
        if held.is_some_and(|held| refresh || held.status != status.as_str()) {
            commands.push(Command::UpdateCheck { id: health_check_id, status, output });
        }
    }
    let maintenance = registered.checks.get(&format!("{SERVICE_MAINTENANCE_PREFIX}{id}"));
    match maintenance.filter(|_| was_registered) {
        None => {
            let hide = |why| Command::Pause { id: id.to_owned(), why };
            commands.extend(wanted.hidden.map(hide));
        }
        Some(check) if wanted.hidden.is_none() && Hidden::of_reason(&check.notes).is_some() => {
            commands.push(Command::Resume { id: id.to_owned() });
        }
        Some(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use corediscover_base::container::facts::{Binding, Facts, Health, HealthStatus, State};
    use corediscover_base::container::unit;

    use super::{Command, diff};
    use crate::drain::Drain;
    use crate::registered::{Registered, RegisteredCheck, RegisteredService};
    use crate::{DesiredService, Ownership, Rules, Service, naming};

    fn container(name: &str, state: State, health: Option<HealthStatus>) -> Facts {
        let health = health.map(|status| Health { status, output: String::new() });
        let binding = Binding { address: String::new(), port: 8000 };
        let published = [("80/tcp".parse().unwrap(), vec![binding])].into();
        let (id, name, image) = (format!("id-of-{name}"), name.to_owned(), "web:1".to_owned());
        Facts { id, name, image, state, health, published, ..Facts::default() }
    }

    fn wanted(containers: &[Facts]) -> BTreeMap<String, DesiredService> {
        let rules = Rules {
            hostname: "vm".to_owned(),
            owner: "me".to_owned(),
            machine_address: Some("10.0.0.1".to_owned()),
            drain: Some(Drain::Maintenance),
            ..Rules::default()
        };
        naming::wanted(containers, &rules).0
    }

    fn mine() -> Ownership {
        Ownership { owner: "me".to_owned(), hostname: "vm".to_owned(), ..Ownership::default() }
    }

    fn service(owner: Option<&str>) -> RegisteredService {
        let meta = owner
            .map(|owner| (crate::service::META_OWNER.to_owned(), owner.to_owned()))
            .into_iter()
            .collect();
        RegisteredService { meta, ..RegisteredService::default() }
    }

    /// A simulated agent that applies every command.
    #[derive(Default)]
    struct Agent {
        registered: Registered,
        sent: BTreeMap<String, Service>,
    }

    impl Agent {
        fn apply(&mut self, command: &Command) {
            match command {
                Command::Register(wanted) => {
                    let Service { id, name, tags, port, address, meta, .. } = wanted.service.clone();
                    let registered = RegisteredService { name, tags, address, port, meta };
                    self.registered.services.insert(id.clone(), registered);
                    if let Some((status, _)) = wanted.health_report() {
                        self.registered
                            .checks
                            .entry(crate::checks::health_check_id(&id))
                            .or_insert(check(status.as_str(), ""));
                    }
                    self.sent.insert(id, wanted.service.clone());
                }
                Command::Deregister { id, .. } => {
                    self.registered.services.remove(id);
                    self.registered.checks.retain(|check, _| !check.ends_with(id.as_str()));
                    self.sent.remove(id);
                }
                Command::UpdateCheck { id, status, .. } => {
                    self.registered.checks.insert(id.clone(), check(status.as_str(), ""));
                }
                Command::RemoveCheck { id } => {
                    self.registered.checks.remove(id);
                }
                Command::Pause { id, why } => {
                    let held = check("critical", why.reason());
                    self.registered.checks.insert(format!("_service_maintenance:{id}"), held);
                }
                Command::Resume { id } => {
                    self.registered.checks.remove(&format!("_service_maintenance:{id}"));
                }
            }
        }

        fn diff(&self, wanted: &BTreeMap<String, DesiredService>) -> Vec<Command> {
            diff(wanted, &self.registered, &self.sent, &mine(), false)
        }

        fn converge(&mut self, wanted: &BTreeMap<String, DesiredService>) {
            for command in self.diff(wanted) {
                self.apply(&command);
            }
            assert_eq!(self.diff(wanted), [], "one round is enough");
        }
    }

    fn check(status: &str, notes: &str) -> RegisteredCheck {
        RegisteredCheck { status: status.to_owned(), notes: notes.to_owned() }
    }

    #[test]
    fn service_not_sent_by_this_process_is_registered_again() {
        let wanted = wanted(&[container("web", State::Running, None)]);
        let mut agent = Agent::default();
        agent.converge(&wanted);
        agent.sent.clear();
        assert!(matches!(&agent.diff(&wanted)[..], [Command::Register(_)]));
    }

    #[test]
    fn only_our_own_services_are_removed() {
        let mut agent = Agent::default();
        for (id, owner) in
            [("by-hand", None), ("vm:left:80", None), ("theirs", Some("you")), ("mine", Some("me"))]
        {
            agent.registered.services.insert(id.to_owned(), service(owner));
        }
        agent.converge(&BTreeMap::new());
        assert_eq!(agent.registered.services.keys().collect::<Vec<_>>(), ["by-hand", "theirs", "vm:left:80"]);
    }

    #[test]
    fn cleanup_removes_unmarked_services_of_this_machines_stopped_containers() {
        let mut registered = Registered::default();
        for id in
            ["vm:left:80", "vm:dns:53:udp", "vm:runs:80", "other:left:80", "vm:x:80", "my-id", "vm:a b:80"]
        {
            registered.services.insert(id.to_owned(), service(None));
        }
        let ownership = Ownership { cleanup: true, running_names: ["runs".to_owned()].into(), ..mine() };
        let removed: Vec<Command> = diff(&BTreeMap::new(), &registered, &BTreeMap::new(), &ownership, false);
        let left_behind = |id: &str| Command::Deregister { id: id.to_owned(), container: None };
        assert_eq!(removed, [left_behind("vm:dns:53:udp"), left_behind("vm:left:80")]);
    }

    #[test]
    fn services_of_a_failed_container_can_be_kept() {
        let mut agent = Agent::default();
        agent.converge(&wanted(&[container("web", State::Running, None)]));
        let kept = Ownership { kept_containers: ["id-of-web".to_owned()].into(), ..mine() };
        assert_eq!(diff(&BTreeMap::new(), &agent.registered, &agent.sent, &kept, false), []);
    }

    #[test]
    fn without_an_engine_only_services_of_units_are_removed() {
        let mut agent = Agent::default();
        let (unit, _) = unit::read("db.service", &["[Service]\nX-Corediscover-Service=db:5432\n"]);
        agent.converge(&wanted(&[unit, container("web", State::Running, None)]));
        let ownership = Ownership { only_units: true, ..mine() };
        // A restarted registrator has not sent anything yet.
        let removed = diff(&BTreeMap::new(), &agent.registered, &BTreeMap::new(), &ownership, false);
        let container = Some("db.service".to_owned());
        assert_eq!(removed, [Command::Deregister { id: "vm:db.service:5432".to_owned(), container }]);
    }

    #[test]
    fn services_of_unit_instances_stay_while_their_template_is_unreadable() {
        let mut agent = Agent::default();
        let (unit, errors) = unit::read("web@8001.service", &["[Service]\nX-Corediscover-Service=web:%i\n"]);
        std::assert_matches!(errors[..], []);
        agent.converge(&wanted(&[unit]));
        assert_eq!(agent.registered.services.len(), 1);
        let kept = |name: &str| Ownership { kept_containers: [name.to_owned()].into(), ..mine() };
        let removals =
            |kept: &Ownership| diff(&BTreeMap::new(), &agent.registered, &agent.sent, kept, false).len();
        assert_eq!([removals(&kept("web@.service")), removals(&kept("other@.service"))], [0, 1]);
    }

    #[test]
    fn agent_without_metadata_support_causes_no_repeated_registration() {
        let mut agent = Agent::default();
        let web = wanted(&[container("web", State::Running, None)]);
        agent.converge(&web);
        agent.registered.services.get_mut("vm:web:80").unwrap().meta.clear();
        assert_eq!(agent.diff(&web), []);
        agent.converge(&BTreeMap::new());
        assert!(agent.registered.services.is_empty());
    }

    #[test]
    fn a_service_that_another_registrator_took_over_is_left_alone() {
        let mut agent = Agent::default();
        let web = wanted(&[container("web", State::Running, None)]);
        agent.converge(&web);
        agent.registered.services.insert("vm:web:80".to_owned(), service(Some("you")));
        assert_eq!(agent.diff(&web), []);
        assert_eq!(super::taken(&agent.registered, &agent.sent, &mine()).collect::<Vec<_>>(), ["vm:web:80"]);
    }

    #[test]
    fn operator_maintenance_is_kept_and_refresh_resends_health_status() {
        let mut agent = Agent::default();
        let web = wanted(&[container("web", State::Running, Some(HealthStatus::Healthy))]);
        agent.converge(&web);
        let maintenance = check("critical", "upgrading");
        agent.registered.checks.insert("_service_maintenance:vm:web:80".to_owned(), maintenance);
        assert_eq!(agent.diff(&web), []);
        let repeated = diff(&web, &agent.registered, &agent.sent, &mine(), true);
        assert!(matches!(&repeated[..], [Command::UpdateCheck { .. }]), "{repeated:?}");
    }

    #[test]
    fn removes_only_our_own_unwanted_checks() {
        let mut agent = Agent::default();
        let web = wanted(&[container("web", State::Running, None)]);
        agent.converge(&web);
        for id in ["service:vm:web:80", "docker-health:vm:web:80", "added-by-hand"] {
            agent.registered.checks.insert(id.to_owned(), check("passing", ""));
        }
        agent.converge(&web);
        assert_eq!(agent.registered.checks.keys().collect::<Vec<_>>(), ["added-by-hand"]);
    }

    proptest::proptest! {
        /// After any sequence of container changes, one round of commands converges, even if the agent has
        /// lost its data.
        #[test]
        fn always_converges_in_one_round(story in proptest::collection::vec((0_usize..3, 0_u8..7, 0_u8..8), 1..30)) {
            let names = ["a", "b", "c"];
            let mut containers: BTreeMap<usize, Facts> = BTreeMap::new();
            let mut agent = Agent::default();
            for (which, what, agents) in story {
                let (state, health) = match what {
                    0 => (State::Away, None),
                    1 => (State::Paused, None),
                    2 => (State::Running, Some(HealthStatus::Starting)),
                    3 => (State::Running, Some(HealthStatus::Healthy)),
                    4 => (State::Paused, Some(HealthStatus::Unhealthy)),
                    5 => (State::Stopping, None),
                    _ => (State::Running, None),
                };
                containers.insert(which, container(names[which], state, health));
                match agents {
                    0 => agent.registered = Registered::default(),
                    1 => agent.sent.clear(),
                    2 => agent.registered.checks.clear(),
                    _ => {}
                }
                let containers: Vec<Facts> = containers.values().cloned().collect();
                let wanted = wanted(&containers);
                agent.converge(&wanted);
                assert!(agent.registered.services.keys().eq(wanted.keys()));
            }
        }
    }
}
