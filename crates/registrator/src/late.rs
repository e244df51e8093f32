//! Connects lazily to an engine that may start after the registrator, so that systemd units are registered
//! without waiting for it.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::{Notify, OnceCell};

use super::BACKOFF_MAX;
use super::docker::DockerEngine;
use super::engine::{Engine, Identity, Listing};
use super::units::{offer_services, with_units};

struct LateEngine {
    host: Option<String>,
    connected: OnceCell<DockerEngine>,
}

/// Returns the engine at `host` (see [`DockerEngine::connect`]) combined with this machine's units. If a unit
/// declares services, the engine need not be running yet.
///
/// # Errors
/// If no engine responds and no unit declares services.
pub async fn engine_with_units(host: Option<String>) -> anyhow::Result<Arc<dyn Engine>> {
    let engine = LateEngine { host, connected: OnceCell::new() };
    if let Err(error) = engine.get().await
        && !offer_services()
    {
        return Err(error);
    }
    Ok(with_units(Arc::new(engine)))
}

impl LateEngine {
    async fn get(&self) -> anyhow::Result<&DockerEngine> {
        self.connected.get_or_try_init(|| DockerEngine::connect(self.host.as_deref())).await
    }
}

#[async_trait]
impl Engine for LateEngine {
    async fn identity(&self) -> anyhow::Result<Identity> {
        self.get().await?.identity().await
    }

    async fn list(&self, with_exited: bool, resync: bool) -> anyhow::Result<Listing> {
        self.get().await?.list(with_exited, resync).await
    }

    async fn follow(&self, wake_up: &Notify) -> anyhow::Result<()> {
        // Retry silently, because the registrator has already logged that no engine responds.
        let engine = loop {
            if let Ok(engine) = self.get().await {
                break engine;
            }
            tokio::time::sleep(BACKOFF_MAX).await;
        };
        engine.follow(wake_up).await
    }
}
