//! Takes the next step for one name, and records the result in the log.

use std::sync::Arc;
use std::time::Duration;

use corediscover_catalog::acme::{
    Account, AcmeCommand, Certificate, Host, HostName, OrderKind, PROBE_TOKEN, Progress, Settings,
};
use corediscover_host::{clock, web};
use futures_util::FutureExt as _;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::authority::{Authority, is_account_lost};
use crate::cluster::Cluster;
use crate::{model, probe};

/// The time that proxies get to learn of a new name or account, before each of the first probes.
const PROPAGATION: Duration = Duration::from_secs(2);
const FIRST_PROBES: usize = 2;
const TOKEN_PROBES: usize = 5;
/// The interval between the probes of a name that needs a certificate.
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
const OUTAGE_DELAY: Duration = Duration::from_mins(5);
/// The delay after a failed query for renewal information, and the bounds of the usual interval (RFC 9773, section 4.3).
const INFO_RETRY: Duration = Duration::from_hours(1);
const INFO_INTERVAL_MIN: Duration = Duration::from_mins(1);
const INFO_INTERVAL_MAX: Duration = Duration::from_hours(24);

pub(crate) struct Job<'a> {
    pub(crate) cluster: &'a dyn Cluster,
    /// Held while an order is counted, so that concurrent jobs cannot exceed a limit together.
    pub(crate) admission: &'a Mutex<()>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) account: Arc<Account>,
    pub(crate) name: HostName,
}

impl Job<'_> {
    /// Returns the name, and the delay after which it needs the next probe or query.
    pub(crate) async fn run(self) -> (HostName, Duration) {
        let delay = self.step().await.unwrap_or_else(|error| {
            tracing::warn!("cannot check the certificate of {}: {}", self.name, web::message(&error));
            INFO_RETRY
        });
        (self.name, delay)
    }

    /// The name's row is read again after each wait, because an operator may have changed it.
    fn host(&self) -> Host {
        self.cluster.table().hosts.get(&self.name).map_or_default(|host| Host::clone(host))
    }

    async fn record(
        &self,
        progress: Progress,
        order: Option<(i64, OrderKind)>,
        certificate: Option<Certificate>,
    ) -> bool {
        let (name, directory) = (self.name.clone(), self.settings.directory.clone());
        let (progress, certificate) = (Box::new(progress), certificate.map(Box::new));
        self.cluster.write(AcmeCommand::Update { name, directory, progress, order, certificate }).await
    }

    async fn step(&self) -> anyhow::Result<Duration> {
        let host = self.host();
        if let Some(certificate) = &host.certificate
            && self.cluster.table().due_at(&host, clock::now()) > clock::now()
        {
            return self.follow_renewal_information(certificate, host.progress.renew_at).await;
        }
        self.probe(host.progress.failures == 0).await;
        let is_due = model::may_order(&self.cluster.table(), &self.host(), clock::now()).is_some();
        // RFC 9773 asks for a query right after the certificate is issued.
        Ok(if is_due && self.order().await? { Duration::ZERO } else { PROBE_INTERVAL })
    }

    async fn follow_renewal_information(
        &self,
        certificate: &Certificate,
        planned: i64,
    ) -> anyhow::Result<Duration> {
        let authority = Authority::new(&self.settings).await?;
        let Some((window, delay)) = authority.renewal_window(&self.account, certificate).await? else {
            return Ok(INFO_INTERVAL_MAX);
        };
        let (renew_at, progress) = (model::renewal_time(certificate, Some(window)), self.host().progress);
        if progress.renew_at == planned && renew_at != planned {
            self.record(Progress { renew_at, ..progress }, None, None).await;
        }
        Ok(delay.clamp(INFO_INTERVAL_MIN, INFO_INTERVAL_MAX))
    }

    async fn probe(&self, is_first: bool) {
        let mut unreachable = None;
        for _ in 0..if is_first { FIRST_PROBES } else { 1 } {
            if is_first {
                sleep(PROPAGATION).await;
            }
            unreachable = probe::obstacle(&self.name, PROBE_TOKEN, &self.account.thumbprint).await;
            if unreachable.is_none() {
                break;
            }
        }
        let progress = self.host().progress;
        if progress.unreachable != unreachable {
            self.record(model::probed(progress, unreachable, clock::now()), None, None).await;
        }
    }

    /// Makes the proxies respond to a challenge, and gives them time to learn of it.
    async fn announce(&self, token: String) {
        if !self.cluster.records_tokens() {
            return;
        }
        self.cluster.write(AcmeCommand::SetToken { name: self.name.clone(), token: token.clone() }).await;
        let can_probe = self.host().progress.unreachable.is_none();
        for _ in 0..TOKEN_PROBES {
            sleep(PROPAGATION).await;
            if !can_probe || probe::obstacle(&self.name, &token, &self.account.thumbprint).await.is_none() {
                return;
            }
        }
    }

    /// Returns whether the name has a new certificate.
    async fn order(&self) -> anyhow::Result<bool> {
        let authority = Authority::new(&self.settings).await?;
        let session = match authority.open(&self.account).await {
            Ok(session) => session,
            Err(error) => {
                // An outage of the CA does not count against the name. The manager waits until it is over.
                self.cluster.write(AcmeCommand::SetError(Some(authority.failure(&error).message))).await;
                if self.account.email != self.settings.email {
                    // In this state the manager starts jobs despite an error.
                    sleep(OUTAGE_DELAY).await;
                }
                return Ok(false);
            }
        };
        let admission = self.admission.lock().await;
        let (host, now) = (self.host(), clock::now());
        let Some(kind) = model::may_order(&self.cluster.table(), &host, now) else { return Ok(false) };
        if !self.record(model::begin(&host, now), Some((now, kind)), None).await {
            return Ok(false);
        }
        drop(admission);
        tracing::info!("ordering a certificate for {}", self.name);
        let announce = |token| self.announce(token).boxed();
        match authority.order(&session, &self.name, host.certificate.as_ref(), &announce).await {
            Ok(certificate) => {
                tracing::info!("received a certificate for {}", self.name);
                let progress =
                    Progress { renew_at: model::renewal_time(&certificate, None), ..Progress::default() };
                Ok(self.record(progress, None, Some(certificate)).await)
            }
            Err(error) => {
                let failure = authority.failure(&error);
                tracing::warn!("cannot get a certificate for {}: {}", self.name, failure.message);
                self.record(model::fail(self.host().progress, failure, clock::now()), None, None).await;
                if is_account_lost(&error) && self.cluster.table().account.as_ref() == Some(&self.account) {
                    self.cluster.write(AcmeCommand::SetAccount(None)).await;
                }
                Ok(false)
            }
        }
    }
}
