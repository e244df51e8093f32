//! Faults that can be planted in test builds, to check that the simulations find them. Other builds do not contain
//! them.

use std::cell::Cell;

/// A planted fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// A server confirms its vote without having saved it.
    VoteNotPersisted,
    /// A leader that restarts continues to lead in its old term.
    LeaderResumesTerm,
    /// A server loses the last entry of its log when it starts.
    AcknowledgedEntryDropped,
    /// The log reports entries as written that it has not synced.
    SyncSkipped,
    /// A machine uses a list of first servers that it has read, without having bound itself to it in the store.
    StaleBirthList,
    /// Gossip does not report that a member is back which crashed while it was leaving.
    ReturnNotReported,
    /// A client shows its own write before it is committed.
    UncommittedShown,
    /// A leader answers reads without checking that it still leads.
    ReadWithoutLease,
    /// A leader answers reads from the state at its last reply to a writer, and drops some replies. So it may return
    /// data that is older than what others have already read.
    ReadsForgetTheUntold,
    /// Blocking queries for a key prefix are not woken.
    WatcherNotWoken,
    /// Raft only uses the server addresses in its configuration, not the current ones.
    AddressesNotFollowed,
    /// A server founds a cluster without having asked whether one exists.
    BornUnseeing,
    /// A server that forms a cluster asks the others at the addresses in the certificate, although they have moved.
    OldAddressesAsked,
    /// A server that was retired becomes a server again.
    RetiredTakenIn,
    /// A new server is added, but the dead one that it should replace is not removed.
    AddedInsteadOfReplaced,
    /// A dead server is replaced in two changes, removal first, instead of one.
    RemovedBeforeReplaced,
    /// A server leaves although the others have no quorum without it.
    AnybodySpared,
    /// A server recovers the cluster although another one may have done so.
    RecoveredTwice,
    /// A leader confirms the renewal of a session without counting its time from zero.
    RenewalNotCounted,
    /// A leader confirms the renewal of a session without checking that it still leads.
    RenewedWithoutLease,
    /// A server that leads again goes on with the count of sessions from its earlier term, and adds the time since.
    AbsenceCounted,
    /// A key can be locked again right after the end of the session that held it.
    LockDelaySkipped,
    /// A key can be locked although another session holds it.
    HolderIgnored,
    /// The simulation itself erases so many disks that the blank servers can form a second cluster.
    TooManyDisksErased,
}

thread_local! {
    static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Plants a fault for the code on this thread, or removes it.
pub fn plant(mutant: Option<Mutant>) {
    PLANTED.set(mutant);
}

/// Whether this fault is planted.
pub fn is(mutant: Mutant) -> bool {
    PLANTED.get() == Some(mutant)
}
