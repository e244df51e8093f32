//! The ACME table, and the commands that change it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::ORDER_PERIOD;
use super::rows::{Account, Certificate, Host, OrderKind, Progress, ProxyRegistration};
use super::settings::{Directory, HostName, Settings, SettingsChange};
use crate::encoding::pairs;

/// The number of different `--acme-*` flags of proxies that are remembered.
const PROXY_SETTINGS_MAX: usize = 8;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Acme {
    pub settings: Arc<Settings>,
    /// The `--acme-*` flags of proxies that have been applied. The same flags are not applied again, or the reboot of a
    /// machine would undo an operator's later change.
    pub proxy_settings: Arc<Vec<SettingsChange>>,
    pub account: Option<Arc<Account>>,
    /// A failure that affects all names, such as a CA that is down.
    pub error: Option<String>,
    /// By node name in lowercase.
    #[serde(with = "pairs")]
    pub proxies: OrdMap<String, Arc<ProxyRegistration>>,
    #[serde(with = "pairs")]
    pub hosts: OrdMap<HostName, Arc<Host>>,
    /// The number of names that have no row, because the table is full.
    pub omitted: usize,
    /// The start times of the orders in the last [`ORDER_PERIOD`].
    pub orders: Arc<Vec<(i64, OrderKind)>>,
    /// The log index of the last change that proxies need. Other changes must not send all certificates to them again.
    pub bundle_index: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AcmeCommand {
    Configure(Box<SettingsChange>),
    RegisterProxy {
        node: String,
        registration: Box<ProxyRegistration>,
    },
    /// Ends a name's backoff, and makes its certificate due.
    Renew(HostName),
    SetAccount(Option<Arc<Account>>),
    SetError(Option<String>),
    /// Sets the names that have routes, and deletes the rows in `forget`.
    SetRoutes {
        routed: BTreeSet<HostName>,
        forget: Vec<HostName>,
        omitted: usize,
    },
    /// Records a step of an order. It has no effect if the operator has meanwhile chosen another directory.
    Update {
        name: HostName,
        directory: Directory,
        progress: Box<Progress>,
        /// The order that is about to begin.
        order: Option<(i64, OrderKind)>,
        certificate: Option<Box<Certificate>>,
    },
    /// Makes the proxies respond to a challenge. Requires [`TOKENS_PROTOCOL`](super::TOKENS_PROTOCOL).
    SetToken {
        name: HostName,
        token: String,
    },
}

impl fmt::Display for AcmeCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Configure(_) => f.write_str("configure"),
            Self::RegisterProxy { node, .. } => write!(f, "register the proxy of {node}"),
            Self::Renew(name) => write!(f, "renew {name}"),
            Self::SetAccount(_) => f.write_str("set the account"),
            Self::SetError(_) => f.write_str("set the error"),
            Self::SetRoutes { routed, .. } => write!(f, "set {} names", routed.len()),
            Self::Update { name, .. } => write!(f, "update {name}"),
            Self::SetToken { name, .. } => write!(f, "set the token of {name}"),
        }
    }
}

impl Acme {
    /// The table after the command at the log index `index`; `None` if the command changes nothing.
    pub fn after(&self, command: &AcmeCommand, index: u64) -> Option<Self> {
        let mut next = self.clone();
        next.execute(command);
        let affects_proxies = match command {
            AcmeCommand::Update { certificate, .. } => certificate.is_some(),
            AcmeCommand::SetToken { .. } => true,
            AcmeCommand::SetRoutes { .. } => !next.hosts.keys().eq(self.hosts.keys()),
            _ => next.settings != self.settings || next.account != self.account,
        };
        let bundle_index = if affects_proxies { index } else { self.bundle_index };
        (next != *self).then_some(Self { bundle_index, ..next })
    }

    fn execute(&mut self, command: &AcmeCommand) {
        match command {
            AcmeCommand::Configure(change) => self.configure(change),
            AcmeCommand::RegisterProxy { node, registration } => {
                let settings = &registration.settings;
                let before = self.proxies.insert(node.to_ascii_lowercase(), registration.clone().into());
                let was_edited = before.is_some_and(|before| before.settings != *settings);
                if !settings.is_empty() && (was_edited || !self.proxy_settings.contains(settings)) {
                    self.configure(settings);
                    let applied = Arc::make_mut(&mut self.proxy_settings);
                    applied.retain(|other| other != settings);
                    applied.insert(0, settings.clone());
                    applied.truncate(PROXY_SETTINGS_MAX);
                }
            }
            AcmeCommand::Renew(name) => {
                self.error = None;
                if let Some(host) = self.hosts.get_mut(name).map(Arc::make_mut) {
                    (host.progress.renew_at, host.progress.retry_at, host.progress.error) = (0, 0, None);
                }
            }
            AcmeCommand::SetToken { name, token } => {
                if let Some(host) = self.hosts.get_mut(name).map(Arc::make_mut) {
                    host.token = Some(token.clone());
                }
            }
            AcmeCommand::SetAccount(account) => self.account.clone_from(account),
            AcmeCommand::SetError(error) => self.error.clone_from(error),
            AcmeCommand::SetRoutes { routed, forget, omitted } => {
                for name in forget {
                    self.hosts.remove(name);
                }
                for name in routed {
                    self.hosts.entry(name.clone()).or_default();
                }
                self.change_hosts(|name, host| host.routed = routed.contains(name));
                self.omitted = *omitted;
            }
            AcmeCommand::Update { name, directory, progress, order, certificate } => {
                let host = self.hosts.get_mut(name).filter(|_| *directory == self.settings.directory);
                let Some(host) = host.map(Arc::make_mut) else { return };
                host.progress.clone_from(progress);
                host.certificate = certificate.as_deref().cloned().or(host.certificate.take());
                if let Some((now, kind)) = *order {
                    let orders = Arc::make_mut(&mut self.orders);
                    orders.retain(|(time, _)| (now - time).abs() < ORDER_PERIOD);
                    orders.push((now, kind));
                }
            }
        }
    }

    fn configure(&mut self, change: &SettingsChange) {
        let settings = self.settings.with(change);
        if settings.directory != self.settings.directory {
            // The limits of the previous CA no longer apply. Its certificates are served until they are replaced.
            self.orders = Arc::default();
            self.change_hosts(|_, host| {
                host.progress = Progress { renew_at: host.progress.renew_at, ..Progress::default() }
            });
        }
        // The leader tries again at once, so a repeated command does not report an outdated error.
        (self.settings, self.error) = (Arc::new(settings), None);
    }

    fn change_hosts(&mut self, change: impl Fn(&HostName, &mut Host)) {
        for (name, mut host) in self.hosts.clone() {
            change(&name, Arc::make_mut(&mut host));
            self.hosts.insert(name, host);
        }
    }

    /// The account at the CA that the settings select.
    pub fn current_account(&self) -> Option<&Arc<Account>> {
        self.account.as_ref().filter(|account| account.directory == self.settings.directory)
    }

    /// The table after a snapshot's table has been restored at `index`. A cluster that uses ACME only gains the missing
    /// domains and certificates, because the snapshot's other certificates may have expired or been revoked.
    pub(crate) fn restored(&self, saved: &Self, index: u64) -> Self {
        if self.settings.is_on() {
            let mut next = self.clone();
            for (name, host) in &saved.hosts {
                if next.hosts.get(name).is_none_or(|own| own.certificate.is_none())
                    && host.certificate.is_some()
                {
                    next.hosts.insert(name.clone(), host.clone());
                }
            }
            let Settings { domains, names, .. } = Settings::clone(&saved.settings);
            Arc::make_mut(&mut next.settings).domains.extend(domains);
            Arc::make_mut(&mut next.settings).names.extend(names);
            Self { bundle_index: index, ..next }
        } else if saved.settings.is_on() {
            Self { proxies: self.proxies.clone(), error: None, bundle_index: index, ..saved.clone() }
        } else {
            self.clone()
        }
    }
}
