//! The state machine that decides what one machine does to form or join a cluster. It takes events and
//! returns actions.
//!
//! `bootstrap` executes the actions in order and reports their results. Time and random numbers are passed in
//! as values, and each decision is based on a complete [`View`], so it can be repeated after any failure.

mod blank;
mod claiming;
mod events;
mod recorded;

use std::collections::BTreeSet;
use std::time::Duration;

use corediscover_base::key_ring::{KeyRing, PlainText};
use corediscover_base::names::ClusterId;

pub use self::events::{Action, BootstrapTimeouts, Event, Machine, Refusal};
use crate::certificate::{Certificate, View};
use crate::claim::{Claim, Incarnation, Revision};
use crate::record::{JOIN_ADDRESSES_MAX, LocalState, Plan, Record, RecordedRole, Role};
use crate::waiting::Waiting;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Agent {
    Idle,
    Running,
    Stopping,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Probe {
    NotYet,
    Running,
    Nobody,
}

/// The bootstrap state of one machine.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent facts, not one state")]
pub struct Birth {
    me: Machine,
    patience: BootstrapTimeouts,
    local: LocalState,
    raft_state: bool,
    /// The store's content when it was last read.
    view: Option<View>,
    /// Whether the store was read after our last write.
    fresh: bool,
    claim_writing: bool,
    claim_held: bool,
    certificate_writing: bool,
    other_claim_since: Option<(Incarnation, String, Duration)>,
    stalled_since: Option<(u64, Duration)>,
    agent: Agent,
    leader: bool,
    /// The encryption keys that the agent currently has.
    ring: Option<KeyRing>,
    /// The encryption keys that were last offered to the agent.
    offered: Option<KeyRing>,
    probe: Probe,
    waiting: Option<Waiting>,
    refused: bool,
    withholds_keys: bool,
}

impl Birth {
    /// `local` is the state on disk; `raft_state` says whether the agent has a Raft log.
    pub fn new(me: Machine, patience: BootstrapTimeouts, local: LocalState, raft_state: bool) -> Self {
        Self {
            me,
            patience,
            local,
            raft_state,
            view: None,
            fresh: false,
            claim_writing: false,
            claim_held: false,
            certificate_writing: false,
            other_claim_since: None,
            stalled_since: None,
            agent: Agent::Idle,
            leader: false,
            ring: None,
            offered: None,
            probe: Probe::NotYet,
            waiting: None,
            refused: false,
            withholds_keys: false,
        }
    }

    /// Sets whether the store must not be trusted with encryption keys. If so, this machine neither writes keys
    /// to the store nor takes any from it, and as the leader it removes those that are there.
    pub fn withhold_keys(&mut self, withholds: bool) {
        self.withholds_keys = withholds;
    }

    /// The state that has to be on disk.
    pub fn local(&self) -> &LocalState {
        &self.local
    }

    /// Handles one event. `now` comes from a monotonic clock; `random` must be 128 new random bits each time.
    pub fn step(&mut self, now: Duration, random: u128, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.refused {
            return actions;
        }
        let lost = self.take_in(event, random, &mut actions);
        let waiting = match self.view.take() {
            Some(view) if self.fresh && self.agent != Agent::Stopping => {
                let waiting = self.act(now, random, &view, &mut actions);
                self.view = Some(view);
                waiting
            }
            view => {
                self.view = view;
                lost.or_else(|| self.waiting.clone())
            }
        };
        if waiting != self.waiting {
            actions.push(waiting.clone().map_or(Action::Settled, Action::Wait));
            self.waiting = waiting;
        }
        actions
    }

    /// Records the event. Returns a reason to wait if the event makes a decision impossible.
    fn take_in(&mut self, event: Event, random: u128, actions: &mut Vec<Action>) -> Option<Waiting> {
        match event {
            Event::Started => self.start_from_disk(random, actions),
            Event::StoreChanged(view) => {
                self.view = Some(view);
                self.fresh = true;
            }
            Event::StoreLost { reason } => {
                self.fresh = false;
                return Some(Waiting::Store { reason });
            }
            Event::ClaimWritten { won } => {
                self.claim_writing = false;
                self.claim_held = won;
                self.fresh = false;
            }
            Event::CertificateWritten { won: _ } => {
                self.certificate_writing = false;
                self.fresh = false;
            }
            Event::LeaseLost => {
                self.claim_held = false;
                self.fresh = false;
            }
            Event::Agent { formed, leader } => {
                self.leader = leader;
                if let Some(cluster_id) = formed {
                    self.remember_formed(cluster_id, actions);
                }
            }
            Event::Succeeded { cluster_id, predecessors } => {
                self.follow_succession(cluster_id, &predecessors, actions);
            }
            Event::Keys(ring) => self.ring = Some(ring),
            Event::AgentStopped => {
                (self.ring, self.offered) = (None, None);
                self.agent = Agent::Idle;
                self.raft_state = false;
                self.leader = false;
                self.local.record = None;
                actions.push(Action::Persist(self.local.clone()));
            }
            Event::Probed { cluster: None } => self.probe = Probe::Nobody,
            Event::Probed { cluster: Some(cluster_id) } => {
                self.probe = Probe::Nobody;
                if self.local.record.is_none() && self.agent == Agent::Idle {
                    self.enter(
                        Record { cluster_id, role: RecordedRole::Client, formed: true, certificate: None },
                        None,
                        actions,
                    );
                }
            }
            Event::Timer => {}
        }
        None
    }

    /// A machine whose disk belongs to a cluster starts its agent at once, even if the store cannot be reached (I3).
    fn start_from_disk(&mut self, random: u128, actions: &mut Vec<Action>) {
        let Some(record) = &self.local.record else {
            if self.raft_state {
                self.start_agent(Role::Server { initial: None }, None, None, actions);
            }
            return;
        };
        if record.formed && record.role == RecordedRole::Server && !self.raft_state {
            // The Raft log is lost, and with it the votes: with its old node id, this machine could vote twice in a term.
            self.me.incarnation = Incarnation::from_random(random);
            self.local.record = None;
            actions.push(Action::BecomeIncarnation(self.me.incarnation.clone()));
            actions.push(Action::Persist(self.local.clone()));
            return;
        }
        let role = record.role_at_start();
        let cluster_id = Some(record.cluster_id.clone());
        self.start_agent(role, cluster_id, None, actions);
    }

    fn start_agent(
        &mut self,
        role: Role,
        cluster_id: Option<ClusterId>,
        keys: Option<KeyRing>,
        actions: &mut Vec<Action>,
    ) {
        self.agent = Agent::Running;
        actions.push(Action::StartAgent(Plan {
            role,
            join: self.local.peers.clone(),
            cluster_id,
            incarnation: self.me.incarnation.clone(),
            keys,
        }));
    }

    /// Records on disk that this machine belongs to a cluster, and only then starts the agent.
    fn enter(&mut self, record: Record, keys: Option<KeyRing>, actions: &mut Vec<Action>) {
        let role = record.role_at_start();
        let cluster_id = Some(record.cluster_id.clone());
        self.local.record = Some(record);
        actions.push(Action::Persist(self.local.clone()));
        self.start_agent(role, cluster_id, keys, actions);
    }

    fn remember_formed(&mut self, cluster_id: ClusterId, actions: &mut Vec<Action>) {
        match &mut self.local.record {
            Some(record) if record.cluster_id == cluster_id && !record.formed => record.formed = true,
            // The agent was started from its Raft log, without a record. Now it has reported its cluster.
            None if self.agent == Agent::Running => {
                self.local.record =
                    Some(Record { cluster_id, role: RecordedRole::Server, formed: true, certificate: None });
            }
            Some(_) | None => return,
        }
        actions.push(Action::Persist(self.local.clone()));
    }

    fn act(
        &mut self,
        now: Duration,
        random: u128,
        view: &View,
        actions: &mut Vec<Action>,
    ) -> Option<Waiting> {
        let blocked = self.claim(now, view, actions);
        if self.refused {
            return None;
        }
        self.remember_peers(view, actions);
        if let Some(record) = self.local.record.clone() {
            return self.act_as_recorded(now, random, view, &record, actions).or(blocked);
        }
        if self.agent != Agent::Idle {
            return blocked;
        }
        if blocked.is_some() {
            return blocked;
        }
        let claimed =
            self.claim_held && view.claim_of(&self.me.machine_id).is_some_and(|claim| self.is_mine(claim));
        match &view.certificate {
            None => self.act_on_empty_store(random, view, claimed, actions),
            Some((certificate, _)) if certificate.formed => {
                if !claimed {
                    return self.waiting.clone();
                }
                let role = if certificate.member(&self.me.incarnation).is_some() {
                    RecordedRole::Server
                } else {
                    RecordedRole::Client
                };
                self.enter_certificate(view, certificate, role, actions);
                None
            }
            Some((certificate, revision)) => {
                self.act_on_birth(now, random, view, (certificate, *revision), claimed, actions)
            }
        }
    }

    fn remember_peers(&mut self, view: &View, actions: &mut Vec<Action>) {
        if self.local.record.is_none() {
            return;
        }
        let peers = self.addresses(view, view.certificate.as_ref().map(|(certificate, _)| certificate));
        if !peers.is_empty() && peers != self.local.peers {
            self.local.peers = peers;
            actions.push(Action::Persist(self.local.clone()));
        }
    }

    /// Addresses of the other machines, without duplicates: the initial servers, then the others by machine-id.
    fn addresses(&self, view: &View, certificate: Option<&Certificate>) -> Vec<String> {
        let mut claims: Vec<&Claim> = view.claims.iter().collect();
        claims.sort_by(|one, other| one.machine_id.cmp(&other.machine_id));
        let initial = certificate.into_iter().flat_map(|certificate| &certificate.initial);
        let mut seen = BTreeSet::from([self.me.address.as_str()]);
        initial
            .map(|member| member.address.as_str())
            .chain(claims.into_iter().map(|claim| claim.address.as_str()))
            .filter(|address| seen.insert(address))
            .take(JOIN_ADDRESSES_MAX)
            .map(str::to_owned)
            .collect()
    }

    pub(crate) fn enter_certificate(
        &mut self,
        view: &View,
        certificate: &Certificate,
        role: RecordedRole,
        actions: &mut Vec<Action>,
    ) {
        self.local.peers = self.addresses(view, Some(certificate));
        let record = Record {
            cluster_id: certificate.cluster_id.clone(),
            role,
            formed: certificate.formed,
            certificate: Some(certificate.without_keys()),
        };
        // While a cluster is disabling encryption, new machines do not get its keys.
        let keys = certificate
            .key_ring
            .clone()
            .filter(|ring| !self.withholds_keys && ring.plain() != PlainText::Allowed);
        self.enter(record, keys, actions);
    }

    pub(crate) fn create(&mut self, certificate: Certificate, actions: &mut Vec<Action>) {
        if !self.certificate_writing {
            self.certificate_writing = true;
            let certificate = self.with_our_keys(certificate);
            actions.push(Action::CreateCertificate(certificate));
        }
    }

    pub(crate) fn swap(&mut self, revision: Revision, certificate: Certificate, actions: &mut Vec<Action>) {
        if !self.certificate_writing {
            self.certificate_writing = true;
            let certificate = self.with_our_keys(certificate);
            actions.push(Action::SwapCertificate { revision, certificate });
        }
    }

    /// Adds our encryption keys to a certificate that has none, such as one written by release 0.1 or read
    /// from disk.
    fn with_our_keys(&self, certificate: Certificate) -> Certificate {
        if self.withholds_keys {
            return certificate.without_keys();
        }
        Certificate { key_ring: certificate.key_ring.clone().or_else(|| self.ring.clone()), ..certificate }
    }
}
