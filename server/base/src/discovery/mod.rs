//! Discovers the initial members of a cluster without `--initial-cluster`: from a discovery service
//! (`registry`) or from DNS (`records`).
//!
//! As in etcd, discovery runs once, and only on a member without data.
//! `Config::bootstrap` then derives the IDs, and checks the result
//! against this member's configuration.

mod records;
mod registry;

use crate::client::ClientError;
use crate::values::members::InitialMember;

pub use records::Records;
pub use registry::Registry;

/// The source of a new cluster's initial member list.
#[derive(Debug, Clone)]
pub enum Discovery {
    /// A discovery service, in which each member registers and waits for the others.
    Registry(Registry),
    /// DNS SRV records, created in advance.
    Records(Records),
}

/// Why the initial members could not be discovered.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// The client of the discovery service is misconfigured, or a request failed.
    #[error("discovery: {0}")]
    Client(#[from] ClientError),
    /// The key with the initial cluster size does not exist.
    #[error("discovery: size key not found; write the number of members at {0} first")]
    SizeMissing(String),
    /// The initial cluster size is not a positive number.
    #[error("discovery: size key is bad: {0} must be a number above 0")]
    SizeMalformed(String),
    /// The initial cluster is already full. A token must not be reused.
    #[error("discovery: cluster is full; use a new token for a new cluster")]
    Full,
    /// Another member's registration is not a valid list of URLs.
    #[error("discovery: invalid peer URL in {0:?}")]
    MemberMalformed(String),
    /// The DNS query failed, or returned no records.
    #[error("error querying DNS SRV records: {0}")]
    Records(String),
    /// No record matches an address that this member advertises.
    #[error(
        "cannot find local etcd member {0:?} in SRV records; they must name a host and port that it advertises to peers"
    )]
    NotListed(String),
}

impl Discovery {
    /// Discovers the initial members. Waits indefinitely until all have registered.
    ///
    /// # Errors
    /// [`DiscoveryError`]. Nothing has been stored locally.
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
