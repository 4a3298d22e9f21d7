//! The peer transport: request-response messaging between members.
//!
//! Each member dials every other one and sends requests on that connection ([`Link`]). The accepting side
//! responds on the same connection ([`Admitted::serve`]), so two members have connections in both directions.
//! When a connection closes, its pending requests fail, so a stale response is never taken for a new one.
//!
//! LANES. Small, urgent messages have their own connection ([`Lane::Control`]), so they never wait behind
//! large ones ([`Lane::Data`]). So do forwarded requests ([`Lane::Requests`]): some wait for an entry of
//! another group's log, which must not be queued behind them. Reads of other replica sets ([`Lane::Reads`])
//! have a connection for each shard, so their long responses delay no write.
//!
//! GROUPS. Each raft group has its own connections for entries and for forwarded writes, and the handshake
//! says which one a connection is. Both members run the former on that group's shard, so that nothing crosses
//! threads between a socket and raft. They run the latter on another shard, which leaves the group's shard to
//! the work that needs the order. A member with many shards also sends the home group's entries from another
//! shard. All groups share the control connection. Any request is valid on any connection.
//!
//! BACK-PRESSURE. A peer that does not read blocks the sender's writes, and [`Link::send`] rejects requests
//! once [`link::QUEUED_BYTES_MAX`] are queued. The accepting side stops reading while [`port::UNDER_WAY_MAX`]
//! requests or [`port::UNDER_WAY_BYTES_MAX`] are in progress, or while its responses are not being read.
//!
//! LIVENESS. While requests are pending, the accepting side sends a response or keepalive about every quarter
//! of the inactivity timeout (the allowed silence). If the timeout expires, the connection is closed and
//! dialled again. An idle control connection sends a probe once per timeout.
//!
//! This layer knows nothing of raft, keys or sockets. A message is a lane, a kind and bytes, and a connection
//! is any byte stream.

mod ancestry;
mod failures;
mod frame;
pub mod fuzz;
#[cfg(test)]
pub(crate) mod golden;
mod hello;
mod inquiry;
pub mod kinds;
mod link;
mod links;
mod port;
mod relay;
mod traffic;

pub use ancestry::{Ancestry, Removal};
pub use hello::{Known, Refused, Us};
pub use link::{Answer, CallError, Link};
pub use links::Links;
pub use port::{Admitted, admit, admit_transfer};
pub use relay::{Relay, Relays};
pub use traffic::{PeerMessages, PeerTraffic};

#[cfg(test)]
mod tests;

/// Which connection a message takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Votes, heartbeats, confirmations.
    Control,
    /// Log entries, and chunks of raft snapshots.
    Data,
    /// Client requests that are forwarded to another member.
    Requests,
    /// Reads and watches of another replica set's keys.
    Reads,
}
