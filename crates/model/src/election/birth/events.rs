//! The events that the birth of a cluster reacts to, and the actions that it asks for.

use std::time::Duration;

use crate::election::certificate::Certificate;
use crate::election::claim::{ClaimDetails, Incarnation, Revision, View};
use crate::election::record::{LocalState, Plan};
use crate::election::waiting::Waiting;
use crate::key_ring::{ClusterKey, KeyRing};
use crate::names::{ClusterId, MachineId};

/// This machine's data for its claim.
#[derive(Debug, Clone)]
pub struct Machine {
    /// Its id, which is the key of its claim.
    pub machine_id: MachineId,
    /// The address where other machines reach it.
    pub address: String,
    /// Identifies its data directory.
    pub incarnation: Incarnation,
    /// The kernel's boot id.
    pub boot_id: String,
    /// The node's name.
    pub name: String,
    /// Version of this program.
    pub version: String,
    /// Expected number of first servers (`--expect`).
    pub expect: usize,
    /// The key for a cluster that this machine founds: that of its configuration, or a new one.
    pub key: Option<ClusterKey>,
}

/// Timeouts.
#[derive(Debug, Clone, Copy)]
pub struct Patience {
    /// After this time, another claim with our machine-id is a clone's. A machine that lost power leaves its claim for the
    /// lease's time to live; half of that is added for a restart of the store.
    pub other_claim: Duration,
    /// After this time, a stalled birth is replaced. Longer than a service manager needs to restart a unit.
    pub stall: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self { other_claim: Duration::from_secs(90), stall: Duration::from_secs(10) }
    }
}

/// An event.
#[derive(Debug, Clone)]
pub enum Event {
    /// The process started; the first event.
    Started,
    /// The store was read.
    StoreChanged(View),
    /// The store cannot be reached.
    StoreLost {
        /// The client's error.
        reason: String,
    },
    /// The last [`Action::PutClaim`] finished. If its outcome is unknown, `won` is false.
    ClaimWritten {
        /// Whether the claim is stored as ours, with a lease.
        won: bool,
    },
    /// The last write of the certificate finished. If its outcome is unknown, `won` is false.
    CertificateWritten {
        /// Whether it was written. Decisions depend only on what the store shows afterwards.
        won: bool,
    },
    /// The lease of our claim has expired. The store will be read again.
    LeaseLost,
    /// The agent's state changed.
    Agent {
        /// The cluster in which it has seen a committed log entry.
        formed: Option<ClusterId>,
        /// Whether it is the leader.
        leader: bool,
    },
    /// The agent is in a cluster that succeeds others, which lost their quorum for good.
    Succeeded {
        /// The agent's cluster.
        cluster_id: ClusterId,
        /// The clusters before it, the youngest last.
        predecessors: Vec<ClusterId>,
    },
    /// The agent has these keys of its cluster, because it started with them or they have changed.
    Keys(KeyRing),
    /// The agent was stopped and its raft state archived, as requested.
    AgentStopped,
    /// The known peers have answered or timed out.
    Probed {
        /// The formed cluster of one of them.
        cluster: Option<ClusterId>,
    },
    /// Time has passed. Sent about once a second.
    Timer,
}

/// An action for the caller to carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Write our claim with a lease.
    PutClaim {
        /// The content of the claim.
        details: ClaimDetails,
        /// Revision of our earlier claim, which must still be current. `None`: the key must not exist.
        replaces: Option<Revision>,
    },
    /// Write the certificate only if there is none.
    CreateCertificate(Certificate),
    /// Write the certificate only if the stored one still has this revision.
    SwapCertificate {
        /// The revision it was read at.
        revision: Revision,
        /// What to write.
        certificate: Certificate,
    },
    /// Write this to disk before carrying out the following actions.
    Persist(LocalState),
    /// The disk lost its raft log: use a new incarnation, on disk too.
    BecomeIncarnation(Incarnation),
    /// Start the agent.
    StartAgent(Plan),
    /// Give the agent these keys of its cluster, which are later than its own.
    OfferKeys(KeyRing),
    /// Stop the agent and archive its raft state and keys, because its list was closed.
    StopAgentAndArchive {
        /// The closed cluster.
        cluster_id: ClusterId,
    },
    /// Ask these addresses whether they belong to a formed cluster.
    Probe(Vec<String>),
    /// Tell the operator what this machine is waiting for. Sent when it changes.
    Wait(Waiting),
    /// Nothing is missing any more.
    Settled,
    /// Exit with this error.
    Refuse(Refusal),
}

/// Why a machine refuses to take part.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Two running machines have the same machine-id.
    #[error(
        "machine-id {machine_id} is used twice: by {name} (boot id {other_boot}) and by this machine (boot id {own_boot})"
    )]
    ClonedMachineId {
        /// The id.
        machine_id: MachineId,
        /// Name of the other machine.
        name: String,
        /// Boot id of the other machine.
        other_boot: String,
        /// Our boot id.
        own_boot: String,
    },
}
