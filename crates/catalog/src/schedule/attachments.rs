//! The files and registry logins that are attached to a version of a unit.
//!
//! The unit's text contains the digest of its attachments. Its signature therefore covers them, and a changed file is a
//! new version of the unit. Every user of a machine can read that text, so the digest includes a secret salt.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use corediscover_base::secret::Secret;
use corediscover_base::size;
use corediscover_base::unit_file::unit_options;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Schedule;
use super::rows::Role;

/// The key in `[X-Fleet]` that names a file or directory on the operator's machine.
pub const FILE_KEY: &str = "AttachFile";
/// The key in `[X-Fleet]` that names a registry to which the operator has logged in.
pub const LOGIN_KEY: &str = "AttachLogin";
/// The key in `[X-Fleet]` that `fleet` adds before it signs the unit.
pub const DIGEST_KEY: &str = "AttachmentDigest";

/// A machine has the files of a unit in the subdirectory with the unit's name. Only root can enter this directory.
pub const DIRECTORY: &str = "/run/corediscover-files";

/// The size of one unit's attachments, which have to fit into one log entry.
pub const BYTES_MAX: usize = 1 << 20;
pub const FILES_MAX: usize = 256;
pub const LOGINS_MAX: usize = 8;
/// The size of all attachments in a cluster, including those of earlier versions. Servers keep them in memory.
pub const TOTAL_BYTES_MAX: usize = 64 << 20;
const NAME_BYTES_MAX: usize = 200;
const SALT_BYTES_MIN: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Attachments {
    pub salt: Secret,
    /// By their path in the unit's directory.
    pub files: BTreeMap<String, AttachedFile>,
    /// By the key that the registry has under `auths` in Docker's `config.json`.
    pub logins: BTreeMap<String, Login>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct AttachedFile {
    pub content: Content,
    pub mode: u32,
    pub owner: u32,
    pub group: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct Login {
    /// As in Docker's credential helpers, the name `<token>` means that the password is an identity token.
    pub username: String,
    pub password: Secret,
}

/// The bytes of a file. They are Base64 in JSON, and `Debug` does not show them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Content(pub Bytes);

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

impl Serialize for Content {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&STANDARD.encode(&self.0))
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return Bytes::deserialize(deserializer).map(Self);
        }
        let decoded = STANDARD.decode(String::deserialize(deserializer)?);
        decoded
            .map(|bytes| Self(bytes.into()))
            .map_err(|_| serde::de::Error::custom("Content must be Base64"))
    }
}

impl Attachments {
    /// The SHA-256 of all fields, in hexadecimal. Stored units contain it, so its input must never change.
    pub fn digest(&self) -> String {
        let mut context = ring::digest::Context::new(&ring::digest::SHA256);
        let mut add = |fields: &[&[u8]]| {
            for field in fields {
                context.update(&(field.len() as u64).to_be_bytes());
                context.update(field);
            }
        };
        add(&[b"corediscover attachments 1", self.salt.expose().as_bytes()]);
        for (name, AttachedFile { content, mode, owner, group }) in &self.files {
            let access = format!("{mode:o} {owner} {group}");
            add(&[b"file", name.as_bytes(), access.as_bytes(), &content.0]);
        }
        for (registry, Login { username, password }) in &self.logins {
            add(&[b"login", registry.as_bytes(), username.as_bytes(), password.expose().as_bytes()]);
        }
        context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The size that counts towards the limits.
    pub fn bytes(&self) -> usize {
        let files = self.files.iter().map(|(name, file)| name.len() + file.content.0.len());
        let logins = self
            .logins
            .iter()
            .map(|(registry, login)| registry.len() + login.username.len() + login.password.expose().len());
        self.salt.expose().len() + files.chain(logins).sum::<usize>()
    }

    /// Checks the limits, and that all files can be written into one directory.
    ///
    /// # Errors
    /// Returns a message for the operator.
    pub fn check(&self) -> Result<(), String> {
        if self.files.len() > FILES_MAX || self.logins.len() > LOGINS_MAX || self.bytes() > BYTES_MAX {
            return Err(format!(
                "a unit is limited to {FILES_MAX} attached files and {LOGINS_MAX} logins, with {} in total: put \
                 larger files into the image",
                size::format(BYTES_MAX as u64)
            ));
        }
        if self.salt.expose().len() < SALT_BYTES_MIN {
            return Err(format!("the salt of attachments needs at least {SALT_BYTES_MIN} random characters"));
        }
        for (name, file) in &self.files {
            check_file_name(name)?;
            let mut parents = name.match_indices('/').map(|(at, _)| &name[..at]);
            if let Some(parent) = parents.find(|parent| self.files.contains_key(*parent)) {
                return Err(format!(
                    "{parent:?} is attached as a file and as a directory: rename one of them"
                ));
            }
            if file.mode > 0o777 {
                return Err(format!("the mode of {name:?} must be between 0000 and 0777"));
            }
        }
        Ok(())
    }
}

/// Checks that a name stays within the unit's directory.
///
/// # Errors
/// Returns a message for the operator.
pub fn check_file_name(name: &str) -> Result<(), String> {
    if name.len() > NAME_BYTES_MAX {
        return Err(format!("the name of an attached file is limited to {NAME_BYTES_MAX} bytes"));
    }
    if name.contains(char::is_control) || name.split('/').any(|part| ["", ".", ".."].contains(&part)) {
        return Err(format!("{name:?} cannot be the name of an attached file: use one such as conf/app.ini"));
    }
    Ok(())
}

/// Refuses a unit that names attachments but has no valid digest, because it would start without its files.
pub fn check_digest(text: &str, digest: Option<&str>) -> Result<(), String> {
    if let Some(digest) = digest {
        if digest.len() == 64 && digest.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return Ok(());
        }
        return Err(format!(
            "{DIGEST_KEY}= is invalid: remove the line, which `corediscover fleet` adds itself"
        ));
    }
    for option in unit_options(text) {
        if option.section == "X-Fleet" && [FILE_KEY, LOGIN_KEY].contains(&option.key.as_str()) {
            return Err(format!(
                "the unit has {}=, but nothing is attached: submit its file with `corediscover fleet` of release \
                 0.4 or later",
                option.key
            ));
        }
    }
    Ok(())
}

/// The values of `AttachFile=` and `AttachLogin=`.
fn declarations(text: &str) -> impl Iterator<Item = String> {
    let options = unit_options(text).into_iter().filter(|option| option.section == "X-Fleet");
    options.filter(|option| [FILE_KEY, LOGIN_KEY].contains(&option.key.as_str())).map(|option| option.value)
}

pub fn has_declarations(text: &str) -> bool {
    declarations(text).next().is_some()
}

/// Whether each instance of this template has its own attachments.
pub fn depends_on_instance(text: &str) -> bool {
    declarations(text).any(|value| ["%i", "%n", "%N"].iter().any(|specifier| value.contains(specifier)))
}

impl Schedule {
    /// The attachments of a unit's current version, if the unit is assigned to this machine.
    pub fn attachments_for(&self, node: &str, name: &str) -> Option<&Arc<Attachments>> {
        self.placements.get(name)?.slots.get(node).filter(|slot| slot.role != Role::Released)?;
        let report = &self.machines.get(node)?.report;
        if self.pin_of(name).is_some_and(|pin| pin.objection(node, report).is_some()) {
            return None;
        }
        self.attachments_of(name)
    }

    /// The attachments of a unit's current version.
    pub fn attachments_of(&self, name: &str) -> Option<&Arc<Attachments>> {
        self.attachments.get(self.units.get(name)?.parsed.rules.attachments.as_ref()?)
    }

    /// Removes the attachments to which no kept version of a unit refers.
    pub(crate) fn remove_unused_attachments(&mut self) {
        if self.attachments.is_empty() {
            return;
        }
        let current = self.units.values().map(|unit| &unit.parsed.rules.attachments);
        let kept =
            self.histories.values().flat_map(|history| history.versions()).map(|kept| &kept.attachments);
        let used: BTreeSet<&String> = current.chain(kept).flatten().collect();
        let unused: Vec<String> =
            self.attachments.keys().filter(|digest| !used.contains(digest)).cloned().collect();
        for digest in unused {
            self.attachments.remove(&digest);
        }
    }
}
