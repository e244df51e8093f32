//! The bootstrap certificate and its transitions. Each transition is a pure function from the old certificate
//! to the new one. `bootstrap` writes the result by compare-and-swap; if another machine was faster, it
//! rereads the store and decides again.

use std::collections::BTreeSet;

use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use corediscover_base::names::{ClusterId, MachineId};
use serde::{Deserialize, Serialize};

use crate::claim::{Claim, Incarnation, Revision};

/// Maximum number of bootstrap attempts. Each replacement follows a stall of several seconds, so after this
/// many something else is wrong. Also limits the certificate's list of closed clusters (36 bytes each).
pub const EPOCHS_MAX: u64 = 1000;

/// One of the initial servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialMember {
    pub machine_id: MachineId,
    /// Identifies the server's data directory; the Raft node id derives from it.
    pub incarnation: Incarnation,
    /// The server's advertised address.
    pub address: String,
}

impl InitialMember {
    fn of(claim: &Claim) -> Self {
        Self {
            machine_id: claim.machine_id.clone(),
            incarnation: claim.details.incarnation.clone(),
            address: claim.address.clone(),
        }
    }
}

/// The bootstrap certificate: the JSON value of `<prefix>/cluster`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub cluster_id: ClusterId,
    /// The number of the bootstrap attempt. Starts at 1, and increases whenever the list of initial servers
    /// is replaced.
    pub epoch: u64,
    /// The expected number of initial servers.
    pub expect: usize,
    /// The initial servers. Only they may initialise Raft, all with this same list.
    pub initial: Vec<InitialMember>,
    /// The incarnations that have promised to initialise Raft with this list. Until the cluster has formed,
    /// only these run Raft.
    pub bound: BTreeSet<Incarnation>,
    /// Whether the cluster has committed a log entry. From then on, the list of initial servers no longer matters.
    pub formed: bool,
    /// Clusters of earlier epochs. They can never commit a log entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub closed: Vec<ClusterId>,
    /// The cluster's encryption keys. Present only in the store; on disk they are kept in a separate file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_ring: Option<KeyRing>,
}

/// Why a transition is not possible now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransitionError {
    /// Not enough machines without a cluster have a claim.
    #[error("{have} of {expect} machines have a claim")]
    TooFewClaims {
        /// Number of such machines.
        have: usize,
        /// Number of machines needed.
        expect: usize,
    },
    /// The incarnation is not one of the initial servers.
    #[error("not on the list of initial servers")]
    NotInitial,
    /// The cluster has formed, so its list cannot change any more.
    #[error("the cluster has formed")]
    Formed,
    /// A majority of the initial servers is bound to the list. They may commit a log entry at any time, so
    /// the list cannot be closed.
    #[error("{bound} of {members} initial servers have confirmed, which is a majority")]
    MayCommit {
        /// Number of bound machines.
        bound: usize,
        /// Number of machines on the list.
        members: usize,
    },
    /// See [`EPOCHS_MAX`].
    #[error("the list of initial servers was replaced {EPOCHS_MAX} times")]
    TooManyEpochs,
}

impl Certificate {
    /// Number of initial servers that make a majority.
    pub fn majority(&self) -> usize {
        self.initial.len() / 2 + 1
    }

    /// The initial server with this incarnation.
    pub fn member(&self, incarnation: &Incarnation) -> Option<&InitialMember> {
        self.initial.iter().find(|member| member.incarnation == *incarnation)
    }

    /// The initial servers that currently have a claim.
    pub fn alive<'a>(&'a self, view: &'a View) -> impl Iterator<Item = &'a InitialMember> {
        self.initial.iter().filter(|member| view.is_alive(&member.incarnation))
    }

    /// Checks that this list can still be closed: the cluster has not formed, and no majority is bound to the
    /// list.
    pub fn can_be_closed(&self) -> Result<(), TransitionError> {
        if self.formed {
            return Err(TransitionError::Formed);
        }
        if self.bound.len() >= self.majority() {
            return Err(TransitionError::MayCommit { bound: self.bound.len(), members: self.initial.len() });
        }
        Ok(())
    }

    /// Sets the encryption key.
    #[must_use]
    pub fn with_key(self, key: Option<&ClusterKey>) -> Self {
        Self { key_ring: key.cloned().map(KeyRing::new), ..self }
    }

    /// The certificate without its encryption keys, for storing on disk and for display.
    #[must_use]
    pub fn without_keys(&self) -> Self {
        Self { key_ring: None, ..self.clone() }
    }

    fn closed_with_this(&self) -> Vec<ClusterId> {
        let mut closed = self.closed.clone();
        closed.push(self.cluster_id.clone());
        closed
    }
}

/// *freeze*: the `expect` oldest claims of machines without a cluster become the list of epoch 1.
///
/// # Errors
/// [`TransitionError::TooFewClaims`].
pub fn freeze(claims: &[Claim], expect: usize, fresh: ClusterId) -> Result<Certificate, TransitionError> {
    let initial = first(claims.iter().filter(|claim| claim.is_blank()), expect)?;
    Ok(Certificate {
        cluster_id: fresh,
        epoch: 1,
        expect,
        initial,
        bound: BTreeSet::new(),
        formed: false,
        closed: Vec::new(),
        key_ring: None,
    })
}

/// *bind*: a machine promises to initialise Raft with this list and no other.
///
/// # Errors
/// When the machine is not on the list, or when the cluster has formed, after which Raft must not be initialised.
pub fn bind(certificate: &Certificate, incarnation: &Incarnation) -> Result<Certificate, TransitionError> {
    if certificate.formed {
        return Err(TransitionError::Formed);
    }
    if certificate.member(incarnation).is_none() {
        return Err(TransitionError::NotInitial);
    }
    let mut certificate = certificate.clone();
    certificate.bound.insert(incarnation.clone());
    Ok(certificate)
}

/// *form*: the cluster has committed a log entry.
pub fn form(certificate: &Certificate) -> Certificate {
    Certificate { formed: true, ..certificate.clone() }
}

/// *replace*: closes a stalled list and opens the next one, with a new cluster id.
///
/// This is safe because a list cannot commit a log entry unless a majority is bound to it: unbound machines
/// do not run Raft for it, and after this compare-and-swap no machine can bind to it.
///
/// # Errors
/// When the list may commit, or not enough machines have a claim.
pub fn replace(
    certificate: &Certificate,
    claims: &[Claim],
    fresh: ClusterId,
) -> Result<Certificate, TransitionError> {
    certificate.can_be_closed()?;
    if certificate.epoch >= EPOCHS_MAX {
        return Err(TransitionError::TooManyEpochs);
    }
    let candidates = claims.iter().filter(|claim| match &claim.details.cluster {
        None => true,
        // Bound to a list that was closed earlier, or is closed by this change.
        Some(tag) => {
            !tag.formed && (tag.id == certificate.cluster_id || certificate.closed.contains(&tag.id))
        }
    });
    Ok(Certificate {
        cluster_id: fresh,
        epoch: certificate.epoch + 1,
        expect: certificate.expect,
        initial: first(candidates, certificate.expect)?,
        bound: BTreeSet::new(),
        formed: false,
        closed: certificate.closed_with_this(),
        key_ring: certificate.key_ring.clone(),
    })
}

/// *restore*: the leader of a formed cluster writes its certificate again, because the store has lost it.
///
/// `stored` is another certificate in its place, if there is one. It is replaced only if it can be closed.
///
/// # Errors
/// When the stored certificate has formed or may still form: then there are two clusters, and both must stay.
pub fn restore(stored: Option<&Certificate>, own: &Certificate) -> Result<Certificate, TransitionError> {
    let mut restored = form(own);
    if let Some(stored) = stored {
        stored.can_be_closed()?;
        restored.epoch = restored.epoch.max(stored.epoch) + 1;
        restored.closed.extend(stored.closed_with_this());
    }
    Ok(restored)
}

/// *reopen*: a machine that is bound to a list writes its certificate again, because the store lost it before the cluster formed.
///
/// The set of bound machines was lost with the certificate. A machine whose claim names no cluster was not
/// bound. All others are assumed to be bound, so that a list that may have committed is not closed.
pub fn reopen(own: &Certificate, view: &View) -> Certificate {
    let is_blank = |member: &&InitialMember| {
        let mut claims = view.claims.iter().filter(|claim| claim.details.incarnation == member.incarnation);
        claims.any(Claim::is_blank)
    };
    let bound = own.initial.iter().filter(|member| !is_blank(member));
    Certificate { bound: bound.map(|member| member.incarnation.clone()).collect(), ..own.clone() }
}

/// *succeed*: the cluster permanently lost its quorum, and an operator formed a successor from a surviving
/// server. The old id is closed, so that servers that come back with it learn that they are outdated.
pub fn succeed(stored: &Certificate, successor: &ClusterId) -> Certificate {
    Certificate {
        cluster_id: successor.clone(),
        epoch: stored.epoch.saturating_add(1),
        closed: stored.closed_with_this(),
        ..form(stored)
    }
}

/// Whether `successor` and the cluster of `own` were both recovered from the same cluster. That happens if
/// two surviving servers each formed a successor, and the agent then joined the other server's. A cluster
/// that `own` has closed does not count, because it is older.
pub fn has_twin(own: &Certificate, successor: &ClusterId, predecessors: &[ClusterId]) -> bool {
    !own.closed.contains(successor) && own.closed.iter().any(|closed| predecessors.contains(closed))
}

fn first<'a>(
    claims: impl Iterator<Item = &'a Claim>,
    expect: usize,
) -> Result<Vec<InitialMember>, TransitionError> {
    let mut claims: Vec<&Claim> = claims.collect();
    claims.sort_by(|one, other| (one.created, &one.machine_id).cmp(&(other.created, &other.machine_id)));
    if claims.len() < expect || expect == 0 {
        return Err(TransitionError::TooFewClaims { have: claims.len(), expect });
    }
    Ok(claims.into_iter().take(expect).map(InitialMember::of).collect())
}

/// Everything that the store holds under the prefix, at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    /// The live claims, in order of creation.
    pub claims: Vec<Claim>,
    /// Machines whose key was written by another program, and so has no details.
    pub strangers: Vec<MachineId>,
    /// The bootstrap certificate and its revision, if there is one.
    pub certificate: Option<(Certificate, Revision)>,
}

impl View {
    /// The claim of one machine.
    pub fn claim_of(&self, machine_id: &MachineId) -> Option<&Claim> {
        self.claims.iter().find(|claim| claim.machine_id == *machine_id)
    }

    /// Whether this incarnation has a claim now.
    pub fn is_alive(&self, incarnation: &Incarnation) -> bool {
        self.claims.iter().any(|claim| claim.details.incarnation == *incarnation)
    }
}

#[cfg(test)]
mod tests {
    use corediscover_base::names::ClusterId;

    use super::{Certificate, has_twin, succeed};

    #[test]
    fn sibling_successors_are_twins_unless_one_closed_the_other() {
        let [first, ours, twin, stranger] = [1, 2, 3, 4].map(ClusterId::from_random);
        let born = Certificate {
            cluster_id: first.clone(),
            epoch: 1,
            expect: 3,
            initial: Vec::new(),
            bound: std::collections::BTreeSet::new(),
            formed: true,
            closed: Vec::new(),
            key_ring: None,
        };
        let own = succeed(&born, &ours);
        assert!(has_twin(&own, &twin, std::slice::from_ref(&first)));
        assert!(!has_twin(&own, &twin, std::slice::from_ref(&stranger)));
        let healed = succeed(&own, &twin);
        assert!(!has_twin(&healed, &ours, std::slice::from_ref(&first)), "`ours` is closed");
    }
}
