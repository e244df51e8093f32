//! Simulates a store, machines with disks, and a network. A cluster forms as soon as a majority of its
//! initial servers is running and connected. Checks the guarantees after every step.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use corediscover_base::names::{ClusterId, MachineId};
use histories::chance::Chance;

use crate::certificate::{Certificate, View};
use crate::claim::{Claim, ClaimDetails, Incarnation, Revision};
use crate::record::{LocalState, Plan, Role};
use crate::store_bootstrap::{Action, Birth, BootstrapTimeouts, Event, Machine};

/// State that survives a crash.
#[derive(Clone)]
pub(super) struct Disk {
    pub(super) incarnation: Incarnation,
    pub(super) local: LocalState,
    pub(super) raft: Option<ClusterId>,
    /// The formed cluster that this disk was part of. It must never join another.
    pub(super) served: Option<ClusterId>,
    /// The encryption keys of the machine's agent.
    pub(super) ring: Option<KeyRing>,
}

#[derive(Clone)]
pub(super) enum Write {
    Claim { address: String, details: ClaimDetails, replaces: Option<Revision> },
    Create(Certificate),
    Swap(Revision, Certificate),
}

pub(super) struct Process {
    pub(super) number: u64,
    pub(super) birth: Birth,
    pub(super) plan: Option<Plan>,
    /// Whether the agent knows that its cluster has formed.
    pub(super) formed: bool,
    pub(super) writes: VecDeque<Write>,
    pub(super) events: VecDeque<Event>,
    pub(super) probes: VecDeque<Vec<String>>,
    /// Number of claims from members of formed clusters in the last view that the process received.
    members_in_view: usize,
    started: u64,
}

pub(super) struct Host {
    pub(super) name: String,
    pub(super) machine_id: MachineId,
    pub(super) address: String,
    pub(super) boot: u64,
    pub(super) disk: Disk,
    pub(super) process: Option<Process>,
    /// How far the machine's clock is ahead of the simulation's.
    pub(super) ahead: Duration,
    /// Whether the machine's requests to the store are dropped.
    pub(super) mute: bool,
    /// Whether the store's responses to the machine are dropped.
    pub(super) deaf: bool,
    /// The step at which the machine last started, stopped, moved or became a member.
    changed: u64,
}

#[derive(Default)]
pub(super) struct Store {
    pub(super) down: bool,
    pub(super) revision: Revision,
    pub(super) claims: BTreeMap<MachineId, (Claim, u64)>,
    pub(super) certificate: Option<(Certificate, Revision)>,
}

/// Whether to record the actions.
#[derive(PartialEq, Eq)]
pub(super) enum Log {
    Nothing,
    Actions,
}

pub(super) struct World {
    keep: Log,
    /// Whether clusters are given an encryption key.
    pub(super) keyed: bool,
    pub(super) now: Duration,
    pub(super) rng: Chance,
    pub(super) expect: usize,
    pub(super) store: Store,
    pub(super) hosts: Vec<Host>,
    /// Writes that no machine is waiting for, but that may still arrive.
    pub(super) late: Vec<(usize, u64, Write)>,
    /// Packets from the first machine do not reach the second.
    cuts: BTreeSet<(usize, usize)>,
    cuts_changed: u64,
    /// For each cluster, the incarnations that ran Raft with the right to initialise it.
    pub(super) started: BTreeMap<ClusterId, BTreeSet<Incarnation>>,
    pub(super) certificates: BTreeMap<ClusterId, Certificate>,
    pub(super) formed: BTreeSet<ClusterId>,
    processes: u64,
    addresses: u64,
    /// Number of steps so far.
    pub(super) moves: u64,
    /// The recorded actions, for transcripts.
    pub(super) log: Vec<(String, Action)>,
}

/// The encryption key that a machine would generate for a cluster.
fn key_of(incarnation: &Incarnation) -> ClusterKey {
    ClusterKey::new(&[incarnation.node_id().to_be_bytes(); 2].concat()).unwrap()
}

impl World {
    pub(super) fn new(seed: u64, expect: usize, keep: Log) -> Self {
        Self {
            keep,
            keyed: false,
            now: Duration::ZERO,
            rng: Chance::new(seed),
            expect,
            store: Store::default(),
            hosts: Vec::new(),
            late: Vec::new(),
            cuts: BTreeSet::new(),
            cuts_changed: 0,
            started: BTreeMap::new(),
            certificates: BTreeMap::new(),
            formed: BTreeSet::new(),
            processes: 0,
            addresses: 0,
            moves: 0,
            log: Vec::new(),
        }
    }

    pub(super) fn add_host(&mut self, name: &str, machine_id: &str) {
        let disk = self.blank_disk();
        self.hosts.push(Host {
            name: name.to_owned(),
            machine_id: machine_id.parse().unwrap(),
            address: format!("{name}.example"),
            boot: self.hosts.len() as u64 * 100 + 1,
            disk,
            process: None,
            ahead: Duration::ZERO,
            mute: false,
            deaf: false,
            changed: 0,
        });
    }

    pub(super) fn blank_disk(&mut self) -> Disk {
        Disk {
            incarnation: Incarnation::from_random(self.rng.bits()),
            local: LocalState::default(),
            raft: None,
            served: None,
            ring: None,
        }
    }

    pub(super) fn start(&mut self, host: usize) {
        let taken = |world: &Self, address: &str| {
            world.hosts.iter().enumerate().any(|(other, it)| other != host && it.address == address)
        };
        if taken(self, &self.hosts[host].address) {
            // Another machine has the address now.
            self.addresses += 1;
            self.hosts[host].address = format!("{}-{}.example", self.hosts[host].name, self.addresses);
        }
        self.processes += 1;
        let (number, expect, moves, keyed) = (self.processes, self.expect, self.moves, self.keyed);
        let it = &mut self.hosts[host];
        let machine = Machine {
            machine_id: it.machine_id.clone(),
            address: it.address.clone(),
            incarnation: it.disk.incarnation.clone(),
            boot_id: format!("{}-boot-{}", it.name, it.boot),
            name: it.name.clone(),
            version: "1".to_owned(),
            expect,
            key: keyed.then(|| key_of(&it.disk.incarnation)),
        };
        let birth =
            Birth::new(machine, BootstrapTimeouts::default(), it.disk.local.clone(), it.disk.raft.is_some());
        it.changed = moves;
        it.process = Some(Process {
            number,
            birth,
            plan: None,
            formed: false,
            writes: VecDeque::new(),
            events: VecDeque::from([Event::Started]),
            probes: VecDeque::new(),
            members_in_view: 0,
            started: moves,
        });
    }

    pub(super) fn crash(&mut self, host: usize) {
        self.hosts[host].process = None;
        self.hosts[host].changed = self.moves;
    }

    pub(super) fn wipe(&mut self, host: usize) {
        self.crash(host);
        self.hosts[host].disk = self.blank_disk();
    }

    /// Stops the machine and gives it a new address, or the address of another machine that is down.
    pub(super) fn move_to(&mut self, host: usize, from: usize) {
        self.crash(host);
        if self.hosts[from].process.is_none() && from != host {
            self.hosts[host].address = self.hosts[from].address.clone();
        } else {
            self.addresses += 1;
            self.hosts[host].address = format!("{}-{}.example", self.hosts[host].name, self.addresses);
        }
        self.hosts[host].boot += 1;
    }

    pub(super) fn cut(&mut self, from: usize, to: usize) {
        self.cuts.insert((from, to));
        self.cuts_changed = self.moves;
    }

    pub(super) fn heal(&mut self) {
        self.cuts.clear();
        self.cuts_changed = self.moves;
        for host in &mut self.hosts {
            (host.mute, host.deaf) = (false, false);
        }
    }

    /// Whether the agents of two machines can communicate. They must share an encryption key, or both have
    /// none.
    fn talk(&self, one: usize, other: usize) -> bool {
        let has_common_key = match (&self.hosts[one].disk.ring, &self.hosts[other].disk.ring) {
            (Some(one), Some(other)) => one.shares_a_key_with(other),
            (one, other) => one.is_none() && other.is_none(),
        };
        has_common_key && self.hear_each_other(one, other)
    }

    fn hear_each_other(&self, one: usize, other: usize) -> bool {
        !self.cuts.contains(&(one, other)) && !self.cuts.contains(&(other, one))
    }

    pub(super) fn view(&self) -> View {
        let mut claims: Vec<Claim> = self.store.claims.values().map(|(claim, _)| claim.clone()).collect();
        claims.sort_by_key(|claim| claim.created);
        View { claims, strangers: Vec::new(), certificate: self.store.certificate.clone() }
    }

    /// The machine handles its next event. With `cut`, it crashes after that many actions.
    pub(super) fn deliver(&mut self, host: usize, cut: Option<usize>) {
        let random = self.rng.bits();
        let now = self.now + self.hosts[host].ahead;
        let Some(process) = &mut self.hosts[host].process else { return };
        let Some(event) = process.events.pop_front() else { return };
        if let Event::StoreChanged(view) = &event {
            let members = view
                .claims
                .iter()
                .filter(|claim| claim.details.cluster.as_ref().is_some_and(|tag| tag.formed));
            process.members_in_view = members.count();
        }
        if matches!(event, Event::Agent { formed: Some(_), .. }) {
            process.formed = true;
        }
        let actions = process.birth.step(now, random, event);
        for (position, action) in actions.into_iter().enumerate() {
            if cut == Some(position) {
                self.crash(host);
                return;
            }
            self.act(host, action);
        }
    }

    fn act(&mut self, host: usize, action: Action) {
        if self.keep == Log::Actions {
            self.log.push((self.hosts[host].name.clone(), action.clone()));
        }
        self.check_no_member_is_near(host, &action);
        let it = &mut self.hosts[host];
        let Some(process) = &mut it.process else { return };
        match action {
            Action::PutClaim { details, replaces } => {
                process.writes.push_back(Write::Claim { address: it.address.clone(), details, replaces });
            }
            Action::CreateCertificate(certificate) => process.writes.push_back(Write::Create(certificate)),
            Action::SwapCertificate { revision, certificate } => {
                process.writes.push_back(Write::Swap(revision, certificate));
            }
            Action::Persist(local) => it.disk.local = local,
            Action::BecomeIncarnation(incarnation) => {
                let (local, ring) = (it.disk.local.clone(), it.disk.ring.clone());
                it.disk = Disk { incarnation, local, raft: None, served: None, ring };
            }
            Action::StartAgent(plan) => {
                assert!(process.plan.is_none(), "{} started its agent twice", it.name);
                if let (Some(served), Some(cluster)) = (&it.disk.served, &plan.cluster_id) {
                    assert_eq!(served, cluster, "{} was in another cluster before", it.name);
                }
                if let Role::Server { initial: Some(certificate) } = &plan.role {
                    assert!(certificate.member(&plan.incarnation).is_some(), "not an initial server");
                    assert_eq!(plan.cluster_id.as_ref(), Some(&certificate.cluster_id));
                    let id = certificate.cluster_id.clone();
                    assert!(it.disk.raft.is_none() || it.disk.raft.as_ref() == Some(&id), "mixed Raft state");
                    it.disk.raft = Some(id.clone());
                    self.started.entry(id.clone()).or_default().insert(plan.incarnation.clone());
                    self.certificates.insert(id, certificate.clone());
                }
                if let Some(keys) = &plan.keys {
                    it.disk.ring = Some(keys.clone());
                }
                process.events.extend(it.disk.ring.clone().map(Event::Keys));
                process.plan = Some(plan);
            }
            Action::OfferKeys(ring) => {
                if it.disk.ring.as_ref().is_none_or(|own| ring.is_later_than(own)) {
                    it.disk.ring = Some(ring);
                }
                process.events.extend(it.disk.ring.clone().map(Event::Keys));
            }
            Action::StopAgentAndArchive { cluster_id } => {
                assert!(
                    !self.formed.contains(&cluster_id),
                    "the Raft state of a formed cluster was archived"
                );
                process.plan = None;
                process.formed = false;
                it.disk.raft = None;
                it.disk.ring = None;
                process.events.push_back(Event::AgentStopped);
            }
            Action::Probe(peers) => process.probes.push_back(peers),
            Action::Wait(_) | Action::Settled => {}
            Action::Refuse(_) => self.crash(host),
        }
    }

    /// Checks that no machine bootstraps a cluster while it could find a member of another one, either by the
    /// member's claim in the store or at a known address.
    fn check_no_member_is_near(&self, host: usize, action: &Action) {
        let (Action::CreateCertificate(certificate) | Action::SwapCertificate { certificate, .. }) = action
        else {
            return;
        };
        if certificate.formed || !certificate.bound.is_empty() {
            return;
        }
        let it = &self.hosts[host];
        let Some(process) = &it.process else { return };
        assert_eq!(
            process.members_in_view, 0,
            "{} bootstraps a cluster although a member of another has a claim",
            it.name
        );
        if !matches!(action, Action::CreateCertificate(_)) {
            return;
        }
        for (number, other) in self.hosts.iter().enumerate() {
            let answers = other.process.as_ref().is_some_and(|theirs| theirs.formed)
                && it.disk.local.peers.contains(&other.address)
                && self.hear_each_other(host, number);
            let all_the_time = other.changed.max(self.cuts_changed) < process.started;
            assert!(
                number == host || !answers || !all_the_time,
                "{} bootstraps a cluster although it can reach the member {}",
                it.name,
                other.name
            );
        }
    }

    /// Executes the machine's oldest write. If the store cannot be reached, the machine does not learn the outcome.
    pub(super) fn write(&mut self, host: usize) {
        let it = &mut self.hosts[host];
        let Some(process) = &mut it.process else { return };
        let Some(write) = process.writes.pop_front() else { return };
        let (number, lost) = (process.number, self.store.down || it.mute);
        let won = !lost && self.execute(host, number, &write);
        let it = &mut self.hosts[host];
        let heard = !lost && !it.deaf;
        let Some(process) = &mut it.process else { return };
        process.events.push_back(match write {
            Write::Claim { .. } => Event::ClaimWritten { won: won && heard },
            Write::Create(_) | Write::Swap(..) => Event::CertificateWritten { won: won && heard },
        });
        if !heard {
            process.events.push_back(Event::StoreLost { reason: "no response".to_owned() });
        }
    }

    /// The machine stops waiting for its oldest write, which may still arrive.
    pub(super) fn give_up(&mut self, host: usize) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let Some(write) = process.writes.pop_front() else { return };
        process.events.push_back(match write {
            Write::Claim { .. } => Event::ClaimWritten { won: false },
            Write::Create(_) | Write::Swap(..) => Event::CertificateWritten { won: false },
        });
        process.events.push_back(Event::StoreLost { reason: "no response in time".to_owned() });
        let number = process.number;
        self.late.push((host, number, write));
    }

    /// Duplicates the machine's oldest write.
    pub(super) fn double(&mut self, host: usize) {
        let Some(process) = &self.hosts[host].process else { return };
        let Some(write) = process.writes.front() else { return };
        self.late.push((host, process.number, write.clone()));
    }

    /// Executes a write that no machine is waiting for.
    pub(super) fn arrive_late(&mut self, pick: usize) {
        if !self.late.is_empty() {
            let (host, number, write) = self.late.swap_remove(pick % self.late.len());
            self.execute(host, number, &write);
        }
    }

    fn execute(&mut self, host: usize, number: u64, write: &Write) -> bool {
        let machine_id = &self.hosts[host].machine_id;
        let store = &mut self.store;
        store.revision += 1;
        match write {
            Write::Claim { address, details, replaces } => {
                let stored = store.claims.get(machine_id).map(|(claim, _)| (claim.revision, claim.created));
                let won = stored.map(|(revision, _)| revision) == *replaces;
                if won {
                    let claim = Claim {
                        machine_id: machine_id.clone(),
                        address: address.clone(),
                        details: details.clone(),
                        created: stored.map_or(store.revision, |(_, created)| created),
                        revision: store.revision,
                    };
                    store.claims.insert(machine_id.clone(), (claim, number));
                }
                won
            }
            Write::Create(certificate) => {
                let won = store.certificate.is_none();
                if won {
                    store.certificate = Some((certificate.clone(), store.revision));
                }
                won
            }
            Write::Swap(revision, certificate) => {
                let won = store.certificate.as_ref().is_some_and(|(_, stored)| stored == revision);
                if won {
                    store.certificate = Some((certificate.clone(), store.revision));
                }
                won
            }
        }
    }

    /// Reads the store for the machine. The result is its next event.
    pub(super) fn read(&mut self, host: usize) {
        let it = &self.hosts[host];
        if it.process.is_none() {
            return;
        }
        let event = if self.store.down || it.mute || it.deaf {
            Event::StoreLost { reason: "connection refused".to_owned() }
        } else {
            Event::StoreChanged(self.view())
        };
        self.handle_event(host, event);
    }

    pub(super) fn handle_event(&mut self, host: usize, event: Event) {
        if let Some(process) = &mut self.hosts[host].process {
            process.events.push_back(event);
        }
    }

    pub(super) fn expire(&mut self, machine_id: &MachineId) {
        let Some((_, owner)) = self.store.claims.remove(machine_id) else { return };
        self.store.revision += 1;
        for host in &mut self.hosts {
            if let Some(process) = &mut host.process
                && process.number == owner
            {
                process.events.push_back(Event::LeaseLost);
            }
        }
    }

    /// Expires the leases of all machines that are down.
    pub(super) fn expire_dead(&mut self) {
        let alive: BTreeSet<u64> = self
            .hosts
            .iter()
            .filter_map(|host| host.process.as_ref().map(|process| process.number))
            .collect();
        self.store.claims.retain(|_, (_, owner)| alive.contains(owner));
    }

    /// Executes the machine's oldest pending probe of its peers.
    pub(super) fn probe(&mut self, host: usize) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let Some(peers) = process.probes.pop_front() else { return };
        let found = peers.iter().find_map(|address| {
            let number = self.hosts.iter().position(|other| other.address == *address)?;
            let theirs = self.hosts[number].process.as_ref().filter(|theirs| theirs.formed)?;
            let cluster = theirs.plan.as_ref()?.cluster_id.clone()?;
            (number != host && self.hear_each_other(host, number)).then_some(cluster)
        });
        self.handle_event(host, Event::Probed { cluster: found });
    }

    /// Forms every cluster in which a majority is running and connected to the leader, and notifies its
    /// running members.
    pub(super) fn form(&mut self, pick: usize) {
        let ids: Vec<ClusterId> = self.certificates.keys().cloned().collect();
        for id in ids {
            let runs = |host: &Host| {
                let plan = host.process.as_ref().and_then(|process| process.plan.as_ref());
                let server = plan.is_some_and(|plan| matches!(plan.role, Role::Server { .. }));
                server && host.disk.raft.as_ref() == Some(&id)
            };
            let running: Vec<usize> = (0..self.hosts.len()).filter(|host| runs(&self.hosts[*host])).collect();
            if running.is_empty() {
                continue;
            }
            let leader = running[pick % running.len()];
            // Two machines with the same incarnation count as one Raft node.
            let heard = running.iter().filter(|host| self.talk(**host, leader));
            let nodes: BTreeSet<_> = heard.map(|host| &self.hosts[*host].disk.incarnation).collect();
            if nodes.len() < self.certificates[&id].majority() {
                continue;
            }
            self.formed.insert(id.clone());
            for number in 0..self.hosts.len() {
                if !self.talk(number, leader) {
                    continue;
                }
                let moves = self.moves;
                let host = &mut self.hosts[number];
                let joined = host.process.as_ref().is_some_and(|process| {
                    process.plan.as_ref().is_some_and(|plan| plan.cluster_id.as_ref() == Some(&id))
                });
                if joined && let Some(process) = &mut host.process {
                    host.disk.raft = Some(id.clone());
                    host.disk.served = Some(id.clone());
                    if !process.formed {
                        host.changed = moves;
                    }
                    process.formed = true;
                    let event = Event::Agent { formed: Some(id.clone()), leader: number == leader };
                    process.events.push_back(event);
                }
            }
        }
    }

    /// A round without faults: all pending events and writes are handled, and a second passes.
    pub(super) fn round(&mut self) {
        self.now += Duration::from_secs(1);
        self.expire_dead();
        self.form(0);
        for host in 0..self.hosts.len() {
            self.quiet(host);
            self.read(host);
            self.handle_event(host, Event::Timer);
            self.quiet(host);
        }
    }

    /// Handles all pending events, probes and writes of one machine.
    pub(super) fn quiet(&mut self, host: usize) {
        for _ in 0..100 {
            let Some(process) = &self.hosts[host].process else { return };
            if !process.events.is_empty() {
                self.deliver(host, None);
            } else if !process.probes.is_empty() {
                self.probe(host);
            } else if !process.writes.is_empty() {
                self.write(host);
                self.read(host);
            } else {
                return;
            }
        }
        panic!("{} never stops acting", self.hosts[host].name);
    }

    /// The clusters that can commit: a majority of the list has run Raft.
    fn can_commit(&self) -> impl Iterator<Item = (&ClusterId, &BTreeSet<Incarnation>)> {
        self.started.iter().filter(|(id, started)| started.len() >= self.certificates[*id].majority())
    }

    /// I1: at most one cluster can ever commit.
    pub(super) fn check_one_cluster(&self) {
        if self.started.len() > 1 {
            let can_commit: Vec<_> = self.can_commit().map(|(id, _)| id).collect();
            assert!(can_commit.len() <= 1, "two clusters can commit: {can_commit:?}");
        }
    }

    /// The guarantee that remains if the store is emptied: no disk belongs to two clusters that can commit.
    pub(super) fn check_no_disk_serves_two(&self) {
        if self.started.len() > 1 {
            let mut served = BTreeSet::new();
            for (id, started) in self.can_commit() {
                for incarnation in started {
                    assert!(
                        served.insert(incarnation),
                        "disk {incarnation} belongs to {id} and another cluster"
                    );
                }
            }
        }
    }
}
