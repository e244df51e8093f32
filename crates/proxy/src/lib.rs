//! A reverse proxy for all services, implemented by configuring and supervising HAProxy.
//!
//! Instances are added and removed with runtime commands ([`model`]). A change that needs a new configuration
//! starts a new process, which takes over the old one's sockets so that no connection is refused. If anything
//! fails, the working process keeps running.
//!
//! [`model`] is pure, and maps services and tags to HAProxy's configuration and runtime commands. `follow` watches
//! the catalog, `certificates` loads those from ACME, and `supervisor` runs HAProxy.
//!
//! # Flows
//!
//! - **Proxying a request:** HAProxy looks up `HOST./PATH/` in a map → backend → server.
//! - **Updating the proxy:** catalog → `groups` → `Site::change` → commands on HAProxy's socket. If the runtime API
//!   cannot apply the change: `config` → `haproxy -c` → a new process that takes over the old one's sockets (`-x`).
//! - **Restarting the proxy:** systemd sends SIGINT instead of SIGTERM → the proxy exits and leaves HAProxy running → the next
//!   one finds it (`masters`) → an update as above.

mod certificates;
mod follow;
mod masters;
pub mod model;
mod process;
mod program;
mod supervisor;

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use corediscover_catalog::acme::{ProxyFlags, ProxyRegistration, SettingsChange};
use corediscover_client::Client;
use corediscover_host::descriptors;
use corediscover_host::files::create_private_folder;
use corediscover_host::hint::fault;
use corediscover_host::tasks::Spawner;
use tokio::sync::{Notify, watch};

use self::certificates::Follower;
pub use self::follow::Routing;
use self::program::Program;
use self::supervisor::Supervisor;
use crate::model as proxy;

#[derive(Debug, Clone)]
pub struct Settings {
    /// Which services are served, and on which addresses.
    pub site: proxy::Settings,
    /// An image to use instead of this machine's HAProxy.
    pub image: Option<String>,
    /// The directory for HAProxy's files.
    pub folder: PathBuf,
    /// A wrapper command that makes its child exit when this process does; empty for none.
    pub launcher: Vec<String>,
    /// Query parameters for all requests to the agent.
    pub options: Vec<(String, String)>,
    pub routing: Routing,
    /// A change to the cluster's ACME settings.
    pub acme: SettingsChange,
    /// Whether the ports on `0.0.0.0` are also opened for IPv6, unless the cluster's setting says otherwise.
    pub ipv6: bool,
    /// If this is set when the proxy stops, HAProxy keeps running for the next proxy with the same directory. The
    /// launcher must be empty.
    pub is_restarting: Arc<AtomicBool>,
}

/// Serves the catalog's services until stopped. `reread` triggers a new configuration, for example after a
/// certificate change.
///
/// # Errors
/// If HAProxy is missing, or fails to start the first time. Later failures are logged and retried.
pub async fn run(
    settings: Settings,
    client: Client,
    reread: Arc<Notify>,
    spawner: Spawner,
) -> anyhow::Result<()> {
    let Settings { routing, ipv6, .. } = settings;
    let (acme, is_restarting) = (settings.acme.clone(), settings.is_restarting.clone());
    // Each service needs a connection to the agent.
    descriptors::raise_limit();
    let dir = settings.folder.display().to_string();
    // The path appears in runtime API commands, where some characters are special.
    if !dir.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._".contains(&byte)) {
        return Err(fault(
            format!("the directory {dir:?} has characters that HAProxy commands cannot contain"),
            "choose a path that consists of letters, digits and `/-._`",
        ));
    }
    create_private_folder(&settings.folder)?;
    let _lock = lock(&settings.folder)?;
    let certificate = settings.site.certificate.as_deref();
    let program = Program::find(settings.image.as_deref(), &settings.folder, certificate).await?;
    let flags = ProxyFlags {
        domains: settings.site.domains.iter().map(|domain| domain.as_str().to_owned()).collect(),
        only_tag: settings.site.only_tag.clone(),
        only_routes: routing == Routing::OnlyTags,
        ..ProxyFlags::default()
    };
    let (follower, bundles) = Follower::new(
        client.clone(),
        ProxyRegistration { flags, settings: acme },
        settings.site.certificate.clone(),
    );
    let reload = Arc::new(Notify::new());
    let reloading = reload.clone();
    let (publisher, updates) = watch::channel(None);
    let (options, stop) = (settings.options.clone(), spawner.stop_token());
    let following = stop.clone();
    spawner.start("catalog", async move {
        tokio::select! {
            () = follow::follow(&client, &options, routing, &publisher) => {}
            () = follower.run(&reread, &reloading) => {}
            () = following.cancelled() => {}
        }
        Ok(())
    });
    let mut supervisor = Supervisor::new(settings, program, ipv6);
    supervisor.adopt().await?;
    let kept = supervisor.keep(updates, bundles, &reload, &stop).await;
    if is_restarting.load(Ordering::SeqCst) {
        supervisor.release();
    } else {
        supervisor.end().await;
    }
    kept
}

/// Keeps a second proxy from taking over the processes of this one, until the returned file is dropped.
fn lock(directory: &Path) -> anyhow::Result<File> {
    let failure = || format!("cannot lock {}", directory.display());
    let file = File::open(directory).with_context(failure)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(fault(
            format!("another proxy uses {}", directory.display()),
            "stop that proxy, or choose another --run-dir",
        )),
        Err(TryLockError::Error(error)) => Err(error).with_context(failure),
    }
}
