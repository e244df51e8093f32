//! All settings of a cluster. [`Draft`], [`Spec`] and [`SpecError`] are released types that cannot grow, so new
//! settings and their errors are added here.

use super::acme::{AcmeOptions, AcmeOptionsError};
use super::draft::Draft;
use super::format::Format;
use super::in_force;
use super::network::{NetworkOptions, NetworkOptionsError};
use super::spec::{Spec, SpecError};

/// Partial settings from flags or a spec file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullDraft {
    pub base: Draft,
    pub network: NetworkOptions,
    pub acme: AcmeOptions,
}

/// Validated settings, with the defaults filled in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullSpec {
    pub base: Spec,
    pub network: NetworkOptions,
    pub acme: AcmeOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FullSpecError {
    #[error(transparent)]
    Base(#[from] SpecError),
    #[error(transparent)]
    Network(#[from] NetworkOptionsError),
    #[error(transparent)]
    Acme(#[from] AcmeOptionsError),
}

impl FullDraft {
    /// Merges two drafts; values in `self` take precedence.
    #[must_use]
    pub fn over(self, below: Self) -> Self {
        Self {
            base: self.base.over(below.base),
            network: self.network.over(below.network),
            acme: self.acme.over(below.acme),
        }
    }

    /// Fills in the defaults of `format`.
    ///
    /// # Errors
    /// If the settings conflict with each other or with the format.
    pub fn into_spec(self, format: Format) -> Result<FullSpec, FullSpecError> {
        self.network.check(format)?;
        self.acme.check(self.base.proxy == Some(true))?;
        Ok(FullSpec { base: self.base.into_spec(format)?, network: self.network, acme: self.acme })
    }

    /// The keys that are set and that `base` cannot hold.
    pub fn extra_keys(&self) -> Vec<&'static str> {
        self.network.keys().chain(self.acme.pairs().map(|(name, _)| name)).collect()
    }

    /// The keys that are set and that only apply at provisioning time.
    pub fn only_at_setup(&self) -> Vec<&'static str> {
        in_force::only_at_setup(&self.base).into_iter().chain(self.network.keys()).collect()
    }
}

impl From<Draft> for FullDraft {
    fn from(base: Draft) -> Self {
        Self { base, ..Self::default() }
    }
}

impl From<Spec> for FullSpec {
    fn from(base: Spec) -> Self {
        Self { base, ..Self::default() }
    }
}
