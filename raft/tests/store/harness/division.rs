//! Helpers for clusters whose keyspace is divided among three raft groups.

use bytes::Bytes;
use engine::disk::MemoryDisk;
use raft::request::RangeChange;
use raft::{Division, WatchCreate, WatchStream};

use super::cluster::Cluster;
use super::{Server, bytes, config, events, next, poll, small};

/// Keys below `b` and from `d` on are the home group's, `b...` group 1's, `c...` group 2's.
pub(crate) fn three() -> Division {
    Division { groups: 3, boundaries: ["b", "c", "d"].map(str::to_owned).into() }
}

/// Opens a single member with three groups.
pub(crate) async fn open_divided(disk: &MemoryDisk) -> Server {
    let mut config = config();
    config.identity.origin.division = three();
    Server::open_with(disk, small(), config).await
}

/// Starts three members with three groups, and waits until all serve.
pub(crate) async fn started() -> Cluster {
    Cluster::divided(3, &three()).started().await
}

/// Like `started`, with leaders as after [`spread`].
pub(crate) async fn settled() -> Cluster {
    let cluster = started().await;
    spread(&cluster).await;
    cluster
}

/// Waits until member `g + 1` leads each group `g`. The home group is group 0.
pub(crate) async fn spread(cluster: &Cluster) {
    until_led_by(cluster, &[1, 2, 3]).await;
}

/// Moves the home group to member 1, and waits until the groups have these leaders.
pub(crate) async fn until_led_by(cluster: &Cluster, want: &[u64]) {
    let leaders = async || {
        let leaders = cluster.leaders(1);
        if leaders[0] > 1 {
            // The next call retries a failed transfer.
            let _ = cluster.store(leaders[0]).move_leader(1).await;
        }
        leaders
    };
    poll(20, 20, leaders, |leaders| leaders == want).await;
}

pub(crate) fn watch_all(server: &Server, start_revision: i64) -> WatchStream {
    let mut stream = server.store.watch_stream();
    let range_end = Bytes::from_static(&[0]);
    stream.create(WatchCreate { range_end, start_revision, ..WatchCreate::default() });
    stream
}

/// The next `count` events of a stream, as short text.
pub(crate) async fn told(stream: &mut WatchStream, count: usize) -> Vec<String> {
    let mut told = Vec::new();
    while told.len() < count {
        told.extend(events(&next(stream).await));
    }
    told
}

/// A request to move the range at `key` to group `to`.
pub(crate) fn to(key: &str, to: u32) -> RangeChange {
    RangeChange::Move { key: bytes(key), to }
}

/// Start and owner of each range, as a member knows them.
pub(crate) fn owners(server: &Server) -> Vec<(String, u32)> {
    let ranges = server.store.ranges().expect("they are known");
    ranges.iter().map(|range| (String::from_utf8_lossy(&range.start).into_owned(), range.group)).collect()
}
