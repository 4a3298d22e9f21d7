//! Long listings let the other tasks of their thread run.

use std::future::poll_fn;
use std::pin::pin;

use engine::disk::MemoryDisk;
use futures_util::future::join_all;
use raft::auth::AuthChange;
use raft::request::Put;
use raft::{Division, Error};

use crate::harness::auth::{as_user, enable_auth};
use crate::harness::{Server, config, put};

/// The output of `future`, and how often it was polled.
pub(crate) async fn in_steps<T>(future: impl Future<Output = T>) -> (T, usize) {
    let (mut future, mut steps) = (pin!(future), 0);
    let counted = poll_fn(|context| {
        steps += 1;
        future.as_mut().poll(context)
    });
    (counted.await, steps)
}

#[tokio::test(start_paused = true)]
async fn the_leases_of_a_list_are_checked_in_steps() {
    let server = Server::open(&MemoryDisk::new()).await;
    let store = &server.store;
    join_all((1..=640).map(|id| server.grant(id, 100 * id))).await;
    store.auth_change(AuthChange::AddUser { name: "bob".into(), password: None }).await.unwrap();
    enable_auth(store).await;
    let [root, bob] = ["root", "bob"].map(|name| as_user(store, name));
    let (listed, steps) = in_steps(bob.leases()).await;
    assert_eq!(listed.unwrap().answer, Vec::from_iter(1..=640));
    assert!(steps >= 10, "{steps}");

    root.put(Put { lease: 640, ..put("a", "v") }).await.unwrap();
    assert_eq!(bob.leases().await.err(), Some(Error::PermissionDenied), "the last step counts too");
    assert_eq!(root.leases().await.unwrap().answer.len(), 640);
}

#[tokio::test(start_paused = true)]
async fn leases_users_and_roles_are_listed_by_another_task() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.put("a", "v").await;
    let store = &server.store;
    let (_, inline) = in_steps(store.auth_status()).await;
    assert!(in_steps(store.leases()).await.1 > inline);
    assert!(in_steps(store.user_names()).await.1 > inline);
    assert!(in_steps(store.role_names()).await.1 > inline);
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_ranges_are_counted_in_steps() {
    let mut config = config();
    config.identity.origin.division =
        Division { groups: 2, boundaries: (100..260).map(|key| key.to_string()).collect() };
    let server = Server::configured(config).await;
    server.put("200", "v").await;
    let (ranges, steps) = in_steps(server.store.all_ranges()).await;
    assert_eq!(ranges, server.store.ranges());
    assert!(steps >= 10, "{steps}");
    let groups = server.store.all_groups().await.unwrap();
    assert_eq!(Vec::from_iter(groups.iter().map(|group| (group.ranges, group.keys))), [(81, 0), (80, 1)]);
}
