//! Selects the stores of a unit that its machine guards.

use std::collections::BTreeSet;

use corediscover_base::unit_file::{command_words, resolve_specifiers, unit_options};
use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::requirements::Requirements;

use crate::model::unit_data::{Store, UnitData};
use crate::model::volumes::is_decided;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuardedStores {
    /// The stores that a pinned unit writes. The machine records them.
    pub owned: BTreeSet<Store>,
    /// The stores that are checked only if they already have a record. A unit may only read them, or it may have got
    /// its pin from a move instead of `Pinned=true`.
    pub checked: BTreeSet<Store>,
}

impl GuardedStores {
    pub fn of(name: &str, text: &str) -> Self {
        let rules = Requirements::read(name, text).unwrap_or_default();
        if rules.global || is_template(name) || (!rules.pinned && is_decided(text)) {
            return Self::default();
        }
        let UnitData { mut stores, read_only, .. } = UnitData::read(name, text);
        stores.retain(|store| !deletes(name, text, store));
        if rules.pinned {
            Self { owned: stores, checked: read_only }
        } else {
            Self { owned: BTreeSet::new(), checked: stores }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.owned.is_empty() && self.checked.is_empty()
    }
}

/// Whether the unit itself deletes the store with `rm` or `docker volume rm`, as it may do with a scratch directory.
fn deletes(name: &str, text: &str, store: &Store) -> bool {
    let commands = unit_options(text).into_iter().filter(|option| option.key.starts_with("Exec"));
    commands.map(|option| command_words(&resolve_specifiers(name, &option.value))).any(|words| {
        let is_rm = |word: &String| word.trim_start_matches('-').rsplit('/').next() == Some("rm");
        let Some(at) = words.iter().position(|word| is_rm(word) && word != "--rm") else { return false };
        // `docker rm db` removes a container, which often has the name of its volume.
        let is_applicable =
            matches!(store, Store::Path(_)) || words[..at].last().is_some_and(|word| word == "volume");
        is_applicable && words[at..].iter().any(|word| word.trim_end_matches('/') == store.source())
    })
}
