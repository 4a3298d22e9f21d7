//! Alarms that an operator raises and clears, with one raft group, several groups and replica sets.

use std::time::Duration;

use raft::Error;
use raft::request::{Alarm, AlarmKind, TxnOp};
use tokio::time::{sleep, timeout};

use crate::harness::cluster::{Cluster, slot};
use crate::harness::division::settled;
use crate::harness::{config, delete, put, txn};
use crate::sets::six;

const NO_SPACE: Alarm = Alarm { member: 0, kind: AlarmKind::NoSpace };

fn election() -> Duration {
    Duration::from_millis(config().election_ms)
}

#[tokio::test(start_paused = true)]
async fn a_large_deletion_needs_space_for_the_puts_of_its_other_branch() {
    for (cluster, why) in
        [(Cluster::start(1).await, "one group"), (settled().await, "groups"), (six().await, "sets")]
    {
        let (server, store) = (cluster.server(1), cluster.store(1));
        for number in 0..config().part_keys {
            server.put(&format!("b{number}"), "v").await;
            server.put(&format!("c{number}"), "v").await;
        }
        store.alarm_raise(NO_SPACE).await.expect(why);
        let deletion = |otherwise| txn(vec![], vec![TxnOp::DeleteRange(delete("b", "d"))], otherwise);
        let rejected = store.txn(deletion(vec![TxnOp::Put(put("a", "v"))])).await;
        assert_eq!(rejected.err(), Some(Error::NoSpace), "{why}");
        assert!(server.get("c0", 0).await.is_some(), "{why}");

        // No lock of the rejected transaction remains.
        timeout(election(), store.txn(deletion(vec![]))).await.expect(why).expect(why);
        assert!(server.get("c0", 0).await.is_none(), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_write_sees_a_change_of_alarms_although_its_leader_lags() {
    let cluster = settled().await;
    let store = cluster.store(2);
    for (kind, error) in [(AlarmKind::NoSpace, Error::NoSpace), (AlarmKind::Corrupt, Error::CorruptAlarm)] {
        for expected in [Some(error), None] {
            // Member 3 leads the group of `c`, and receives the home log late.
            cluster.network.hold(1, 3, true);
            let release = async {
                sleep(election() / 4).await;
                cluster.network.hold(1, 3, false);
            };
            let requests = async {
                let alarm = Alarm { member: 0, kind };
                let changed = if expected.is_some() {
                    store.alarm_raise(alarm).await
                } else {
                    store.alarm_clear(alarm).await
                };
                assert_eq!(changed, Ok(vec![alarm]));
                assert_eq!(store.put(put("c", "v")).await.err(), expected, "{kind:?}");
            };
            tokio::join!(release, timeout(election() / 2, requests)).1.expect("the wait ends with the lag");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_stays_behind_delays_an_alarm_by_an_election_timeout_at_most() {
    let mut cluster = settled().await;
    let limit = election() * 5 / 4;
    cluster.server(3).syncs.send_replace(false);
    assert_eq!(timeout(limit, cluster.store(2).alarm_raise(NO_SPACE)).await, Ok(Ok(vec![NO_SPACE])));
    cluster.kill(3).await;
    assert_eq!(timeout(limit, cluster.store(2).alarm_clear(NO_SPACE)).await, Ok(Ok(vec![NO_SPACE])));
}

#[tokio::test(start_paused = true)]
async fn a_member_with_a_full_disk_does_not_delay_an_alarm() {
    let cluster = settled().await;
    cluster.disks[slot(3)].set_room(0);
    timeout(30 * election(), cluster.store(3).until_available(false)).await.expect("it withdraws");
    // It replicates until it has handed over its group.
    sleep(5 * election()).await;
    assert_eq!(timeout(election() / 4, cluster.store(2).alarm_raise(NO_SPACE)).await, Ok(Ok(vec![NO_SPACE])));
    assert_eq!(cluster.store(3).alarms(), [], "it no longer replicates");
}
