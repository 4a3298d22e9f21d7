//! Defines the crate's errors, and classifies gRPC statuses: whether a failure is transient, and whether the
//! request may have had an effect.
//!
//! A status code alone never proves that a request had no effect: tonic and proxies also derive codes from
//! stream resets and HTTP statuses.

use std::error::Error as StdError;

use tonic::{Code, Status};

/// An error of a read or a commit. Only after [`Error::Unknown`] may anything have been written.
///
/// ```no_run
/// # use keelson_client::{Error, Transaction};
/// # async fn example(transaction: Transaction) {
/// match transaction.commit().await {
///     Ok(revision) => println!("committed at revision {revision}"),
///     Err(Error::Conflict | Error::Expired) => println!("not committed; run the transaction again"),
///     Err(Error::Refused(status)) => println!("not committed: {}", status.message()),
///     Err(Error::Unknown(_)) => println!("possibly committed; check before running it again"),
/// }
/// # }
/// ```
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A concurrent change conflicts with the transaction. Nothing was written; retry it.
    #[error("transaction conflict; retry")]
    Conflict,
    /// The revision that the transaction reads was compacted. Nothing was written; retry it at a newer one.
    #[error("the transaction's read revision was compacted; retry")]
    Expired,
    /// The commit may have been applied, or may still be: for example, the connection or the leader was lost.
    ///
    /// This includes `database space exceeded`, which etcd can return for a write that it has applied.
    #[error("transaction commit outcome is unknown: {}", .0.message())]
    Unknown(Status),
    /// A read failed, or the commit was rejected or could not be sent. Nothing was written.
    #[error("{}", .0.message())]
    Refused(#[from] Status),
}

/// An error of [`ClientBuilder::connect`](crate::ClientBuilder::connect).
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// An endpoint, a certificate, a key or a timeout is invalid. Nothing was sent.
    #[error("invalid client configuration: {0}")]
    Config(String),
    /// No endpoint is available, or the cluster rejected the login.
    #[error("cannot connect: {0}")]
    Request(Error),
}

/// Whether the request is known to have had no effect.
pub(crate) fn had_no_effect(status: &Status) -> bool {
    let text = status.message();
    let is_rejected = match status.code() {
        Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated => {
            text.starts_with("etcdserver: ")
        }
        Code::ResourceExhausted => text.starts_with("grpc: received message larger than max"),
        Code::DataLoss => text == "etcdserver: corrupt cluster",
        Code::NotFound => text == "etcdserver: requested lease not found",
        Code::OutOfRange => text.starts_with("etcdserver: mvcc: required revision "),
        _ => false,
    };
    is_rejected || is_not_admitted(status) || causes(status).any(is_unprocessed)
}

/// Whether the request might succeed later or on another member. That does not make it safe to repeat.
pub(crate) fn is_transient(status: &Status) -> bool {
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Internal | Code::DataLoss => {
            true
        }
        Code::Unknown => !status.message().starts_with("auth: "),
        _ => is_not_admitted(status) || is_from_transport(status),
    }
}

/// Whether the status comes from a failed connection or stream, and not from a response.
pub(crate) fn is_from_transport(status: &Status) -> bool {
    status.source().is_some()
}

/// Whether the request was rejected for a missing or outdated token.
pub(crate) fn needs_login(status: &Status) -> bool {
    matches!(
        status.message(),
        "etcdserver: invalid auth token"
            | "etcdserver: revision of auth store is old"
            | "etcdserver: user name is empty"
    )
}

/// The message of the innermost error behind `status`. tonic's own message is often only "transport error".
pub(crate) fn root_cause(status: &Status) -> String {
    causes(status).last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Whether the member rejected the request because of its own state, before executing it.
fn is_not_admitted(status: &Status) -> bool {
    matches!(
        status.message(),
        "etcdserver: no leader"
            | "etcdserver: too many requests"
            | "etcdserver: rpc not supported for learner"
    )
}

/// Whether the member has declared that it did not process the stream, as it does while it shuts down (RFC
/// 9113, section 8.7).
fn is_unprocessed(cause: &(dyn StdError + 'static)) -> bool {
    let Some(error) = cause.downcast_ref::<h2::Error>().filter(|error| error.is_remote()) else {
        return false;
    };
    // h2 fails a stream with the remote's GOAWAY only if it is above the last stream that the frame names.
    error.reason() == Some(if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM })
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn StdError + 'static)> {
    std::iter::successors(status.source(), |&cause| cause.source())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_rejections_had_no_effect() {
        for code in 1..=16 {
            assert!(!had_no_effect(&Status::new(code.into(), "from a proxy")), "code {code}");
        }
        for (code, text, want) in [
            (Code::InvalidArgument, "etcdserver: too many operations in txn request", true),
            (Code::PermissionDenied, "etcdserver: permission denied", true),
            (Code::Unavailable, "etcdserver: no leader", true),
            (Code::Unknown, "etcdserver: too many requests", true),
            (Code::NotFound, "etcdserver: requested lease not found", true),
            (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted", true),
            (Code::Unavailable, "etcdserver: request timed out", false),
            (Code::Unavailable, "etcdserver: server stopped", false),
            (Code::DataLoss, "etcdserver: storage error", false),
            (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded", false),
            (Code::ResourceExhausted, "trying to send message larger than max (2 vs. 1)", false),
        ] {
            assert_eq!(had_no_effect(&Status::new(code, text)), want, "{text}");
        }
    }
}
