//! Matches the containers that Compose runs on a machine with the services of a project.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use corediscover_scheduler::model::unit_data::Store;
use serde::{Deserialize, Serialize};

use super::Problem;
use super::compose::{Mount, MountKind, Project};
use super::local::{AdoptedPath, anonymous_key};
use super::unit::is_literal;

/// This JSON is exchanged between releases.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ComposeContainer {
    pub name: String,
    pub service: String,
    pub is_running: bool,
    /// Whether an adoption has stopped it.
    pub is_replaced: bool,
    pub image: String,
    pub host_name: String,
    /// The digest of its command, which may contain a password.
    pub command: String,
    /// The digest of each variable's value, by its name.
    pub variables: BTreeMap<String, String>,
    pub mounts: Vec<ComposeMount>,
    /// Its Docker networks that do not span the cluster.
    pub networks: BTreeSet<String>,
    /// The ports that it has opened on the machine.
    pub ports: BTreeSet<u16>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ComposeMount {
    pub target: String,
    /// The name of a volume; `None` for a bind mount.
    pub volume: Option<String>,
    /// The source of a bind mount, or the path to which a volume is bound.
    pub path: Option<String>,
    pub is_writable: bool,
    /// The files in a path that is only read, unless there are too many.
    pub names: Option<BTreeSet<String>>,
}

impl ComposeMount {
    /// Docker names such a volume with 32 random bytes.
    fn anonymous_volume(&self) -> Option<&String> {
        self.volume
            .as_ref()
            .filter(|name| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }

    fn source(&self) -> &str {
        self.volume.as_deref().or(self.path.as_deref()).unwrap_or_default()
    }
}

/// The containers of one project on one machine.
#[derive(Clone, Default)]
pub struct Adoption {
    pub node: String,
    pub containers: Vec<ComposeContainer>,
    /// Whether the machine has a proxy that can take over the ports of these containers.
    pub has_enabled_proxy: bool,
}

/// A mount of one of Compose's containers.
struct Match<'a> {
    container: &'a ComposeContainer,
    theirs: &'a ComposeMount,
    /// The project's mount at the same path.
    own: Option<&'a Mount>,
}

impl Adoption {
    pub fn running(&self) -> impl Iterator<Item = &ComposeContainer> {
        self.containers.iter().filter(|container| container.is_running)
    }

    pub fn has_container(&self, name: &str) -> bool {
        self.containers.iter().any(|container| container.name == name)
    }

    pub fn networks(&self) -> BTreeSet<String> {
        self.containers.iter().flat_map(|container| container.networks.clone()).collect()
    }

    /// By service. Some message brokers would not find their data under another name.
    pub fn host_names(&self) -> BTreeMap<String, String> {
        let is_plain = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let named = self.containers.iter().filter(|container| is_plain(&container.host_name));
        named.map(|container| (container.service.clone(), container.host_name.clone())).collect()
    }

    fn matches<'a>(&'a self, project: &'a Project) -> impl Iterator<Item = Match<'a>> {
        let known = self.containers.iter().filter_map(|one| Some((one, project.services.get(&one.service)?)));
        known.flat_map(|(container, service)| {
            container.mounts.iter().map(move |theirs| {
                let is_same =
                    |own: &&Mount| own.target.trim_end_matches('/') == theirs.target.trim_end_matches('/');
                Match { container, theirs, own: service.volumes.iter().find(is_same) }
            })
        })
    }

    /// The place of each local path on the machine, by the path that [`Project::relative`] returns.
    pub fn paths(&self, project: &Project) -> BTreeMap<String, AdoptedPath> {
        let path = |Match { theirs, own, .. }: Match<'_>| {
            let adopted = AdoptedPath { source: theirs.path.clone()?, names: theirs.names.clone() };
            Some((project.relative(own?.local_path()?), adopted))
        };
        self.matches(project).filter_map(path).collect()
    }

    /// Notes on the writable paths that have another name on the machine. Compose would not find their data with this file.
    pub fn renamed_paths(&self, project: &Project) -> BTreeSet<String> {
        let note = |Match { theirs, own, .. }: Match<'_>| {
            let (written, found) = (project.relative(own?.local_path()?), theirs.path.as_ref()?);
            let name: PathBuf =
                written.split('/').skip_while(|part| [".", "..", "~"].contains(part)).collect();
            (theirs.is_writable && !Path::new(found).ends_with(name)).then(|| {
                format!("{written} stands for {found} on {}, which Compose mounts there. A return to Compose needs that path", self.node)
            })
        };
        self.matches(project).filter_map(note).collect()
    }

    /// The anonymous volumes, by their [`anonymous_key`].
    pub fn anonymous_volumes(&self, project: &Project) -> BTreeMap<String, String> {
        let volume = |Match { container, theirs, own }: Match<'_>| {
            let is_anonymous = own.is_none_or(|own| own.source.is_empty() && own.copied_from.is_none());
            let name = theirs.anonymous_volume().filter(|_| is_anonymous)?;
            Some((anonymous_key(&container.service, &theirs.target), name.clone()))
        };
        self.matches(project).filter_map(volume).collect()
    }

    /// The differences with which the application would not continue on Compose's data.
    pub fn problems(&self, project: &Project) -> Vec<Problem> {
        let (node, mut problems) = (&self.node, Vec::new());
        for container in self.running().filter(|one| !project.services.contains_key(&one.service)) {
            let reason =
                format!("Compose runs {} on {node}, but this project has no such service", container.name);
            let fix = "pass the same -f and --profile flags as to Compose, and keep the names of the services. If the project does not need that container any more, stop it";
            problems.push(Problem::new(format!("services.{}", container.service), reason, fix));
        }
        problems.extend(self.matches(project).filter_map(|found| self.check(project, &found)));
        problems.dedup();
        problems
    }

    fn check(&self, project: &Project, Match { container, theirs, own }: &Match<'_>) -> Option<Problem> {
        let (service, source, target) = (&container.service, theirs.source(), &theirs.target);
        let found = format!("{} on {} has {source} at {target}", container.name, self.node);
        let problem = |reason: &str, fix| {
            Some(Problem::in_service(service, "volumes", format!("{found}, {reason}"), fix))
        };
        let is_same = match own {
            _ if theirs.volume.is_none() && !theirs.is_writable => true,
            Some(own) if own.is_local => theirs.path.is_some(),
            Some(own) if own.kind == MountKind::Bind => {
                Store::of_source(&own.source) == Store::of_source(source)
            }
            Some(own) if !own.source.is_empty() => {
                project.volumes.get(&own.source).and_then(|volume| volume.name.as_deref()) == Some(source)
            }
            _ => theirs.anonymous_volume().is_some(),
        };
        let is_movable = |path: &String| {
            is_literal(path) && Store::of_source(path).is_some_and(|store| !store.is_system())
        };
        let has_siblings = self.containers.iter().filter(|other| other.service == *service).count() > 1;
        if !is_same {
            problem(
                "but this project mounts something else there",
                "use the files and variables that Compose uses there",
            )
        } else if theirs.is_writable
            && own.is_some_and(|own| own.is_local)
            && !theirs.path.iter().all(is_movable)
        {
            problem(
                "which cannot hold the data of an application",
                "move the project to a directory such as /srv/NAME",
            )
        } else if has_siblings
            && theirs.anonymous_volume().is_some()
            && project.services[service].may_be_pinned()
        {
            problem(
                "and each replica has such a volume",
                "scale the service to 1, or add `x-pinned: false` to start empty",
            )
        } else {
            None
        }
    }

    /// The names of the running containers, in groups that can stop together. Each service precedes its dependencies.
    pub fn stop_order(&self, project: &Project) -> Vec<Vec<String>> {
        let (mut remaining, mut groups): (Vec<&ComposeContainer>, _) = (self.running().collect(), Vec::new());
        while !remaining.is_empty() {
            let needed: BTreeSet<&String> = remaining
                .iter()
                .filter_map(|container| project.services.get(&container.service))
                .flat_map(|service| service.depends_on.keys())
                .collect();
            // Compose refuses a cycle, but this loop must end anyway.
            let has_cycle = remaining.iter().all(|container| needed.contains(&container.service));
            let group =
                remaining.extract_if(.., |container| has_cycle || !needed.contains(&container.service));
            groups.push(group.map(|container| container.name.clone()).collect());
        }
        groups
    }
}
