//! Bugs that can be planted in a run. Each removes one rule of the protocol, and the checkers must detect it.

use crate::mix::Mix;

/// Defines a model's `Bug`. If each name is followed by that of a [`Mix`], it also defines `Bug::mix`.
macro_rules! bugs {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// One rule of the protocol left out.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Bug {
            /// Every bug that can be planted in this model.
            pub const ALL: &[Bug] = &[$(Bug::$name,)+];
        }
    };
    ($($(#[doc = $doc:literal])+ $name:ident $mix:ident,)+) => {
        bugs! { $($(#[doc = $doc])+ $name,)+ }

        impl Bug {
            /// The mix that finds this bug soonest.
            pub(crate) fn mix(self) -> Mix {
                match self { $(Bug::$name => Mix::$mix,)+ }
            }
        }
    };
}
pub(crate) use bugs;

bugs! {
    // Logs and reads
    /// A batch counts though one before it was rejected.
    VoidCounts ELECTIONS,
    /// A former home leader gives a read index without a quorum.
    ReadUnconfirmed ELECTIONS,
    /// A new home leader gives a read index before it has committed in its term.
    ReadBeforeFence ELECTIONS,
    /// A group's leader responds to a failed compare from its own state.
    FailureFromEvaluator EVEN,

    // Writes within one group
    /// A new leader evaluates before a cut has passed its fence.
    BeginsBeforeCut ELECTIONS,
    /// A request is evaluated without the writes of its keys that have no revision yet.
    UncutKeysEvaluated EVEN,
    /// A group's leader writes keys that have moved away.
    GroupIgnoresOwners MOVES,
    /// The home leader writes keys that have moved away.
    HomeIgnoresOwners MOVES,

    // Cuts
    /// A leader reports what it has not committed.
    ReportBeforeCommit ELECTIONS,
    /// The home leader cuts up to a report though its own log lacks the entry.
    ReportWithoutEntry EVEN,
    /// A cut may end before the last one.
    LateReportCut EVEN,
    /// The home leader ignores the commit index of its own replica, so a lost report is never made up for.
    CutsByReportsOnly EVEN,
    /// A member applies a cut as soon as its log is long enough.
    CutWithoutTerm ELECTIONS,
    /// A cut stands before transactions whose revisions were counted without it.
    CutNotLast EVEN,

    // Cross-group transactions
    /// A transaction does not wait for earlier ones on the same keys.
    TransactionsOverlap MOVES,
    /// A transaction is decided once its locks are committed, before a cut has passed them.
    DecideBeforeCut EVEN,
    /// A new leader of a group does not know the locks in its log.
    LocksForgotten ELECTIONS,
    /// A lock is requested only once.
    LockRequestedOnce EVEN,
    /// A lock stands though its transaction ended before the cut.
    LateLockStands ELECTIONS,
    /// Locks outlive the home leader that requested them.
    FenceKeepsLocks ELECTIONS,
    /// A range moves without a lock.
    MoveWithoutLock MOVES,
    /// Permissions change without a lock on all keys.
    PermitWithoutLock EVEN,

    // Leases
    /// A group attaches keys to a lease that is not open for it.
    AttachesUnopened LEASES,
    /// A transaction opens a lease that no longer exists.
    OpensRevokedLease LEASES,
    /// A revoke runs beside transactions that attach keys to its lease.
    OpenedDuringRevoke LEASES,
    /// A revoke is immediate though a batch in flight opens the lease.
    OpeningInFlightMissed OPENINGS,
    /// A revoke locks its lease in the groups that were open when it arrived, not when it starts.
    OpenGroupsAtArrival LEASES,
    /// A put that keeps its key's lease opens that lease, though it does not wait for its revoke.
    KeptLeaseOpened KEEPING,
    /// A revoke is immediate though attached keys have moved to another group.
    MovedKeysMissed MOVES,
    /// A group attaches keys to a lease that is locked.
    LeaseLockIgnored LEASES,
    /// A revoke locks the lease, but not its keys.
    AttachedNotLocked LEASES,
    /// A revoke does not lock the keys that were attached while it waited for its locks.
    OnePhase LEASES,
    /// A second phase waits behind transactions that attach keys to its lease.
    SecondPhaseQueues LEASES,
    /// Other decisions count a first phase as over while the second runs.
    FirstPhaseNotLive LEASES,
    /// A revoke decides only the number of its second phase.
    FirstPhaseNotDecided LEASES,
    /// A revoke waits for the keys of another revoke.
    RevokesExcludeEachOther LEASES,
    /// Home writes attach keys to a lease that is being revoked.
    HomeAttachesDuringRevoke LEASES,
    /// A revoke waits for the revoke of another lease.
    OneRevokeAtATime LEASES,

    // Absent members
    /// A member purges entries that it has applied and not flushed.
    PurgedBeforeFlush ABSENCES,
    /// A floor passes an abandoned member where no majority has applied.
    FloorWithoutMajority INSTALLS,
    /// A member that gives up its store deletes its entries up to a position that no majority has applied.
    BaseOfOneMember INSTALLS,
    /// Only the home leader tells a member that it needs an install.
    InstallForHomeOnly ABSENCES,
    /// An install discards the entries behind the image.
    InstallDropsTail ABSENCES,
    /// An install discards the member's votes.
    InstallForgetsVotes INSTALLS,
    /// A member installs an image that is older than its base.
    OlderImageInstalled INSTALLS_OF_FIVE,

    // Retiring groups
    /// A group that owns nothing is retired while a revoke locks its lease there.
    RetiredWhileLeaseLocked RETIRING,
    /// Leases stay open for a retired group.
    RetiredStaysOpen RETIRING,
    /// A retired group is still cut.
    RetiredCut RETIRING,
    /// The cuts of a batch are chosen before that batch retires a group.
    CutChosenEarly RETIRING,
    /// A group is retired while a range moves to it.
    RetiredWhileTarget RETIRING,
    /// A group is retired while a member lacks its entries.
    RetiredWhileLagging DROPPING,
    /// A group is retired after a report that does not cover its last cut.
    RetiredByOldReport DROPPING,
    /// The log of a retired group is dropped while watches can start in it.
    DroppedBeforeCompaction DROPPING,
    /// The log of a retired group is dropped while a crash would need it.
    DroppedBeforeFlush DROPPING,
}
