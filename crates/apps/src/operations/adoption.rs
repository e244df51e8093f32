//! Finds a project that Compose runs on a machine, stops its containers, and starts them again after a failure.

use anyhow::Context as _;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_host::hint::fault;
use corediscover_scheduler::fleetctl::scheduled::is_online;

use super::connection::{Host, not_connected};
use super::containers::{self, Placed};
use super::driver::Driver;
use super::remote::Remote;
use super::submission::Signed;
use super::{data, diagnosis};
use crate::model::adoption::Adoption;
use crate::model::compose::Project;
use crate::model::exposure::Exposure;
use crate::model::machine_call::Call;
use crate::model::record::{Record, Revision};
use crate::model::rollout::Rollout;
use crate::model::snapshot::Snapshot;
use crate::model::target::Target;
use crate::model::{enumerate, machine_request};

/// The result of searching the machines for a project's Compose containers.
pub(super) enum Found {
    Nothing,
    Adoptable(Adoption),
    /// An adoption has stopped them, and `app rm` has kept their data for this deployment.
    Replaced(Adoption),
}

/// Searches for the containers to adopt. Without `--adopt`, it refuses to start a second copy of them.
pub(super) fn find(
    remote: &Remote<'_>,
    application: &str,
    record: &Record,
    snapshot: &Snapshot,
    is_requested: bool,
) -> anyhow::Result<Found> {
    let has_replicas = snapshot.replicas(application).next().is_some();
    let was_adopted = record.revisions.iter().any(Revision::is_adoption)
        || snapshot.units(application).any(|(_, version)| !version.adopted_networks.is_empty());
    if has_replicas && !was_adopted && !is_requested {
        return Ok(Found::Nothing);
    }
    let (overview, reached) = (&snapshot.overview, remote.nodes(&snapshot.overview));
    // After a failed adoption or the way back, the machine that has the data may run Compose again.
    let mut nodes =
        snapshot.anchors(application).filter_map(|(name, _)| Some(&overview.pins.get(name)?.node));
    if let Some(node) =
        nodes.find(|node| !has_replicas && is_online(overview, node) && !reached.contains_key(*node))
    {
        return Err(not_connected(node)
            .context(format!("cannot check whether Compose uses the data of {application}")));
    }
    let mut found = search(remote, application, snapshot)?;
    if found.iter().any(|one| one.running().next().is_some()) {
        found.retain(|one| one.running().next().is_some());
    }
    let is_deployed = record.current().is_some();
    let Some(adoption) = found.first() else {
        if !is_requested || is_deployed {
            return Ok(Found::Nothing);
        }
        return Err(fault(
            format!("no machine that can be reached has containers of the Compose project {application}"),
            "`docker compose ls --all` on the server shows the name to pass with -p",
        ));
    };
    let (node, running) = (&adoption.node, enumerate(adoption.running().map(|container| &container.name)));
    if is_deployed || (has_replicas && !is_requested) {
        // The containers that an adoption has stopped stay on the server.
        return if running.is_empty() {
            Ok(Found::Nothing)
        } else {
            let reason = format!("the cluster runs {application}, but Compose also runs {running} on {node}");
            Err(fault(reason, "both may write to the same data, so run `docker compose stop` there"))
        };
    }
    if !is_requested {
        let was_removed = record.revisions.is_empty() && snapshot.anchors(application).next().is_some();
        if was_removed && found.iter().flat_map(|one| &one.containers).all(|container| container.is_replaced)
        {
            return Ok(Found::Replaced(adoption.clone()));
        }
        return Err(fault(
            format!("Compose has containers of the project {application} on {node}"),
            "to take them over with their data, pass --adopt. Otherwise remove them with `docker compose down`, or use \
             another name with -p",
        ));
    }
    if found.len() > 1 {
        let nodes = enumerate(found.iter().map(|one| &one.node));
        return Err(fault(
            format!("Compose has the project {application} on {nodes}"),
            "stop it on all machines but one",
        ));
    }
    Ok(Found::Adoptable(adoption.clone()))
}

fn search(remote: &Remote<'_>, application: &str, snapshot: &Snapshot) -> anyhow::Result<Vec<Adoption>> {
    let mut found = Vec::new();
    let call = Call::FindProject { project: application.to_owned() };
    for (node, reply) in remote.on_nodes(&snapshot.overview, |_, host| host.call(&call, &[])) {
        let reply = reply?;
        if !reply.containers.is_empty() {
            found.push(Adoption {
                node,
                containers: reply.containers,
                has_enabled_proxy: reply.has_enabled_proxy,
            });
        }
    }
    Ok(found)
}

/// The part of a deployment that replaces Compose's containers.
pub(super) struct Takeover {
    pub adoption: Adoption,
    stop_order: Vec<Vec<String>>,
    project: String,
}

impl Takeover {
    pub(super) fn new(adoption: Adoption, project: &Project) -> Self {
        Self { stop_order: adoption.stop_order(project), adoption, project: project.name.clone() }
    }

    fn host<'a>(&self, remote: &Remote<'a>, snapshot: &Snapshot) -> anyhow::Result<&'a dyn Host> {
        remote.machine(&snapshot.overview, &self.adoption.node)
    }

    /// Fails if nothing would serve the ports that Compose's containers give up.
    pub(super) fn check_proxy(&self, target: &Target) -> anyhow::Result<()> {
        let mut exposures = target.services.values().flat_map(|service| &service.description.exposures);
        if self.adoption.has_enabled_proxy || exposures.all(Exposure::is_host) {
            return Ok(());
        }
        Err(fault(
            format!(
                "the proxy is not enabled on {}, so the published ports would close there",
                self.adoption.node
            ),
            "first run `corediscover fleet up --apps`",
        ))
    }

    /// The outage begins here.
    pub(super) fn stop_compose(
        &self,
        driver: &mut Driver<'_, '_>,
        snapshot: &Snapshot,
    ) -> anyhow::Result<()> {
        let (host, Self { adoption, project, .. }) = (self.host(driver.remote, snapshot)?, self);
        // Docker would start a stopped container with `restart: always` at the next boot.
        let stopped = adoption.containers.iter().filter(|one| !one.is_running).map(|one| one.name.clone());
        for containers in self.stop_order.iter().cloned().chain([stopped.collect()]) {
            if adoption.running().any(|one| containers.contains(&one.name)) {
                driver.reporter.line(&format!("stopping {} on {}", containers.join(", "), adoption.node));
            }
            host.call(&Call::StopProject { project: project.clone(), containers }, &[])?;
            driver.stored.renew(driver.remote)?;
        }
        host.call(&Call::ReleaseProxy { project: project.clone() }, &[]).map(drop)
    }

    /// Compose's containers start only after ours have stopped, because both write to the same data.
    pub(super) fn give_back(
        &self,
        driver: &mut Driver<'_, '_>,
        timeout: std::time::Duration,
    ) -> anyhow::Result<()> {
        let (remote, Self { adoption, project, .. }) = (driver.remote, self);
        let (snapshot, begin) = (remote.snapshot(project)?, remote.process.timestamp().as_second());
        let units = snapshot.units(project).map(|(name, _)| name.unit());
        let launched = units.filter(|unit| snapshot.overview.units[unit].desired > Phase::Inactive);
        let mut rollout = Rollout::stop(launched, driver.stored.record.revisions.last(), timeout)
            .after_stopping(project, &snapshot.overview);
        if let Some(failure) = driver.run(&mut rollout, &Signed::default())? {
            return Err(diagnosis::explain(remote, &failure, begin));
        }
        // Stopped containers would keep their fixed addresses' networks and the volumes.
        for Placed { host, units, .. } in containers::placed(remote, project, &snapshot) {
            host.containers(&machine_request::Request::Remove { units })?;
        }
        let restored =
            self.host(remote, &snapshot)?.call(&Call::RestoreProject { project: project.clone() }, &[]);
        restored.with_context(|| format!("cannot start Compose's containers on {}", adoption.node))?;
        driver.reporter.line(&format!("Compose's containers run again on {}.", adoption.node));
        data::release(remote, project, &snapshot, &[].into())
    }

    pub(super) fn success_note(&self) -> String {
        format!(
            "note: Compose's containers stay stopped on {}, as a way back. Do not start them while the cluster runs {}",
            self.adoption.node, self.project
        )
    }
}
