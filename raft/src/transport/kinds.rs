//! Defines the kinds of peer requests other than raft's own. Their bodies are encoded by
//! [`crate::types::codec`].

/// Kinds of request. Those of raft itself are below.
pub(crate) const FIRST_KIND: u8 = 16;
/// Evaluate this: a `Command`. The answer is a `Result` of the answer and the index of the log where it holds.
pub(crate) const ASK: u8 = FIRST_KIND;
/// Do you lead? I am in this term. The answer is a `Result` of the term and the index of the log that is the newest.
pub(crate) const CONFIRM: u8 = 17;
/// How long does a lease have? `(id, with keys)`. The answer is a `Result` of its status.
pub(crate) const TIME_TO_LIVE: u8 = 18;
/// A piece of what this member has, for one that joins: a `Want`. The answer is a `Result` of the piece.
pub(crate) const IMAGE: u8 = 19;
/// As [`ASK`], of the leader of another group than home: `(group, ask)`.
pub(crate) const ASK_GROUP: u8 = 20;
/// How well could you lead, and how much of the home log have you applied? The response is a `Reachability`, and optional `Details`.
/// It is also the probe of an idle connection.
pub(crate) const REACH: u8 = 21;
/// Does your disk have free space? The response is a `DiskReport`; only for peers that know version 3.
pub(crate) const DISK: u8 = 22;
/// Mark your directory with this format version. The response is a `Result<()>`; only for peers that have announced the version.
pub(crate) const PREPARE_VERSION: u8 = 23;
/// A group's leader reports its commit position to the home leader: `(group, place, locks)`. The response is empty. Since format version 3.
pub(crate) const REPORT: u8 = 24;
/// How far have you applied the log of each group? The response is a `Position`; only at cluster version 3.
pub(crate) const APPLIED: u8 = 27;
/// As [`ASK_GROUP`], from a member of another set. The response ends with the group's leader, if one is known. Since format version 3.
pub(crate) const ASK_SET: u8 = 28;
/// Read keys that your set holds: a `Query`. The response is an `Option<Found>`. Since format version 3.
pub(crate) const QUERY: u8 = 29;
/// Open your set's part of a history: `(session, span)`. The response is an `Option<Opening>`. Since format version 3.
pub(crate) const OPEN_HISTORY: u8 = 31;
/// Go on with it: `(session, step)`. The response is a `Result<Stepped>`. Since format version 3.
pub(crate) const READ_HISTORY: u8 = 32;
/// Who votes in the groups of your set, as of this raft index of the home log? The response is an `Option` of ids. Since format version 3.
pub(crate) const VOTERS: u8 = 33;
/// Measure the ranges of your set: whether this is a periodic check. The response is an `Option<SetSummary>`. Since format version 3.
pub(crate) const SET_SUMMARY: u8 = 35;
/// What does your set use of these quotas? A `SharesRequest`. The response is an `Option<Vec<Option<Share>>>`. Since format version 4.
pub(crate) const QUOTA_SHARES: u8 = 52;
/// Read changes that your set held: a `WatchRequest`. The response is an `Option<WatchResponse>`. Since format version 3.
pub(crate) const WATCH: u8 = 30;
/// What are your clients doing? An `activity::Query`. The response is a `Part`. Both are JSON; only at cluster version 3.
pub(crate) const ACTIVITY: u8 = 42;
/// What is your revision, and how full is your disk? The response is a `MemberState`; only at cluster version 3.
pub(crate) const MEMBER_STATE: u8 = 44;
/// Measure the keys of your set: a `UsageQuery`. The response is an `Option<Usage>`. Since format version 3.
pub(crate) const USAGE: u8 = 40;
/// List your set's versions of a key: `(key, revision, limit)`. The response is an `Option<KeyHistory>`. Since format version 3.
pub(crate) const KEY_HISTORY: u8 = 41;
