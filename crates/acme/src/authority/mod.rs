//! A connection to the CA, for the account and for renewal information.

mod certificate;
mod order;

use std::ops::Range;
use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_catalog::acme::{Account, Certificate, Settings};
use corediscover_host::web;
use hyper::{StatusCode, Uri};
use instant_acme::{AccountBuilder, Error, NewAccount};

use crate::model::Failure;
use crate::transport::Transport;

/// How often a step is repeated after a rejected nonce, in addition to the library's own three attempts.
const NONCE_RETRIES: usize = 20;

pub(crate) struct Authority {
    transport: Transport,
    settings: Settings,
}

/// Whether the CA has responded with this type of error (RFC 8555, section 6.7).
fn is_problem(error: &anyhow::Error, name: &str) -> bool {
    let Some(Error::Api(problem)) = error.downcast_ref() else { return false };
    problem.r#type.as_deref().and_then(|urn| urn.strip_prefix("urn:ietf:params:acme:error:")) == Some(name)
}

/// Whether the CA no longer knows the account, so that the cluster needs a new one.
pub(crate) fn is_account_lost(error: &anyhow::Error) -> bool {
    is_problem(error, "accountDoesNotExist")
        || (is_problem(error, "unauthorized") && error.root_cause().to_string().contains("deactivated"))
}

impl Authority {
    pub(crate) async fn new(settings: &Settings) -> anyhow::Result<Self> {
        // The library panics on an invalid URL.
        settings.directory.as_str().parse::<Uri>().context("the directory is not a valid URL")?;
        Ok(Self { transport: Transport::new(settings.ca.as_deref()).await?, settings: settings.clone() })
    }

    fn builder(&self) -> AccountBuilder {
        instant_acme::Account::builder_with_http(Box::new(self.transport.clone()))
    }

    /// Reads the directory. This counts against no limit, so it also tests whether the CA is up.
    pub(crate) async fn open(&self, account: &Account) -> anyhow::Result<instant_acme::Account> {
        let key = STANDARD.decode(account.key.expose()).context("the account's key is damaged")?;
        let opened =
            self.builder().from_parts(account.url.clone(), key.into(), account.directory.to_string()).await;
        opened.context("cannot read the CA's directory")
    }

    /// Creates the account, or updates its email address.
    pub(crate) async fn register(&self, existing: Option<&Account>) -> anyhow::Result<Account> {
        for _ in 0..NONCE_RETRIES {
            match self.register_once(existing).await {
                Err(error) if is_problem(&error, "badNonce") => {}
                result => return result,
            }
        }
        anyhow::bail!("the CA rejects every nonce")
    }

    async fn register_once(&self, existing: Option<&Account>) -> anyhow::Result<Account> {
        let Settings { directory, email, .. } = self.settings.clone();
        let contact = email.as_ref().map(|email| format!("mailto:{email}"));
        let contact = Vec::from_iter(contact.as_deref());
        if let Some(account) = existing {
            let session = self.open(account).await?;
            if account.email != email {
                session.update_contacts(&contact).await.context("cannot change the email address")?;
            }
            return Ok(Account { email, ..account.clone() });
        }
        let request =
            NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let created = self.builder().create(&request, directory.to_string(), None).await;
        let (session, credentials) = created.context("cannot create an account")?;
        Ok(Account {
            directory,
            email,
            url: session.id().to_owned(),
            key: STANDARD.encode(credentials.private_key().secret_pkcs8_der()).into(),
            thumbprint: session.key_thumbprint().to_owned(),
        })
    }

    /// The CA's suggested window for the renewal, and the delay before the next query; `None` if it offers no such information.
    pub(crate) async fn renewal_window(
        &self,
        account: &Account,
        certificate: &Certificate,
    ) -> anyhow::Result<Option<(Range<i64>, Duration)>> {
        let Some(id) = certificate::identifier(certificate) else { return Ok(None) };
        match self.open(account).await?.renewal_info(&id).await {
            Ok((info, delay)) => {
                let window = info.suggested_window;
                anyhow::ensure!(window.start < window.end, "the CA's renewal window is empty");
                Ok(Some((window.start.unix_timestamp()..window.end.unix_timestamp(), delay)))
            }
            Err(Error::Unsupported(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Describes the error of the last request.
    pub(crate) fn failure(&self, error: &anyhow::Error) -> Failure {
        let status = self.transport.status();
        let is_throttled = is_problem(error, "rateLimited")
            || matches!(status, Some(StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE));
        let mut message = web::message(error).replace("API error: ", "");
        if message.contains("UnknownIssuer") {
            message.push_str("; for a private CA, pass its certificate with --acme-ca-file");
        } else if matches!(error.downcast_ref(), Some(Error::Json(_))) {
            message.push_str("; check that --acme-directory is the URL of an ACME directory");
        }
        Failure {
            message,
            is_outage: status.is_none_or(|status| status.is_server_error()),
            retry_after: self.transport.retry_after().filter(|_| is_throttled),
        }
    }
}
