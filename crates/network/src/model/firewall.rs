//! The firewall rules that isolate the networks, as input for `iptables-restore --noflush`.
//!
//! Each rule is written exactly as `iptables-save` prints it, so that the rules can be compared as text.

use std::collections::BTreeMap;

use anyhow::bail;
use corediscover_catalog::network::DEVICE;

use super::plan::{BRIDGE_PREFIX, Network, Plan};

/// Docker evaluates this chain before its own rules, and keeps it when it restarts.
const DOCKER_USER: &str = "DOCKER-USER";

/// One of our chains.
struct Chain {
    table: &'static str,
    name: &'static str,
    /// The chains that jump to this one.
    parents: &'static [&'static str],
    rules: fn(&Plan) -> Vec<String>,
}

const CHAINS: [Chain; 5] = [
    // Nothing jumps to DOCKER-USER before Docker has started, after a flush, or if Docker uses nftables.
    Chain {
        table: "filter",
        name: "COREDISCOVER-FORWARD",
        parents: &[DOCKER_USER, "FORWARD"],
        rules: forward,
    },
    Chain { table: "filter", name: "COREDISCOVER-INPUT", parents: &["INPUT"], rules: input },
    Chain { table: "filter", name: "COREDISCOVER-OUTPUT", parents: &["OUTPUT"], rules: output },
    Chain { table: "nat", name: "COREDISCOVER-POSTROUTING", parents: &["POSTROUTING"], rules: postrouting },
    Chain { table: "raw", name: "COREDISCOVER-PREROUTING", parents: &["PREROUTING"], rules: prerouting },
];

/// Traffic between containers and the outside returns from this chain, so Docker's and the operator's rules decide on it.
fn forward(plan: &Plan) -> Vec<String> {
    let range = plan.settings.range;
    let mut rules = Vec::new();
    for Network { subnet, block, bridge, .. } in &plan.networks {
        rules.extend([
            format!("-s {subnet} -d {block} -i {DEVICE} -o {bridge} -j ACCEPT"),
            format!("-s {block} -d {subnet} -i {bridge} -o {DEVICE} -j ACCEPT"),
            format!("-i {bridge} -o {bridge} -j ACCEPT"),
        ]);
    }
    // For a network without its masquerading, Docker forwards a connection to a port that this machine publishes
    // directly to the other bridge, where its own isolation would drop the connection.
    let published = format!("-m conntrack --ctstate DNAT --ctorigsrc {range} ! --ctorigdst 127.0.0.0/8");
    rules.extend([
        format!("-i {DEVICE} -j DROP"),
        format!("-o {DEVICE} -j DROP"),
        // Policy routing, as VPN clients use it, can send the range past our routes and thus past WireGuard.
        format!("-d {range} ! -o {BRIDGE_PREFIX}+ -j DROP"),
        format!("-o docker0 {published} -j ACCEPT"),
        format!("-o br-+ {published} -j ACCEPT"),
        format!("-d {range} -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP"),
    ]);
    rules
}

/// Remote containers must not reach this machine's own ports past the firewalls between the machines. `doctor` needs ICMP.
fn input(_: &Plan) -> Vec<String> {
    vec![
        format!("-i {DEVICE} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"),
        format!("-i {DEVICE} -p icmp -j ACCEPT"),
        format!("-i {DEVICE} -j DROP"),
    ]
}

/// The machine's own connections to containers must not bypass WireGuard either.
fn output(plan: &Plan) -> Vec<String> {
    let range = plan.settings.range;
    vec![
        format!("-o {DEVICE} -j RETURN"),
        "-o lo -j RETURN".to_owned(),
        format!("-d {range} ! -o {BRIDGE_PREFIX}+ -j DROP"),
    ]
}

fn postrouting(plan: &Plan) -> Vec<String> {
    let range = plan.settings.range;
    vec![
        format!("-o {DEVICE} -j ACCEPT"),
        format!("-s {range} ! -d {range} ! -o {BRIDGE_PREFIX}+ -j MASQUERADE"),
        // The responses from a published port must pass this machine, which reverses the translation.
        format!("-s {range} -m conntrack --ctstate DNAT -j MASQUERADE"),
    ]
}

/// Drops forged source addresses. Such packets could otherwise pass as part of a connection between two containers.
fn prerouting(plan: &Plan) -> Vec<String> {
    let range = plan.settings.range;
    let mut rules = vec![
        format!("! -s {range} -j RETURN"),
        // Docker 28 appends a rule for each container, which drops packets that do not come from the container's bridge.
        format!("-d {range} -i {DEVICE} -j ACCEPT"),
    ];
    rules.extend(
        plan.networks.iter().map(|Network { block, bridge, .. }| format!("-s {block} -i {bridge} -j RETURN")),
    );
    rules.push("! -i lo -j DROP".to_owned());
    rules
}

/// The output of `iptables-save`: the rules of each table and chain.
pub(crate) struct Rules<'a>(BTreeMap<(&'a str, &'a str), Vec<&'a str>>);

impl<'a> Rules<'a> {
    pub(crate) fn parse(saved: &'a str) -> anyhow::Result<Self> {
        let mut chains: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut table = "";
        for line in saved.lines().map(str::trim_end) {
            if let Some(name) = line.strip_prefix('*') {
                table = name;
            } else if let Some((chain, _policy)) =
                line.strip_prefix(':').and_then(|rest| rest.split_once(' '))
            {
                chains.entry((table, chain)).or_default();
            } else if let Some((chain, rule)) = line.strip_prefix("-A ").and_then(|rest| rest.split_once(' '))
            {
                chains.entry((table, chain)).or_default().push(rule);
            } else if let Some(chain) = CHAINS
                .iter()
                .find(|chain| line.starts_with(&format!("# Table `{}' ", chain.table)))
                .filter(|_| line.contains("is incompatible"))
            {
                // The table would seem empty, and each repair would add our jumps once more.
                bail!("iptables cannot read the table `{}`, because nft has added rules to it", chain.table);
            }
        }
        Ok(Self(chains))
    }

    /// The script that restores our chains and the jumps to them. It is empty if they are complete.
    pub(crate) fn changes(&self, plan: &Plan) -> String {
        CHAINS.iter().map(|chain| transaction(chain, &self.changes_of(chain, plan))).collect()
    }

    fn changes_of(&self, chain: &Chain, plan: &Plan) -> Vec<String> {
        let Chain { table, name, .. } = *chain;
        let mut lines = Vec::new();
        let wanted = (chain.rules)(plan);
        if self.0.get(&(table, name)).is_none_or(|found| *found != wanted) {
            // Declaring a chain creates or flushes it.
            lines.push(format!(":{name} - [0:0]"));
            lines.extend(wanted.iter().map(|rule| format!("-A {name} {rule}")));
        }
        for &parent in chain.parents {
            let jumps = self.jumps(chain, parent);
            // An earlier RETURN in DOCKER-USER would skip the isolation. Elsewhere, other programs compete for the top.
            if parent == DOCKER_USER && jumps != [0] || jumps.is_empty() {
                if parent == DOCKER_USER && !self.0.contains_key(&(table, parent)) {
                    lines.push(format!("-N {parent}"));
                }
                lines.extend(jumps.iter().map(|_| format!("-D {parent} -j {name}")));
                lines.push(format!("-I {parent} -j {name}"));
            }
        }
        lines
    }

    /// The script that removes our chains and the jumps to them.
    pub(crate) fn removal(&self) -> String {
        let present = CHAINS.iter().filter(|chain| self.0.contains_key(&(chain.table, chain.name)));
        present
            .map(|chain| {
                let name = chain.name;
                let mut lines = Vec::new();
                for parent in chain.parents {
                    lines.extend(self.jumps(chain, parent).iter().map(|_| format!("-D {parent} -j {name}")));
                }
                lines.extend([format!("-F {name}"), format!("-X {name}")]);
                transaction(chain, &lines)
            })
            .collect()
    }

    /// The positions of the jumps to `chain` among the rules of `parent`.
    fn jumps(&self, chain: &Chain, parent: &'a str) -> Vec<usize> {
        let rules = self.0.get(&(chain.table, parent)).into_iter().flatten().enumerate();
        rules
            .filter(|(_, rule)| rule.strip_prefix("-j ") == Some(chain.name))
            .map(|(position, _)| position)
            .collect()
    }
}

/// The kernel applies these lines at once, so no packet sees an empty chain.
fn transaction(chain: &Chain, lines: &[String]) -> String {
    if lines.is_empty() { String::new() } else { format!("*{}\n{}\nCOMMIT\n", chain.table, lines.join("\n")) }
}
