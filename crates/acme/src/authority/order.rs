//! Runs one order (RFC 8555, section 7.4).

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use corediscover_catalog::acme::{Certificate, HostName, is_token};
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error, Identifier,
    NewOrder, OrderStatus,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use tokio::time::{sleep, timeout};

use super::{Authority, NONCE_RETRIES, certificate, is_account_lost, is_problem};

const ORDER_TIMEOUT: Duration = Duration::from_mins(3);
/// The bounds of the delay between two requests for an order's state, in seconds.
const POLL_MIN: i64 = 1;
const POLL_MAX: i64 = 60;
/// The delay after a failed request for an order that has been finalized.
const DOWNLOAD_RETRY: Duration = Duration::from_secs(5);

/// Completes when the proxies respond to the challenge with this token.
type Announce<'a> = dyn Fn(String) -> BoxFuture<'a, ()> + Sync + 'a;

/// The state that survives a failed step. Each step reads the rest from the CA, so it can be repeated.
struct Attempt<'a> {
    account: &'a Account,
    name: &'a HostName,
    announce: &'a Announce<'a>,
    /// The certificate that is being renewed. Naming it exempts the order from Let's Encrypt's limits.
    replaces: Option<CertificateIdentifier<'static>>,
    url: Option<String>,
    has_responded: bool,
    /// The key exists before the order is finalized, because the CA's response may get lost.
    key: KeyPair,
    /// Whether the CA may have issued the certificate.
    is_finalized: bool,
}

impl Authority {
    pub(crate) async fn order<'a>(
        &self,
        account: &'a Account,
        name: &'a HostName,
        old: Option<&Certificate>,
        announce: &'a Announce<'a>,
    ) -> anyhow::Result<Certificate> {
        let directory = &self.settings.directory;
        let replaces = old.filter(|old| old.directory == *directory).and_then(certificate::identifier);
        let mut attempt = Attempt {
            account,
            name,
            announce,
            replaces,
            url: None,
            has_responded: false,
            key: KeyPair::generate()?,
            is_finalized: false,
        };
        let finished = timeout(ORDER_TIMEOUT, self.finish(&mut attempt)).await;
        let chain =
            finished.map_err(|_| anyhow!("the CA did not finish the order within {ORDER_TIMEOUT:?}"))??;
        certificate::accept(name, &chain, attempt.key.serialize_pem(), directory)
            .context("the CA's certificate is unusable")
    }

    async fn finish(&self, attempt: &mut Attempt<'_>) -> anyhow::Result<String> {
        let mut nonce_retries = 0..NONCE_RETRIES;
        loop {
            match attempt.step().await {
                Ok(Some(chain)) => return Ok(chain),
                Ok(None) => {}
                Err(error) if is_problem(&error, "badNonce") && nonce_retries.next().is_some() => continue,
                // A new order would use up another certificate. A lagging replica of the CA responds with 404.
                Err(error)
                    if attempt.is_finalized
                        && (self.failure(&error).is_outage
                            || self.transport.status() == Some(StatusCode::NOT_FOUND)) =>
                {
                    sleep(DOWNLOAD_RETRY).await;
                }
                Err(error) if self.failure(&error).is_outage => return Err(error),
                Err(error) if is_problem(&error, "rateLimited") || is_account_lost(&error) => {
                    return Err(error);
                }
                // The CA may lack renewal information, or an interrupted order may already have named that certificate.
                Err(_) if attempt.url.is_none() && attempt.replaces.take().is_some() => continue,
                Err(error) => return Err(error),
            }
            let delay = self.transport.retry_after().unwrap_or_default().clamp(POLL_MIN, POLL_MAX);
            sleep(Duration::from_secs(delay.unsigned_abs())).await;
        }
    }
}

impl Attempt<'_> {
    /// Returns the certificate chain once it is ready.
    async fn step(&mut self) -> anyhow::Result<Option<String>> {
        let mut order = if let Some(url) = self.url.clone() {
            self.account.order(url).await.context("cannot read the order")?
        } else {
            let identifiers = [Identifier::Dns(self.name.to_string())];
            let mut request = NewOrder::new(&identifiers);
            if let Some(old) = self.replaces.clone() {
                request = request.replaces(old);
            }
            self.account.new_order(&request).await.context("cannot place the order")?
        };
        self.url = Some(order.url().to_owned());
        match order.state().status {
            OrderStatus::Pending if !self.has_responded => {
                let mut authorizations = order.authorizations();
                while let Some(mut authorization) = authorizations.next().await.transpose()? {
                    if authorization.status == AuthorizationStatus::Pending {
                        let challenge = authorization.challenge(ChallengeType::Http01);
                        let mut challenge = challenge.context("the CA offers no HTTP-01 challenge")?;
                        if challenge.status == ChallengeStatus::Pending {
                            ensure!(is_token(&challenge.token), "the CA's challenge has an invalid token");
                            (self.announce)(challenge.token.clone()).await;
                            challenge.set_ready().await.context("the CA cannot validate the name")?;
                        }
                    }
                }
                self.has_responded = true;
            }
            OrderStatus::Ready => {
                let mut request = CertificateParams::new([self.name.to_string()])?;
                request.distinguished_name = DistinguishedName::new();
                let request = request.serialize_request(&self.key)?;
                self.is_finalized = true;
                order.finalize_csr(request.der()).await.context("cannot finalize the order")?;
            }
            OrderStatus::Pending | OrderStatus::Processing => {}
            OrderStatus::Valid => {
                return order.certificate().await.context("cannot download the certificate");
            }
            OrderStatus::Invalid => {
                let mut problem = order.state().error.clone();
                if let Some(authorization) = order.authorizations().next().await.transpose()? {
                    problem = authorization
                        .challenges
                        .iter()
                        .find_map(|challenge| challenge.error.clone())
                        .or(problem);
                }
                let Some(problem) = problem else { bail!("the CA has rejected the order without a reason") };
                // The detail can quote the name's web server, so it must not be mistaken for an error about the account.
                bail!("the CA cannot validate the name: {}", Error::Api(problem));
            }
        }
        Ok(None)
    }
}
