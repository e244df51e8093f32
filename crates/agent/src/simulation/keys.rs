//! Cluster keys during faults: a running cluster gets one, and changes it.

use std::time::Duration;

use corediscover_model::cluster_key::ClusterKey;
use corediscover_model::key_ring::RingState;

use super::World;
use super::machine::{End, Machine};

/// How long an operator looks at a machine that was restarted before the next one.
const PAUSE: Duration = Duration::from_millis(500);

/// The key with this number.
pub(super) fn key(number: u8) -> ClusterKey {
    ClusterKey::new(&[number; 32]).expect("a key's length")
}

impl World {
    /// Gives this key to the configurations of all machines.
    pub(super) fn configure_key(&mut self, key: &ClusterKey) {
        self.machines.iter_mut().for_each(|machine| machine.key = Some(key.clone()));
    }

    /// Restarts all machines, one after the other, with a key in their configurations.
    pub(super) async fn move_to_a_key(&mut self) -> Option<String> {
        // Without a look at the others, a lone server with a new disk begins a cluster.
        let may_begin = self.machines.iter().any(Machine::would_begin_alone);
        if !self.oracle.is_born() || may_begin || self.machines.iter().any(|machine| machine.key.is_some()) {
            return Some("not now".to_owned());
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

    /// The next step of an operator at this machine who changes the key: installs a new one, then uses it. When all machines
    /// have it, its predecessors are removed and it is the one in all configurations.
    pub(super) fn change_key(&mut self, at: usize) -> String {
        let Some(process) = &self.machines[at].process else { return "it is down".to_owned() };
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
            Some(_) => return "not all have the new key".to_owned(),
        };
        let told = format!("{changed:?}: {} keys, plain text: {:?}", ring.keys().count(), ring.plain());
        keys.offer(ring);
        told
    }

    fn next_key(&mut self) -> u8 {
        self.keys_made = self.keys_made.wrapping_add(1);
        self.keys_made
    }

    /// The first machine whose keys are not those of the others.
    pub(super) fn who_has_other_keys(&self) -> Option<String> {
        let rings: Vec<Option<RingState>> = self.machines.iter().map(Machine::ring).collect();
        let other = rings.iter().position(|ring| *ring != rings[0])?;
        let shown = |ring: &Option<RingState>| ring.as_ref().map(RingState::to_string);
        let name = &self.machines[other].name;
        Some(format!("{name} has the keys {:?}, and others {:?}", shown(&rings[other]), shown(&rings[0])))
    }
}
