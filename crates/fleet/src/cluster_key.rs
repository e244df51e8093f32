//! The cluster key on the machines of `fleet up`: read from those that have it, and brought to new ones. It goes through SSH
//! alone, never on a command line.

use anyhow::ensure;
use corediscover_model::key_ring::{ClusterKey, KeyRing};
use serde::Deserialize;

use super::Machine;
use crate::model::formation::NEXT_KEY_FILE;

/// File with the key, for the agent's first start. What the agent has later is in its data directory.
pub const KEY_FILE: &str = "/etc/corediscover/cluster-key";
const KEY_MODE: &str = "0600";

/// Prints the agent's ring, or the key that was brought before the agent first started. It contains no user input.
const SCRIPT: &str = r#"for file in /var/lib/private/corediscover/keyring.json /var/lib/corediscover/keyring.json \
  /etc/corediscover/cluster-key; do
  if [ -f "$file" ]; then cat "$file"; exit; fi
done"#;

/// The part of the agent's file that counts here.
#[derive(Deserialize)]
struct Stored {
    ring: KeyRing,
}

impl Machine {
    /// The cluster's keys as this machine has them; `None` if it has none.
    ///
    /// # Errors
    /// If the connection is lost, or the key cannot be read.
    pub fn key_ring(&self) -> anyhow::Result<Option<KeyRing>> {
        let answer = self.connection.look(&self.words_as_root(&["sh", "-c", SCRIPT]))?;
        // What was printed may be a part of a key.
        ensure!(answer.code == 0, "reading the cluster's key failed with code {}", answer.code);
        Ok(read(&answer.text()))
    }

    /// Brings the key to a new machine, for its agent.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn put_key(&self, key: &ClusterKey) -> anyhow::Result<bool> {
        self.put_file_if_other(KEY_FILE, line(key).as_bytes(), KEY_MODE)
    }

    /// Brings the key of another cluster, for the command that moves the machine there.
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
    use corediscover_model::key_ring::{ClusterKey, KeyRing};

    use super::read;

    #[test]
    fn a_ring_and_a_key_are_read_and_anything_else_is_none() {
        let ring = KeyRing::new(ClusterKey::new(&[1; 32]).unwrap());
        let file = serde_json::json!({"format": 1, "ring": ring, "given": "01234567"});
        assert_eq!(read(&file.to_string()), Some(ring.clone()));
        assert_eq!(read(&format!("{}\n", ring.primary().to_base64())), Some(ring));
        assert_eq!((read(""), read("{}")), (None, None));
    }
}
