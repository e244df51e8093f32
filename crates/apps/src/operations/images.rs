//! Builds, finds or pulls the image of each service.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_catalog::schedule::attachments::Login;
use corediscover_catalog::schedule::inventory::normalize_reference;
use corediscover_catalog::schedule::overview::Overview;
use corediscover_host::console::Console;
use corediscover_host::hint::{WithHint as _, causes, fault};
use corediscover_scheduler::fleetctl::scheduled::is_online;
use corediscover_scheduler::operations::attach::Workstation;
use serde_json::json;

use super::connection::{Completion, Connection, Host};
use super::remote::Remote;
use super::{Reporter, refusal};
use crate::model::compose::Project;
use crate::model::image::{self, Image, Inspection, has_local_digest};
use crate::model::platform::{Architectures, architecture_of};
use crate::model::snapshot::Snapshot;
use crate::workstation::{Compose, docker, inspect_image};

/// The time for the machines to report a pushed image.
const REPORT_WAIT: Duration = Duration::from_secs(15);

/// The flags of `deploy` about images.
#[derive(Debug, Clone, Copy, Default)]
pub struct ImageOptions {
    pub pull: bool,
    pub no_build: bool,
    pub with_registry_auth: bool,
}

/// Compose and Docker on the workstation.
pub(super) trait Builder {
    fn build(&self, services: &[&str], pull: bool, default_platform: Option<&str>) -> anyhow::Result<()>;

    /// The architecture of the Docker that builds, such as `arm64`.
    fn architecture(&self) -> anyhow::Result<String>;

    /// See [`Compose::default_platform`].
    fn default_platform(&self) -> anyhow::Result<Option<String>>;

    /// The output of `docker image inspect`.
    fn inspect_image(&self, reference: &str) -> anyhow::Result<Inspection>;

    /// See [`Compose::is_named_after_directory`].
    fn is_named_after_directory(&self) -> anyhow::Result<bool>;
}

impl Builder for Compose<'_> {
    fn build(&self, services: &[&str], pull: bool, default_platform: Option<&str>) -> anyhow::Result<()> {
        Compose::build(self, services, pull, default_platform)
    }

    fn architecture(&self) -> anyhow::Result<String> {
        docker(&["version", "--format={{.Server.Arch}}"])
            .hint("start Docker on this computer, which builds the images")
    }

    fn default_platform(&self) -> anyhow::Result<Option<String>> {
        Compose::default_platform(self)
    }

    fn inspect_image(&self, reference: &str) -> anyhow::Result<Inspection> {
        inspect_image(reference)
    }

    fn is_named_after_directory(&self) -> anyhow::Result<bool> {
        Compose::is_named_after_directory(self)
    }
}

pub(super) struct Images<'a> {
    project: &'a Project,
    options: ImageOptions,
    /// The services whose images are resolved; all if it is empty.
    selected: &'a BTreeSet<String>,
    workstation: Workstation,
    /// The references that `fleet push` has sent.
    pushed: BTreeSet<String>,
    /// The machines on which each service runs.
    homes: BTreeMap<String, BTreeSet<String>>,
    /// By service.
    pub chosen: BTreeMap<String, Image>,
    /// Whether [`Self::resolve`] has finished.
    pub is_resolved: bool,
}

impl<'a> Images<'a> {
    /// Begins with the images that the services already have.
    pub(super) fn new(
        project: &'a Project,
        snapshot: &Snapshot,
        options: ImageOptions,
        selected: &'a BTreeSet<String>,
    ) -> Self {
        let versions = snapshot.versions(&project.name);
        let earlier = project.services.keys().filter_map(|name| {
            let source = project.image_source(name);
            let mut same = versions.iter().filter(|(_, version)| version.image.source == source);
            let (_, version) = same.clone().find(|(service, _)| *service == name).or_else(|| same.next())?;
            Some((name.to_owned(), version.image.clone()))
        });
        let pushed = snapshot.overview.pushed.keys().cloned().collect();
        let mut homes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (name, _) in snapshot.replicas(&project.name) {
            homes
                .entry(name.service.to_owned())
                .or_default()
                .extend(snapshot.overview.units[&name.unit()].copies.keys().cloned());
        }
        Self {
            homes,
            is_resolved: false,
            project,
            options,
            selected,
            workstation: Workstation::from_environment(),
            pushed,
            chosen: earlier.collect(),
        }
    }

    fn selected_services(&self) -> Vec<&'a str> {
        let names = self.project.services.keys().map(String::as_str);
        names.filter(|name| self.selected.is_empty() || self.selected.contains(*name)).collect()
    }

    pub(super) fn built_services(&self) -> Vec<&'a str> {
        self.selected_services()
            .into_iter()
            .filter(|name| self.project.services[*name].build.is_some())
            .collect()
    }

    fn pull_policy(&self, service: &str) -> &'a str {
        self.project.services[service].pull_policy.as_deref().unwrap_or("missing")
    }

    /// The operator's login for the service's registry, if it travels with the service.
    pub(super) fn login(&mut self, service: &str) -> anyhow::Result<Option<(String, Login)>> {
        let Some(registry) = self.chosen.get(service).and_then(|image| image.login.clone()) else {
            return Ok(None);
        };
        self.workstation
            .login(&registry)
            .map(Some)
            .with_context(|| format!("{service} needs your login for {registry}"))
    }

    pub(super) fn platform(&self, service: &str) -> Option<&'a str> {
        self.project.services.get(service)?.platform.as_deref()
    }

    /// A `config.json` for Docker with the operator's login for a registry.
    pub(super) fn docker_config(&mut self, registry: Option<&str>) -> anyhow::Result<Option<String>> {
        Ok(registry.map(|registry| self.workstation.login(registry)).transpose()?.map(docker_config))
    }

    /// `preferred` is the machine whose images take precedence, and which pulls the others.
    pub(super) fn resolve(
        &mut self,
        builder: &dyn Builder,
        remote: &Remote<'_>,
        snapshot: &Snapshot,
        preferred: Option<&str>,
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<()> {
        let mut machines = Vec::from_iter(remote.nodes(&snapshot.overview));
        machines.sort_by_key(|(node, _)| Some(node.as_str()) != preferred);
        let built = self.built_services();
        if !built.is_empty() && !self.options.no_build {
            self.build(builder, &built, &machines, reporter)?;
        }
        let built: BTreeSet<String> = built.into_iter().map(|name| self.project.image_source(name)).collect();
        let mut found: BTreeMap<String, Image> = BTreeMap::new();
        for name in self.selected_services() {
            let source = self.project.image_source(name);
            let image = match found.get(&source) {
                Some(image) => image.clone(),
                None if built.contains(&source) => {
                    let inspection = builder
                        .inspect_image(&source)
                        .map_err(|error| fault(causes(&error), "build the image, or omit --no-build"));
                    Image::to_push(&source, &self.project.name, &inspection?)
                }
                None => self
                    .find(builder, name, &machines, reporter)
                    .with_context(|| format!("services.{name}.image"))?,
            };
            if image.has_digest() && self.chosen.get(name).is_some_and(|old| old.reference == image.reference)
            {
                self.warn_about_platform(name, &image, &machines, reporter.console);
            }
            found.insert(source, image.clone());
            self.chosen.insert(name.to_owned(), image);
        }
        self.is_resolved = true;
        Ok(())
    }

    /// Builds images that the machines can run.
    fn build(
        &self,
        builder: &dyn Builder,
        services: &[&str],
        machines: &[(String, &dyn Host)],
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<()> {
        // A machine whose Docker does not respond cannot receive the image either, and the push reports that.
        let machines =
            machines.iter().filter_map(|(node, host)| Some((node.clone(), host.architecture().ok()?)));
        let architectures = Architectures { local: builder.architecture()?, machines: machines.collect() };
        let platforms = services.iter().map(|service| (*service, self.platform(service))).collect();
        let plan = architectures.plan(&platforms, builder.default_platform()?.as_deref()).map_err(refusal)?;
        for note in &plan.notes {
            reporter.console.note(&format!("note: {note}"));
        }
        reporter.line(&format!("building {}", services.join(", ")));
        builder.build(services, self.options.pull, plan.default_platform.as_deref())?;
        for service in services {
            let built = builder.inspect_image(&self.project.image_source(service))?.architecture;
            if let Some(built) = built.filter(|built| !architectures.suits(built)) {
                return Err(fault(
                    format!("Compose has built {service} for {built}, which no machine can run"),
                    "install Docker's buildx plugin, and remove `build.platforms` and `FROM --platform` from the last stage",
                ));
            }
        }
        Ok(())
    }

    fn find(
        &mut self,
        builder: &dyn Builder,
        name: &str,
        machines: &[(String, &dyn Host)],
        reporter: &mut Reporter<'_>,
    ) -> anyhow::Result<Image> {
        let (source, policy) = (self.project.image_source(name), self.pull_policy(name));
        // All services with this image get the same digest.
        let is_pull_requested = self.project.services.keys().any(|other| {
            let policy = self.pull_policy(other);
            self.project.image_source(other) == source
                && !["missing", "if_not_present", "build", "never"].contains(&policy)
        });
        let must_pull = is_pull_requested || (self.options.pull && policy != "never");
        let earlier = self.chosen.get(name).cloned();
        let mut login = earlier.as_ref().and_then(|image| image.login.clone());
        if self.options.with_registry_auth {
            login = self.known_registry(&source, machines, reporter.console);
        }
        // With containerd's image store, release 0.4 has taken the digest of a pushed image for a registry's.
        let may_keep = !must_pull && !self.is_pushed(&source);
        if let Some(image) = earlier.clone().filter(|image| image.has_digest() && may_keep) {
            return Ok(Image { login, ..image });
        }
        let local =
            builder.inspect_image(&source).ok().filter(|inspection| is_for(inspection, self.platform(name)));
        let wanted = Image { login: login.clone(), ..Image::unresolved(&source) };
        if !must_pull && let Some(image) = self.existing(name, &wanted, earlier, local.as_ref(), machines)? {
            return Ok(image);
        }
        let to_push =
            local.as_ref().map(|inspection| Image::to_push(&source, &self.project.name, inspection));
        let is_own = local.is_some_and(|inspection| !Image::on_machine(&source, &inspection).has_digest());
        let (node, machine) = machines.first().context("no machine is online")?;
        let mut error = "`pull_policy` is never".to_owned();
        if must_pull || policy != "never" {
            reporter.line(&format!("pulling {source} on {node}"));
            let config = self.docker_config(login.as_deref())?;
            match machine.pull(&source, self.platform(name), config.as_deref())? {
                Completion::Succeeded => {
                    let inspection =
                        machine.inspect_image(&source).context("the image has disappeared after the pull")?;
                    // Docker pulls an image that exists for only one platform, whichever was requested.
                    if let Some(platform) = self.platform(name).filter(|one| !is_for(&inspection, Some(one)))
                    {
                        let found = inspection.architecture.unwrap_or_default();
                        return Err(fault(
                            format!(
                                "{name} asks for the platform {platform}, but {node} has got {source} for {found}"
                            ),
                            "remove `platform`, or choose an image for that platform",
                        ));
                    }
                    return Ok(Image { login, ..Image::on_machine(&source, &inspection) });
                }
                Completion::Failed(cause) => error = cause.to_string(),
            }
        }
        let advice = "correct the name. For a private registry, run `docker login` on this computer, and add --with-registry-auth";
        let image = to_push
            .filter(|_| is_own || !must_pull)
            .ok_or_else(|| fault(format!("{node} cannot pull {source}: {error}"), advice))?;
        reporter
            .console
            .note(&format!("note: {node} cannot pull {source}, so this computer's image is used: {error}"));
        Ok(image)
    }

    /// A version does not record its platform, so a changed `platform` replaces no image.
    fn warn_about_platform(
        &self,
        name: &str,
        kept: &Image,
        machines: &[(String, &dyn Host)],
        console: &mut dyn Console,
    ) {
        let Some(platform) = self.platform(name) else { return };
        let mut copies = machines
            .iter()
            .filter_map(|(node, machine)| Some((node, machine.inspect_image(&kept.reference).ok()?)));
        if let Some((node, inspection)) = copies.next()
            && !is_for(&inspection, Some(platform))
        {
            console.note(&format!(
                "warning: {name} asks for the platform {platform}, but keeps {}, which {node} has for {}. \
                 To change the platform, choose a tag or a digest that exists only for {platform}",
                kept.source,
                inspection.architecture.unwrap_or_default()
            ));
        }
    }

    /// Whether a registry has the image that Docker has described. Only a pull shows that for a digest that Docker has
    /// computed itself, and a pull by digest changes no tag.
    fn is_from_registry(
        &mut self,
        name: &str,
        image: &Image,
        inspection: &Inspection,
        machine: &dyn Host,
    ) -> anyhow::Result<bool> {
        if !image.has_digest() || !has_local_digest(inspection) || image.source.contains('@') {
            return Ok(image.has_digest());
        }
        if self.is_pushed(&image.source) || self.pull_policy(name) == "never" {
            return Ok(false);
        }
        let config = self.docker_config(image.login.as_deref())?;
        Ok(matches!(
            machine.pull(&image.reference, self.platform(name), config.as_deref())?,
            Completion::Succeeded
        ))
    }

    fn is_pushed(&self, source: &str) -> bool {
        self.pushed.contains(&normalize_reference(source))
    }

    /// The image that the workstation or a machine already has. `earlier` is the service's current image.
    fn existing(
        &mut self,
        name: &str,
        wanted: &Image,
        earlier: Option<Image>,
        local: Option<&Inspection>,
        machines: &[(String, &dyn Host)],
    ) -> anyhow::Result<Option<Image>> {
        let (source, Some((_, first))) = (&wanted.source, machines.first()) else { return Ok(None) };
        let described = |inspection: &Inspection| Image {
            login: wanted.login.clone(),
            ..Image::on_machine(source, inspection)
        };
        let to_push = local.map(|inspection| Image::to_push(source, &self.project.name, inspection));
        if let Some(pushed) = earlier.clone().filter(Image::is_pushed) {
            return Ok(to_push.or(Some(pushed)));
        }
        // As in Compose, an image that was built here takes precedence over one with the same name in a registry.
        if let Some(inspection) = local
            && !self.is_from_registry(name, &described(inspection), inspection, *first)?
        {
            return Ok(to_push);
        }
        // Other machines may have an older build with the same name.
        let mut machines = Vec::from_iter(machines);
        machines.sort_by_key(|(node, _)| self.homes.get(name).is_none_or(|homes| !homes.contains(node)));
        let mut found =
            machines.iter().filter_map(|(_, machine)| Some((*machine, machine.inspect_image(source).ok()?)));
        let platform = self.platform(name);
        let Some((machine, inspection)) = found.find(|(_, inspection)| is_for(inspection, platform)) else {
            return Ok(None);
        };
        let own = Image { login: wanted.login.clone(), ..Image::without_registry(source, &inspection) };
        let is_own = earlier.is_some_and(|earlier| earlier.content == own.content)
            || !self.is_from_registry(name, &described(&inspection), &inspection, machine)?;
        Ok(Some(if is_own { own } else { described(&inspection) }))
    }

    /// The image's registry, if the operator has logged in to it.
    fn known_registry(
        &mut self,
        source: &str,
        machines: &[(String, &dyn Host)],
        console: &mut dyn Console,
    ) -> Option<String> {
        let default = || machines.first()?.1.default_registry().ok();
        let registry = image::registry(source).map(str::to_owned).or_else(default)?.trim().to_owned();
        let found = self.workstation.login(&registry);
        found
            .map_err(|error| {
                console.note(&format!("note: no login is sent for {source}: {}", causes(&error)));
            })
            .ok()
            .map(|_| registry)
    }

    /// Sends the workstation's images to the machines that lack them. Returns whether there were any.
    pub(super) fn push(
        &self,
        builder: &dyn Builder,
        connection: &mut dyn Connection,
        overview: &Overview,
        console: &mut dyn Console,
    ) -> anyhow::Result<bool> {
        let holders = |overview: &Overview, reference: &String| -> Vec<bool> {
            let online = overview.inventories.iter().filter(|(node, _)| is_online(overview, node));
            online.map(|(_, inventory)| inventory.images.contains(reference)).collect()
        };
        let is_here = |image: &Image| {
            let tag = |reference: &str| reference.rsplit(':').next().map(str::to_owned);
            builder.inspect_image(&image.source).is_ok_and(|found| {
                tag(&Image::to_push("", &self.project.name, &found).reference) == tag(&image.reference)
            })
        };
        let missing = self.chosen.iter().filter(|(_, image)| {
            image.is_pushed() && holders(overview, &image.reference).contains(&false) && is_here(image)
        });
        let missing: BTreeMap<String, &str> =
            missing.map(|(_, image)| (image.reference.clone(), image.source.as_str())).collect();
        if missing.is_empty() {
            return Ok(false);
        }
        connection.push_images(&missing, console)?;
        for node in overview.machines.keys().filter(|node| !is_online(overview, node)) {
            console.note(&format!(
                "warning: {node} is down, so it cannot run the new images. Repeat this command when it is back"
            ));
        }
        let is_reported = |overview: &Overview| {
            missing.keys().all(|reference| !holders(overview, reference).contains(&false))
        };
        connection.cluster().poll(REPORT_WAIT, is_reported).map(|_| true)
    }
}

/// As in Compose, an image for another platform than the service's counts as missing.
fn is_for(inspection: &Inspection, platform: Option<&str>) -> bool {
    let known = inspection.architecture.as_deref().filter(|architecture| !architecture.is_empty());
    known.zip(platform).is_none_or(|(architecture, platform)| architecture == architecture_of(platform))
}

fn docker_config((registry, Login { username, password }): (String, Login)) -> String {
    let entry = if username == "<token>" {
        json!({"identitytoken": password.expose()})
    } else {
        json!({"auth": STANDARD.encode(format!("{username}:{}", password.expose()))})
    };
    json!({"auths": {registry: entry}}).to_string()
}
