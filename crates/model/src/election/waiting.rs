//! The reasons why a machine waits, as log messages for the operator.

use std::fmt;

use super::certificate::Certificate;
use super::claim::{Claim, ClaimDetails};
use crate::names::{ClusterId, MachineId};

/// The reason why a machine waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Waiting {
    /// The store cannot be reached.
    Store {
        /// The client's error.
        reason: String,
    },
    /// Another machine has a claim with our machine-id. If that machine is down, the claim expires.
    OtherClaim {
        /// The machine-id.
        machine_id: MachineId,
        /// The other claim.
        other: ClaimDetails,
    },
    /// Another program wrote our key.
    Stranger {
        /// The machine-id.
        machine_id: MachineId,
    },
    /// Fewer machines than expected have a claim.
    Machines {
        /// Number of machines with a claim.
        have: usize,
        /// Expected number.
        expect: usize,
    },
    /// Known peers are being probed for an existing cluster.
    Probe {
        /// Number of peers.
        peers: usize,
    },
    /// The certificate is missing, but another machine belongs to a cluster, whose leader will write it again.
    Restore {
        /// The claim of that machine.
        member: Claim,
    },
    /// The initial servers are forming the cluster.
    Birth {
        /// Their certificate.
        certificate: Certificate,
        /// Number of initial servers with a claim.
        alive: usize,
    },
    /// A majority of the initial servers is bound, but most are down. Only they can form the cluster.
    Stuck {
        /// Their certificate.
        certificate: Certificate,
        /// The initial servers without a claim.
        missing: Vec<MachineId>,
    },
    /// This machine's disk and the certificate in the store name different clusters.
    Conflict {
        /// This machine's cluster.
        own: ClusterId,
        /// The cluster in the store.
        stored: ClusterId,
        /// Whether this machine's cluster is known to have formed.
        formed: bool,
    },
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store { reason } => write!(f, "the store cannot be reached: {reason}"),
            Self::OtherClaim { machine_id, other } => write!(
                f,
                "machine-id {machine_id} is claimed by {} (boot {}); waiting for that claim to expire",
                other.name, other.boot_id
            ),
            Self::Stranger { machine_id } => write!(
                f,
                "another program wrote the key of machine-id {machine_id}; waiting until it is removed"
            ),
            Self::Machines { have, expect } => {
                write!(f, "have {have} of {expect} machines, waiting for {}", expect.saturating_sub(*have))
            }
            Self::Probe { peers } => {
                write!(f, "the store is empty; asking {peers} known peers for an existing cluster")
            }
            Self::Restore { member } => {
                let cluster = member.details.cluster.as_ref().map_or("?", |cluster| cluster.id.as_str());
                write!(
                    f,
                    "the store is empty, but {} belongs to cluster {cluster}; waiting for its leader to write the certificate again",
                    member.details.name
                )
            }
            Self::Birth { certificate, alive } => write!(
                f,
                "founding cluster {}: {} of {} first servers are ready, {alive} running",
                certificate.cluster_id,
                certificate.bound.len(),
                certificate.initial.len()
            ),
            Self::Stuck { certificate, missing } => {
                let missing: Vec<&str> = missing.iter().map(MachineId::as_str).collect();
                write!(
                    f,
                    "cluster {} needs {} of its first servers, but these are missing: {}; start them with their old disks \
                     (if the disks are lost, stop all machines, run `corediscover operator reset` on each, and remove the certificate key)",
                    certificate.cluster_id,
                    certificate.majority(),
                    missing.join(", ")
                )
            }
            Self::Conflict { own, stored, formed } => {
                let tie = if *formed { "belongs" } else { "is assigned" };
                write!(
                    f,
                    "this machine {tie} to cluster {own}, but the store names cluster {stored}; the machine stays in its \
                     own cluster (to move it, use `corediscover operator export` and `operator reset`)"
                )
            }
        }
    }
}
