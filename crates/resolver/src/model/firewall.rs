//! Builds the firewall rules that let containers query the resolver. The rules match only the interfaces of
//! container networks, because the resolver must not be open to other machines.

use std::fmt;

use serde::Deserialize;

/// Arguments for `nft`. [`Firewall::of_chains`] parses the output.
pub const LIST_CHAINS: [&str; 3] = ["-j", "list", "chains"];

/// Prefix of the interface names of user-defined Docker networks (`br-<id>`). Docker Compose creates one per
/// project, and rules for `br-+` match all of them.
pub const BRIDGE_PREFIX: &str = "br-";

/// The rules for ufw, which persists them itself. Omitting the protocol allows both UDP and TCP.
const UFW: &str = "ufw allow in on docker0 to 169.254.53.1 port 53 && \
     ufw allow in on br-+ to 169.254.53.1 port 53";
/// The rules for iptables, also used if no firewall is recognised.
const IPTABLES: &str = "iptables -I INPUT -i docker0 -d 169.254.53.1 -p udp --dport 53 -j ACCEPT && \
     iptables -I INPUT -i docker0 -d 169.254.53.1 -p tcp --dport 53 -j ACCEPT && \
     iptables -I INPUT -i br-+ -d 169.254.53.1 -p udp --dport 53 -j ACCEPT && \
     iptables -I INPUT -i br-+ -d 169.254.53.1 -p tcp --dport 53 -j ACCEPT";
/// The interfaces of container networks, as nft patterns.
const NFT_BRIDGES: [&str; 2] = ["docker0", "br-*"];
/// Families of nft tables that see incoming IPv4 packets.
const NFT_FAMILIES: [&str; 2] = ["ip", "inet"];

/// The firewall of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Firewall {
    /// ufw is enabled.
    Ufw,
    /// nft chains that drop packets by default. A packet must be accepted by every chain, so each of them needs the rules.
    Nft {
        chains: Vec<Chain>,
        /// Whether the `INPUT` chain of iptables also drops packets by default.
        iptables: bool,
    },
    /// iptables, or no known firewall.
    Iptables,
}

/// An nft chain whose names need no quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    family: String,
    table: String,
    name: String,
}

/// Formats the chain as it is written in `nft` commands.
impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.family, self.table, self.name)
    }
}

impl Chain {
    /// Whether iptables manages this chain through its nft backend. If so, the rules must be added with
    /// iptables, or they would not be saved with its other rules.
    fn is_of_iptables(&self) -> bool {
        self.family == "ip" && self.table == "filter" && matches!(self.name.as_str(), "INPUT" | "FORWARD")
    }

    /// Whether the chain sees packets of this IP version.
    pub fn sees(&self, is_v6: bool) -> bool {
        self.family == "inet" || !is_v6
    }

    /// Whether the names can be used in a command without quotes. nft also allows other names.
    fn is_plain(&self) -> bool {
        [&self.table, &self.name].into_iter().all(|name| {
            name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
        })
    }

    fn allow(&self) -> String {
        let rule = |bridge: &&str| {
            format!(
                "nft 'insert rule {self} iifname \"{bridge}\" ip daddr 169.254.53.1 meta l4proto {{ tcp, udp }} th dport 53 accept'"
            )
        };
        NFT_BRIDGES.iter().map(rule).collect::<Vec<_>>().join(" && ")
    }
}

#[derive(Deserialize)]
struct ChainList {
    nftables: Vec<Entry>,
}

/// One element of the output. Elements other than chains are ignored.
#[derive(Deserialize)]
struct Entry {
    chain: Option<ListedChain>,
}

#[derive(Deserialize)]
struct ListedChain {
    family: String,
    table: String,
    name: String,
    hook: Option<String>,
    policy: Option<String>,
}

/// The chains of a hook that drop IPv4 packets by default.
fn dropping_chains(listed: &str, hook: &str) -> serde_json::Result<impl Iterator<Item = Chain>> {
    let chains =
        serde_json::from_str::<ChainList>(listed)?.nftables.into_iter().filter_map(|entry| entry.chain);
    let drops = chains.filter(move |chain| {
        chain.hook.as_deref() == Some(hook)
            && chain.policy.as_deref() == Some("drop")
            && NFT_FAMILIES.contains(&chain.family.as_str())
    });
    Ok(drops
        .map(|ListedChain { family, table, name, .. }| Chain { family, table, name })
        .filter(Chain::is_plain))
}

/// The forward chains outside iptables that drop IPv4 packets by default, from the output of `nft -j list chains`.
pub fn dropping_forward_chains(listed: &str) -> serde_json::Result<Vec<Chain>> {
    Ok(dropping_chains(listed, "forward")?.filter(|chain| !chain.is_of_iptables()).collect())
}

impl Firewall {
    /// The firewall of a machine without ufw, from the output of `nft -j list chains`.
    pub fn of_chains(listed: &str) -> Self {
        let Ok(chains) = dropping_chains(listed, "input") else { return Self::Iptables };
        let (of_iptables, others): (Vec<Chain>, Vec<Chain>) = chains.partition(Chain::is_of_iptables);
        if others.is_empty() {
            return Self::Iptables;
        }
        Self::Nft { chains: others, iptables: !of_iptables.is_empty() }
    }

    /// The shell command that lets containers query the resolver.
    pub fn allow(&self) -> String {
        match self {
            Self::Ufw => UFW.to_owned(),
            Self::Iptables => IPTABLES.to_owned(),
            Self::Nft { chains, iptables } => {
                let rules = chains.iter().map(Chain::allow);
                rules.chain(iptables.then(|| IPTABLES.to_owned())).collect::<Vec<_>>().join(" && ")
            }
        }
    }

    /// Advice on how to persist the rules across reboots, or `None` if the firewall persists them itself.
    pub fn kept(&self) -> Option<&'static str> {
        match self {
            Self::Ufw => None,
            Self::Iptables => {
                Some("save these rules with your other firewall rules, so that they survive a reboot")
            }
            Self::Nft { .. } => Some(
                "save these rules with your other firewall rules (/etc/nftables.conf), so that they survive a reboot",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BRIDGE_PREFIX, Firewall, IPTABLES, UFW};
    use crate::model::LINK_ADDRESS;

    /// Output of nft 1.0.6 on a machine with Docker that has its firewall in a separate table.
    const LISTED: &str = r#"{"nftables": [
        {"metainfo": {"version": "1.0.6", "release_name": "Lester Gooch #5", "json_schema_version": 1}},
        {"chain": {"family": "ip", "table": "filter", "name": "DOCKER", "handle": 1}},
        {"chain": {"family": "ip", "table": "filter", "name": "INPUT", "handle": 2, "type": "filter", "hook": "input", "prio": 0, "policy": "accept"}},
        {"chain": {"family": "ip", "table": "filter", "name": "FORWARD", "handle": 3, "type": "filter", "hook": "forward", "prio": 0, "policy": "drop"}},
        {"chain": {"family": "ip6", "table": "own", "name": "in6", "handle": 1, "type": "filter", "hook": "input", "prio": 0, "policy": "drop"}},
        {"chain": {"family": "inet", "table": "own", "name": "incoming", "handle": 1, "type": "filter", "hook": "input", "prio": 0, "policy": "drop"}}
    ]}"#;

    fn all() -> Vec<Firewall> {
        let both = LISTED.replace(r#""prio": 0, "policy": "accept""#, r#""prio": 0, "policy": "drop""#);
        vec![Firewall::Ufw, Firewall::Iptables, Firewall::of_chains(LISTED), Firewall::of_chains(&both)]
    }

    #[test]
    fn rules_are_limited_to_resolver_address_and_container_networks() {
        for firewall in all() {
            for rule in firewall.allow().split(" && ") {
                assert!(rule.contains(&format!(" {LINK_ADDRESS} ")), "{rule}");
                let bridges = ["docker0", "br-+", "br-*"]
                    .map(|name| rule.contains(&format!(" {name} ")) || rule.contains(&format!("\"{name}\"")));
                assert_eq!(bridges.iter().filter(|is| **is).count(), 1, "{rule}");
            }
            let rules = firewall.allow();
            assert!(rules.contains("docker0") && rules.contains(BRIDGE_PREFIX), "{rules}");
        }
        assert_eq!(IPTABLES.matches(" -p udp ").count(), IPTABLES.matches(" -p tcp ").count());
        assert!(!UFW.contains("proto"), "UDP and TCP");
    }

    #[test]
    fn every_nft_chain_that_drops_packets_gets_the_rules() {
        let firewall = Firewall::of_chains(LISTED);
        assert_eq!(
            firewall.allow(),
            "nft 'insert rule inet own incoming iifname \"docker0\" ip daddr 169.254.53.1 meta l4proto { tcp, udp } th dport 53 accept' && \
             nft 'insert rule inet own incoming iifname \"br-*\" ip daddr 169.254.53.1 meta l4proto { tcp, udp } th dport 53 accept'"
        );
        assert!(firewall.kept().unwrap().contains("/etc/nftables.conf"));
        let both = &all()[3];
        assert!(both.allow().ends_with(IPTABLES) && both.allow().starts_with("nft "), "{both:?}");
    }

    #[test]
    fn falls_back_to_iptables_without_a_usable_nft_drop_chain() {
        let accepts = LISTED.replace(r#""policy": "drop""#, r#""policy": "accept""#);
        let of_iptables =
            LISTED.replace("inet", "ip").replace("incoming", "INPUT").replace(r#""own""#, r#""filter""#);
        let hostile = LISTED.replace("incoming", "x; reboot");
        for listed in [&accepts, &of_iptables, &hostile, "", "[]", "{\"nftables\": 1}"] {
            assert_eq!(Firewall::of_chains(listed), Firewall::Iptables, "{listed}");
        }
    }
}
