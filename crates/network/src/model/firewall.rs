//! Compares our chains with the kernel's, and writes the difference as input for `iptables-restore --noflush`.
//!
//! Each rule is written exactly as `iptables-save` prints it, so that the rules can be compared as text.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;

/// Docker evaluates this chain before its own rules, and keeps it when it restarts.
pub(super) const DOCKER_USER: &str = "DOCKER-USER";
/// Begins the names of all our chains.
pub(super) const PREFIX: &str = "COREDISCOVER-";

/// One of our chains.
pub(crate) struct Chain {
    table: &'static str,
    name: String,
    /// The chains of others that jump to this one.
    parents: &'static [&'static str],
    rules: Vec<String>,
    /// Whether the order of the rules has no effect, so that single rules can be added and deleted.
    is_set: bool,
}

impl Chain {
    /// `name` lacks the [`PREFIX`].
    pub(super) fn new(
        table: &'static str,
        name: &str,
        parents: &'static [&'static str],
        rules: Vec<String>,
    ) -> Self {
        Self { table, name: format!("{PREFIX}{name}"), parents, rules, is_set: false }
    }

    /// A chain in which no two rules match the same packet.
    pub(super) fn set(table: &'static str, name: &str, rules: Vec<String>) -> Self {
        Self { is_set: true, ..Self::new(table, name, &[], rules) }
    }
}

/// The output of `iptables-save`.
#[derive(Default)]
pub(crate) struct Rules<'a> {
    /// The rules by table and chain.
    chains: BTreeMap<(&'a str, &'a str), Vec<&'a str>>,
    unreadable_tables: BTreeSet<&'a str>,
    /// Whether the policy of the chain FORWARD is DROP.
    pub drops_forwarded: bool,
}

impl<'a> Rules<'a> {
    pub(crate) fn parse(saved: &'a str) -> anyhow::Result<Self> {
        let (mut rules, mut table) = (Self::default(), "");
        for line in saved.lines().map(str::trim_end) {
            if let Some(name) = line.strip_prefix('*') {
                table = name;
            } else if let Some((chain, policy)) = line.strip_prefix(':').and_then(|rest| rest.split_once(' '))
            {
                rules.chains.entry((table, chain)).or_default();
                rules.drops_forwarded |=
                    (table, chain) == ("filter", "FORWARD") && policy.starts_with("DROP");
            } else if let Some((chain, rule)) = line.strip_prefix("-A ").and_then(|rest| rest.split_once(' '))
            {
                rules.chains.entry((table, chain)).or_default().push(rule);
            } else if let Some((name, _)) =
                line.strip_prefix("# Table `").and_then(|rest| rest.split_once("' is incompatible"))
            {
                rules.unreadable_tables.insert(name);
            }
        }
        ["filter", "nat", "raw"].into_iter().try_for_each(|table| rules.require_table(table))?;
        Ok(rules)
    }

    /// An unreadable table would seem empty, and each repair would add our jumps once more.
    fn require_table(&self, table: &str) -> anyhow::Result<()> {
        ensure!(
            !self.unreadable_tables.contains(table),
            "iptables cannot read the table `{table}`, because nft has added rules to it"
        );
        Ok(())
    }

    /// The script that leaves exactly these chains of ours in their tables, with the jumps to them. It is empty if they
    /// are complete. A chain must precede those that jump to it.
    pub(crate) fn changes(&self, wanted: &[Chain]) -> anyhow::Result<String> {
        let mut script = String::new();
        for table in wanted.iter().map(|chain| chain.table).collect::<BTreeSet<_>>() {
            self.require_table(table)?;
            let own = || wanted.iter().filter(|chain| chain.table == table);
            let mut lines: Vec<String> = own().flat_map(|chain| self.changes_of(chain)).collect();
            lines.extend(self.deletions(table, |name| own().all(|chain| chain.name != name)));
            script += &transaction(table, &lines);
        }
        Ok(script)
    }

    fn changes_of(&self, chain: &Chain) -> Vec<String> {
        let Chain { table, name, rules: wanted, .. } = chain;
        let append = |rule: &str| format!("-A {name} {rule}");
        let mut lines = Vec::new();
        match self.chains.get(&(*table, name.as_str())) {
            Some(found) if chain.is_set => {
                let mut missing: BTreeSet<&str> = wanted.iter().map(String::as_str).collect();
                let obsolete = found.iter().filter(|rule| !missing.remove(**rule));
                lines.extend(obsolete.map(|rule| format!("-D {name} {rule}")));
                lines.extend(missing.into_iter().map(append));
            }
            Some(found) if found == wanted => {}
            _ => {
                // Declaring a chain creates or flushes it.
                lines.push(format!(":{name} - [0:0]"));
                lines.extend(wanted.iter().map(|rule| append(rule)));
            }
        }
        for &parent in chain.parents {
            let jumps = self.jumps(table, parent, name);
            // An earlier RETURN in DOCKER-USER would skip the isolation. Elsewhere, other programs compete for the top.
            if parent == DOCKER_USER && jumps != [0] || jumps.is_empty() {
                if parent == DOCKER_USER && !self.chains.contains_key(&(*table, parent)) {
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
        let tables = self.chains.keys().map(|(table, _)| *table).collect::<BTreeSet<_>>();
        tables.into_iter().map(|table| transaction(table, &self.deletions(table, |_| true))).collect()
    }

    fn deletions(&self, table: &str, is_obsolete: impl Fn(&str) -> bool) -> Vec<String> {
        let names = self.chains.keys().filter(|(other, _)| *other == table).map(|(_, name)| *name);
        let (mut own, others): (Vec<&str>, Vec<&str>) = names.partition(|name| name.starts_with(PREFIX));
        own.retain(|name| is_obsolete(name));
        let mut lines = Vec::new();
        for name in &own {
            for parent in &others {
                lines
                    .extend(self.jumps(table, parent, name).iter().map(|_| format!("-D {parent} -j {name}")));
            }
            lines.push(format!("-F {name}"));
        }
        lines.extend(own.iter().map(|name| format!("-X {name}")));
        lines
    }

    /// The positions of the jumps to the chain `name` among the rules of `parent`.
    fn jumps(&self, table: &str, parent: &str, name: &str) -> Vec<usize> {
        let rules = self.chains.get(&(table, parent)).into_iter().flatten().enumerate();
        rules
            .filter(|(_, rule)| rule.strip_prefix("-j ") == Some(name))
            .map(|(position, _)| position)
            .collect()
    }
}

/// The kernel applies these lines at once, so no packet sees an empty chain.
fn transaction(table: &str, lines: &[String]) -> String {
    if lines.is_empty() { String::new() } else { format!("*{table}\n{}\nCOMMIT\n", lines.join("\n")) }
}
