//! Translates a Compose project into one unit file and its attachments for each service.

mod backup;
mod builder;
mod files;
mod local;
mod mounts;
mod networks;
mod placement;
mod ports;
mod resolver;
mod routes;
mod schedule;
mod scopes;
mod settings;
mod supervision;
mod together;

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::UnitName;
use corediscover_catalog::schedule::attachments::Attachments;
use corediscover_catalog::volume_backups::Policy;
use corediscover_scheduler::model::unit_data::Store;

use self::builder::Builder;
use self::scopes::Scopes;
use self::together::Together;
use super::changes::Contents;
use super::compose::Project;
use super::container::VolumeSettings;
use super::data::{ChangedFile, FirstContent};
use super::image::Image;
use super::local::{Bundle, LocalPaths};
use super::record::Condition;
use super::unit::Description;
use super::{MOUNTS_MAX, Problem, REPLICAS_MAX, SERVICES_MAX, keys};

/// The name is a part of each unit's name, which systemd limits to 255 bytes.
const APPLICATION_BYTES_MAX: usize = 90;

/// Everything besides the project that a translation depends on.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// The cluster's DNS domain.
    pub domain: String,
    pub local: LocalPaths,
    /// The variables that secrets and configs name.
    pub variables: BTreeMap<String, String>,
    /// The application's versions and anchors. The first decision in this list stays in effect.
    pub earlier: Vec<Description>,
    /// The replicas of the other applications.
    pub others: Vec<Description>,
    /// By service. A service without an entry gets [`Image::unresolved`].
    pub images: BTreeMap<String, Image>,
    /// The sent files that running containers have changed.
    pub changed_files: Vec<ChangedFile>,
    /// The results of the methods of [`super::adoption::Adoption`] with these names.
    pub adopted_volumes: BTreeMap<String, String>,
    pub adopted_networks: BTreeSet<String>,
    pub adopted_host_names: BTreeMap<String, String>,
}

#[derive(Clone)]
pub struct Translated {
    /// The unit file, before it is sealed.
    pub text: String,
    pub attachments: Attachments,
    pub contents: Contents,
    pub bundles: Vec<Bundle>,
    pub replicas: u32,
    pub parallelism: u32,
    pub monitor_seconds: u64,
    pub depends_on: BTreeMap<String, Condition>,
    pub backup: Option<Policy>,
    /// The TCP ports that the file declares, if nothing shows when a new replica is ready for its predecessor's clients.
    pub unchecked_ports: Option<BTreeSet<u16>>,
}

#[derive(Clone, Default)]
pub struct Translation {
    pub services: BTreeMap<String, Translated>,
    /// The differences from Compose that the operator should know.
    pub notes: Vec<String>,
    /// The volumes that machines create, by name.
    pub volumes: BTreeMap<String, VolumeSettings>,
    /// The data that does not start empty.
    pub first_contents: BTreeMap<Store, FirstContent>,
}

/// Returns all problems at once, so that the operator need not find them one by one.
pub fn translate(project: &Project, inputs: &Inputs) -> Result<Translation, Vec<Problem>> {
    check_project(project).map_err(|problem| vec![problem])?;
    let together = Together::of(project, &inputs.earlier);
    let mut adopted_networks = inputs.adopted_networks.clone();
    adopted_networks.extend(inputs.earlier.iter().flat_map(|version| version.adopted_networks.clone()));
    let scopes = Scopes::of(project, &adopted_networks, &inputs.others, together.is_on);
    let mut problems = [&inputs.local.problems[..], &scopes.problems].concat();
    let mut translation = Translation::default();
    translation.notes.extend(together.note);
    translation.notes.extend(scopes.notes.clone());
    translation
        .notes
        .extend(keys::check(project, &mut problems).into_iter().filter(|note| !scopes.is_applied(note)));
    let mut builders: Vec<Builder<'_>> =
        project.services.keys().map(|name| Builder::new(project, inputs, &scopes, name)).collect();
    for builder in &mut builders {
        let names = builder.service.networks.keys().map(|key| project.network_name(key));
        builder.description.adopted_networks = names.filter(|name| adopted_networks.contains(name)).collect();
        problems.extend(builder.check_schedule().err());
        for step in [Builder::add_settings, Builder::add_networks, Builder::add_ports, Builder::add_secrets] {
            problems.extend(step(builder).err());
        }
        problems.extend(builder.add_mounts());
    }
    problems.extend(placement::place(&mut builders, together.is_on).err());
    if problems.is_empty() {
        problems.extend(backup::add_policies(&mut builders));
    }
    let path_notes: BTreeSet<&String> = builders.iter().flat_map(|builder| &builder.path_notes).collect();
    translation.notes.extend(path_notes.into_iter().filter(|_| problems.is_empty()).cloned());
    let mut service_notes = ServiceNotes::default();
    for builder in builders {
        problems.extend(builder.finish(&mut translation, &mut service_notes).err());
    }
    translation.notes.extend(service_notes.lines());
    if translation.services.values().map(|service| u64::from(service.replicas)).sum::<u64>()
        > REPLICAS_MAX.into()
    {
        let reason = format!("an application is limited to {REPLICAS_MAX} replicas");
        problems.push(Problem::new("services", reason, "lower `deploy.replicas`, or split the application"));
    }
    problems.dedup();
    if problems.is_empty() { Ok(translation) } else { Err(problems) }
}

/// A remark about one key of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Note {
    key: String,
    text: String,
}

/// The services to which each note applies. A large application would otherwise repeat one note dozens of times.
#[derive(Default)]
struct ServiceNotes<'a>(BTreeMap<Note, BTreeSet<&'a str>>);

impl ServiceNotes<'_> {
    fn lines(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(Note { key, text }, services)| match Vec::from_iter(services)[..] {
            [service] => format!("services.{service}.{key}: {text}"),
            ref services => format!("services.{{{}}}.{key}: {text}", services.join(",")),
        })
    }
}

/// Checks the name of an application, which becomes part of unit names, paths and URLs.
pub fn check_application(name: &str) -> Result<(), Problem> {
    let is_alphanumeric = |one: char| one.is_ascii_lowercase() || one.is_ascii_digit();
    if name.starts_with(is_alphanumeric)
        && name.chars().all(|one| is_alphanumeric(one) || "-_".contains(one))
        && name.len() <= APPLICATION_BYTES_MAX
    {
        return Ok(());
    }
    let reason = format!("{name:?} cannot be the name of an application");
    Err(Problem::new("name", reason, "use -p with a short name of lower-case letters, digits, `-` and `_`"))
}

/// Checks the size and the names, which is worth doing before any file is read.
pub fn check_project(project: &Project) -> Result<(), Problem> {
    check_size(project).and_then(|()| check_names(project))
}

fn check_size(project: &Project) -> Result<(), Problem> {
    let services = project.services.len();
    if services == 0 {
        let fix = "select services with --profile, or remove the application with `corediscover app rm`";
        return Err(Problem::new("services", "the project has no services", fix));
    }
    let mounts = project.services.values().map(|service| service.volumes.len()).sum();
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
    let application = &project.name;
    check_application(application)?;
    let mut names = BTreeSet::new();
    for service in project.services.keys() {
        let name = UnitName { application, service, instance: "" }.catalog_name();
        let reason = if !networks::is_dns_name(service) {
            "its name cannot be a DNS name".to_owned()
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
