//! The rules that the cluster needs in ufw.

use std::collections::BTreeSet;
use std::net::IpAddr;

use corediscover_resolver::model::LINK_ADDRESS;

use super::addresses::{Port, Protocol};

/// A rule, as the arguments that follow `ufw`. They contain no character that a shell would interpret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule(String);

impl Rule {
    /// Lets another machine reach the cluster's ports.
    pub(crate) fn for_peer(address: IpAddr, ports: &[Port]) -> Vec<Self> {
        let rule = |protocol: Protocol| {
            let numbers: BTreeSet<u16> =
                ports.iter().filter(|port| port.protocol == protocol).map(|port| port.number).collect();
            let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
            Self(format!("allow proto {protocol} from {address} to any port {}", numbers.join(",")))
        };
        vec![rule(Protocol::Tcp), rule(Protocol::Udp)]
    }

    /// Lets the machine's own containers query the resolver.
    pub(crate) fn for_containers() -> Vec<Self> {
        ["docker0", "br-+"]
            .map(|bridge| Self(format!("allow in on {bridge} to {LINK_ADDRESS} port 53")))
            .into()
    }

    pub(crate) fn for_proxy() -> Self {
        Self("allow proto tcp to any port 80,443".to_owned())
    }

    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        self.0.split(' ')
    }

    /// The shell command that adds these rules.
    pub(crate) fn command(rules: &[Self]) -> String {
        rules.iter().map(|rule| format!("ufw {}", rule.0)).collect::<Vec<_>>().join(" && ")
    }
}
