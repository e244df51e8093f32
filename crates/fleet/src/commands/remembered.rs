//! The clusters that `fleet up` remembers on the workstation, so that later commands need no list of machines.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;

use anyhow::Context as _;
use corediscover_host::console::Console;
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, read_at_most, write_atomic};
use corediscover_host::hint::causes;
use corediscover_host::versioned::Format;
use corediscover_ssh::model::machines::{SSH_PORT, Target};
use serde::{Deserialize, Serialize};

use super::connected::Fleet;
use super::machines::{ListSource, MACHINES_VARIABLE, MachineOptions};
use crate::{Machine, on_all};

/// The variable that provides the default for `--cluster`.
pub const CLUSTER_VARIABLE: &str = "COREDISCOVER_CLUSTER";
const FORMAT: Format = Format::new(1);
const FILE_BYTES_MAX: u64 = 1 << 20;
const FIRST_NAME: &str = "default";

/// The machines of one cluster, and the flags with which `fleet up` reached them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Entry {
    /// The scheduler's cluster id; empty for a cluster without the scheduler.
    #[serde(rename = "ID")]
    pub(super) id: String,
    /// `[user@]host[:port]`, by machine-id.
    pub(super) machines: BTreeMap<String, String>,
    /// The node names, by machine-id. Release 0.4 ignores and omits them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) nodes: BTreeMap<String, String>,
    /// The hosts of the machines that have left, by node name. A client also leaves while it reboots, and must then be found
    /// under its host again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) departed: BTreeMap<String, String>,
    pub(super) user: Option<String>,
    pub(super) identity: Vec<PathBuf>,
    pub(super) known_hosts: Option<PathBuf>,
    pub(super) signing_key: Option<PathBuf>,
    pub(super) tunnel: Option<String>,
}

/// Whether two entries have the same host and port, for any users.
pub(super) fn is_same_host(one: &Target, other: &Target) -> bool {
    one.host.eq_ignore_ascii_case(&other.host)
        && one.port.unwrap_or(SSH_PORT) == other.port.unwrap_or(SSH_PORT)
}

impl Entry {
    fn of(fleet: &Fleet, options: &MachineOptions) -> Self {
        let absolute = |path: &PathBuf| std::path::absolute(path).ok();
        let by_id = |value: fn(&Machine) -> String| {
            let direct =
                fleet.machines.iter().filter(|machine| !fleet.indirect.contains(&machine.survey.machine_id));
            direct.map(|machine| (machine.survey.machine_id.clone(), value(machine))).collect()
        };
        Self {
            id: String::new(),
            machines: by_id(|machine| machine.target.spoken()),
            nodes: by_id(|machine| machine.survey.node_name()),
            departed: BTreeMap::new(),
            user: options.user.clone(),
            identity: options.identity.iter().filter_map(absolute).collect(),
            known_hosts: options.known_hosts.as_ref().and_then(absolute),
            signing_key: options.signing_key.as_ref().and_then(absolute),
            tunnel: options.tunnel.clone(),
        }
    }

    /// The machines as a value of `--machines`, in the order of their names.
    pub(super) fn list(&self) -> String {
        Vec::from_iter(self.machines.values().map(String::as_str).collect::<BTreeSet<_>>()).join(",")
    }

    pub(super) fn has_machine(&self, machine_id: &str) -> bool {
        self.machines.contains_key(machine_id)
    }

    pub(super) fn machine_id_of(&self, target: &Target) -> Option<&str> {
        let is_meant = |known: &str| Target::parse(known).is_ok_and(|known| is_same_host(&known, target));
        self.machines.iter().find(|(_, known)| is_meant(known)).map(|(id, _)| id.as_str())
    }

    pub(super) fn has_host(&self, target: &Target) -> bool {
        self.machine_id_of(target).is_some()
    }

    pub(super) fn target_of_node(&self, node: &str) -> Option<Target> {
        let (id, _) = self.nodes.iter().find(|(_, name)| *name == node)?;
        Target::parse(self.machines.get(id)?).ok()
    }

    fn has_id_of(&self, other: &Self) -> bool {
        !self.id.is_empty() && self.id == other.id
    }

    fn shares_machines(&self, other: &Self) -> bool {
        self.machines.keys().any(|id| other.has_machine(id))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Clusters {
    pub(super) clusters: BTreeMap<String, Entry>,
}

impl Clusters {
    fn path() -> anyhow::Result<PathBuf> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let directory = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
        Ok(directory.context("HOME is not set")?.join("corediscover/clusters.json"))
    }

    pub(super) fn read() -> anyhow::Result<Self> {
        let Ok(path) = Self::path() else { return Ok(Self::default()) };
        let Some(bytes) = read_at_most(&path, FILE_BYTES_MAX)? else { return Ok(Self::default()) };
        let advice = "delete the file, and run `corediscover cluster add HOST` for each cluster";
        FORMAT.decode(&bytes).map_err(|error| error.about(&path, advice))
    }

    /// Changes the file. The lock keeps two commands from losing one another's change.
    pub(super) fn update<T>(change: impl FnOnce(&mut Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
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

    pub(super) fn get(&self, name: &str) -> Option<&Entry> {
        self.clusters.get(name)
    }

    pub(super) fn name_of(&self, is_wanted: impl Fn(&Entry) -> bool) -> Option<&str> {
        self.clusters.iter().find(|(_, entry)| is_wanted(entry)).map(|(name, _)| name.as_str())
    }

    /// Whether `entry` can be stored as `name` without renaming or replacing a remembered cluster. A variable stays in a shell
    /// for a long time, so only the flag may do that.
    fn is_vacant(&self, name: &str, entry: &Entry, is_restored: bool) -> bool {
        let is_same = |old: &Entry| (old.has_id_of(entry) && !is_restored) || old.shares_machines(entry);
        self.get(name).is_none() && self.name_of(is_same).is_none()
    }

    /// Stores an entry, and returns its name. A cluster that was rebuilt on the same machines keeps its name.
    fn insert(&mut self, wanted: Option<&str>, mut entry: Entry) -> String {
        // A restored cluster has the id of its original, so shared machines are the better evidence.
        let known = self.name_of(|old| old.shares_machines(&entry));
        let known = known.or_else(|| self.name_of(|old| old.has_id_of(&entry))).map(str::to_owned);
        let old = known.as_ref().and_then(|name| self.clusters.remove(name));
        if let Some(mut old) = old.filter(|old| old.id == entry.id || old.id.is_empty()) {
            // A reinstalled machine has a new machine-id.
            old.machines.retain(|_, target| !entry.machines.values().any(|new| new == target));
            old.machines.append(&mut entry.machines);
            old.nodes.append(&mut entry.nodes);
            old.nodes.retain(|id, _| old.machines.contains_key(id));
            old.departed.retain(|node, _| !old.nodes.values().any(|name| name == node));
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
    fn insert_restored(&mut self, wanted: Option<&str>, entry: Entry) -> String {
        // With several candidates, the original is unknown, so only shared machines select an entry.
        let is_ambiguous = self.clusters.values().filter(|old| old.id == entry.id).count() > 1;
        let id = if is_ambiguous { String::new() } else { entry.id.clone() };
        let name = wanted.map_or_else(|| self.insert(None, Entry { id, ..entry.clone() }), str::to_owned);
        self.clusters.insert(name.clone(), entry);
        name
    }
}

/// The value of [`CLUSTER_VARIABLE`], unless it is empty.
pub(super) fn name_in_environment() -> Option<String> {
    std::env::var_os(CLUSTER_VARIABLE)
        .filter(|name| !name.is_empty())
        .map(|name| name.to_string_lossy().into_owned())
}

/// The names of the remembered clusters; none if they cannot be read.
pub fn names() -> Vec<String> {
    Clusters::read().map(|all| all.clusters.into_keys().collect()).unwrap_or_default()
}

/// Remembers the connected machines, and returns the cluster's name.
pub(super) fn store(
    fleet: &Fleet,
    options: &MachineOptions,
    is_restored: bool,
    output: &mut dyn Console,
) -> anyhow::Result<String> {
    let mut entry = Entry::of(fleet, options);
    for (machine, node) in fleet.machines.iter().zip(on_all(&fleet.machines, Machine::node, |_, _| {})) {
        if let Some((saved, node)) = entry.nodes.get_mut(&machine.survey.machine_id).zip(node) {
            *saved = node;
        }
    }
    if fleet.has_scheduler() {
        entry.id = fleet.cluster().overview()?.cluster;
    }
    Clusters::update(|clusters| {
        let variable = name_in_environment().filter(|name| clusters.is_vacant(name, &entry, is_restored));
        let name = options.cluster.as_deref().or(variable.as_deref());
        let name =
            if is_restored { clusters.insert_restored(name, entry) } else { clusters.insert(name, entry) };
        announce(clusters, &name, output);
        Ok(name)
    })
}

/// Adds machines that a colleague has set up, so that the cluster stays reachable when the remembered ones are gone.
pub(super) fn learn(options: &MachineOptions, machines: &[&Machine]) {
    let Some(cluster) = options
        .remembered
        .as_ref()
        .filter(|_| options.source == ListSource::Remembered && !machines.is_empty())
    else {
        return;
    };
    let learned = Clusters::update(|clusters| {
        if let Some(entry) = clusters.clusters.get_mut(&cluster.name) {
            for Machine { target, survey, .. } in machines {
                // A replacement may have the address of a machine that is still remembered.
                entry
                    .machines
                    .retain(|_, known| Target::parse(known).is_ok_and(|known| !is_same_host(&known, target)));
                entry.machines.entry(survey.machine_id.clone()).or_insert_with(|| target.spoken());
                entry.nodes.insert(survey.machine_id.clone(), survey.node_name());
                entry.departed.retain(|_, host| *host != target.spoken());
            }
        }
        Ok(())
    });
    // With a read-only home directory, the next command finds these machines again.
    drop(learned);
}

/// Makes the hints that follow select the cluster by its name.
fn announce(clusters: &Clusters, name: &str, output: &mut dyn Console) {
    let is_default = name_in_environment().map_or(clusters.clusters.len() == 1, |variable| variable == name);
    let is_overridden = std::env::var_os(MACHINES_VARIABLE).is_some_and(|list| !list.is_empty());
    output.use_cluster(name, is_default && !is_overridden);
}

/// Remembers the machines after `fleet up`. A failure is only a warning, because the cluster works anyway.
pub(super) fn remember(
    fleet: &Fleet,
    options: &MachineOptions,
    is_restored: bool,
    output: &mut dyn Console,
) -> Option<String> {
    // The addresses of Vagrant's machines are valid only in its directory.
    if options.vagrant || options.no_scheduler {
        return None;
    }
    store(fleet, options, is_restored, output).inspect_err(|error| warn(error, output)).ok()
}

/// Remembers a new cluster before it has formed, so that the commands which repair it find its machines. It replaces no entry.
pub(super) fn remember_unfinished(fleet: &Fleet, options: &MachineOptions, output: &mut dyn Console) {
    if options.vagrant || options.no_scheduler {
        return;
    }
    let entry = Entry::of(fleet, options);
    let stored = Clusters::update(|clusters| {
        let wanted = options.cluster.clone().or_else(name_in_environment);
        let known = clusters.name_of(|old| old.shares_machines(&entry)).map(str::to_owned);
        let name = match known.or_else(|| wanted.clone().filter(|name| clusters.get(name).is_some())) {
            Some(name) => name,
            None => clusters.insert(wanted.as_deref(), entry),
        };
        announce(clusters, &name, output);
        Ok(())
    });
    // The end of `fleet up` tries again, and warns if that fails too.
    drop(stored);
}

fn warn(error: &anyhow::Error, output: &mut dyn Console) {
    output.note(&format!(
        "warning: cannot remember the machines, so later commands need --machines: {}",
        causes(error)
    ));
}

/// Forgets a machine that has left its cluster.
pub(super) fn forget(machine_id: &str, output: &mut dyn Console) {
    let remove = |clusters: &mut Clusters| {
        clusters.clusters.retain(|_, entry| {
            entry.departed.extend(entry.nodes.remove(machine_id).zip(entry.machines.remove(machine_id)));
            !entry.machines.is_empty()
        });
        Ok(())
    };
    let is_known =
        Clusters::read().map(|clusters| clusters.name_of(|entry| entry.has_machine(machine_id)).is_some());
    if let Err(error) = is_known.and_then(|is_known| if is_known { Clusters::update(remove) } else { Ok(()) })
    {
        output.note(&format!("warning: cannot update the remembered clusters: {}", causes(&error)));
    }
}

#[cfg(test)]
mod tests {
    use super::{Clusters, Entry, FORMAT};

    fn entry(id: &str, machines: &[&str]) -> Entry {
        let machines = machines.iter().map(|name| (format!("id-{name}"), (*name).to_owned()));
        Entry { id: id.to_owned(), machines: machines.collect(), ..Entry::default() }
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
        assert!(clusters.is_vacant("staging", &entry("two", &["x"]), false));
        assert!(clusters.is_vacant("drill", &entry("one", &["x"]), true));
        assert!(!clusters.is_vacant("staging", &entry("one", &["b"]), false));
        assert!(!clusters.is_vacant("staging", &entry("rebuilt", &["a"]), false));
        assert!(!clusters.is_vacant("live", &entry("two", &["x"]), false));
    }

    #[test]
    fn file_in_format_1_is_read_whole() {
        let files: [&[u8]; 2] = [
            include_bytes!("../../../../tests/fixtures/apps-1/clusters.json"),
            include_bytes!("../../../../tests/fixtures/clusters-1/clusters.json"),
        ];
        for bytes in files {
            let clusters: Clusters = FORMAT.decode(bytes).unwrap();
            let value = |bytes: &[u8]| serde_json::from_slice::<serde_json::Value>(bytes).unwrap();
            assert_eq!(value(&FORMAT.encode(&clusters).unwrap())["Clusters"], value(bytes)["Clusters"]);
        }
    }
}
