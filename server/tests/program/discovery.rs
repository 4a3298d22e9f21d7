//! Discovery through a registry in another store, with real processes.
//!
//! With REGISTRY=HOST:PORT that store is the registry, such as an etcd. It must be fresh.

use std::net::SocketAddr;
use std::path::Path;

use server::pb::etcdserverpb::{MemberListRequest, PutRequest};

use crate::common::clients::etcdserverpb::cluster_client::ClusterClient;
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::program::{Lines, Running, keelson, port};
use crate::common::{Connection, served, soon};

/// Starts a new member that knows only the registry's address.
fn begin(dir: &Path, name: &str, client: u16, registry: SocketAddr) -> (Running, Lines) {
    let peer = format!("http://127.0.0.1:{}", port());
    let client = format!("http://127.0.0.1:{client}");
    let args = [
        format!("--name={name}"),
        format!("--data-dir={}", dir.join(name).display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        "--discovery-token=blue".to_owned(),
        format!("--discovery-endpoints=http://{registry}"),
    ];
    Running::begin(&mut keelson(&args))
}

async fn find_each_other(registry: SocketAddr) {
    let dir = tempfile::tempdir().expect("a directory");
    let (_without_size, lines) = begin(dir.path(), "early", port(), registry);
    lines.find("size key not found");

    let mut kv = KvClient::new(Connection::new(registry).await);
    let size = PutRequest {
        key: "/_etcd/registry/blue/_config/size".into(),
        value: "3".into(),
        ..PutRequest::default()
    };
    soon(kv.put(size)).await.expect("put");

    let clients = [port(), port(), port()];
    let started: Vec<_> =
        ["a", "b", "c"].iter().zip(clients).map(|(name, at)| begin(dir.path(), name, at, registry)).collect();
    for (_, lines) in &started {
        lines.find("ready to serve client requests");
    }
    for client in clients {
        let mut cluster = ClusterClient::new(Connection::new(([127, 0, 0, 1], client).into()).await);
        let list = soon(cluster.member_list(MemberListRequest { linearizable: true })).await;
        let members = list.expect("listed").into_inner().members;
        let mut names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, ["a", "b", "c"]);
    }

    let (_late, lines) = begin(dir.path(), "late", port(), registry);
    lines.find("cluster is full");
}

#[test]
fn members_find_each_other_by_a_registry() {
    match std::env::var("REGISTRY") {
        Ok(address) => {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(find_each_other(address.parse().expect("HOST:PORT")));
        }
        Err(_) => served(async |running| find_each_other(running.client).await),
    }
}
