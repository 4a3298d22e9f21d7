//! Discovers the initial members of a cluster without `--initial-cluster`: from a discovery service
//! (`registry`) or from DNS (`records`).
//!
//! As in etcd, discovery runs once, and only on a member without data.
//! [`Config::bootstrap`](crate::config::Config::bootstrap) then derives the IDs, and checks the result
//! against this member's configuration.

mod records;
mod registry;

use crate::client::ClientError;
use crate::values::members::InitialMember;

pub use records::Records;
pub use registry::Registry;

/// Where the members of a new cluster are written down.
#[derive(Debug, Clone)]
pub enum Discovery {
    /// Each one puts itself there, and waits for the others.
    Registry(Registry),
    /// Somebody put them there.
    Records(Records),
}

/// Why it is not known who founds the cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// The other store cannot be asked in this way.
    #[error("discovery: {0}")]
    Client(#[from] ClientError),
    /// Nobody wrote how many members the cluster begins with.
    #[error("discovery: size key not found; write the number of members at {0} first")]
    SizeMissing(String),
    /// What stands there is no number above zero.
    #[error("discovery: size key is bad: {0} must be a number above 0")]
    SizeMalformed(String),
    /// As many members as the cluster begins with are there already. Do not use a token again.
    #[error("discovery: cluster is full; use a new token for a new cluster")]
    Full,
    /// Another member wrote something that is no list of its URLs.
    #[error("discovery: invalid peer URL in {0:?}")]
    MemberMalformed(String),
    /// DNS cannot be asked, or has no such records.
    #[error("error querying DNS SRV records: {0}")]
    Records(String),
    /// The records do not have this member, by the addresses that it advertises.
    #[error(
        "cannot find local etcd member {0:?} in SRV records; they must name a host and port that it advertises to peers"
    )]
    NotListed(String),
}

impl Discovery {
    /// The members that the cluster begins with. Waits for them, for ever if they do not come.
    ///
    /// # Errors
    /// [`DiscoveryError`]. Nothing has been stored here.
    pub async fn members(
        &self,
        myself: &InitialMember,
        id: u64,
    ) -> Result<Vec<InitialMember>, DiscoveryError> {
        match self {
            Discovery::Registry(registry) => registry.join(myself, id).await,
            Discovery::Records(records) => records.members(myself).await,
        }
    }
}
