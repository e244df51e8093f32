//! The reasons why a machine waits during bootstrap, and the messages that report them to the operator.

use std::fmt;

use corediscover_base::names::{ClusterId, MachineId};

use crate::certificate::Certificate;
use crate::claim::{Claim, ClaimDetails};

/// The reason why a machine cannot form or join a cluster yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Waiting {
    /// The store cannot be reached.
    Store {
        /// The client's error.
        reason: String,
    },
    /// Another machine has a claim with our machine-id. If that machine is down, the claim expires.
    OtherClaim { machine_id: MachineId, other: ClaimDetails },
    /// Another program wrote the store's key for this machine-id.
    Stranger { machine_id: MachineId },
    /// Fewer machines than expected have a claim.
    Machines {
        /// Number of machines with a claim.
        have: usize,
        /// Expected number of initial servers.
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
        /// The bootstrap certificate.
        certificate: Certificate,
        /// Number of initial servers with a claim.
        alive: usize,
    },
    /// A majority of the initial servers is bound to the certificate, so it cannot be replaced, but too few
    /// of them are running to form the cluster.
    Stuck {
        /// The bootstrap certificate.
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
            Self::Store { reason } => write!(f, "cannot reach the bootstrap store: {reason}"),
            Self::OtherClaim { machine_id, other } => write!(
                f,
                "this machine's machine-id {machine_id} is already claimed by {} (boot id {}); \
                 bootstrap continues when that claim expires",
                other.name, other.boot_id
            ),
            Self::Stranger { machine_id } => write!(
                f,
                "another program wrote the key for machine-id {machine_id} in the bootstrap store; \
                 bootstrap continues when that key is removed"
            ),
            Self::Machines { have, expect } => {
                write!(
                    f,
                    "have {have} of {expect} machines, waiting for {} more to bootstrap the cluster",
                    expect.saturating_sub(*have)
                )
            }
            Self::Probe { peers } => {
                write!(
                    f,
                    "the store has no bootstrap certificate; checking whether any of {peers} known peers \
                     belongs to a cluster"
                )
            }
            Self::Restore { member } => {
                let cluster = member.details.cluster.as_ref().map_or("?", |cluster| cluster.id.as_str());
                write!(
                    f,
                    "the store has no bootstrap certificate, but {} belongs to cluster {cluster}; \
                     this machine joins when that cluster's leader has restored the certificate",
                    member.details.name
                )
            }
            Self::Birth { certificate, alive } => write!(
                f,
                "bootstrapping cluster {}: {} of {} initial servers have confirmed, {alive} are running",
                certificate.cluster_id,
                certificate.bound.len(),
                certificate.initial.len()
            ),
            Self::Stuck { certificate, missing } => {
                let missing: Vec<&str> = missing.iter().map(MachineId::as_str).collect();
                write!(
                    f,
                    "cluster {} needs {} of its initial servers to form, but these are not running: {}. \
                     Start them with their existing data directories. If the directories are lost, stop all \
                     machines, run `corediscover operator reset` on each, and delete the bootstrap \
                     certificate from the store",
                    certificate.cluster_id,
                    certificate.majority(),
                    missing.join(", ")
                )
            }
            Self::Conflict { own, stored, formed } => {
                let tie = if *formed { "belongs" } else { "is assigned" };
                write!(
                    f,
                    "this machine {tie} to cluster {own}, but the bootstrap certificate in the store is for \
                     cluster {stored}; the machine stays in cluster {own} (to move it, use \
                     `corediscover operator export` and `corediscover operator reset`)"
                )
            }
        }
    }
}
