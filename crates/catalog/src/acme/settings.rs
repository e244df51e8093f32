//! The operator's settings for ACME, and their validation.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::HOSTS_MAX;

/// The default directory.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// This is less than DNS allows, because a host name becomes part of a file name.
const NAME_BYTES_MAX: usize = 200;
const LABEL_BYTES_MAX: usize = 63;
const URL_BYTES_MAX: usize = 512;
const CA_BYTES_MAX: usize = 64 << 10;
/// Let's Encrypt rejects contact addresses in exactly these domains, which are reserved for examples (RFC 2606).
const EXAMPLE_DOMAINS: [&str; 3] = ["example.com", "example.net", "example.org"];
/// It also rejects addresses without a public top-level domain. These are the common ones.
const PRIVATE_TOP_LEVELS: [&str; 10] =
    ["corp", "example", "home", "internal", "invalid", "lan", "local", "localdomain", "localhost", "test"];

/// Defines a string that only `FromStr` validates. Stored values are not validated again, so that they stay readable
/// if the rules change.
macro_rules! string_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(String);

        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

string_type!(
    /// A DNS name in lowercase, with at least two labels.
    HostName
);
string_type!(
    /// The contact address of the account.
    Email
);
string_type!(
    /// The URL of a CA's directory.
    Directory
);

fn consists_of(text: &str, punctuation: &[u8]) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
}

impl FromStr for HostName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
        if name.len() > NAME_BYTES_MAX {
            return Err(format!("a domain must not be longer than {NAME_BYTES_MAX} characters"));
        }
        let is_label = |label: &str| {
            consists_of(label, b"-") && label.len() <= LABEL_BYTES_MAX && label.trim_matches('-') == label
        };
        let has_top_level = name.rsplit_once('.').is_some_and(|(_, top)| top.contains(char::is_alphabetic));
        let fix = if name.starts_with("*.") {
            "omit `*.`, because a domain includes all names below it"
        } else if !name.is_ascii() {
            "write it in Punycode (xn--)"
        } else if !has_top_level || !name.split('.').all(is_label) {
            "write a name such as example.com, without a scheme, port or path"
        } else {
            return Ok(Self(name));
        };
        Err(format!("{text:?} is not a domain: {fix}"))
    }
}

impl FromStr for Email {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let address = text.trim().trim_start_matches("mailto:");
        let is_valid = address.split_once('@').is_some_and(|(user, host)| {
            consists_of(user, b".+-_") && user.len() <= LABEL_BYTES_MAX && host.parse::<HostName>().is_ok()
        });
        if !is_valid || address.contains(char::is_whitespace) {
            return Err(format!(
                "{text:?} is not an email address: write one address in the form NAME@DOMAIN"
            ));
        }
        Ok(Self(address.to_owned()))
    }
}

impl FromStr for Directory {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let url = text.trim();
        // RFC 8555 requires HTTPS. None of these characters needs quoting in a unit file.
        let rest = url.strip_prefix("https://").filter(|rest| !rest.starts_with(['/', ':']));
        if url.len() > URL_BYTES_MAX || !rest.is_some_and(|rest| consists_of(rest, b"-._~:/[]@=?&")) {
            return Err(format!(
                "{text:?} is not an ACME directory: write an HTTPS URL, such as {LETS_ENCRYPT}"
            ));
        }
        Ok(Self(url.to_owned()))
    }
}

impl Directory {
    /// Whether this is the production or staging directory of Let's Encrypt.
    fn is_lets_encrypt(&self) -> bool {
        let host = self.0.trim_start_matches("https://").split(['/', ':']).next().unwrap_or_default();
        host.to_ascii_lowercase().ends_with(".api.letsencrypt.org")
    }
}

impl Default for Directory {
    fn default() -> Self {
        Self(LETS_ENCRYPT.to_owned())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Settings {
    /// These names, and all names below them, may get certificates. ACME is off while there are none.
    pub domains: BTreeSet<HostName>,
    /// Further names, which `deploy` has added. Names below them get no certificates.
    pub names: BTreeSet<HostName>,
    pub email: Option<Email>,
    pub directory: Directory,
    /// The PEM certificates that verify the directory's server; `None` for those of the machine.
    #[serde(rename = "CA")]
    pub ca: Option<String>,
}

/// A change to the settings. Everything that it does not mention stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct SettingsChange {
    /// The domains to add.
    pub domains: Vec<HostName>,
    /// The single names to add.
    pub names: Vec<HostName>,
    /// The domains and single names to remove.
    pub remove: Vec<HostName>,
    pub email: Option<Email>,
    pub directory: Option<Directory>,
    #[serde(rename = "CA")]
    pub ca: Option<String>,
}

impl Settings {
    pub fn is_on(&self) -> bool {
        !self.domains.is_empty()
    }

    /// Whether this name may get a certificate.
    pub fn covers(&self, name: &HostName) -> bool {
        let mut suffixes = std::iter::successors(Some(name.as_str()), |rest| Some(rest.split_once('.')?.1));
        (self.is_on() && self.names.contains(name))
            || suffixes.any(|suffix| self.domains.contains(&HostName(suffix.to_owned())))
    }

    #[must_use]
    pub fn with(&self, change: &SettingsChange) -> Self {
        let mut next = self.clone();
        next.domains.extend(change.domains.iter().cloned());
        next.names.extend(change.names.iter().cloned());
        for name in &change.remove {
            next.domains.remove(name);
            next.names.remove(name);
        }
        if let Some(directory) = change.directory.as_ref().filter(|new| **new != self.directory) {
            // The certificates of the previous CA would not verify the new one.
            (next.directory, next.ca) = (directory.clone(), None);
        }
        next.email = change.email.clone().or(next.email);
        next.ca = change.ca.clone().or(next.ca);
        next
    }
}

impl SettingsChange {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Refuses a change after which the CA would reject the account's email address.
    ///
    /// This is not part of [`Self::prepare`], because a proxy must still register if its unit has such an address.
    pub fn check_contact(&self, current: &Settings) -> Result<(), String> {
        let next = current.with(self);
        let is_changed = self.email.is_some() || self.directory.is_some();
        let Some(email) = next.email.filter(|_| is_changed && next.directory.is_lets_encrypt()) else {
            return Ok(());
        };
        let domain =
            email.0.rsplit('@').next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        let top_level = domain.rsplit('.').next().unwrap_or_default();
        let reason = if EXAMPLE_DOMAINS.contains(&domain.as_str()) {
            format!("{domain} is reserved for examples")
        } else if PRIVATE_TOP_LEVELS.contains(&top_level) {
            format!(".{top_level} is not a public top-level domain")
        } else {
            return Ok(());
        };
        Err(format!(
            "Let's Encrypt rejects the address {email}, because {reason}: pass your own address with --acme-email"
        ))
    }

    /// Validates and normalises a change from an API request.
    pub fn prepare(&mut self, current: &Settings) -> Result<(), String> {
        for name in self.domains.iter_mut().chain(&mut self.names).chain(&mut self.remove) {
            *name = name.0.parse()?;
        }
        self.email = self.email.as_ref().map(|email| email.0.parse()).transpose()?;
        self.directory = self.directory.as_ref().map(|directory| directory.0.parse()).transpose()?;
        if self.ca.as_ref().is_some_and(|ca| ca.len() > CA_BYTES_MAX || ca.contains("PRIVATE KEY")) {
            return Err(format!("the CA file must have at most {CA_BYTES_MAX} bytes, and no private key"));
        }
        let is_unknown = |name: &&HostName| !current.domains.contains(name) && !current.names.contains(name);
        if let Some(name) = self.remove.iter().find(is_unknown) {
            return Err(format!(
                "{name} is not one of the domains and names that `corediscover acme status` lists"
            ));
        }
        let next = current.with(self);
        if !next.is_on() && self.remove.is_empty() && !self.is_empty() {
            return Err(
                "ACME is off, so these settings would have no effect: add a domain with --acme-domain"
                    .to_owned(),
            );
        }
        let count = |settings: &Settings| settings.domains.len() + settings.names.len();
        if count(&next) > HOSTS_MAX.max(count(current)) {
            return Err(format!(
                "ACME is limited to {HOSTS_MAX} domains and names: remove unused ones with `corediscover acme remove`"
            ));
        }
        Ok(())
    }
}
