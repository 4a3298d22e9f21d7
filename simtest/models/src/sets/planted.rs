//! Bugs that can be planted in a run. Each removes one rule of the protocol, and the checkers must detect it.

crate::planted::bugs! {
    // Writes
    /// A new group leader reports nothing until a cut has passed its fence.
    ReportsAfterFence,
    /// A report is not repeated.
    ReportedOnce,
    /// A new group leader does not report the locks in the entries that it inherited.
    InheritedLocksUnreported,
    /// A cut repeats the reported locks that an earlier cut has passed.
    PassedLocksCutAgain,
    /// A member indexes the effects of a transaction on the keys of other sets.
    AllEffectsIndexed,

    // Reads
    /// A read of a past revision goes to the present owner.
    RoutedToOwner,
    /// A holder does not wait for the revision.
    RevisionNotAwaited,
    /// A holder does not wait for the epoch.
    EpochNotAwaited,
    /// A holder does not check for later moves.
    LaterMovesIgnored,
    /// The check for later moves misses one whose transfers are being indexed.
    MovePublishedLate,
    /// The wait for an epoch ends before its transfers are indexed.
    EpochPublishedEarly,
    /// A count keeps the responses for an earlier epoch when it retries.
    CountMixesEpochs,
    /// A holder reads below its compaction revision.
    HolderIgnoresCompaction,
    /// A gateway routes a page by a list of moves that a compaction has shortened.
    PageRoutedAfterCompaction,
    /// A binary that does not know sets runs on their state, and serves its keys as all keys.
    OldBinaryServes,

    // Watches
    /// The event of a revision is expected from the holder at that revision, not at the one before.
    EventFromNewHolder,
    /// A source filters the log by the present owners.
    SourceFiltersByOwner,
    /// A source reads below its compaction revision.
    SourceIgnoresCompaction,
    /// A source without events does not report its position.
    IdleSourceSilent,
    /// The previous value is read before the transfers of its revision.
    PreviousBeforeTransfers,
    /// A watch advances as soon as one of its sources has.
    WatchAboveSource,
    /// A watch advances above the gateway's revision.
    WatchAboveGateway,
    /// A watch advances by the sources of its last request, though the gateway has applied a move since.
    SourcesChosenEarly,
    /// A gateway chooses sources by a list of moves that a compaction has shortened.
    WatchRoutedAfterCompaction,
    /// The events of a revision are sent set by set.
    MergedBySet,
    /// A progress notification does not wait for the watchers.
    ProgressAboveSource,
    /// A progress notification has the confirmed revision, though a higher one was sent.
    ProgressBelowSent,
    /// Events above a pending progress notification are sent before it.
    EventAboveProgress,

    // Transactions and leases
    /// Rows are fetched before a cut has passed the locks.
    FetchedBeforeLock,
    /// A holder returns its newest rows before it has applied the home leader's index.
    FetchedFromLagging,
    /// A transaction attaches a key outside set 0 without opening the lease.
    OpeningLeftOut,
    /// A move between sets opens only the leases that are open for the source.
    SliceOpensLikeSource,
    /// A move within a set opens no lease.
    MoveWithinSetOpensNothing,
    /// A revocation is decided though the lease is open for a group that it has not locked.
    FurtherGroupIgnored,
    /// A revocation is decided though an attached key is not locked.
    UnlockedKeyIgnored,
    /// Each set returns its newest attachments, so a moving key can be in neither response.
    AttachmentsAtNewest,
    /// Attachments are fetched while an earlier transaction is in flight.
    AttachmentsBeforeApply,
    /// Two revocations of one lease run together.
    RevokedTwice,

    // Moves
    /// A slice is assigned by a later batch than the one whose cut passes its rows.
    AssignedAfterCut,
    /// A slice is assigned with the rows of an earlier attempt.
    LateRowsAdopted,
    /// The source keeps the keys that it has released.
    ReleasedWithoutTombstone,
    /// An adopted version is indexed at its original revision.
    AdoptedInThePast,
    /// An adopted version reports the revision of the move.
    AdoptedAsModified,
    /// The transfers of one revision do not sort in the order of their moves.
    TransfersUnordered,
    /// A compaction at the revision of a move counts its transfers as earlier changes.
    TransfersCompacted,
    /// A compaction at the revision of a move drops it from the list.
    MoveDroppedEarly,

    // State transfer
    /// The keys copied as of the compaction revision include the transfers at it.
    CopyHasTransfers,
    /// The replay starts after a move at the compaction revision.
    HistoryPassesMove,
    /// The replay applies moves below the compaction revision.
    OldMovesReplayed,
    /// The replay filters effects by the present owners.
    ReplayFiltersByOwner,
    /// A member of a new set copies the state alone after its group has had a cut.
    StateCopiedLate,
    /// Members compare their keys after the transfers of a revision.
    DigestAfterTransfers,
    /// A restore reads each set after the transfers of its revision.
    RestoreAfterTransfers,
    /// The home log is purged once a majority of set 0 has it.
    FloorOfVoters,
    /// The home log is purged once one member of each set has it.
    FloorOfOneMember,

    // Dead and removed sets
    /// Revocations run one at a time.
    RevokesInTurn,
    /// A revocation fetches attachments from sets that the lease is not open for.
    AttachmentsFromAllSets,
    /// A change of permissions takes its locks while a group has no leader.
    PermissionsWaitForDeadSet,
    /// A set is removed while it owns keys.
    RemovedWithKeys,
    /// A set is removed while a listed move names it.
    RemovedWithHistory,

    // Rows without revisions
    /// A group's leader evaluates on the applied rows alone.
    PendingRowsIgnored,
    /// A write compares the placeholder of a pending row.
    PendingRevisionCompared,
    /// A write logs the placeholder of a pending creation.
    PendingCreationLogged,

    // Stalled transactions
    /// A transaction keeps its locks when a set that it needs dies.
    LocksKeptForDeadSet,
    /// Later transactions wait behind one that waits for a dead set.
    StalledClaimsKeys,
    /// A slice is locked though its target is dead.
    DeadTargetIgnored,
}
