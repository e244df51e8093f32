//! Bootstrap steps for a machine whose data directory belongs to no cluster: choosing the initial servers
//! (*freeze*), committing to that list (*bind*), and replacing a list that cannot form a cluster (*replace*).

use std::time::Duration;

use corediscover_base::names::ClusterId;

use super::{Action, Birth, Probe};
use crate::certificate::{self, Certificate, View};
use crate::claim::{Claim, Revision};
use crate::record::RecordedRole;
use crate::waiting::Waiting;

impl Birth {
    /// Handles a store without a certificate when the disk belongs to no cluster.
    pub(super) fn act_on_empty_store(
        &mut self,
        random: u128,
        view: &View,
        claimed: bool,
        actions: &mut Vec<Action>,
    ) -> Option<Waiting> {
        let peers = self.local.peers.len();
        match self.probe {
            Probe::NotYet if peers > 0 => {
                self.probe = Probe::Running;
                actions.push(Action::Probe(self.local.peers.clone()));
                return Some(Waiting::Probe { peers });
            }
            Probe::Running => return Some(Waiting::Probe { peers }),
            Probe::NotYet | Probe::Nobody => {}
        }
        if let Some(member) = view.claims.iter().find(|claim| !claim.is_blank()) {
            return Some(Waiting::Restore { member: member.clone() });
        }
        if !claimed {
            return self.waiting.clone();
        }
        if let Ok(certificate) =
            certificate::freeze(&view.claims, self.me.expect, ClusterId::from_random(random))
        {
            let certificate = certificate.with_key(self.me.key.as_ref());
            self.create(certificate, actions);
            return self.waiting.clone();
        }
        Some(Waiting::Machines { have: view.claims.len(), expect: self.me.expect })
    }

    /// Handles the certificate of a cluster that has not formed yet when the disk is not bound to it.
    pub(super) fn act_on_birth(
        &mut self,
        now: Duration,
        random: u128,
        view: &View,
        (stored, revision): (&Certificate, Revision),
        claimed: bool,
        actions: &mut Vec<Action>,
    ) -> Option<Waiting> {
        if stored.member(&self.me.incarnation).is_some() {
            #[cfg(any(test, feature = "testing"))]
            let bound = histories::mutants::is(histories::mutants::Mutant::StaleBirthList)
                || stored.bound.contains(&self.me.incarnation);
            #[cfg(not(any(test, feature = "testing")))]
            let bound = stored.bound.contains(&self.me.incarnation);
            if bound {
                self.stalled_since = None;
                self.enter_certificate(view, stored, RecordedRole::Server, actions);
                return None;
            }
            // If most servers of the list are gone, it has to be replaced. Binding to it would make that harder.
            if claimed && stored.alive(view).count() >= stored.majority() {
                self.stalled_since = None;
                if let Ok(bound) = certificate::bind(stored, &self.me.incarnation) {
                    self.swap(revision, bound, actions);
                }
                return Some(birth(stored, view));
            }
        }
        if !claimed {
            return Some(birth(stored, view));
        }
        Some(self.watch_birth(now, random, view, (stored, revision), actions))
    }

    /// Replaces the list of initial servers if a majority of them has had no claim for the stall timeout.
    pub(super) fn watch_birth(
        &mut self,
        now: Duration,
        random: u128,
        view: &View,
        (stored, revision): (&Certificate, Revision),
        actions: &mut Vec<Action>,
    ) -> Waiting {
        if stored.alive(view).count() >= stored.majority() {
            self.stalled_since = None;
            return birth(stored, view);
        }
        if stored.can_be_closed().is_err() {
            let missing = stored.initial.iter().filter(|member| !view.is_alive(&member.incarnation));
            let missing = missing.map(|member| member.machine_id.clone()).collect();
            return Waiting::Stuck { certificate: stored.clone(), missing };
        }
        let since = match self.stalled_since {
            Some((epoch, since)) if epoch == stored.epoch => since,
            _ => {
                self.stalled_since = Some((stored.epoch, now));
                now
            }
        };
        let foreign_member = view.claims.iter().any(Claim::is_member);
        if !foreign_member
            && now.saturating_sub(since) >= self.patience.stall
            && let Ok(next) = certificate::replace(stored, &view.claims, ClusterId::from_random(random))
        {
            self.swap(revision, next, actions);
        }
        birth(stored, view)
    }
}

fn birth(certificate: &Certificate, view: &View) -> Waiting {
    Waiting::Birth { certificate: certificate.clone(), alive: certificate.alive(view).count() }
}
