//! Defines the kinds of peer requests other than raft's own. Their bodies are encoded by
//! [`crate::types::codec`].

/// The first kind defined here. Lower kinds are raft's own.
pub const FIRST_KIND: u8 = 16;
/// Forwards a `Command` to the home leader. The response is its `Result`, and the raft index that the sender
/// must apply before using it.
pub const ASK: u8 = FIRST_KIND;
/// Requests a read index from the leader, with the sender's term. The response is a `Result` of the term and
/// the read index.
pub const CONFIRM: u8 = 17;
/// Requests a lease's remaining TTL: `(id, with keys)`. The response is a `Result` of its status.
pub const TIME_TO_LIVE: u8 = 18;
/// Requests a chunk of this member's store, for a joining member: a `Want`. The response is a `Result` of the
/// chunk.
pub const IMAGE: u8 = 19;
/// Forwards a command like [`ASK`], but to the leader of a group other than home: `(group, command)`.
pub const ASK_GROUP: u8 = 20;
/// Requests a member's fitness as a leader, and its applied index in the home log. The response is a
/// `Reachability`, and optional `Details`. It is also the probe of an idle connection.
pub const REACH: u8 = 21;
/// Requests a member's disk status. The response is a `DiskReport`.
pub const DISK: u8 = 22;
/// Requests that a member mark its directory with a format version. The response is a `Result<()>`; only for
/// peers that have announced the version.
pub const PREPARE_VERSION: u8 = 23;
/// A group's leader reports its commit position to the home leader: `(group, place, locks)`. The response is
/// empty.
pub const REPORT: u8 = 24;
/// Requests a member's applied position in each group. The response is a `Position`.
pub const APPLIED: u8 = 27;
/// Forwards a command like [`ASK_GROUP`], but from a member of another set. The response ends with the
/// group's leader, if one is known.
pub const ASK_SET: u8 = 28;
/// Reads keys that the receiver's set holds: a `Query`. The response is an `Option<Found>`.
pub const QUERY: u8 = 29;
/// Opens a session for reading the part of a history that the receiver's set holds: `(session, span)`. The
/// response is an `Option<Opening>`.
pub const OPEN_HISTORY: u8 = 31;
/// Reads from a history session: `(session, step)`. The response is a `Result<Stepped>`.
pub const READ_HISTORY: u8 = 32;
/// Requests the voters of the groups in the receiver's set, as of a raft index of the home log. The response
/// is an `Option` of IDs.
pub const VOTERS: u8 = 33;
/// Requests the range measurements of the receiver's set; the body is whether this is a periodic check. The
/// response is an `Option<SetSummary>`.
pub const SET_SUMMARY: u8 = 35;
/// Requests the quota usage of the receiver's set: a `SharesRequest`. The response is an
/// `Option<Vec<Option<Share>>>`.
pub const QUOTA_SHARES: u8 = 52;
/// Reads changes of keys that the receiver's set held: a `WatchRequest`. The response is an
/// `Option<WatchResponse>`.
pub const WATCH: u8 = 30;
/// Requests a member's client activity: an `activity::Query`. The response is a `Part`. Both are JSON.
/// It also carries a `HealthRequest`.
pub const ACTIVITY: u8 = 42;
/// Requests a member's revision and disk usage. The response is a `MemberState`.
pub const MEMBER_STATE: u8 = 44;
/// Requests the space usage of the receiver's set: a `UsageQuery`. The response is an `Option<Usage>`.
pub const USAGE: u8 = 40;
/// Lists the versions of a key in the receiver's set: `(key, revision, limit)`. The response is an
/// `Option<KeyHistory>`.
pub const KEY_HISTORY: u8 = 41;
/// Notifies a member that an operator has requested it as the home leader, in the term that is the body. The
/// response is empty.
pub const LEAD_REQUESTED: u8 = 53;
/// Requests what it costs the receiver to retain the home log for some members: the raft index that each has.
/// The response has a `LogCost` for each member that is over the limit.
pub const LOG_COSTS: u8 = 56;
