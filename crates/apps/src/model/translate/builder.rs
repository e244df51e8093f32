//! The translation of one service. The other files of this module add to it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use corediscover_catalog::schedule::application::{CATALOG_NAME_BYTES_MAX, UnitName};
use corediscover_catalog::schedule::attachments::{AttachedFile, Attachments, BYTES_MAX, Content, FILES_MAX};
use corediscover_catalog::schedule::inventory::{CONTAINER_FORMAT_2, REPLICA_RULES};
use corediscover_catalog::schedule::validation::parse_unit;
use corediscover_registration::application::Registration;
use corediscover_scheduler::model::unit_data::Store;

use super::scopes::Scopes;
use super::{Inputs, Note, ServiceNotes, Translated, Translation};
use crate::model::Problem;
use crate::model::changes::Contents;
use crate::model::compose::{Project, Service};
use crate::model::container::{self, ContainerFile, VolumeSettings};
use crate::model::data::FirstContent;
use crate::model::image::{self, Image};
use crate::model::local::Bundle;
use crate::model::record::Condition;
use crate::model::unit::Description;

/// The room among the attachments for the salt and a registry login.
const MARGIN_BYTES: usize = 16 << 10;

pub(super) struct Builder<'a> {
    pub project: &'a Project,
    pub inputs: &'a Inputs,
    pub scopes: &'a Scopes,
    pub name: &'a str,
    pub service: &'a Service,
    pub description: Description,
    pub container: ContainerFile,
    pub registration: Registration,
    pub attachments: Attachments,
    pub bundles: Vec<Bundle>,
    /// Whether the service writes to storage that all machines can mount.
    pub writes_shared_storage: bool,
    /// Whether the container's file needs format 2.
    pub needs_format_2: bool,
    pub first_contents: BTreeMap<Store, FirstContent>,
    /// The notes about local paths, which are the same for all services that mount them.
    pub path_notes: BTreeSet<String>,
    notes: Vec<Note>,
}

impl<'a> Builder<'a> {
    pub(super) fn new(project: &'a Project, inputs: &'a Inputs, scopes: &'a Scopes, name: &'a str) -> Self {
        let image = inputs
            .images
            .get(name)
            .cloned()
            .unwrap_or_else(|| Image::unresolved(&project.image_source(name)));
        Self {
            project,
            inputs,
            scopes,
            name,
            service: &project.services[name],
            container: ContainerFile { may_pull: !image.is_pushed(), ..ContainerFile::default() },
            description: Description {
                image,
                is_job: project.is_job(name),
                schedule: project.services[name].extensions.schedule.clone(),
                ..Description::default()
            },
            registration: Registration {
                application: project.name.clone(),
                service: name.to_owned(),
                ..Registration::default()
            },
            attachments: Attachments::default(),
            bundles: Vec::new(),
            writes_shared_storage: false,
            needs_format_2: project.name.len() + 1 + name.len() > CATALOG_NAME_BYTES_MAX,
            first_contents: BTreeMap::new(),
            path_notes: BTreeSet::new(),
            notes: Vec::new(),
        }
    }

    pub(super) fn problem(&self, key: &str, reason: impl Display, fix: impl Display) -> Problem {
        Problem::in_service(self.name, key, reason, fix)
    }

    pub(super) fn note(&mut self, key: &str, text: impl Display) {
        self.notes.push(Note { key: key.to_owned(), text: text.to_string() });
    }

    pub(super) fn finish(
        mut self,
        translation: &mut Translation,
        notes: &mut ServiceNotes<'a>,
    ) -> Result<(), Problem> {
        let (application, place) = (&self.project.name, format!("services.{}", self.name));
        if !image::is_valid(&self.description.image.source) {
            return Err(self.problem(
                "image",
                format!("{:?} is not a valid image name", self.description.image.source),
                "write [REGISTRY/]NAME[:TAG], with the name in lower case",
            ));
        }
        self.keep_host_name();
        let supervision = self.supervise()?;
        self.choose_format();
        self.attach_container()?;
        let text = self.description.render(application, self.name, &supervision);
        let unit = UnitName { application, service: self.name, instance: "1" }.unit();
        parse_unit(&unit, &text)
            .map_err(|error| Problem::new(place, error.reason, "use fewer ports, volumes or constraints"))?;
        for note in self.notes.drain(..) {
            notes.0.entry(note).or_default().insert(self.name);
        }
        for request in &self.container.volumes {
            translation
                .volumes
                .insert(request.name.clone().unwrap_or_default(), VolumeSettings::of_request(request));
        }
        translation.first_contents.append(&mut self.first_contents);
        let translated = Translated {
            text,
            contents: Contents::new(&self.container, &self.attachments),
            replicas: self.replicas(),
            parallelism: self.parallelism(),
            monitor_seconds: self.monitor_seconds(),
            depends_on: self.dependencies(),
            unchecked_ports: self.unchecked_ports(),
            backup: self.description.backup,
            attachments: self.attachments,
            bundles: self.bundles,
        };
        translation.services.insert(self.name.to_owned(), translated);
        Ok(())
    }

    /// The format is part of the version, so raising it without need would restart the service.
    fn choose_format(&mut self) {
        // Release 0.5 does not distinguish the two digests of a unit with a login.
        self.description
            .needs
            .extend(self.description.image.login.as_ref().map(|_| REPLICA_RULES.to_owned()));
        self.container.format = container::FIRST_FORMAT;
        if self.needs_format_2 || self.container.has_templates {
            self.container.format = container::FORMAT;
            self.description.needs.insert(CONTAINER_FORMAT_2.to_owned());
        }
    }

    fn attach_container(&mut self) -> Result<(), Problem> {
        self.container.set_registration(&self.registration);
        self.container.create.image = Some(self.description.image.reference.clone());
        // A `Value` sorts the keys of Docker's hash maps, so that equal settings give an equal version.
        let content = Content(serde_json::json!(self.container).to_string().into());
        let file = AttachedFile { content, mode: 0o400, ..AttachedFile::default() };
        self.attachments.files.insert(container::FILE.to_owned(), file);
        let bytes_max = BYTES_MAX - MARGIN_BYTES;
        if self.attachments.files.len() > FILES_MAX || self.attachments.bytes() > bytes_max {
            return Err(self.problem(
                "environment",
                format!("the environment, secrets and configs of a service are limited to {FILES_MAX} files and {} KiB", bytes_max >> 10),
                "use a read-only bind mount for the larger files",
            ));
        }
        Ok(())
    }

    fn dependencies(&self) -> BTreeMap<String, Condition> {
        // An optional dependency may belong to a profile that is not selected.
        let known =
            self.service.depends_on.iter().filter(|(name, _)| self.project.services.contains_key(*name));
        let conditions = known.map(|(name, dependency)| {
            let is_awaited = dependency.awaits_health() || dependency.awaits_completion();
            (name.clone(), if is_awaited { Condition::Ready } else { Condition::Started })
        });
        conditions.collect()
    }
}
