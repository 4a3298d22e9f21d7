//! The store that a recovery writes for a survivor.

use std::sync::Arc;

use engine::Space;
use engine::disk::{Disk, MemoryDisk};
use raft::{Error, Identity, StoreConfig, Survivors};

use crate::compression::{compressing, value, write};
use crate::harness::cluster::Cluster;
use crate::harness::{Server, config, small};

/// Recovers the first of `members` after a power cut, onto a disk with `room` bytes, and starts it.
pub(crate) async fn recover(
    cluster: &Cluster,
    members: &[u64],
    bump: u64,
    room: u64,
) -> raft::Result<Server> {
    let crash = |id: &u64| {
        let disk: Arc<dyn Disk> = Arc::new(cluster.disk(*id).crash(1));
        (id.to_string(), disk)
    };
    let (old, new) = (crash(&members[0]).1, MemoryDisk::new());
    new.set_room(room);
    let survivors = Survivors::open(members.iter().map(crash).collect(), &small())?;
    let how = raft::RecoverOptions { bump: Some(bump), seed: 99, ..Default::default() };
    let member = survivors.recover(&*old, (Arc::new(new.clone()), small()), how, &mut || ())?.member;
    let config = StoreConfig { member, identity: Identity::load(&new)?.expect("written"), ..config() };
    let server = Server::begin_on(&new.crash(1), small(), config, Vec::new()).await;
    server.store.joined().await?;
    Ok(server)
}

#[tokio::test(start_paused = true)]
async fn values_keep_their_dictionaries_with_and_without_history() {
    let cluster = compressing(Cluster::new(1)).await;
    write(cluster.server(1), "b").await;
    let stored = |server: &Server| {
        let engine = server.store.engine();
        let meta = engine.get(Space::Kv, b"b/last", engine.revision()).expect("read").expect("there");
        let dictionaries: Vec<_> = engine.dictionaries().iter().map(|it| it.encoded().clone()).collect();
        (meta.value.and_then(|it| it.compression()).expect("compressed").dictionary(), dictionaries)
    };
    cluster.server(1).put("b/last", &value(1)).await;
    cluster.server(1).put("b/last", &value(2)).await;
    let (before, revision) = (stored(cluster.server(1)), cluster.store(1).revision());
    assert_ne!(before.0, 0, "it has a dictionary");
    for bump in [0, 1000] {
        let server = recover(&cluster, &[1], bump, 1 << 30).await.expect("recovered");
        assert_eq!((&stored(&server), server.store.revision()), (&before, revision + bump as i64));
        assert_eq!(server.get("b/last", 0).await.expect("there").value, value(2));
        if bump == 0 {
            assert_eq!(server.get("b/last", revision - 1).await.expect("there").value, value(1));
        }
    }
    assert_eq!(recover(&cluster, &[1], 1000, 2000).await.err(), Some(Error::NoSpace));
}
