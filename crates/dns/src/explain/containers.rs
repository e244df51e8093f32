//! Adds one machine's Docker containers to an explanation. This needs data from Docker, because the agent has
//! no record of unregistered containers.

use corediscover_base::container::facts::{Facts, State};
use corediscover_base::shell::quote;
use corediscover_registration::metadata::misspelt;
use corediscover_registration::naming::names;
use corediscover_registration::network::is_member;
use corediscover_registration::{Remark, Survey};

use super::instances::is_id;
use super::report::{Chain, Explanation, Kind, Link, Step};

/// A machine with Docker.
#[derive(Debug, Clone, Copy)]
pub struct Machine<'a> {
    /// The node name.
    pub node: &'a str,
    /// The machine's containers and registered services.
    pub survey: &'a Survey,
    /// Whether a registrator is running for the machine's agent.
    pub has_registrator: bool,
}

/// Adds data from Docker: the container state in existing chains, and a new chain for each container or port
/// that is not registered.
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
        // Show only the most recently started of the stopped containers.
        let last = stopped.into_iter().max_by(|one, other| one.started_at.cmp(&other.started_at));
        missing.extend(last.map(|facts| chain(machine, facts, vec![state(machine, facts)])));
    }
    if missing.is_empty() {
        return;
    }
    if explanation.kind == Kind::Nothing {
        explanation.kind = Kind::Container;
        explanation.summary = format!(
            "`{}` is not registered, but {} has a matching container",
            explanation.name, machine.node
        );
        explanation.suggestions.clear();
    }
    explanation.chains.splice(0..0, missing);
}

/// Whether the requested name is this container's name or ID.
fn is_named(explanation: &Explanation, facts: &Facts) -> bool {
    facts.name == explanation.name || is_id(&facts.id, &explanation.name)
}

/// Whether the requested name refers to this container, or to a service that the container would provide if
/// it were registered.
fn is_meant(explanation: &Explanation, facts: &Facts) -> bool {
    let subject = &explanation.subject;
    let is_subject = |name: &str| !subject.is_empty() && name.eq_ignore_ascii_case(subject);
    let has_subject = || {
        names(facts).iter().any(|name| is_subject(name))
            || misspelt(facts).any(|(_, value)| is_subject(value))
    };
    is_named(explanation, facts) || matches!(explanation.kind, Kind::Service | Kind::Nothing) && has_subject()
}

/// Returns chains for the unregistered ports of a running container, and adds its state to the chains of its
/// registered services.
fn unregistered(explanation: &mut Explanation, machine: &Machine<'_>, facts: &Facts) -> Vec<Chain> {
    let survey = machine.survey;
    let runs = state(machine, facts);
    let mut missing = Vec::new();
    for wanted in survey.wanted.values().filter(|wanted| wanted.container == facts.short_id()) {
        let service = &wanted.service;
        if survey.registered.services.contains_key(&service.id) {
            let of_service = |chain: &&mut Chain| chain.id == service.id && chain.node == machine.node;
            let links = explanation.chains.iter_mut().find(of_service).map(|chain| &mut chain.links);
            if let Some(links) = links {
                if let Some(link) = links.iter_mut().find(|link| link.step == Step::Container) {
                    *link = runs.clone();
                }
                links.extend(ignored_settings(survey, facts));
                links.sort_by_key(|link| link.step);
            }
            continue;
        }
        let link = if machine.has_registrator {
            Link::missing(
                Step::Registration,
                "the registrator has not registered it with the agent",
                "see the reason with `journalctl -u corediscover-registrator`",
            )
        } else {
            Link::missing(
                Step::Registration,
                format!("no registrator is running on {}", machine.node),
                "run `systemctl start corediscover-registrator`",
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
        let (text, remedy) = reason(facts, remark);
        chain(machine, facts, vec![runs.clone(), Link::missing(Step::Registration, text, remedy)])
    }));
    let is_requested = |value: &str| value.eq_ignore_ascii_case(&explanation.subject);
    let unread = misspelt(facts).find(|(_, value)| is_named(explanation, facts) || is_requested(value));
    missing.extend(unread.map(|(key, value)| {
        let text = format!("`{key}` is ignored: the name must be in upper case");
        let remedy = format!("start the container with `{}={value}`", key.to_ascii_uppercase());
        chain(machine, facts, vec![runs.clone(), Link::missing(Step::Registration, text, remedy)])
    }));
    missing
}

/// Returns a warning for each of a registered container's keys that has no effect.
fn ignored_settings(survey: &Survey, facts: &Facts) -> Vec<Link> {
    let remarks = survey.remarks.iter().filter(|(id, _)| id == facts.short_id());
    let warnings = remarks.filter_map(|(_, remark)| {
        let step = match remark {
            Remark::CheckKey { .. } => Step::Check,
            Remark::Setting { .. } | Remark::Meta { .. } => Step::Registration,
            _ => return None,
        };
        let (text, remedy) = reason(facts, remark);
        Some(Link::doubtful(step, text, remedy))
    });
    warnings.collect()
}

/// Builds a chain for a container that has no registered service.
fn chain(machine: &Machine<'_>, facts: &Facts, links: Vec<Link>) -> Chain {
    Chain { node: machine.node.to_owned(), container: facts.short_id().to_owned(), links, ..Chain::default() }
}

fn state(machine: &Machine<'_>, facts: &Facts) -> Link {
    let (name, node) = (&facts.name, machine.node);
    let start = format!("run `docker start {}` on {node}", quote(name));
    match facts.state {
        State::Running => Link::fine(Step::Container, format!("{name} is running on {node}")),
        State::Paused => {
            let remedy = format!("run `docker unpause {}` on {node}", quote(name));
            Link::doubtful(Step::Container, format!("{name} is paused"), remedy)
        }
        State::Stopping => Link::doubtful(Step::Container, format!("{name} is being stopped"), start),
        State::Exited(code) => {
            let remedy = format!("{start}; `docker logs {}` may show why it exited", quote(name));
            Link::missing(Step::Container, format!("{name} exited with code {code}"), remedy)
        }
        State::Away => Link::missing(Step::Container, format!("{name} is not running"), start),
    }
}

/// Returns the reason why a container, port or setting is not registered, and a hint on how to fix it.
fn reason(facts: &Facts, remark: &Remark) -> (String, String) {
    let name_it = || "start the container with the variable or label `SERVICE_NAME`".to_owned();
    match remark {
        Remark::NoPorts if is_member(facts) => (
            "the container exposes no ports".to_owned(),
            "add `EXPOSE` to its image, or start the container with `--expose 80` for port 80".to_owned(),
        ),
        Remark::NoPorts => (
            "the container publishes no ports, and `EXPOSE` alone is not enough".to_owned(),
            "start the container with `-P` if its image has `EXPOSE`, or with `-p 80` for port 80".to_owned(),
        ),
        Remark::NotPublished(port) => {
            (format!("port {port} is not published"), format!("start the container with `-P` or `-p {port}`"))
        }
        Remark::Asked(port) => (
            format!("`SERVICE_IGNORE` is set for port {port}"),
            "start the container without that variable or label".to_owned(),
        ),
        Remark::NotNamed => (
            "the registrator runs with `--explicit`, and the container sets no service name".to_owned(),
            name_it(),
        ),
        Remark::NoName(port) => (
            format!("port {port} has no service name: the image was specified by ID and has no tag"),
            name_it(),
        ),
        Remark::Unreachable { port, address } if address.is_empty() => (
            format!("cannot determine the machine's address for port {port}"),
            "start the registrator with `--ip ADDRESS`".to_owned(),
        ),
        Remark::Unreachable { port, address } => (
            format!("port {port} is published on {address}, which other machines cannot reach"),
            format!("publish it on all addresses with `-p {port}`"),
        ),
        Remark::NoOwnAddress(port) => (
            format!(
                "the registrator runs with `--internal`, and the container has no address for port {port}"
            ),
            "attach the container to a network, or start the registrator without `--internal`".to_owned(),
        ),
        Remark::SameId { port, id } => (
            format!("the service ID `{id}` for port {port} is already used by another container"),
            "give each container a unique `SERVICE_ID`, or remove the setting".to_owned(),
        ),
        Remark::Ttl { port, value } => (
            format!("`SERVICE_CHECK_TTL` for port {port} is `{value}`, which is not a duration"),
            "use a value such as `SERVICE_CHECK_TTL=30s`".to_owned(),
        ),
        Remark::Stopping(port) => (
            format!("the container is being stopped, so port {port} has already been deregistered"),
            "start the container again; `SERVICE_DRAIN=false` keeps ports registered until it exits"
                .to_owned(),
        ),
        Remark::DotSegment { port, key, value } => (
            format!("`{key}` for port {port} is `{value}`, but a URL cannot name `.` or `..`"),
            format!("start the container with another `{key}`"),
        ),
        Remark::Confined { port, violation } => {
            (format!("port {port} is refused in secure mode: {violation}"), violation.remedy())
        }
        // These do not keep a port from being registered.
        Remark::CheckKey { key, mistake } => (format!("`{key}` is ignored: {mistake}"), mistake.remedy()),
        Remark::Setting { .. } | Remark::Meta { .. } | Remark::NotIgnored(_) => {
            (remark.to_string(), String::new())
        }
    }
}
