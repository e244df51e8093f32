//! Verifies the JWTs of logins. As in Consul, the leader does this, because an issuer's keys may be reachable
//! only from the servers.
//!
//! Anybody may attempt a login, so one signature is verified at a time, away from the threads that run Raft.

mod fetch;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod key_cache;
mod key_set;
#[cfg(test)]
mod recorded;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::secret::Secret;
use corediscover_catalog::acl::jwt::{JwtConfig, KeySource, LoginError};
use corediscover_catalog::login::{Bindings, Jwt, bind};
use corediscover_catalog::state::Catalog;
use corediscover_catalog::state::tables::acl::AclAuthMethods;
use corediscover_host::platform::{HostPlatform, Platform as _};
use corediscover_host::runtime::spawn_blocking;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::key_cache::KeyCache;
use self::key_set::KeySet;

/// Maximum number of logins that wait for the CPU, and of logins that wait for the keys of one auth method.
const WAITING_MAX: usize = 256;

/// A server's state for verifying logins.
pub(crate) struct Verifier {
    methods: Mutex<BTreeMap<String, Arc<PreparedMethod>>>,
    waiting: Semaphore,
    cpu: Arc<Semaphore>,
}

/// An auth method's parsed configuration and its keys.
struct PreparedMethod {
    name: String,
    modify_index: u64,
    config: JwtConfig,
    keys: KeyCache<Arc<KeySet>>,
}

impl Default for Verifier {
    fn default() -> Self {
        Self {
            methods: Mutex::default(),
            waiting: Semaphore::new(WAITING_MAX),
            cpu: Arc::new(Semaphore::new(1)),
        }
    }
}

impl Verifier {
    /// Verifies a JWT for the auth method `name`, and applies that method's binding rules.
    pub(crate) async fn verify(
        &self,
        catalog: Arc<Catalog>,
        name: &str,
        bearer: &Secret,
        datacenter: String,
    ) -> Result<Bindings, LoginError> {
        let method = self.prepare(catalog.table::<AclAuthMethods>(), name)?;
        let jwt = Arc::new(Jwt::parse(bearer.expose())?);
        if !method.config.accepts(&jwt.algorithm) {
            return Err(LoginError::denied(
                "the JWT's algorithm (alg) is not accepted; it must be asymmetric, and in JWTSupportedAlgs if \
                 the auth method sets that",
            ));
        }
        if !self.has_valid_signature(&method, &jwt).await? {
            return Err(LoginError::denied("no key of the auth method verifies the JWT's signature"));
        }
        self.compute(move || {
            let now = Duration::from_nanos(HostPlatform.wall_nanoseconds());
            let attributes = method.config.attributes(&jwt.claims()?, now)?;
            bind(&catalog, &method.name, &method.config, &attributes, &datacenter)
        })
        .await?
    }

    fn prepare(&self, table: &AclAuthMethods, name: &str) -> Result<Arc<PreparedMethod>, LoginError> {
        let method = table.named(name).ok_or_else(|| LoginError::NoMethod(name.to_owned()))?;
        let mut methods = self.methods.lock();
        if let Some(prepared) = methods.get(&method.name)
            && prepared.modify_index == method.modify_index
        {
            return Ok(prepared.clone());
        }
        // The configuration was validated before it was stored, so only a later release can cause this error.
        let config = JwtConfig::parse(&method.config).map_err(|_| {
            LoginError::denied("the leader cannot read the auth method's Config; upgrade the leader")
        })?;
        let prepared = Arc::new(PreparedMethod {
            name: method.name.clone(),
            modify_index: method.modify_index,
            config,
            keys: KeyCache::new(),
        });
        methods.retain(|name, _| table.named(name).is_some());
        methods.insert(method.name.clone(), prepared.clone());
        Ok(prepared)
    }

    async fn has_valid_signature(&self, method: &PreparedMethod, jwt: &Arc<Jwt>) -> Result<bool, LoginError> {
        if let Some(keys) = method.keys.current() {
            let jwt = jwt.clone();
            let is_valid = self.compute(move || keys.verifies(&jwt)).await?;
            // Otherwise the issuer may have rotated its keys.
            if is_valid || matches!(method.config.keys, KeySource::Static(_)) {
                return Ok(is_valid);
            }
        }
        let keys = method.keys.refresh(&method.name, fetch::load(&method.config.keys)).await?;
        let jwt = jwt.clone();
        self.compute(move || keys.verifies(&jwt)).await
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, LoginError> {
        let _waiting = self.waiting.try_acquire().map_err(|_| LoginError::Busy)?;
        let permit = self.cpu.clone().acquire_owned().await.map_err(|_| LoginError::Busy)?;
        // The thread holds the permit, because it keeps running if the client disconnects.
        let result = spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        result.await.map_err(|_| LoginError::Busy)
    }
}

/// Checks that the keys in an auth method's configuration can be loaded. The error is meant for an operator.
pub(crate) async fn check_keys(config: &str) -> Result<(), String> {
    let config = JwtConfig::parse(config)?;
    let keys = fetch::load(&config.keys).await;
    keys.and_then(|keys| keys.check_usable()).map_err(|error| format!("{error:#}"))
}
