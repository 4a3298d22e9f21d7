//! Clusters with several replica sets.

mod backup;
mod differential;
mod events;
mod fetches;
mod fit;
mod founding;
mod gets;
mod growth;
mod history;
mod hot_key;
mod moves;
mod offline;
mod outages;
mod quotas;
mod races;
mod space;
mod stores;
mod watches;

use std::time::Duration;

use raft::sets::{SetId, SetStatus};
use raft::{Division, Error};

use crate::harness::cluster::{Cluster, member};

/// Six members that are still down. Members 1 to 3 are set 0, with group 1 and the keys below `m`; 4 to 6 are
/// set 1, with group 2 and the other keys.
pub(crate) fn unstarted() -> Cluster {
    let mut cluster = Cluster::divided(6, &Division { groups: 3, boundaries: vec!["m".to_owned()] });
    cluster.replication_factor = Some(3);
    cluster
}

/// Starts the six members of `unstarted`, and waits until all serve at the newest cluster version.
pub(crate) async fn six() -> Cluster {
    let cluster = unstarted().started().await;
    let is_raised = |id| cluster.store(id).allows(raft::FormatVersion::NEWEST);
    until("the version is raised", async || (1..=6).all(is_raised)).await;
    cluster
}

/// Adds a set of the next three members, which do not start yet.
pub(crate) async fn add_set(cluster: &mut Cluster) -> SetId {
    let first = cluster.next_id();
    let set =
        cluster.store(1).add_set((first..first + 3).map(member).collect()).await.expect("the set is added");
    for _ in 0..3 {
        cluster.expect(cluster.store(1).members());
    }
    set
}

/// Adds a set, starts its members, and waits until it has a group.
pub(crate) async fn grow(cluster: &mut Cluster) -> SetId {
    let (first, id) = (cluster.next_id(), add_set(cluster).await);
    for member in first..first + 3 {
        cluster.join_and_serve(member).await;
    }
    until("the set has a group", async || !set(cluster, id).await.groups.is_empty()).await;
    id
}

/// A set, as member 1 reports it.
pub(crate) async fn set(cluster: &Cluster, id: SetId) -> SetStatus {
    let sets = cluster.store(1).sets().await.expect("member 1 serves").answer.sets;
    sets.into_iter().find(|set| set.id == id).expect("the set exists")
}

/// Moves the range with `key` to a group, and waits until it is there.
pub(crate) async fn move_range(cluster: &Cluster, key: &str, group: u32) {
    let store = cluster.store(1);
    store.range_change(crate::harness::division::to(key, group)).await.expect("the move starts");
    until("the move ends", async || store.sets().await.is_ok_and(|sets| sets.answer.moves.is_empty())).await;
}

/// Waits until a condition holds, for a minute at most.
pub(crate) async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.expect(what);
}

/// The reason of an [`Error::SetChange`].
pub(crate) fn refusal<T: std::fmt::Debug>(result: raft::Result<T>) -> String {
    match result {
        Err(Error::SetChange(reason)) => reason,
        other => panic!("it should be refused: {other:?}"),
    }
}
