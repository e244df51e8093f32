//! Applies claims (SWIM's alive, suspect and dead messages) from other members to the member list.
//!
//! Of two claims about a member at the same address, the one with the higher incarnation takes precedence. At
//! equal incarnations, the later state in the order alive, suspect, failed, left, pruned takes precedence. So
//! all members converge, whatever the order in which claims arrive. Two rules protect live members: only a
//! member itself can raise its incarnation, and a claim that a member is dead raises only a suspicion if that
//! member is alive in the local list.

use std::net::SocketAddr;
use std::time::Duration;

use corediscover_base::rng::scatter;

use super::Swim;
use super::departure::Departure;
use crate::codec::{MEMBERS_MAX, mark_of};
use crate::interface::{Change, Event, Refusal};
use crate::message::{Claim, Evidence, Message, State};
use crate::record::{Record, ring_of};
use crate::suspicion::Suspicion;
use crate::tags::Tags;

impl Swim {
    /// Applies one claim received through gossip.
    pub(super) fn hear(&mut self, claim: Claim) {
        match claim {
            Claim::Alive { name, address, incarnation, tags, leaving } => {
                self.alive(&name, address, incarnation, tags, leaving);
            }
            Claim::Suspect { .. } => self.suspect(&claim),
            Claim::Failed { name, incarnation } => self.hear_of_death(&name, incarnation),
            Claim::Left { name, address, incarnation } => self.left(&name, address, incarnation),
            Claim::Pruned { name, incarnation } => self.pruned(&name, incarnation),
        }
    }

    /// Refutes a claim that this member is not alive, with an incarnation above that of the claim.
    pub(super) fn refute(&mut self, incarnation: u64) {
        self.misjudged = true;
        if incarnation < self.incarnation || self.departure == Departure::Done {
            return;
        }
        // While leaving, this announces "left" with the higher incarnation.
        self.incarnation = incarnation + 1;
        self.announce_self();
    }

    pub(super) fn alive(&mut self, name: &str, at: SocketAddr, incarnation: u64, tags: Tags, leaving: bool) {
        if name == self.name {
            self.alive_self(at, incarnation, &tags);
            return;
        }
        if at.ip().is_unspecified() || at.port() == 0 {
            self.refuse(name, at, Refusal::Address);
            return;
        }
        // Known members belong to this cluster, so unchanged tags need not be checked again.
        let says_nothing_new =
            |known: &Record| known.address == at && incarnation <= known.incarnation && known.tags == tags;
        if self.members.get(name).is_some_and(says_nothing_new) {
            return;
        }
        if self.tags.are_of_another_cluster(&tags) {
            self.turn_away(name, at, incarnation, tags);
            return;
        }
        let Some(known) = self.members.get(name) else {
            self.newcomer(name, at, incarnation, tags, leaving);
            return;
        };
        let moved = known.address != at;
        if moved && !self.may_take_over(known, &tags) {
            let holder = known.address;
            self.refuse(name, at, Refusal::NameTaken(holder));
            return;
        }
        if incarnation <= known.incarnation {
            return;
        }
        let change = match known.state {
            State::Failed | State::Left | State::Pruned => Some(Change::Joined),
            _ if leaving && !known.leaving => Some(Change::Leaving),
            #[cfg(any(test, feature = "testing"))]
            State::Alive
                if known.tags == tags
                    && histories::mutants::is(histories::mutants::Mutant::ReturnNotReported) =>
            {
                None
            }
            // The member crashed while it was leaving, and has restarted.
            _ if known.leaving && !leaving => Some(Change::Updated),
            _ if known.tags != tags => Some(Change::Updated),
            State::Suspect => Some(Change::Cleared),
            State::Alive => None,
        };
        self.suspicions.remove(name);
        self.put(name, at, incarnation, tags, leaving);
        if let Some(change) = change {
            self.emit_change(change, name);
        }
    }

    /// Handles a claim that this member is alive. The claim is outdated if it predates a restart, and wrong
    /// if another machine has the same name.
    fn alive_self(&mut self, at: SocketAddr, incarnation: u64, tags: &Tags) {
        if at != self.address {
            self.refuse(&self.name.clone(), at, Refusal::OwnName);
        } else if incarnation > self.incarnation || (incarnation == self.incarnation && *tags != self.tags) {
            self.refute(incarnation);
        }
    }

    fn newcomer(&mut self, name: &str, at: SocketAddr, incarnation: u64, tags: Tags, leaving: bool) {
        if self.members.len() >= MEMBERS_MAX {
            self.refuse(name, at, Refusal::Full);
            return;
        }
        self.put(name, at, incarnation, tags, leaving);
        let place = self.rng.below(self.rotation.len() + 1);
        self.rotation.insert(place, name.to_owned());
        self.emit_change(Change::Joined, name);
    }

    fn put(&mut self, name: &str, at: SocketAddr, incarnation: u64, tags: Tags, leaving: bool) {
        let claim =
            Claim::Alive { name: name.to_owned(), address: at, incarnation, tags: tags.clone(), leaving };
        let keys = ring_of(&tags);
        let record = Record {
            address: at,
            tags,
            incarnation,
            state: State::Alive,
            leaving,
            since: self.now,
            age_then: Duration::ZERO,
            place: scatter(name),
            keys,
            claim: mark_of(&claim),
        };
        self.note_ring_of(&record);
        let is_passed_on = self.passes_on(name, &record);
        self.members.put(name, record);
        if is_passed_on {
            self.broadcast(&claim);
        }
    }

    /// Whether another address may take over a name: when its holder has left, or has been failed for
    /// [`Config::name_kept`](crate::Config). The same machine may move its name to another address as soon as
    /// it is marked as failed.
    fn may_take_over(&self, holder: &Record, tags: &Tags) -> bool {
        match holder.state {
            State::Alive | State::Suspect => false,
            State::Failed => {
                tags.are_of_the_same_machine(&holder.tags) || holder.age(self.now) >= self.config.name_kept
            }
            State::Left | State::Pruned => true,
        }
    }

    /// Handles a suspicion raised locally or by another member.
    pub(super) fn suspect(&mut self, claim: &Claim) {
        let Claim::Suspect { name, incarnation, accuser, evidence } = claim else { return };
        if *name == self.name {
            // Other members did not get an ack in time, so this member may be slow.
            if *incarnation >= self.incarnation && *accuser != self.name {
                self.awareness.worsen(1);
            }
            self.refute(*incarnation);
            return;
        }
        let Some(known) = self.members.get(name) else { return };
        if *incarnation < known.incarnation || !known.is_live() {
            return;
        }
        if let Some(suspicion) = self.suspicions.get_mut(name) {
            if known.incarnation != *incarnation {
                self.members.change(name, |known| known.incarnation = *incarnation);
            }
            if suspicion.accuse(accuser, *evidence, &self.config) {
                self.broadcast(claim);
            }
            return;
        }
        let now = self.now;
        self.members.change(name, |known| {
            known.incarnation = *incarnation;
            known.state = State::Suspect;
            known.since = now;
        });
        self.suspicions.insert(name.clone(), Suspicion::new(self.now, accuser.clone(), *evidence));
        // The suspect's ring neighbours may have failed with it.
        self.probe_at = self.probe_at.min(self.next_turn());
        self.broadcast(claim);
        if *accuser == self.name {
            self.ask_to_confirm(name);
        } else if self.is_close_before(name) {
            self.probe(name);
        }
        self.emit_change(Change::Suspected, name);
    }

    /// Sends the suspicion to the suspect's neighbours at once, so that they probe it too.
    fn ask_to_confirm(&mut self, name: &str) {
        let Some(place) = self.members.get(name).map(|record| record.place) else { return };
        let wanted = usize::try_from(self.config.confirmations).unwrap_or(usize::MAX).saturating_add(1);
        let neighbours = self.members.before(place).take(wanted).map(|(_, neighbour)| neighbour.address);
        for to in neighbours.collect::<Vec<SocketAddr>>() {
            self.send(to, Message::Gossip, None);
        }
    }

    /// Declares dead any suspect that did not refute in time.
    pub(super) fn run_suspicions(&mut self) {
        if self.suspicions.is_empty() {
            return;
        }
        let others = self.members.unsuspected();
        let due: Vec<String> = self
            .suspicions
            .iter()
            .filter(|(_, suspicion)| suspicion.deadline(others, &self.config, self.awareness) <= self.now)
            .map(|(name, _)| name.clone())
            .collect();
        for name in due {
            self.suspicions.remove(&name);
            self.declare_dead(&name);
        }
    }

    /// Handles another member's claim that `name` is dead. The claim is accepted if `name` has also been
    /// suspected locally for long enough to refute. Otherwise the sender may itself have been partitioned, so
    /// a new suspicion starts here.
    fn hear_of_death(&mut self, name: &str, incarnation: u64) {
        if name == self.name {
            self.refute(incarnation);
            return;
        }
        let Some(known) = self.members.get(name) else { return };
        if incarnation < known.incarnation || !known.is_live() {
            return;
        }
        let suspected = known.state == State::Suspect
            && self.now.saturating_sub(known.since) >= self.config.probe_timeout;
        if suspected || known.leaving {
            self.members.change(name, |known| known.incarnation = incarnation);
            self.declare_dead(name);
        } else {
            self.doubt(name, incarnation);
        }
    }

    fn declare_dead(&mut self, name: &str) {
        let Some(known) = self.members.get(name) else { return };
        if known.leaving {
            self.bury(name, State::Left, Change::Left);
        } else {
            self.bury(name, State::Failed, Change::Failed);
        }
    }

    fn left(&mut self, name: &str, at: SocketAddr, incarnation: u64) {
        if name == self.name {
            self.refute(incarnation);
            return;
        }
        let Some(known) = self.members.get(name) else { return };
        if at != known.address || incarnation < known.incarnation {
            return;
        }
        let by_itself = incarnation > known.incarnation || known.leaving;
        match known.state {
            State::Left | State::Pruned => {}
            // A force-leave from a member that could not reach the target. The target is reachable from here
            // and may refute.
            State::Alive | State::Suspect if !by_itself => self.doubt(name, incarnation),
            State::Failed | State::Alive | State::Suspect => {
                self.members.change(name, |known| known.incarnation = incarnation);
                self.bury(name, State::Left, Change::Left);
            }
        }
    }

    fn pruned(&mut self, name: &str, incarnation: u64) {
        if name == self.name {
            self.refute(incarnation);
            return;
        }
        let Some(known) = self.members.get(name) else { return };
        if incarnation >= known.incarnation && matches!(known.state, State::Failed | State::Left) {
            self.members.change(name, |known| known.incarnation = incarnation);
            self.bury(name, State::Pruned, Change::Reaped);
        }
    }

    /// Suspects and probes a member that another member believes to be dead.
    pub(super) fn doubt(&mut self, name: &str, incarnation: u64) {
        let claim = Claim::Suspect {
            name: name.to_owned(),
            incarnation,
            accuser: self.name.clone(),
            evidence: Evidence::Silent,
        };
        self.suspect(&claim);
        self.probe(name);
    }

    /// Sets a member to failed, left or pruned, and announces it.
    pub(super) fn bury(&mut self, name: &str, state: State, change: Change) {
        let now = self.now;
        self.members.change(name, |known| {
            known.state = state;
            known.since = now;
            known.age_then = Duration::ZERO;
        });
        let Some(known) = self.members.get(name) else { return };
        let mut member = known.member(name);
        let claim = known.accusation(name);
        self.suspicions.remove(name);
        if let Some(claim) = claim {
            self.broadcast(&claim);
        }
        if state == State::Pruned {
            member.status = crate::member::MemberStatus::Left;
        }
        self.emit(Event::Member { change, member });
    }
}
