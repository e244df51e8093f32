//! Decides when a machine may reboot, and when its reboot is complete.
//!
//! A machine may reboot if no other machine is rebooting, the other servers keep a majority, and the other
//! machines keep enough healthy instances of every service. A reboot is complete only when the machine's
//! services are healthy again. Otherwise an update that breaks machines would spread from one to the next.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::tables::reboot_lock::Grant;
use crate::state::{CONSUL_SERVICE, Catalog, Instance, Status, key_of};
use crate::sync::servers::ServerReport;

/// The service metadata key for the number of healthy instances that must remain while a machine reboots.
/// Containers set it with `SERVICE_MIN_HEALTHY`.
pub const MIN_HEALTHY: &str = "min_healthy";
/// Longest time in minutes that a reboot normally takes, including a large machine's firmware self-test.
const REBOOT_MINUTES_MAX: u64 = 15;

/// Why a machine may not reboot, or why its reboot is not complete.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// Another machine has the lock.
    #[error("{0} is rebooting, and only one machine may reboot at a time")]
    Held(String),
    /// Too few servers would remain.
    #[error("{left} other servers are up, and {needed} are needed while {node} reboots")]
    Servers {
        /// The machine that wants to reboot.
        node: String,
        /// Other servers that are up.
        left: usize,
        /// The required number.
        needed: usize,
    },
    /// Too few instances of a service would remain.
    #[error("{service} has {left} healthy instances on other machines, and {needed} must remain")]
    Service {
        /// The service's name.
        service: String,
        /// Healthy instances on other machines.
        left: usize,
        /// The required number.
        needed: usize,
    },
    /// An instance's `min_healthy` is not a number.
    #[error("{service} has {MIN_HEALTHY}={text}, which is not a number of instances")]
    NoNumber {
        /// The service's name.
        service: String,
        /// The invalid value.
        text: String,
    },
    /// After the reboot, a service lacks instances that it had before.
    #[error("{service} has {healthy} of the {before} healthy instances that it had before the reboot")]
    NotBack {
        /// The service's name.
        service: String,
        /// Healthy instances now.
        healthy: usize,
        /// Healthy instances before.
        before: usize,
    },
}

impl Denial {
    /// The kind of error for clients of the FleetLock protocol, which count errors by kind.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Held(_) => "failed_lock_semaphore_full",
            Self::Servers { .. } => "failed_lock_servers",
            Self::Service { .. } | Self::NoNumber { .. } => "failed_lock_service",
            Self::NotBack { .. } => "failed_unlock_service",
        }
    }
}

/// Decides whether `node` may reboot, assuming that no other machine is rebooting. Returns the services that
/// must recover before the next reboot, with their current counts of healthy instances. These are the
/// services that also run on other machines or that set a minimum.
///
/// # Errors
/// Returns the reason why the machine may not reboot.
pub fn decide(
    catalog: &Catalog,
    servers: &[ServerReport],
    node: &str,
) -> Result<BTreeMap<String, usize>, Denial> {
    keep_majority(servers, node)?;
    let mut missed = BTreeMap::new();
    let services = catalog.node(node).into_iter().flat_map(|row| row.services.values());
    let names: BTreeSet<&str> = services.map(|service| service.name.as_str()).collect();
    // The `consul` service is covered by the majority check above.
    for name in names.into_iter().filter(|name| *name != CONSUL_SERVICE) {
        let all: Vec<Instance<'_>> = catalog.instances(name).collect();
        let is_here = |instance: &Instance<'_>| key_of(&instance.node().node) == key_of(node);
        let (here, others): (Vec<Instance<'_>>, Vec<Instance<'_>>) = all.iter().copied().partition(is_here);
        if healthy(&here) == 0 {
            continue;
        }
        // A service that runs only on this machine is down during any reboot, so waiting would not help.
        let needed = stated_minimum(&all)?.unwrap_or(usize::from(!others.is_empty()));
        let left = healthy(&others);
        if left < needed {
            return Err(Denial::Service { service: name.to_owned(), left, needed });
        }
        if needed > 0 {
            missed.insert(name.to_owned(), healthy(&all));
        }
    }
    Ok(missed)
}

/// Checks that a reboot is complete: every service has as many healthy instances as before.
///
/// # Errors
/// Returns the first service that lacks instances.
pub fn is_over(catalog: &Catalog, grant: &Grant) -> Result<(), Denial> {
    for (service, before) in &grant.services {
        let healthy = healthy(&catalog.instances(service).collect::<Vec<_>>());
        if healthy < *before {
            return Err(Denial::NotBack { service: service.clone(), healthy, before: *before });
        }
    }
    Ok(())
}

/// The alarm message if a machine has held the lock for too long. `now` is in seconds since 1970.
pub fn alarm(catalog: &Catalog, grant: &Grant, now: u64) -> Option<String> {
    let minutes = now.saturating_sub(grant.at) / 60;
    let why = is_over(catalog, grant).err().map_or_default(|lack| format!(": {lack}"));
    let node = &grant.node;
    (minutes >= REBOOT_MINUTES_MAX).then(|| {
        format!(
            "{node} started rebooting {minutes} minutes ago and has not recovered{why}; no other machine may reboot"
        )
    })
}

/// Checks that the other voters keep a majority. With one or two servers that is impossible, so a server may
/// then reboot if all others are up.
fn keep_majority(servers: &[ServerReport], node: &str) -> Result<(), Denial> {
    let (own, others): (Vec<&ServerReport>, Vec<&ServerReport>) =
        servers.iter().filter(|server| server.voter).partition(|server| key_of(&server.name) == key_of(node));
    let voters = own.len() + others.len();
    let majority = voters / 2 + 1;
    let (left, needed) = (others.iter().filter(|server| server.up).count(), majority.min(others.len()));
    if own.is_empty() || left >= needed {
        return Ok(());
    }
    Err(Denial::Servers { node: node.to_owned(), left, needed })
}

/// The number of instances that DNS would return.
fn healthy(instances: &[Instance<'_>]) -> usize {
    instances.iter().filter(|instance| instance.status() != Status::Critical).count()
}

/// The highest `min_healthy` that any instance sets.
fn stated_minimum(instances: &[Instance<'_>]) -> Result<Option<usize>, Denial> {
    let mut highest = None;
    for service in instances.iter().map(|instance| instance.service) {
        let Some(text) = service.meta.get(MIN_HEALTHY).map(|text| text.trim()) else { continue };
        let number = text.parse::<usize>();
        let number =
            number.map_err(|_| Denial::NoNumber { service: service.name.clone(), text: text.to_owned() })?;
        highest = highest.max(Some(number));
    }
    Ok(highest)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{Denial, Grant, MIN_HEALTHY, alarm, decide, is_over};
    use crate::state::{Catalog, Check, Command, NodeRegistration, Registration, Service, Status};
    use crate::sync::servers::ServerReport;

    /// Registers `web` on a node, with `minimum` as its `min_healthy`.
    fn register(catalog: &mut Catalog, node: &str, minimum: Option<&str>, status: Status) {
        let meta = minimum.map(|text| (MIN_HEALTHY.to_owned(), text.to_owned())).into_iter().collect();
        let service = Service { id: "web".to_owned(), name: "web".to_owned(), meta, ..Service::default() };
        let check =
            Check { check_id: "c".to_owned(), service_id: "web".to_owned(), status, ..Check::default() };
        let registration = Registration {
            node: NodeRegistration { node: node.to_owned(), ..NodeRegistration::default() },
            service: Some(service),
            checks: vec![check],
            ..Registration::default()
        };
        let command = Command::Register(Box::new(registration));
        catalog.apply(catalog.index() + 1, &command).result.unwrap();
    }

    fn servers(up: &[bool]) -> Vec<ServerReport> {
        let server = |(number, up): (usize, &bool)| ServerReport {
            id: 0,
            name: format!("s{number}"),
            incarnation: String::new(),
            address: String::new(),
            voter: true,
            leader: false,
            up: *up,
            dead_for_ms: None,
            stable_for_ms: 0,
            last_index: None,
            heard_ms: None,
        };
        up.iter().enumerate().map(server).collect()
    }

    #[test]
    fn server_reboot_needs_a_remaining_majority_or_all_peers_up() {
        let catalog = Catalog::default();
        for (up, may) in [
            (&[true][..], true),
            (&[true, true], true),
            (&[true, false], false),
            (&[true, true, true], true),
            (&[true, true, false], false),
            (&[true, true, true, true], true),
            (&[true, true, true, false], false),
            (&[true, true, true, true, false], true),
            (&[true, true, true, false, false], false),
        ] {
            assert_eq!(decide(&catalog, &servers(up), "S0").is_ok(), may, "{up:?}");
            assert!(decide(&catalog, &servers(up), "client").is_ok(), "a client has no vote: {up:?}");
        }
    }

    #[test]
    fn reboot_needs_enough_healthy_instances_on_other_machines() {
        use Status::{Critical, Passing, Warning};
        let none = || Denial::Service { service: "web".to_owned(), left: 0, needed: 1 };
        let one_of_two = || Denial::Service { service: "web".to_owned(), left: 1, needed: 2 };
        let no_number = || Denial::NoNumber { service: "web".to_owned(), text: "two".to_owned() };
        let nothing = || Ok(BTreeMap::new());
        let missed = |count: usize| Ok(BTreeMap::from([("web".to_owned(), count)]));
        for (instances, wanted) in [
            (&[("a", None, Passing)][..], nothing()),
            (&[("a", Some("1"), Passing)], Err(none())),
            (&[("a", None, Passing), ("b", None, Warning)], missed(2)),
            (&[("a", None, Passing), ("b", None, Critical)], Err(none())),
            (&[("a", None, Critical), ("b", None, Critical)], nothing()),
            (&[("a", Some("0"), Passing), ("b", None, Critical)], nothing()),
            (&[("a", None, Passing), ("b", Some(" 2 "), Passing)], Err(one_of_two())),
            (&[("a", Some("2"), Passing), ("b", None, Passing), ("c", None, Passing)], missed(3)),
            (&[("a", Some("two"), Passing), ("b", None, Passing)], Err(no_number())),
        ] {
            let mut catalog = Catalog::default();
            for (node, minimum, status) in instances {
                register(&mut catalog, node, *minimum, *status);
            }
            assert_eq!(decide(&catalog, &[], "A"), wanted, "{instances:?}");
        }
    }

    #[test]
    fn reboot_completes_when_services_recover_and_alarms_when_overdue() {
        let mut catalog = Catalog::default();
        register(&mut catalog, "a", None, Status::Passing);
        register(&mut catalog, "b", None, Status::Passing);
        let services = decide(&catalog, &[], "a").unwrap();
        let grant = Grant { id: "1".to_owned(), node: "a".to_owned(), at: 1000, services };
        assert_eq!(is_over(&catalog, &grant), Ok(()));
        register(&mut catalog, "a", None, Status::Critical);
        let lack = is_over(&catalog, &grant).unwrap_err();
        assert_eq!(lack, Denial::NotBack { service: "web".to_owned(), healthy: 1, before: 2 });
        assert_eq!(alarm(&catalog, &grant, 1000 + 14 * 60), None);
        let text = alarm(&catalog, &grant, 1000 + 20 * 60).unwrap();
        assert!(
            text.contains("a started rebooting 20 minutes ago") && text.contains(&lack.to_string()),
            "{text}"
        );
    }
}
