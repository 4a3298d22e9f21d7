//! Discovery through a registry in another store, with real processes.
//!
//! With REGISTRY=HOST:PORT that store is the registry, such as an etcd. It must be fresh.

use std::net::SocketAddr;

use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::{block_on, served, soon};

async fn find_each_other(registry: SocketAddr) {
    // The members know only the registry's address.
    let mut hosts = Hosts::new(&format!("--discovery-token=blue --discovery-endpoints=http://{registry}"));
    hosts.spawn(3, 0, "");
    hosts.logs(3, "size key not found");

    soon(put(&registry, "/_etcd/registry/blue/_config/size", "3")).await;
    hosts.start_together(&[0, 1, 2], 0, "");
    for n in 0..3 {
        assert_eq!(hosts.connect(n).await.member_names().await, ["m0", "m1", "m2"]);
    }

    hosts.spawn(4, 0, "");
    hosts.logs(4, "cluster is full");
}

#[test]
fn members_find_each_other_by_a_registry() {
    match std::env::var("REGISTRY") {
        Ok(address) => block_on(find_each_other(address.parse().expect("HOST:PORT"))),
        Err(_) => served(async |running| find_each_other(running.client).await),
    }
}
