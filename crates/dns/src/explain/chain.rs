//! Builds the chain of steps, from container to DNS, that explains one service instance or node.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use corediscover_base::count::roughly;
use corediscover_base::names::{DNS_LABEL_BYTES_MAX, is_dns_label};
use corediscover_base::url::escape;
use corediscover_catalog::state::{CONSUL_SERVICE, Instance, NodeRow, Service};
use corediscover_registration::address::is_loopback;
use corediscover_registration::network::address_tag;

use super::instances::{FoundInstance, container_of};
use super::report::{Chain, Link, State, Step};
use super::{Facts, check};
use crate::model;

/// The kind of DNS lookup, which determines which instances are in the answer.
pub(super) enum LookupKind<'a> {
    /// A service lookup, optionally filtered by a tag.
    Service(Option<&'a str>),
    /// A service lookup in a container network.
    Network { tag: Option<&'a str>, network: &'a str },
    /// A prepared query.
    Query {
        /// The query's name.
        name: &'a str,
        /// Whether the query has its own ACL token, which is then used instead of the DNS token.
        has_token: bool,
        /// The node name and service ID of each instance that the query returns.
        found: BTreeSet<(&'a str, &'a str)>,
    },
}

/// Builds the chain of an instance.
pub(super) fn of_instance(facts: &Facts<'_>, found: &FoundInstance<'_>, requested: &LookupKind<'_>) -> Chain {
    let service = found.service;
    let container = container_of(service);
    let address: &str = match &found.listed {
        Some(instance) => instance.address(),
        None if !service.address.is_empty() => &service.address,
        None => facts.view.catalog.node(found.node).map_or("", |row| &row.node.address),
    };
    let in_network = match requested {
        LookupKind::Network { network, .. } => model::tagged_endpoint(service, &address_tag(network)),
        _ => None,
    };
    let (address, port) = in_network.unwrap_or((address, service.port));
    let mut links = Vec::new();
    links.extend(container.map(|id| Link::fine(Step::Container, format!("{id} on {}", found.node))));
    links.push(registration(facts, found));
    let mut checks = check::of_instance(facts, found);
    let is_found = match requested {
        LookupKind::Service(_) | LookupKind::Network { .. } => {
            found.listed.is_some_and(|instance| model::is_healthy(&facts.view, &instance))
        }
        LookupKind::Query { found: all, .. } => all.contains(&(found.node, service.id.as_str())),
    };
    if is_found && checks.state == State::Missing {
        // The instance is returned despite a failing check, because a prepared query can ignore checks.
        checks.state = State::Doubtful;
    }
    links.push(checks);
    links.push(catalog(facts, found.listed.is_some()));
    if found.listed.is_some() {
        links.push(replica(facts));
    }
    links.push(match requested {
        LookupKind::Service(_) | LookupKind::Network { .. }
            if found.listed.is_some() && !dns_reads(facts, found.node, Some(&service.id)) =>
        {
            forbidden()
        }
        LookupKind::Network { network, .. } if in_network.is_none() => Link::missing(
            Step::Dns,
            format!("the instance has no address in the network `{network}`"),
            format!("connect its container with `docker network connect` on {}", found.node),
        ),
        LookupKind::Service(tag) | LookupKind::Network { tag, .. } => in_service(service, *tag, is_found)
            .unwrap_or_else(|| {
                under_name(&service.name, reachable(address, found.listed.map(|instance| instance.row)))
            }),
        LookupKind::Query { has_token: false, .. }
            if is_found && !dns_reads(facts, found.node, Some(&service.id)) =>
        {
            forbidden()
        }
        LookupKind::Query { .. } if is_found => reachable(address, found.listed.map(|instance| instance.row)),
        LookupKind::Query { name, .. } => Link::missing(
            Step::Dns,
            format!("the query `{name}` excludes the instance because of its tags, metadata or checks"),
            format!("see the query's filters with `curl {}/v1/query/{}/explain`", facts.api, escape(name)),
        ),
    });
    Chain {
        service: service.name.clone(),
        id: service.id.clone(),
        node: found.node.to_owned(),
        address: address.to_owned(),
        port,
        container: container.unwrap_or_default().to_owned(),
        in_dns: links.iter().all(|link| link.state != State::Missing),
        links,
    }
}

/// Builds the chain of a node. DNS returns a node's address regardless of its checks.
pub(super) fn of_node(facts: &Facts<'_>, row: &NodeRow) -> Chain {
    let node = &row.node.node;
    let of_machine: Vec<_> = row.checks.of_service("").collect();
    let mut checks = check::judge(facts, node, &of_machine, None);
    if checks.state == State::Missing {
        checks.state = State::Doubtful;
    }
    let links = vec![
        member(facts, node),
        checks,
        catalog(facts, true),
        replica(facts),
        if dns_reads(facts, node, None) { reachable(&row.node.address, None) } else { forbidden() },
    ];
    Chain {
        node: node.clone(),
        address: row.node.address.clone(),
        in_dns: links.iter().all(|link| link.state != State::Missing),
        links,
        ..Chain::default()
    }
}

/// Whether a DNS lookup of the service returns this instance.
pub(super) fn is_in_dns(facts: &Facts<'_>, instance: &Instance<'_>) -> bool {
    model::is_healthy(&facts.view, instance)
        && model::is_host_address(instance.address())
        && can_be_queried(&instance.service.name)
        && dns_reads(facts, &instance.node().node, Some(&instance.service.id))
}

/// Whether ACLs allow DNS to read a node, or a service on it.
fn dns_reads(facts: &Facts<'_>, node: &str, service_id: Option<&str>) -> bool {
    let Some(catalog) = facts.dns else { return true };
    catalog.node(node).is_some_and(|row| service_id.is_none_or(|id| row.services.contains_key(id)))
}

fn forbidden() -> Link {
    Link::missing(
        Step::Dns,
        "hidden by ACLs: the token used for DNS lacks read permission",
        "give this agent a DNS token that can read the service and its node: use `PUT /v1/agent/token/dns`, or set \
        `acl.tokens.dns` in its configuration",
    )
}

/// Whether the service name fits into one label of a DNS query, which may contain any character.
fn can_be_queried(service: &str) -> bool {
    (1..=DNS_LABEL_BYTES_MAX).contains(&service.len()) && !service.contains('.')
}

/// Whether resolvers accept the label in a host name. They allow underscores.
fn is_host_label(label: &str) -> bool {
    is_dns_label(&label.replace('_', "-"))
}

/// Adds a warning to a successful DNS step if only some clients can look up the service's name.
fn under_name(service: &str, link: Link) -> Link {
    if link.state != State::Fine || is_host_label(service) {
        return link;
    }
    Link::doubtful(
        Step::Dns,
        format!("{}, but many resolvers refuse to look up a name such as `{service}`", link.text),
        "use only letters, digits and hyphens in the service's name",
    )
}

fn registration(facts: &Facts<'_>, found: &FoundInstance<'_>) -> Link {
    if found.service.name == CONSUL_SERVICE {
        return Link::fine(Step::Registration, "registered by the leader for each server");
    }
    if found.node.eq_ignore_ascii_case(facts.view.agent) && !facts.services.contains_key(&found.service.id) {
        return Link::doubtful(
            Step::Registration,
            format!("not registered with the agent on {}, which will remove it from the catalog", found.node),
            "register the service with the agent: `PUT /v1/agent/service/register`",
        );
    }
    member(facts, found.node)
}

fn member(facts: &Facts<'_>, node: &str) -> Link {
    let has_agent = node.eq_ignore_ascii_case(facts.view.agent) || facts.members.get(node).is_some();
    let text = if has_agent {
        format!("registered with the agent on {node}")
    } else {
        format!("registered directly in the catalog; {node} has no agent")
    };
    Link::fine(Step::Registration, text)
}

fn catalog(facts: &Facts<'_>, is_listed: bool) -> Link {
    if is_listed {
        return Link::fine(Step::Catalog, "present in the catalog");
    }
    let (text, remedy) = if facts.is_current {
        (
            "not in the catalog yet: the agent syncs it within seconds, unless ACLs reject its token",
            "try again; with ACLs, register the service with a token that has `service:write`. \
            `journalctl -u corediscover-agent` shows sync errors",
        )
    } else {
        (
            "there is no leader, so the catalog cannot accept changes",
            "run `corediscover doctor` to see which servers need to be started",
        )
    };
    Link::missing(Step::Catalog, text, remedy)
}

fn replica(facts: &Facts<'_>) -> Link {
    if facts.is_current {
        return Link::fine(Step::Replica, "this agent is up to date");
    }
    let age = if facts.last_contact == Duration::MAX {
        "this agent serves the catalog that it loaded from disk".to_owned()
    } else {
        format!("this agent last had contact with a leader {} ago", roughly(facts.last_contact))
    };
    let text = format!("there is no leader: {age}, so later changes are missing");
    Link::doubtful(Step::Replica, text, "run `corediscover doctor` to see which servers need to be started")
}

/// Returns the reason why DNS omits an instance from its service's answer, or `None` if it is included.
fn in_service(service: &Service, tag: Option<&str>, is_found: bool) -> Option<Link> {
    let name = &service.name;
    if !can_be_queried(name) {
        return Some(Link::missing(
            Step::Dns,
            format!("`{name}` is not a valid DNS label: a label has at most 63 bytes and no dots"),
            "register the service under another name (for a container, set `SERVICE_NAME`)",
        ));
    }
    if let Some(tag) = tag.filter(|tag| !service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))) {
        let text = format!("the instance does not have the tag `{tag}`");
        return Some(Link::missing(Step::Dns, text, "query without the tag, or add the tag to the service"));
    }
    (!is_found)
        .then(|| Link::missing(Step::Dns, "omitted from DNS answers until the problem above is fixed", ""))
}

/// Builds the DNS step of a chain for the address that clients receive. `row` is the instance's node.
fn reachable(address: &str, row: Option<&NodeRow>) -> Link {
    if address.parse::<IpAddr>().is_ok() {
        let machine = row.map_or("", |row| &row.node.address);
        if is_loopback(address) && !machine.is_empty() && !is_loopback(machine) {
            let text = format!("clients get {address}, which other machines cannot reach");
            return Link::doubtful(
                Step::Dns,
                text,
                "register the service without an address, so that it uses the node's address",
            );
        }
        return Link::fine(Step::Dns, format!("clients get {address}"));
    }
    if !model::is_host_address(address) {
        let text = format!("`{address}` is neither an IP address nor a host name");
        return Link::missing(
            Step::Dns,
            text,
            "register it with a valid IP address, and give any port separately",
        );
    }
    Link::doubtful(
        Step::Dns,
        format!("clients get the host name `{address}`, but only if no other instance has an IP address"),
        "register it with an IP address, or query SRV records",
    )
}
