//! Registers Docker containers and systemd units as services, without any change to the containers.
//!
//! The registrator repeatedly compares the desired services with those in the
//! registry, which is an agent or a key-value store, and corrects the difference. It does so on every event,
//! every few seconds, and with exponential backoff after a failure. Lost events and restarts of the agent,
//! the engine or this process therefore need no special handling. When the registrator stops, the services
//! stay registered.
//!
//! The rules that turn a container into services are pure, and are in the crate `corediscover-registration`.
//! This crate connects them to an [`Engine`] and a [`Registry`].
//!
//! | module | purpose |
//! |---|---|
//! | `reconcile` | one round: list the containers, read the registry, and apply the difference |
//! | `rules` | the naming rules that follow from the [`Settings`], and this machine's address |
//! | `engine`, `docker`, `units`, `late` | the sources of services: Docker or Podman, systemd units, and an engine that starts later |
//! | `registry`, `consul` | the registry's interface, and its implementation for an agent |
//! | `keys`, `consul_keys` | a registry in a [`KeyStore`], such as etcd or Consul's KV store |
//! | `uri` | the registry URIs of gliderlabs/registrator |

mod consul;
mod consul_keys;
mod docker;
mod engine;
mod keys;
#[cfg(test)]
mod keys_tests;
mod late;
mod reconcile;
mod registry;
mod rules;
#[cfg(test)]
mod tests;
mod units;
mod uri;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_host::hint;
use corediscover_host::tasks::Spawner;
use corediscover_registration::confinement::Trust;
use corediscover_registration::{Compat, Drain};
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::consul::Consul;
pub use self::consul_keys::ConsulKeys;
#[cfg(any(test, feature = "testing"))]
pub use self::docker::fuzz;
pub use self::docker::{DockerEngine, EngineVersion, SOCKET_DEFAULT, a_container, bridge_address, version};
pub use self::engine::{Engine, FakeEngine, Identity, Listing};
pub use self::keys::{KeyRegistry, KeyStore};
pub use self::late::engine_with_units;
use self::reconcile::Reconciler;
pub use self::registry::{CommandError, Registry};
pub use self::rules::survey;
pub use self::units::with_units;
pub use self::uri::{RegistryUri, RegistryUriError};

/// Interval between reconciliations when no event arrives. If an agent loses its state, its services are
/// missing for at most this long.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Initial and maximum backoff after a failure. The backoff doubles each time.
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// When to remove the services of a stopped container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Deregister {
    /// Always.
    #[default]
    Always,
    /// Unless the container exited on its own with a non-zero status.
    OnSuccess,
}

/// Settings of the registrator, most of which correspond to its command-line flags.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// First part of all service ids; by default the engine's host name.
    pub hostname: Option<String>,
    /// `-ip`: the address to register services with.
    pub address: Option<String>,
    /// `-internal`: register containers' own addresses and exposed ports instead of published ports.
    pub internal: bool,
    /// `-explicit`: register only containers that set a service name.
    pub explicit: bool,
    /// `-useIpFromLabel`: the container label that holds the address to register.
    pub address_label: Option<String>,
    /// `-tags`: tags to add to every service.
    pub tags: Vec<String>,
    /// `-deregister`: when to remove the services of a stopped container.
    pub deregister: Deregister,
    /// `-cleanup`: also remove unmarked services that gliderlabs/registrator left behind.
    pub cleanup: bool,
    /// `-resync`: read every container again this often.
    pub resync: Option<Duration>,
    /// `-retry-attempts`: further attempts to reach the registry at the start; `None` means unlimited.
    pub retry_attempts: Option<u32>,
    /// `-retry-interval`: the delay between those attempts.
    pub retry_interval: Duration,
    /// `-ttl-refresh`: how often the services' TTL is refreshed; `None` if they do not expire.
    pub renewal: Option<Duration>,
    /// `-drain`: how to treat the services of a container that is stopping.
    pub drain: Option<Drain>,
    /// `-compat`: optional behaviour of gliderlabs/registrator.
    pub compat: Compat,
    /// `-trust`: the restrictions of secure mode that do not apply.
    pub trust: Trust,
}

/// Keeps the services in `registry` up to date with the containers of `engine` until it is stopped.
///
/// # Errors
/// Only at startup: if the engine does not respond and no unit declares services, or if the registry cannot be
/// reached within the allowed attempts. Later errors are logged and retried.
pub async fn run(
    settings: Settings,
    engine: Arc<dyn Engine>,
    registry: Arc<dyn Registry>,
    spawner: Spawner,
) -> anyhow::Result<()> {
    let stop = spawner.stop_token();
    let identity = engine.identity().await?;
    tokio::select! {
        connected = connect(&settings, &*registry) => connected?,
        () = stop.cancelled() => return Ok(()),
    }
    let wake_up = Arc::new(Notify::new());
    let follower = follow(Arc::clone(&engine), Arc::clone(&wake_up), spawner.clone());
    spawner.start("docker events", follower);
    if let Some(interval) = settings.renewal {
        spawner.start("renewal", renew(Arc::clone(&registry), interval, spawner.clone()));
    }
    tracing::info!("Listening for Docker events ...");
    let reconciler = Reconciler::new(settings, &identity, engine, registry);
    tokio::select! {
        () = reconcile_forever(reconciler, &wake_up) => Ok(()),
        () = stop.cancelled() => Ok(()),
    }
}

/// Waits until the registry responds. Logs every attempt if attempts are limited, and otherwise only when the
/// error changes.
async fn connect(settings: &Settings, registry: &dyn Registry) -> anyhow::Result<()> {
    let mut attempt = 0;
    let mut logged = None;
    loop {
        if attempt == 0 || settings.retry_attempts.is_some() {
            let of = settings.retry_attempts.map_or_else(|| "-1".to_owned(), |attempts| attempts.to_string());
            tracing::info!("Connecting to backend ({attempt}/{of})");
        }
        match registry.ping().await {
            Ok(line) => {
                tracing::info!("{line}");
                return Ok(());
            }
            Err(error) if settings.retry_attempts.is_some_and(|attempts| attempt >= attempts) => {
                return Err(error).context("cannot reach the registry");
            }
            Err(error) => {
                let message = one_line(&error);
                if settings.retry_attempts.is_some() {
                    tracing::warn!("{message}");
                } else if logged.as_ref() != Some(&message) {
                    tracing::warn!("{message}; waiting until it responds");
                }
                logged = Some(message);
            }
        }
        attempt = attempt.saturating_add(1);
        tokio::time::sleep(settings.retry_interval).await;
    }
}

/// Refreshes the services' TTL, even while the engine is unavailable.
async fn renew(registry: Arc<dyn Registry>, interval: Duration, spawner: Spawner) -> anyhow::Result<()> {
    let stop = spawner.stop_token();
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            () = stop.cancelled() => return Ok(()),
        }
        if let Err(error) = registry.renew().await {
            tracing::warn!("cannot renew the services, which will expire soon: {}", one_line(&error));
        }
    }
}

/// Formats an error and its hint on one line.
fn one_line(error: &anyhow::Error) -> String {
    hint::answer(error).replace('\n', "; ")
}

/// Follows the engine's events until stopped. Events missed between two streams are covered by reading all
/// containers again.
async fn follow(engine: Arc<dyn Engine>, wake_up: Arc<Notify>, spawner: Spawner) -> anyhow::Result<()> {
    let stop = spawner.stop_token();
    let mut delay = BACKOFF_MIN;
    loop {
        let started = Instant::now();
        tokio::select! {
            ended = engine.follow(&wake_up) => if let Err(error) = ended {
                tracing::warn!("{error:#}; reconnecting to Docker's event stream in {delay:?}");
            },
            () = stop.cancelled() => return Ok(()),
        }
        wake_up.notify_one();
        if started.elapsed() > BACKOFF_MAX {
            delay = BACKOFF_MIN;
        }
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = stop.cancelled() => return Ok(()),
        }
        delay = (delay * 2).min(BACKOFF_MAX);
    }
}

async fn reconcile_forever(mut reconciler: Reconciler, wake_up: &Notify) {
    let mut retry = BACKOFF_MIN;
    loop {
        let delay = if reconciler.reconcile().await {
            retry = BACKOFF_MIN;
            POLL_INTERVAL
        } else {
            let delay = retry;
            retry = (retry * 2).min(BACKOFF_MAX);
            delay
        };
        tokio::select! {
            () = wake_up.notified() => {}
            () = tokio::time::sleep(delay) => {}
        }
    }
}
