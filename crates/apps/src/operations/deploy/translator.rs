//! Collects the inputs of a translation, and turns its result into a request.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::console::Usage;
use corediscover_host::hint::fault;
use corediscover_scheduler::operations::sealing::Sealer;

use super::{Options, Source};
use crate::model::adoption::Adoption;
use crate::model::changes::Contents;
use crate::model::compose::Project;
use crate::model::connections::Listeners;
use crate::model::data::DataOptions;
use crate::model::local::{Bundle, Choice, Circumstances, mounted_paths};
use crate::model::record::{ADOPT, Record};
use crate::model::running::Running;
use crate::model::snapshot::Snapshot;
use crate::model::target::{Service, Target};
use crate::model::translate::{Inputs, translate};
use crate::model::{Problem, enumerate};
use crate::operations::adoption::Takeover;
use crate::operations::images::Images;
use crate::operations::process::Process;
use crate::operations::remote::Remote;
use crate::operations::revision::Request;
use crate::operations::{Reporter, containers};
use crate::workstation::read_local;

pub(super) struct Translator<'a> {
    pub project: Project,
    options: &'a Options,
    pub inputs: Inputs,
    pub sealer: Sealer,
    pub notes: Vec<String>,
    /// The git commit of the project.
    commit: String,
    pub adoption: Option<Adoption>,
    /// The application as it runs.
    running: Target,
    /// By service.
    pub bundles: BTreeMap<String, Vec<Bundle>>,
    /// The setting of each stored version, by the name of its unit.
    served_ports: BTreeMap<String, Option<u16>>,
    /// The ports on which the replicas listen, by service.
    listeners: BTreeMap<String, Listeners>,
}

impl<'a> Translator<'a> {
    pub(super) fn new(source: Source, options: &'a Options) -> Self {
        let Source { project, variables, commit } = source;
        Self {
            project,
            options,
            inputs: Inputs { domain: "consul".to_owned(), variables, ..Inputs::default() },
            sealer: Sealer::default(),
            notes: Vec::new(),
            commit: commit.unwrap_or_default(),
            adoption: None,
            running: Target::default(),
            bundles: BTreeMap::new(),
            served_ports: BTreeMap::new(),
            listeners: BTreeMap::new(),
        }
    }

    /// Sets the inputs that depend on the cluster.
    pub(super) fn read_cluster(
        &mut self,
        remote: &Remote<'_>,
        record: &Record,
        snapshot: &Snapshot,
    ) -> anyhow::Result<()> {
        let application = &self.project.name;
        self.inputs.domain = remote.connection.domain();
        self.inputs.earlier = snapshot.decisions(application);
        let others = snapshot
            .all_units()
            .filter(|(name, _)| name.application != application && name.replica().is_some());
        self.inputs.others = others.map(|(_, description)| description.clone()).collect();
        self.running = Running::of(application, snapshot).target(application, record, snapshot);
        let units = snapshot.units(application).map(|(name, _)| &snapshot.files[&name.unit()]);
        let trusted = snapshot.units(application).filter(|(name, _)| snapshot.version_of(name).is_some());
        self.served_ports = trusted.map(|(name, stored)| (name.unit(), stored.served_port)).collect();
        self.sealer = Sealer::new(&remote.cluster, units)?;
        let mut mounts = self.project.services.values().flat_map(|service| &service.volumes);
        if mounts.any(|mount| mount.is_local && !mount.read_only) {
            self.inputs.changed_files = containers::changed_files(remote, application, snapshot)?;
            self.inputs.changed_files.retain(|file| self.options.selects(&file.service));
        }
        Ok(())
    }

    /// Finds the ports of the running services that no healthcheck covers.
    pub(super) fn read_listeners(&mut self, remote: &Remote<'_>, snapshot: &Snapshot) {
        self.listeners = containers::listeners(remote, &self.project.name, snapshot, |service| {
            let is_unchecked =
                self.project.services.get(service).is_some_and(|one| one.healthcheck.is_none());
            is_unchecked && self.options.selects(service)
        });
    }

    /// Reads the local paths. Their treatment depends on the earlier versions and on an adoption.
    pub(super) fn read_files(&mut self, reporter: &mut Reporter<'_>) -> anyhow::Result<()> {
        let (project, inputs) = (&mut self.project, &mut self.inputs);
        // A volume that an earlier release has created keeps its data.
        let earlier = inputs.earlier.iter().flat_map(|version| &version.mounts);
        let volumes: BTreeSet<&str> = earlier.map(|mount| mount.source.as_str()).collect();
        project.unwrap_bound_volumes(|name| volumes.contains(name));
        let adoption = self.adoption.clone().unwrap_or_default();
        reporter.refuse(adoption.problems(project))?;
        inputs.adopted_volumes = adoption.anonymous_volumes(project);
        inputs.adopted_host_names = adoption.host_names();
        let circumstances = Circumstances {
            choices: &choices(project, &self.options.choices)?,
            earlier: &inputs.earlier,
            adopted: &adoption.paths(project),
            own_user: nix::unistd::geteuid().as_raw(),
        };
        inputs.local = read_local(project, circumstances);
        Ok(())
    }

    pub(super) fn request(
        &mut self,
        process: &dyn Process,
        images: &mut Images<'_>,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Request> {
        self.inputs.images.clone_from(&images.chosen);
        let translation =
            translate(&self.project, &self.inputs).map_err(|problems| reporter.refusal(problems))?;
        self.notes = translation.notes;
        self.notes.extend(self.adoption.iter().flat_map(|adoption| adoption.renamed_paths(&self.project)));
        let mut target = Target { application: self.project.name.clone(), services: BTreeMap::new() };
        let mut contents: BTreeMap<String, Contents> = BTreeMap::new();
        for (name, translated) in translation.services {
            let unit = target.unit(&name, "1").unit();
            let sealed =
                self.sealer
                    .seal_with(&unit, &translated.text, Some(&translated.attachments), || process.random());
            let sealed = sealed.with_context(|| format!("services.{name}"))?;
            let mut service = Service::new(&translated, sealed);
            let logins = images.login(&name)?.into_iter().collect();
            service.description.login_digest =
                self.sealer.add_logins(&service.text, logins).with_context(|| format!("services.{name}"))?;
            let observed = || self.listeners.get(&name)?.served_port(translated.unchecked_ports.as_ref()?);
            let stored = self.served_ports.get(&target.unit(&name, &service.state.version).unit());
            service.description.served_port = stored.copied().unwrap_or_else(observed);
            target.services.insert(name.clone(), service);
            if self.options.selects(&name) {
                self.bundles.insert(name.clone(), translated.bundles);
                contents.insert(name, translated.contents);
            }
        }
        let (services, timeout) = (&self.options.services, self.options.timeout);
        if !services.is_empty() {
            target = self.with_others_as_they_run(target, reporter)?;
        }
        let words: Vec<&str> = services.iter().map(String::as_str).collect();
        let flag = self.adoption.is_some().then_some(ADOPT);
        Ok(Request {
            commit: self.commit.clone(),
            runs_jobs: true,
            has_resolved_images: images.is_resolved,
            only: (!services.is_empty()).then(|| services.clone()),
            data: DataOptions {
                without_data: self.options.without_data.clone(),
                first_contents: translation.first_contents,
                volumes: translation.volumes,
                failure_actions: (self.project.services.iter())
                    .filter_map(|(name, service)| {
                        Some((name.clone(), service.deploy.update_config.failure_action?))
                    })
                    .collect(),
            },
            contents,
            adoption: self.adoption.clone().map(|adoption| Takeover::new(adoption, &self.project)),
            ..Request::new(
                ["deploy"].into_iter().chain(flag).chain(words).collect::<Vec<_>>().join(" "),
                target,
                timeout,
            )
        })
    }

    /// Takes only the selected services from the project.
    fn with_others_as_they_run(
        &mut self,
        whole: Target,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Target> {
        let mut target = Target { application: whole.application.clone(), ..self.running.clone() };
        let mut pending = Vec::new();
        for (name, service) in whole.services {
            if self.options.selects(&name) {
                target.services.insert(name, service);
            } else if target.services.get(&name).is_none_or(|old| old.state.version != service.state.version)
            {
                pending.push(name);
            }
        }
        let mut problems = Vec::new();
        for name in &self.options.services {
            let missing = target.services[name]
                .state
                .depends_on
                .keys()
                .filter(|other| !target.services.contains_key(*other));
            problems.extend(missing.map(|other| {
                let fix = format!("name it too, as in `corediscover deploy {other} {name}`");
                Problem::in_service(name, "depends_on", format!("{other} has not been deployed"), fix)
            }));
        }
        reporter.refuse(problems)?;
        if !pending.is_empty() {
            self.notes.push(format!("the changes to {} are not deployed", enumerate(pending.iter())));
        }
        Ok(target)
    }

    pub(super) fn print_notes(&self, reporter: &mut Reporter<'_>) {
        self.notes.iter().for_each(|note| reporter.console.note(&format!("note: {note}")));
    }
}

/// The flags, by the paths that [`Project::relative`] returns.
fn choices(project: &Project, flags: &BTreeMap<PathBuf, Choice>) -> anyhow::Result<BTreeMap<String, Choice>> {
    let (paths, mut choices) = (mounted_paths(project), BTreeMap::new());
    for (path, choice) in flags {
        let is_same = |known: &&PathBuf| {
            let real = known.canonicalize().ok();
            **known == project.directory.join(path)
                || Path::new(&project.relative(known)) == path
                || [project.directory.join(path), path.clone()]
                    .iter()
                    .any(|one| real.is_some() && one.canonicalize().ok() == real)
        };
        let known = paths.iter().find(is_same).ok_or_else(|| {
            let error = fault(
                format!("no service mounts {}", path.display()),
                "write the path as it is in the Compose file",
            );
            error.context(Usage("invalid value of --data, --upload, --files or --tracked"))
        })?;
        choices.insert(project.relative(known), *choice);
    }
    Ok(choices)
}
