//! Simulation tests of gossip encryption: running with a key, enabling encryption, rotating keys and
//! disabling encryption.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::{KeyRing, PlainText};
use corediscover_base::protocol;

use crate::simulator::Simulation;
use crate::tags::Tags;
use crate::{Change, Event, Input, JoinFailure, MemberStatus, Secrets, TAG_KEYS};

fn key(byte: u8) -> ClusterKey {
    ClusterKey::new(&[byte; 32]).unwrap()
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Simulated machines and their agents' saved keyrings.
struct Cluster {
    simulation: Simulation,
    rings: BTreeMap<String, KeyRing>,
    random: u128,
}

impl Cluster {
    /// Starts members n1, n2, …, all with this keyring or all without one.
    fn new(count: usize, ring: Option<&KeyRing>) -> Self {
        let simulation = Simulation::new(11);
        let mut cluster = Self { simulation, rings: BTreeMap::new(), random: 0 };
        for number in 1..=count {
            cluster.start(number, ring);
        }
        cluster.run(seconds(5));
        cluster.simulation.assert_all_alive();
        cluster
    }

    /// Starts or restarts a machine, which joins n1, or n2 if it is n1.
    fn start(&mut self, number: usize, ring: Option<&KeyRing>) {
        let name = format!("n{number}");
        self.simulation.start(&name, number);
        self.rings.remove(&name);
        match ring {
            Some(ring) => self.give(&name, ring.clone()),
            None => self.send_secrets(&name),
        }
        let other = if number == 1 { "n2" } else { "n1" };
        if self.simulation.names().iter().any(|name| name == other) {
            self.simulation.join(&name, other);
        }
    }

    /// Applies a keyring, as an agent does after saving it.
    fn give(&mut self, name: &str, ring: KeyRing) {
        self.random += 1;
        let plain = ring.plain() != PlainText::Refused;
        let ring = Arc::new(ring);
        let secrets =
            Secrets { ring: ring.clone(), hears_plain: plain, speaks_plain: plain, random: self.random };
        self.simulation.input(name, Input::SetSecrets(Some(secrets)));
        self.rings.insert(name.to_owned(), (*ring).clone());
        self.send_secrets(name);
    }

    fn send_secrets(&mut self, name: &str) {
        let state = self.rings.get(name).map(|ring| (TAG_KEYS, ring.state().to_string()));
        let tags = [(protocol::TAG, protocol::CURRENT.to_string())].into_iter().chain(state);
        let tags: BTreeMap<String, String> = tags.map(|(tag, value)| (tag.to_owned(), value)).collect();
        self.simulation.input(name, Input::SetTags(Tags::try_from(tags).unwrap()));
    }

    /// Runs the simulation. Each machine adopts any newer keyring that it receives.
    fn run(&mut self, time: Duration) {
        let end = self.simulation.now + time;
        while self.simulation.now < end {
            self.simulation.run(Duration::from_millis(20));
            for (name, event) in std::mem::take(&mut self.simulation.events) {
                if let Event::Ring(ring) = event
                    && self.rings.get(&name).is_some_and(|own| ring.is_later_than(own))
                {
                    self.give(&name, ring);
                }
            }
        }
    }

    /// Changes the keyring on one machine, as an operator would, and checks that the others adopt it.
    #[track_caller]
    fn change(&mut self, name: &str, change: impl FnOnce(&mut KeyRing)) {
        let mut ring = self.rings[name].clone();
        change(&mut ring);
        self.give(name, ring.clone());
        self.run(seconds(3));
        assert!(self.rings.values().all(|one| *one == ring), "{:?}", self.rings);
    }

    /// The result when the non-member n9 tries to join n2.
    fn join_by_stranger(&mut self, ring: Option<&KeyRing>) -> Result<(), JoinFailure> {
        self.simulation.start("n9", 9);
        match ring {
            Some(ring) => self.give("n9", ring.clone()),
            None => self.send_secrets("n9"),
        }
        self.rings.remove("n9");
        self.simulation.events.clear();
        self.simulation.join("n9", "n2");
        self.simulation.run(seconds(7));
        let ended = self.simulation.events.drain(..).find_map(|(by, event)| match event {
            Event::JoinEnded { result, .. } if by == "n9" => Some(result),
            _ => None,
        });
        self.simulation.power_off("n9");
        ended.expect("the join has finished")
    }

    #[track_caller]
    fn assert_nobody_died(&self) {
        let died: BTreeSet<&str> = self
            .simulation
            .seen
            .iter()
            .filter(|seen| matches!(seen.change, Change::Failed | Change::Left | Change::Reaped))
            .map(|seen| seen.name.as_str())
            .collect();
        assert!(died.is_empty(), "{died:?}");
        self.simulation.assert_all_alive();
    }
}

#[test]
fn encrypted_cluster_sends_no_plaintext_and_detects_failures() {
    let mut cluster = Cluster::new(5, Some(&KeyRing::new(key(1))));
    cluster.simulation.loss = 0.05;
    cluster.run(seconds(60));
    cluster.assert_nobody_died();
    cluster.simulation.loss = 0.0;
    cluster.simulation.power_off("n2");
    cluster.run(seconds(4));
    assert!(cluster.simulation.agreed("n2", MemberStatus::Failed));
    assert_eq!(cluster.simulation.clear_senders, BTreeSet::new());
}

#[test]
fn join_without_the_right_key_reports_that_a_key_is_needed() {
    let mut cluster = Cluster::new(3, Some(&KeyRing::new(key(1))));
    assert_eq!(cluster.join_by_stranger(None), Err(JoinFailure::KeyNeeded));
    assert_eq!(cluster.join_by_stranger(Some(&KeyRing::new(key(2)))), Err(JoinFailure::KeyNeeded));
    let mut both = KeyRing::new(key(2));
    both.install(key(1)).unwrap();
    assert_eq!(cluster.join_by_stranger(Some(&both)), Ok(()), "the second key matches");
    let moving = KeyRing::for_moving(key(1));
    assert_eq!(cluster.join_by_stranger(Some(&moving)), Ok(()), "it tries plaintext first");

    let mut open = Cluster::new(3, None);
    assert_eq!(open.join_by_stranger(Some(&KeyRing::new(key(1)))), Err(JoinFailure::NoKey));
    assert_eq!(open.join_by_stranger(Some(&moving)), Ok(()));
}

#[test]
fn encryption_can_be_enabled_and_disabled_by_rolling_restart() {
    let mut cluster = Cluster::new(4, None);
    let moving = KeyRing::for_moving(key(1));
    for number in 1..=4 {
        // Restart faster than the other members can detect a failure.
        cluster.start(number, Some(&moving));
        cluster.run(seconds(8));
        cluster.assert_nobody_died();
    }
    cluster.simulation.clear_senders.clear();
    cluster.run(seconds(60));
    assert_eq!(cluster.simulation.clear_senders, BTreeSet::new(), "all members have the key and use it");
    cluster.change("n3", |ring| ring.set_plain(PlainText::Refused));
    assert_eq!(cluster.join_by_stranger(None), Err(JoinFailure::KeyNeeded));
    cluster.assert_nobody_died();

    cluster.change("n1", |ring| ring.set_plain(PlainText::Allowed));
    for number in 1..=4 {
        cluster.start(number, None);
        cluster.run(seconds(8));
        cluster.assert_nobody_died();
    }
}

#[test]
fn key_rotation_causes_no_false_failures() {
    let mut cluster = Cluster::new(6, Some(&KeyRing::new(key(1))));
    cluster.change("n2", |ring| ring.install(key(2)).unwrap());
    // n6 is partitioned while the others switch to the new key.
    cluster.simulation.cut("n6", 1);
    cluster.run(seconds(10));
    let absent = cluster.rings.remove("n6").unwrap();
    cluster.change("n5", |ring| ring.make_primary(&key(2)).unwrap());
    cluster.rings.insert("n6".to_owned(), absent);
    cluster.simulation.heal();
    cluster.run(seconds(20));
    assert_eq!(cluster.rings["n6"], cluster.rings["n5"], "n6 gets the keyring when it returns");
    cluster.simulation.assert_all_alive();
    cluster.simulation.seen.clear();
    cluster.change("n1", |ring| ring.remove(&key(1)).unwrap());
    cluster.run(seconds(30));
    cluster.assert_nobody_died();
    assert_eq!(cluster.simulation.clear_senders, BTreeSet::new());
}

#[test]
fn a_large_cluster_learns_a_new_key_within_seconds() {
    let mut cluster = Cluster::new(60, Some(&KeyRing::new(key(1))));
    cluster.change("n7", |ring| ring.install(key(2)).unwrap());
    cluster.run(seconds(5));
    let before = cluster.simulation.datagrams;
    cluster.run(seconds(1));
    assert!(cluster.simulation.datagrams - before < 60 * 20, "the keyring is not resent endlessly");
}
