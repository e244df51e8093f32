//! Turns registrations into the rows that the catalog holds.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use corediscover_base::duration;
use corediscover_base::version::CONSUL_VERSION;

use super::CheckRegistration;
use crate::state::{Check, NodeRegistration, Service, Status};

/// Metadata key that every agent's node carries: Consul's network segment, always the default one here.
const SEGMENT_META: &str = "consul-network-segment";
/// Metadata key with the version of Consul that the agent reports.
const VERSION_META: &str = "consul-version";

/// The configured node metadata, with the keys that every agent adds.
pub(crate) fn agent_meta(configured: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut meta = configured.clone();
    meta.entry(SEGMENT_META.to_owned()).or_default();
    meta.insert(VERSION_META.to_owned(), CONSUL_VERSION.to_owned());
    meta
}

/// The node that an agent registers for itself.
pub fn agent_node(
    id: &str,
    name: &str,
    address: IpAddr,
    datacenter: &str,
    meta: &BTreeMap<String, String>,
) -> NodeRegistration {
    NodeRegistration {
        id: id.to_owned(),
        node: name.to_owned(),
        address: address.to_string(),
        datacenter: datacenter.to_owned(),
        tagged_addresses: Some(tagged_addresses(address)),
        meta: Some(agent_meta(meta)),
    }
}

/// An agent's addresses by purpose: `lan` and `wan`, with and without the address family.
fn tagged_addresses(address: IpAddr) -> BTreeMap<String, String> {
    let names = match address {
        IpAddr::V4(_) => ["lan", "lan_ipv4", "wan", "wan_ipv4"],
        IpAddr::V6(_) => ["lan", "lan_ipv6", "wan", "wan_ipv6"],
    };
    names.into_iter().map(|name| (name.to_owned(), address.to_string())).collect()
}

/// Builds the catalog row of a registered check. If it replaces the row `known`, it keeps that row's status
/// and output. A new check starts with the status from its registration, or else as critical.
pub fn check_row(
    registration: &CheckRegistration,
    service: Option<&Service>,
    node: &str,
    known: Option<&Check>,
) -> Check {
    let (status, output) = match known {
        Some(known) => (known.status, known.output.clone()),
        None => (registration.status.unwrap_or(Status::Critical), String::new()),
    };
    // As in Consul, an unset duration is shown as zero for a node check, and as empty for a service check.
    let is_of_service = !registration.service_id.is_empty();
    let shown = |time: Duration| {
        if time.is_zero() && is_of_service { String::new() } else { duration::format(time) }
    };
    Check {
        node: node.to_owned(),
        check_id: registration.check_id.clone(),
        name: registration.name.clone(),
        status,
        notes: registration.notes.clone(),
        output,
        service_id: registration.service_id.clone(),
        service_name: service.map_or_default(|service| service.name.clone()),
        service_tags: service.map_or_default(|service| service.tags.clone().into()),
        kind: registration.definition.kind.name().to_owned(),
        interval: shown(registration.definition.interval),
        timeout: shown(registration.definition.timeout.unwrap_or_default()),
        ..Check::default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use corediscover_base::secret::Secret;

    use super::{agent_node, check_row};
    use crate::health::{CheckDefinition, CheckKind};
    use crate::state::{Check, Service, Status};
    use crate::sync::CheckRegistration;

    #[test]
    fn an_agents_node_names_its_addresses_by_family() {
        let node = agent_node("id", "m1", "10.0.0.1".parse().unwrap(), "dc1", &BTreeMap::new());
        let names: Vec<String> = node.tagged_addresses.unwrap().into_keys().collect();
        assert_eq!(names, ["lan", "lan_ipv4", "wan", "wan_ipv4"]);
        assert_eq!(node.meta.unwrap()["consul-network-segment"], "");
        let node = agent_node("id", "m1", "fd00::1".parse().unwrap(), "dc1", &BTreeMap::new());
        assert_eq!(node.tagged_addresses.unwrap()["wan_ipv6"], "fd00::1");
    }

    #[test]
    fn new_check_gets_the_registered_status_and_existing_check_keeps_its_own() {
        let mut registration = CheckRegistration {
            check_id: "service:web".to_owned(),
            name: "web alive".to_owned(),
            notes: String::new(),
            service_id: "web".to_owned(),
            status: None,
            definition: CheckDefinition {
                kind: CheckKind::Tcp { address: "127.0.0.1:80".to_owned(), tls: None },
                interval: Duration::from_secs(10),
                timeout: None,
                success_before_passing: 0,
                failures_before_warning: 0,
                failures_before_critical: 0,
                deregister_critical_service_after: None,
                output_max_size: None,
            },
            token: Secret::default(),
        };
        let service = Service { id: "web".to_owned(), name: "web".to_owned(), ..Service::default() };
        let new = check_row(&registration, Some(&service), "m1", None);
        assert_eq!((new.status, new.kind.as_str(), new.interval.as_str()), (Status::Critical, "tcp", "10s"));
        assert_eq!((new.service_name.as_str(), new.timeout.as_str()), ("web", ""));
        registration.status = Some(Status::Passing);
        assert_eq!(check_row(&registration, Some(&service), "m1", None).status, Status::Passing);
        let of_node = CheckRegistration { service_id: String::new(), ..registration.clone() };
        assert_eq!(check_row(&of_node, None, "m1", None).timeout, "0s");
        let known = Check { status: Status::Warning, output: "slow".to_owned(), ..new };
        let kept = check_row(&registration, Some(&service), "m1", Some(&known));
        assert_eq!((kept.status, kept.output.as_str()), (Status::Warning, "slow"));
    }
}
