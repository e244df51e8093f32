//! The backups that the units of applications ask for.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::schedule::application::{Declaration, UnitName, shortened};

/// The name of the attached file with a service's [`Recipe`].
pub const RECIPE_FILE: &str = "backup.json";
/// A file name has at most 255 bytes.
const PART_BYTES_MAX: usize = 200;

const SOURCE: &str = Declaration::BACKUP;
const INTERVAL: &str = "BackupInterval";
const PAUSE: &str = "BackupPause";
const DUMP: &str = "BackupDump";

/// The settings of a replica's backups. They are in its signed text, but are no part of its version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Policy {
    /// The volumes and paths.
    pub sources: BTreeSet<String>,
    pub interval_seconds: u32,
    /// The longest time for which a capture may freeze the containers.
    pub pause_millis: u32,
    /// Whether the command of a [`Recipe`] provides the data, so that nothing is frozen.
    pub has_dump: bool,
}

impl Policy {
    /// The assignments for the unit's section.
    pub fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.sources.iter().map(|source| format!("{SOURCE}={source}")).collect();
        lines.push(format!("{INTERVAL}={}", self.interval_seconds));
        lines.push(if self.has_dump {
            format!("{DUMP}=true")
        } else {
            format!("{PAUSE}={}", self.pause_millis)
        });
        lines
    }

    /// The inverse of [`Self::lines`]. `values` returns all values of a key.
    pub fn parse(values: impl Fn(&'static str) -> Vec<String>) -> Option<Self> {
        let number = |key| values(key).last()?.parse().ok();
        Some(Self {
            interval_seconds: number(INTERVAL)?,
            sources: values(SOURCE).into_iter().collect(),
            pause_millis: number(PAUSE).unwrap_or_default(),
            has_dump: !values(DUMP).is_empty(),
        })
    }

    /// Whether both include some of the same files.
    pub fn overlaps(&self, other: &Self) -> bool {
        let overlaps =
            |own: &String| other.sources.iter().any(|theirs| contains(own, theirs) || contains(theirs, own));
        self.sources.iter().any(overlaps)
    }

    /// Whether the backups have all files of a volume or path.
    pub fn covers(&self, source: &str) -> bool {
        self.sources.iter().any(|own| contains(own, source))
    }

    /// The stricter value of each setting takes precedence.
    fn merge(&mut self, other: Self) {
        self.sources.extend(other.sources);
        self.interval_seconds = self.interval_seconds.min(other.interval_seconds);
        self.pause_millis = self.pause_millis.min(other.pause_millis);
    }

    /// A path inside another one is copied as a part of it.
    fn remove_nested(&mut self) {
        let all = self.sources.clone();
        self.sources.retain(|inner| !all.iter().any(|outer| outer != inner && contains(outer, inner)));
    }
}

/// The name of a volume is a relative path with one component, so it contains only itself.
fn contains(outer: &str, inner: &str) -> bool {
    Path::new(inner).starts_with(outer)
}

/// The name of a volume or path in a backup. It has no character that is special in restic's patterns and tags.
pub fn part_name(source: &str) -> String {
    let is_plain = |one: char| one.is_ascii_alphanumeric() || "._-".contains(one);
    shortened(&source.replace(|one| !is_plain(one), "_"), PART_BYTES_MAX)
}

/// The commands that replace a copy of the files. They may contain secrets, so they are not in the unit's text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Recipe {
    /// It runs in the replica's container, and prints the data.
    pub dump: Vec<String>,
    /// It runs in a new container with empty volumes, and reads the output of `dump`.
    pub restore: Vec<String>,
    pub mounts: Vec<RecipeMount>,
    /// The service's variables as `NAME=VALUE`, which may determine where it expects its data.
    pub environment: Vec<String>,
    /// The service's user; empty for that of the image.
    pub user: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RecipeMount {
    pub source: String,
    /// The path in the container.
    pub target: String,
}

/// Names a backup set as `APPLICATION/SERVICE`, with `~NUMBER` for any replica but the first. It is also the relative
/// path of the set's repositories.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SetName(String);

impl SetName {
    pub fn of_replica(application: &str, service: &str, number: u32) -> Option<Self> {
        let suffix = if number == 1 { String::new() } else { format!("~{number}") };
        Self::try_from(format!("{application}/{service}{suffix}")).ok()
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn application(&self) -> &str {
        self.0.split_once('/').map_or("", |(application, _)| application)
    }

    /// The name without the application.
    pub fn label(&self) -> &str {
        self.0.split_once('/').map_or("", |(_, label)| label)
    }

    pub fn service(&self) -> &str {
        self.label().split('~').next().unwrap_or_default()
    }

    /// The arguments that select this set in a subcommand of `app`.
    pub fn arguments(&self) -> String {
        match self.label().split_once('~') {
            Some((service, number)) => format!("--index {number} {service}"),
            None => self.label().to_owned(),
        }
    }
}

impl TryFrom<String> for SetName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let is_valid = |part: &str| {
            (1..=255).contains(&part.len())
                && !part.starts_with('.')
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-~".contains(&byte))
        };
        match text.split_once('/') {
            Some((application, label)) if is_valid(application) && is_valid(label) => Ok(Self(text)),
            _ => Err("a backup set is named APPLICATION/SERVICE".to_owned()),
        }
    }
}

impl From<SetName> for String {
    fn from(name: SetName) -> Self {
        name.0
    }
}

impl fmt::Display for SetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A backup set as its units declare it. Replicas that back up some of the same files form one set, which has the
/// first of their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeclaredSet {
    pub name: SetName,
    /// The unit after which the set is named.
    pub unit: String,
    /// That unit, and the others.
    pub units: BTreeSet<String>,
    pub policy: Policy,
}

impl DeclaredSet {
    /// Finds the sets among units, each of which is given by its name and its text.
    pub fn all<'a>(units: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<Self> {
        let mut sets: Vec<Self> = Vec::new();
        for mut set in units.into_iter().filter_map(|(name, text)| Self::of_unit(name, text)) {
            while let Some(at) = sets.iter().position(|other| other.belongs_with(&set)) {
                set.merge(sets.swap_remove(at));
            }
            sets.push(set);
        }
        for set in &mut sets {
            set.policy.remove_nested();
        }
        sets.sort_by(|one, other| one.name.cmp(&other.name));
        sets
    }

    fn of_unit(unit: &str, text: &str) -> Option<Self> {
        // Parsing is slow, and most units have no backups.
        let name = UnitName::parse(unit).filter(|_| text.contains(INTERVAL))?;
        let (_, number) = name.replica()?;
        let declared = Declaration::read(unit, text)?;
        Some(Self {
            name: SetName::of_replica(name.application, name.service, number)?,
            unit: unit.to_owned(),
            units: [unit.to_owned()].into(),
            policy: Policy::parse(|key| declared.all(key).map(str::to_owned).collect())?,
        })
    }

    /// Whether both are captured together if they are on one machine.
    pub fn shares_instant_with(&self, other: &Self) -> bool {
        self.name.application() == other.name.application()
            && self.policy.interval_seconds == other.policy.interval_seconds
            && self.policy.pause_millis == other.policy.pause_millis
            && !self.policy.has_dump
            && !other.policy.has_dump
    }

    fn belongs_with(&self, other: &Self) -> bool {
        self.name.application() == other.name.application() && self.policy.overlaps(&other.policy)
    }

    fn merge(&mut self, other: Self) {
        if other.name < self.name {
            (self.name, self.unit) = (other.name, other.unit);
        }
        self.units.extend(other.units);
        self.policy.merge(other.policy);
    }
}
