//! Reads the change history of a cluster with several replica sets, by merging each set's changes in revision
//! order.
//!
//! * `protocol`: the messages. `part`: one set's changes, in pages. `sessions`: the parts that a member keeps
//!   open for gateways.
//! * `source`: a part as the gateway reads it, from its own index or from a session. `merged`: all parts as
//!   one history.
//!
//! All parts end at the same revision and are read at one compaction revision. Then each change is in exactly
//! one of them ([`engine::HistoryPages`]), whatever moves meanwhile. A compaction before all are open causes
//! a retry; a later one has no effect.

mod merged;
mod part;
pub(crate) mod protocol;
mod sessions;
mod source;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub(super) use merged::Merged;
pub(crate) use sessions::HistorySessions;

use crate::remote::Remote;

/// What a gateway opens histories with.
pub(crate) struct Histories {
    pub(super) remote: Arc<Remote>,
    /// The number of its next session at another member.
    next_session: AtomicU64,
}

impl Histories {
    pub(crate) fn new(remote: Arc<Remote>) -> Histories {
        Histories { remote, next_session: AtomicU64::new(0) }
    }
}
