//! The chain of one instance, as far as an agent knows it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::instances::{Found, container_of};
use super::report::{Chain, Link, State, Step};
use super::{Facts, check};
use crate::catalog::{CONSUL_SERVICE, Instance, NodeRow, Service};
use crate::count::roughly;
use crate::dns::{self, Name};
use crate::names::is_dns_label;
use crate::registration::address::is_loopback;
use crate::url::escape;

/// What DNS is asked for, where that decides which instances are in the answer.
pub(super) enum Asked<'a> {
    /// A service, or those of its instances that have a tag.
    Service(Option<&'a str>),
    /// A prepared query.
    Query {
        /// Its name.
        name: &'a str,
        /// Whether it finds what its own token may read, whatever DNS may.
        has_token: bool,
        /// The machine and the service id of each instance that it finds.
        found: BTreeSet<(&'a str, &'a str)>,
    },
}

/// The chain of an instance.
pub(super) fn of_instance(facts: &Facts<'_>, found: &Found<'_>, asked: &Asked<'_>) -> Chain {
    let service = found.service;
    let container = container_of(service);
    let address: &str = match &found.listed {
        Some(instance) => instance.address(),
        None if !service.address.is_empty() => &service.address,
        None => facts.view.catalog.node(found.node).map_or("", |row| &row.node.address),
    };
    let mut links = Vec::new();
    links.extend(container.map(|id| Link::fine(Step::Container, format!("{id} on {}", found.node))));
    links.push(registration(facts, found));
    let mut checks = check::of_instance(facts, found);
    let is_found = match asked {
        Asked::Service(_) => found.listed.is_some_and(|instance| dns::is_healthy(&facts.view, &instance)),
        Asked::Query { found: all, .. } => all.contains(&(found.node, service.id.as_str())),
    };
    if is_found && checks.state == State::Missing {
        // A query may ignore checks.
        checks.state = State::Doubtful;
    }
    links.push(checks);
    links.push(catalog(facts, found.listed.is_some()));
    if found.listed.is_some() {
        links.push(replica(facts));
    }
    links.push(match asked {
        Asked::Service(_) if found.listed.is_some() && !dns_reads(facts, found.node, Some(&service.id)) => {
            forbidden()
        }
        Asked::Service(tag) => in_service(service, *tag, is_found)
            .unwrap_or_else(|| reachable(address, found.listed.map(|instance| instance.row))),
        Asked::Query { has_token: false, .. }
            if is_found && !dns_reads(facts, found.node, Some(&service.id)) =>
        {
            forbidden()
        }
        Asked::Query { .. } if is_found => reachable(address, found.listed.map(|instance| instance.row)),
        Asked::Query { name, .. } => Link::missing(
            Step::Dns,
            format!("the query `{name}` leaves it out, by its tags, metadata or checks"),
            format!("`curl {}/v1/query/{}/explain` shows what it wants", facts.api, escape(name)),
        ),
    });
    Chain {
        service: service.name.clone(),
        id: service.id.clone(),
        node: found.node.to_owned(),
        address: address.to_owned(),
        port: service.port,
        container: container.unwrap_or_default().to_owned(),
        in_dns: links.iter().all(|link| link.state != State::Missing),
        links,
    }
}

/// The chain of a machine. DNS gives its address whatever its checks say.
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

/// Whether clients find the instance under its service's name.
pub(super) fn is_in_dns(facts: &Facts<'_>, instance: &Instance<'_>) -> bool {
    dns::is_healthy(&facts.view, instance)
        && can_be_asked_for(&instance.service.name)
        && dns_reads(facts, &instance.node().node, Some(&instance.service.id))
}

/// Whether ACLs let DNS read a machine, or a service on it.
fn dns_reads(facts: &Facts<'_>, node: &str, service_id: Option<&str>) -> bool {
    let Some(catalog) = facts.dns else { return true };
    catalog.node(node).is_some_and(|row| service_id.is_none_or(|id| row.services.contains_key(id)))
}

fn forbidden() -> Link {
    Link::missing(
        Step::Dns,
        "ACLs hide it from questions over DNS",
        "give this agent a token that may read the service and its machine: `PUT /v1/agent/token/dns`, or `acl.tokens.dns` in \
         its configuration",
    )
}

/// As in [`crate::names::hidden_from_dns`], underscores are found.
fn can_be_asked_for(service: &str) -> bool {
    is_dns_label(&service.replace('_', "-"))
}

fn registration(facts: &Facts<'_>, found: &Found<'_>) -> Link {
    if found.service.name == CONSUL_SERVICE {
        return Link::fine(Step::Registration, "by the leader, for each server");
    }
    if found.node.eq_ignore_ascii_case(facts.view.agent) && !facts.services.contains_key(&found.service.id) {
        return Link::doubtful(
            Step::Registration,
            format!("the agent of {} does not have it, and will remove it from the catalog", found.node),
            "register it at the agent: `PUT /v1/agent/service/register`",
        );
    }
    member(facts, found.node)
}

fn member(facts: &Facts<'_>, node: &str) -> Link {
    let has_agent = node.eq_ignore_ascii_case(facts.view.agent) || facts.members.get(node).is_some();
    let text = if has_agent {
        format!("at the agent of {node}")
    } else {
        format!("in the catalog itself: {node} has no agent")
    };
    Link::fine(Step::Registration, text)
}

fn catalog(facts: &Facts<'_>, is_listed: bool) -> Link {
    if is_listed {
        return Link::fine(Step::Catalog, "it is there");
    }
    let (text, remedy) = if facts.is_current {
        (
            "it is not there yet: the agent syncs it within seconds, unless ACLs refuse its token",
            "try again; with ACLs, register it with a token that has `service` write. `journalctl -u corediscover-agent` has the reason",
        )
    } else {
        ("there is no leader, so nothing new is taken in", "`corediscover doctor` says what to start")
    };
    Link::missing(Step::Catalog, text, remedy)
}

fn replica(facts: &Facts<'_>) -> Link {
    if facts.is_current {
        return Link::fine(Step::Replica, "this agent is up to date");
    }
    let age = if facts.last_contact == Duration::MAX {
        "this agent answers from its disk".to_owned()
    } else {
        format!("this agent last heard from a leader {} ago", roughly(facts.last_contact))
    };
    let text = format!("there is no leader: {age}, and changes since then are lacking");
    Link::doubtful(Step::Replica, text, "`corediscover doctor` says what to start")
}

/// Why an instance is not in the answer for its service; `None` if it is.
fn in_service(service: &Service, tag: Option<&str>, is_found: bool) -> Option<Link> {
    let name = &service.name;
    if !can_be_asked_for(name) {
        return Some(Link::missing(
            Step::Dns,
            format!("no question can name `{name}`: a name has up to 63 letters, digits and hyphens"),
            "register it under another name, a container by `SERVICE_NAME`",
        ));
    }
    if let Some(tag) = tag.filter(|tag| !service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))) {
        let text = format!("it does not have the tag `{tag}`");
        return Some(Link::missing(Step::Dns, text, "ask without the tag, or register it with the tag"));
    }
    (!is_found).then(|| Link::missing(Step::Dns, "it is left out as long as that lasts", ""))
}

/// How clients get an address. `row` is the machine of the instance.
fn reachable(address: &str, row: Option<&NodeRow>) -> Link {
    if address.parse::<IpAddr>().is_ok() {
        let machine = row.map_or("", |row| &row.node.address);
        if is_loopback(address) && !machine.is_empty() && !is_loopback(machine) {
            let text = format!("clients get {address}, which other machines do not reach");
            return Link::doubtful(
                Step::Dns,
                text,
                "register it without an address: then it has its machine's",
            );
        }
        return Link::fine(Step::Dns, format!("clients get {address}"));
    }
    if address.parse::<Name>().is_err() {
        let text = format!("`{address}` is neither an address nor a host name");
        return Link::missing(Step::Dns, text, "register it with an IP address");
    }
    Link::doubtful(
        Step::Dns,
        format!("clients get the host name `{address}`, but only if no other instance has an IP address"),
        "register it with an IP address, or ask for SRV records",
    )
}
