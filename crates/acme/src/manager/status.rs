//! Derives the status of the cluster's account from the replicated table.

use std::sync::Arc;

use corediscover_catalog::acme::{Account, Acme};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AccountStatus<'a> {
    /// The cluster has no account at the configured CA.
    Missing,
    /// The CA has not yet accepted the configured email address.
    EmailOutdated(&'a Arc<Account>),
    /// A registration or a job has recorded an error that affects all names, such as an outage of the CA.
    Failing,
    /// The account matches the settings, and no error is recorded.
    Ready(&'a Arc<Account>),
}

impl<'a> AccountStatus<'a> {
    pub(super) fn of(table: &'a Acme) -> Self {
        match table.current_account() {
            None => Self::Missing,
            // This takes precedence over an error, so that renewals continue if the CA has only rejected the new address.
            Some(account) if account.email != table.settings.email => Self::EmailOutdated(account),
            Some(_) if table.error.is_some() => Self::Failing,
            Some(account) => Self::Ready(account),
        }
    }

    /// A registration creates the account, updates its email address, or shows that an error is over.
    pub(super) fn needs_registration(self) -> bool {
        match self {
            Self::Missing | Self::EmailOutdated(_) | Self::Failing => true,
            Self::Ready(_) => false,
        }
    }

    /// The account with which new jobs may start.
    pub(super) fn usable_account(self) -> Option<&'a Arc<Account>> {
        match self {
            Self::EmailOutdated(account) | Self::Ready(account) => Some(account),
            Self::Missing | Self::Failing => None,
        }
    }
}
