//! Selects the etcd endpoint to use. A dead member causes one short delay at failover, not a timeout on every
//! call.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use corediscover_host::names;
use futures_util::future::select_ok;

/// The error message when a majority of etcd's members is down, so that nothing can be read or written.
pub(super) const NO_QUORUM: &str = "etcd has no quorum";
/// How long an endpoint may take to accept a connection before the next one is tried too.
const HEAD_START: Duration = Duration::from_millis(100);
/// Timeout for finding an endpoint that accepts a connection.
const SEARCH_DEADLINE: Duration = Duration::from_secs(3);

/// The endpoints, and which of them gets the next request.
#[derive(Debug)]
pub(super) struct Endpoints {
    urls: Vec<String>,
    preferred: AtomicUsize,
}

impl Endpoints {
    pub(super) fn new(urls: &[String]) -> Self {
        Self { urls: urls.to_vec(), preferred: AtomicUsize::new(0) }
    }

    pub(super) fn urls(&self) -> &[String] {
        &self.urls
    }

    /// The index of the endpoint that gets the next request.
    pub(super) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    /// Records that the endpoint at `position` responded.
    pub(super) fn prefer(&self, position: usize) {
        self.preferred.store(position, Ordering::Relaxed);
    }

    /// Moves on from the failed endpoint at `position`, unless another call has already done so.
    pub(super) fn leave(&self, position: usize) {
        let next = (position + 1) % self.urls.len().max(1);
        // Fails if another call has already selected a different endpoint.
        self.preferred.compare_exchange(position, next, Ordering::Relaxed, Ordering::Relaxed).ok();
    }

    /// Selects the first endpoint that accepts a connection. If none does, the selection is unchanged and the
    /// next call reports the error.
    pub(super) async fn find(&self) {
        let (first, count) = (self.preferred(), self.urls.len());
        if count < 2 {
            return;
        }
        let attempts = (0..count).zip(0..).map(|(turn, wait)| {
            let position = (first + turn) % count;
            Box::pin(async move {
                tokio::time::sleep(HEAD_START * wait).await;
                names::connect(host(&self.urls[position])).await.map(|_| position)
            })
        });
        if let Ok(Ok((position, _))) = tokio::time::timeout(SEARCH_DEADLINE, select_ok(attempts)).await {
            self.prefer(position);
        }
    }
}

/// Host and port of a URL.
pub(super) fn host(url: &str) -> &str {
    url.rsplit("://").next().unwrap_or(url).trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::Endpoints;

    #[tokio::test]
    async fn uses_the_first_reachable_endpoint_until_it_fails() {
        let bind = || std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = |listener: &std::net::TcpListener| format!("http://{}", listener.local_addr().unwrap());
        let (dead, one, other) = (bind(), bind(), bind());
        let endpoints = Endpoints::new(&[&dead, &one, &other].map(url));
        drop(dead);
        let began = Instant::now();
        endpoints.find().await;
        histories::soak::at_most("skipping a dead endpoint", began.elapsed(), Duration::from_secs(1));
        assert_eq!(endpoints.preferred(), 1);
        endpoints.leave(0);
        assert_eq!(endpoints.preferred(), 1, "endpoint 0 was already abandoned");
        drop(one);
        endpoints.leave(1);
        endpoints.find().await;
        assert_eq!(endpoints.preferred(), 2);
        drop(other);
        endpoints.find().await;
        assert_eq!(endpoints.preferred(), 2, "no other endpoint is reachable");
    }
}
