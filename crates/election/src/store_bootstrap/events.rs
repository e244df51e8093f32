//! The input events and output actions of the bootstrap state machine.

use std::time::Duration;

use corediscover_base::cluster_key::ClusterKey;
use corediscover_base::key_ring::KeyRing;
use corediscover_base::names::{ClusterId, MachineId};

use crate::certificate::{Certificate, View};
use crate::claim::{ClaimDetails, Incarnation, Revision};
use crate::record::{LocalState, Plan};
use crate::waiting::Waiting;

/// This machine's data for its claim.
#[derive(Debug, Clone)]
pub struct Machine {
    /// The machine-id, which is the key of the claim.
    pub machine_id: MachineId,
    /// The address at which other machines reach this machine.
    pub address: String,
    /// Identifies the data directory.
    pub incarnation: Incarnation,
    /// The kernel's boot id.
    pub boot_id: String,
    pub name: String,
    /// Version of this program.
    pub version: String,
    /// Expected number of initial servers (`--expect`).
    pub expect: usize,
    /// The encryption key for a cluster that this machine forms, either configured or newly generated.
    pub key: Option<ClusterKey>,
}

/// Bootstrap timeouts.
#[derive(Debug, Clone, Copy)]
pub struct BootstrapTimeouts {
    /// How long another claim with our machine-id must persist to be considered a clone's. A machine that
    /// lost power leaves its claim behind for one lease TTL; half a TTL is added for a restart of the store.
    pub other_claim: Duration,
    /// How long a bootstrap attempt may stall before it is replaced. Longer than a service manager needs to
    /// restart a unit.
    pub stall: Duration,
}

impl Default for BootstrapTimeouts {
    fn default() -> Self {
        Self { other_claim: Duration::from_secs(90), stall: Duration::from_secs(10) }
    }
}

/// An input to [`Birth::step`](super::Birth::step).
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
        /// The cluster in which the agent has seen a committed log entry.
        formed: Option<ClusterId>,
        /// Whether the agent is the leader.
        leader: bool,
    },
    /// The agent's cluster is the successor of clusters that permanently lost their quorum.
    Succeeded {
        /// The agent's cluster.
        cluster_id: ClusterId,
        /// The predecessors, oldest first.
        predecessors: Vec<ClusterId>,
    },
    /// The agent's encryption keys, reported at startup and whenever they change.
    Keys(KeyRing),
    /// The agent was stopped and its Raft state archived, as requested.
    AgentStopped,
    /// The known peers have responded or timed out.
    Probed {
        /// The formed cluster that one of the peers belongs to, if any.
        cluster: Option<ClusterId>,
    },
    /// Time has passed. Sent about once a second.
    Timer,
}

/// An action for the caller to execute.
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
        /// The revision at which the stored certificate was read.
        revision: Revision,
        certificate: Certificate,
    },
    /// Write this state to disk before executing the following actions.
    Persist(LocalState),
    /// The disk lost its Raft log: switch to a new incarnation and write it to disk.
    BecomeIncarnation(Incarnation),
    /// Start the agent.
    StartAgent(Plan),
    /// Give the agent these encryption keys, which are newer than its own.
    OfferKeys(KeyRing),
    /// Stop the agent and archive its Raft state and encryption keys, because its list of initial servers was
    /// closed.
    StopAgentAndArchive {
        /// The closed cluster.
        cluster_id: ClusterId,
    },
    /// Ask these addresses whether they belong to a formed cluster.
    Probe(Vec<String>),
    /// Tell the operator what this machine is waiting for. Sent when it changes.
    Wait(Waiting),
    /// The machine has stopped waiting.
    Settled,
    /// Exit with this error.
    Refuse(Refusal),
}

/// Why a machine cannot join or form a cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Two running machines have the same machine-id.
    #[error(
        "machine-id {machine_id} is used twice: by {name} (boot id {other_boot}) and by this machine (boot id {own_boot})"
    )]
    ClonedMachineId {
        /// The duplicate machine-id.
        machine_id: MachineId,
        /// Name of the other machine.
        name: String,
        /// Boot id of the other machine.
        other_boot: String,
        /// Our boot id.
        own_boot: String,
    },
}
