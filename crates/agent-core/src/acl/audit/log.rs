//! The bounded list of an agent's audited requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use corediscover_catalog::acl::audit::{AuditReport, AuditedRequest};
use corediscover_host::accounts;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Maximum number of entries. Each is logged once, so this also limits the log.
const ENTRIES_MAX: usize = 1000;
/// Maximum number of entries of one address and user, so that one client cannot crowd out the others.
const ENTRIES_PER_CLIENT_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 256;

/// A source address, and the UID of a local user.
pub(super) type Client = (String, Option<u32>);

/// Requests of one client share an entry if these fields are equal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestKind {
    pub(super) user_agent: String,
    pub(super) accessor_id: String,
    pub(super) route: &'static str,
    pub(super) method: &'static str,
    pub(super) permission: String,
}

#[derive(Default)]
pub(super) struct Entry {
    /// The longest common prefix of the resource names.
    name: Option<String>,
    is_prefix: bool,
    count: u64,
    last_seen: Timestamp,
}

impl Entry {
    pub(super) fn add_name(&mut self, name: &str, is_prefix: bool) {
        let common =
            self.name.get_or_insert_with(|| name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned());
        self.is_prefix |= is_prefix || common.as_str() != name;
        while !name.starts_with(common.as_str()) {
            common.pop();
        }
    }
}

struct Entries {
    since: Timestamp,
    dropped: u64,
    count: usize,
    by_client: BTreeMap<Client, BTreeMap<RequestKind, Arc<Mutex<Entry>>>>,
}

impl Default for Entries {
    fn default() -> Self {
        Self { since: Timestamp::now(), dropped: 0, count: 0, by_client: BTreeMap::new() }
    }
}

#[derive(Default)]
pub(in crate::acl) struct AuditLog {
    entries: Mutex<Entries>,
    pub(super) cleared: watch::Sender<()>,
}

impl AuditLog {
    pub(in crate::acl) fn clear(&self) {
        *self.entries.lock() = Entries::default();
        self.cleared.send_replace(());
    }

    /// Counts a request and returns its entry; `None` if there is no room for it.
    pub(super) fn count(&self, client: Client, kind: RequestKind) -> Option<Arc<Mutex<Entry>>> {
        let mut entries = self.entries.lock();
        let own = entries.by_client.get(&client);
        if own.is_none_or(|own| !own.contains_key(&kind)) {
            if entries.count >= ENTRIES_MAX || own.is_some_and(|own| own.len() >= ENTRIES_PER_CLIENT_MAX) {
                entries.dropped += 1;
                return None;
            }
            entries.count += 1;
            // The resource name is left out, because reading the log needs fewer permissions than the audit.
            tracing::warn!(
                method = kind.method,
                route = kind.route,
                from = client.0.as_str(),
                uid = client.1,
                user_agent = ?kind.user_agent,
                accessor_id = kind.accessor_id.as_str(),
                permission = kind.permission.as_str(),
                "security mode `on` would refuse or filter this request; see `corediscover acl audit`"
            );
        }
        let entry = entries.by_client.entry(client).or_default().entry(kind).or_default();
        let mut totals = entry.lock();
        totals.count += 1;
        totals.last_seen = Timestamp::now();
        Some(Arc::clone(entry))
    }

    pub(super) fn report(&self) -> AuditReport {
        let users = accounts::names_by_uid();
        let entries = self.entries.lock();
        let mut requests = Vec::with_capacity(entries.count);
        for ((source, uid), own) in &entries.by_client {
            let user = uid.map(|uid| users.get(&uid).cloned().unwrap_or_else(|| uid.to_string()));
            for (kind, entry) in own {
                let entry = entry.lock();
                requests.push(AuditedRequest {
                    method: kind.method.to_owned(),
                    route: kind.route.to_owned(),
                    source: source.clone(),
                    user: user.clone().unwrap_or_default(),
                    user_agent: kind.user_agent.clone(),
                    accessor_id: kind.accessor_id.clone(),
                    permission: kind.permission.clone(),
                    name: entry.name.clone().unwrap_or_default() + if entry.is_prefix { "*" } else { "" },
                    count: entry.count,
                    last_seen: format!("{:.0}", entry.last_seen),
                });
            }
        }
        AuditReport { since: format!("{:.0}", entries.since), dropped: entries.dropped, requests }
    }
}

#[cfg(test)]
mod tests {
    use super::{AuditLog, RequestKind};

    fn kind(program: u32) -> RequestKind {
        RequestKind {
            user_agent: program.to_string(),
            accessor_id: String::new(),
            route: "/v1/kv/*",
            method: "GET",
            permission: "key:read".to_owned(),
        }
    }

    #[test]
    fn list_is_limited_for_each_client_and_in_total() {
        let log = AuditLog::default();
        for (uid, listed) in (0..).zip([200, 400, 600, 800, 1000, 1000]) {
            (0..300).for_each(|program| drop(log.count((String::new(), Some(uid)), kind(program))));
            assert_eq!(log.report().requests.len(), listed);
        }
        assert_eq!(log.report().dropped, 800);
        assert!(log.count((String::new(), Some(0)), kind(0)).is_some(), "existing entries are still counted");
    }

    #[test]
    fn names_are_reduced_to_their_common_prefix() {
        let log = AuditLog::default();
        for (name, shown) in [("app/ä", "app/ä"), ("app/ä", "app/ä"), ("app/ö", "app/*"), ("db", "*")] {
            log.count((String::new(), None), kind(0)).unwrap().lock().add_name(name, false);
            assert_eq!(log.report().requests[0].name, shown);
        }
    }
}
