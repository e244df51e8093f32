//! A reverse proxy for all services: the real HAProxy, configured and supervised.
//!
//! Instances come and go by commands to the running process ([`model`]). What needs a new configuration gets a new process,
//! which takes over the sockets of the old one, so that no connection is refused. When something fails, the process that works stays.

mod follow;
pub mod model;
mod process;
mod program;
mod supervisor;

use std::path::PathBuf;
use std::sync::Arc;

use corediscover_client::Client;
use corediscover_host::descriptors;
use corediscover_host::files::create_private_folder;
use corediscover_host::hint::fault;
use corediscover_host::tasks::Spawner;
use tokio::sync::{Notify, watch};

use self::program::Program;
use self::supervisor::Supervisor;
use crate::model as proxy;

/// Settings of the proxy.
#[derive(Debug, Clone)]
pub struct Settings {
    /// What is served, and where.
    pub site: proxy::Settings,
    /// An image to use instead of this machine's HAProxy.
    pub image: Option<String>,
    /// The folder for HAProxy's files.
    pub folder: PathBuf,
    /// A command that runs another one, which then ends with this process; empty for none.
    pub launcher: Vec<String>,
    /// Parameters of all questions to the agent.
    pub options: Vec<(String, String)>,
}

/// Serves what the agent knows until it is stopped. `reread` asks for a new configuration, such as for a new certificate.
///
/// # Errors
/// If HAProxy is missing, or does not start for the first time. Later failures are logged, and tried again.
pub async fn run(
    settings: Settings,
    client: Client,
    reread: Arc<Notify>,
    spawner: Spawner,
) -> anyhow::Result<()> {
    // Each service needs a connection to the agent.
    descriptors::raise_limit();
    let folder = settings.folder.display().to_string();
    // The path is part of commands, in which some characters are special.
    if !folder.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._".contains(&byte)) {
        return Err(fault(
            format!("the folder {folder:?} cannot be named to HAProxy"),
            "choose one of letters, digits and `/-._`",
        ));
    }
    create_private_folder(&settings.folder)?;
    let certificate = settings.site.certificate.as_deref();
    let program = Program::find(settings.image.as_deref(), &settings.folder, certificate).await?;
    let (told, heard) = watch::channel(None);
    let (options, stop) = (settings.options.clone(), spawner.stop_token());
    let following = stop.clone();
    spawner.start("catalog", async move {
        tokio::select! {
            () = follow::follow(&client, &options, &told) => {}
            () = following.cancelled() => {}
        }
        Ok(())
    });
    let mut supervisor = Supervisor::new(settings, program);
    let kept = supervisor.keep(heard, &reread, &stop).await;
    supervisor.end().await;
    kept
}
