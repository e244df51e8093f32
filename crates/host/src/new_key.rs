//! New cluster keys, from the machine's source of randomness.

use anyhow::anyhow;
use corediscover_model::key_ring::ClusterKey;
use ring::rand::{SecureRandom as _, SystemRandom};

/// Length of a new key; Consul's too.
const KEY_BYTES: usize = 32;

/// A key that nobody else has.
///
/// # Errors
/// If the machine has no randomness.
pub fn new_key() -> anyhow::Result<ClusterKey> {
    let mut bytes = [0; KEY_BYTES];
    SystemRandom::new().fill(&mut bytes).map_err(|_| anyhow!("Error reading random data"))?;
    Ok(ClusterKey::new(&bytes)?)
}
