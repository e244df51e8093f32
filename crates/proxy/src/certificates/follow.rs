//! Registers the proxy with its agent, and watches the certificates with a blocking query.

use std::path::Path;
use std::time::Duration;

use corediscover_catalog::acme::{Bundle, HostName, PROXY_PATH, ProxyRegistration, is_token};
use corediscover_client::{Client, ClientError, Reply};
use corediscover_host::hint::causes;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use super::own;

const WAIT: Duration = Duration::from_mins(5);
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// The longest backoff with an agent that lacks ACME or refuses the token, which may stay so forever.
const RETRY_REFUSED: Duration = Duration::from_secs(30);

pub(crate) struct Follower {
    client: Client,
    registration: ProxyRegistration,
    /// The value of `--certificate`.
    own_certificates: Option<String>,
    publisher: watch::Sender<Option<Bundle>>,
    /// The agent's last response.
    bundle: Option<Bundle>,
    index: u64,
    has_registered: bool,
}

impl Follower {
    /// The receiver has `None` until the agent has responded. HAProxy must wait for that, or it would serve plain HTTP.
    pub(crate) fn new(
        client: Client,
        registration: ProxyRegistration,
        own_certificates: Option<String>,
    ) -> (Self, watch::Receiver<Option<Bundle>>) {
        let (publisher, receiver) = watch::channel(None);
        (
            Self {
                client,
                registration,
                own_certificates,
                publisher,
                bundle: None,
                index: 0,
                has_registered: false,
            },
            receiver,
        )
    }

    /// Never returns. After each `reread`, it reads the operator's certificates again, and then notifies `reload`.
    pub(crate) async fn run(mut self, reread: &Notify, reload: &Notify) {
        self.read_own_names();
        loop {
            tokio::select! {
                () = self.follow() => {}
                () = reread.notified() => {}
            }
            self.read_own_names();
            self.publish();
            reload.notify_one();
        }
    }

    fn read_own_names(&mut self) {
        self.registration.flags.own_names =
            self.own_certificates.iter().flat_map(|path| own::names(Path::new(path))).collect();
        (self.index, self.has_registered) = (0, false);
    }

    async fn follow(&mut self) {
        let (mut backoff, mut logged) = (RETRY_FIRST, String::new());
        loop {
            let Err(error) = self.step().await else {
                backoff = RETRY_FIRST;
                logged.clear();
                // Certificates are often issued together, and each response has all of them.
                sleep(RETRY_FIRST).await;
                continue;
            };
            let is_refused = matches!(error.code(), Some(403..=405));
            let is_expected = self.bundle.as_ref().is_some_and(|bundle| bundle.enabled)
                || !self.registration.settings.is_empty();
            if !error.is_unreachable() && self.publisher.borrow().is_none() {
                self.publisher.send_replace(Some(Bundle::default()));
            }
            let reason = causes(&error.into());
            if reason != logged && is_expected {
                tracing::warn!("cannot update the ACME certificates, retrying: {reason}");
            } else if reason != logged && is_refused {
                tracing::info!("the agent provides no ACME certificates: {reason}");
            }
            (logged, self.index) = (reason, 0);
            sleep(backoff).await;
            backoff = (backoff * 2).min(if is_refused { RETRY_REFUSED } else { RETRY_MAX });
        }
    }

    async fn step(&mut self) -> Result<(), ClientError> {
        if self.bundle.is_none() {
            match self.client.get_json(PROXY_PATH, &[("saved", ""), ("stale", "")]).await {
                Ok(saved) => self.bundle = Some(saved),
                // The agent's copy may be damaged, and the next request replaces it.
                Err(error) if error.code() == Some(500) => {}
                Err(error) => return Err(error),
            }
            self.publish();
        }
        let index = self.index.to_string();
        let reply = self.client.get_blocking(PROXY_PATH, &[("index", &index)], WAIT).await?.accepted()?;
        let bundle: Bundle = reply.json(PROXY_PATH)?;
        let must_register = if self.has_registered {
            bundle.enabled && !bundle.registered
        } else {
            bundle.enabled || !self.registration.settings.is_empty()
        };
        (self.bundle, self.index) = (Some(bundle), reply.index().unwrap_or(1));
        self.publish();
        if must_register {
            let body = serde_json::json!(self.registration).to_string();
            self.client.put(PROXY_PATH, &[], body).await.and_then(Reply::accepted)?;
            self.has_registered = true;
        }
        Ok(())
    }

    fn publish(&self) {
        let Some(mut bundle) = self.bundle.clone() else { return };
        // These strings become part of file names and of HAProxy's configuration.
        bundle.thumbprint.retain(|character| character.is_ascii_alphanumeric() || "-_".contains(character));
        let is_valid = |name: &HostName| name.as_str().parse().as_ref() == Ok(name);
        bundle.hosts.retain(|name, _| is_valid(name));
        bundle
            .tokens
            .iter_mut()
            .for_each(|tokens| tokens.retain(|name, token| is_valid(name) && is_token(token)));
        // HAProxy would prefer an exact name to the operator's wildcard.
        // The name stays, because the CA may send the challenge for another proxy to this one.
        for (name, pem) in &mut bundle.hosts {
            pem.take_if(|_| self.registration.flags.has_own_certificate(name));
        }
        self.publisher.send_replace(Some(bundle));
    }
}
