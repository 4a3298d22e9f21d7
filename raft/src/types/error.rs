//! What a request can end with, sorted by what the caller does next. The texts and codes that clients of
//! etcd compare are chosen in the server, from these.

/// Shorthand for results of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a request was refused or has no known outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum Error {
    // The request itself is wrong: nothing was done, the same request never succeeds.
    /// A key that must not be empty is.
    #[error("key is not provided")]
    EmptyKey,
    /// A sort order or target that there is not.
    #[error("invalid sort option")]
    InvalidSortOption,
    /// A streamed range in another order than the stored one.
    #[error("RangeStream does not support custom sort orders")]
    StreamSortOrder,
    /// A streamed range with bounds of revisions.
    #[error("RangeStream does not support revision filters")]
    StreamRevisionFilters,
    /// `ignore_*` of a key that is not there, or an operation of a transaction that is none.
    #[error("key not found")]
    KeyNotFound,
    /// `ignore_value` with a value.
    #[error("value is provided")]
    ValueProvided,
    /// `ignore_lease` with a lease.
    #[error("lease is provided")]
    LeaseProvided,
    /// More operations in a transaction than allowed.
    #[error("too many operations in txn request")]
    TooManyOps,
    /// A transaction writes one key twice.
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    /// A user without a name, or a caller that says no name.
    #[error("user name is empty")]
    UserEmpty,
    /// A role without a name.
    #[error("role name is empty")]
    RoleEmpty,
    /// A permission for no interval, or a change after which nobody could manage users any more.
    #[error("invalid auth management")]
    InvalidAuthManagement,
    /// A time to live beyond etcd's maximum.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,

    // The request does not fit the state: nothing was done.
    /// The revision asked for was compacted.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision asked for does not exist yet.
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
    /// A role to revoke that the user does not have.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// A permission to revoke that the role does not have.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// Authentication cannot be turned on without a user `root`.
    #[error("root user does not exist")]
    RootUserNotFound,
    /// Nor if that user does not have the role `root`.
    #[error("root user does not have root role")]
    RootRoleNotGranted,
    /// Nobody can log in while authentication is off.
    #[error("authentication is not enabled")]
    AuthNotEnabled,

    // The caller may not do it: nothing was done.
    /// A user who has no permission for it.
    #[error("permission denied")]
    PermissionDenied,
    /// A wrong name or password.
    #[error("authentication failed, invalid user ID or password")]
    AuthFailed,
    /// A user who has no password gave one.
    #[error("authentication failed, password was given for no password user")]
    NoPasswordUser,
    /// A token that is none, or has ended.
    #[error("invalid auth token")]
    InvalidToken,
    /// Credentials from before the user was made or got its password, or from before authentication was off: the caller
    /// logs in again.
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
    /// Another member is reached at one of the peer URLs.
    #[error("peer URLs already exist")]
    PeerUrlTaken,
    /// No further learner may come.
    #[error("too many learner members in cluster")]
    TooManyLearners,
    /// The member has a vote already.
    #[error("can only promote a learner member")]
    NotLearner,
    /// The learner lacks too much of the log.
    #[error("can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    /// No such raft group.
    #[error("no such raft group")]
    GroupNotFound,
    /// A range to begin where one begins already, or before all keys.
    #[error("a range already starts at this key")]
    RangeExists,
    /// A range to be merged that there is not, or the first of all.
    #[error("no range starts at this key, or it is the first range")]
    RangeNotFound,
    /// Ranges of different groups cannot be merged: one of them has to move before.
    #[error("the preceding range belongs to another raft group")]
    RangeOwners,
    /// Those that have started would be no majority.
    #[error("re-configuration failed due to not enough started members")]
    NotEnoughMembers,
    /// Those that have been heard of without a break would be no majority.
    #[error("unhealthy cluster")]
    Unhealthy,
    /// The cluster has as many raft groups as it may.
    #[error("too many raft groups")]
    TooManyGroups,

    // Try again; nothing was done.
    /// No leader is known.
    #[error("no leader")]
    NoLeader,
    /// More waits than the store admits, or the disk is too far behind.
    #[error("too many requests")]
    TooManyRequests,
    /// This member is shutting down.
    #[error("server stopped")]
    Stopped,

    // The outcome is unknown.
    /// No answer in time; a write may or may not happen.
    #[error("request timed out")]
    Timeout,
    /// The leader changed while the request was under way.
    #[error("leader changed")]
    LeaderChanged,

    /// This member was away for so long that the others no longer have the log that it lacks, up to a committed entry: it ends,
    /// and gets a new store from them when it is opened again.
    #[error("member is too far behind: peers have purged the log up to entry {index} of term {term}")]
    Behind {
        /// Term of that entry.
        term: u64,
        /// Its raft index.
        index: u64,
    },

    /// This member's store is corrupt or has diverged. The member stops, and rebuilds the store at its next start.
    #[error("member's data is corrupt")]
    Damaged,

    /// Another member knows this one with other data: it ends, and never comes back under its id.
    #[error(
        "member has lost its data and possibly acknowledged writes; remove it from the cluster and add it again"
    )]
    Wiped,

    /// This member was removed: it ends, and never comes back under its id.
    #[error("the member has been permanently removed from the cluster")]
    Removed,

    /// What is to be imported contradicts itself; see the text.
    #[error("{0}")]
    Malformed(String),

    /// The storage of this member failed; see the text. The member ends.
    #[error("storage failed: {0}")]
    Storage(String),

    // Members say errors to each other by their number: a new one comes last.
    /// A transaction that writes would read or delete so much that all others would have to wait. Nothing was done, and the same request
    /// never succeeds; what it deletes may be deleted by itself.
    #[error("transaction reads or deletes too much data; split it into smaller requests")]
    TxnTooLarge,

    // Never sent to another member. Nothing was done; another member may serve the request.
    /// This member has restarted, and its log ends with changes that it may have served, but does not know to be committed.
    #[error(
        "member restarted and cannot tell whether the end of its log was committed; it serves once a majority of members is up \
         (if the majority is lost for good, stop it and use `keelson backup --from-data-dir`; or, with only one replica set, \
         copy its data directory, then restart it with --force-new-cluster)"
    )]
    Unconfirmed,
    /// This member does not replicate until its disk has free space; the others go on.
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

    // Sent only once the cluster version is 3. Nothing was done.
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
    /// A change of sets or moves does not fit the state; see the text.
    #[error("{0}")]
    SetChange(String),

    // Never sent to another member. Nothing was done.
    /// The keys and original values that a request needs in memory exceed the quota.
    #[error(
        "response is too large: its uncompressed keys and values exceed --quota-backend-bytes or 2 GiB; use a limit, a smaller range, or \
         a Range in key order, and delete without prev_kv"
    )]
    ResponseTooLarge,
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
