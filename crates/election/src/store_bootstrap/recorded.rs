//! Bootstrap steps for a machine whose disk belongs to a cluster. The machine keeps the certificate in the
//! store up to date, and leaves its cluster only if the cluster was closed before it formed.

use std::collections::BTreeSet;
use std::time::Duration;

use corediscover_base::key_ring::{KeyRing, PlainText};
use corediscover_base::names::ClusterId;

use super::{Action, Agent, Birth};
use crate::certificate::{self, Certificate, View};
use crate::claim::{Claim, Revision};
use crate::record::Record;
use crate::waiting::Waiting;

impl Birth {
    /// Updates the certificate in the store, or leaves a cluster that was closed before it formed.
    pub(super) fn act_as_recorded(
        &mut self,
        now: Duration,
        random: u128,
        view: &View,
        record: &Record,
        actions: &mut Vec<Action>,
    ) -> Option<Waiting> {
        let Some((stored, revision)) = &view.certificate else {
            if !record.formed {
                return self.reopen_lost_birth(now, view, record, actions);
            }
            if self.leader {
                self.write_restored(None, record, actions);
            }
            return None;
        };
        let revision = *revision;
        if stored.cluster_id == record.cluster_id {
            self.share_keys((stored, revision), actions);
            if stored.formed {
                self.remember_certificate(stored, actions);
                return None;
            }
            if record.formed {
                self.swap(revision, certificate::form(stored), actions);
                return None;
            }
            return Some(self.watch_birth(now, random, view, (stored, revision), actions));
        }
        if !record.formed && stored.closed.contains(&record.cluster_id) {
            self.agent = Agent::Stopping;
            self.stalled_since = None;
            actions.push(Action::StopAgentAndArchive { cluster_id: record.cluster_id.clone() });
            return None;
        }
        if record.formed && self.leader && stored.can_be_closed().is_ok() {
            self.write_restored(Some((stored, revision)), record, actions);
            return None;
        }
        let outdated = |own: &Certificate| own.closed.contains(&stored.cluster_id);
        if record.formed && record.certificate.as_ref().is_some_and(outdated) {
            if self.leader {
                self.swap(revision, certificate::succeed(stored, &record.cluster_id), actions);
            }
            return None;
        }
        Some(Waiting::Conflict {
            own: record.cluster_id.clone(),
            stored: stored.cluster_id.clone(),
            formed: record.formed,
        })
    }

    /// Rewrites our certificate if the store lost it before the cluster formed. Otherwise other machines
    /// could bootstrap a second cluster while ours can still form. Waits first, because the cluster may have
    /// formed in the meantime, in which case its members restore the certificate.
    fn reopen_lost_birth(
        &mut self,
        now: Duration,
        view: &View,
        record: &Record,
        actions: &mut Vec<Action>,
    ) -> Option<Waiting> {
        let own = record.certificate.as_ref()?;
        let alive = own.alive(view).count();
        let waiting = Some(Waiting::Birth { certificate: own.clone(), alive });
        if alive < own.majority() || view.claims.iter().any(Claim::is_member) {
            self.stalled_since = None;
            return waiting;
        }
        let (_, since) = *self.stalled_since.get_or_insert((own.epoch, now));
        if now.saturating_sub(since) >= self.patience.stall {
            self.create(certificate::reopen(own, view), actions);
        }
        waiting
    }

    /// Records that this disk now belongs to the successor cluster, after an operator has recovered our
    /// cluster.
    pub(super) fn follow_succession(
        &mut self,
        successor: ClusterId,
        predecessors: &[ClusterId],
        actions: &mut Vec<Action>,
    ) {
        let own = self.own_certificate();
        let Some(record) = &mut self.local.record else { return };
        let twin = |own: &Certificate| certificate::has_twin(own, &successor, predecessors);
        let ours = predecessors.contains(&record.cluster_id) || record.certificate.as_ref().is_some_and(twin);
        if record.cluster_id == successor || !ours {
            return;
        }
        let mut certificate = record.certificate.clone().unwrap_or(own);
        certificate.cluster_id = record.cluster_id.clone();
        certificate = certificate::succeed(&certificate, &successor);
        certificate.closed.extend(predecessors.iter().cloned());
        certificate.closed.sort();
        certificate.closed.dedup();
        record.cluster_id = successor;
        record.formed = true;
        record.certificate = Some(certificate);
        actions.push(Action::Persist(self.local.clone()));
    }

    /// Offers the agent the store's encryption keys if they are newer. Otherwise the leader writes the
    /// agent's keys to the store if they differ.
    fn share_keys(&mut self, (stored, revision): (&Certificate, Revision), actions: &mut Vec<Action>) {
        if self.withholds_keys {
            if self.leader && stored.key_ring.is_some() {
                self.swap(revision, stored.without_keys(), actions);
            }
            return;
        }
        let own = self.ring.as_ref();
        let is_given_up = |stored: &KeyRing| {
            stored.plain() == PlainText::Allowed && own.is_none_or(|own| !own.shares_a_key_with(stored))
        };
        let known = stored.key_ring.as_ref().filter(|known| !is_given_up(known));
        if let Some(later) = known.filter(|known| own.is_none_or(|own| known.is_later_than(own))) {
            if self.agent == Agent::Running && self.offered.as_ref() != Some(later) {
                self.offered = Some(later.clone());
                actions.push(Action::OfferKeys(later.clone()));
            }
        } else if let Some(own) = own.filter(|own| self.leader && known != Some(*own)) {
            let certificate = Certificate { key_ring: Some(own.clone()), ..stored.clone() };
            self.swap(revision, certificate, actions);
        }
    }

    fn remember_certificate(&mut self, stored: &Certificate, actions: &mut Vec<Action>) {
        let Some(record) = &mut self.local.record else { return };
        let stored = stored.without_keys();
        if !record.formed || record.certificate.as_ref() != Some(&stored) {
            record.formed = true;
            record.certificate = Some(stored);
            actions.push(Action::Persist(self.local.clone()));
        }
    }

    /// A certificate for a formed cluster whose certificate this machine never saw. The caller sets the cluster id.
    fn own_certificate(&self) -> Certificate {
        Certificate {
            cluster_id: ClusterId::from_random(0),
            epoch: 1,
            expect: self.me.expect,
            initial: Vec::new(),
            bound: BTreeSet::new(),
            formed: true,
            closed: Vec::new(),
            key_ring: None,
        }
    }

    fn write_restored(
        &mut self,
        stored: Option<(&Certificate, Revision)>,
        record: &Record,
        actions: &mut Vec<Action>,
    ) {
        let own = record.certificate.clone().unwrap_or_else(|| Certificate {
            cluster_id: record.cluster_id.clone(),
            ..self.own_certificate()
        });
        let Ok(restored) = certificate::restore(stored.map(|(certificate, _)| certificate), &own) else {
            return;
        };
        match stored {
            Some((_, revision)) => self.swap(revision, restored, actions),
            None => self.create(restored, actions),
        }
    }
}
