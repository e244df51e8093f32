//! Faults that can be injected in test builds, to check that the simulations detect them. Other builds do not
//! contain them.

use std::cell::Cell;

/// An injected fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// A server grants its vote without having persisted it.
    VoteNotPersisted,
    /// A server loses the last entry of its log when it starts.
    AcknowledgedEntryDropped,
    /// The log reports entries as written that it has not synced.
    SyncSkipped,
    /// A machine uses a list of initial servers that it has read, without first binding itself to that list
    /// in the store.
    StaleBirthList,
    /// Gossip does not report the return of a member that crashed while leaving.
    ReturnNotReported,
    /// A client exposes its own write before it is committed.
    UncommittedShown,
    /// A leader serves reads without checking that it is still the leader.
    ReadWithoutLease,
    /// A leader serves reads from the state at its last reply to a writer, and drops some replies. It may
    /// therefore return older data than other users have already read.
    ReadsForgetTheUntold,
    /// Blocking queries for a key prefix are not woken.
    WatcherNotWoken,
    /// Raft only uses the server addresses in its configuration, not the current ones.
    AddressesNotFollowed,
    /// A server bootstraps a cluster without checking whether one exists.
    BornUnseeing,
    /// A bootstrapping server contacts the others at the addresses in the certificate, although they have
    /// moved.
    OldAddressesAsked,
    /// A server that was retired becomes a server again.
    RetiredTakenIn,
    /// A client that is being promoted runs the leader's tasks before it has the servers' data.
    NomineeLeads,
    /// A new server is added, but the dead one that it should replace is not removed.
    AddedInsteadOfReplaced,
    /// A dead server is replaced in two changes, removal first, instead of one.
    RemovedBeforeReplaced,
    /// A server leaves although the others have no quorum without it.
    AnybodySpared,
    /// A server recovers the cluster although another one may have done so.
    RecoveredTwice,
    /// A leader acknowledges a session renewal without resetting the TTL timer.
    RenewalNotCounted,
    /// A leader acknowledges a session renewal without checking that it is still the leader.
    RenewedWithoutLease,
    /// A re-elected leader keeps the session timers of its earlier term, including the time when it was not
    /// the leader.
    AbsenceCounted,
    /// A key can be locked again immediately after its holder's session is invalidated.
    LockDelaySkipped,
    /// A key can be locked although another session holds it.
    HolderIgnored,
    /// The simulation itself erases so many disks that the blank servers can form a second cluster.
    TooManyDisksErased,
    /// The leader moves an exclusive unit before the lease of its machine has expired.
    FenceSkipped,
    /// The scheduler's planner does not finish while this fault is injected.
    PlannerStalled,
    /// An executor keeps exclusive units running after its lease has expired.
    LeaseIgnored,
    /// A machine starts a pinned unit although its recorded data is missing.
    MissingDataIgnored,
    /// The copy that a move leaves behind counts as current.
    OldCopyTrusted,
    /// An executor starts a unit while the writer that it replaces still runs.
    WriterNotAwaited,
    /// A move without data changes the pin of one unit, and not those of the units that share its data.
    GroupNotMoved,
    /// Commands trust an application's record, although other versions run.
    RecordTrusted,
    /// A deployment chooses a machine for new data, although it cannot search all machines for existing data.
    UnreachableMachineIgnored,
    /// Nothing keeps `docker system prune` from deleting the volume of a stopped container.
    VolumesNotHeld,
    /// Another application may write to a path that is already in use.
    SecondWriterAdmitted,
    /// A service with backups keeps the new version of a failed deployment.
    DataUpdateKept,
    /// A restore stops the service without a row in the log.
    RestoreNotRecorded,
    /// A restore leaves the old copy running on a machine that is only cut off from the cluster.
    OldCopyNotStopped,
    /// The leader lets a replica register on a machine that has lost its pin.
    StrayAdmitted,
}

thread_local! {
    static INJECTED: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Injects a fault into the code on this thread. `None` removes it.
pub fn plant(mutant: Option<Mutant>) {
    INJECTED.set(mutant);
}

/// Whether this fault is injected.
pub fn is(mutant: Mutant) -> bool {
    INJECTED.get() == Some(mutant)
}
