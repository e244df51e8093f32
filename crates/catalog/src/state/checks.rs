//! Stores the checks of one node, indexed by check id and by service.

use std::sync::Arc;

use imbl::OrdMap;

use super::SharedTags;
use super::query::changed_keys;
use super::rows::{Check, Service, Status};

/// A node's checks. Only `insert` and `remove` change the maps.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CheckRows {
    by_id: OrdMap<Arc<str>, Arc<Check>>,
    /// The checks of each service instance, sorted by id. Node-level checks have the empty service id.
    by_service: OrdMap<Arc<str>, Vec<Arc<Check>>>,
    /// The checks that are not passing. Monitoring polls for them, and they are usually few.
    failing: OrdMap<Arc<str>, Arc<Check>>,
    /// The number of node-level checks with each status. Cached, because the status of every instance on the
    /// node depends on them.
    node_statuses: [usize; 3],
}

impl CheckRows {
    /// All checks, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.by_id.values()
    }

    /// The checks with this status, or all checks, sorted by id.
    pub fn with_status(&self, status: Option<Status>) -> impl Iterator<Item = &Arc<Check>> {
        let candidates =
            if matches!(status, None | Some(Status::Passing)) { &self.by_id } else { &self.failing };
        candidates.values().filter(move |check| status.is_none_or(|status| check.status == status))
    }

    /// The ids of the checks that differ from `old`. Data that both states share is skipped.
    pub fn changed_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = &'a str> {
        changed_keys(&old.by_id, &self.by_id)
    }

    /// Number of checks.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The check with this id.
    pub fn get(&self, check_id: &str) -> Option<&Arc<Check>> {
        self.by_id.get(check_id)
    }

    /// The checks of a service instance, by id. An empty service id gives the checks of the node itself.
    pub fn of_service<'a>(&'a self, service_id: &'a str) -> impl Iterator<Item = &'a Arc<Check>> {
        self.by_service.get(service_id).into_iter().flatten()
    }

    /// The number of checks of a service instance.
    pub fn count_of_service(&self, service_id: &str) -> usize {
        self.by_service.get(service_id).map_or(0, Vec::len)
    }

    /// The number of node-level checks with this status.
    pub fn count_of_node(&self, status: Status) -> usize {
        self.node_statuses[status as usize]
    }

    /// The tags to store in a new check of `service`: the list that its existing checks share, or a new list
    /// if it has none.
    pub(super) fn tags_for(&self, service: &Service) -> SharedTags {
        let sibling = self.of_service(&service.id).next();
        sibling.map_or_else(|| service.tags.clone().into(), |check| check.service_tags.clone())
    }

    pub(super) fn insert(&mut self, check: impl Into<Arc<Check>>) {
        let check: Arc<Check> = check.into();
        self.remove(&check.check_id);
        if check.is_node_level() {
            self.node_statuses[check.status as usize] += 1;
        }
        let of_service = self.by_service.entry(Arc::from(check.service_id.as_str())).or_default();
        let place = of_service.partition_point(|other| other.check_id < check.check_id);
        of_service.insert(place, check.clone());
        let id: Arc<str> = Arc::from(check.check_id.as_str());
        if check.status != Status::Passing {
            self.failing.insert(id.clone(), check.clone());
        }
        self.by_id.insert(id, check);
    }

    pub(super) fn remove(&mut self, check_id: &str) -> Option<Arc<Check>> {
        let check = self.by_id.remove(check_id)?;
        self.failing.remove(check_id);
        if check.is_node_level() {
            self.node_statuses[check.status as usize] -= 1;
        }
        if let Some(of_service) = self.by_service.get_mut(check.service_id.as_str()) {
            if let Ok(place) = of_service.binary_search_by(|other| other.check_id.as_str().cmp(check_id)) {
                of_service.remove(place);
            }
            if of_service.is_empty() {
                self.by_service.remove(check.service_id.as_str());
            }
        }
        Some(check)
    }
}

impl FromIterator<Arc<Check>> for CheckRows {
    fn from_iter<I: IntoIterator<Item = Arc<Check>>>(checks: I) -> Self {
        let mut rows = Self::default();
        for check in checks {
            rows.insert(check);
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::CheckRows;
    use crate::state::Check;

    #[test]
    fn checks_of_a_service_are_current_and_sorted_by_id() {
        let mut rows = CheckRows::default();
        for (id, service) in [("c", "web"), ("a", "web"), ("b", ""), ("d", "db"), ("c", "db"), ("b", "")] {
            let (check_id, service_id) = (id.to_owned(), service.to_owned());
            rows.insert(Check { check_id, service_id, ..Check::default() });
        }
        let ids = |rows: &CheckRows, service: &str| -> Vec<String> {
            rows.of_service(service).map(|check| check.check_id.clone()).collect()
        };
        assert_eq!((ids(&rows, "web"), ids(&rows, "")), (vec!["a".to_owned()], vec!["b".to_owned()]));
        assert_eq!(ids(&rows, "db"), ["c", "d"]);
        rows.remove("a");
        std::assert_matches!(ids(&rows, "web")[..], []);
        assert_eq!(
            rows,
            rows.iter().cloned().collect::<CheckRows>(),
            "removed checks leave no index entries behind"
        );
    }
}
