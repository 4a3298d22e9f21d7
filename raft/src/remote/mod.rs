//! Sends requests to other replica sets (docs/internals/sets.md). The set that stores a key is its HOLDER.
//! This layer locates holders, and knows nothing of client requests.
//!
//! * `calls` sends a request to any member of a set, or to the leader of one of its groups.
//! * `query` defines the read requests between sets, and `holder` serves them.
//! * `gather` reads arbitrary keys by combining the responses of their holders. `attached` reads a lease's keys.
//! * `gets` combines concurrent gets into one query.
//! * `outages` records which groups and sets do not respond.
//! * `member_state` fetches a member's applied index and disk usage. `room` computes a set's free capacity.
//! * `shares` fetches the other sets' usage of prefix quotas.
//!
//! This member's own set is a holder like any other, but is called directly.

mod attached;
mod calls;
mod gather;
mod gets;
mod holder;
mod member_state;
mod outages;
mod query;
mod room;
mod shares;

use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use engine::log::GroupId;
use parking_lot::Mutex;
use sorted::VecMap;

pub(crate) use calls::forwarded_result;
pub use member_state::{MemberState, MemberStateError};
pub(crate) use query::Page;
#[cfg(test)]
pub(crate) use query::{Found, Query};
pub(crate) use room::Room;
#[cfg(test)]
pub(crate) use shares::SharesRequest;

use crate::local::StoreConfig;
use crate::replica::{AppliedState, DiskReads, Usage};
use crate::transport::Links;
use crate::types::sets::SetId;

/// The client for requests to other replica sets. The clients of all shards share their state.
#[derive(Clone)]
pub(crate) struct Remote {
    /// The shard whose peer connections carry the reads.
    shard: u32,
    /// Whether the reads are on behalf of clients. Client reads hold no locks, so the serving member may
    /// delay them.
    is_for_clients: bool,
    /// Each shard has its own.
    open_queries: Arc<gets::OpenQueries>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) disk: DiskReads,
    usage: Arc<Usage>,
    links: Arc<Links>,
    member: u64,
    pub(crate) election: Duration,
    /// How long a set may fail to respond before it is reported as unavailable. Shorter than the request
    /// timeout and, by default, than etcdctl's timeout.
    pub(crate) patience: Duration,
    /// Maximum size of a response that is built in memory; see [`StoreConfig::response_bytes_max`].
    pub(crate) response_bytes_max: usize,
    pub(crate) outages: Arc<outages::Outages>,
    /// The member of each set that responded last.
    holders: Arc<Mutex<VecMap<SetId, u64>>>,
    /// The presumed leader of each group.
    leaders: Arc<Mutex<VecMap<GroupId, u64>>>,
    /// This member's quota; 0 or less for none.
    quota_bytes: i64,
    capacities: Arc<Mutex<VecMap<u64, room::Capacity>>>,
}

impl Remote {
    pub(crate) fn new(
        config: &StoreConfig,
        engine: Arc<Engine>,
        applied: Arc<AppliedState>,
        usage: Arc<Usage>,
        links: Arc<Links>,
    ) -> Remote {
        Remote {
            shard: 0,
            is_for_clients: false,
            open_queries: Arc::default(),
            engine,
            applied,
            disk: DiskReads::default(),
            usage,
            links,
            member: config.member.id,
            election: Duration::from_millis(config.election_ms),
            patience: Duration::from_millis(config.request_ms() * 3 / 5),
            response_bytes_max: config.response_bytes_max(),
            outages: Default::default(),
            holders: Arc::default(),
            leaders: Arc::default(),
            quota_bytes: config.quota_bytes,
            capacities: Arc::default(),
        }
    }

    /// A copy of this client for the reads that clients make on `shard`; 0 is the home shard.
    pub(crate) fn for_clients(&self, shard: u32) -> Remote {
        Remote { shard, is_for_clients: true, open_queries: Arc::default(), ..self.clone() }
    }
}
