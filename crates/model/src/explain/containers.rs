//! The containers of one machine that a name concerns. An agent only knows those that are registered.

use super::instances::is_id;
use super::report::{Chain, Explanation, Kind, Link, Step};
use crate::registration::metadata::misspelt;
use crate::registration::naming::names;
use crate::registration::{Facts, Remark, State, Survey};
use crate::shell::quote;

/// A machine with Docker.
#[derive(Debug, Clone, Copy)]
pub struct Machine<'a> {
    /// Its name in the catalog.
    pub node: &'a str,
    /// Its containers and services.
    pub survey: &'a Survey,
    /// Whether a registrator runs for its agent.
    pub has_registrator: bool,
}

/// Adds what Docker knows: the state of the containers behind the chains, and a chain for each container or port that is not
/// registered.
pub fn add(explanation: &mut Explanation, machine: &Machine<'_>) {
    if explanation.kind == Kind::Everything {
        return;
    }
    let meant: Vec<&Facts> =
        machine.survey.containers.iter().filter(|facts| is_meant(explanation, facts)).collect();
    let (running, stopped): (Vec<&Facts>, Vec<&Facts>) =
        meant.into_iter().partition(|facts| facts.state.offers_services());
    let mut missing: Vec<Chain> = Vec::new();
    for facts in &running {
        missing.extend(unregistered(explanation, machine, facts));
    }
    if running.is_empty() && explanation.chains.is_empty() {
        // Of the containers that have run under this name, the last one.
        let last = stopped.into_iter().max_by(|one, other| one.started_at.cmp(&other.started_at));
        missing.extend(last.map(|facts| chain(machine, facts, vec![state(machine, facts)])));
    }
    if missing.is_empty() {
        return;
    }
    if explanation.kind == Kind::Nothing {
        explanation.kind = Kind::Container;
        explanation.summary =
            format!("`{}` is not registered, but {} has a container for it", explanation.name, machine.node);
        explanation.suggestions.clear();
    }
    explanation.chains.splice(0..0, missing);
}

/// Whether the container itself was asked for, by its name or id.
fn is_named(explanation: &Explanation, facts: &Facts) -> bool {
    facts.name == explanation.name || is_id(&facts.id, &explanation.name)
}

/// Whether the container, or a service that it has or should have, was asked for.
fn is_meant(explanation: &Explanation, facts: &Facts) -> bool {
    let subject = &explanation.subject;
    let is_subject = |name: &str| !subject.is_empty() && name.eq_ignore_ascii_case(subject);
    let has_subject = || {
        names(facts).iter().any(|name| is_subject(name))
            || misspelt(facts).any(|(_, value)| is_subject(value))
    };
    is_named(explanation, facts) || matches!(explanation.kind, Kind::Service | Kind::Nothing) && has_subject()
}

/// The chains of what a running container does not have registered. Those of its services get its state.
fn unregistered(explanation: &mut Explanation, machine: &Machine<'_>, facts: &Facts) -> Vec<Chain> {
    let survey = machine.survey;
    let runs = state(machine, facts);
    let mut missing = Vec::new();
    for wanted in survey.wanted.values().filter(|wanted| wanted.container == facts.short_id()) {
        let service = &wanted.service;
        if survey.registered.services.contains_key(&service.id) {
            let of_service = |chain: &&mut Chain| chain.id == service.id && chain.node == machine.node;
            let links = explanation.chains.iter_mut().find(of_service).map(|chain| &mut chain.links);
            if let Some(link) =
                links.and_then(|links| links.iter_mut().find(|link| link.step == Step::Container))
            {
                *link = runs.clone();
            }
            continue;
        }
        let link = if machine.has_registrator {
            Link::missing(
                Step::Registration,
                "the registrator has not registered it at the agent",
                "`journalctl -u corediscover-registrator` says why",
            )
        } else {
            Link::missing(
                Step::Registration,
                format!("no registrator runs on {}", machine.node),
                "`systemctl start corediscover-registrator`",
            )
        };
        missing.push(Chain {
            service: service.name.clone(),
            id: service.id.clone(),
            address: service.address.clone(),
            port: service.port,
            ..chain(machine, facts, vec![runs.clone(), link])
        });
    }
    let remarks = survey.remarks.iter().filter(|(id, remark)| id == facts.short_id() && remark.is_ignored());
    missing.extend(remarks.map(|(_, remark)| {
        let (text, remedy) = reason(remark);
        chain(machine, facts, vec![runs.clone(), Link::missing(Step::Registration, text, remedy)])
    }));
    let is_asked_for = |value: &str| value.eq_ignore_ascii_case(&explanation.subject);
    let unread = misspelt(facts).find(|(_, value)| is_named(explanation, facts) || is_asked_for(value));
    missing.extend(unread.map(|(key, value)| {
        let text = format!("`{key}` is not read: it has to be in capitals");
        let remedy = format!("start it with `{}={value}`", key.to_ascii_uppercase());
        chain(machine, facts, vec![runs.clone(), Link::missing(Step::Registration, text, remedy)])
    }));
    missing
}

/// A chain that ends at the container.
fn chain(machine: &Machine<'_>, facts: &Facts, links: Vec<Link>) -> Chain {
    Chain { node: machine.node.to_owned(), container: facts.short_id().to_owned(), links, ..Chain::default() }
}

fn state(machine: &Machine<'_>, facts: &Facts) -> Link {
    let (name, node) = (&facts.name, machine.node);
    let start = format!("`docker start {}` on {node}", quote(name));
    match facts.state {
        State::Running => Link::fine(Step::Container, format!("{name} runs on {node}")),
        State::Paused => {
            let remedy = format!("`docker unpause {}` on {node}", quote(name));
            Link::doubtful(Step::Container, format!("{name} is paused"), remedy)
        }
        State::Stopping => Link::doubtful(Step::Container, format!("{name} is being stopped"), start),
        State::Exited(code) => {
            let remedy = format!("{start}; `docker logs {}` may say why it ended", quote(name));
            Link::missing(Step::Container, format!("{name} has ended with code {code}"), remedy)
        }
        State::Away => Link::missing(Step::Container, format!("{name} does not run"), start),
    }
}

/// Why a container or port is not registered, and what to do about it.
fn reason(remark: &Remark) -> (String, String) {
    let name_it = || "start it with the variable or label `SERVICE_NAME`".to_owned();
    match remark {
        Remark::NoPorts => (
            "it publishes no port, and `EXPOSE` alone is not enough".to_owned(),
            "start it with `-P`, or with `-p 80` for port 80".to_owned(),
        ),
        Remark::NotPublished(port) => {
            (format!("its port {port} is not published"), format!("start it with `-P` or `-p {port}`"))
        }
        Remark::Asked(port) => (
            format!("`SERVICE_IGNORE` is set for its port {port}"),
            "start it without that variable or label".to_owned(),
        ),
        Remark::NotNamed => {
            ("the registrator runs with `-explicit`, and no name is set".to_owned(), name_it())
        }
        Remark::NoName(port) => {
            (format!("its port {port} has no name: the image was given by its id and has no tag"), name_it())
        }
        Remark::Unreachable { port, address } if address.is_empty() => (
            format!("the machine's address for its port {port} is not known"),
            "start the registrator with `-ip ADDRESS`".to_owned(),
        ),
        Remark::Unreachable { port, address } => (
            format!("its port {port} is published at {address}, which no other machine reaches"),
            format!("publish it on all addresses: `-p {port}`"),
        ),
        Remark::NoOwnAddress(port) => (
            format!(
                "the registrator runs with `-internal`, and the container has no address for its port {port}"
            ),
            "give it a network, or start the registrator without `-internal`".to_owned(),
        ),
        Remark::SameId { port, id } => (
            format!("another container has registered the id `{id}` of its port {port}"),
            "give each its own `SERVICE_ID`, or none".to_owned(),
        ),
        Remark::Ttl { port, value } => (
            format!("`SERVICE_CHECK_TTL` of its port {port} is `{value}`, which is no duration"),
            "write for example `SERVICE_CHECK_TTL=30s`".to_owned(),
        ),
        Remark::Stopping(port) => (
            format!("the container is being stopped, so its port {port} is deregistered already"),
            "start it again; with `SERVICE_DRAIN=false` a port stays registered until the end".to_owned(),
        ),
        // These do not keep a port from being registered.
        Remark::Setting { .. } | Remark::Meta { .. } | Remark::NotIgnored(_) => {
            (remark.to_string(), String::new())
        }
    }
}
