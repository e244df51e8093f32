//! Keeps a command away from every cluster except the remembered one that was selected.
//!
//! Other variables, the local agent and positional hosts can all lead to another cluster. The host names are compared first,
//! which needs no connection. A machine can have several names, so the machine-ids and the cluster id are compared as well.

use corediscover_base::shell::quote;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::console::Usage;
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::transport::AgentTransport;
use corediscover_ssh::model::machines::Target;

use super::machines::MACHINES_VARIABLE;
use super::relay::SshRelay;
use super::remembered::{CLUSTER_VARIABLE, Clusters, Entry, name_in_environment};
use crate::Machine;

/// How a remembered cluster was selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Flag,
    Environment,
    /// It is the only one, or it has a host that the command names.
    Default,
}

#[derive(Debug, Clone)]
pub struct ExpectedCluster {
    pub(super) name: String,
    origin: Origin,
    /// Whether the command may form the cluster, which then need not be remembered yet.
    may_be_new: bool,
    /// Whether `--endpoint` is on the command line, so that only the machines are checked.
    has_explicit_agent: bool,
}

/// The identity of a connected machine.
struct Reached<'a> {
    name: &'a str,
    machine_id: &'a str,
    has_agent: bool,
}

/// The identity of a cluster, as its scheduler reports it.
struct Reported {
    id: String,
    machine_ids: Vec<String>,
}

impl From<Overview> for Reported {
    fn from(overview: Overview) -> Self {
        let machine_ids = overview.machines.values().map(|machine| machine.machine_id.clone()).collect();
        Self { id: overview.cluster, machine_ids }
    }
}

impl Reported {
    /// A restored cluster has the id of its original, so it must also have a remembered machine.
    fn matches(&self, entry: &Entry) -> bool {
        (self.id == entry.id || entry.id.is_empty())
            && self.machine_ids.iter().any(|id| entry.has_machine(id))
    }
}

/// Refuses a machine that someone has moved from the cluster of `overview` to another one. A machine that is only missing
/// from the overview may still be joining.
pub(super) fn refuse_moved(machines: &[Machine], overview: &Overview) -> anyhow::Result<()> {
    let is_member = |id: &str| overview.machines.values().any(|view| view.machine_id == id);
    for machine in machines {
        if !machine.survey.has_scheduler || !machine.has_agent() || is_member(&machine.survey.machine_id) {
            continue;
        }
        let Ok(own) = Cluster::new(SshRelay::new(std::slice::from_ref(machine))).overview() else { continue };
        if !own.machines.is_empty() && !own.machines.values().any(|view| is_member(&view.machine_id)) {
            let (name, host) = (&machine.target.name, machine.target.spoken());
            return Err(fault(
                format!("{name} does not belong to the same cluster as the other machines"),
                format!(
                    "if it was moved, `corediscover cluster add {}` remembers it with its new cluster",
                    quote(&host)
                ),
            ));
        }
    }
    Ok(())
}

impl ExpectedCluster {
    /// Returns `None` if the variable is unset or empty.
    pub fn from_environment(has_explicit_agent: bool) -> Option<Self> {
        name_in_environment().map(|name| Self { has_explicit_agent, ..Self::new(&name, Origin::Environment) })
    }

    pub(super) fn new(name: &str, origin: Origin) -> Self {
        Self { name: name.to_owned(), origin, may_be_new: false, has_explicit_agent: false }
    }

    pub(super) fn or_new(self) -> Self {
        Self { may_be_new: true, ..self }
    }

    /// Refuses the hosts that are remembered only for another cluster.
    pub(super) fn check_targets(&self, targets: &[Target]) -> anyhow::Result<()> {
        let clusters = Clusters::read()?;
        let entry = self.entry(&clusters)?;
        for target in targets.iter().filter(|target| !entry.is_some_and(|entry| entry.has_host(target))) {
            if let Some(other) = clusters.name_of(|entry| entry.has_host(target)) {
                return Err(self.conflict(&format!("{} belongs to `{other}`", target.name)));
            }
        }
        Ok(())
    }

    /// Refuses the machines unless they are known to belong to the cluster.
    pub(super) fn check_machines(&self, machines: &[Machine]) -> anyhow::Result<()> {
        let reached: Vec<_> = machines
            .iter()
            .map(|machine| Reached {
                name: &machine.target.name,
                machine_id: &machine.survey.machine_id,
                has_agent: machine.has_agent(),
            })
            .collect();
        // Without a leader, each attempt costs a timeout. One is enough if all machines are remembered.
        let mut overview = None;
        let report = |is_needed: bool| {
            let first = machines.iter().position(|machine| machine.survey.has_scheduler)?;
            let relays = if is_needed { machines } else { &machines[first..=first] };
            overview = Cluster::new(SshRelay::new(relays)).overview().ok();
            overview.clone().map(Reported::from)
        };
        self.compare(&Clusters::read()?, &reached, report)?;
        overview.iter().try_for_each(|overview| refuse_moved(machines, overview))
    }

    /// Refuses an agent of another cluster.
    pub(super) fn check_agent(&self, agent: &AgentTransport) -> anyhow::Result<()> {
        if self.has_explicit_agent {
            return Ok(());
        }
        let clusters = Clusters::read()?;
        let Some(entry) = self.entry(&clusters)? else { return Ok(()) };
        if Reported::from(Cluster::new(agent).overview()?).matches(entry) {
            return Ok(());
        }
        Err(self.conflict("the local agent, or the one in FLEETCTL_ENDPOINT, belongs to another cluster"))
    }

    /// `report` queries the scheduler. Its argument is true if some machine cannot be accepted without the response.
    fn compare(
        &self,
        clusters: &Clusters,
        machines: &[Reached<'_>],
        report: impl FnOnce(bool) -> Option<Reported>,
    ) -> anyhow::Result<()> {
        let entry = self.entry(clusters)?;
        let is_remembered =
            |machine: &Reached<'_>| entry.is_some_and(|entry| entry.has_machine(machine.machine_id));
        for machine in machines.iter().filter(|machine| !is_remembered(machine)) {
            if let Some(other) = clusters.name_of(|entry| entry.has_machine(machine.machine_id)) {
                return Err(self.conflict(&format!("{} belongs to `{other}`", machine.name)));
            }
        }
        let Some(entry) = entry else { return Ok(()) };
        // `fleet up` refuses the members of two clusters by itself, and records the new id of a rebuilt cluster.
        let is_blank = !machines.iter().any(|machine| machine.has_agent);
        if self.may_be_new && (is_blank || machines.iter().any(is_remembered)) {
            return Ok(());
        }
        let reported = report(!machines.iter().all(is_remembered));
        if reported.as_ref().is_some_and(|reported| !reported.matches(entry)) {
            return Err(self.conflict("the selected machines belong to another cluster"));
        }
        let members = reported.map_or_default(|reported| reported.machine_ids);
        let is_member = |machine: &Reached<'_>| {
            is_remembered(machine) || members.iter().any(|id| id == machine.machine_id)
        };
        // A list may include a blank machine that is about to be added.
        let has_member = machines.iter().any(is_member);
        match machines.iter().find(|machine| !is_member(machine) && (machine.has_agent || !has_member)) {
            Some(machine) => Err(self.conflict(&format!("{} is not known to belong to it", machine.name))),
            None => Ok(()),
        }
    }

    /// Returns `None` only for a cluster that the command may form.
    fn entry<'a>(&self, clusters: &'a Clusters) -> anyhow::Result<Option<&'a Entry>> {
        match clusters.get(&self.name) {
            None if !self.may_be_new => Err(self.conflict("no cluster is remembered under that name")),
            entry => Ok(entry),
        }
    }

    fn conflict(&self, reason: &str) -> anyhow::Error {
        let name = &self.name;
        let flag = if self.may_be_new { "--cluster" } else { "--machines" };
        match self.origin {
            Origin::Environment => fault(
                format!("{CLUSTER_VARIABLE} names `{name}`, but {reason}"),
                format!(
                    "correct or unset {CLUSTER_VARIABLE} or {MACHINES_VARIABLE}, or override them with {flag}"
                ),
            ),
            Origin::Flag => fault(
                format!("--cluster names `{name}`, but {reason}"),
                "`corediscover cluster list` shows the remembered clusters and their machines",
            ),
            Origin::Default => fault(
                format!("this computer remembers the cluster `{name}`, but {reason}"),
                format!("if the cluster was rebuilt, run `corediscover cluster forget {}` and `corediscover cluster add HOST`", quote(name)),
            ),
        }
        .context(Usage("the cluster is ambiguous"))
    }
}

#[cfg(test)]
mod tests {
    use super::{Clusters, ExpectedCluster, Origin, Reached, Reported};

    /// Machines whose names begin with `blank` have no agent. `reported` is the cluster id, followed by its machines.
    fn accepts(name: &str, may_be_new: bool, machines: &[&str], reported: &[&str]) -> bool {
        let clusters: Clusters = serde_json::from_value(serde_json::json!({"Clusters": {
            "production": {"ID": "P", "Machines": {"p1": "p1"}},
            "staging": {"ID": "S", "Machines": {"s1": "s1", "s2": "s2"}},
        }}))
        .unwrap();
        let has_agent = |id: &str| !id.starts_with("blank");
        let machines: Vec<_> = machines
            .iter()
            .map(|id| Reached { name: "alias", machine_id: id, has_agent: has_agent(id) })
            .collect();
        let reported = reported.split_first().map(|(id, machines)| Reported {
            id: (*id).to_owned(),
            machine_ids: machines.iter().map(|id| (*id).to_owned()).collect(),
        });
        let expected = ExpectedCluster { may_be_new, ..ExpectedCluster::new(name, Origin::Environment) };
        expected.compare(&clusters, &machines, |_| reported).is_ok()
    }

    #[test]
    fn members_are_accepted_under_any_host_name() {
        assert!(accepts("staging", false, &["s1", "s2"], &["S", "s1", "s2"]));
        assert!(accepts("staging", false, &["s1"], &[]), "the cluster has no leader");
        assert!(accepts("staging", false, &["s3"], &["S", "s1", "s3"]), "a colleague has added s3");
        assert!(accepts("staging", false, &["s1", "blank"], &["S", "s1"]));
    }

    #[test]
    fn machines_of_another_or_an_unknown_cluster_are_refused() {
        assert!(!accepts("staging", false, &["p1"], &[]));
        assert!(!accepts("staging", false, &["x1"], &["X", "x1"]));
        assert!(!accepts("staging", false, &["x1"], &[]));
        assert!(!accepts("staging", false, &["blank"], &[]));
        assert!(!accepts("staging", false, &["s1", "x1"], &["S", "s1"]));
        assert!(
            !accepts("staging", false, &["x1"], &["S", "x1"]),
            "x1 was restored from a snapshot of staging"
        );
        assert!(!accepts("staging", false, &["s1"], &["P", "p1", "s1"]), "a colleague has moved s1");
        assert!(!accepts("stagin", false, &["s1"], &["S", "s1"]));
    }

    #[test]
    fn fleet_up_may_form_or_extend_the_cluster_but_not_change_another() {
        assert!(accepts("new", true, &["blank"], &[]));
        assert!(accepts("new", true, &["x1"], &["X", "x1"]));
        assert!(accepts("staging", true, &["blank"], &[]));
        assert!(accepts("staging", true, &["s1", "blank"], &["rebuilt", "s1"]));
        assert!(!accepts("new", true, &["p1"], &["P", "p1"]));
        assert!(!accepts("staging", true, &["x1"], &["X", "x1"]));
    }
}
