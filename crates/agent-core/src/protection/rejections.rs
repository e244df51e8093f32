//! Remembers the outgoing connections that failed because of a certificate or the cluster key.
//!
//! Incoming connections are not recorded, because anyone on the network could cause a false alarm with one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::protection::Rejection;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a failure is reported. An agent that still needs the server retries sooner.
const AGE_MAX: Duration = Duration::from_secs(30);

/// The last failure for each server.
#[derive(Debug, Default)]
pub struct Rejections(Mutex<BTreeMap<SocketAddr, (Instant, Rejection)>>);

impl Rejections {
    /// Records the result of a handshake with `server`.
    pub fn record(&self, server: SocketAddr, rejection: Option<Rejection>) {
        let mut all = self.0.lock();
        all.retain(|address, (at, _)| *address != server && at.elapsed() < AGE_MAX);
        if let Some(rejection) = rejection {
            all.insert(server, (Instant::now(), rejection));
        }
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }

    pub fn recent(&self) -> Vec<Rejection> {
        self.0
            .lock()
            .values()
            .filter(|(at, _)| at.elapsed() < AGE_MAX)
            .map(|(_, found)| found.clone())
            .collect()
    }
}
