//! Follows the advice of a member that cannot repair itself.

use server_base::protocol::pb::etcdserverpb::MemberRemoveRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::SHARED_FLAGS;
use crate::common::hosts::Hosts;
use crate::common::program::READY;
use crate::common::{eventually, page, soon};
use crate::corruption::cluster::Fault;

fn remove(hosts: &Hosts, n: usize, part: &str) {
    let files = hosts.files(n, part);
    assert!(!files.is_empty(), "no {part}");
    files.iter().try_for_each(std::fs::remove_file).unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_rebuild_without_a_quorum_rejects_clients_and_advises_a_recovery() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(3);
    hosts.put(0, "key", "value").await;
    hosts.stop(2);
    hosts.get(0, "key").await;
    hosts.kill(1);
    remove(&hosts, 1, ".seg");
    hosts.spawn(1, 3, "");
    let line = hosts.logs(1, "needs a response from members");
    assert!(line.contains("keelson recover") && !line.contains("member remove"), "{line}");

    assert_eq!(soon(page(hosts.address(1), "GET", "/health")).await.status, 503);
    // A gRPC client waits for the server's settings.
    let mut stream = tokio::net::TcpStream::connect(hosts.address(1)).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    assert_eq!(soon(stream.read(&mut [0; 9])).await.unwrap_or(0), 0, "closed before the handshake");

    hosts.stop(1);
    hosts.stop(0);
    assert_eq!(hosts.create(&["recover"]), Some(0));
    hosts.start(0, 3, "");
    assert_eq!(hosts.get(0, "key").await.as_deref(), Some("value"));
}

/// Returns five members, after removing member `removed` while the rebuild of member 3 waits for the stopped
/// member 4.
async fn remove_during_a_rebuild(removed: usize) -> Hosts {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(5);
    hosts.put(4, "key", "value").await;
    let status = hosts.connect(removed).await.status().await;
    hosts.stop(4);
    hosts.get(3, "key").await;
    hosts.kill(3);
    remove(&hosts, 3, ".seg");
    hosts.spawn(3, 5, "");
    assert!(hosts.logs(3, "etcdctl member remove").contains("needs a response from members"));
    let request = MemberRemoveRequest { id: status.header.unwrap().member_id };
    let remove = async || {
        let mut cluster = hosts.connect(0).await.cluster();
        (cluster.member_remove(request).await.is_ok() || hosts.members(0).await == 4).then_some(())
    };
    eventually("the removal", remove).await;
    hosts
}

#[tokio::test]
#[ignore = "slow"]
async fn a_rebuild_with_a_quorum_advises_a_removal() {
    let hosts = remove_during_a_rebuild(4).await;
    hosts.logs(3, READY);
    assert_eq!(hosts.get(3, "key").await.as_deref(), Some("value"));
}

/// The chart recognizes a removed member by this exit code.
#[tokio::test]
async fn a_member_that_is_removed_during_its_rebuild_exits_with_0() {
    let mut hosts = remove_during_a_rebuild(3).await;
    hosts.logs(3, "cannot rejoin on its data directory");
    assert_eq!(hosts.exit_code(3), Some(0));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_single_member_passes_its_scrub_after_an_overwrite_and_a_compaction() {
    for (part, defragments) in [(".seg", false), (".run", true)] {
        let mut hosts = Hosts::new(SHARED_FLAGS);
        hosts.start(0, 1, "--scrub-interval=200ms");
        hosts.put(0, "/secrets/other", &"intact ".repeat(1000)).await;
        let revision = hosts.put(0, "/secrets/key", &"corrupt ".repeat(1000)).await;
        if defragments {
            hosts.compact(0, revision).await;
            hosts.connect(0).await.defragment().await;
        }
        let find = |path: std::path::PathBuf| {
            let at = memchr::memmem::find(&std::fs::read(&path).ok()?, b"corrupt corrupt")?;
            Some((path, at as u64))
        };
        Fault::FlippedBit.inject(&hosts.files(0, part).into_iter().find_map(find).unwrap());
        hosts.logs(0, "overwrite or delete their keys, and compact");
        hosts.compact(0, hosts.put(0, "/secrets/key", "new").await).await;
        let is_clean = async || hosts.logs(0, "scrub completed").contains(r#""damages":0"#).then_some(());
        eventually("a clean scrub", is_clean).await;
        assert_eq!(hosts.get(0, "/secrets/other").await, Some("intact ".repeat(1000)));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_founder_that_has_lost_all_records_of_its_peers_waits_for_them_to_dial() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
    for n in [1, 2] {
        hosts.add(n).await;
    }
    hosts.purge_log(&[0]).await;
    hosts.put(0, "key", "value").await;
    hosts.stop(0);
    hosts.put(1, "later", "value").await;
    remove(&hosts, 0, "MANIFEST");
    remove(&hosts, 0, "PEERS");
    hosts.start(0, 1, "");
    hosts.logs(0, "snapshot installed");
    assert_eq!(hosts.get(0, "later").await.as_deref(), Some("value"));
}
