//! Docker's networks, and the problems that only an operator can solve in them.

use corediscover_catalog::network::Settings;

use super::plan::{Network, Plan};
use super::status::{Problem, ProblemKind};

#[derive(Debug, Clone)]
pub(crate) struct DockerNetwork {
    pub id: String,
    pub name: String,
    /// The bridge, if we created the network. Its name determines the network's name and addresses.
    pub own_bridge: Option<String>,
}

impl DockerNetwork {
    pub(crate) fn implements(&self, network: &Network) -> bool {
        self.own_bridge.as_ref() == Some(&network.bridge)
    }

    pub(crate) fn is_obsolete(&self, plan: &Plan) -> bool {
        self.own_bridge.as_ref().is_some_and(|bridge| !plan.has_bridge(bridge))
    }
}

/// Explains why an obsolete Docker network cannot be removed yet.
pub(crate) fn still_in_use(name: &str, containers: &[String], plan: &Plan) -> Problem {
    let containers = containers.join(", ");
    if plan.networks.iter().any(|network| network.name == name) {
        Problem {
            kind: ProblemKind::Docker,
            message: format!(
                "this machine has a new block in the network {name}, but the old one is used by {containers}"
            ),
            fix: "remove all of these containers, wait a few seconds, and create them again".to_owned(),
        }
    } else {
        Problem {
            kind: ProblemKind::Leftover,
            message: format!("the network {name} was deleted, but is still used by {containers}"),
            fix: format!("remove these containers, or run `corediscover network create {name}`"),
        }
    }
}

pub(crate) fn name_is_taken(name: &str) -> Problem {
    Problem {
        kind: ProblemKind::Docker,
        message: format!("Docker already has a network named {name}, which does not reach other machines"),
        fix: format!("remove it with `docker network rm {name}`, or give the cluster's network another name"),
    }
}

pub(crate) fn full_block(network: &Network, containers: usize, settings: &Settings) -> Option<Problem> {
    (containers >= settings.max_containers() as usize).then(|| Problem {
        kind: ProblemKind::FullBlock,
        message: format!(
            "this machine's block {} of the network {} is full, with {containers} containers",
            network.block, network.name
        ),
        fix: "start further containers on another machine or in another network; for larger blocks, turn the network \
              off on all machines and lower --network-block-prefix"
            .to_owned(),
    })
}
