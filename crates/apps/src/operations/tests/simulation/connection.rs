//! Implements the operations' traits in memory. Each call that would use SSH is one step of the [`Terminal`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use corediscover_catalog::schedule::overview::Overview;
use corediscover_catalog::schedule::signer::Signer;
use corediscover_fleet::data::{Destination, Fetch, FetchEvent};
use corediscover_host::console::Console;
use corediscover_scheduler::model::guard::{self, CopyReport};
use corediscover_scheduler::model::unit_data::Store;
use corediscover_scheduler::operations::cluster::Cluster;
use corediscover_scheduler::operations::signers::KeyFiles;
use corediscover_scheduler::operations::transport::{self, Transport};
use corediscover_volumes::model::space::Space;

use super::terminal::Terminal;
use super::world::{NODES, World};
use crate::model::backups::{BackupFacts, StoreSize};
use crate::model::container::VolumeSettings;
use crate::model::image::Inspection;
use crate::model::machine_call::{Call, Reply};
use crate::model::machine_facts::MachineFacts;
use crate::model::machine_request::{self, Reports};
use crate::model::pinning::{Findings, FoundCopy};
use crate::model::resources::Resource;
use crate::model::short_digest;
use crate::operations::connection::{
    Completion, Connection, ContainerState, HealthState, Host, StopSettings,
};
use crate::operations::images::Builder;
use crate::operations::process::Process;
use crate::relay::Request;

pub(super) struct MemoryConnection<'a> {
    pub terminal: &'a Terminal<'a>,
    hosts: Vec<MemoryHost<'a>>,
}

impl<'a> MemoryConnection<'a> {
    pub(super) fn new(terminal: &'a Terminal<'a>) -> Self {
        let reachable =
            NODES.into_iter().filter(|node| terminal.cluster.world().machines[node].is_reachable());
        Self { terminal, hosts: reachable.map(|node| MemoryHost { terminal, node }).collect() }
    }
}

impl Transport for MemoryConnection<'_> {
    fn send(&self, request: &transport::Request) -> anyhow::Result<String> {
        let json = serde_json::to_string(request)?;
        let serve = |world: &mut World| world.servers.serve_scheduler(request);
        match request {
            transport::Request::Changes(_) => self.terminal.write(json, serve),
            _ => self.terminal.read(json, serve),
        }
    }

    fn now(&self) -> Instant {
        self.terminal.now()
    }

    fn sleep(&self, duration: Duration) {
        self.terminal.sleep(duration);
    }
}

impl Connection for MemoryConnection<'_> {
    fn process(&self) -> &dyn Process {
        self.terminal
    }

    fn cluster(&self) -> Cluster<'_> {
        Cluster::new(self)
    }

    fn hosts(&self) -> Vec<&dyn Host> {
        self.hosts.iter().map(|host| host as &dyn Host).collect()
    }

    fn host(&self, _: &Overview, node: &str) -> Option<&dyn Host> {
        Some(self.hosts.iter().find(|host| host.node == node)?)
    }

    fn key_files(&self) -> KeyFiles {
        KeyFiles { given: Some(self.terminal.cluster.key_file()), ..KeyFiles::default() }
    }

    fn signers(&self) -> anyhow::Result<Vec<Signer>> {
        self.terminal.read("signers".into(), |world| Ok(vec![world.machines[NODES[0]].signer.clone()]))
    }

    fn domain(&self) -> String {
        "consul".to_owned()
    }

    fn find_stores(&self, _: &Overview, _: &str, stores: &BTreeSet<Store>) -> anyhow::Result<Findings> {
        self.terminal.read(format!("find {stores:?}"), |world| {
            let mut findings = Findings::new();
            for host in &self.hosts {
                for store in
                    world.machines[host.node].disk.copies.keys().filter(|store| stores.contains(store))
                {
                    findings
                        .entry(store.clone())
                        .or_default()
                        .insert(host.node.to_owned(), FoundCopy::default());
                }
            }
            Ok(findings)
        })
    }

    fn machine_facts(&self, _: &Overview) -> anyhow::Result<BTreeMap<String, MachineFacts>> {
        let facts = MachineFacts { has_proxy: true, ..MachineFacts::default() };
        self.terminal.read("machine facts".into(), |_| {
            Ok(self.hosts.iter().map(|host| (host.node.to_owned(), facts.clone())).collect())
        })
    }

    fn push_images(&mut self, _: &BTreeMap<String, &str>, _: &mut dyn Console) -> anyhow::Result<()> {
        panic!("pushed images are not simulated")
    }

    fn remove_images(&self, _: &Overview, _: &[&str]) -> anyhow::Result<()> {
        panic!("pushed images are not simulated")
    }
}

struct MemoryHost<'a> {
    terminal: &'a Terminal<'a>,
    node: &'static str,
}

impl Host for MemoryHost<'_> {
    fn name(&self) -> &str {
        self.node
    }

    fn ip(&self) -> String {
        self.node.to_owned()
    }

    fn runs_proxy(&self) -> Option<bool> {
        Some(true)
    }

    fn relay(&self, request: &Request) -> anyhow::Result<String> {
        let serve = |world: &mut World| Ok(serde_json::to_string(&world.servers.serve(request)?)?);
        match request {
            Request::Get { .. } => self.terminal.read(serde_json::to_string(request)?, serve),
            _ => self.terminal.write(serde_json::to_string(request)?, serve),
        }
    }

    fn inspect_image(&self, reference: &str) -> anyhow::Result<Inspection> {
        self.terminal.read(format!("inspect {reference} on {}", self.node), |world| {
            ensure!(world.machines[self.node].images.contains(reference), "no such image");
            let repository = reference.split([':', '@']).next().unwrap();
            let digest = format!("{repository}@sha256:{}", short_digest(reference, 64));
            let architecture = Some("amd64".to_owned());
            Ok(Inspection { repo_digests: Some(vec![digest]), architecture, ..Inspection::default() })
        })
    }

    fn pull(&self, reference: &str, _: Option<&str>, _: Option<&str>) -> anyhow::Result<Completion> {
        self.terminal.write(format!("pull {reference} on {}", self.node), |world| {
            let exists = world.machines.get_mut(self.node).unwrap().pull(reference);
            Ok(if exists { Completion::Succeeded } else { Completion::Failed(anyhow!("manifest unknown")) })
        })
    }

    fn default_registry(&self) -> anyhow::Result<String> {
        panic!("registry logins are not simulated")
    }

    fn container_state(&self, name: &str) -> anyhow::Result<ContainerState> {
        self.terminal.read(format!("inspect {name} on {}", self.node), |world| {
            let mut containers = world.machines[self.node].containers.values();
            let container =
                containers.find(|container| container.name == name).context("no such container")?;
            let status = if container.is_unhealthy() { "unhealthy" } else { "healthy" };
            let health = Some(HealthState { status: status.to_owned(), log: None });
            Ok(ContainerState { running: container.is_running(), health })
        })
    }

    fn stop_settings(&self, name: &str) -> anyhow::Result<Option<StopSettings>> {
        self.terminal
            .read(format!("stop settings of {name} on {}", self.node), |_| Ok(Some(StopSettings::default())))
    }

    fn stop_container(&self, name: &str, seconds: u32) -> anyhow::Result<()> {
        self.terminal.write(format!("stop {name} on {} within {seconds}s", self.node), |_| Ok(()))
    }

    fn architecture(&self) -> anyhow::Result<String> {
        Ok("amd64".to_owned())
    }

    fn journal(&self, unit: &str, _: i64) -> anyhow::Result<String> {
        self.terminal.read(format!("journal of {unit} on {}", self.node), |world| {
            let container = world.machines[self.node].containers.get(unit);
            Ok(container.map_or_default(|one| format!("{}[2]: this is {}\n", one.service, one.image)))
        })
    }

    fn guard(&self, request: &guard::Request) -> anyhow::Result<Vec<CopyReport>> {
        send_to_guard(self.terminal, self.node, request)
    }

    fn containers(&self, request: &machine_request::Request) -> anyhow::Result<Reports> {
        let description = format!("{request:?} on {}", self.node);
        match request {
            machine_request::Request::RemoveImages { images } => self.terminal.write(description, |world| {
                let is_removed = |name: &String| {
                    images.iter().any(|image| [&image.source, &image.reference].contains(&name))
                };
                world.machine(self.node).images.retain(|name| !is_removed(name));
                Ok(Reports::new())
            }),
            _ => self.terminal.read(description, |_| Ok(Reports::new())),
        }
    }

    fn call(&self, call: &Call, _: &[u8]) -> anyhow::Result<Reply> {
        self.terminal.read(format!("{call:?} on {}", self.node), |world| {
            let mut reply = Reply::default();
            match call {
                Call::FindResources { resources, .. } => {
                    let paths = world.machines[self.node].disk.copies.keys();
                    let paths = paths.map(|store| Resource::Path(store.source().to_owned()));
                    reply.resources = paths.filter(|path| resources.contains(path)).collect();
                }
                Call::FindProject { .. } | Call::FindListeners { .. } | Call::ReadContents { .. } => {}
                _ => panic!("adoptions and bundles are not simulated"),
            }
            Ok(reply)
        })
    }

    fn volume_settings(&self, names: &[&str]) -> anyhow::Result<BTreeMap<String, VolumeSettings>> {
        self.terminal.read(format!("volumes {names:?} on {}", self.node), |world| {
            let sources = world.machines[self.node].disk.copies.keys().map(Store::source);
            let plain = || VolumeSettings { driver: "local".to_owned(), options: BTreeMap::new() };
            Ok(sources
                .filter(|source| names.contains(source))
                .map(|name| (name.to_owned(), plain()))
                .collect())
        })
    }

    fn upload(&self, _: &Path, _: &Store) -> anyhow::Result<()> {
        panic!("uploads are not simulated")
    }

    fn backup_facts(&self, stores: &[Store]) -> anyhow::Result<BackupFacts> {
        self.terminal.read(format!("measure {stores:?} on {}", self.node), |world| {
            let disk = Space { total: 1 << 40, free: 1 << 40 };
            let size = |store: &Store| {
                let writes =
                    world.machines[self.node].disk.copies.get(store).map_or(0, |copy| copy.last_write);
                (
                    store.clone(),
                    StoreSize { files: 1 + writes.min(1), bytes: writes, disk, has_reflinks: false },
                )
            };
            Ok(BackupFacts { has_restic: true, disk, stores: stores.iter().map(size).collect() })
        })
    }

    fn missing_parents(&self, _: &[Store]) -> anyhow::Result<BTreeSet<PathBuf>> {
        Ok(BTreeSet::new())
    }

    fn fetch(
        &self,
        fetch: Fetch,
        observe: &mut dyn FnMut(FetchEvent) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (Destination::Staging { id, stores }, backup) = (&fetch.destination, &fetch.source.backup) else {
            panic!("--into is not simulated")
        };
        let description = format!("fetch {} as {id} on {}", backup.id, self.node);
        self.terminal.write(description, |world| world.fetch(self.node, backup, id, stores))?;
        observe(FetchEvent::Progress(1))
    }

    fn activate(&self, id: &str, stores: &[Store]) -> anyhow::Result<Vec<String>> {
        let description = format!("activate {id} on {}", self.node);
        self.terminal.write(description, |world| world.activate(self.node, id, stores)).map(|()| Vec::new())
    }

    fn discard(&self, stores: &[Store]) -> anyhow::Result<()> {
        self.terminal.write(format!("discard {stores:?} on {}", self.node), |world| {
            world.machine(self.node).staged.retain(|store, _| !stores.contains(store));
            Ok(())
        })
    }

    fn stop_units(&self, units: &[String]) -> anyhow::Result<()> {
        self.terminal.write(format!("stop {units:?} on {}", self.node), |world| {
            world.machine(self.node).containers.retain(|unit, _| !units.contains(unit));
            Ok(())
        })
    }

    fn delete_store(&self, store: &Store) -> anyhow::Result<Completion> {
        self.terminal.write(format!("delete {store} on {}", self.node), |world| {
            let machine = world.machine(self.node);
            // Only Docker refuses; `rm` would delete the files of a running container.
            if matches!(store, Store::Volume { .. })
                && (machine.is_in_use(store) || machine.is_written(store))
            {
                return Ok(Completion::Failed(anyhow!("volume is in use")));
            }
            assert!(!machine.is_written(store), "{store} is deleted while a container writes to it");
            machine.disk.copies.remove(store);
            world.oracle.delete(store);
            Ok(Completion::Succeeded)
        })
    }
}

pub(super) fn send_to_guard(
    terminal: &Terminal<'_>,
    node: &str,
    request: &guard::Request,
) -> anyhow::Result<Vec<CopyReport>> {
    let (description, serve) =
        (format!("{request:?} on {node}"), |world: &mut World| Ok(world.machine(node).guard(request)));
    match request {
        guard::Request::Inspect { .. } => terminal.read(description, serve),
        _ => terminal.write(description, serve),
    }
}

/// A workstation of another architecture and without images, so that all images come from a registry.
pub(super) struct NoImages;

impl Builder for NoImages {
    fn build(&self, _: &[&str], _: bool, platform: Option<&str>) -> anyhow::Result<()> {
        bail!("the build for {} is not simulated", platform.unwrap_or("the workstation"))
    }

    fn architecture(&self) -> anyhow::Result<String> {
        Ok("arm64".to_owned())
    }

    fn default_platform(&self) -> anyhow::Result<Option<String>> {
        Ok(None)
    }

    fn inspect_image(&self, _: &str) -> anyhow::Result<Inspection> {
        bail!("no such image")
    }

    fn is_named_after_directory(&self) -> anyhow::Result<bool> {
        Ok(true)
    }
}
