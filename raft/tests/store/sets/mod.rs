//! Clusters with several replica sets.

mod differential;
mod founding;
mod moves;

use raft::Division;

use crate::harness::cluster::Cluster;

/// Six members that are still down. Members 1 to 3 are set 0, with group 1 and the keys below `m`; 4 to 6 are set 1, with group 2 and the
/// other keys.
pub(crate) fn unstarted() -> Cluster {
    let mut cluster = Cluster::divided(6, &Division { groups: 3, boundaries: vec!["m".to_owned()] });
    cluster.replication_factor = Some(3);
    cluster
}

/// The same, once all serve.
pub(crate) async fn six() -> Cluster {
    start(unstarted()).await
}

/// Opens all members, and waits until each serves.
pub(crate) async fn start(mut cluster: Cluster) -> Cluster {
    for id in 1..cluster.next_id() {
        cluster.open(id).await;
    }
    for id in 1..cluster.next_id() {
        cluster.joined(id).await;
    }
    cluster
}
