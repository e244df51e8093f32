//! Checks a plan against the data on the machines, and lets their guards accept new data.
//!
//! These checks refuse a command before it stops anything. They can be outrun, so each machine checks again at every start.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use corediscover_catalog::schedule::application::outdated_copy_advice;
use corediscover_catalog::schedule::rows::Presence;
use corediscover_scheduler::model::guard::{CopyReport, CopyState, Request};
use corediscover_scheduler::model::unit_data::Store;

use super::remote::Remote;
use super::{Reporter, refusal};
use crate::model::adoption::Adoption;
use crate::model::data::{Claim, DataOptions, FirstContent, recorded_data_problem};
use crate::model::local::DATA_DIRECTORY;
use crate::model::pinning::{Findings, Group};
use crate::model::plan::{PinnedGroup, Plan};
use crate::model::snapshot::Snapshot;
use crate::model::target::Target;
use crate::model::unit::anchor_name;
use crate::model::{Problem, machine_request};

pub(super) struct DataCheck<'a> {
    pub remote: &'a Remote<'a>,
    pub target: &'a Target,
    pub snapshot: &'a Snapshot,
    pub options: &'a DataOptions,
    pub adoption: Option<&'a Adoption>,
}

impl DataCheck<'_> {
    fn is_waived(&self, group: &Group) -> bool {
        group.services().any(|service| self.options.without_data.contains(service))
    }

    fn anchor(&self, store: &Store) -> String {
        anchor_name(&self.target.application, store)
    }

    fn waiver(group: &Group) -> String {
        format!(
            "To start with what the machine has, run `corediscover deploy --without-data {}`",
            group.services().next().unwrap_or_default()
        )
    }

    /// Searches the machines for the data that no pin records.
    pub(super) fn search(&self, plan: &Plan, warnings: &mut Vec<String>) -> anyhow::Result<Findings> {
        let Self { remote, target, snapshot, .. } = self;
        let stores = plan.unrecorded_stores(target, snapshot);
        let mut findings = remote.find_stores(&snapshot.overview, &target.application, &stores)?;
        if let Some(adoption) = self.adoption {
            for copies in findings.values_mut() {
                copies.retain(|node, _| *node == adoption.node);
                for copy in copies.values_mut() {
                    copy.users.retain(|user| !adoption.has_container(user));
                }
            }
        }
        for group in plan.groups(target) {
            let stores: Vec<Store> = group.unrecorded(snapshot).cloned().collect();
            if !stores.is_empty() && !self.is_waived(&group) {
                for store in stores.iter().filter(|_| self.adoption.is_none()) {
                    self.require_all_machines(&group, store, warnings)?;
                }
                self.apply_records(&group, &stores, &mut findings)?;
            }
        }
        for (store, copies) in &findings {
            // The data of an adoption is expected to exist.
            let surprising = copies.iter().filter(|(_, copy)| copy.is_outdated || self.adoption.is_none());
            warnings.extend(surprising.map(|(node, copy)| {
                if copy.is_outdated {
                    format!("warning: {node} has an outdated copy of {store} from before a move, which is not used")
                } else {
                    format!("note: {store} already exists on {node}")
                }
            }));
        }
        for (store, content) in self.options.first_contents.iter().filter(|(store, _)| stores.contains(store))
        {
            if let FirstContent::Changed(file) = content {
                findings.entry(store.clone()).or_default().entry(file.node.clone()).or_default();
            }
        }
        Ok(findings)
    }

    fn require_all_machines(
        &self,
        group: &Group,
        store: &Store,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let searched = self.remote.nodes(&self.snapshot.overview);
        let machines = self.snapshot.overview.machines.iter();
        for (node, machine) in machines.filter(|(node, _)| !searched.contains_key(*node)) {
            // `app rm --volumes` keeps such a path, and only the anchor's last pin shows where it is.
            let has_kept_path = !store.source().starts_with(DATA_DIRECTORY)
                && matches!(store, Store::Path(_))
                && self.snapshot.overview.pins.get(&self.anchor(store)).is_some_and(|pin| pin.node == *node);
            if (machine.presence == Presence::Dead && !has_kept_path) || injected!(UnreachableMachineIgnored)
            {
                warnings.push(format!(
                    "warning: {node} is down, so it cannot be searched for an existing {store}"
                ));
            } else if group.meets_constraints(self.snapshot, node) {
                let service = group.services().next().unwrap_or_default();
                return Err(refusal(group.problem(
                    format!("{node} may already have {store}, but it cannot be reached"),
                    format!("repeat the command when SSH to {node} works. If it has no such data, pass `--without-data {service}`"),
                )));
            }
        }
        Ok(())
    }

    /// Marks the outdated copies, and fails if a machine misses data that it has recorded.
    fn apply_records(&self, group: &Group, stores: &[Store], findings: &mut Findings) -> anyhow::Result<()> {
        let request = Request::Inspect { stores: stores.to_vec() };
        for (node, reports) in self.remote.on_nodes(&self.snapshot.overview, |_, host| host.guard(&request)) {
            for (store, report) in stores.iter().zip(reports?) {
                // A machine that was down during a move has no record of it, but the anchor's last pin shows it.
                let has_moved =
                    self.snapshot.overview.pins.get(&self.anchor(store)).is_some_and(|pin| pin.node != node);
                let is_outdated =
                    report.state == CopyState::Outdated || (report.state == CopyState::Current && has_moved);
                match (findings.get_mut(store).and_then(|copies| copies.get_mut(&node)), report.obstacle) {
                    (_, Some(reason))
                        if report.state == CopyState::Current
                            && !is_outdated
                            && group.meets_constraints(self.snapshot, &node) =>
                    {
                        let fix = format!("bring the data back. {}", Self::waiver(group));
                        return Err(refusal(
                            group.problem(format!("{node} has had this data, but {reason}"), fix),
                        ));
                    }
                    (Some(copy), _) => copy.is_outdated = is_outdated && !injected!(OldCopyTrusted),
                    (None, _) => {}
                }
            }
        }
        Ok(())
    }

    /// Fails if a service that the plan starts would have to wait for its data. Returns the data that is new.
    pub(super) fn verify(&self, plan: &Plan, warnings: &mut Vec<String>) -> anyhow::Result<Vec<Claim>> {
        let mut claims = Vec::new();
        for PinnedGroup { node, group } in &plan.pinned {
            let is_member = |name: &String| group.members.iter().any(|member| member.unit.name == *name);
            let starts = plan.wanted().any(|wanted| !wanted.is_stored && is_member(&wanted.unit.name));
            let has_upload = group.stores.iter().any(|store| self.options.first_contents.contains_key(store));
            if group.stores.is_empty() || !(starts || has_upload || self.is_waived(group)) {
                continue;
            }
            let stores: Vec<Store> = group.stores.iter().cloned().collect();
            let needs_machine =
                has_upload || self.is_waived(group) || group.unrecorded(self.snapshot).next().is_some();
            let host = match self.remote.machine(&self.snapshot.overview, node) {
                Err(_) if !needs_machine => continue,
                other => other?,
            };
            let reports = host.guard(&Request::Inspect { stores: stores.clone() })?;
            for (store, report) in stores.into_iter().zip(reports) {
                claims.extend(self.judge(node, group, store, &report, warnings).map_err(refusal)?);
            }
        }
        Ok(claims)
    }

    fn judge(
        &self,
        node: &str,
        group: &Group,
        store: Store,
        report: &CopyReport,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Claim>, Problem> {
        let has_content = report.has_content == Some(true);
        let mut first_content = self.options.first_contents.get(&store).cloned();
        if has_content && let Some(FirstContent::Upload(_)) = first_content.take() {
            warnings.push(format!("note: {store} on {node} already has data, so nothing is uploaded"));
        }
        let anchor = self.anchor(&store);
        let is_anchored = self.snapshot.files.contains_key(&anchor)
            && self.snapshot.overview.pins.get(&anchor).is_some_and(|pin| pin.node == node);
        let is_unrecorded = group.unrecorded(self.snapshot).any(|other| *other == store);
        let is_lost =
            report.obstacle.is_some() && matches!(report.state, CopyState::Current | CopyState::Outdated);
        if self.is_waived(group) {
            warnings.push(match (&report.unmounted, report.has_content) {
                (Some(point), _) => format!(
                    "warning: on {node}, {store} belongs on {point}, which is not mounted, so the service waits. Mount the \
                     disk, or remove it from /etc/fstab if it is gone for good"
                ),
                (None, Some(false)) => format!("warning: {node} has no data in {store}, so it starts empty"),
                _ => format!("note: the data that {node} has in {store} is used from now on"),
            });
        } else if !is_unrecorded && (first_content.is_none() || is_lost) {
            // Without an anchor here, the store belongs to a unit whose pin has selected the machine.
            let problem =
                if is_anchored { recorded_data_problem(&store, report) } else { report.obstacle.clone() };
            if let Some(reason) = problem {
                let fix = group
                    .members
                    .first()
                    .and_then(|member| outdated_copy_advice(&member.unit.name, &reason))
                    .unwrap_or_else(|| format!("bring the data back. {}", Self::waiver(group)));
                return Err(group.problem(format!("its data is on {node}, but {reason}"), fix));
            }
            if report.state != CopyState::Unrecorded {
                return Ok(None);
            }
        }
        Ok(Some(Claim { node: node.to_owned(), store, first_content, has_content }))
    }

    /// Docker cannot change a volume, and would silently use the existing one.
    pub(super) fn check_volume_settings(&self) -> anyhow::Result<Vec<Problem>> {
        let (volumes, mut problems) = (&self.options.volumes, Vec::new());
        let names: Vec<&str> = volumes.keys().map(String::as_str).collect();
        if names.is_empty() {
            return Ok(problems);
        }
        for (node, settings) in
            self.remote.on_nodes(&self.snapshot.overview, |_, host| host.volume_settings(&names))
        {
            for (name, existing) in settings.with_context(|| node.clone())? {
                if volumes.get(&name).is_some_and(|wanted| wanted.conflicts_with(&existing)) {
                    problems.push(Problem::new(
                        "volumes",
                        format!("{node} has the volume {name} with another driver or other `driver_opts`, which Docker cannot change"),
                        "give the volume a new `name:`, or restore its earlier settings",
                    ));
                }
            }
        }
        Ok(problems)
    }
}

/// Gives new data its first content, and lets its machine accept it. This precedes the anchors, so that a repeated
/// command never finds an anchor without the data.
pub(super) fn claim(
    remote: &Remote<'_>,
    snapshot: &Snapshot,
    claims: &[Claim],
    reporter: &mut Reporter<'_>,
) -> anyhow::Result<()> {
    let mut by_node: BTreeMap<&str, Vec<Store>> = BTreeMap::new();
    for Claim { node, store, first_content, .. } in claims {
        let host = remote.machine(&snapshot.overview, node)?;
        match first_content {
            Some(FirstContent::Upload(path)) => {
                reporter.line(&format!("uploading {} to {node}", path.display()));
                host.upload(path, store).with_context(|| format!("cannot upload {}", path.display()))?;
            }
            Some(FirstContent::Changed(file)) => {
                host.containers(&machine_request::Request::Inherit {
                    unit: file.unit.clone(),
                    target: file.target.clone(),
                })?;
            }
            None => {}
        }
        by_node.entry(node).or_default().push(store.clone());
    }
    for (node, stores) in by_node {
        remote.machine(&snapshot.overview, node)?.guard(&Request::Accept { stores })?;
    }
    Ok(())
}

/// Ends the protection of an application's volumes from `docker system prune`, except for those in `kept`.
pub(super) fn release(
    remote: &Remote<'_>,
    application: &str,
    snapshot: &Snapshot,
    kept: &BTreeSet<Store>,
) -> anyhow::Result<()> {
    let overview = &snapshot.overview;
    let is_shared = |store: &Store| {
        let mut foreign = snapshot.all_units().filter(|(name, _)| name.application != application);
        foreign.any(|(name, theirs)| theirs.stores(name.instance).any(|other| other == *store))
    };
    for (node, host) in remote.nodes(overview) {
        let anchors = snapshot
            .anchors(application)
            .filter(|(name, _)| overview.pins.get(*name).is_some_and(|pin| pin.node == node));
        let stores = anchors.flat_map(|(_, anchor)| anchor.written(""));
        let stores: Vec<Store> = stores
            .filter(|store| {
                matches!(store, Store::Volume { .. }) && !kept.contains(store) && !is_shared(store)
            })
            .collect();
        if !stores.is_empty() {
            host.guard(&Request::Release { stores })?;
        }
    }
    Ok(())
}
