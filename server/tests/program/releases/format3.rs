//! The fixtures of the releases with format version 3 or later: dictionaries, policies and replica sets.
//!
//! Beside the record, each data fixture has `state.json`: what the release's subcommands printed about that
//! state.

use futures_util::future::join_all;
use serde_json::{Deserializer, Map, Value};

use super::record::Client;
use super::surface::wait_for_metrics;
use super::{Fixture, Member};
use crate::common::program::succeeds;

const RELEASES: &[&str] = compat::RELEASES.split_at(2).1;

#[tokio::test]
#[ignore = "slow"]
async fn a_member_opens_with_all_its_data() {
    for &release in RELEASES {
        let fixture = unpack(release, "one-member", &[0]);
        let [member] = fixture.start();
        compare_state(&fixture, &member).await;
        drop(member);
        fixture.serves_and_continues(&[]).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn three_groups_open_with_all_their_data() {
    for &release in RELEASES {
        let fixture = unpack(release, "three-groups", &[0, 1, 2]);
        serves_and_continues::<3>(release, &fixture, "cluster-metric").await;
        let members: [_; 3] = fixture.start_with("--metrics=extensive --peer-auto-tls");
        Client::connect(members[0].address, true).await;
        wait_for_metrics(release, "optional-metric", &members.each_ref().map(|member| member.address)).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn two_sets_open_with_all_their_data_after_a_move() {
    for &release in RELEASES {
        // The last range was founded in group 1, of set 0.
        let fixture = unpack(release, "two-sets", &[1, 2, 2]);
        let sets = &state(&fixture)["sets"];
        assert_eq!(sets[1]["groups"][0], 2, "{sets}");
        let before_move = format!("range {} ", sets[0]["history_until"].as_i64().unwrap() - 1);
        assert!(
            fixture.record.iter().any(|line| line.starts_with(&before_move)),
            "no history in the source: {sets}"
        );
        serves_and_continues::<6>(release, &fixture, "sets-metric").await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn backups_are_restored_with_all_their_data() {
    for &release in RELEASES {
        for name in ["one-member-backup", "three-groups-backup", "two-sets-backup"] {
            let fixture = Fixture::unpack(release, name);
            fixture.restore();
            let [member] = fixture.start();
            // A restore founds a new cluster.
            fixture.compare(&member, &["identity ", "member "]).await.write().await;
        }
    }
}

/// Unpacks data directories, and checks that they hold what they are meant to test. `groups` has the owner of
/// each range.
fn unpack(release: &str, name: &str, groups: &[u64]) -> Fixture {
    let fixture = Fixture::unpack(release, name);
    for kind in ["auth ", "permission ", "lease ", "event delete "] {
        assert!(fixture.record.iter().any(|line| line.starts_with(kind)), "{name} has no {kind}");
    }
    let inventory = &json(&fixture, "inspect m1")[0];
    for part in ["dictionaries", "tables"] {
        assert!(!inventory[part].as_array().unwrap().is_empty(), "{name} has no {part}");
    }
    let state = state(&fixture);
    assert_eq!(state["policy"][0]["quotas"][0]["hard_keys"], 1000);
    assert_eq!(state["ranges policy"][0]["paused"], true);
    let owners = state["ranges"].as_array().unwrap().iter().map(|range| range["group"].as_u64().unwrap());
    assert_eq!(owners.collect::<Vec<_>>(), groups);
    fixture
}

/// Every member serves the record; then the cluster accepts writes and exports the metrics of one kind.
async fn serves_and_continues<const N: usize>(release: &str, fixture: &Fixture, metrics: &str) {
    let mut members = Vec::from(fixture.start::<N>());
    // A member is ready once its own set is, but it reads from all sets.
    for member in &members {
        Client::connect(member.address, false).await;
    }
    // The members are read concurrently, since their heartbeats cost CPU time for as long as they run.
    join_all(members[1..].iter().map(|member| fixture.compare(member, &["identity "]))).await;
    compare_state(fixture, &members[0]).await;
    fixture.compare(&members[0], &[]).await.write().await;
    // Some metrics appear with the first failure.
    members.pop();
    wait_for_metrics(release, metrics, &members.iter().map(|member| member.address).collect::<Vec<_>>())
        .await;
}

pub(super) async fn compare_state(fixture: &Fixture, member: &Member) {
    Client::connect(member.address, false).await;
    for (command, want) in state(fixture) {
        let got =
            json(fixture, &format!("{command} --endpoints={} --user=root:root-password", member.address));
        assert!(includes(&got, &want), "keelson {command} prints {got}, but the release printed {want}");
    }
}

fn state(fixture: &Fixture) -> Map<String, Value> {
    serde_json::from_slice(&std::fs::read(fixture.dir.path().join("state.json")).unwrap()).unwrap()
}

/// An array of the objects that a subcommand prints.
pub(super) fn json(fixture: &Fixture, words: &str) -> Value {
    let output = succeeds(&mut fixture.command(&format!("{words} --json")));
    Deserializer::from_str(&output).into_iter::<Value>().map(Result::unwrap).collect()
}

/// Equality, except that the objects of `got` may have further fields.
fn includes(got: &Value, want: &Value) -> bool {
    match (got, want) {
        (Value::Object(got), Value::Object(want)) => {
            want.iter().all(|(name, want)| got.get(name).is_some_and(|got| includes(got, want)))
        }
        (Value::Array(got), Value::Array(want)) => {
            got.len() == want.len() && got.iter().zip(want).all(|(got, want)| includes(got, want))
        }
        _ => got == want,
    }
}
