//! Maps errors to gRPC status codes and messages.
//!
//! etcd's clients match on the messages, so those are part of the API, including apparent mistakes:
//! `too many requests` has the code Unknown, and some messages lack the prefix `etcdserver: `.
//!
//! Both the store's errors ([`raft::Error`]) and the server's own ([`Refusal`]) are mapped here. Limits that
//! etcd does not have are in `limits`, with their messages.

use std::borrow::Cow;

use raft::Error;
use tonic::{Code, Status};

/// The gRPC status code and message for `error`.
#[must_use]
pub fn answer(error: &Error) -> (Code, Cow<'static, str>) {
    let (code, text) = match error {
        Error::EmptyKey => (Code::InvalidArgument, "etcdserver: key is not provided"),
        Error::InvalidSortOption => (Code::InvalidArgument, "etcdserver: invalid sort option"),
        Error::StreamSortOrder => (Code::Unimplemented, "RangeStream does not support custom sort orders"),
        Error::StreamRevisionFilters => {
            (Code::Unimplemented, "RangeStream does not support revision filters")
        }
        Error::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
        Error::ValueProvided => (Code::InvalidArgument, "etcdserver: value is provided"),
        Error::LeaseProvided => (Code::InvalidArgument, "etcdserver: lease is provided"),
        Error::TooManyOps => (Code::InvalidArgument, "etcdserver: too many operations in txn request"),
        Error::TxnTooLarge => (
            Code::InvalidArgument,
            "etcdserver: request is too large: a transaction that writes may read or delete 100,000 keys by range, and read 64 MiB of \
             values; split it, or delete the range in a request of its own",
        ),
        Error::ResponseTooLarge => return (Code::ResourceExhausted, Cow::Owned(format!("keelson: {error}"))),
        Error::DuplicateKey => (Code::InvalidArgument, "etcdserver: duplicate key given in txn request"),
        Error::UserEmpty => (Code::InvalidArgument, "etcdserver: user name is empty"),
        Error::RoleEmpty => (Code::InvalidArgument, "etcdserver: role name is empty"),
        Error::InvalidAuthManagement => (Code::InvalidArgument, "etcdserver: invalid auth management"),
        Error::UserExists => (Code::FailedPrecondition, "etcdserver: user name already exists"),
        Error::UserNotFound => (Code::FailedPrecondition, "etcdserver: user name not found"),
        Error::RoleExists => (Code::FailedPrecondition, "etcdserver: role name already exists"),
        Error::RoleNotFound => (Code::FailedPrecondition, "etcdserver: role name not found"),
        Error::RoleNotGranted => (Code::FailedPrecondition, "etcdserver: role is not granted to the user"),
        Error::PermissionNotGranted => {
            (Code::FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        Error::RootUserNotFound => (Code::FailedPrecondition, "etcdserver: root user does not exist"),
        Error::RootRoleNotGranted => {
            (Code::FailedPrecondition, "etcdserver: root user does not have root role")
        }
        Error::AuthNotEnabled => (Code::FailedPrecondition, "etcdserver: authentication is not enabled"),
        Error::PermissionDenied => (Code::PermissionDenied, "etcdserver: permission denied"),
        Error::AuthFailed => {
            (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
        }
        Error::NoPasswordUser => {
            (Code::Unknown, "auth: authentication failed, password was given for no password user")
        }
        Error::InvalidToken => (Code::Unauthenticated, "etcdserver: invalid auth token"),
        Error::AuthRevisionOld => (Code::InvalidArgument, "etcdserver: revision of auth store is old"),
        Error::LeaseTtlTooLarge => (Code::OutOfRange, "etcdserver: too large lease TTL"),
        Error::Compacted => (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
        Error::FutureRevision => {
            (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
        }
        Error::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
        Error::LeaseExists => (Code::FailedPrecondition, "etcdserver: lease already exists"),
        Error::NoSpace => (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        Error::CorruptAlarm => (Code::DataLoss, "etcdserver: corrupt cluster"),
        Error::MemberNotFound => (Code::NotFound, "etcdserver: member not found"),
        Error::MemberExists => (Code::FailedPrecondition, "etcdserver: member ID already exist"),
        Error::PeerUrlTaken => (Code::FailedPrecondition, "etcdserver: Peer URLs already exists"),
        Error::TooManyLearners => {
            (Code::FailedPrecondition, "etcdserver: too many learner members in cluster")
        }
        Error::NotLearner => (Code::FailedPrecondition, "etcdserver: can only promote a learner member"),
        Error::LearnerNotReady => (
            Code::FailedPrecondition,
            "etcdserver: can only promote a learner member which is in sync with leader",
        ),
        Error::GroupNotFound => (Code::NotFound, "keelson: no such raft group; `keelson groups` lists them"),
        Error::RangeExists => (Code::FailedPrecondition, "keelson: a range already starts at this key"),
        Error::RangeNotFound => {
            (Code::FailedPrecondition, "keelson: no range starts at this key, or it is the first range")
        }
        Error::RangeOwners => (
            Code::FailedPrecondition,
            "keelson: the preceding range belongs to another raft group; move one of them first",
        ),
        Error::NotEnoughMembers => {
            (Code::Unknown, "etcdserver: re-configuration failed due to not enough started members")
        }
        Error::TooManyGroups => {
            (Code::FailedPrecondition, "keelson: the cluster has reached its limit of raft groups")
        }
        Error::Unhealthy => (Code::Unavailable, "etcdserver: unhealthy cluster"),
        Error::NoLeader => (Code::Unavailable, "etcdserver: no leader"),
        Error::TooManyRequests => (Code::Unknown, "etcdserver: too many requests"),
        Error::Stopped | Error::Removed | Error::Wiped | Error::Behind { .. } | Error::Damaged => {
            (Code::Unavailable, "etcdserver: server stopped")
        }
        Error::Unconfirmed
        | Error::DiskFull
        | Error::SetUnavailable(_)
        | Error::Forming
        | Error::FilesMissing
        | Error::VersionTooLow => {
            return (Code::Unavailable, Cow::Owned(format!("keelson: {error}")));
        }
        Error::HomeGroupRequired | Error::GroupDraining | Error::GroupPinned(_) | Error::SetChange(_) => {
            return (Code::FailedPrecondition, Cow::Owned(format!("keelson: {error}")));
        }
        Error::InvalidPolicy(reason) => {
            return (Code::InvalidArgument, Cow::Owned(format!("keelson: invalid policy: {reason}")));
        }
        Error::Version(reason) => {
            return (Code::FailedPrecondition, Cow::Owned(format!("keelson: {reason}")));
        }
        Error::Timeout => (Code::Unavailable, "etcdserver: request timed out"),
        Error::LeaderChanged => {
            (Code::Unavailable, "etcdserver: request timed out, possibly due to previous leader failure")
        }
        // etcd has no message for this, since it exits. The code is one that clients do not retry: retries
        // until the deadline would hide the cause.
        Error::Storage(_) => return (Code::DataLoss, Cow::Owned(format!("etcdserver: {error}"))),
        // The enum is non-exhaustive; clients cannot act on an error that they do not know.
        _ => return (Code::Unknown, Cow::Owned(format!("etcdserver: {error}"))),
    };
    (code, Cow::Borrowed(text))
}

/// The result of [`answer`] as a tonic status.
#[must_use]
pub fn status(error: &Error) -> Status {
    let (code, text) = answer(error);
    if matches!(error, Error::Storage(_)) {
        tracing::error!(%error, "request failed with a storage error");
    }
    Status::new(code, text)
}

/// The gRPC status for a failed snapshot. An unavailable replica set is reported as `FailedPrecondition`:
/// `etcdctl snapshot save` has no timeout and retries `Unavailable`, so it would hang while the set is down.
pub fn snapshot_status(error: &Error) -> Status {
    match error {
        Error::SetUnavailable(_) => Status::failed_precondition(answer(error).1),
        _ => status(error),
    }
}

/// The status for a snapshot that may lack acknowledged writes. Its code is as in [`snapshot_status`].
pub fn unconfirmed_snapshot() -> Status {
    Status::failed_precondition(
        "keelson: no quorum has confirmed that this member is up to date; retry, or use another member. To back up what it \
         has, run `keelson backup --allow-stale`",
    )
}

/// The status that a lagging member returns while it sheds its clients.
pub fn left_behind() -> Status {
    Status::unavailable("keelson: member cannot keep up with the cluster; use another endpoint")
}

/// An error that the server raises itself, as opposed to one from the store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The `client-api-version` metadata is not valid UTF-8.
    #[error("etcdserver: invalid client api version")]
    InvalidClientApiVersion,
    /// The client requires a leader, and this member knows none.
    #[error("etcdserver: no leader")]
    NoLeader,
    /// The server is shutting down.
    #[error("etcdserver: server stopped")]
    Stopped,
    /// The client cancelled a watch stream.
    #[error("etcdserver: watch canceled")]
    WatchCanceled,
    /// The downgrade target is not a valid version.
    #[error("etcdserver: wrong downgrade target version format")]
    DowngradeVersionFormat,
    /// The downgrade target is not the previous minor version.
    #[error("etcdserver: invalid downgrade target version")]
    DowngradeTarget,
    /// A Downgrade request has an unknown action.
    #[error("etcdserver: unknown method")]
    UnknownAction,
    /// The target of a leadership transfer is not a voting member.
    #[error("etcdserver: bad leader transferee")]
    BadLeaderTransferee,
    /// The leadership transfer did not complete.
    #[error("etcdserver: request timed out, leader transfer took too long")]
    LeaderTransfer,
    /// This member is not the leader.
    #[error("etcdserver: not leader")]
    NotLeader,
    /// A new member's peer URLs are missing or invalid.
    #[error("etcdserver: given member URLs are invalid")]
    MemberUrls,
    /// A call that a learner does not serve.
    #[error("etcdserver: rpc not supported for learner")]
    NotForLearner,
    /// A client's lease expired while it waited for a lock.
    #[error("mutex: session is expired")]
    SessionExpired,
    /// The caller is no longer the election's leader, or its lease expired while it campaigned.
    #[error("election: not leader")]
    NotElected,
    /// An election without candidates.
    #[error("election: no leader")]
    NoneElected,
    /// An election request lacks the `leader` field.
    #[error("\"leader\" field must be provided")]
    MissingLeader,
    /// A grant request has no valid permission.
    #[error("etcdserver: permission not given")]
    PermissionNotGiven,
    /// A login at a member that can verify JWTs, but has no key to sign them.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    /// A password that bcrypt would truncate.
    #[error("bcrypt: password length exceeds 72 bytes")]
    PasswordTooLong,
    /// A request whose size as an etcd log entry would exceed `--max-request-bytes`.
    #[error("etcdserver: request is too large")]
    TooLarge,
    /// A message exceeds the server's size limit.
    #[error("grpc: received message larger than max ({found} vs. {limit})")]
    MessageTooLarge {
        /// Bytes of the message.
        found: u64,
        /// The limit, bytes.
        limit: u64,
    },
    /// A message exceeds the size limit after decompression. Holds the limit, bytes.
    #[error("grpc: received message after decompression larger than max {0}")]
    UnpackedTooLarge(u64),
    /// A malformed `grpc-timeout` header. Holds its value.
    #[error("malformed grpc-timeout: {0:?}")]
    Timeout(String),
    /// The call's deadline has passed.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// A response exceeds gRPC's size limit.
    #[error("trying to send message larger than max ({len} vs. {limit})")]
    AnswerTooLarge {
        /// Bytes of the message.
        len: u64,
        /// The limit, bytes.
        limit: u64,
    },
    /// A request uses an unsupported compression. Holds its name.
    #[error("grpc: Decompressor is not installed for grpc-encoding \"{0}\"")]
    UnknownCompression(String),
    /// A message is not valid protobuf. Holds the reason.
    #[error("grpc: error unmarshalling request: {0}")]
    Undecodable(String),
    /// A method of etcd that Keelson does not implement. Holds its name.
    #[error("keelson does not implement {0}")]
    NotImplemented(&'static str),
    /// An unknown service. Holds its name.
    #[error("unknown service {0}")]
    UnknownService(String),
    /// An unknown method of a known service. Holds the service's name.
    #[error("unknown method for service {0}")]
    UnknownMethod(&'static str),
    /// A checkpoint is requested while another is being sent.
    #[error("keelson: another backup of this member is in progress")]
    CheckpointUnderWay,
    /// A request that is not gRPC where only gRPC is served.
    #[error("invalid gRPC request content-type")]
    NotGrpc,
}

impl Refusal {
    /// The gRPC status code of this error.
    #[must_use]
    pub fn code(&self) -> Code {
        match self {
            Refusal::InvalidClientApiVersion
            | Refusal::TooLarge
            | Refusal::DowngradeVersionFormat
            | Refusal::DowngradeTarget
            | Refusal::PermissionNotGiven
            | Refusal::MemberUrls => Code::InvalidArgument,
            Refusal::BadLeaderTransferee
            | Refusal::NotLeader
            | Refusal::NotForLearner
            | Refusal::CheckpointUnderWay => Code::FailedPrecondition,
            Refusal::NoLeader | Refusal::Stopped => Code::Unavailable,
            Refusal::WatchCanceled => Code::Cancelled,
            Refusal::MessageTooLarge { .. }
            | Refusal::UnpackedTooLarge(_)
            | Refusal::AnswerTooLarge { .. } => Code::ResourceExhausted,
            Refusal::DeadlineExceeded => Code::DeadlineExceeded,
            Refusal::Undecodable(_) | Refusal::Timeout(_) => Code::Internal,
            // etcd maps all of these, except the first, to no specific code.
            Refusal::NotGrpc
            | Refusal::SessionExpired
            | Refusal::NotElected
            | Refusal::NoneElected
            | Refusal::MissingLeader
            | Refusal::VerifyOnly
            | Refusal::PasswordTooLong
            | Refusal::UnknownAction
            | Refusal::LeaderTransfer => Code::Unknown,
            Refusal::NotImplemented(_)
            | Refusal::UnknownService(_)
            | Refusal::UnknownCompression(_)
            | Refusal::UnknownMethod(_) => Code::Unimplemented,
        }
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Status {
        Status::new(refusal.code(), refusal.to_string())
    }
}

/// The start of tonic's error for a message that exceeds the limit. The sizes follow.
const TOO_LARGE: &str = "Error, decoded message length too large: found ";
/// The start of tonic's error for a message that exceeds the limit after decompression. The limit follows.
const UNPACKED_TOO_LARGE: &str = "Error decompressing: size limit, of ";
/// The start of tonic's error for an unknown compression. The name follows.
const UNKNOWN_COMPRESSION: &str = "Content is compressed with `";

/// If `status` is tonic's own rejection of a message, the equivalent error with grpc-go's wording.
#[must_use]
pub fn worded_by_tonic(status: &Status) -> Option<Refusal> {
    let text = status.message();
    if let Some(name) = text.strip_prefix(UNKNOWN_COMPRESSION) {
        return Some(Refusal::UnknownCompression(name.split('`').next()?.to_owned()));
    }
    let numbers = |text: &str| -> Vec<u64> {
        text.split(|c: char| !c.is_ascii_digit()).filter_map(|number| number.parse().ok()).collect()
    };
    if let Some(rest) = text.strip_prefix(UNPACKED_TOO_LARGE) {
        return numbers(rest).first().map(|limit| Refusal::UnpackedTooLarge(*limit));
    }
    match numbers(text.strip_prefix(TOO_LARGE)?)[..] {
        [found, limit] => Some(Refusal::MessageTooLarge { found, limit }),
        _ => None,
    }
}

/// Whether a rate limit, a quota or overload caused `status`.
#[must_use]
pub fn is_rejection(status: &Status) -> bool {
    [Error::TooManyRequests, Error::NoSpace].iter().any(|error| answer(error).1 == status.message())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tonics_words_become_etcds() {
        for (code, text, want, why) in [
            (
                Code::OutOfRange,
                "Error, decoded message length too large: found 2097164 bytes, the limit is: 2097152 bytes",
                Some("grpc: received message larger than max (2097164 vs. 2097152)"),
                "as tonic 0.14 says it",
            ),
            (
                Code::ResourceExhausted,
                "Error decompressing: size limit, of 2097152 bytes, exceeded while decompressing message",
                Some("grpc: received message after decompression larger than max 2097152"),
                "a compressed one",
            ),
            (
                Code::Unimplemented,
                "Content is compressed with `zstd` which isn't supported",
                Some("grpc: Decompressor is not installed for grpc-encoding \"zstd\""),
                "another compression",
            ),
            (Code::OutOfRange, "etcdserver: too large lease TTL", None, "another matter of the same code"),
            (Code::OutOfRange, "Error, decoded message length too large: found", None, "no numbers"),
        ] {
            let got = worded_by_tonic(&Status::new(code, text)).map(|refusal| refusal.to_string());
            assert_eq!(got.as_deref(), want, "{why}");
        }
    }
}
