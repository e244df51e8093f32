//! Tests whether the cluster's DNS names resolve through systemd-resolved, through the C library and inside a
//! container.

use std::path::Path;
use std::time::Duration;

use corediscover_catalog::state::CONSUL_SERVICE;
use corediscover_host::{program, unit_files};
use corediscover_provision::model::units::RESOLVED;
use corediscover_registrator::a_container;
use corediscover_resolver::model::docker::TOLD;
use corediscover_resolver::model::firewall::Firewall;
use corediscover_resolver::model::{Mode, RESOLVER, Target};
use corediscover_resolver::{Lookup, Status, ask_inside, firewall, status};

use super::machine;
use crate::gaps::gap;
use crate::installation::Installation;
use crate::model::coverage::{Gap, Reason};
use crate::model::docker::{Engine, Facts as Docker};
use crate::model::resolver::{Answer, ContainerLookup, Facts};

/// Timeout for a lookup. The resolver tries its servers in turn, for several seconds each.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for nft to list its chains.
const FIREWALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for Docker to list its containers.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(10);

/// Results of querying systemd-resolved.
#[derive(Debug)]
pub(super) struct Resolver {
    status: Status,
    /// Whether the resolver can only query servers on port 53.
    pub(super) is_plain: bool,
}

/// Looks up a test name through systemd-resolved and directly at the agent.
pub(super) async fn query(settings: &Installation) -> Result<Resolver, Gap> {
    let Some(agent) = settings.dns_target() else {
        return Err(Reason::NotApplicable.gap("the agent's DNS is disabled"));
    };
    let target = Target { agent, domain: settings.domain.clone() };
    let lookup = program::within("query the resolver", RESPONSE_TIMEOUT, move || status(&target)).await;
    lookup.map(|status| Resolver { is_plain: status.mode == Some(Mode::Plain), status }).map_err(gap)
}

/// Resolves `consul.service.DOMAIN` through the C library, as applications do.
pub(super) async fn library(settings: &Installation) -> Result<Answer, Gap> {
    let name = format!("consul.service.{}", settings.domain);
    match program::run("getent", &["ahosts", &name], RESPONSE_TIMEOUT).await {
        Ok(_) => Ok(Answer::Found),
        // `getent` reports an unknown name only through its exit status.
        Err(error) if error.is::<program::Unsuccessful>() => Ok(Answer::Unknown),
        Err(error) => Err(gap(error)),
    }
}

/// Resolves the test name inside a running container.
pub(super) async fn inside(
    settings: &Installation,
    docker: &Result<Docker, Gap>,
    resolver: &Result<Resolver, Gap>,
) -> Result<ContainerLookup, Gap> {
    let docker = docker.as_ref().map_err(Gap::clone)?;
    if docker.is_absent() {
        return Err(Reason::NotApplicable.gap("Docker is not installed"));
    }
    let resolver = resolver.as_ref().map_err(Gap::clone)?;
    if resolver.status.containers.is_empty() {
        return Err(Reason::NotApplicable
            .gap("the resolver is not set up to serve containers (`resolved apply --docker`)"));
    }
    match docker.engine {
        Engine::Answers { .. } => {}
        Engine::Denied => return Err(Reason::Root.gap("this user may not use Docker")),
        Engine::Stopped | Engine::Silent(_) => return Err(Reason::DockerDown.gap("Docker does not respond")),
    }
    let found = tokio::time::timeout(DOCKER_TIMEOUT, a_container(&settings.docker_host)).await;
    let (container, pid) = match found {
        Ok(Ok(Some(found))) => found,
        Ok(Ok(None)) => return Err(Reason::NotApplicable.gap("no running container has its own network")),
        Ok(Err(error)) => return Err(gap(error)),
        Err(_) => {
            return Err(Reason::DockerDown
                .gap(format!("Docker did not list its containers within {DOCKER_TIMEOUT:?}")));
        }
    };
    let name = resolver.status.name.clone();
    let lookup =
        program::within("query DNS in a container", RESPONSE_TIMEOUT, move || ask_inside(pid, &name)).await;
    let lookup = lookup.map_err(gap)?;
    Ok(ContainerLookup {
        container,
        server: lookup.server,
        answer: answer_of(&lookup.answer),
        behind: lookup.behind.as_ref().map(answer_of),
    })
}

/// Detects the firewall that filters incoming packets. Assumes iptables if nft times out.
pub(super) async fn find_firewall() -> Firewall {
    let detected = program::within("inspect the firewall", FIREWALL_TIMEOUT, || Ok(firewall())).await;
    detected.unwrap_or(Firewall::Iptables)
}

/// Returns the last error that our resolver unit logged, if it should have set up DNS for containers but has
/// not.
pub(super) async fn unit_error(settings: &Installation, resolver: &Result<Resolver, Gap>) -> Option<String> {
    let is_served = |found: &Resolver| !found.status.containers.is_empty() && found.status.docker;
    if !settings.serves_containers() || resolver.as_ref().is_ok_and(is_served) {
        return None;
    }
    machine::last_error_since_start(RESOLVED).await
}

impl Resolver {
    /// Assembles the input of the resolver check.
    pub(super) fn facts(
        &self,
        settings: &Installation,
        docker: &Result<Docker, Gap>,
        library: &Result<Answer, Gap>,
        inside: &Result<ContainerLookup, Gap>,
        unit_error: Option<String>,
        firewall: Firewall,
    ) -> Facts {
        Facts {
            name: self.status.name.clone(),
            runs: self.status.resolves,
            applied: self.status.mode.is_some(),
            agent: answer_of(&self.status.agent),
            resolver: answer_of(&self.status.machine),
            library: library.clone().map_err(|gap| gap.detail),
            for_containers: self.status.container.as_ref().map(answer_of),
            inside: inside.clone().map_err(|gap| gap.detail),
            unit: settings.has_unit(RESOLVED),
            installed: unit_files::find(RESOLVER).is_some(),
            docker: docker.as_ref().is_ok_and(|docker| docker.installed),
            podman: docker
                .as_ref()
                .is_ok_and(|docker| docker.socket.as_ref().is_some_and(|socket| socket.podman)),
            wanted: settings.serves_containers(),
            // Until dockerd restarts, it may give containers an address that was removed from its settings.
            told: self.status.docker || Path::new(TOLD).exists(),
            said: unit_error,
            firewall,
            apply: format!("{} resolved apply{}", settings.program, settings.resolved_flags()),
            explain: format!("{} explain {CONSUL_SERVICE}", settings.program),
        }
    }
}

fn answer_of(lookup: &Lookup) -> Answer {
    match lookup {
        Lookup::Found => Answer::Found,
        Lookup::Unknown => Answer::Unknown,
        Lookup::Failed(reason) => Answer::Failed(reason.clone()),
        Lookup::Silent(reason) => Answer::Silent(reason.clone()),
    }
}
