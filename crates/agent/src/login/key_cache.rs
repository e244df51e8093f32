//! Caches the keys of one auth method, and limits the rate at which they are fetched.

use std::time::Duration;

use corediscover_catalog::acl::jwt::LoginError;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use super::WAITING_MAX;

/// Minimum time between two fetches. Any JWT with a wrong signature requests one.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// Older keys are fetched again, so that a key stops working after the issuer has withdrawn it.
const REFRESH_AGE: Duration = Duration::from_mins(5);
/// How long keys remain in use while the issuer is unreachable.
const AGE_MAX: Duration = Duration::from_hours(1);
/// For this long after a failed fetch, logins use the old keys without waiting for another attempt.
const FAILURE_BACKOFF: Duration = Duration::from_secs(30);

pub(super) struct KeyCache<K> {
    state: Mutex<State<K>>,
    /// The earliest time of the next fetch. The lock is held during a fetch.
    next_fetch: tokio::sync::Mutex<Instant>,
    waiting: Semaphore,
}

struct State<K> {
    /// The keys, and when their fetch began.
    keys: Option<(K, Instant)>,
    /// When the last fetch ended, if it failed.
    failed_at: Option<Instant>,
}

impl<K: Clone> KeyCache<K> {
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::new(State { keys: None, failed_at: None }),
            next_fetch: tokio::sync::Mutex::new(Instant::now()),
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// The cached keys, unless they must be refreshed first.
    pub(super) fn current(&self) -> Option<K> {
        let state = self.state.lock();
        let is_backing_off = state.failed_at.is_some_and(|at| at.elapsed() < FAILURE_BACKOFF);
        let (keys, fetched_at) = state.keys.as_ref()?;
        (fetched_at.elapsed() < if is_backing_off { AGE_MAX } else { REFRESH_AGE }).then(|| keys.clone())
    }

    /// Returns the keys from a fetch that began after this call, or the old keys if the issuer is unreachable.
    ///
    /// Concurrent callers share a fetch. They wait for the rate limit instead of failing, so that invalid JWTs
    /// do not cause the rejection of a JWT with a new key.
    pub(super) async fn refresh(
        &self,
        method: &str,
        fetch: impl Future<Output = anyhow::Result<K>>,
    ) -> Result<K, LoginError> {
        let called_at = Instant::now();
        let _waiting = self.waiting.try_acquire().map_err(|_| LoginError::Busy)?;
        let mut next_fetch = self.next_fetch.lock().await;
        if !self.has_result_since(called_at) {
            sleep_until(*next_fetch).await;
            let began = Instant::now();
            // This comes first, so that a fetch also counts if the client disconnects during it.
            *next_fetch = began + FETCH_INTERVAL;
            let result = fetch.await;
            self.record(method, result, began);
        }
        self.current().ok_or(LoginError::NoKeys)
    }

    fn has_result_since(&self, time: Instant) -> bool {
        let state = self.state.lock();
        state.failed_at.or(state.keys.as_ref().map(|(_, began)| *began)).is_some_and(|at| at > time)
    }

    fn record(&self, method: &str, result: anyhow::Result<K>, began: Instant) {
        let mut state = self.state.lock();
        match result {
            Ok(keys) => *state = State { keys: Some((keys, began)), failed_at: None },
            Err(error) => {
                if state.failed_at.replace(Instant::now()).is_none_or(|at| at.elapsed() >= FAILURE_BACKOFF) {
                    tracing::warn!("cannot load the signing keys of the auth method {method}: {error:#}");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures_util::future::join_all;
    use tokio::time::{Instant, advance};

    use super::{AGE_MAX, FETCH_INTERVAL, KeyCache, LoginError, REFRESH_AGE, WAITING_MAX};

    #[tokio::test(start_paused = true)]
    async fn concurrent_logins_share_one_delayed_fetch_and_the_excess_is_refused() {
        let (cache, start) = (KeyCache::new(), Instant::now());
        cache.refresh("m", ready(Ok(0))).await.unwrap();
        let logins = join_all((1..=WAITING_MAX + 1).map(|number| cache.refresh("m", ready(Ok(number)))));
        let mut results = tokio::task::unconstrained(logins).await;
        assert_eq!(results.pop(), Some(Err(LoginError::Busy)));
        assert_eq!(results, vec![Ok(1); WAITING_MAX]);
        assert!(start.elapsed() >= FETCH_INTERVAL);
    }

    #[tokio::test(start_paused = true)]
    async fn old_keys_bridge_an_outage_for_a_limited_time() {
        let cache = KeyCache::new();
        let outage = || ready(Err(anyhow::anyhow!("connection refused")));
        cache.refresh("m", ready(Ok(1))).await.unwrap();
        assert_eq!(cache.current(), Some(1));
        advance(REFRESH_AGE).await;
        assert_eq!(cache.current(), None);
        assert_eq!((cache.refresh("m", outage()).await, cache.current()), (Ok(1), Some(1)));
        advance(AGE_MAX).await;
        assert_eq!(cache.refresh("m", outage()).await, Err(LoginError::NoKeys));
        assert_eq!(cache.refresh("m", ready(Ok(2))).await, Ok(2));
    }
}
