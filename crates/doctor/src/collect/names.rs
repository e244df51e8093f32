//! Tests whether the cluster's DNS names resolve through systemd-resolved, through the C library and inside a
//! container.

use std::path::Path;
use std::time::Duration;

use super::gaps::gap;
use super::machine;
use super::settings::Settings;
use crate::host::{program, unit_files};
use crate::model::catalog::CONSUL_SERVICE;
use crate::model::doctor::coverage::{Gap, Reason};
use crate::model::doctor::docker::{Engine, Facts as Docker};
use crate::model::doctor::resolver::{Answer, ContainerLookup, Facts};
use crate::model::provision::units::RESOLVED;
use crate::model::resolved::docker::TOLD;
use crate::model::resolved::firewall::Firewall;
use crate::model::resolved::{Mode, RESOLVER, Target};
use crate::registrator::a_container;
use crate::resolved::{Lookup, Status, ask_inside, firewall, status};

/// Timeout for a lookup. The resolver tries its servers in turn, for several seconds each.
const ANSWER_WAIT: Duration = Duration::from_secs(30);
/// Timeout for nft to list its chains.
const FIREWALL_WAIT: Duration = Duration::from_secs(10);
/// Timeout for Docker to list its containers.
const DOCKER_WAIT: Duration = Duration::from_secs(10);
/// Substring of the error from `program::run` when `getent` exits with a failure, as it does for an unknown
/// name.
const NO_SUCH_NAME: &str = "failed:";

/// Results of querying systemd-resolved.
#[derive(Debug)]
pub(super) struct Resolver {
    status: Status,
    /// Whether the resolver can only query servers on port 53.
    pub(super) is_plain: bool,
}

/// Looks up a test name through systemd-resolved and directly at the agent.
pub(super) async fn ask(settings: &Settings) -> Result<Resolver, Gap> {
    let Some(agent) = settings.dns_target() else {
        return Err(Reason::NotApplicable.gap("the agent's DNS is disabled"));
    };
    let target = Target { agent, domain: settings.domain.clone() };
    let asked = program::within("query the resolver", ANSWER_WAIT, move || status(&target)).await;
    asked.map(|status| Resolver { is_plain: status.mode == Some(Mode::Plain), status }).map_err(gap)
}

/// Resolves `consul.service.DOMAIN` through the C library, as applications do.
pub(super) async fn library(settings: &Settings) -> Result<Answer, Gap> {
    let name = format!("consul.service.{}", settings.domain);
    match program::run("getent", &["ahosts", &name], ANSWER_WAIT).await {
        Ok(_) => Ok(Answer::Found),
        Err(error) if error.to_string().contains(NO_SUCH_NAME) => Ok(Answer::Unknown),
        Err(error) => Err(gap(error)),
    }
}

/// Resolves the test name inside a running container.
pub(super) async fn inside(
    settings: &Settings,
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
    let found = tokio::time::timeout(DOCKER_WAIT, a_container(&settings.docker_host)).await;
    let (container, pid) = match found {
        Ok(Ok(Some(found))) => found,
        Ok(Ok(None)) => return Err(Reason::NotApplicable.gap("no running container has its own network")),
        Ok(Err(error)) => return Err(gap(error)),
        Err(_) => {
            return Err(
                Reason::DockerDown.gap(format!("Docker did not list its containers within {DOCKER_WAIT:?}"))
            );
        }
    };
    let name = resolver.status.name.clone();
    let asked =
        program::within("query DNS in a container", ANSWER_WAIT, move || ask_inside(pid, &name)).await;
    let asked = asked.map_err(gap)?;
    Ok(ContainerLookup {
        container,
        server: asked.server,
        answer: answer_of(&asked.answer),
        behind: asked.behind.as_ref().map(answer_of),
    })
}

/// Detects the firewall that filters incoming packets. Assumes iptables if nft times out.
pub(super) async fn find_firewall() -> Firewall {
    let looked = program::within("inspect the firewall", FIREWALL_WAIT, || Ok(firewall())).await;
    looked.unwrap_or(Firewall::Iptables)
}

/// Returns the last error that our resolver unit logged, if it should have set up DNS for containers but has
/// not.
pub(super) async fn said(settings: &Settings, resolver: &Result<Resolver, Gap>) -> Option<String> {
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
        settings: &Settings,
        docker: &Result<Docker, Gap>,
        library: &Result<Answer, Gap>,
        inside: &Result<ContainerLookup, Gap>,
        said: Option<String>,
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
            said,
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
