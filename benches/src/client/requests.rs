//! The requests that several benchmarks send outside their measured loops.

use prost::Message;

use super::wire::{self, path};
use super::{Connection, Endpoint, Failure};

/// A raft group's leader and term, as one member knows them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    /// The leader's member ID; 0 if there is none.
    pub(crate) leader: u64,
    pub(crate) term: u64,
}

/// The current revision, by a linearizable read on a connection of its own. It also shows that a server is ready.
///
/// # Errors
/// As the connection's.
pub(crate) async fn head_revision(endpoint: &Endpoint) -> Result<i64, Failure> {
    let request = wire::RangeRequest { key: "\0".into(), count_only: true, ..Default::default() };
    Ok(wire::revision_of(&endpoint.call::<wire::RangeResponse>(path::RANGE, &request).await?.header))
}

impl Connection {
    /// The leader and term of each raft group of a Keelson cluster.
    pub(crate) async fn leaderships(&mut self) -> Result<Vec<Leadership>, Failure> {
        let list: wire::GroupListResponse = self.call(path::GROUP_LIST, &()).await?;
        Ok(list.groups.iter().map(|group| Leadership { leader: group.leader, term: group.term }).collect())
    }
}

impl Endpoint {
    /// As [`Connection::call`], on a connection of its own.
    pub(crate) async fn call<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R, Failure> {
        Connection::open(self).await?.call(path, request).await
    }

    /// Opens `count` connections, to the members in turn.
    pub(crate) async fn connect(&self, count: usize) -> Result<Vec<Connection>, Failure> {
        let mut connections = Vec::with_capacity(count);
        for _ in 0..count {
            connections.push(Connection::open(self).await?);
        }
        Ok(connections)
    }
}
