//! Finds the container that has sent a query. Only Docker knows a container from its first instruction on.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use corediscover_registration::directory::Asker;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::docker::Docker;

/// Docker's embedded DNS server waits four seconds for a response.
const TIMEOUT: Duration = Duration::from_secs(3);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Askers {
    socket: PathBuf,
    docker: Mutex<Option<Docker>>,
    /// These entries stay valid while Docker is down, because no container can start then.
    known: Mutex<BTreeMap<Ipv4Addr, Asker>>,
}

impl Askers {
    pub(super) fn new(socket: PathBuf) -> Self {
        Self { socket, docker: Mutex::default(), known: Mutex::default() }
    }

    /// Forgets all containers whenever an address may have changed hands. Never returns.
    pub(super) async fn follow_docker(&self) {
        loop {
            if let Ok(docker) = Docker::connect(&self.socket).await {
                *self.docker.lock() = Some(docker.clone());
                self.known.lock().clear();
                docker.follow_networks(|| self.known.lock().clear()).await;
                *self.docker.lock() = None;
            }
            sleep(RECONNECT_INTERVAL).await;
        }
    }

    pub(super) async fn find(&self, network: &str, address: Ipv4Addr) -> anyhow::Result<Asker> {
        if let Some(asker) = self.known.lock().get(&address) {
            return Ok(asker.clone());
        }
        let docker = self.docker.lock().clone().context("Docker is not connected")?;
        let asker = timeout(TIMEOUT, docker.asker(network, address)).await??;
        self.known.lock().insert(address, asker.clone());
        Ok(asker)
    }
}
