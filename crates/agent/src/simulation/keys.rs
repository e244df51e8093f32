//! Simulates enabling encryption on a running cluster and rotating the cluster key while faults occur.

use std::time::Duration;

use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::RingState;

use super::World;
use super::machine::{End, Machine};

/// Delay between machines in a rolling restart.
const PAUSE: Duration = Duration::from_millis(500);

/// The key with this number.
pub(super) fn key(number: u8) -> ClusterKey {
    ClusterKey::new(&[number; 32]).expect("32 bytes is a valid key length")
}

impl World {
    /// Sets this key in the configuration of every machine.
    pub(super) fn configure_key(&mut self, key: &ClusterKey) {
        self.machines.iter_mut().for_each(|machine| machine.key = Some(key.clone()));
    }

    /// Performs a rolling restart that adds a key to every machine's configuration.
    pub(super) async fn move_to_a_key(&mut self) -> Option<String> {
        // A single server with an empty disk would bootstrap a new cluster if it could not see the others.
        let may_begin = self.machines.iter().any(Machine::would_begin_alone);
        if !self.oracle.is_born() || may_begin || self.machines.iter().any(|machine| machine.key.is_some()) {
            return Some("skipped".to_owned());
        }
        let key = key(self.next_key());
        for number in 0..self.machines.len() {
            self.machines[number].key = Some(key.clone());
            if self.machines[number].process.is_some() {
                self.end(number, End::Killed);
                self.start(number).await;
                tokio::time::sleep(PAUSE).await;
            }
        }
        None
    }

    /// Performs the next step of a key rotation on this machine: install a new key, then make it primary.
    /// Once all machines have it, the old keys are removed and the new key is written to every configuration.
    pub(super) fn change_key(&mut self, at: usize) -> String {
        let Some(process) = &self.machines[at].process else { return "the machine is down".to_owned() };
        let keys = process.keys.clone();
        let Some(ring) = keys.current().ring else { return "there is no key".to_owned() };
        let mut ring = (*ring).clone();
        let (primary, state) = (ring.primary().clone(), ring.state());
        let newest = ring.keys().last().filter(|newest| **newest != primary).cloned();
        let changed = match newest {
            None => ring.install(key(self.next_key())),
            Some(newest) if self.machines[at].key.as_ref() == Some(&primary) => ring.make_primary(&newest),
            Some(_) if self.machines.iter().all(|machine| machine.ring().as_ref() == Some(&state)) => {
                let others: Vec<ClusterKey> = ring.keys().skip(1).cloned().collect();
                self.configure_key(&primary);
                others.iter().try_for_each(|old| ring.remove(old))
            }
            Some(_) => return "not all machines have the new key".to_owned(),
        };
        let message = format!("{changed:?}: {} keys, plain text: {:?}", ring.keys().count(), ring.plain());
        keys.offer(ring);
        message
    }

    fn next_key(&mut self) -> u8 {
        self.keys_made = self.keys_made.wrapping_add(1);
        self.keys_made
    }

    /// Describes the first machine whose keyring differs from the others.
    pub(super) fn keyring_mismatch(&self) -> Option<String> {
        let rings: Vec<Option<RingState>> = self.machines.iter().map(Machine::ring).collect();
        let other = rings.iter().position(|ring| *ring != rings[0])?;
        let shown = |ring: &Option<RingState>| ring.as_ref().map(RingState::to_string);
        let name = &self.machines[other].name;
        Some(format!("{name} has the keys {:?}, and others {:?}", shown(&rings[other]), shown(&rings[0])))
    }
}
