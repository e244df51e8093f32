//! Parses `[X-Fleet]`, a unit's requirements for its machine. Keys, rules and messages are those of fleet 1.0.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::glob::glob;
use corediscover_base::metadata::Metadata;
use corediscover_base::size;
use corediscover_base::unit_file::{resolve_specifiers, unit_options, words};
use corediscover_base::unit_name::is_template;
use serde::{Deserialize, Serialize};

use super::attachments::{DIGEST_KEY, FILE_KEY, LOGIN_KEY};

/// The metadata key whose value is a machine's node name, unless the operator sets another value.
pub const HOSTNAME_KEY: &str = "hostname";

/// The requirements of a unit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Requirements {
    /// Run on every machine that matches.
    pub global: bool,
    /// The machine-id, or a prefix of it.
    pub machine_id: Option<String>,
    /// Units that must be on the same machine.
    pub machine_of: Vec<String>,
    /// Required metadata. For each key, the machine must have one of the values.
    pub metadata: BTreeMap<String, BTreeSet<String>>,
    /// Patterns of units that must not be on the same machine.
    pub conflicts: Vec<String>,
    /// Names or patterns of the units whose place this one takes. Only the scheduler applies this.
    pub replaces: Vec<String>,
    /// Never run twice, even during a partition. Only the scheduler applies this, and fleet does not have it.
    pub exclusive: bool,
    /// Stay on the first machine, even while it is dead. Only the scheduler applies this, and fleet does not have it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
    /// The digest of the attached files and logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attachments: Option<String>,
    /// The bytes of memory that each copy reserves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// In an update, start the new version on another machine before the old one stops.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub start_first: bool,
    /// Unknown keys in the section.
    pub unknown: Vec<String>,
}

/// Why the requirements are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequirementsError {
    /// Two keys that cannot be used together.
    #[error("{0} cannot be used with {1}")]
    Together(&'static str, &'static str),
    /// `MachineOf` names a unit that also matches `Conflicts`.
    #[error("unresolvable requirements: peer \"{0}\" matches conflict \"{1}\"")]
    Unresolvable(String, String),
    /// Metadata without a value.
    #[error("MachineMetadata={0} is not key=value: if a line has several pairs, each needs its own quotes")]
    Metadata(String),
}

impl Requirements {
    /// Parses the section of the unit `name`.
    ///
    /// # Errors
    /// When the requirements contradict each other.
    pub fn read(name: &str, text: &str) -> Result<Self, RequirementsError> {
        let mut read = Self::default();
        for option in unit_options(text).into_iter().filter(|option| option.section == "X-Fleet") {
            if needs_instance(name, &option.value) {
                continue;
            }
            let value = resolve_specifiers(name, &option.value);
            match option.key.as_str() {
                "Global" => read.global = is_true(unquote(&value)),
                // These two keep their quotes, because the executors of release 0.3 read `"true"` as false.
                "Exclusive" => read.exclusive = is_true(&value),
                "Pinned" => read.pinned = is_true(&value),
                "StartFirst" => read.start_first = is_true(&value),
                "ReserveMemory" => read.memory = size::parse(unquote(&value)).filter(|bytes| *bytes > 0),
                DIGEST_KEY => read.attachments = Some(value),
                // These name things on the operator's machine, so only `fleet` reads them.
                FILE_KEY | LOGIN_KEY => {}
                "MachineID" | "X-ConditionMachineID" => read.machine_id = Some(unquote(&value).to_owned()),
                "MachineOf" | "X-ConditionMachineOf" => read.machine_of.extend(words(&value)),
                "Conflicts" | "X-Conflicts" => read.conflicts.extend(words(&value)),
                "Replaces" => read.replaces.extend(words(&value)),
                "MachineMetadata" | "X-ConditionMachineMetadata" => {
                    for pair in words(&value) {
                        let (key, value) = pair
                            .split_once('=')
                            .filter(|(key, value)| !key.is_empty() && !value.is_empty())
                            .ok_or_else(|| RequirementsError::Metadata(pair.clone()))?;
                        read.metadata.entry(key.to_owned()).or_default().insert(value.to_owned());
                    }
                }
                _ => read.unknown.push(option.key),
            }
        }
        read.machine_id = read.machine_id.filter(|id| !id.is_empty());
        read.check()?;
        Ok(read)
    }

    /// Whether the rules need [`super::EXTENDED_PROTOCOL`].
    pub fn is_extended(&self) -> bool {
        self.attachments.is_some() || self.memory.is_some() || self.start_first
    }

    fn check(&self) -> Result<(), RequirementsError> {
        let (peers, conflicts, replaces) =
            (!self.machine_of.is_empty(), !self.conflicts.is_empty(), !self.replaces.is_empty());
        let id = self.machine_id.is_some();
        let excluded = [
            (id && peers, "MachineID", "Peers"),
            (id && conflicts, "MachineID", "Conflicts"),
            (id && self.global, "MachineID", "Global"),
            (id && replaces, "MachineID", "Replaces"),
            (self.global && peers, "Global", "Peers"),
            (self.global && replaces, "Global", "Replaces"),
            (conflicts && replaces, "Conflicts", "Replaces"),
            (self.global && self.exclusive, "Global", "Exclusive"),
            (self.global && self.pinned, "Global", "Pinned"),
            (self.global && self.start_first, "Global", "StartFirst"),
            (self.exclusive && self.start_first, "Exclusive", "StartFirst"),
            (self.pinned && self.start_first, "Pinned", "StartFirst"),
        ];
        if let Some((_, one, other)) = excluded.into_iter().find(|(both, ..)| *both) {
            return Err(RequirementsError::Together(one, other));
        }
        for peer in &self.machine_of {
            if let Some(pattern) = self.conflicts.iter().find(|pattern| glob(pattern, peer)) {
                return Err(RequirementsError::Unresolvable(peer.clone(), pattern.clone()));
            }
        }
        Ok(())
    }

    /// Why a machine with this id and metadata does not match; `None` if it does.
    pub fn objection(&self, machine_id: &str, metadata: &Metadata) -> Option<String> {
        if let Some(id) = self.machine_id.as_ref().filter(|id| !machine_id.starts_with(id.as_str())) {
            return Some(format!("it is not machine {id}"));
        }
        let missing = self
            .metadata
            .iter()
            .find(|(key, values)| !metadata.get(*key).is_some_and(|value| values.contains(value)))?;
        let (key, values) = missing;
        let pairs: Vec<String> = values.iter().map(|value| format!("{key}={value}")).collect();
        Some(format!("it does not have the metadata {}", pairs.join(" or ")))
    }

    /// Whether this unit must not run on the same machine as `other`.
    pub fn conflicts_with(&self, other: &str) -> bool {
        self.conflicts.iter().any(|pattern| glob(pattern, other))
    }

    /// Whether this unit takes the place of `other`. A name with a backslash does not match itself as a pattern.
    pub fn takes_place_of(&self, other: &str) -> bool {
        self.replaces.iter().any(|pattern| pattern == other || glob(pattern, other))
    }
}

/// Whether a value of the unit `name` can be read only for an instance of that unit.
pub(super) fn needs_instance(name: &str, value: &str) -> bool {
    is_template(name) && value.contains("%i")
}

/// Removes the quotes around a value that is not empty.
pub(super) fn unquote(value: &str) -> &str {
    let inner = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.filter(|inner| !inner.is_empty()).unwrap_or(value)
}

pub(super) fn is_true(value: &str) -> bool {
    ["true", "yes", "1", "on", "t"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use corediscover_base::metadata::Metadata;

    use super::Requirements;
    use crate::schedule::testing::parse_metadata;

    fn read(section: &str) -> Requirements {
        Requirements::read("web@1.service", &format!("[Service]\nGlobal=true\n[X-Fleet]\n{section}")).unwrap()
    }

    #[test]
    fn the_section_is_parsed() {
        let all = read(
            "MachineMetadata=\"role=web\" \"disk=ssd\"\nMachineMetadata=role=db\nConflicts=%p@*.service x.*\n",
        );
        assert_eq!(all.metadata["role"].len(), 2);
        assert_eq!(all.conflicts, ["web@*.service", "x.*"]);
        assert!(!all.global && read("Global=On\n").global && !read("Global=true\nGlobal=no\n").global);
        assert_eq!(read("MachineOf=%p-%i.%n %N\n").machine_of, ["web-1.web@1.service", "web@1"]);
        assert_eq!(read("Foo=1\nX-Conflicts=a\n").unknown, ["Foo"]);
        assert_eq!(read("MachineID=\n").machine_id, None);
    }

    #[test]
    fn rejects_contradictory_requirements_with_fleet_messages() {
        for (section, expected) in [
            ("MachineID=a\nMachineOf=b\n", "MachineID cannot be used with Peers"),
            ("MachineID=a\nConflicts=b\n", "MachineID cannot be used with Conflicts"),
            ("MachineID=a\nGlobal=true\n", "MachineID cannot be used with Global"),
            ("MachineID=a\nReplaces=b\n", "MachineID cannot be used with Replaces"),
            ("Global=true\nMachineOf=b\n", "Global cannot be used with Peers"),
            ("Global=true\nReplaces=b\n", "Global cannot be used with Replaces"),
            ("Conflicts=a\nReplaces=b\n", "Conflicts cannot be used with Replaces"),
            (
                "MachineOf=x.service\nConflicts=x*\n",
                "unresolvable requirements: peer \"x.service\" matches conflict \"x*\"",
            ),
            (
                "MachineMetadata=role\n",
                "MachineMetadata=role is not key=value: if a line has several pairs, each needs its own quotes",
            ),
        ] {
            let error = Requirements::read("a.service", &format!("[X-Fleet]\n{section}")).unwrap_err();
            assert_eq!(error.to_string(), expected);
        }
        assert!(Requirements::read("a.service", "[X-Fleet]\nGlobal=true\nConflicts=b\n").is_ok());
    }

    #[test]
    fn one_value_of_each_key_has_to_match() {
        let asks = read("MachineMetadata=\"role=web\" \"role=db\" \"disk=ssd\"\n");
        let check = |metadata: &str| asks.objection("0123abcd", &parse_metadata(metadata));
        assert_eq!(check("role=web,disk=ssd"), None);
        assert_eq!(check("role=db,disk=ssd,more=1"), None);
        assert_eq!(check("role=web").as_deref(), Some("it does not have the metadata disk=ssd"));
        assert_eq!(
            check("role=x,disk=ssd").as_deref(),
            Some("it does not have the metadata role=db or role=web")
        );
        let id = read("MachineID=0123\n");
        assert_eq!(id.objection("0123abcd", &Metadata::new()), None);
        assert!(id.objection("9123abcd", &Metadata::new()).is_some());
    }
}
