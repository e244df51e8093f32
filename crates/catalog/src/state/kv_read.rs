//! The reads behind `/v1/kv`. A listing skips the keys that cannot add to its result, so its cost follows the
//! size of the result and not the size of the store.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use super::Catalog;
use super::kv::{KvAnswer, KvEntry, KvQuery, KvRows};
use super::kv_directories::directories_of;
use super::tables::sessions::Sessions;
use crate::acl::{Access, Kind, Permissions, Resource};

impl Catalog {
    /// Executes a KV read.
    pub fn kv_query(&self, query: &KvQuery) -> KvAnswer {
        self.kv_reader(None).query(query).0
    }

    pub fn kv_value(&self, key: &str) -> Option<&[u8]> {
        self.kv.get(key).map(|entry| &*entry.value)
    }

    /// A reader for which only the keys that `may` allows have ever been written. `None` allows all keys.
    pub(super) fn kv_reader<'a>(&'a self, may: Option<&'a Permissions>) -> KvReader<'a> {
        KvReader { catalog: self, may }
    }
}

/// Reads the KV store. Each read also returns whether ACLs hid a key.
pub(super) struct KvReader<'a> {
    catalog: &'a Catalog,
    may: Option<&'a Permissions>,
}

impl<'a> KvReader<'a> {
    pub(super) fn query(&self, query: &KvQuery) -> (KvAnswer, bool) {
        match query {
            KvQuery::Get { key } => {
                let entry = self.catalog.kv.get(key.as_str()).filter(|_| self.reads(key));
                let index = entry.map_or_else(|| self.index_under(""), |entry| entry.modify_index.max(1));
                (KvAnswer { index, rows: KvRows::Entries(entry.into_iter().cloned().collect()) }, false)
            }
            KvQuery::List { prefix } => {
                let mut entries = Vec::new();
                let hides = self.visit_readable(prefix, |_, entry| {
                    entries.push(entry.clone());
                    None
                });
                (KvAnswer { index: self.index_under(prefix), rows: KvRows::Entries(entries) }, hides)
            }
            KvQuery::Keys { prefix, separator } => {
                let mut keys = Vec::new();
                self.visit_readable(prefix, |key, _| {
                    let at = key[prefix.len()..].find(separator).filter(|_| !separator.is_empty());
                    let group = at.map(|at| &key[..prefix.len() + at + separator.len()]);
                    keys.push(group.unwrap_or(key).to_owned());
                    group
                });
                (
                    KvAnswer { index: self.index_under(prefix), rows: KvRows::Keys(keys) },
                    self.hides_under(prefix),
                )
            }
        }
    }

    /// The keys that sessions have locked, without their values.
    pub(super) fn locks(&self) -> (KvAnswer, bool) {
        let keys = self.catalog.table::<Sessions>().locked_keys();
        let entries = keys.filter_map(|key| self.catalog.kv.get(&**key));
        let (readable, hidden): (Vec<_>, Vec<_>) = entries.partition(|entry| self.reads(&entry.key));
        let without_value =
            |entry: &Arc<KvEntry>| Arc::new(KvEntry { value: Bytes::new(), ..KvEntry::clone(entry) });
        let rows = KvRows::Entries(readable.into_iter().map(without_value).collect());
        (KvAnswer { index: self.index_under(""), rows }, !hidden.is_empty())
    }

    fn reads(&self, key: &str) -> bool {
        self.may.is_none_or(|may| may.allows(Resource::Key(key), Access::Read))
    }

    /// See [`Permissions::reads_under`].
    fn reads_under(&self, prefix: &str) -> Option<bool> {
        self.may.map_or(Some(true), |may| may.reads_under(Kind::Key, prefix))
    }

    /// The outermost directory of `key` under `prefix` in which all keys are readable, or none is.
    fn uniform_directory<'k>(&self, key: &'k str, prefix: &str) -> Option<&'k str> {
        directories_of(key).find(|name| name.len() >= prefix.len() && self.reads_under(name).is_some())
    }

    /// Like [`visit`], for the readable entries. Returns whether it passed a hidden entry.
    fn visit_readable(
        &self,
        prefix: &str,
        mut visitor: impl FnMut(&'a str, &'a Arc<KvEntry>) -> Option<&'a str>,
    ) -> bool {
        let uniform = self.reads_under(prefix);
        let mut hides = false;
        visit(&self.catalog.kv, prefix, |key, entry| {
            if uniform.unwrap_or_else(|| self.reads(key)) {
                return visitor(key, entry);
            }
            hides = true;
            uniform.map(|_| &key[..prefix.len()]).or_else(|| self.uniform_directory(key, prefix))
        });
        hides
    }

    fn hides_under(&self, prefix: &str) -> bool {
        self.reads_under(prefix) != Some(true)
            && self.visit_readable(prefix, |key, _| self.uniform_directory(key, prefix))
    }

    /// The highest index of any readable write or delete under `prefix`.
    fn index_under(&self, prefix: &str) -> u64 {
        let catalog = self.catalog;
        let table = catalog.indexes.kv.max(catalog.indexes.tombstones).max(1);
        match self.reads_under(prefix) {
            Some(false) => return 1,
            Some(true) if prefix.is_empty() => return table,
            _ => {}
        }
        let mut last = None;
        let mut note = |key: &'a str, index: u64| {
            let directory = self.uniform_directory(key, prefix);
            if self.reads(key) {
                last =
                    last.max(directory.map_or(Some(index), |name| catalog.kv_directories.last_change(name)));
            }
            directory
        };
        visit(&catalog.kv, prefix, |key, entry| note(key, entry.modify_index));
        visit(&catalog.tombstones, prefix, |key, index| note(key, *index));
        // As in Consul, an unused prefix has the index of the table. With ACLs, that would reveal hidden writes.
        last.unwrap_or(if self.may.is_some() { 1 } else { table }).max(1)
    }
}

/// Visits the keys under `prefix` in order. If the visitor returns a prefix of its key, the remaining keys with that
/// prefix are skipped.
fn visit<'a, V>(
    map: &'a OrdMap<Arc<str>, V>,
    prefix: &str,
    mut visitor: impl FnMut(&'a str, &'a V) -> Option<&'a str>,
) {
    let mut rest = map.range(Arc::from(prefix)..);
    let mut skipped: Option<&str> = None;
    while let Some((key, value)) = rest.next().filter(|(key, _)| key.starts_with(prefix)) {
        match skipped.filter(|group| key.starts_with(group)) {
            Some(group) => {
                let Some(next) = first_after(group) else { return };
                rest = map.range(Arc::<str>::from(next)..);
            }
            None => skipped = visitor(key, value),
        }
    }
}

/// The first string that sorts after all strings with this prefix.
fn first_after(prefix: &str) -> Option<String> {
    let mut next = prefix.trim_end_matches(char::MAX).to_owned();
    let last = next.pop()?;
    next.extend((last..=char::MAX).nth(1));
    Some(next)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use crate::acl::{Access, DefaultPolicy, Kind, Permissions, Resource, Rules};
    use crate::state::{Catalog, Command, Condition, Depth, KvDelete, KvQuery, KvRows, KvWrite};

    /// Strings that share many prefixes, with the characters at which [`super::first_after`] must take care.
    fn name(parts_max: usize) -> impl Strategy<Value = String> {
        let parts =
            prop::sample::select(vec!["a", "a/", "b/", "/", "0", "\u{d7ff}", "\u{10ffff}", "////////"]);
        vec(parts, 0..=parts_max).prop_map(|parts| parts.concat())
    }

    fn command() -> impl Strategy<Value = Command> {
        let put = |(key, flags)| {
            Command::KvWrite(KvWrite { key, value: Bytes::new(), flags, condition: Condition::None })
        };
        let delete =
            |key| Command::KvDelete(KvDelete { key: format!("a{key}"), recurse: true, modify_index: None });
        prop_oneof![
            10 => (name(4), 0..2_u64).prop_map(put),
            2 => name(2).prop_map(delete),
            1 => (0..40_u64).prop_map(|before| Command::KvReap { before }),
        ]
    }

    proptest! {
        #[test]
        fn listings_equal_a_scan_of_all_keys(
            commands in vec(command(), 0..60),
            grants in vec((name(2), any::<bool>(), any::<bool>()), 0..4),
            queries in vec((name(2), name(1)), 10),
        ) {
            let mut catalog = Catalog::default();
            for command in &commands {
                catalog.apply(catalog.index() + 1, command);
            }
            prop_assert_eq!(&Catalog::from_bytes(&catalog.to_bytes(Depth::Full)?)?, &catalog);
            let mut rules = Rules::default();
            for (name, is_exact, reads) in grants {
                let add = if is_exact { Rules::add_exact } else { Rules::add_prefix };
                add(&mut rules, Kind::Key, &name, if reads { Access::Read } else { Access::Deny });
            }
            let may = Permissions::of([&rules], DefaultPolicy::Allow);
            for (prefix, separator) in queries {
                let is_listed = |key: &str| key.starts_with(&prefix) && may.allows(Resource::Key(key), Access::Read);
                let entries: Vec<_> = catalog.kv.values().filter(|entry| is_listed(&entry.key)).cloned().collect();
                let hides = catalog.kv_range(&prefix).count() > entries.len();
                let deleted = catalog.tombstones.iter().filter(|(key, _)| is_listed(key)).map(|(_, at)| *at);
                let index = entries.iter().map(|entry| entry.modify_index).chain(deleted).max().unwrap_or(1);
                let cut = |key: &str| match key[prefix.len()..].split_once(&separator) {
                    Some((first, _)) if !separator.is_empty() => format!("{prefix}{first}{separator}"),
                    _ => key.to_owned(),
                };
                let mut keys: Vec<_> = entries.iter().map(|entry| cut(&entry.key)).collect();
                keys.dedup();
                for (query, rows) in [
                    (KvQuery::List { prefix: prefix.clone() }, KvRows::Entries(entries)),
                    (KvQuery::Keys { prefix: prefix.clone(), separator }, KvRows::Keys(keys)),
                ] {
                    let (answer, has_hidden) = catalog.kv_reader(Some(&may)).query(&query);
                    prop_assert_eq!((answer.rows, has_hidden), (rows, hides), "{:?}", query);
                    // The index of the whole table also covers reaped tombstones.
                    prop_assert!(answer.index == index || prefix.is_empty() && answer.index > index);
                }
            }
        }
    }
}
