//! The views of the ACME table: a report for operators, which has no secrets, and the certificates for proxies.

use std::collections::{BTreeMap, BTreeSet};

use corediscover_base::count::relative;
use corediscover_base::secret::Secret;
use serde::{Deserialize, Serialize};

use super::rows::Host;
use super::settings::{HostName, Settings};
use super::{Acme, HOSTS_MAX};
use crate::schedule::overview::Alarm;

/// Everything that a proxy needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Bundle {
    pub enabled: bool,
    /// Whether the cluster knows the proxy's flags.
    pub registered: bool,
    /// Empty until the cluster has an account.
    pub thumbprint: String,
    /// The names for which the proxy responds to challenges, each with its certificate and key in PEM format.
    pub hosts: BTreeMap<HostName, Option<Secret>>,
    /// The token of each name's latest challenge. With `None`, the tokens are unknown, so the proxy responds to all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tokens: Option<BTreeMap<HostName, String>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The name has no certificate yet.
    #[default]
    Pending,
    Valid,
    Expired,
    /// No route has the name, so the certificate is not renewed.
    Unused,
}

impl State {
    pub fn word(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Valid => "valid",
            Self::Expired => "expired",
            Self::Unused => "unused",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CertificateView {
    pub state: State,
    pub received_at: Option<i64>,
    pub expires_at: Option<i64>,
    /// The earliest time of the next order.
    pub next_order_at: i64,
    /// Whether a rate limit prevents an earlier order.
    pub rate_limited: bool,
    pub last_error: Option<String>,
    /// The reason why the name does not seem to point at the cluster.
    pub unreachable: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Report {
    /// The time for which the report was made.
    pub time: i64,
    pub settings: Settings,
    /// Whether the cluster has an account with these settings.
    pub has_account: bool,
    /// Whether any proxy has registered.
    pub has_proxy: bool,
    /// A failure that affects all names.
    pub error: Option<String>,
    /// The names and wildcards for which a proxy has one of the operator's own certificates.
    pub own_names: BTreeSet<String>,
    pub certificates: BTreeMap<HostName, CertificateView>,
    pub alarms: Vec<Alarm>,
}

impl Report {
    /// The reason why the settings that an operator has just stored do not work.
    pub fn account_problem(&self) -> Option<String> {
        let cause = self.error.as_deref().or((!self.has_account).then_some("it has not responded yet"))?;
        Some(format!(
            "the ACME settings are stored, but the CA at {} cannot be used: {cause}",
            self.settings.directory
        ))
    }
}

impl Acme {
    fn covered(&self) -> impl Iterator<Item = (&HostName, &Host)> {
        self.hosts.iter().filter(|(name, _)| self.settings.covers(name)).map(|(name, host)| (name, &**host))
    }

    /// The bundle for the proxy on `node`.
    pub fn bundle(&self, node: &str) -> Bundle {
        let pem = |host: &Host| {
            let certificate = host.certificate.as_ref()?;
            Some(Secret::from(format!("{}\n{}", certificate.chain.trim_end(), certificate.key.expose())))
        };
        Bundle {
            enabled: self.settings.is_on(),
            registered: self.proxies.contains_key(&node.to_ascii_lowercase()),
            thumbprint: self.current_account().map_or_default(|account| account.thumbprint.clone()),
            hosts: self.covered().map(|(name, host)| (name.clone(), pem(host))).collect(),
            tokens: None,
        }
    }

    pub fn tokens(&self) -> BTreeMap<HostName, String> {
        self.covered().filter_map(|(name, host)| Some((name.clone(), host.token.clone()?))).collect()
    }

    /// The time from which a name needs a new certificate, apart from any backoff.
    pub fn due_at(&self, host: &Host, now: i64) -> i64 {
        match host.certificate.as_ref().filter(|certificate| certificate.directory == self.settings.directory)
        {
            None => 0,
            // The renewal was planned by a leader whose clock was ahead.
            Some(certificate) if certificate.received_at > now => {
                host.progress.renew_at.min(certificate.two_thirds())
            }
            Some(_) => host.progress.renew_at,
        }
    }

    pub fn report(&self, now: i64) -> Report {
        let mut report = Report {
            time: now,
            settings: Settings::clone(&self.settings),
            has_account: self.current_account().is_some_and(|account| account.email == self.settings.email),
            has_proxy: !self.proxies.is_empty(),
            error: self.error.clone(),
            own_names: self
                .proxies
                .values()
                .flat_map(|proxy| proxy.flags.own_names.iter().cloned())
                .collect(),
            certificates: BTreeMap::new(),
            alarms: if self.settings.is_on() { self.general_alarms() } else { Vec::new() },
        };
        for (name, host) in self.covered().filter(|(_, host)| host.routed || host.certificate.is_some()) {
            report.alarms.extend(alarm(name, host, now));
            report.certificates.insert(name.clone(), self.view(host, now));
        }
        report
    }

    fn view(&self, host: &Host, now: i64) -> CertificateView {
        let (progress, due_at) = (&host.progress, self.due_at(host, now));
        let expires_at = host.certificate.as_ref().map(|certificate| certificate.not_after);
        let last_error = self.error.clone().filter(|_| due_at <= now).or_else(|| progress.error.clone());
        CertificateView {
            state: match expires_at {
                _ if !host.routed => State::Unused,
                None => State::Pending,
                Some(end) if end < now => State::Expired,
                Some(_) => State::Valid,
            },
            received_at: host.certificate.as_ref().map(|certificate| certificate.received_at),
            rate_limited: progress.blocked_until > now,
            expires_at,
            next_order_at: due_at.max(progress.retry_at).max(progress.blocked_until).max(now),
            last_error: last_error.filter(|_| host.routed),
            unreachable: progress.unreachable.clone().filter(|_| host.routed),
        }
    }

    fn general_alarms(&self) -> Vec<Alarm> {
        let failure = self.error.clone().map(|cause| Alarm {
            message: format!("certificates cannot be ordered from {}", self.settings.directory),
            cause,
            fix: "corediscover acme status # check the settings, and that all servers can reach the CA"
                .to_owned(),
        });
        let no_proxy = self.proxies.is_empty().then(|| Alarm {
            message: "ACME is on, but no proxy uses it".to_owned(),
            cause: "no proxy of this release is running, or its agent refuses it the certificates".to_owned(),
            fix: "journalctl -u corediscover-proxy # or install the proxy with `fleet up --proxy`".to_owned(),
        });
        let full = (self.omitted > 0).then(|| Alarm {
            message: format!("{} host names get no certificate", self.omitted),
            cause: format!("a cluster has certificates for at most {HOSTS_MAX} names"),
            fix: "corediscover acme status # remove routes, or give the proxy a wildcard certificate"
                .to_owned(),
        });
        [failure, no_proxy, full].into_iter().flatten().collect()
    }
}

fn alarm(name: &HostName, host: &Host, now: i64) -> Option<Alarm> {
    let is_overdue = host.certificate.as_ref().is_some_and(|one| one.not_after - now < one.lifetime() / 10);
    let cause = match (&host.progress.error, &host.progress.unreachable) {
        (Some(error), Some(reason)) => {
            format!("{error}. The name does not seem to point at the cluster: {reason}")
        }
        (Some(error), None) => error.clone(),
        (None, _) if is_overdue => "its renewal is overdue".to_owned(),
        (None, _) => return None,
    };
    let message = match &host.certificate {
        None => format!("{name} has no certificate"),
        Some(certificate) if certificate.not_after < now => format!("the certificate of {name} has expired"),
        Some(certificate) => format!(
            "the certificate of {name} was not renewed, and expires {}",
            relative(certificate.not_after - now)
        ),
    };
    let fix = format!("corediscover acme renew {name} # once port 80 of that name leads to a proxy");
    host.routed.then_some(Alarm { message, cause, fix })
}
