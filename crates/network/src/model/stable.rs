//! The firewall rules that forward stable addresses to containers.
//!
//! Only the first packet of a connection passes these rules, so an open connection stays with its container.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use corediscover_catalog::network::DEVICE;
use corediscover_registration::directory::Directory;

use super::firewall::{Chain, PREFIX};
use super::plan::Plan;
use super::status::{NO_CONTAINER, Problem, ProblemKind, StableAddress, StableTarget, Status};

const REJECTION: &str = "UNFORWARDED";

/// The container's address for each stable address that has one.
pub(crate) type Targets = BTreeMap<Ipv4Addr, Ipv4Addr>;

/// A stored directory can be older than the plan, so each address is checked against its network.
pub(crate) fn targets(plan: &Plan, directory: &Directory) -> Targets {
    let forwards = directory.forwards().into_iter().filter_map(|forward| {
        let (network, target) = (plan.network(forward.network)?, forward.target?.address);
        (network.pool().contains(forward.address) && network.subnet.contains(&target))
            .then_some((forward.address, target))
    });
    forwards.collect()
}

/// Adds the addresses to which names resolve, and a problem for each service whose names lead nowhere.
pub(crate) fn describe(directory: &Directory, status: &mut Status) {
    for (application, services) in &directory.services {
        for (service, row) in services {
            let is_short =
                |network: &&String| row.published(network).len() < row.definition.stable_count as usize;
            status.problems.extend(row.definition.names.keys().filter(is_short).map(|network| Problem {
                kind: ProblemKind::Applications,
                message: format!("the network {network} lacks stable addresses for the replicas of {service} in {application}"),
                fix: "use fewer replicas in that network, or set `deploy.endpoint_mode: dnsrr` for its largest service".to_owned(),
            }));
        }
    }
    for forward in directory.forwards() {
        let (application, service) = (forward.service.application, forward.service.service);
        if forward.number > directory.services[application][service].definition.stable_count {
            continue;
        }
        let target = forward.target.map(|container| StableTarget {
            container: container.name.clone(),
            node: container.node.clone(),
            address: container.address,
        });
        let problem = target.is_none().then(|| Problem {
            kind: ProblemKind::Applications,
            message: format!("the name {service} of the application {application} {NO_CONTAINER}"),
            fix: format!(
                "`corediscover app -p {application} ps {service}` shows why its replicas do not run"
            ),
        });
        status.problems.extend(problem.filter(|problem| !status.problems.contains(problem)));
        status.stable_addresses.push(StableAddress {
            application: application.to_owned(),
            service: service.to_owned(),
            replica: forward.number,
            network: forward.network.to_owned(),
            address: forward.address,
            target,
        });
    }
}

/// Each network has a chain with one rule for each address. Only its own containers and this machine reach that chain,
/// because a translated connection would pass the isolation like one to a published port.
pub(crate) fn chains(plan: &Plan, targets: &Targets) -> Vec<Chain> {
    let (mut chains, mut from_containers, mut from_machine) = (Vec::new(), Vec::new(), Vec::new());
    for network in &plan.networks {
        let (subnet, name) = (network.subnet, format!("STABLE-{}", network.number));
        let rules = targets.range(subnet.network()..subnet.broadcast());
        let rules =
            rules.map(|(address, target)| format!("-d {address}/32 -j DNAT --to-destination {target}"));
        chains.push(Chain::set("nat", &name, rules.collect()));
        from_containers.push(format!("-d {subnet} -i {} -j {PREFIX}{name}", network.bridge));
        from_machine.push(format!("-d {subnet} -j {PREFIX}{name}"));
    }
    chains.push(Chain::new("nat", "PREROUTING", &["PREROUTING"], from_containers));
    chains.push(Chain::new("nat", "OUTPUT", &["OUTPUT"], from_machine));
    chains
}

/// Refuses connections to a stable address without a container, as a closed port would. The kernel does not track a
/// refused connection, so the client's next packet is translated as soon as there is a container.
pub(super) fn rejection(plan: &Plan) -> Chain {
    let rules = plan.pool_patterns().into_iter().flat_map(|pattern| {
        [
            format!("-d {pattern} -p tcp -j REJECT --reject-with tcp-reset"),
            format!("-d {pattern} -j REJECT --reject-with icmp-port-unreachable"),
        ]
    });
    Chain::new("filter", REJECTION, &[], rules.collect())
}

pub(super) fn jump_to_rejection() -> String {
    format!("-o {DEVICE} -m conntrack --ctstate NEW -j {PREFIX}{REJECTION}")
}
