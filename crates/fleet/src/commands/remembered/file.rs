//! The file `clusters.json`, and the rules that decide which of its entries a cluster belongs to.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;

use anyhow::Context as _;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, read_at_most, write_atomic};
use corediscover_host::versioned::Format;
use corediscover_ssh::model::machines::{SSH_PORT, Target};
use serde::{Deserialize, Serialize};

const FORMAT: Format = Format::new(1);
const FILE_BYTES_MAX: u64 = 1 << 20;
const FIRST_NAME: &str = "default";

/// The machines of one cluster, and the flags with which `fleet up` reached them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(in crate::commands) struct Entry {
    /// The scheduler's cluster id; empty for a cluster without the scheduler.
    #[serde(rename = "ID")]
    pub(in crate::commands) id: String,
    /// The cluster id of the agents, which identifies a cluster without the scheduler. Files of release 0.4 lack it.
    #[serde(rename = "AgentClusterID", skip_serializing_if = "String::is_empty")]
    pub(in crate::commands) agent_cluster_id: String,
    /// `[user@]host[:port]`, by machine-id.
    pub(in crate::commands) machines: BTreeMap<String, String>,
    /// The node names, by machine-id, also of the members that have no host here. Files of release 0.4 lack them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::commands) nodes: BTreeMap<String, String>,
    /// The hosts of the machines that have left, by node name. A client also leaves while it reboots, and must then be found
    /// under its host again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::commands) departed: BTreeMap<String, String>,
    pub(in crate::commands) user: Option<String>,
    pub(in crate::commands) identity: Vec<PathBuf>,
    pub(in crate::commands) known_hosts: Option<PathBuf>,
    pub(in crate::commands) signing_key: Option<PathBuf>,
    pub(in crate::commands) tunnel: Option<String>,
}

/// Whether two entries have the same host and port, for any users.
pub(in crate::commands) fn is_same_host(one: &Target, other: &Target) -> bool {
    one.host.eq_ignore_ascii_case(&other.host)
        && one.port.unwrap_or(SSH_PORT) == other.port.unwrap_or(SSH_PORT)
}

impl Entry {
    /// The machines as a value of `--machines`, in the order of their names.
    pub(in crate::commands) fn list(&self) -> String {
        Vec::from_iter(self.machines.values().map(String::as_str).collect::<BTreeSet<_>>()).join(",")
    }

    pub(in crate::commands) fn has_machine(&self, machine_id: &str) -> bool {
        self.machines.contains_key(machine_id)
    }

    pub(in crate::commands) fn machine_id_of(&self, target: &Target) -> Option<&str> {
        let is_meant = |known: &str| Target::parse(known).is_ok_and(|known| is_same_host(&known, target));
        self.machines.iter().find(|(_, known)| is_meant(known)).map(|(id, _)| id.as_str())
    }

    pub(in crate::commands) fn has_host(&self, target: &Target) -> bool {
        self.machine_id_of(target).is_some()
    }

    pub(in crate::commands) fn target_of_node(&self, node: &str) -> Option<Target> {
        let (_, host) =
            self.machines.iter().find(|(id, _)| self.nodes.get(*id).is_some_and(|name| name == node))?;
        Target::parse(host).ok()
    }

    pub(in crate::commands) fn has_node(&self, node: &str) -> bool {
        self.nodes.values().any(|name| name == node) || self.departed.contains_key(node)
    }

    /// The user for the hosts that name none: that of `--ssh-user`, or else the one that all machines name.
    pub(in crate::commands) fn default_user(&self) -> Option<String> {
        let user_of = |host: &String| Target::parse(host).ok()?.user;
        let mut users: BTreeSet<Option<String>> = self.machines.values().map(user_of).collect();
        self.user.clone().or_else(|| users.pop_first().filter(|_| users.is_empty())?)
    }

    /// Whether the ids prove that these are two clusters.
    fn differs_from(&self, other: &Self) -> bool {
        let differ = |one: &str, other: &str| !one.is_empty() && !other.is_empty() && one != other;
        differ(&self.id, &other.id) || differ(&self.agent_cluster_id, &other.agent_cluster_id)
    }

    fn has_id_of(&self, other: &Self) -> bool {
        !self.id.is_empty() && self.id == other.id
    }

    /// Whether one of these machines is a member of `other`. The id alone is no evidence, because a restored cluster has that
    /// of its original.
    pub(super) fn shares_machines(&self, other: &Self) -> bool {
        self.machines.keys().any(|id| other.has_member(id))
    }

    /// Forgets the machines that are members of `other`.
    fn release(&mut self, other: &Self) {
        self.machines.retain(|id, _| !other.has_member(id));
        self.nodes.retain(|id, _| !other.has_member(id));
    }

    fn has_member(&self, machine_id: &str) -> bool {
        self.has_machine(machine_id) || self.nodes.contains_key(machine_id)
    }

    /// Records the names of the scheduler's machines, so that a command which names one finds this cluster.
    pub(super) fn learn_nodes(&mut self, overview: &Overview) {
        let is_member = |node: &String| overview.machines.contains_key(node);
        self.nodes.retain(|id, node| self.machines.contains_key(id) || is_member(node));
        let known = overview.machines.iter().filter(|(_, view)| !view.machine_id.is_empty());
        self.nodes.extend(known.map(|(node, view)| (view.machine_id.clone(), node.clone())));
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(in crate::commands) struct Clusters {
    pub(in crate::commands) clusters: BTreeMap<String, Entry>,
}

impl Clusters {
    fn path() -> anyhow::Result<PathBuf> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let directory = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
        Ok(directory.context("HOME is not set")?.join("corediscover/clusters.json"))
    }

    pub(in crate::commands) fn read() -> anyhow::Result<Self> {
        let Ok(path) = Self::path() else { return Ok(Self::default()) };
        let Some(bytes) = read_at_most(&path, FILE_BYTES_MAX)? else { return Ok(Self::default()) };
        let advice = "delete the file, and run `corediscover cluster add HOST` for each cluster";
        FORMAT.decode(&bytes).map_err(|error| error.about(&path, advice))
    }

    /// Changes the file. The lock keeps two commands from losing one another's change.
    pub(in crate::commands) fn update<T>(
        change: impl FnOnce(&mut Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let path = Self::path()?;
        let directory = path.parent().context("the file has no directory")?;
        create_private_folder(directory)?;
        let lock = File::open(directory).and_then(|lock| lock.lock().map(|()| lock));
        let _lock = lock.with_context(|| format!("cannot lock {}", directory.display()))?;
        let before = Self::read()?;
        let mut after = before.clone();
        let result = change(&mut after)?;
        if after != before {
            write_atomic(&path, &FORMAT.encode(&after)?, MODE_PRIVATE)?;
        }
        Ok(result)
    }

    pub(in crate::commands) fn get(&self, name: &str) -> Option<&Entry> {
        self.clusters.get(name)
    }

    pub(in crate::commands) fn name_of(&self, is_wanted: impl Fn(&Entry) -> bool) -> Option<&str> {
        self.clusters.iter().find(|(_, entry)| is_wanted(entry)).map(|(name, _)| name.as_str())
    }

    /// Whether `entry` can be stored as `name` without renaming or replacing a remembered cluster. A variable stays in a shell
    /// for a long time, so only the flag may do that.
    pub(super) fn is_vacant(&self, name: &str, entry: &Entry) -> bool {
        self.get(name).is_none() && self.name_of(|old| old.shares_machines(entry)).is_none()
    }

    /// Removes the members of `entry` from the other clusters that they have left. A cluster without further machines was
    /// rebuilt instead, and stays so that it can pass on its name.
    pub(super) fn release_moved(&mut self, entry: &Entry) {
        for old in self.clusters.values_mut().filter(|old| old.differs_from(entry)) {
            if !old.machines.keys().all(|id| entry.has_member(id)) {
                old.release(entry);
            }
        }
    }

    /// The name under which this cluster is remembered. If its machines come from several, the one with its id is preferred.
    pub(super) fn name_for(&self, entry: &Entry) -> Option<&str> {
        let same = self.name_of(|old| old.shares_machines(entry) && !old.differs_from(entry));
        same.or_else(|| self.name_of(|old| old.shares_machines(entry)))
    }

    /// Stores an entry, and returns its name. A cluster that was rebuilt on the same machines keeps its name.
    pub(super) fn insert(&mut self, wanted: Option<&str>, mut entry: Entry) -> String {
        let known = self.name_for(&entry).map(str::to_owned);
        let old = known.as_ref().and_then(|name| self.clusters.remove(name));
        // The other machines have moved here from their own clusters.
        self.clusters.retain(|_, other| {
            other.release(&entry);
            !other.machines.is_empty()
        });
        if let Some(mut old) = old.filter(|old| old.id == entry.id || old.id.is_empty()) {
            // A reinstalled machine has a new machine-id.
            old.machines.retain(|_, target| !entry.machines.values().any(|new| new == target));
            old.machines.append(&mut entry.machines);
            old.nodes.retain(|id, _| old.machines.contains_key(id));
            old.nodes.append(&mut entry.nodes);
            old.departed.retain(|node, _| !old.machines.keys().any(|id| old.nodes.get(id) == Some(node)));
            (entry.machines, entry.nodes, entry.departed) = (old.machines, old.nodes, old.departed);
        }
        let unused = (1..)
            .map(|number| if number == 1 { FIRST_NAME.to_owned() } else { format!("cluster-{number}") })
            .take(self.clusters.len() + 1)
            .find(|name| !self.clusters.contains_key(name));
        let name = wanted.map(str::to_owned).or(known).or(unused).unwrap_or_default();
        self.clusters.insert(name.clone(), entry);
        name
    }

    /// Stores a restored cluster in place of its original, or beside it if it has its own name.
    pub(super) fn insert_restored(&mut self, wanted: Option<&str>, entry: Entry) -> String {
        // With several candidates, the original is unknown, so only shared machines select an entry.
        let is_unique = self.clusters.values().filter(|old| old.has_id_of(&entry)).count() == 1;
        let original = self.name_of(|old| old.shares_machines(&entry));
        let original = original.or_else(|| self.name_of(|old| is_unique && old.has_id_of(&entry)));
        let name = wanted.or(original).map(str::to_owned);
        let name = name.unwrap_or_else(|| self.insert(None, entry.clone()));
        self.clusters.insert(name.clone(), entry);
        name
    }
}

#[cfg(test)]
mod tests {
    use super::{Clusters, Entry, FORMAT};

    fn entry(id: &str, machines: &[&str]) -> Entry {
        let machines = machines.iter().map(|name| (format!("id-{name}"), (*name).to_owned()));
        Entry { id: id.to_owned(), machines: machines.collect(), ..Entry::default() }
    }

    /// Adds a member to which there is no direct connection.
    fn with_member(mut entry: Entry, name: &str) -> Entry {
        entry.nodes.insert(format!("id-{name}"), name.to_owned());
        entry
    }

    #[test]
    fn added_machines_join_their_cluster_and_a_rebuilt_one_keeps_its_name() {
        let mut clusters = Clusters::default();
        assert_eq!(clusters.insert(None, entry("one", &["a", "b"])), "default");
        assert_eq!(clusters.insert(Some("live"), entry("one", &["a", "c"])), "live");
        assert_eq!(clusters.get("live"), Some(&entry("one", &["a", "b", "c"])));
        assert_eq!(clusters.insert(None, entry("two", &["x"])), "default");
        assert_eq!(clusters.insert(None, entry("rebuilt", &["a"])), "live");
        assert_eq!(clusters.get("live"), Some(&entry("rebuilt", &["a"])));
    }

    #[test]
    fn clusters_without_the_scheduler_are_told_apart_by_their_machines() {
        let mut clusters = Clusters::default();
        assert_eq!(clusters.insert(None, entry("", &["a", "b"])), "default");
        assert_eq!(clusters.insert(None, entry("", &["x"])), "cluster-2");
        assert_eq!(clusters.insert(None, entry("one", &["a"])), "default");
        assert_eq!(clusters.get("default"), Some(&entry("one", &["a", "b"])));
    }

    #[test]
    fn variable_names_a_new_cluster_but_never_renames_or_replaces_one() {
        let mut clusters = Clusters::default();
        clusters.insert(Some("live"), entry("one", &["a"]));
        assert!(clusters.is_vacant("staging", &entry("two", &["x"])));
        assert!(clusters.is_vacant("drill", &entry("one", &["x"])));
        assert!(!clusters.is_vacant("staging", &with_member(entry("one", &["b"]), "a")));
        assert!(!clusters.is_vacant("staging", &entry("rebuilt", &["a"])));
        assert!(!clusters.is_vacant("live", &entry("two", &["x"])));
    }

    #[test]
    fn restored_copy_is_kept_apart_from_its_original_unless_it_replaces_it() {
        let mut clusters = Clusters::default();
        clusters.insert(Some("live"), entry("one", &["a"]));
        assert_eq!(clusters.clone().insert_restored(None, entry("one", &["x"])), "live");
        assert_eq!(clusters.insert(None, entry("one", &["x"])), "default");
        assert_eq!(clusters.insert(None, with_member(entry("one", &["b"]), "a")), "live");
        assert_eq!(clusters.get("live").unwrap().list(), "a,b");
        assert_eq!(clusters.insert_restored(None, entry("one", &["y"])), "cluster-2");
    }

    #[test]
    fn cluster_that_has_absorbed_another_keeps_its_own_name() {
        let mut clusters = Clusters::default();
        clusters.insert(Some("live"), entry("one", &["a"]));
        clusters.insert(Some("alone"), entry("two", &["x"]));
        assert_eq!(clusters.insert(None, entry("one", &["a", "x"])), "live");
        assert_eq!(clusters.clusters.keys().collect::<Vec<_>>(), ["live"]);
    }

    #[test]
    fn moved_machine_does_not_take_the_name_of_its_cluster_along() {
        let mut clusters = Clusters::default();
        clusters.insert(Some("live"), entry("one", &["a", "b"]));
        let staging = entry("two", &["b", "x"]);
        clusters.release_moved(&staging);
        assert_eq!(clusters.insert(None, staging), "default");
        assert_eq!(clusters.get("live").unwrap().list(), "a");
    }

    #[test]
    fn file_in_format_1_is_read_whole() {
        let files: [&[u8]; 2] = [
            include_bytes!("../../../../../tests/fixtures/apps-1/clusters.json"),
            include_bytes!("../../../../../tests/fixtures/clusters-1/clusters.json"),
        ];
        for bytes in files {
            let clusters: Clusters = FORMAT.decode(bytes).unwrap();
            let value = |bytes: &[u8]| serde_json::from_slice::<serde_json::Value>(bytes).unwrap();
            assert_eq!(value(&FORMAT.encode(&clusters).unwrap())["Clusters"], value(bytes)["Clusters"]);
        }
    }
}
