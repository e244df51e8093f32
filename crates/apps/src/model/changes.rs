//! Names the differences between two versions of a service. It never shows the value of a variable or a file.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_catalog::schedule::application::BUNDLE_DIRECTORY;
use corediscover_catalog::schedule::attachments::{Attachments, DIRECTORY};
use corediscover_registration::application::{KEEP_CLIENT, LABEL, REPLACE_FORWARDED};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::adoption::ComposeContainer;
use super::container::{self, ContainerFile, variable_name};
use super::unit::Description;
use super::{enumerate, hex_digest};

/// The fields of Docker's request that are compared on their own.
const COMPARED_FIELDS: [&str; 7] =
    ["Image", "Env", "Labels", "HostConfig", "Binds", "PortBindings", "ExposedPorts"];

/// The attachments of a version, with digests in place of its files. This JSON is exchanged between releases.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Contents {
    pub container: ContainerFile,
    /// By the name of the attachment.
    pub digests: BTreeMap<String, String>,
}

impl Contents {
    pub fn new(container: &ContainerFile, attachments: &Attachments) -> Self {
        let files = attachments.files.iter().filter(|(name, _)| *name != container::FILE);
        let digests = files.map(|(name, file)| (name.clone(), hex_digest(&file.content.0))).collect();
        Self { container: container.clone(), digests }
    }

    /// The digest of each variable's value, by its name.
    fn variables(&self) -> BTreeMap<String, String> {
        variable_digests(self.container.create.env.as_deref().unwrap_or_default())
    }

    fn labels(&self) -> BTreeMap<String, String> {
        self.container.create.labels.clone().into_iter().flatten().filter(|(name, _)| name != LABEL).collect()
    }

    /// The digest of each sent file or bundle, by its path in the container.
    fn files(&self) -> BTreeMap<String, String> {
        let mut files = BTreeMap::new();
        for bind in self.container.binds() {
            let own = self.synced_files(bind.source).unwrap_or_else(|| self.files_in(bind.source));
            files.extend(
                own.into_iter()
                    .map(|(rest, digest)| (format!("{}{rest}", bind.target.trim_end_matches('/')), digest)),
            );
        }
        files
    }

    /// The digests of the files that are synced into a directory, by their relative paths.
    pub fn synced_files(&self, destination: &str) -> Option<BTreeMap<String, String>> {
        let source = &self.container.synced.iter().find(|synced| synced.destination == destination)?.source;
        Some(self.files_in(source))
    }

    /// The digests of the files in a sent path, by the rest of their names.
    fn files_in(&self, source: &str) -> BTreeMap<String, String> {
        if source.starts_with(BUNDLE_DIRECTORY) {
            return [(String::new(), source.to_owned())].into();
        }
        let root = source.strip_prefix(&format!("{DIRECTORY}/%n/"));
        let below = |(name, digest): (&String, &String)| {
            let rest = name.strip_prefix(root?).filter(|rest| rest.is_empty() || rest.starts_with('/'))?;
            Some((rest.to_owned(), digest.clone()))
        };
        self.digests.iter().filter_map(below).collect()
    }

    /// The source of each other mount, by its path in the container.
    fn mounts(&self) -> BTreeMap<String, String> {
        let binds = self.container.binds().filter(|bind| !bind.source.starts_with(DIRECTORY));
        let binds = binds.filter(|bind| !bind.source.starts_with(BUNDLE_DIRECTORY));
        binds.map(|bind| (bind.target.to_owned(), format!("{} {}", bind.source, bind.is_writable))).collect()
    }

    /// All other settings, by their names in `docker inspect`.
    fn settings(&self) -> BTreeMap<String, Value> {
        let create = &self.container.create;
        let fields =
            |value: Value| serde_json::from_value::<BTreeMap<String, Value>>(value).unwrap_or_default();
        let mut settings = fields(serde_json::json!(create));
        settings.extend(fields(serde_json::json!(create.host_config)));
        settings.retain(|name, _| !COMPARED_FIELDS.contains(&name.as_str()));
        settings
    }
}

/// Turns `NAME=VALUE` into the name and a digest.
pub fn variable_digests(variables: &[String]) -> BTreeMap<String, String> {
    variables
        .iter()
        .map(|variable| (variable_name(variable).to_owned(), hex_digest(variable.as_bytes())))
        .collect()
}

pub fn command_digest(words: &[String]) -> String {
    hex_digest(words.join("\0").as_bytes())
}

/// Lists the keys that were added (`+`), removed (`-`) or changed.
fn compare<V: PartialEq>(
    subject: &str,
    old: &BTreeMap<String, V>,
    new: &BTreeMap<String, V>,
) -> Option<String> {
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let differences = keys.into_iter().filter_map(|key| match (old.get(key), new.get(key)) {
        (None, _) => Some(format!("+{key}")),
        (_, None) => Some(format!("-{key}")),
        (old, new) => (old != new).then(|| key.clone()),
    });
    Some(enumerate(differences)).filter(|list| !list.is_empty()).map(|list| format!("{subject} {list}"))
}

fn compare_sets(
    subject: &str,
    [old, new]: [&Description; 2],
    items: impl Fn(&Description) -> Vec<String>,
) -> Option<String> {
    let [old, new] = [old, new].map(|version| items(version).into_iter().map(|item| (item, ())).collect());
    compare(subject, &old, &new)
}

/// The differences that the unit files show.
pub fn of_units(old: &Description, new: &Description) -> Vec<String> {
    let image = if old.image.source != new.image.source {
        Some(format!("image {} -> {}", old.image.source, new.image.source))
    } else if old.image.reference != new.image.reference || old.image.content != new.image.content {
        Some(format!("new content of the image {}", new.image.source))
    } else {
        None
    };
    let routes = |version: &Description| {
        let tags = version
            .tags
            .values()
            .flatten()
            .filter(|tag| ![KEEP_CLIENT, REPLACE_FORWARDED].contains(&tag.as_str()));
        let options = tags.filter_map(|tag| tag.strip_prefix("urlprefix-").filter(|tag| tag.contains('=')));
        let options = options.filter(|tag| !tag.ends_with("proto=tcp")).map(str::to_owned);
        version.exposures.iter().map(ToString::to_string).chain(options).collect()
    };
    let placement = |version: &Description| {
        let rules = &version.rules;
        (rules.pinned, rules.global, rules.exclusive, rules.metadata.clone(), version.colocations.clone())
    };
    let schedule = |version: &Description| {
        version.schedule.as_ref().map_or_else(|| "none".to_owned(), |cron| format!("\"{cron}\""))
    };
    let backups = match (&old.backup, &new.backup) {
        (None, Some(_)) => Some("backups off -> on"),
        (Some(_), None) => Some("backups on -> off"),
        (old, new) => (old != new).then_some("backup settings"),
    };
    let lists = [
        backups.map(str::to_owned),
        compare_sets("routes and ports", [old, new], routes),
        compare_sets("networks", [old, new], |version| version.networks.keys().cloned().collect()),
        compare_sets("names", [old, new], |version| version.names.values().flatten().cloned().collect()),
        (old.schedule != new.schedule).then(|| format!("schedule {} -> {}", schedule(old), schedule(new))),
        (placement(old) != placement(new)).then(|| "placement".to_owned()),
    ];
    image.into_iter().chain(lists.into_iter().flatten()).collect()
}

/// The list for the opposite direction, in which the added keys are removed.
pub(super) fn reversed(list: &str) -> String {
    let parts: Vec<String> = list.split(" +").map(|part| part.replace(" -", " +")).collect();
    parts.join(" -")
}

/// Whether a variable or a file differs.
pub fn may_change_secrets(old: &Contents, new: &Contents) -> bool {
    old.variables() != new.variables() || old.files() != new.files()
}

/// The differences that only the attachments show.
pub fn of_contents(old: &Contents, new: &Contents) -> Vec<String> {
    let lists = [
        compare("variables", &old.variables(), &new.variables()),
        compare("files", &old.files(), &new.files()),
        compare("mounts", &old.mounts(), &new.mounts()),
        compare("labels", &old.labels(), &new.labels()),
        compare("settings", &old.settings(), &new.settings()),
    ];
    lists.into_iter().flatten().collect()
}

/// The differences from a container of Compose. Its variables include those of its image, so none counts as removed.
pub fn of_adoption(old: &ComposeContainer, description: &Description, new: &Contents) -> Vec<String> {
    let (mut before, after, image) = (old.variables.clone(), new.variables(), &description.image.source);
    before.retain(|name, _| after.contains_key(name));
    let image = (old.image != *image).then(|| format!("image {} -> {image}", old.image));
    let command = new
        .container
        .create
        .cmd
        .as_deref()
        .filter(|words| !words.is_empty() && command_digest(words) != old.command);
    image
        .into_iter()
        .chain(command.map(|_| "command".to_owned()))
        .chain(compare("variables", &before, &after))
        .collect()
}
