//! The ACME settings of a spec. The proxy's unit passes them to the cluster.

use corediscover_catalog::acme::{Directory, Email, HostName, Settings, SettingsChange};

use super::yaml::quoted;

/// The flags that begin with `--acme-`, or the same keys of a spec file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AcmeOptions {
    pub domains: Vec<HostName>,
    pub email: Option<Email>,
    pub directory: Option<Directory>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AcmeOptionsError {
    #[error("ACME is off, so its settings would have no effect: add --acme-domain")]
    NoDomain,
    #[error("only the proxy uses ACME certificates: add --proxy (or `proxy: true` in the spec file)")]
    NoProxy,
    #[error("{0}")]
    Contact(String),
}

impl AcmeOptions {
    /// Merges two sets of options; values in `self` take precedence.
    #[must_use]
    pub fn over(self, below: Self) -> Self {
        Self {
            domains: if self.domains.is_empty() { below.domains } else { self.domains },
            email: self.email.or(below.email),
            directory: self.directory.or(below.directory),
        }
    }

    pub(crate) fn check(&self, has_proxy: bool) -> Result<(), AcmeOptionsError> {
        match (self.domains.is_empty(), has_proxy) {
            (true, _) if *self != Self::default() => Err(AcmeOptionsError::NoDomain),
            (false, false) => Err(AcmeOptionsError::NoProxy),
            _ => SettingsChange::from(self.clone())
                .check_contact(&Settings::default())
                .map_err(AcmeOptionsError::Contact),
        }
    }

    /// The lines of a spec file.
    pub(super) fn text(&self) -> String {
        self.pairs().map(|(name, value)| format!("{name}: {}\n", quoted(&value))).collect()
    }

    /// The names and values of the settings that are given.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (&'static str, String)> {
        let domains: Vec<&str> = self.domains.iter().map(HostName::as_str).collect();
        let values = [
            ("acme_domain", (!domains.is_empty()).then(|| domains.join(","))),
            ("acme_email", self.email.as_ref().map(ToString::to_string)),
            ("acme_directory", self.directory.as_ref().map(ToString::to_string)),
        ];
        values.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

impl From<AcmeOptions> for SettingsChange {
    fn from(AcmeOptions { domains, email, directory }: AcmeOptions) -> Self {
        Self { domains, email, directory, ..Self::default() }
    }
}
