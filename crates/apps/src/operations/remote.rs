//! Reads the cluster's state through a [`Connection`].

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use corediscover_base::protocol::Outdated;
use corediscover_catalog::schedule::inventory::LASTING_CONTAINERS;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_host::hint::fault;
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::signing::check_signers;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::connection::{Connection, Host, not_connected};
use super::process::Process;
use super::unknown_application;
use crate::model::clashes::Surroundings;
use crate::model::image::Image;
use crate::model::machine_call::Call;
use crate::model::pinning::Findings;
use crate::model::resources::{Locations, Resource};
use crate::model::snapshot::Snapshot;
use crate::model::unit::application_of;
use crate::relay::{Request, Response};

pub(super) struct Remote<'a> {
    pub connection: &'a dyn Connection,
    pub process: &'a dyn Process,
    pub cluster: Cluster<'a>,
    signers: Vec<Signer>,
    /// The index of the machine that responded last.
    last: Cell<usize>,
}

impl<'a> Remote<'a> {
    pub(super) fn new(connection: &'a dyn Connection) -> anyhow::Result<Self> {
        Ok(Self {
            connection,
            process: connection.process(),
            cluster: connection.cluster(),
            signers: connection.signers()?,
            last: Cell::new(0),
        })
    }

    /// Reads the table, and verifies the signatures of one application.
    pub(super) fn snapshot(&self, application: &str) -> anyhow::Result<Snapshot> {
        let overview = self.cluster.overview()?;
        let files = self.cluster.files(&Snapshot::names(&overview))?;
        let mut snapshot = Snapshot::new(overview, files);
        let own = snapshot.files.values().filter(|file| application_of(&file.name) == Some(application));
        let forged =
            own.filter(|file| check_signers(file, &snapshot.overview.cluster, &self.signers).is_err());
        snapshot.untrusted = forged.map(|file| file.name.clone()).collect();
        Ok(snapshot)
    }

    /// Like [`Remote::snapshot`], but the application and the services must exist.
    pub(super) fn existing(&self, application: &str, services: &[String]) -> anyhow::Result<Snapshot> {
        let snapshot = self.snapshot(application)?;
        let known: BTreeSet<&str> = snapshot.units(application).map(|(name, _)| name.service).collect();
        if known.is_empty() {
            return Err(unknown_application(application));
        }
        if let Some(name) = services.iter().find(|name| !known.contains(name.as_str())) {
            let advice = format!(
                "its services are {}. To select another application, use -p",
                Vec::from_iter(known).join(", ")
            );
            return Err(fault(format!("{application} has no service {name}"), advice));
        }
        Ok(snapshot)
    }

    /// Tries the machines in turn, so the request must be safe to repeat.
    pub(super) fn request(&self, request: &Request) -> anyhow::Result<Response> {
        let machines = self.connection.hosts();
        let mut failure = None;
        for (at, machine) in machines.iter().enumerate().cycle().skip(self.last.get()).take(machines.len()) {
            match machine.relay(request) {
                Ok(text) => {
                    self.last.set(at);
                    return serde_json::from_str(&text).context("cannot parse the agent's response");
                }
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.context("no machine is connected")?)
    }

    /// Returns the default value for a missing key.
    pub(super) fn get<T: DeserializeOwned + Default>(&self, path: &str, flags: &[&str]) -> anyhow::Result<T> {
        let query = flags.iter().map(|flag| ((*flag).to_owned(), String::new())).collect();
        let Response { status, body } = self.request(&Request::Get { path: path.to_owned(), query })?;
        if status == 404 {
            Ok(T::default())
        } else {
            serde_json::from_str(&body).with_context(|| format!("cannot parse {path}"))
        }
    }

    /// The working machines to which there is a connection, by node name.
    pub(super) fn nodes(&self, overview: &Overview) -> BTreeMap<String, &'a dyn Host> {
        let online = overview.machines.keys().filter(|node| is_online(overview, node));
        online.filter_map(|node| Some((node.clone(), self.connection.host(overview, node)?))).collect()
    }

    /// Runs `work` on all of [`Remote::nodes`] at once, and returns the results by node name.
    pub(super) fn on_nodes<T: Send>(
        &self,
        overview: &Overview,
        work: impl Fn(&str, &dyn Host) -> T + Sync,
    ) -> BTreeMap<String, T> {
        let nodes: Vec<String> = self.nodes(overview).into_keys().collect();
        let results = Mutex::new(BTreeMap::new());
        self.connection.for_each_host(overview, &nodes, &|node, host| {
            let result = work(node, host);
            results.lock().insert(node.to_owned(), result);
        });
        results.into_inner()
    }

    pub(super) fn machine(&self, overview: &Overview, node: &str) -> anyhow::Result<&'a dyn Host> {
        self.connection.host(overview, node).ok_or_else(|| not_connected(node))
    }

    pub(super) fn find_stores(
        &self,
        overview: &Overview,
        application: &str,
        stores: &BTreeSet<Store>,
    ) -> anyhow::Result<Findings> {
        if stores.is_empty() {
            return Ok(Findings::new());
        }
        self.connection.find_stores(overview, application, stores)
    }

    /// A machine has the image of a resource only if its content is that in `images`.
    pub(super) fn locations(
        &self,
        overview: &Overview,
        resources: BTreeSet<Resource>,
        images: &[&Image],
    ) -> anyhow::Result<Locations> {
        let mut locations = Locations::default();
        if !resources.is_empty() {
            let contents =
                images.iter().filter_map(|image| Some((image.reference.clone(), image.content.clone()?)));
            let call = Call::FindResources { resources, contents: contents.collect() };
            for (node, reply) in self.on_nodes(overview, |_, host| host.call(&call, &[])) {
                locations.0.insert(node, reply?.resources);
            }
        }
        Ok(locations)
    }

    pub(super) fn surroundings(&self, overview: &Overview) -> anyhow::Result<Surroundings> {
        Ok(Surroundings {
            machines: self.connection.machine_facts(overview)?,
            catalog: self.get("/v1/catalog/services", &[])?,
            topology: self.get("/v1/network/topology", &[])?,
        })
    }
}

/// Refuses a working machine with a release before 0.5. A machine that has not reported its abilities yet gets no replicas.
pub(super) fn check_releases(overview: &Overview) -> anyhow::Result<()> {
    let outdated = overview.inventories.iter().find(|(node, inventory)| {
        is_online(overview, node)
            && !inventory.abilities.is_empty()
            && !inventory.abilities.contains(LASTING_CONTAINERS)
    });
    match outdated {
        Some((node, _)) => Err(Outdated { name: node.clone() }.into()),
        None => Ok(()),
    }
}
