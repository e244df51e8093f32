//! Claims in etcd, through its v2 or v3 API. The two APIs have separate key spaces, so all machines must use the same
//! one.
//!
//! By default a machine uses v3 if the version of the etcd *cluster* is 3.0 or later, and v2 otherwise. All
//! members report the same version, so all machines choose the same API. To detect machines with a different
//! setting, a machine also reads the other key space when it connects, and before every write of a certificate for
//! a cluster that has not formed yet. If it finds claims or a certificate there, it reports an error and does not
//! write.
//!
//! The check and the write are not atomic, so both sides may create a certificate. But an initial server starts Raft
//! only after a further write, which binds it to the certificate. On at least one side, the check before that write
//! finds the other side's certificate, so at most one of the two clusters can form (I1).

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use async_trait::async_trait;
use corediscover_election::{Certificate, Claim, Revision, View};
use corediscover_host::hint::fault;
use parking_lot::Mutex;
use tracing::debug;

use super::claims::{Changes, ClaimStore, NewClaim};
use super::endpoints::Endpoints;
use super::etcd_v2::{EtcdV2, Http};
use super::etcd_v3::EtcdV3;
use super::keys::Keys;
pub use super::tls::Tls;
use super::user::User;
use super::version::{Space, Version};

/// The user's choice of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Api {
    /// Decide by etcd's version.
    Auto,
    /// Always use the given API.
    Only(Space),
}

/// The API that was chosen after the last version query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ApiChoice {
    pub(super) space: Space,
    /// Whether etcd serves the other key space too.
    other_is_served: bool,
}

/// One machine's connection to etcd.
pub struct Etcd {
    pub(super) api: Api,
    pub(super) endpoints: Arc<Endpoints>,
    keys: Keys,
    pub(super) http: Arc<Http>,
    pub(super) v2: EtcdV2,
    pub(super) v3: EtcdV3,
    chosen: Mutex<Option<ApiChoice>>,
    /// A connection without credentials; `None` if this one has none.
    anonymous: Option<Box<Self>>,
}

impl Etcd {
    /// Creates the connection, which opens when it is first used.
    ///
    /// # Errors
    /// If the certificates cannot be used.
    pub fn new(
        endpoints: Vec<String>,
        prefix: &str,
        tls: Option<Tls>,
        ttl: Duration,
        api: Api,
    ) -> Result<Self> {
        Self::new_as(None, &endpoints, prefix, tls, ttl, api)
    }

    /// Like [`Etcd::new`], for an etcd with authentication enabled.
    ///
    /// # Errors
    /// If the certificates cannot be used.
    pub fn new_as(
        user: Option<User>,
        endpoints: &[String],
        prefix: &str,
        tls: Option<Tls>,
        ttl: Duration,
        api: Api,
    ) -> Result<Self> {
        let anonymous = if user.is_some() || tls.as_ref().is_some_and(|tls| tls.identity.is_some()) {
            let tls = tls.clone().map(|tls| Tls { identity: None, ..tls });
            Some(Box::new(Self::new_as(None, endpoints, prefix, tls, ttl, api)?))
        } else {
            None
        };
        // Shared, so that neither API uses an endpoint that the other has found to be dead.
        let shared = Arc::new(Endpoints::new(endpoints));
        let http = Arc::new(Http::new(Arc::clone(&shared), tls.as_ref(), user.clone())?);
        Ok(Self {
            api,
            keys: Keys::new(prefix),
            v2: EtcdV2::with_http(Arc::clone(&http), prefix, ttl),
            v3: EtcdV3::with_endpoints(Arc::clone(&shared), prefix, tls, ttl, user),
            endpoints: shared,
            http,
            chosen: Mutex::new(None),
            anonymous,
        })
    }

    pub(super) fn store(&self, space: Space) -> &dyn ClaimStore {
        match space {
            Space::V2 => &self.v2,
            Space::V3 => &self.v3,
        }
    }

    /// The store of the chosen API; chooses one if necessary.
    async fn chosen(&self) -> Result<&dyn ClaimStore> {
        let chosen = *self.chosen.lock();
        match chosen {
            Some(chosen) => Ok(self.store(chosen.space)),
            None => self.choose().await,
        }
    }

    /// Chooses the API again, since etcd may have been upgraded.
    async fn choose(&self) -> Result<&dyn ClaimStore> {
        self.endpoints.find().await;
        let version = self.http.version().await?;
        let chosen = choose(self.api, version.as_ref())?;
        *self.chosen.lock() = Some(chosen);
        self.refuse_two_spaces(chosen).await?;
        Ok(self.store(chosen.space))
    }

    pub(super) async fn other_view(&self, chosen: ApiChoice) -> Result<Option<View>> {
        match chosen.space {
            _ if !chosen.other_is_served => Ok(None),
            Space::V3 => self.v2.snapshot_if_served().await,
            Space::V2 => self.v3.snapshot().await.map(Some),
        }
    }

    async fn refuse_two_spaces(&self, chosen: ApiChoice) -> Result<()> {
        let other = self
            .other_view(chosen)
            .await
            .context("cannot check whether other machines use etcd's other API")?;
        let Some(other) = other.filter(|view| view.certificate.is_some() || !view.claims.is_empty()) else {
            return Ok(());
        };
        let own = self.store(chosen.space).snapshot().await?;
        if own.certificate.is_some_and(|(certificate, _)| certificate.formed) {
            debug!(
                "ignoring keys in etcd's other key space: the cluster in this key space has already formed"
            );
            return Ok(());
        }
        Err(self.conflict(chosen.space, &other))
    }

    fn conflict(&self, own: Space, other: &View) -> anyhow::Error {
        let (foreign, key) = (if own == Space::V3 { Space::V2 } else { Space::V3 }, self.keys.cluster());
        if let Some((certificate, _)) = &other.certificate {
            let cluster = &certificate.cluster_id;
            return fault(
                format!(
                    "this machine uses etcd's {own} API, but the bootstrap certificate of cluster {cluster} is \
                     stored at {key} in its {foreign} API"
                ),
                format!(
                    "start this machine with --etcd-api {foreign}. If that cluster no longer exists or has \
                     switched to {own}, remove the old certificate instead: `{}`",
                    removal(foreign, &key)
                ),
            );
        }
        let machines: Vec<&str> =
            other.claims.iter().map(|Claim { machine_id, .. }| machine_id.as_str()).collect();
        fault(
            format!(
                "this machine uses etcd's {own} API, but its {foreign} API holds claims of {}",
                machines.join(", ")
            ),
            "give all machines the same --etcd-api; claims of stopped machines expire after a minute",
        )
    }

    /// Checks the other key space before a certificate is written for a cluster that has not formed yet.
    async fn refuse_second_cluster(&self, certificate: &Certificate) -> Result<()> {
        let chosen = *self.chosen.lock();
        match chosen {
            Some(chosen) if !certificate.formed => self.refuse_two_spaces(chosen).await,
            _ => Ok(()),
        }
    }
}

/// The command that removes a key through this API.
fn removal(space: Space, key: &str) -> String {
    match space {
        Space::V2 => format!("ETCDCTL_API=2 etcdctl rm {key}"),
        Space::V3 => format!("ETCDCTL_API=3 etcdctl del {key}"),
    }
}

pub(super) fn choose(api: Api, version: Option<&Version>) -> Result<ApiChoice> {
    let served = version.map(Version::space);
    let space = match (api, served) {
        (Api::Auto, served) => served.unwrap_or(Space::V3),
        (Api::Only(Space::V3), Some(Space::V2)) => {
            let version = version.map_or_default(ToString::to_string);
            return Err(fault(
                format!("this is etcd {version}, which has no v3 API"),
                "use --etcd-api v2 or auto, on all machines",
            ));
        }
        (Api::Only(Space::V2), None) => {
            return Err(fault(
                "etcd does not respond to HTTP requests for /version",
                "use --etcd-api v3 or auto",
            ));
        }
        (Api::Only(space), _) => space,
    };
    // etcd 3 may serve both APIs. An etcd without HTTP has no v2 API, and etcd 2 has no v3 API.
    Ok(ApiChoice { space, other_is_served: served == Some(Space::V3) })
}

#[async_trait]
impl ClaimStore for Etcd {
    fn describe(&self) -> String {
        match *self.chosen.lock() {
            Some(ApiChoice { space: Space::V2, .. }) => self.v2.describe(),
            _ => self.v3.describe(),
        }
    }

    fn ttl(&self) -> Duration {
        self.v3.ttl()
    }

    async fn snapshot(&self) -> Result<View> {
        self.chosen().await?.snapshot().await
    }

    async fn watch(&self) -> Result<Box<dyn Changes>> {
        self.choose().await?.watch().await
    }

    async fn write_claim(&self, claim: NewClaim<'_>) -> Result<bool> {
        self.chosen().await?.write_claim(claim).await
    }

    async fn renew(&self) -> Result<bool> {
        self.chosen().await?.renew().await
    }

    async fn write_certificate(&self, certificate: &Certificate, replaces: Option<Revision>) -> Result<bool> {
        let store = self.chosen().await?;
        self.refuse_second_cluster(certificate).await?;
        store.write_certificate(certificate, replaces).await
    }

    /// Having credentials proves nothing, because etcd accepts them while authentication is disabled. A rejected
    /// TLS handshake can look like a network error, so reads without credentials must fail before and after a
    /// successful read with them.
    async fn requires_credentials(&self) -> Result<bool> {
        let Some(anonymous) = &self.anonymous else { return Ok(false) };
        let own = self.chosen().await?;
        let chosen = *self.chosen.lock();
        let anonymous = anonymous.store(chosen.context("no API of etcd has been chosen")?.space);
        if anonymous.snapshot().await.is_ok() {
            return Ok(false);
        }
        own.snapshot().await?;
        Ok(anonymous.snapshot().await.is_err())
    }

    async fn release(&self) -> Result<()> {
        let chosen = *self.chosen.lock();
        match chosen {
            Some(chosen) => self.store(chosen.space).release().await,
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Api, ApiChoice, Space, Version, choose};

    fn version(text: &str) -> Version {
        Version::read(format!(r#"{{"etcdserver":"{text}","etcdcluster":"{text}"}}"#).as_bytes()).unwrap()
    }

    #[test]
    fn api_follows_the_etcd_version_unless_set_explicitly() {
        let (new, old) = (version("3.4.0"), version("2.3.0"));
        let only = |space, other_is_served| Some(ApiChoice { space, other_is_served });
        for (api, version, wanted) in [
            (Api::Auto, Some(&new), only(Space::V3, true)),
            (Api::Auto, Some(&old), only(Space::V2, false)),
            (Api::Auto, None, only(Space::V3, false)),
            (Api::Only(Space::V2), Some(&new), only(Space::V2, true)),
            (Api::Only(Space::V2), Some(&old), only(Space::V2, false)),
            (Api::Only(Space::V2), None, None),
            (Api::Only(Space::V3), Some(&new), only(Space::V3, true)),
            (Api::Only(Space::V3), Some(&old), None),
            (Api::Only(Space::V3), None, only(Space::V3, false)),
        ] {
            assert_eq!(choose(api, version).ok(), wanted, "{api:?} {version:?}");
        }
    }

    #[test]
    fn rejects_v3_on_etcd_2_with_a_hint() {
        let error = choose(Api::Only(Space::V3), Some(&version("2.3.8"))).unwrap_err();
        let report = corediscover_host::hint::report(&error);
        assert!(report.contains("etcd 2.3.8") && report.contains("--etcd-api v2"), "{report}");
    }
}
