//! Chooses the cluster for every command that works from a workstation.
//!
//! Flags come first, then the environment, and then the remembered cluster. If two of them lead to different clusters,
//! [`ExpectedCluster`] refuses the command.

use corediscover_base::shell::quote;
use corediscover_host::console::Usage;
use corediscover_host::hint::fault;
use corediscover_ssh::model::machines::{Target, parse_list};

use super::expected::{ExpectedCluster, Origin};
use super::machines::{ListSource, MachineOptions};
use super::remembered::{CLUSTER_VARIABLE, Clusters, Entry, name_in_environment};

/// The kind of command for which a cluster is selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// `fleet up`, which may form a new cluster.
    Form,
    /// `fleet up --restore`, whose machines are not those of the remembered cluster.
    Restore,
    /// The command can also use the agent of this machine, or that of `--endpoint`.
    Units,
    /// The command works over SSH.
    Machines,
    /// Like [`Purpose::Machines`], but only a cluster with the scheduler can be meant. The caller compares the cluster's id.
    Applications,
}

/// The remembered cluster that a command uses.
#[derive(Debug, Clone)]
pub struct Remembered {
    pub name: String,
    /// Whether the environment selects it, or there is no other.
    pub is_default: bool,
    /// Whether a flag or the environment has its name.
    pub(super) is_named: bool,
    pub(super) entry: Entry,
}

impl Remembered {
    /// The scheduler's cluster id, if the cluster has one.
    pub fn id(&self) -> Option<&str> {
        Some(self.entry.id.as_str()).filter(|id| !id.is_empty())
    }

    /// The id that one of its agents must confirm.
    pub fn agent_id(&self) -> Option<&str> {
        self.id().or(Some(self.entry.agent_cluster_id.as_str()).filter(|id| !id.is_empty()))
    }
}

/// Completes the options with the machines and the login of a remembered cluster. `hosts` are the machines that the command
/// names as arguments.
pub fn select(
    mut options: MachineOptions,
    purpose: Purpose,
    hosts: &[String],
) -> anyhow::Result<MachineOptions> {
    let forms = matches!(purpose, Purpose::Form | Purpose::Restore);
    if let Some(name) = &options.cluster {
        options.expected_cluster = Some(ExpectedCluster::new(name, Origin::Flag));
        // For `fleet up`, the variable has the machines that are to get this name.
        options.machines.take_if(|_| options.source == ListSource::Environment && !forms);
    }
    let name = options.expected_cluster.as_ref().map(|expected| expected.name.clone());
    let uses_agent = purpose == Purpose::Units && options.cluster.is_none() && options.uses_agent();
    if uses_agent {
        return Ok(options);
    }
    if name.is_none() && options.has_list() {
        return Ok(match owner_of_list(&options) {
            Some(entry) => with_login(options, entry),
            None => options,
        });
    }
    let clusters = Clusters::read()?;
    let is_known = name.as_ref().is_some_and(|name| clusters.get(name).is_some());
    if forms {
        // Only the flag may rename a cluster, or give a known name to a restored one.
        let is_free = options.cluster.is_some() && (!is_known || purpose == Purpose::Restore);
        options.expected_cluster = options.expected_cluster.filter(|_| !is_free).map(ExpectedCluster::or_new);
    }
    if options.has_list() && !options.vagrant && hosts.is_empty() {
        // This reports a conflict before the command does any work.
        options.targets()?;
    }
    let has_machines = options.has_list() || !hosts.is_empty();
    let owner = owner(&clusters, name.as_deref(), hosts)?;
    let chosen = match &name {
        Some(name) if is_known => Some(name.as_str()),
        // The check of the machines reports a misspelt variable.
        Some(_) if has_machines && (forms || options.cluster.is_none()) => owner,
        Some(name) => return Err(unknown(&clusters, name)),
        None if has_machines => owner,
        None => only(&clusters, purpose)?,
    };
    let Some((name, entry)) = chosen.and_then(|name| Some((name, clusters.get(name)?))) else {
        return Ok(options);
    };
    // The hosts of another cluster need that cluster's login, if the command accepts them at all.
    let login = owner.and_then(|name| clusters.get(name)).unwrap_or(entry).clone();
    if !options.has_list() {
        (options.machines, options.source) = (Some(entry.list()), ListSource::Remembered);
        if purpose == Purpose::Applications {
            options.expected_cluster = None;
        } else if hosts.is_empty() && !forms {
            options.expected_cluster.get_or_insert_with(|| ExpectedCluster::new(name, Origin::Default));
        }
    }
    let is_default = name_in_environment().map_or(clusters.clusters.len() == 1, |variable| variable == name);
    Ok(MachineOptions {
        remembered: Some(Remembered {
            name: name.to_owned(),
            is_default,
            is_named: is_known,
            entry: entry.clone(),
        }),
        ..with_login(options, login)
    })
}

/// Fills in the flags for SSH that the command line lacks.
fn with_login(options: MachineOptions, login: Entry) -> MachineOptions {
    MachineOptions {
        user: options.user.or_else(|| login.default_user()),
        identity: if options.identity.is_empty() { login.identity } else { options.identity },
        known_hosts: options.known_hosts.or(login.known_hosts),
        signing_key: options.signing_key.or(login.signing_key),
        tunnel: options.tunnel.or(login.tunnel),
        ..options
    }
}

/// The only remembered cluster that has all machines of `--machines`. That flag also works with an unreadable file of clusters.
fn owner_of_list(options: &MachineOptions) -> Option<Entry> {
    let targets = parse_list(options.machines.as_deref().filter(|_| !options.vagrant)?).ok()?;
    let clusters = Clusters::read().ok()?.clusters.into_values();
    let mut owners = clusters.filter(|entry| targets.iter().all(|target| entry.has_host(target)));
    owners.next().filter(|_| owners.next().is_none())
}

/// The cluster that has one of these hosts. Clusters behind different jump hosts can have the same addresses, so `named` takes
/// precedence. Node names are even more alike, so they count only if there is one cluster.
fn owner<'a>(
    clusters: &'a Clusters,
    named: Option<&str>,
    hosts: &[String],
) -> anyhow::Result<Option<&'a str>> {
    let targets: Vec<Target> =
        hosts.iter().flat_map(|list| list.split(',')).flat_map(Target::parse).collect();
    let has_one = |entry: &Entry| {
        targets.iter().any(|target| entry.has_host(target))
            || (clusters.clusters.len() == 1 && hosts.iter().any(|host| entry.has_node(host)))
    };
    let owners = clusters.clusters.iter().filter(|(_, entry)| has_one(entry));
    let mut owners: Vec<&str> = owners.map(|(name, _)| name.as_str()).collect();
    if named.is_some_and(|name| owners.contains(&name)) {
        owners.retain(|name| Some(*name) == named);
    }
    let is_shared = |target: &Target| {
        owners.iter().filter_map(|name| clusters.get(name)).filter(|entry| entry.has_host(target)).count() > 1
    };
    if let Some(target) = targets.iter().find(|target| is_shared(target)) {
        return Err(ambiguous(&format!(
            "{} is remembered for several clusters: {}",
            target.name,
            owners.join(", ")
        )));
    }
    Ok(owners.pop())
}

fn ambiguous(problem: &str) -> anyhow::Error {
    fault(problem, format!("select one with --cluster or {CLUSTER_VARIABLE}"))
        .context(Usage("the cluster is ambiguous"))
}

/// The cluster for a command that names none.
fn only(clusters: &Clusters, purpose: Purpose) -> anyhow::Result<Option<&str>> {
    let can_be_meant = |entry: &Entry| purpose != Purpose::Applications || !entry.id.is_empty();
    let mut names: Vec<&str> = clusters.clusters.keys().map(String::as_str).collect();
    if clusters.clusters.values().any(can_be_meant) {
        names.retain(|name| clusters.get(name).is_some_and(can_be_meant));
    }
    if names.len() > 1 {
        return Err(ambiguous(&format!("several clusters are remembered: {}", names.join(", "))));
    }
    Ok(names.pop())
}

pub(super) fn unknown(clusters: &Clusters, name: &str) -> anyhow::Error {
    let names: Vec<&str> = clusters.clusters.keys().map(String::as_str).collect();
    let known =
        if names.is_empty() { String::new() } else { format!("use one of {}, or ", names.join(", ")) };
    fault(
        format!("no cluster is remembered as `{name}`"),
        format!(
            "{known}run `corediscover cluster add --cluster {} HOST` with one of its machines",
            quote(name)
        ),
    )
}
