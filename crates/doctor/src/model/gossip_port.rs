//! Suggests firewall rules that unblock a machine's gossip traffic and the container network's tunnels.

use std::net::IpAddr;

use corediscover_catalog::sync::Blocked;
use corediscover_resolver::model::firewall::Firewall;

use super::{Finding, split_comment};

/// A machine that reports that a firewall blocks its gossip traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CutOff {
    /// Its node name.
    pub node: String,
    /// The direction that is blocked.
    pub blocked: Blocked,
    /// The message that the machine reported.
    pub text: String,
}

/// Facts about the machine that `doctor` examines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalMachine {
    /// Its node name; empty if no agent responds.
    pub node: String,
    /// The gossip port.
    pub port: u16,
    /// Its firewall.
    pub firewall: Firewall,
    /// The other machines, as one network that contains them all (`10.0.0.0/24`) or as individual addresses.
    pub others: Vec<String>,
}

impl Default for LocalMachine {
    fn default() -> Self {
        Self { node: String::new(), port: 0, firewall: Firewall::Iptables, others: Vec::new() }
    }
}

/// Builds the finding for a blocked machine, which may be this one or another.
pub(super) fn finding(found: &CutOff, here: &LocalMachine, program: &str) -> Finding {
    let cause = "the machine reaches the servers on port 8300, so it is running. Because gossip is blocked, the \
     other machines mark it as failed, or it marks them as failed";
    let fix = if found.node == here.node {
        here.allow(found.blocked)
    } else {
        format!("{program} doctor # on {}: prints the rules for its firewall", found.node)
    };
    Finding::error(found.text.clone(), cause, fix)
}

/// Builds the finding for a running server that gossip does not reach, while no machine reports a blocked port.
pub(super) fn unreachable(symptom: String, server: &str, here: &LocalMachine) -> Finding {
    let cause = format!(
        "a firewall on this machine, on {server} or between them drops packets for port {} (UDP and TCP)",
        here.port
    );
    let fix = format!("{} # if the firewall is on this machine", here.allow(Blocked::Outgoing));
    Finding::error(symptom, cause, fix)
}

/// A port to open. UDP is always needed.
#[derive(Clone, Copy)]
struct Port {
    number: u16,
    needs_tcp: bool,
}

impl LocalMachine {
    /// Extends a fix that opens the gossip port, because the same firewall probably blocks the tunnels too.
    pub(crate) fn add_tunnel_port(&self, finding: &mut Finding, port: u16) {
        let (command, _) = split_comment(&finding.fix);
        let mut directions = [Blocked::Incoming, Blocked::Outgoing, Blocked::Both].into_iter();
        if let Some(blocked) =
            directions.find(|blocked| !command.is_empty() && command == self.allow(*blocked))
        {
            finding.fix.insert_str(command.len(), &format!(" && {}", self.allow_udp(blocked, port)));
            finding.cause = format!("{}. The container network also needs UDP port {port}", finding.cause);
        }
    }

    pub(super) fn allow_udp(&self, blocked: Blocked, number: u16) -> String {
        self.allow_port(blocked, Port { number, needs_tcp: false })
    }

    fn allow(&self, blocked: Blocked) -> String {
        self.allow_port(blocked, Port { number: self.port, needs_tcp: true })
    }

    /// Returns a command that allows the blocked traffic, but only to and from the cluster's other machines.
    fn allow_port(&self, blocked: Blocked, port: Port) -> String {
        let mut rules = Vec::new();
        for other in &self.others {
            if blocked.incoming() {
                rules.extend(self.rules(other, true, port));
            }
            if blocked.outgoing() {
                rules.extend(self.rules(other, false, port));
            }
        }
        rules.join(" && ")
    }

    fn rules(&self, other: &str, incoming: bool, port: Port) -> Vec<String> {
        let number = port.number;
        let (ufw_protocol, nft_protocol) =
            if port.needs_tcp { ("", "meta l4proto { tcp, udp } th") } else { (" proto udp", "udp") };
        let is_v6 = other.contains(':');
        match &self.firewall {
            Firewall::Ufw if incoming => {
                vec![format!("ufw prepend allow from {other} to any port {number}{ufw_protocol}")]
            }
            Firewall::Ufw => vec![format!("ufw prepend allow out to {other} port {number}{ufw_protocol}")],
            Firewall::Nft { chains, iptables } if incoming => {
                let family = if is_v6 { "ip6" } else { "ip" };
                let rule = |place: String| {
                    format!(
                        "nft 'insert rule {place} {family} saddr {other} {nft_protocol} dport {number} accept'"
                    )
                };
                // A table of the other address family never sees these packets and would reject the rule.
                let chains = chains.iter().filter(|chain| chain.sees(is_v6));
                let mut rules: Vec<String> = chains.map(|chain| rule(chain.to_string())).collect();
                if *iptables || rules.is_empty() {
                    rules.extend(Self::iptables(other, incoming, port));
                }
                rules
            }
            Firewall::Nft { .. } | Firewall::Iptables => Self::iptables(other, incoming, port),
        }
    }

    fn iptables(other: &str, incoming: bool, port: Port) -> Vec<String> {
        let program = if other.contains(':') { "ip6tables" } else { "iptables" };
        let (chain, end) = if incoming { ("INPUT", "-s") } else { ("OUTPUT", "-d") };
        let rule = |protocol| {
            format!("{program} -I {chain} {end} {other} -p {protocol} --dport {} -j ACCEPT", port.number)
        };
        std::iter::once("udp").chain(port.needs_tcp.then_some("tcp")).map(rule).collect()
    }
}

/// Returns the network `own/prefix` if it contains all the other addresses, or else the individual addresses.
pub fn others(own: IpAddr, prefix: Option<u8>, others: &[IpAddr]) -> Vec<String> {
    let network =
        prefix.map(|prefix| (prefix, corediscover_base::address::networks::Network::of(own, prefix)));
    match network {
        Some((prefix, network)) if others.iter().all(|other| network.contains(*other)) => {
            vec![format!("{}/{prefix}", network.base())]
        }
        _ => others.iter().map(ToString::to_string).collect(),
    }
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::sync::Blocked;
    use corediscover_resolver::model::firewall::Firewall;

    use super::{CutOff, LocalMachine, finding, others};

    const CHAINS: &str = r#"{"nftables": [{"chain": {"family": "inet", "table": "own", "name": "incoming", "hook": "input",
        "policy": "drop"}}]}"#;

    fn here(firewall: Firewall, others: &[&str]) -> LocalMachine {
        let others = others.iter().map(|other| (*other).to_owned()).collect();
        LocalMachine { node: "m1".to_owned(), port: 8301, firewall, others }
    }

    fn fix(blocked: Blocked, here: &LocalMachine) -> String {
        let found = CutOff { node: "m1".to_owned(), blocked, text: "m1 is cut off".to_owned() };
        finding(&found, here, "/opt/bin/corediscover").fix
    }

    #[test]
    fn adds_the_tunnel_port_only_to_firewall_rules() {
        let here = here(Firewall::Ufw, &["10.0.0.2"]);
        let mut found = super::unreachable(String::new(), "m2", &here);
        here.add_tunnel_port(&mut found, 8303);
        assert!(
            found.fix.contains("port 8301 && ufw prepend allow out to 10.0.0.2 port 8303 proto udp # if")
        );
        found.fix = "reboot".to_owned();
        here.add_tunnel_port(&mut found, 8303);
        assert_eq!(found.fix, "reboot");
    }

    #[test]
    fn rules_allow_only_other_cluster_machines() {
        let net = ["10.0.0.0/24"];
        for (firewall, blocked, want) in [
            (Firewall::Ufw, Blocked::Incoming, "ufw prepend allow from 10.0.0.0/24 to any port 8301"),
            (Firewall::Ufw, Blocked::Outgoing, "ufw prepend allow out to 10.0.0.0/24 port 8301"),
            (
                Firewall::Iptables,
                Blocked::Incoming,
                "iptables -I INPUT -s 10.0.0.0/24 -p udp --dport 8301 -j ACCEPT && \
                 iptables -I INPUT -s 10.0.0.0/24 -p tcp --dport 8301 -j ACCEPT",
            ),
            (
                Firewall::of_chains(CHAINS),
                Blocked::Incoming,
                "nft 'insert rule inet own incoming ip saddr 10.0.0.0/24 meta l4proto { tcp, udp } th dport 8301 accept'",
            ),
            (
                Firewall::of_chains(CHAINS),
                Blocked::Outgoing,
                "iptables -I OUTPUT -d 10.0.0.0/24 -p udp --dport 8301 -j ACCEPT && \
                 iptables -I OUTPUT -d 10.0.0.0/24 -p tcp --dport 8301 -j ACCEPT",
            ),
        ] {
            assert_eq!(fix(blocked, &here(firewall, &net)), want);
        }
        let both = fix(Blocked::Both, &here(Firewall::Iptables, &["fd00::2", "fd00::3"]));
        assert_eq!(both.matches("ip6tables -I INPUT -s fd00::").count(), 4, "{both}");
        assert_eq!(both.matches("ip6tables -I OUTPUT -d fd00::").count(), 4, "{both}");
    }

    #[test]
    fn suggests_running_doctor_on_the_blocked_machine() {
        let elsewhere = LocalMachine { node: "m2".to_owned(), ..here(Firewall::Iptables, &[]) };
        let fix = fix(Blocked::Incoming, &elsewhere);
        assert!(fix.starts_with("/opt/bin/corediscover doctor # on m1"), "{fix}");
    }

    #[test]
    fn uses_own_network_when_it_contains_all_other_machines() {
        let all = ["10.0.0.2".parse().unwrap(), "10.0.0.3".parse().unwrap()];
        let own = "10.0.0.1".parse().unwrap();
        assert_eq!(others(own, Some(24), &all), ["10.0.0.0/24"]);
        assert_eq!(others(own, Some(31), &all), ["10.0.0.2", "10.0.0.3"]);
        assert_eq!(others(own, None, &all), ["10.0.0.2", "10.0.0.3"]);
    }
}
