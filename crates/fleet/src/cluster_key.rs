//! Reads the cluster key from existing machines and copies it to new ones for `fleet up`. The key only
//! travels over SSH, never on a command line.

use anyhow::ensure;
use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use serde::Deserialize;

use super::Machine;
use crate::model::formation::NEXT_KEY_FILE;

/// Key file for the agent's first start. After that, the agent keeps its keys in its data directory.
pub const KEY_FILE: &str = "/etc/corediscover/cluster-key";
const KEY_MODE: &str = "0600";

const SCRIPT: &str = include_str!("scripts/print-keyring.sh");

/// The relevant part of the agent's `keyring.json`.
#[derive(Deserialize)]
struct Stored {
    ring: KeyRing,
}

impl Machine {
    /// Reads this machine's keyring, or returns `None` if it has no key.
    ///
    /// # Errors
    /// If the connection is lost, or the key cannot be read.
    pub fn key_ring(&self) -> anyhow::Result<Option<KeyRing>> {
        let output = self.connection.look(&self.words_as_root(&["sh", "-c", SCRIPT]))?;
        // The output is left out of the error because it may contain part of a key.
        ensure!(output.code == 0, "reading the cluster's key failed with code {}", output.code);
        Ok(read(&output.text()))
    }

    /// Copies the key to a new machine, for its agent's first start.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn put_key(&self, key: &ClusterKey) -> anyhow::Result<bool> {
        self.put_file_if_other(KEY_FILE, line(key).as_bytes(), KEY_MODE)
    }

    /// Copies another cluster's key to the machine, for the command that moves the machine to that cluster.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn put_next_key(&self, key: &ClusterKey) -> anyhow::Result<()> {
        self.put_file(NEXT_KEY_FILE, line(key).as_bytes(), KEY_MODE)
    }
}

fn line(key: &ClusterKey) -> String {
    format!("{}\n", key.to_base64())
}

fn read(text: &str) -> Option<KeyRing> {
    match serde_json::from_str::<Stored>(text) {
        Ok(stored) => Some(stored.ring),
        Err(_) => text.trim().parse().ok().map(KeyRing::new),
    }
}

#[cfg(test)]
mod tests {
    use corediscover_base::cluster_key::ClusterKey;
    use corediscover_base::key_ring::KeyRing;

    use super::read;

    #[test]
    fn parses_keyring_or_single_key_and_nothing_else() {
        let ring = KeyRing::new(ClusterKey::new(&[1; 32]).unwrap());
        let file = serde_json::json!({"format": 1, "ring": ring, "given": "01234567"});
        assert_eq!(read(&file.to_string()), Some(ring.clone()));
        assert_eq!(read(&format!("{}\n", ring.primary().to_base64())), Some(ring));
        assert_eq!((read(""), read("{}")), (None, None));
    }
}
