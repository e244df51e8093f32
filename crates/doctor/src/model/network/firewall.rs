//! Finds firewalls that override the network's iptables rules, and builds the command that opens its UDP port.
//!
//! Netfilter forwards a packet only if every base chain accepts it, so an `ACCEPT` in iptables has no effect on other
//! nftables tables. For the same reason, accepting the tunnel's traffic in those tables does not weaken isolation.

use corediscover_catalog::network::DEVICE;
use corediscover_catalog::sync::Blocked;
use corediscover_resolver::model::firewall::Chain;

use crate::model::gossip_port::LocalMachine;
use crate::model::{Check, Finding};

pub const NAME: &str = "network-firewall";
/// The firewalld policy with which newer releases of Docker allow forwarding from every zone to their bridges.
const DOCKER_POLICY: &str = "docker-forwarding";

/// The state of a running firewalld.
#[derive(Debug, Clone, Default)]
pub struct Firewalld {
    /// The content of `firewalld.conf`.
    pub configuration: String,
    /// The output of `--list-all` for the zone of the WireGuard device.
    pub zone: String,
    /// The output of `--get-active-policies`.
    pub policies: String,
}

impl Firewalld {
    fn forwards(&self) -> bool {
        let has_line = |output: &str, wanted| output.lines().any(|line| line.trim() == wanted);
        // With the iptables backend, firewalld's rules come after ours in the same chain.
        has_line(&self.configuration, "FirewallBackend=iptables")
            || has_line(&self.zone, "target: ACCEPT")
            || self.policies.split_whitespace().any(|word| word == DOCKER_POLICY)
    }
}

/// A native nftables forward chain whose policy is `drop`.
#[derive(Debug, Clone)]
pub struct ForwardChain {
    pub chain: Chain,
    /// The output of `nft --stateless list chain`.
    pub rules: String,
}

/// Reports each firewall that does not forward the tunnel's traffic. Probes cannot find these firewalls, because
/// packets between the machines themselves are not forwarded.
pub fn judge(firewalld: Option<&Firewalld>, chains: &[ForwardChain]) -> Check {
    let rejected = firewalld.filter(|firewalld| !firewalld.forwards()).map(|_| {
        Finding::error(
            format!("firewalld does not forward traffic from {DEVICE} to containers"),
            "the device's zone rejects forwarded packets, even if iptables accepts them",
            firewall_cmd(&format!("--zone=trusted --change-interface={DEVICE}")),
        )
    });
    Check::of(NAME, rejected.into_iter().chain(chains.iter().filter_map(judge_chain)).collect())
}

/// Changes the running and the permanent configuration. A reload would discard other rules that are not permanent.
fn firewall_cmd(options: &str) -> String {
    format!("firewall-cmd {options} && firewall-cmd --permanent {options}")
}

fn judge_chain(ForwardChain { chain, rules }: &ForwardChain) -> Option<Finding> {
    let rules: Vec<Vec<&str>> = rules.lines().map(significant_words).collect();
    let missing: Vec<String> = ["iifname", "oifname"]
        .into_iter()
        .filter(|selector| !rules.iter().any(|rule| accepts_device(rule, selector)))
        .map(|selector| format!("nft 'insert rule {chain} {selector} \"{DEVICE}\" accept'"))
        .collect();
    if missing.is_empty() {
        return None;
    }
    let fix = format!("{} # add the same to /etc/nftables.conf", missing.join(" && "));
    let cause = "the chain's policy is `drop`, which also applies to packets that iptables accepts";
    let symptom =
        |verb| format!("the nftables chain `{chain}` {verb} the containers' traffic through {DEVICE}");
    Some(if rules.iter().any(|rule| may_accept_new_connections(rule)) {
        Finding::warning(
            symptom("may drop"),
            format!("{cause}; `doctor` cannot evaluate its other rules"),
            fix,
        )
    } else {
        Finding::error(symptom("drops"), cause, fix)
    })
}

/// Splits a rule into words, without quotes, counters and its comment.
fn significant_words(rule: &str) -> Vec<&str> {
    let words = rule.split_whitespace().take_while(|word| *word != "comment");
    words.filter(|word| *word != "counter").map(|word| word.trim_matches(['"', ','])).collect()
}

/// Whether the rule accepts packets by their interface alone, and the WireGuard device matches.
fn accepts_device(rule: &[&str], selector: &str) -> bool {
    let matches =
        |name: &&str| name.strip_suffix('*').map_or(*name == DEVICE, |prefix| DEVICE.starts_with(prefix));
    match rule {
        [first, name, "accept"] => *first == selector && matches(name),
        [first, "{", names @ .., "}", "accept"] => {
            *first == selector && !names.contains(&"}") && names.iter().any(matches)
        }
        _ => false,
    }
}

fn may_accept_new_connections(rule: &[&str]) -> bool {
    let is_for_known_flows =
        rule.starts_with(&["ct", "state"]) && !rule.iter().any(|word| word.contains("new"));
    !is_for_known_flows && rule.iter().any(|word| matches!(*word, "accept" | "jump" | "goto" | "vmap"))
}

/// WireGuard's UDP port on this machine.
#[derive(Debug, Clone)]
pub struct TunnelPort {
    pub number: u16,
    pub machine: LocalMachine,
    pub has_firewalld: bool,
}

impl TunnelPort {
    /// Returns the command that opens the port to the other machines.
    pub(super) fn allow(&self) -> String {
        if !self.has_firewalld {
            return self.machine.allow_udp(Blocked::Incoming, self.number);
        }
        let rules = self.machine.others.iter().map(|other| {
            let family = if other.contains(':') { "ipv6" } else { "ipv4" };
            format!(
                "--add-rich-rule='rule family={family} source address={other} port port={} protocol=udp accept'",
                self.number
            )
        });
        firewall_cmd(&rules.collect::<Vec<_>>().join(" "))
    }

    /// Advice on saving the rules, unless the firewall saves them itself.
    pub(super) fn persistence(&self) -> Option<&'static str> {
        self.machine.firewall.kept().filter(|_| !self.has_firewalld)
    }
}
