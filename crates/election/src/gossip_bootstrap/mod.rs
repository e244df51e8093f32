//! Bootstraps a cluster without etcd: servers that see each other through gossip agree on one certificate.
//!
//! A server with `-bootstrap-expect N` proposes a certificate that lists N servers. Each of them accepts at
//! most one certificate, and writes its acceptance to disk. The proposer accepts last, which completes the
//! bootstrap. A certificate needs the acceptance of every listed server, so a single rejection invalidates it
//! permanently. If a server has accepted but does not learn the outcome, it sends the other servers a
//! `Settle` request, to which each one either confirms its acceptance or rejects the certificate permanently.
//!
//! Before proposing, a server queries its join addresses for an existing cluster, because its own disk may be
//! new.
//!
//! Two groups of servers that never saw each other can still form two clusters. Only etcd prevents that. The
//! agent's RPC layer carries the requests and replies, and writes [`BirthRecord`] to disk before it sends a
//! reply that depends on it.

mod acceptor;
mod messages;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[cfg(any(test, feature = "testing"))]
use histories::mutants::{self, Mutant};

use corediscover_base::names::ClusterId;

pub use self::messages::{BirthRecord, BirthReply, BirthRequest, GossipAction, GossipEvent, SeenServer};
use crate::certificate::{Certificate, InitialMember};
use crate::claim::Incarnation;

/// Time until a proposal without all acceptances is dropped: several round trips of a slow network.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server that has accepted waits for the result before it asks the others.
const SETTLE_DELAY: Duration = Duration::from_secs(3);
/// Interval between retransmissions of an unanswered request.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// Backoff after a failed proposal. Jitter of up to the same length is added, so that two proposers do not
/// keep colliding.
const PROPOSAL_PAUSE: Duration = Duration::from_secs(1);
/// Delay before a server that needs no other server's agreement (`-bootstrap`) forms a cluster alone. It
/// gives the servers that it sees through gossip time to report an existing cluster, and is longer than a
/// starting agent needs to read its log.
const SOLO_BOOTSTRAP_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Proposal {
    certificate: Certificate,
    accepted: BTreeSet<Incarnation>,
    since: Duration,
    sent: Duration,
}

#[derive(Debug)]
struct Settling {
    since: Duration,
    /// Whether to settle immediately, because there is a competing proposal or an existing cluster.
    urgent: bool,
    sent: Option<Duration>,
    accepted: BTreeSet<Incarnation>,
}

/// The state of one server during a bootstrap over gossip.
#[derive(Debug)]
pub struct GossipBirth {
    me: SeenServer,
    /// `-bootstrap`: form a cluster alone, whatever the other servers expect.
    alone: bool,
    raft_state: bool,
    record: BirthRecord,
    seen: BTreeMap<u64, SeenServer>,
    /// When the search of all known addresses for an existing cluster finished.
    looked: Option<Duration>,
    highest_number: u64,
    proposal: Option<Proposal>,
    next_proposal: Duration,
    settling: Option<Settling>,
    announced: bool,
    waiting: Option<String>,
}

impl GossipBirth {
    /// `me.expect` is the value of `-bootstrap-expect`; `alone` is `-bootstrap`; `raft_state` says whether a Raft log exists.
    pub fn new(me: SeenServer, alone: bool, record: BirthRecord, raft_state: bool) -> Self {
        Self {
            me,
            alone,
            raft_state,
            record,
            seen: BTreeMap::new(),
            looked: None,
            highest_number: 0,
            proposal: None,
            next_proposal: Duration::ZERO,
            settling: None,
            announced: false,
            waiting: None,
        }
    }

    /// The state that has to be on disk.
    pub fn record(&self) -> &BirthRecord {
        &self.record
    }

    /// Handles one event. `now` comes from a monotonic clock; `random` must be 128 new random bits each time.
    pub fn step(&mut self, now: Duration, random: u128, event: GossipEvent) -> Vec<GossipAction> {
        let mut actions = Vec::new();
        match event {
            GossipEvent::Started => self.announce(&mut actions),
            GossipEvent::Looked => self.looked = Some(now),
            GossipEvent::Seen(servers) => {
                self.seen = servers
                    .into_iter()
                    .filter(|server| server.incarnation != self.me.incarnation)
                    .map(|server| (server.node_id, server))
                    .collect();
                self.learn_clusters(now, &mut actions);
            }
            GossipEvent::Request { number, request } => {
                let reply = self.answer(now, random, request, &mut actions);
                actions.push(GossipAction::Reply { number, reply });
                self.announce(&mut actions);
            }
            GossipEvent::Reply { from, reply } => self.take_reply(now, random, &from, reply, &mut actions),
            GossipEvent::Formed(cluster_id) => self.remember_cluster(cluster_id, &mut actions),
            GossipEvent::Timer => {}
        }
        self.settle_if_stuck(now, &mut actions);
        self.propose_if_due(now, random, &mut actions);
        let waiting = self.what_is_missing();
        if waiting != self.waiting {
            actions.extend(waiting.clone().map(GossipAction::Wait));
            self.waiting = waiting;
        }
        actions
    }

    /// Reports this server's cluster to the caller, once, as soon as it is known.
    fn announce(&mut self, actions: &mut Vec<GossipAction>) {
        if self.announced {
            return;
        }
        let action = match (&self.record.accepted, &self.record.cluster) {
            (Some(certificate), _) if self.record.born => GossipAction::Born(certificate.clone()),
            (_, Some(cluster_id)) => GossipAction::Join(cluster_id.clone()),
            _ => return,
        };
        self.announced = true;
        actions.push(action);
    }

    fn is_free(&self) -> bool {
        self.record.accepted.is_none() && self.record.cluster.is_none() && !self.raft_state
    }

    /// Creates a certificate with a higher epoch than any seen so far; `None` if the epoch would overflow.
    fn certificate(&self, random: u128, servers: &[SeenServer]) -> Option<Certificate> {
        Some(Certificate {
            cluster_id: ClusterId::from_random(random),
            epoch: self.highest_number.max(self.record.refused_through).checked_add(1)?,
            expect: servers.len(),
            initial: servers.iter().map(SeenServer::member).collect::<Option<Vec<_>>>()?,
            bound: BTreeSet::new(),
            formed: false,
            closed: Vec::new(),
            key_ring: None,
        })
    }

    fn take_reply(
        &mut self,
        now: Duration,
        random: u128,
        from: &Incarnation,
        reply: BirthReply,
        actions: &mut Vec<GossipAction>,
    ) {
        match reply {
            BirthReply::Accepted { cluster_id, .. } if self.is_proposing(&cluster_id) => {
                if let Some(proposal) = &mut self.proposal {
                    proposal.accepted.insert(from.clone());
                }
                self.accept_own_if_last(actions);
            }
            BirthReply::Accepted { cluster_id, born } if self.has_accepted(&cluster_id) => {
                self.take_settled(from, born, actions);
            }
            BirthReply::Refused { cluster_id, refused_through, .. } => {
                self.highest_number = self.highest_number.max(refused_through);
                if self.is_proposing(&cluster_id) {
                    self.drop_proposal(now, random, actions);
                } else if self.has_accepted(&cluster_id) && !self.record.born {
                    self.free(actions);
                    self.learn_clusters(now, actions);
                }
            }
            BirthReply::Accepted { .. } | BirthReply::NotMe => {}
        }
    }

    fn has_accepted(&self, cluster_id: &ClusterId) -> bool {
        self.record.accepted.as_ref().is_some_and(|accepted| accepted.cluster_id == *cluster_id)
    }

    /// Accepts our own proposal once all other servers have, which completes the bootstrap.
    fn accept_own_if_last(&mut self, actions: &mut Vec<GossipAction>) {
        let Some(proposal) = &self.proposal else { return };
        let all = proposal.certificate.initial.iter().all(|member| {
            member.incarnation == self.me.incarnation || proposal.accepted.contains(&member.incarnation)
        });
        if !all || !self.is_free() || proposal.certificate.epoch <= self.record.refused_through {
            return;
        }
        let Some(proposal) = self.proposal.take() else { return };
        self.record.accepted = Some(proposal.certificate.clone());
        self.complete_bootstrap(actions);
        self.proclaim(&proposal.certificate, actions);
    }

    fn proclaim(&self, certificate: &Certificate, actions: &mut Vec<GossipAction>) {
        for to in self.others(certificate) {
            let request =
                BirthRequest::Proclaim { certificate: certificate.clone(), to: to.incarnation.clone() };
            actions.push(GossipAction::Send { to, request });
        }
    }

    /// The other servers of the certificate, at their current addresses: some may have moved since.
    fn others(&self, certificate: &Certificate) -> Vec<InitialMember> {
        let not_me = |member: &&InitialMember| member.incarnation != self.me.incarnation;
        let mut others: Vec<InitialMember> = certificate.initial.iter().filter(not_me).cloned().collect();
        #[cfg(any(test, feature = "testing"))]
        if mutants::is(Mutant::OldAddressesAsked) {
            return others;
        }
        for other in &mut others {
            if let Some(seen) = self.seen.get(&other.incarnation.node_id()) {
                other.address.clone_from(&seen.address);
            }
        }
        others
    }

    fn take_settled(&mut self, from: &Incarnation, born: bool, actions: &mut Vec<GossipAction>) {
        if self.record.born {
            return;
        }
        let Some(certificate) = self.record.accepted.clone() else { return };
        let Some(settling) = &mut self.settling else { return };
        settling.accepted.insert(from.clone());
        let accepted = settling.accepted.clone();
        let others = self.others(&certificate);
        if born || others.iter().all(|other| accepted.contains(&other.incarnation)) {
            self.complete_bootstrap(actions);
            self.proclaim(&certificate, actions);
        }
    }

    /// Drops the accepted certificate, because another of its servers has permanently rejected it.
    fn free(&mut self, actions: &mut Vec<GossipAction>) {
        if let Some(dead) = self.record.accepted.take() {
            self.record.refused_through = self.record.refused_through.max(dead.epoch);
            self.settling = None;
            actions.push(GossipAction::Persist(self.record.clone()));
        }
    }

    /// Drops our own proposal and notifies the others, because they may have accepted it.
    pub(crate) fn drop_proposal(&mut self, now: Duration, random: u128, actions: &mut Vec<GossipAction>) {
        if let Some(proposal) = self.proposal.take() {
            for to in self.others(&proposal.certificate) {
                let request = BirthRequest::Withdraw {
                    certificate: proposal.certificate.clone(),
                    to: to.incarnation.clone(),
                };
                actions.push(GossipAction::Send { to, request });
            }
        }
        let rng = u32::try_from(random % 1000).unwrap_or(0);
        self.next_proposal = now + PROPOSAL_PAUSE + PROPOSAL_PAUSE * rng / 1000;
    }

    fn settle_if_stuck(&mut self, now: Duration, actions: &mut Vec<GossipAction>) {
        if self.record.born {
            return;
        }
        let Some(certificate) = self.record.accepted.clone() else { return };
        let settling = self.settling.get_or_insert(Settling::starting(now));
        let due = now.saturating_sub(settling.since) >= SETTLE_DELAY || settling.urgent;
        let again = settling.sent.is_none_or(|sent| now.saturating_sub(sent) >= RESEND_INTERVAL);
        if !due || !again {
            return;
        }
        settling.sent = Some(now);
        let known = settling.accepted.clone();
        for to in self.others(&certificate) {
            if !known.contains(&to.incarnation) {
                let request =
                    BirthRequest::Settle { certificate: certificate.clone(), to: to.incarnation.clone() };
                actions.push(GossipAction::Send { to, request });
            }
        }
    }

    fn propose_if_due(&mut self, now: Duration, random: u128, actions: &mut Vec<GossipAction>) {
        if let Some(proposal) = &mut self.proposal {
            if now.saturating_sub(proposal.since) >= PROPOSAL_TIMEOUT {
                self.drop_proposal(now, random, actions);
                return;
            }
            if now.saturating_sub(proposal.sent) < RESEND_INTERVAL {
                return;
            }
            proposal.sent = now;
            self.ask_for_acceptance(actions);
            return;
        }
        if !self.is_free() || now < self.next_proposal || self.what_is_missing().is_some() {
            return;
        }
        let Some(expect) = self.expect().filter(|expect| self.has_looked(now, *expect)) else { return };
        let servers: Vec<SeenServer> =
            std::iter::once(&self.me).chain(self.seen.values()).take(expect).cloned().collect();
        let Some(certificate) = self.certificate(random, &servers) else { return };
        self.proposal = Some(Proposal { certificate, accepted: BTreeSet::new(), since: now, sent: now });
        self.ask_for_acceptance(actions);
        self.accept_own_if_last(actions);
    }

    /// The number of initial servers.
    fn expect(&self) -> Option<usize> {
        if self.alone { Some(1) } else { self.me.expect }
    }

    /// Whether the search for an existing cluster is over.
    fn has_looked(&self, now: Duration, expect: usize) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if mutants::is(Mutant::BornUnseeing) {
            return true;
        }
        let nobody_can_refuse = expect == 1 && !self.seen.is_empty();
        let patience = if nobody_can_refuse { SOLO_BOOTSTRAP_DELAY } else { Duration::ZERO };
        self.looked.is_some_and(|since| now.saturating_sub(since) >= patience)
    }

    fn ask_for_acceptance(&self, actions: &mut Vec<GossipAction>) {
        let Some(proposal) = &self.proposal else { return };
        for to in self.others(&proposal.certificate) {
            if !proposal.accepted.contains(&to.incarnation) {
                let request = BirthRequest::Accept {
                    certificate: proposal.certificate.clone(),
                    proposer: self.me.incarnation.clone(),
                    to: to.incarnation.clone(),
                };
                actions.push(GossipAction::Send { to, request });
            }
        }
    }

    /// Why this server does not propose now; `None` if it may, or if there is nothing to propose.
    fn what_is_missing(&self) -> Option<String> {
        if !self.is_free() {
            let accepted = self.record.accepted.as_ref().filter(|_| !self.record.born)?;
            return Some(format!(
                "accepted the proposal to bootstrap cluster {}; waiting for the other servers to accept it too",
                accepted.cluster_id
            ));
        }
        let clusters: BTreeSet<&ClusterId> =
            self.seen.values().filter_map(|server| server.cluster.as_ref()).collect();
        if clusters.len() > 1 {
            let clusters: Vec<&str> = clusters.into_iter().map(ClusterId::as_str).collect();
            return Some(format!(
                "cannot choose a cluster to join: the servers found through gossip belong to different clusters ({})",
                clusters.join(", ")
            ));
        }
        if self.alone {
            return None;
        }
        let Some(expect) = self.me.expect else {
            return Some(
                "waiting to join a cluster, or for a server with --bootstrap-expect to form one".to_owned(),
            );
        };
        if let Some((other, theirs)) = self.seen.values().find_map(|server| {
            server.expect.filter(|theirs| *theirs != expect).map(|theirs| (server, theirs))
        }) {
            return Some(format!(
                "cannot bootstrap the cluster: server {} has --bootstrap-expect {theirs}, but this server has {expect}; \
                 set the same value on all servers",
                other.name
            ));
        }
        let have = self.seen.len() + 1;
        if have < expect {
            return Some(format!(
                "found {have} of {expect} expected servers; waiting for {} more to bootstrap the cluster",
                expect - have
            ));
        }
        let first = self.seen.values().find(|server| server.expect.is_some());
        if let Some(first) = first.filter(|first| first.node_id < self.me.node_id) {
            return Some(format!("waiting for server {} to start the cluster bootstrap", first.name));
        }
        None
    }

    fn learn_clusters(&mut self, now: Duration, actions: &mut Vec<GossipAction>) {
        if self.record.born || self.record.cluster.is_some() || self.raft_state {
            return;
        }
        let clusters: BTreeSet<ClusterId> =
            self.seen.values().filter_map(|server| server.cluster.clone()).collect();
        if let Some(accepted) = &self.record.accepted {
            if clusters.contains(&accepted.cluster_id) {
                self.complete_bootstrap(actions);
            } else if !clusters.is_empty() {
                self.settling.get_or_insert(Settling::starting(now)).urgent = true;
            }
            return;
        }
        let mut clusters = clusters.into_iter();
        if let (Some(cluster_id), None) = (clusters.next(), clusters.next()) {
            self.proposal = None;
            self.record.cluster = Some(cluster_id);
            actions.push(GossipAction::Persist(self.record.clone()));
            self.announce(actions);
        }
    }

    fn remember_cluster(&mut self, cluster_id: ClusterId, actions: &mut Vec<GossipAction>) {
        if self.record.cluster.is_none() {
            self.record.cluster = Some(cluster_id);
            actions.push(GossipAction::Persist(self.record.clone()));
        }
    }
}

impl Settling {
    fn starting(now: Duration) -> Self {
        Self { since: now, urgent: false, sent: None, accepted: BTreeSet::new() }
    }
}
