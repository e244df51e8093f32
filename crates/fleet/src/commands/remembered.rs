//! The clusters that `fleet up` remembers on the workstation, so that `deploy` and `app` need no list of machines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::console::{Console, Usage};
use corediscover_host::files::{MODE_PRIVATE, create_private_folder, read_at_most, write_atomic};
use corediscover_host::hint::{causes, fault};
use corediscover_host::versioned::Format;
use corediscover_ssh::model::machines::{SSH_PORT, Target};
use serde::{Deserialize, Serialize};

use super::connected::Fleet;
use super::machines::MachineOptions;

/// The variable that provides the default for `--cluster`.
pub const CLUSTER_VARIABLE: &str = "COREDISCOVER_CLUSTER";
const FORMAT: Format = Format::new(1);
const FILE_BYTES_MAX: u64 = 1 << 20;
const FIRST_NAME: &str = "default";

/// The machines of one cluster, and the flags with which `fleet up` reached them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Entry {
    /// The scheduler's cluster id.
    #[serde(rename = "ID")]
    pub(super) id: String,
    /// `[user@]host[:port]`, by machine-id.
    machines: BTreeMap<String, String>,
    user: Option<String>,
    identity: Vec<PathBuf>,
    known_hosts: Option<PathBuf>,
    signing_key: Option<PathBuf>,
    tunnel: Option<String>,
}

impl Entry {
    pub(super) fn has_machine(&self, machine_id: &str) -> bool {
        self.machines.contains_key(machine_id)
    }

    /// Whether a machine is remembered with this host and port, for any user.
    pub(super) fn has_host(&self, target: &Target) -> bool {
        let address = |target: &Target| (target.host.to_ascii_lowercase(), target.port.unwrap_or(SSH_PORT));
        self.machines
            .values()
            .any(|known| Target::parse(known).is_ok_and(|known| address(&known) == address(target)))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Clusters {
    clusters: BTreeMap<String, Entry>,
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
        let advice = "delete the file, and run `corediscover fleet up HOST...` again";
        FORMAT.decode(&bytes).map_err(|error| error.about(&path, advice))
    }

    fn write(&self) -> anyhow::Result<()> {
        let path = Self::path()?;
        path.parent().map(create_private_folder).transpose()?;
        write_atomic(&path, &FORMAT.encode(self)?, MODE_PRIVATE)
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
        let is_same = |old: &Entry| {
            (old.id == entry.id && !is_restored) || entry.machines.keys().any(|id| old.has_machine(id))
        };
        self.get(name).is_none() && self.name_of(is_same).is_none()
    }

    /// Stores an entry, and returns its name. A cluster that was rebuilt on the same machines keeps its name.
    fn insert(&mut self, wanted: Option<&str>, mut entry: Entry) -> String {
        // A restored cluster has the id of its original, so shared machines are the better evidence.
        let shares_machines =
            |old: &Entry| old.machines.keys().any(|machine| entry.machines.contains_key(machine));
        let by_id = || self.clusters.iter().find(|(_, old)| old.id == entry.id);
        let known = self
            .clusters
            .iter()
            .find(|(_, old)| shares_machines(old))
            .or_else(by_id)
            .map(|(name, _)| name.clone());
        let old = known.as_ref().and_then(|name| self.clusters.remove(name));
        if let Some(mut old) = old.filter(|old| old.id == entry.id) {
            // A reinstalled machine has a new machine-id.
            old.machines.retain(|_, target| !entry.machines.values().any(|new| new == target));
            old.machines.append(&mut entry.machines);
            entry.machines = old.machines;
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

    fn select(&self, name: Option<&str>) -> anyhow::Result<Option<&Entry>> {
        let names = self.clusters.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        match name {
            Some(name) => self.clusters.get(name).map(Some).ok_or_else(|| {
                let known = if names.is_empty() { String::new() } else { format!("use one of {names}, or ") };
                fault(
                    format!("no cluster is remembered as `{name}`"),
                    format!("{known}run `corediscover fleet up --cluster NAME HOST...`"),
                )
            }),
            None if self.clusters.len() > 1 => Err(fault(
                format!("several clusters are remembered: {names}"),
                format!("select one with --cluster or {CLUSTER_VARIABLE}"),
            )
            .context(Usage("the cluster is ambiguous"))),
            None => Ok(self.clusters.values().next()),
        }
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

/// Completes the options from a remembered cluster, unless they list machines. Also returns that cluster's id.
pub fn recall(
    options: MachineOptions,
    name: Option<&str>,
) -> anyhow::Result<(MachineOptions, Option<String>)> {
    if options.are_named() || (options.has_list() && name.is_none()) {
        return Ok((options, None));
    }
    let clusters = Clusters::read()?;
    let Some(entry) = clusters.select(name)?.cloned() else { return Ok((options, None)) };
    // Only a connection can show whether hosts that are not remembered belong to the cluster.
    let needs_check = options.expected_cluster.is_some()
        && options.has_list()
        && !options.targets()?.targets.iter().all(|target| entry.has_host(target));
    let remembered = entry.machines.into_values().collect::<Vec<_>>().join(",");
    let options = MachineOptions {
        machines: if needs_check { options.machines } else { Some(remembered) },
        expected_cluster: options.expected_cluster.filter(|_| needs_check),
        user: options.user.or(entry.user),
        identity: if options.identity.is_empty() { entry.identity } else { options.identity },
        known_hosts: options.known_hosts.or(entry.known_hosts),
        signing_key: options.signing_key.or(entry.signing_key),
        tunnel: options.tunnel.or(entry.tunnel),
        ..options
    };
    Ok((options, Some(entry.id)))
}

/// Selects the remembered cluster for a read-only command that was given no machines. If that is not possible, the
/// options stay as they are, and the command asks for `--machines`.
pub(super) fn or_remembered(options: &MachineOptions, hosts: &[String]) -> MachineOptions {
    if !hosts.is_empty() || options.has_list() || options.uses_agent() {
        return options.clone();
    }
    let name = name_in_environment();
    recall(options.clone(), name.as_deref()).map_or_else(|_| options.clone(), |(recalled, _)| recalled)
}

/// Remembers the machines after `fleet up`. A failure is only a warning, because the cluster works anyway.
pub(super) fn remember(
    fleet: &Fleet,
    options: &MachineOptions,
    name: Option<&str>,
    is_restored: bool,
    output: &mut dyn Console,
) -> Option<String> {
    let absolute = |path: &PathBuf| std::path::absolute(Path::new(path)).ok();
    let store = || {
        let machines = fleet.machines.iter().map(|one| (one.survey.machine_id.clone(), one.target.spoken()));
        let entry = Entry {
            id: fleet.cluster().overview()?.cluster,
            machines: machines.collect(),
            user: options.user.clone(),
            identity: options.identity.iter().filter_map(absolute).collect(),
            known_hosts: options.known_hosts.as_ref().and_then(absolute),
            signing_key: options.signing_key.as_ref().and_then(absolute),
            tunnel: options.tunnel.clone(),
        };
        let mut clusters = Clusters::read()?;
        let variable = name_in_environment().filter(|name| clusters.is_vacant(name, &entry, is_restored));
        let name = name.or(variable.as_deref());
        let name =
            if is_restored { clusters.insert_restored(name, entry) } else { clusters.insert(name, entry) };
        clusters.write().map(|()| name)
    };
    let warn = |error: &anyhow::Error| {
        output.note(&format!(
            "warning: cannot remember the machines, so `deploy` and `app` need --machines: {}",
            causes(error)
        ));
    };
    store().inspect_err(warn).ok()
}

/// Forgets a machine that `fleet down` has removed.
pub(super) fn forget(machine_id: &str, output: &mut dyn Console) {
    let update = |before: Clusters| {
        let mut after = before.clone();
        after.clusters.retain(|_, entry| {
            entry.machines.remove(machine_id);
            !entry.machines.is_empty()
        });
        if after == before { Ok(()) } else { after.write() }
    };
    if let Err(error) = Clusters::read().and_then(update) {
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
    fn added_machines_join_their_cluster_and_a_second_cluster_must_be_named() {
        let mut clusters = Clusters::default();
        assert_eq!(clusters.insert(None, entry("one", &["a", "b"])), "default");
        assert_eq!(clusters.insert(Some("live"), entry("one", &["a", "c"])), "live");
        assert_eq!(clusters.select(None).unwrap(), Some(&entry("one", &["a", "b", "c"])));
        assert_eq!(clusters.insert(None, entry("two", &["x"])), "default");
        assert!(clusters.select(None).is_err() && clusters.select(Some("other")).is_err());
        assert_eq!(clusters.insert(None, entry("rebuilt", &["a"])), "live");
        assert_eq!(clusters.select(Some("live")).unwrap(), Some(&entry("rebuilt", &["a"])));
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
        let bytes = include_bytes!("../../../../tests/fixtures/apps-1/clusters.json");
        let clusters: Clusters = FORMAT.decode(bytes).unwrap();
        let value = |bytes: &[u8]| serde_json::from_slice::<serde_json::Value>(bytes).unwrap();
        assert_eq!(value(&FORMAT.encode(&clusters).unwrap())["Clusters"], value(bytes)["Clusters"]);
    }
}
