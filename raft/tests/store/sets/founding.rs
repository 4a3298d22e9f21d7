//! A cluster that is founded with two sets.

use super::six;
use crate::harness::bytes;

#[tokio::test(start_paused = true)]
async fn every_member_puts_and_gets_the_keys_of_both_sets() {
    let cluster = six().await;
    let mut revision = 1;
    for writer in 1..=6 {
        for key in ["a", "z"] {
            let value = format!("{key}{writer}");
            revision += 1;
            assert_eq!(cluster.server(writer).put(key, &value).await, revision);
            for reader in 1..=6 {
                let found = cluster.server(reader).get(key, 0).await.expect("it was put");
                assert_eq!((found.value, found.mod_revision), (bytes(&value), revision), "at {reader}");
            }
        }
    }
    for id in 1..=6 {
        let store = cluster.store(id);
        assert_eq!((store.own_set(), store.is_learner()), (u32::from(id > 3), false));
        assert_eq!(store.voters(), [1, 2, 3].into());
    }
    let error = cluster.store(cluster.leader().await).move_leader(4).await.unwrap_err();
    assert!(error.to_string().contains("choose a member of replica set 0"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_home_leader_leads_no_other_group() {
    let cluster = six().await;
    for home_leader in 1..=3 {
        cluster.store(cluster.leader().await).move_leader(home_leader).await.expect("a voter");
        super::until("group 1 has another leader", async || {
            let groups = cluster.store(home_leader).groups().expect("it serves");
            groups[0].leader == home_leader && ![0, home_leader].contains(&groups[1].leader)
        })
        .await;
    }
}
