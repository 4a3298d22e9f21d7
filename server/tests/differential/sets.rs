//! The recordings of keys, leases and watches against six members in two replica sets, while ranges move
//! between the sets.

use std::net::SocketAddr;
use std::time::Duration;

use server_base::protocol::pb::keelsonpb::{RangeMoveRequest, SetListRequest};

use crate::common::clients::keelsonpb::groups_client::GroupsClient;
use crate::common::clients::keelsonpb::sets_client::SetsClient;
use crate::common::hosts::Hosts;
use crate::common::{Connection, soon};
use crate::peer::Peer;
use crate::step::{Outcome, Step};
use crate::{difference, recording};

/// Split keys, chosen to fall among the recorded keys.
const BOUNDARIES: [&str; 5] = ["aa", "c", "k/2", "k/30", "z"];
/// The number of steps between the starts of two moves.
const STEPS_PER_MOVE: usize = 10;

#[tokio::test]
#[ignore = "slow"]
async fn replica_sets_respond_as_etcd_did() {
    replay_all(2, 150).await;
}

#[tokio::test]
#[ignore = "takes minutes: cargo test --test differential in_all_recordings -- --ignored"]
async fn replica_sets_respond_as_etcd_did_in_all_recordings() {
    replay_all(usize::MAX, usize::MAX).await;
}

/// Replays the first `steps_max` steps of `count` recordings.
async fn replay_all(count: usize, steps_max: usize) {
    let mut recordings = recording::all();
    // Skip the administrative recordings, which assume a single member.
    recordings.retain(|(_, steps)| !steps.iter().any(|(step, _)| matches!(step, Step::Call(_))));
    assert!(recordings.len() >= 2, "recordings are part of the tests");
    for (number, (name, mut steps)) in recordings.into_iter().take(count).enumerate() {
        steps.truncate(steps_max);
        let flags = format!("--replication-factor=3 --raft-boundaries={}", BOUNDARIES.join(","));
        let members = Hosts::with_topology(&flags).found(6);
        // The gateways are of both sets in turn.
        replay(&name, steps, members.address(number * 3 % 6 + number / 2 % 3), members.address(1)).await;
    }
}

async fn replay(name: &str, steps: Vec<(Step, Outcome)>, gateway: SocketAddr, admin: SocketAddr) {
    let (mut keelson, admin) = (Peer::connect(gateway).await, Connection::new(admin).await);
    let (mut groups, mut sets) = (GroupsClient::new(admin.clone()), SetsClient::new(admin));
    let (mut done, mut moves) = (Vec::new(), 0);
    for (at, (step, etcd)) in steps.into_iter().enumerate() {
        if at % STEPS_PER_MOVE == 0 {
            // With five boundaries and two groups, each range moves back and forth.
            let (key, group) = (BOUNDARIES[moves % BOUNDARIES.len()].into(), 1 + moves as u32 % 2);
            soon(groups.range_move(RangeMoveRequest { key, group })).await.expect("the move starts");
            moves += 1;
        }
        let outcome = soon(keelson.take(&step)).await;
        if let Some(difference) = difference(at, &done, &step, &etcd, &outcome) {
            panic!("recording {name}\n{}", difference.text);
        }
        done.push((step, etcd));
    }
    let finished = async {
        while !sets.set_list(SetListRequest::default()).await.expect("the sets").into_inner().moves.is_empty()
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    soon(finished).await;
    let page = crate::common::page(gateway, "GET", "/metrics").await;
    let slices = crate::common::scrape::Scrape::new(&page.text).value("keelson_set_moved_slices_total");
    assert!(slices >= moves as f64 / 2.0, "only {slices} slices moved in {moves} moves");
}
