//! Abstracts an agent's access to randomness, the wall clock and threads.
//!
//! A simulation (in tests) derives them from a seed and uses a single thread, so that each run can be repeated
//! exactly.

use std::fmt::Debug;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;

use super::runtime::spawn_blocking;

/// Access to a machine's randomness, clock and threads.
pub trait Platform: Debug + Send + Sync {
    /// 128 unpredictable bits.
    fn random_bits(&self) -> u128;

    /// Seconds since 1970 by this machine's clock, which may be wrong and may jump.
    fn wall_seconds(&self) -> u64;

    /// As [`Platform::wall_seconds`], in nanoseconds.
    fn wall_nanoseconds(&self) -> u64 {
        self.wall_seconds().saturating_mul(1_000_000_000)
    }

    /// Whether blocking work may run on other threads.
    fn threads(&self) -> bool;
}

impl dyn Platform {
    /// A random number, at least 0 and less than 1.
    pub fn random_share(&self) -> f64 {
        // Uses only the top 32 of the 128 random bits, because a `u32` converts to `f64` without rounding.
        let bits = u32::try_from(self.random_bits() >> 96).unwrap_or_default();
        f64::from(bits) / (f64::from(u32::MAX) + 1.0)
    }

    /// Runs blocking work on a suitable thread.
    ///
    /// # Errors
    /// If the work panicked.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> anyhow::Result<T> {
        if !self.threads() {
            return Ok(work());
        }
        spawn_blocking(work).await.context("a blocking task failed")
    }

    /// Like `blocking`, for async work that contains blocking steps.
    ///
    /// # Errors
    /// If the work panicked.
    pub async fn blocking_steps<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> anyhow::Result<T> {
        if !self.threads() {
            return Ok(work.await);
        }
        let runtime = tokio::runtime::Handle::current();
        let done = spawn_blocking(move || runtime.block_on(work));
        done.await.context("a blocking task failed")
    }
}

/// This machine.
#[derive(Debug, Clone, Copy, Default)]
pub struct HostPlatform;

impl Platform for HostPlatform {
    fn random_bits(&self) -> u128 {
        uuid::Uuid::new_v4().as_u128() ^ (uuid::Uuid::new_v4().as_u128() << 64)
    }

    fn wall_seconds(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
    }

    fn wall_nanoseconds(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    }

    fn threads(&self) -> bool {
        true
    }
}
