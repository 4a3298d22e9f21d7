//! The errors of a request, grouped by the caller's next action. The server maps them to the messages and status codes
//! that etcd's clients compare.

/// Shorthand for results of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a request was rejected or has an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum Error {
    // The request itself is wrong: nothing was done, the same request never succeeds.
    /// A required key is empty.
    #[error("key is not provided")]
    EmptyKey,
    /// An unknown sort order or sort target.
    #[error("invalid sort option")]
    InvalidSortOption,
    /// A streamed range requests an order other than key order.
    #[error("RangeStream does not support custom sort orders")]
    StreamSortOrder,
    /// A streamed range has revision filters.
    #[error("RangeStream does not support revision filters")]
    StreamRevisionFilters,
    /// A put with `ignore_value` or `ignore_lease` names a key that does not exist, or a transaction has an empty operation.
    #[error("key not found")]
    KeyNotFound,
    /// A put sets both `ignore_value` and a value.
    #[error("value is provided")]
    ValueProvided,
    /// A put sets both `ignore_lease` and a lease.
    #[error("lease is provided")]
    LeaseProvided,
    /// More operations in a transaction than allowed.
    #[error("too many operations in txn request")]
    TooManyOps,
    /// A transaction writes one key twice.
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    /// An empty user name, or a caller without credentials.
    #[error("user name is empty")]
    UserEmpty,
    /// A role without a name.
    #[error("role name is empty")]
    RoleEmpty,
    /// A permission with an invalid key range, or a change that would leave no user able to manage users.
    #[error("invalid auth management")]
    InvalidAuthManagement,
    /// A time to live beyond etcd's maximum.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,

    // The request does not fit the state: nothing was done.
    /// The requested revision was compacted.
    #[error("required revision has been compacted")]
    Compacted,
    /// The requested revision does not exist yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// No such lease.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The lease id is taken.
    #[error("lease already exists")]
    LeaseExists,
    /// The space quota is used up; deletes and compaction still work.
    #[error("database space exceeded")]
    NoSpace,
    /// A user name is taken.
    #[error("user name already exists")]
    UserExists,
    /// No such user.
    #[error("user name not found")]
    UserNotFound,
    /// A role name is taken.
    #[error("role name already exists")]
    RoleExists,
    /// No such role.
    #[error("role name not found")]
    RoleNotFound,
    /// The user does not have the role to be revoked.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission to be revoked.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// Authentication cannot be turned on without a user `root`.
    #[error("root user does not exist")]
    RootUserNotFound,
    /// Authentication cannot be turned on unless the user `root` has the role `root`.
    #[error("root user does not have root role")]
    RootRoleNotGranted,
    /// A login was attempted while authentication is off.
    #[error("authentication is not enabled")]
    AuthNotEnabled,

    // The caller may not do it: nothing was done.
    /// The user lacks the required permission.
    #[error("permission denied")]
    PermissionDenied,
    /// A wrong name or password.
    #[error("authentication failed, invalid user ID or password")]
    AuthFailed,
    /// A password login for a user that has no password.
    #[error("authentication failed, password was given for no password user")]
    NoPasswordUser,
    /// The token is invalid or has expired.
    #[error("invalid auth token")]
    InvalidToken,
    /// The credentials predate the user's creation, its last password change, or the last time that authentication was
    /// disabled. The client must log in again.
    #[error("revision of auth store is old")]
    AuthRevisionOld,

    // The request does not fit the state: nothing was done.
    /// The corruption alarm is on.
    #[error("corrupt cluster")]
    CorruptAlarm,

    /// No such member, or one that was removed.
    #[error("member not found")]
    MemberNotFound,
    /// The member's id is taken.
    #[error("member ID already exist")]
    MemberExists,
    /// Another member uses one of the peer URLs.
    #[error("peer URLs already exist")]
    PeerUrlTaken,
    /// The cluster has the maximum number of learners.
    #[error("too many learner members in cluster")]
    TooManyLearners,
    /// The member is already a voter.
    #[error("can only promote a learner member")]
    NotLearner,
    /// The learner lacks too much of the log.
    #[error("can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    /// No such raft group.
    #[error("no such raft group")]
    GroupNotFound,
    /// A range already starts at the split key, or the key is empty.
    #[error("a range already starts at this key")]
    RangeExists,
    /// No range starts at the merge key, or it is the first range.
    #[error("no range starts at this key, or it is the first range")]
    RangeNotFound,
    /// Ranges of different groups cannot be merged; move one of them first.
    #[error("the preceding range belongs to another raft group")]
    RangeOwners,
    /// The started members would not form a quorum after the change.
    #[error("re-configuration failed due to not enough started members")]
    NotEnoughMembers,
    /// The continuously connected members would not form a quorum after the change.
    #[error("unhealthy cluster")]
    Unhealthy,
    /// The cluster has the maximum number of raft groups.
    #[error("too many raft groups")]
    TooManyGroups,

    // Try again; nothing was done.
    /// No leader is known.
    #[error("no leader")]
    NoLeader,
    /// The request was shed: too many requests are waiting, or the disk is too far behind.
    #[error("too many requests")]
    TooManyRequests,
    /// This member is shutting down.
    #[error("server stopped")]
    Stopped,

    // The outcome is unknown.
    /// No response in time; a write may or may not take effect.
    #[error("request timed out")]
    Timeout,
    /// The leader changed while the request was under way.
    #[error("leader changed")]
    LeaderChanged,

    /// The peers have purged log entries that this member needs, up to a committed entry. The member stops, and
    /// installs a snapshot from a peer at its next start.
    #[error("member is too far behind: peers have purged the log up to entry {index} of term {term}")]
    Behind {
        /// The term of the purged entry.
        term: u64,
        /// The raft index of the purged entry.
        index: u64,
    },

    /// This member's store is corrupt or has diverged. The member stops, and rebuilds the store at its next start.
    #[error("member's data is corrupt")]
    Damaged,

    /// A peer knows this member with another store ID, so it has lost its data. The member stops, and cannot rejoin under its ID.
    #[error(
        "member has lost its data and possibly acknowledged writes; remove it from the cluster and add it again. \
         If its data still exists, mount the volume or correct --data-dir instead"
    )]
    Wiped,

    /// This member was removed. It stops, and cannot rejoin under its ID.
    #[error("the member has been permanently removed from the cluster")]
    Removed,

    /// The data to import is inconsistent; see the text.
    #[error("{0}")]
    Malformed(String),

    /// This member's storage failed; see the text. The member stops.
    #[error("storage failed: {0}")]
    Storage(String),

    // Errors are sent between members by variant index: append only.
    /// A write transaction would read or delete so much that it would block all other writes. Nothing was done, and a
    /// retry cannot succeed; a large deletion can be sent as its own request.
    #[error("transaction reads or deletes too much data; split it into smaller requests")]
    TxnTooLarge,

    // Never sent to another member. Nothing was done; another member may serve the request.
    /// This member has restarted, and its log ends with changes that it may have served, but does not know to be committed.
    /// Or it was restored, and its revision has not been raised yet.
    #[error(
        "member restarted and cannot tell whether the end of its log was committed, or was restored and has had no leader yet; it \
         serves once it reaches a majority of members (if a running cluster has lost that for good, stop it and use `keelson recover`)"
    )]
    Unconfirmed,
    /// This member does not replicate until its disk has free space; the other members continue.
    #[error("member's disk is full and it has stopped replicating; free space on it, or use another member")]
    DiskFull,

    // Sent only in response to `PREPARE_VERSION`.
    /// Stored data or the cluster has a format version that this member does not support or allow; see the text.
    #[error("{0}")]
    Version(String),

    // Sent only in response to a change of the policy.
    /// The policy contradicts itself or exceeds a limit; see the text.
    #[error("invalid policy: {0}")]
    InvalidPolicy(String),

    // Nothing was done.
    /// The home group cannot be retired.
    #[error("the home group, 0, cannot be retired: its log orders all revisions")]
    HomeGroupRequired,
    /// A group that is being retired gets no ranges.
    #[error("the raft group is being retired; choose another group")]
    GroupDraining,
    /// A group cannot be retired while the range policy pins this prefix to it.
    #[error("the range policy pins prefix {0:?} to this raft group; change or remove the pin first")]
    GroupPinned(String),

    // Sent only in a cluster with replica sets, or to a request about them. Nothing was done.
    /// No member of this set responds, or one of its groups has no leader.
    #[error(
        "replica set {0} is unavailable: it holds keys that the request needs; restart its members or restore their network"
    )]
    SetUnavailable(u32),
    /// A change to the replica sets or their moves is not valid in the cluster's current state; see the text.
    #[error("{0}")]
    SetChange(String),

    // Never sent to another member. Nothing was done.
    /// The keys and original values that a request needs in memory exceed the quota.
    #[error(
        "response is too large: its uncompressed keys and values exceed --quota-backend-bytes or 2 GiB; use a limit, a smaller range, or \
         a Range in key order, and delete without prev_kv"
    )]
    ResponseTooLarge,
    /// Not all listed members vote yet.
    #[error(
        "cluster is forming, and not all members in --initial-cluster have joined yet; start them, or list fewer"
    )]
    Forming,
    /// A restart of this member would not find its files.
    #[error(
        "member's files were deleted, moved or covered by a mount; use another member, or if there is none, run \
         `etcdctl snapshot save` before you stop it"
    )]
    FilesMissing,
    /// The cluster is at a version below the oldest that this member runs at.
    #[error(
        "cluster version is below 10, which this member needs; stop all members and start them on this release, or run 0.2.0 without \
         --max-cluster-version on all the others"
    )]
    VersionTooLow,
}

impl From<engine::Error> for Error {
    fn from(error: engine::Error) -> Self {
        match error {
            engine::Error::Compacted { .. } => Error::Compacted,
            engine::Error::Full(_) => Error::NoSpace,
            other => Error::Storage(other.to_string()),
        }
    }
}
