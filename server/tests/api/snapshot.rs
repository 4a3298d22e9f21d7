//! Snapshots in the format of etcd's database file.

use server_base::import;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::mvccpb::KeyValue;
use sha2::{Digest as _, Sha256};

use crate::common::auth::add_user;
use crate::common::bolt::{PAGE_BYTES, bucket, buckets, number, saved, seen};
use crate::common::kv::{grant, put, put_leased, put_request};
use crate::common::{served, served_with, settings, soon};

#[test]
#[ignore = "slow"]
fn a_copy_is_whole_and_of_one_moment() {
    served(async |running| {
        let connection = running.connect().await;
        let mut kv = connection.kv();
        let put = |n: usize, len| put_request(format!("k{:03}", n % 300), "v".repeat(len));
        for n in 0..900 {
            kv.put(put(n, n * 3)).await.expect("put");
        }
        kv.compact(pb::CompactionRequest { revision: 500, physical: false }).await.expect("compact");
        let asked = connection.maintenance().snapshot(pb::SnapshotRequest {}).await;
        let mut told = asked.expect("taken").into_inner();
        let mut file = soon(told.message()).await.expect("told").expect("it begins");
        let len = file.blob.len() as u64 + file.remaining_bytes;
        // Changes from here on must not affect the snapshot.
        for n in 0..300 {
            kv.put(put(n, 10)).await.expect("put");
        }
        kv.compact(pb::CompactionRequest { revision: 1201, physical: true }).await.expect("compact");
        let mut bytes = Vec::new();
        while file.remaining_bytes > 0 {
            bytes.extend_from_slice(&file.blob);
            assert_eq!(bytes.len() as u64 + file.remaining_bytes, len, "it tells how much is to come");
            file = soon(told.message()).await.expect("told").expect("there is more");
        }
        bytes.extend_from_slice(&file.blob);
        assert_eq!((bytes.len() as u64, bytes.len() % PAGE_BYTES), (len, 0));
        let sum = soon(told.message()).await.expect("told").expect("the sum");
        assert_eq!((&sum.blob[..], sum.remaining_bytes), (&Sha256::digest(&bytes)[..], 0));
        assert!(soon(told.message()).await.expect("told").is_none(), "nothing after the sum");

        let names = Vec::from_iter(
            buckets(&bytes).into_iter().map(|(name, _)| String::from_utf8(name).expect("text")),
        );
        let all = [
            "alarm",
            "auth",
            "authRoles",
            "authUsers",
            "cluster",
            "key",
            "lease",
            "members",
            "members_removed",
            "meta",
        ];
        assert_eq!(names, all);
        let changes = bucket(&bytes, "key");
        let revisions: Vec<_> = changes
            .iter()
            .map(|(key, _)| number(&key[4..8].iter().rev().copied().collect::<Vec<_>>(), 0, 4))
            .collect();
        // Each key's version at revision 500, and all later versions.
        assert_eq!(revisions, (201..=901).collect::<Vec<_>>());
        let last: KeyValue = prost::Message::decode(&changes[700].1[..]).expect("a pair");
        assert_eq!((&last.key[..], last.value.len(), last.version), (&b"k299"[..], 899 * 3, 3));
    });
}

/// Two such names do not fit into one branch page. HashKV shares its thread with snapshots.
#[test]
fn long_user_names_block_neither_snapshots_nor_hashes() {
    served(async |running| {
        let connection = running.connect().await;
        let names = ["a", "b"].map(|letter| letter.repeat(2100));
        for name in &names {
            add_user(&connection, name, Some("password")).await;
        }
        let users = bucket(&saved(connection.clone()).await, "authUsers");
        assert!(users.into_iter().map(|(name, _)| name).eq(names.map(String::into_bytes)));
        connection.hash(0).await;
    });
}

/// A snapshot of a store with some history, and what clients saw in that store.
fn example() -> (Vec<u8>, Vec<String>) {
    let mut example = None;
    served(async |running| {
        let connection = running.connect().await;
        grant(&connection, 7, 1000).await;
        for n in 0..60usize {
            let key = format!("k{:02}", n % 13);
            if n % 7 == 6 {
                connection.delete(&key, "").await;
                continue;
            }
            put_leased(&connection, key, "v".repeat(n * 9), if n % 5 == 0 { 7 } else { 0 }).await;
        }
        connection.compact(25).await;
        example = Some((saved(connection.clone()).await, seen(connection).await));
    });
    example.expect("just made")
}

#[test]
fn a_copy_becomes_the_same_store() {
    let (copy, before) = example();
    let folder = tempfile::tempdir().expect("a directory");
    let file = folder.path().join("copy.db");
    std::fs::write(&file, copy).expect("written");
    let dir = tempfile::tempdir().expect("a directory");
    let imported =
        import::run(&file, &settings(dir.path()), Default::default(), &mut |_| ()).expect("imported");
    assert_eq!(imported.leases, 1);
    served_with(settings(dir.path()), dir, async |running| {
        let connection = running.connect().await;
        assert_eq!(seen(connection.clone()).await, before);
        assert_eq!(put(&connection, "new", "").await, imported.revision + 1, "it goes on");
        running.restart().await;
        let connection = running.connect().await;
        assert_eq!(seen(connection).await[1..4], before[1..4], "also after a restart");
    });
}

#[test]
#[ignore = "slow"]
fn what_is_no_copy_is_refused() {
    let (copy, _) = example();
    let folder = tempfile::tempdir().expect("a directory");
    let file = folder.path().join("copy.db");
    let summed = |mut bytes: Vec<u8>| {
        let sum = Sha256::digest(&bytes);
        bytes.extend_from_slice(&sum);
        bytes
    };
    let import = |bytes: &[u8]| {
        std::fs::write(&file, bytes).expect("written");
        let dir = tempfile::tempdir().expect("a directory");
        let imported = import::run(&file, &settings(dir.path()), Default::default(), &mut |_| ());
        (imported.map_err(|error| error.to_string()), dir)
    };
    let database = &copy[..copy.len() - 32];
    let mut flipped = copy.clone();
    flipped[9_000] ^= 1;
    for (bytes, reason) in [
        (Vec::new(), "no checksum at the end"),
        (database.to_vec(), "no checksum at the end"),
        (copy[..copy.len() - 512].to_vec(), "checksum mismatch"),
        (flipped, "checksum mismatch"),
        (summed(vec![7; 8192]), "not an etcd database"),
    ] {
        let (refused, dir) = import(&bytes);
        let refused = refused.expect_err(reason);
        assert!(refused.contains(reason), "{refused}");
        assert_eq!(std::fs::read_dir(dir.path()).expect("there").count(), 0, "{reason}: nothing was written");
    }
    // A corrupt snapshot is imported or rejected, but causes no panic.
    let mut refusals = 0;
    for n in 0..60usize {
        let mut bytes = database.to_vec();
        // Corrupt the page and element headers.
        let at = n % (bytes.len() / PAGE_BYTES) * PAGE_BYTES + n * 13 % 100;
        bytes[at..].iter_mut().take(4).for_each(|byte| *byte = byte.wrapping_add(n as u8 + 1));
        refusals += usize::from(import(&summed(bytes)).0.is_err());
    }
    assert!(refusals > 5, "only {refusals} were found damaged");
}
