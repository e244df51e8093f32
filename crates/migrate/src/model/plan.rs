//! Compares the stored data of both clusters, and decides what to write.
//!
//! It is a three-way merge. The [`Baseline`] shows which side has changed an item since both last agreed on it.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::acl::ANONYMOUS;
use corediscover_catalog::state::tables::acl::AclTokens;
use corediscover_catalog::state::{Catalog, Command};
use corediscover_snapshot::import;
use serde::{Deserialize, Serialize};

use super::inventory::{Item, ItemId, Kind, items};

/// Stands in for the digest of a token that both clusters have in different versions, so that a revocation is noticed.
const NEVER_AGREED: u64 = 0;
/// The description of the token that a leader creates from its configuration.
const CONFIGURED: &str = "Initial Management Token";
const RETURNS: &str = "Consul has revoked its secret, but a leader creates it again from acl.tokens.initial_management; \
                       remove that setting from the new servers, restart them, and delete the token if it has returned";

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Whether Consul's version replaces a different one in the new cluster.
    pub overwrite: bool,
    pub without_acls: bool,
    /// Whether programs use both clusters, so that a change in only the new one is expected.
    pub follow: bool,
}

/// The digest that each item had when both clusters last agreed on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    agreed: BTreeMap<Kind, BTreeMap<String, u64>>,
    /// The writes of the last plan. After an interruption, the next plan finds out which of them were applied.
    planned: Vec<(ItemId, u64)>,
    /// The keys are Consul's accessor ids. They are stored so that a token is recognised after it is revoked here.
    #[serde(default)]
    aliases: BTreeMap<String, Alias>,
    /// The digests of the management secrets that Consul has revoked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    revoked: BTreeSet<u64>,
}

/// The new cluster's names for a token that has another accessor id in Consul.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Alias {
    accessor_id: String,
    description: String,
}

impl Baseline {
    fn get(&self, (kind, name): &ItemId) -> Option<u64> {
        self.agreed.get(kind)?.get(name).copied()
    }

    fn set(&mut self, (kind, name): &ItemId, digest: Option<u64>) {
        let of_kind = self.agreed.entry(*kind).or_default();
        match digest {
            Some(digest) => of_kind.insert(name.clone(), digest),
            None => of_kind.remove(name),
        };
    }

    /// Clusters with the same `initial_management` secret give that token different accessor ids.
    fn match_token(&mut self, mut item: Item, ours: &Catalog) -> Item {
        let Item::Token(token) = &mut item else { return item };
        if let Some(own) = ours.table::<AclTokens>().with_secret(&token.secret_id.hash()) {
            if own.accessor_id == token.accessor_id {
                self.aliases.remove(&token.accessor_id);
            } else {
                let (accessor_id, description) = (own.accessor_id.clone(), own.description.clone());
                self.aliases.insert(token.accessor_id.clone(), Alias { accessor_id, description });
            }
        }
        if let Some(alias) = self.aliases.get(&token.accessor_id).cloned() {
            (token.accessor_id, token.description) = (alias.accessor_id, alias.description);
        }
        item
    }

    /// Translates one of Consul's ids.
    fn own_id(&self, id: &str) -> String {
        self.aliases.get(id).map_or(id, |alias| &alias.accessor_id).to_ascii_lowercase()
    }

    /// Records that a step was applied.
    pub fn advance(&mut self, step: &Step) {
        self.set(&step.id, step.digest);
    }
}

/// The commands that bring one item up to date.
#[derive(Debug, Clone)]
pub struct Step {
    id: ItemId,
    /// `None` for a deletion.
    digest: Option<u64>,
    /// Whether the item is the token from a server's configuration.
    is_configured: bool,
    pub label: String,
    pub commands: Vec<Command>,
}

impl Step {
    pub fn is_deletion(&self) -> bool {
        self.digest.is_none()
    }

    /// The problem that may remain after this step. A leader can take a minute to create its configured token again,
    /// so the next comparison does not always find it.
    pub fn remaining_problem(&self) -> Option<Problem> {
        (self.is_deletion() && self.is_configured)
            .then(|| Problem { reason: RETURNS.to_owned(), label: self.label.clone() })
    }

    pub fn kind(&self) -> Kind {
        self.id.0
    }
}

/// An item that is not copied.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub reason: String,
    pub label: String,
}

/// The numbers of items of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub in_consul: usize,
    pub equal: usize,
    pub to_write: usize,
    /// Items that differ and stay as they are.
    pub different: usize,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    pub problems: Vec<Problem>,
    pub counts: BTreeMap<Kind, Counts>,
    /// The tokens that only the new cluster has. They may have come from an older snapshot of Consul.
    pub other_tokens: Vec<String>,
}

impl Plan {
    /// Compares the catalogs at `now`, in nanoseconds since 1970. Equal items are recorded in `baseline`.
    /// `left_out` has the ids of the ACL objects that Consul has, but that could not be converted.
    pub fn new(
        consul: &Catalog,
        left_out: &BTreeSet<String>,
        ours: &Catalog,
        baseline: &mut Baseline,
        options: Options,
        now: u64,
    ) -> Self {
        let wanted = items(consul, now).into_values().map(|item| baseline.match_token(item, ours));
        let wanted: BTreeMap<_, _> = wanted.map(|item| (item.id(), item)).collect();
        let present = items(ours, now);
        let left_out: BTreeSet<String> = left_out.iter().map(|id| baseline.own_id(id)).collect();
        for (id, digest) in std::mem::take(&mut baseline.planned) {
            if present.get(&id).map(Item::digest) == Some(digest) {
                baseline.set(&id, Some(digest));
            }
        }
        let known =
            baseline.agreed.iter().flat_map(|(kind, names)| names.keys().map(|name| (*kind, name.clone())));
        let deleted: Vec<ItemId> = known.filter(|id| !wanted.contains_key(id)).collect();
        let (mut plan, mut trial) = (Self::default(), ours.clone());
        if !options.without_acls {
            plan.find_other_tokens(&wanted, &present, baseline);
        }
        // Deletions come first, because they may free a name.
        for id in
            deleted.iter().rev().chain(wanted.keys()).filter(|id| !(options.without_acls && id.0.is_acl()))
        {
            let (new, old) = (wanted.get(id), present.get(id));
            let (digest, old_digest, agreed) =
                (new.map(Item::digest), old.map(Item::digest), baseline.get(id));
            let counts = plan.counts.entry(id.0).or_default();
            counts.in_consul += usize::from(new.is_some());
            let is_left_out = new.is_none() && id.0.is_acl() && left_out.contains(&id.1.to_ascii_lowercase());
            let Some(item) = new.or(old).filter(|_| digest != old_digest) else {
                counts.equal += usize::from(new.is_some());
                // A token that was revoked here must not be copied again when Consul's version is corrected.
                baseline.set(id, if is_left_out { agreed } else { digest });
                continue;
            };
            // The anonymous token cannot be revoked. It would lose its rules instead, including those that deny.
            let is_revocable = id.0 == Kind::Token && id.1 != ANONYMOUS;
            if is_revocable && old.is_some() && agreed.is_none() {
                baseline.set(id, Some(NEVER_AGREED));
            }
            if digest == agreed && options.follow {
                // Only the new cluster has changed the item.
                counts.different += 1;
                continue;
            }
            let commands = new.map_or_else(|| vec![item.delete()], |new| new.write(old));
            let outcome = match (new, old) {
                (_, Some(Item::Kv(entry))) if entry.session.is_some() => Err(
                    "a session in the new cluster holds its lock; stop the program in one of the clusters",
                ),
                // A revocation on either side takes precedence over any edit.
                (None, _) if is_revocable => Ok(()),
                // Tokens of the new cluster may depend on the `deny` rules of a policy or role.
                _ if is_left_out => {
                    Err("Consul's version is left out, so the earlier copy stays; correct it in Consul")
                }
                (_, None) if is_revocable && agreed.is_some() => Err(
                    "it was revoked in the new cluster; revoke it in Consul too. If a snapshot restore removed it, \
                         delete the state file (--state) instead",
                ),
                (Some(Item::Token(new)), Some(Item::Token(old)))
                    if new.secret_id != old.secret_id && old_digest != agreed =>
                {
                    Err("it has another secret in each cluster, and either may be revoked; delete it in both")
                }
                _ if old_digest == agreed || options.overwrite => Ok(()),
                _ => Err(conflict(digest, old_digest, agreed, options)),
            };
            let outcome = outcome
                .map_err(str::to_owned)
                .and_then(|()| commands.iter().try_for_each(|command| attempt(&mut trial, command)));
            match outcome {
                Ok(()) => {
                    counts.to_write += 1;
                    baseline.planned.extend(digest.map(|digest| (id.clone(), digest)));
                    let is_configured = matches!(item, Item::Token(token) if token.description == CONFIGURED);
                    plan.steps.push(Step {
                        id: id.clone(),
                        digest,
                        is_configured,
                        label: item.label(),
                        commands,
                    });
                }
                Err(reason) => {
                    counts.different += 1;
                    plan.problems.push(Problem { reason, label: item.label() });
                }
            }
        }
        plan
    }

    /// Lists the tokens that only the new cluster has. One with a secret that Consul has revoked is a problem.
    fn find_other_tokens(
        &mut self,
        wanted: &BTreeMap<ItemId, Item>,
        present: &BTreeMap<ItemId, Item>,
        baseline: &mut Baseline,
    ) {
        for (id, item) in present.iter().filter(|(id, _)| id.0 == Kind::Token && !wanted.contains_key(id)) {
            if baseline.get(id).is_some() {
                baseline.revoked.extend(item.secret_digest());
            } else if item.secret_digest().is_some_and(|secret| baseline.revoked.contains(&secret)) {
                self.counts.entry(Kind::Token).or_default().different += 1;
                self.problems.push(Problem { reason: RETURNS.to_owned(), label: item.label() });
            } else {
                self.other_tokens.push(item.label());
            }
        }
    }
}

/// Describes an item that the new cluster has changed, from its digests. `--overwrite` is never recommended: it applies
/// to all items, and a program that has moved writes its latest data to the new cluster.
fn conflict(
    in_consul: Option<u64>,
    here: Option<u64>,
    agreed: Option<u64>,
    options: Options,
) -> &'static str {
    match (in_consul, here) {
        (None, _) => {
            "it was deleted in Consul, but changed in the new cluster, where it is kept; delete it there if no \
             program needs it"
        }
        (_, None) => {
            "it was deleted in the new cluster; delete it in Consul too, or create it again if a program needs it"
        }
        _ if in_consul == agreed => {
            "only the new cluster has changed it, so that version is newer and is kept; --overwrite would discard it"
        }
        _ if options.follow || agreed.is_some() => {
            "it was written in both clusters, and the new cluster's version is kept. That is the newer one if its \
             writer has moved; compare them, and write the correct version to both clusters"
        }
        _ => {
            "the new cluster has a different version, which is kept and may be newer; compare them, because \
             --overwrite would discard it"
        }
    }
}

/// Applies a command to a copy of the new cluster, so that a dry run finds what the cluster would reject.
fn attempt(trial: &mut Catalog, command: &Command) -> Result<(), String> {
    match command {
        Command::KvWrite(_) | Command::KvDelete(_) => Ok(()),
        Command::Register(rows) if rows.skip_node_update && trial.node(&rows.node.node).is_none() => {
            Err("its node is missing in the new cluster; register the node there".to_owned())
        }
        Command::Deregister(rows)
            if (&rows.service_id, &rows.check_id) == (&None, &None)
                && trial.node(&rows.node).is_some_and(|node| !node.services.is_empty()) =>
        {
            Err("it was removed from Consul, but has other services in the new cluster".to_owned())
        }
        command => {
            import::apply(trial, command).map_err(|reason| format!("the new cluster rejects it: {reason}"))
        }
    }
}
