//! Bytes between two members.
//!
//! A member dials every other one and asks over that connection ([`Link`]); whoever accepts it answers over the same
//! one ([`Admitted::serve`]). So a pair has connections both ways, and an answer belongs to the connection on which its request
//! went out: when that ends, what waits on it ends too, and nothing of an older connection is taken for news.
//!
//! LANES. What is small and urgent has a connection of its own ([`Lane::Control`]), so it never waits behind what is
//! large ([`Lane::Data`]). So have forwarded requests ([`Lane::Requests`]): some wait until another group's log has an entry, which
//! must not stand behind them.
//!
//! GROUPS. Each raft group other than home has its own connections for entries and for forwarded requests. The hello names the group, so
//! both members run the connection on that group's shard, and nothing crosses threads between a socket and raft or the evaluator. All
//! groups share the connection for control. Any request is valid on any connection.
//!
//! BACK-PRESSURE. A member that does not read stops its dialler's writing, and [`Link::send`] refuses once
//! [`link::QUEUED_BYTES_MAX`] wait. Whoever accepts reads no further request while [`port::UNDER_WAY_MAX`], or
//! [`port::UNDER_WAY_BYTES_MAX`], are under way or answers are not taken.
//!
//! LIVENESS. While requests wait, the other side is heard at least every quarter of the silence allowed; after that
//! the connection is given up and dialled anew. An idle control connection sends a request of its own after each such silence.
//!
//! WHAT IT DOES NOT KNOW: raft, keys, sockets. A message is a lane, a kind and bytes; a connection is whatever reads
//! and writes.

mod frame;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
#[cfg(test)]
pub(crate) mod golden;
mod hello;
pub(crate) mod kinds;
mod link;
mod links;
mod port;
mod relay;
mod traffic;

pub(crate) use hello::{Known, Refused, Us};
pub(crate) use link::{Answer, CallError, Link};
pub(crate) use links::Links;
pub(crate) use port::{Admitted, admit, admit_transfer};
pub(crate) use relay::{Relay, Relays};
pub use traffic::{PeerMessages, PeerTraffic};

#[cfg(test)]
mod tests;

/// Which connection a message takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Votes, heartbeats, confirmations.
    Control,
    /// Log entries, pieces of stores.
    Data,
    /// What clients ask here, and another member has to do.
    Requests,
}
