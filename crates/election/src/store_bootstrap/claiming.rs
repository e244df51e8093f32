//! Keeps this machine's claim in the store, and handles another claim with its machine-id.

use std::time::Duration;

use corediscover_base::protocol;

use super::{Action, Birth, Refusal};
use crate::certificate::View;
use crate::claim::{Claim, ClaimDetails};
use crate::record::Record;
use crate::waiting::Waiting;

impl Birth {
    /// Writes our claim if it is missing or outdated. Returns the reason to wait if another claim or key is
    /// in the way.
    pub(super) fn claim(&mut self, now: Duration, view: &View, actions: &mut Vec<Action>) -> Option<Waiting> {
        let replaces = match view.claim_of(&self.me.machine_id) {
            // There is Raft state but no record, so wait for the agent to report its cluster.
            _ if self.raft_state && self.local.record.is_none() => return None,
            None if view.strangers.contains(&self.me.machine_id) => {
                return Some(Waiting::Stranger { machine_id: self.me.machine_id.clone() });
            }
            None => None,
            Some(claim) if self.is_mine(claim) => {
                self.other_claim_since = None;
                if self.claim_held && claim.details == self.details() {
                    return None;
                }
                Some(claim.revision)
            }
            Some(other) => return Some(self.face_other_claim(now, &other.details, actions)),
        };
        self.other_claim_since = None;
        if !self.claim_writing {
            self.claim_writing = true;
            actions.push(Action::PutClaim { details: self.details(), replaces });
        }
        None
    }

    pub(super) fn is_mine(&self, claim: &Claim) -> bool {
        claim.machine_id == self.me.machine_id
            && claim.details.incarnation == self.me.incarnation
            && claim.details.boot_id == self.me.boot_id
            && claim.address == self.me.address
    }

    fn details(&self) -> ClaimDetails {
        ClaimDetails {
            incarnation: self.me.incarnation.clone(),
            name: self.me.name.clone(),
            boot_id: self.me.boot_id.clone(),
            version: self.me.version.clone(),
            protocol: protocol::CURRENT,
            cluster: self.local.record.as_ref().map(Record::tag),
        }
    }

    /// Handles another claim with our machine-id, which is either left over from our last boot or held by a
    /// running clone.
    fn face_other_claim(
        &mut self,
        now: Duration,
        other: &ClaimDetails,
        actions: &mut Vec<Action>,
    ) -> Waiting {
        let since = match &self.other_claim_since {
            Some((incarnation, boot_id, since))
                if *incarnation == other.incarnation && *boot_id == other.boot_id =>
            {
                *since
            }
            _ => {
                self.other_claim_since = Some((other.incarnation.clone(), other.boot_id.clone(), now));
                now
            }
        };
        // A machine that belongs to a cluster exits only if the clone has a copy of its data directory, and
        // so the same Raft node id.
        let may_end = self.local.record.is_none() || other.incarnation == self.me.incarnation;
        if may_end && now.saturating_sub(since) >= self.patience.other_claim {
            self.refused = true;
            actions.push(Action::Refuse(Refusal::ClonedMachineId {
                machine_id: self.me.machine_id.clone(),
                name: other.name.clone(),
                other_boot: other.boot_id.clone(),
                own_boot: self.me.boot_id.clone(),
            }));
        }
        Waiting::OtherClaim { machine_id: self.me.machine_id.clone(), other: other.clone() }
    }
}
