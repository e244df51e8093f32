//! The firewall rules that let a machine take part in gossip again.

use std::net::IpAddr;

use corediscover_model::sync::Blocked;
use corediscover_resolver::model::firewall::Firewall;

use super::Finding;

/// A machine that reports that a firewall keeps it out of gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CutOff {
    /// Its node name.
    pub node: String,
    /// The packets that do not pass.
    pub blocked: Blocked,
    /// Its report.
    pub text: String,
}

/// Facts about the machine that `doctor` examines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Here {
    /// Its node name; empty if no agent answers.
    pub node: String,
    /// The port of gossip.
    pub port: u16,
    /// Its firewall.
    pub firewall: Firewall,
    /// The other machines: one network that has them all (`10.0.0.0/24`), or each address.
    pub others: Vec<String>,
}

impl Default for Here {
    fn default() -> Self {
        Self { node: String::new(), port: 0, firewall: Firewall::Iptables, others: Vec::new() }
    }
}

/// The finding, here or on another machine.
pub(super) fn finding(found: &CutOff, here: &Here, program: &str) -> Finding {
    let cause = "it reaches the servers on port 8300, so it runs; without gossip, others take it for dead, or it them";
    let fix = if found.node == here.node {
        here.allow(found.blocked)
    } else {
        format!("{program} doctor # on {}: prints the rules for its firewall", found.node)
    };
    Finding::error(found.text.clone(), cause, fix)
}

impl Here {
    /// The command that lets these packets pass, from and to other machines of the cluster only.
    fn allow(&self, blocked: Blocked) -> String {
        let mut rules = Vec::new();
        for other in &self.others {
            if blocked.incoming() {
                rules.extend(self.rules(other, true));
            }
            if blocked.outgoing() {
                rules.extend(self.rules(other, false));
            }
        }
        rules.join(" && ")
    }

    fn rules(&self, other: &str, incoming: bool) -> Vec<String> {
        let port = self.port;
        let is_v6 = other.contains(':');
        match &self.firewall {
            Firewall::Ufw if incoming => vec![format!("ufw prepend allow from {other} to any port {port}")],
            Firewall::Ufw => vec![format!("ufw prepend allow out to {other} port {port}")],
            Firewall::Nft { chains, iptables } if incoming => {
                let family = if is_v6 { "ip6" } else { "ip" };
                let rule = |place: String| {
                    format!(
                        "nft 'insert rule {place} {family} saddr {other} meta l4proto {{ tcp, udp }} th dport {port} accept'"
                    )
                };
                // A table for the other family never sees these packets, and refuses the rule.
                let chains = chains.iter().filter(|chain| chain.sees(is_v6));
                let mut rules: Vec<String> = chains.map(|chain| rule(chain.to_string())).collect();
                if *iptables || rules.is_empty() {
                    rules.extend(self.iptables(other, incoming));
                }
                rules
            }
            Firewall::Nft { .. } | Firewall::Iptables => self.iptables(other, incoming).into(),
        }
    }

    fn iptables(&self, other: &str, incoming: bool) -> [String; 2] {
        let program = if other.contains(':') { "ip6tables" } else { "iptables" };
        let (chain, end) = if incoming { ("INPUT", "-s") } else { ("OUTPUT", "-d") };
        ["udp", "tcp"].map(|protocol| {
            format!("{program} -I {chain} {end} {other} -p {protocol} --dport {} -j ACCEPT", self.port)
        })
    }
}

/// The network of `prefix` bits around `own` if it has all the others, else the address of each.
pub fn others(own: IpAddr, prefix: Option<u8>, others: &[IpAddr]) -> Vec<String> {
    let network =
        prefix.map(|prefix| (prefix, corediscover_model::address::networks::Network::of(own, prefix)));
    match network {
        Some((prefix, network)) if others.iter().all(|other| network.contains(*other)) => {
            vec![format!("{}/{prefix}", network.base())]
        }
        _ => others.iter().map(ToString::to_string).collect(),
    }
}

#[cfg(test)]
mod tests {
    use corediscover_model::sync::Blocked;
    use corediscover_resolver::model::firewall::Firewall;

    use super::{CutOff, Here, finding, others};

    const CHAINS: &str = r#"{"nftables": [{"chain": {"family": "inet", "table": "own", "name": "incoming", "hook": "input",
        "policy": "drop"}}]}"#;

    fn here(firewall: Firewall, others: &[&str]) -> Here {
        let others = others.iter().map(|other| (*other).to_owned()).collect();
        Here { node: "m1".to_owned(), port: 8301, firewall, others }
    }

    fn fix(blocked: Blocked, here: &Here) -> String {
        let found = CutOff { node: "m1".to_owned(), blocked, text: "m1 is cut off".to_owned() };
        finding(&found, here, "/opt/bin/corediscover").fix
    }

    #[test]
    fn the_rules_let_only_other_machines_of_the_cluster_pass() {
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
    fn on_another_machine_doctor_is_to_be_run_there() {
        let elsewhere = Here { node: "m2".to_owned(), ..here(Firewall::Iptables, &[]) };
        let fix = fix(Blocked::Incoming, &elsewhere);
        assert!(fix.starts_with("/opt/bin/corediscover doctor # on m1"), "{fix}");
    }

    #[test]
    fn the_machines_own_network_stands_for_all_others_if_it_has_them() {
        let all = ["10.0.0.2".parse().unwrap(), "10.0.0.3".parse().unwrap()];
        let own = "10.0.0.1".parse().unwrap();
        assert_eq!(others(own, Some(24), &all), ["10.0.0.0/24"]);
        assert_eq!(others(own, Some(31), &all), ["10.0.0.2", "10.0.0.3"]);
        assert_eq!(others(own, None, &all), ["10.0.0.2", "10.0.0.3"]);
    }
}
