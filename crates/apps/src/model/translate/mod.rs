//! Translates a Compose project into one unit file and its attachments for each service.

mod files;
mod local;
mod mounts;
mod networks;
mod placement;
mod ports;
mod resolver;
mod routes;
mod settings;
mod supervision;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::attachments::{AttachedFile, Attachments, BYTES_MAX, Content, FILES_MAX};
use corediscover_catalog::schedule::validation::parse_unit;
use corediscover_registration::application::{LABEL, Registration};
use corediscover_scheduler::model::unit_data::Store;
use serde_json::Value;

pub use self::files::{LocalPath, LocalTree, local_paths};
pub use self::local::{DATA_DIRECTORY, sent_directory};
use super::compose::{Project, entries, is_unset, items};
use super::container::{self, ContainerFile, VolumeSettings};
use super::data::{ChangedFile, FirstContent};
use super::image::{self, Image};
use super::record::Condition;
use super::unit::Description;
use super::{MOUNTS_MAX, Problem, REPLICAS_MAX, SERVICES_MAX, keys};

/// A DNS label has 63 bytes, and the name of a second port adds up to six.
const CATALOG_NAME_BYTES_MAX: usize = 57;

/// The operator's decision about a local path that a service may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// It is data on the service's machine, and starts empty.
    Data,
    /// It is data, which starts with the content on the workstation.
    Upload,
    /// Its content travels with the service.
    Files,
}

/// Everything besides the project that a translation depends on.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// The cluster's DNS domain.
    pub domain: String,
    /// The content of [`local_paths`].
    pub paths: BTreeMap<PathBuf, LocalPath>,
    /// The variables that secrets and configs name.
    pub variables: BTreeMap<String, String>,
    /// By the path that [`Project::relative`] returns.
    pub choices: BTreeMap<String, Choice>,
    /// The application's versions and anchors. The first decision about a path in this list stays in effect.
    pub earlier: Vec<Description>,
    /// By service. A service without an entry gets [`Image::unresolved`].
    pub images: BTreeMap<String, Image>,
    /// The sent files that running containers have changed.
    pub changed_files: Vec<ChangedFile>,
    /// Whether the units must also run on machines with release 0.4.
    pub is_for_release_0_4: bool,
}

#[derive(Debug, Clone)]
pub struct Translated {
    /// The unit file, before it is sealed.
    pub text: String,
    pub attachments: Attachments,
    pub replicas: u32,
    pub parallelism: u32,
    pub monitor_seconds: u64,
    pub depends_on: BTreeMap<String, Condition>,
}

#[derive(Debug, Clone, Default)]
pub struct Translation {
    pub services: BTreeMap<String, Translated>,
    /// The differences from Compose that the operator should know.
    pub notes: Vec<String>,
    /// The volumes that machines create, by name.
    pub volumes: BTreeMap<String, VolumeSettings>,
    /// The data that does not start empty.
    pub first_contents: BTreeMap<Store, FirstContent>,
}

/// The name of a service's image, which Compose derives from the project if the service is only built.
pub fn image_source(project: &Project, service: &str) -> String {
    let named = project.model["services"][service]["image"].as_str();
    named.map_or_else(|| format!("{}-{service}", project.name()), str::to_owned)
}

/// Returns all problems at once, so that the operator need not find them one by one.
pub fn translate(project: &Project, inputs: &Inputs) -> Result<Translation, Vec<Problem>> {
    check_size(project).and_then(|()| check_names(project)).map_err(|problem| vec![problem])?;
    let mut problems = Vec::new();
    let mut notes = keys::check(project, &mut problems);
    let mut builders = Vec::new();
    for (name, service) in project.services() {
        let mut builder = Builder::new(project, inputs, name, service);
        let steps = [Builder::add_settings, Builder::add_networks, Builder::add_ports, Builder::add_mounts];
        for step in steps.into_iter().chain([Builder::add_secrets as fn(&mut _) -> _]) {
            problems.extend(step(&mut builder).err());
        }
        builders.push(builder);
    }
    problems.extend(placement::place(&mut builders).err());
    let (mut services, mut volumes, mut first_contents) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for mut builder in builders {
        first_contents.append(&mut builder.first_contents);
        for request in &builder.container.volumes {
            volumes.insert(
                request["Name"].as_str().unwrap_or_default().to_owned(),
                VolumeSettings::of_request(request),
            );
        }
        let name = builder.name.to_owned();
        match builder.finish(&mut notes) {
            Ok(translated) => drop(services.insert(name, translated)),
            Err(problem) => problems.push(problem),
        }
    }
    if services.values().map(|service| u64::from(service.replicas)).sum::<u64>() > REPLICAS_MAX.into() {
        let reason = format!("an application is limited to {REPLICAS_MAX} replicas");
        problems.push(Problem::new("services", reason, "lower `deploy.replicas`, or split the application"));
    }
    problems.dedup();
    if problems.is_empty() {
        Ok(Translation { services, notes, volumes, first_contents })
    } else {
        Err(problems)
    }
}

/// Checks the name of an application, which becomes part of unit names, paths and URLs.
pub fn check_application(name: &str) -> Result<(), Problem> {
    let is_alphanumeric = |one: char| one.is_ascii_lowercase() || one.is_ascii_digit();
    if name.starts_with(is_alphanumeric)
        && name.chars().all(|one| is_alphanumeric(one) || "-_".contains(one))
        && name.len() < CATALOG_NAME_BYTES_MAX
    {
        return Ok(());
    }
    let reason = format!("{name:?} cannot be the name of an application");
    Err(Problem::new("name", reason, "use -p with a short name of lower-case letters, digits, `-` and `_`"))
}

fn check_size(project: &Project) -> Result<(), Problem> {
    let services = project.services().count();
    if services == 0 {
        let fix = "select services with --profile, or remove the application with `corediscover app rm`";
        return Err(Problem::new("services", "the project has no services", fix));
    }
    let mounts = project.services().flat_map(|(_, service)| items(&service["volumes"])).count();
    for (count, limit, what) in [(services, SERVICES_MAX, "services"), (mounts, MOUNTS_MAX, "mounts")] {
        if count > limit {
            let fix = "split it into applications that share an external network";
            return Err(Problem::new(
                "services",
                format!("an application is limited to {limit} {what}"),
                fix,
            ));
        }
    }
    Ok(())
}

fn check_names(project: &Project) -> Result<(), Problem> {
    let application = project.name();
    check_application(application)?;
    let mut names = BTreeSet::new();
    for (service, _) in project.services() {
        let name = UnitName { application, service, instance: "" }.catalog_name();
        let reason = if !networks::is_dns_name(service) {
            "its name cannot be a DNS name".to_owned()
        } else if name.len() > CATALOG_NAME_BYTES_MAX {
            format!("its name in the catalog, {name}, is longer than {CATALOG_NAME_BYTES_MAX} characters")
        } else if !names.insert(name.clone()) {
            format!("another service also has the name {name} in the catalog")
        } else {
            continue;
        };
        return Err(Problem::new(
            format!("services.{service}"),
            reason,
            "rename the service, or the project with -p",
        ));
    }
    Ok(())
}

/// The translation of one service. The other files of this module add to it.
struct Builder<'a> {
    project: &'a Project,
    inputs: &'a Inputs,
    name: &'a str,
    service: &'a Value,
    description: Description,
    container: ContainerFile,
    registration: Registration,
    attachments: Attachments,
    /// Whether the service writes to storage that all machines can mount.
    writes_shared_storage: bool,
    first_contents: BTreeMap<Store, FirstContent>,
    notes: Vec<String>,
}

impl<'a> Builder<'a> {
    fn new(project: &'a Project, inputs: &'a Inputs, name: &'a str, service: &'a Value) -> Self {
        let image = inputs
            .images
            .get(name)
            .cloned()
            .unwrap_or_else(|| Image::unresolved(&image_source(project, name)));
        let is_awaited = project
            .services()
            .any(|(_, other)| other["depends_on"][name]["condition"] == "service_completed_successfully");
        let is_job = is_awaited || service["x-job"] == true || service["deploy"]["mode"] == "replicated-job";
        Self {
            project,
            inputs,
            name,
            service,
            container: ContainerFile {
                format: container::FORMAT,
                may_pull: !image.is_pushed(),
                ..Default::default()
            },
            description: Description {
                image,
                is_job,
                is_lasting: !inputs.is_for_release_0_4,
                ..Description::default()
            },
            registration: Registration {
                application: project.name().to_owned(),
                service: name.to_owned(),
                ..Registration::default()
            },
            attachments: Attachments::default(),
            writes_shared_storage: false,
            first_contents: BTreeMap::new(),
            notes: Vec::new(),
        }
    }

    fn problem(&self, key: &str, reason: impl std::fmt::Display, fix: impl std::fmt::Display) -> Problem {
        Problem::in_service(self.name, key, reason, fix)
    }

    fn note(&mut self, key: &str, text: impl std::fmt::Display) {
        self.notes.push(format!("services.{}.{key}: {text}", self.name));
    }

    fn host_config(&mut self, key: &str) -> &mut Value {
        &mut self.container.create["HostConfig"][key]
    }

    /// Appends to a list in the container's `HostConfig`.
    fn push(&mut self, key: &str, item: impl Into<Value>) {
        match self.host_config(key) {
            Value::Array(items) => items.push(item.into()),
            other => *other = Value::Array(vec![item.into()]),
        }
    }

    fn finish(mut self, notes: &mut Vec<String>) -> Result<Translated, Problem> {
        if !image::is_valid(&self.description.image.source) {
            return Err(self.problem(
                "image",
                format!("{:?} is not a valid image name", self.description.image.source),
                "write [REGISTRY/]NAME[:TAG], with the name in lower case",
            ));
        }
        self.keep_host_name();
        let supervision = self.supervise()?;
        notes.append(&mut self.notes);
        let label = serde_json::json!(self.registration).to_string();
        self.container.create["Labels"][LABEL] = label.into();
        self.container.create["Image"] = self.description.image.reference.clone().into();
        let content = Content(serde_json::json!(self.container).to_string().into());
        let file = AttachedFile { content, mode: 0o400, ..AttachedFile::default() };
        self.attachments.files.insert(container::FILE.to_owned(), file);
        // The margin is for the salt and a registry login.
        if self.attachments.files.len() > FILES_MAX || self.attachments.bytes() > BYTES_MAX - (16 << 10) {
            return Err(self.problem(
                "volumes",
                format!(
                    "the environment and the files of a service are limited to {FILES_MAX} files and 1 MiB"
                ),
                "copy the larger files into the image with `build:`",
            ));
        }
        let text = self.description.render(self.project.name(), self.name, &supervision);
        let unit = UnitName { application: self.project.name(), service: self.name, instance: "1" }.unit();
        parse_unit(&unit, &text).map_err(|error| {
            Problem::new(
                format!("services.{}", self.name),
                error.reason,
                "use fewer ports, volumes or constraints",
            )
        })?;
        let condition = |dependency: &Value| match dependency["condition"].as_str() {
            Some("service_healthy" | "service_completed_successfully") => Condition::Ready,
            _ => Condition::Started,
        };
        // An optional dependency may belong to a profile that is not selected.
        let depends_on = entries(&self.service["depends_on"])
            .filter(|(name, _)| !is_unset(&self.project.model["services"][*name]))
            .map(|(name, dependency)| (name.to_owned(), condition(dependency)));
        Ok(Translated {
            text,
            replicas: self.replicas(),
            parallelism: self.parallelism(),
            monitor_seconds: self.monitor_seconds(),
            depends_on: depends_on.collect(),
            attachments: self.attachments,
        })
    }
}
