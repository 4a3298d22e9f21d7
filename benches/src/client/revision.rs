//! Reads a server's current revision, which also shows that it is ready.

use super::wire::{self, path};
use super::{Connection, Endpoint, Failure};

/// The current revision, by a linearizable read on a connection of its own.
///
/// # Errors
/// As the connection's.
pub(crate) async fn head_revision(endpoint: &Endpoint) -> Result<i64, Failure> {
    let mut connection = Connection::open(endpoint).await?;
    let request = wire::RangeRequest { key: "\0".into(), count_only: true, ..Default::default() };
    Ok(wire::revision_of(&connection.call::<wire::RangeResponse>(path::RANGE, &request).await?.header))
}
