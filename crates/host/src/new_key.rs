//! Generates cluster encryption keys from the operating system's RNG.

use anyhow::anyhow;
use corediscover_base::cluster_key::ClusterKey;
use ring::rand::{SecureRandom as _, SystemRandom};

/// Length of a new key, the same as in Consul.
const KEY_BYTES: usize = 32;

/// Generates a random key.
///
/// # Errors
/// If the operating system's RNG fails.
pub fn new_key() -> anyhow::Result<ClusterKey> {
    let mut bytes = [0; KEY_BYTES];
    SystemRandom::new().fill(&mut bytes).map_err(|_| anyhow!("Error reading random data"))?;
    Ok(ClusterKey::new(&bytes)?)
}
