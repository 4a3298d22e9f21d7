//! Snapshots as etcd's users have them: bumped, without a checksum, compressed.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::io::Write as _;

use flate2::Compression;
use flate2::write::{DeflateEncoder, GzEncoder};
use rawzip::CompressionMethod;
use server_base::import::{self, ImportOptions};
use server_base::protocol::pb::etcdserverpb as pb;
use tempfile::TempDir;

use crate::common::bolt::{PAGE_BYTES, number, saved, seen};
use crate::common::kv::{grant, open_watch, put, put_leased, range, watch_of};
use crate::common::{Connection, served, served_with, settings, soon};

/// A snapshot with `k02` to `k50`, each put at the revision in its name and compacted at 20, and what clients
/// saw in that store.
fn example() -> (Vec<u8>, Vec<String>) {
    let mut example = None;
    served(async |running| {
        let connection = running.connect().await;
        grant(&connection, 7, 1000).await;
        for revision in 2..=50 {
            let key = format!("k{revision:02}");
            put_leased(&connection, &key, key.repeat(100), if revision == 45 { 7 } else { 0 }).await;
        }
        connection.compact(20).await;
        example = Some((saved(connection.clone()).await, seen(connection).await));
    });
    example.unwrap()
}

/// Imports `bytes` from a file that lies in the new data directory, where it must stay.
fn import(bytes: &[u8], skips_hash_check: bool, revision_bump: u64) -> Result<TempDir, String> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("snapshot");
    std::fs::write(&file, bytes).unwrap();
    let options = ImportOptions { skips_hash_check, bump: raft::Bump::By(revision_bump), wal_dir: None };
    let imported = import::run(&file, &settings(dir.path()), options, &mut |_| ());
    assert!(std::fs::read(&file).unwrap() == bytes, "the source is unchanged");
    if let Err(error) = imported {
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left after: {error}");
        return Err(error.to_string());
    }
    Ok(dir)
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zip(method: CompressionMethod, files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = rawzip::ZipArchiveWriter::new(Vec::new());
    for (name, bytes) in files {
        let (mut entry, config) = archive.new_file(*name).compression_method(method).start().unwrap();
        let encoder: Box<dyn std::io::Write> = if method == CompressionMethod::DEFLATE {
            Box::new(DeflateEncoder::new(&mut entry, Compression::fast()))
        } else {
            Box::new(&mut entry)
        };
        let mut writer = config.wrap(encoder);
        writer.write_all(bytes).unwrap();
        let (encoder, descriptor) = writer.finish().unwrap();
        drop(encoder);
        entry.finish(descriptor).unwrap();
    }
    archive.finish().unwrap()
}

#[test]
fn compressed_snapshots_and_bare_databases_become_the_same_store() {
    let (snapshot, before) = example();
    let database = &snapshot[..snapshot.len() - 32];
    for (bytes, skips_hash_check, why) in [
        (gzip(&snapshot), false, "gzip"),
        ([gzip(&snapshot[..999]), gzip(&snapshot[999..])].concat(), false, "gzip in two parts"),
        (zip(CompressionMethod::DEFLATE, &[("etcd-snapshot-1", &snapshot)]), false, "zip, as k3s writes it"),
        (zip(CompressionMethod::STORE, &[("db", &snapshot), ("__MACOSX/._db", b"x")]), false, "zip, stored"),
        (database.to_vec(), true, "member/snap/db"),
        (gzip(database), true, "the same, compressed"),
        ([database, &[0; 32]].concat(), true, "a wrong checksum"),
    ] {
        let dir = import(&bytes, skips_hash_check, 0).expect(why);
        served_with(settings(dir.path()), dir, async |running| {
            assert_eq!(seen(running.connect().await).await, before, "{why}");
        });
    }
}

#[test]
fn truncated_and_unrelated_files_are_rejected() {
    let (snapshot, _) = example();
    let database = &snapshot[..snapshot.len() - 32];
    let cut = |bytes: Vec<u8>| bytes[..bytes.len() - 5].to_vec();
    let deflated = |files: &[(&str, &[u8])]| zip(CompressionMethod::DEFLATE, files);
    let mut flipped = zip(CompressionMethod::STORE, &[("db", database)]);
    flipped[5 * PAGE_BYTES] ^= 1;
    for (bytes, skips_hash_check, reason) in [
        (database.to_vec(), false, "add --skip-hash-check"),
        (gzip(database), false, "add --skip-hash-check"),
        (database[..database.len() / 2].to_vec(), true, "beyond the end of the file"),
        (cut(gzip(&snapshot)), true, "failed to unpack"),
        (cut(deflated(&[("db", &snapshot)])), true, "truncated zip archive"),
        (flipped, true, "failed to unpack"),
        (deflated(&[("a", &snapshot), ("b", &snapshot)]), false, "has 2 files"),
        (deflated(&[]), false, "has 0 files"),
        (zip(CompressionMethod::DEFLATE64, &[("db", &snapshot)]), false, "other than deflate"),
        (gzip(&gzip(&snapshot)), false, "not an etcd database"),
        (gzip(&vec![0; 4 << 20]), false, "not an etcd database"),
    ] {
        let error = import(&bytes, skips_hash_check, 0).expect_err(reason);
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

/// The database of `snapshot` with an empty value at each of `revisions`, as etcdutl's marker has.
fn with_markers(snapshot: &[u8], revisions: &[i64]) -> Vec<u8> {
    let mut bytes = snapshot[..snapshot.len() - 32].to_vec();
    let mut found = 0;
    for page in bytes.chunks_mut(PAGE_BYTES).filter(|page| number(page, 8, 2) == 2) {
        for at in (1..=number(page, 10, 2)).map(|item| item * 16) {
            let key = &page[at + number(page, at + 4, 4)..];
            if revisions.iter().any(|revision| key.starts_with(&revision.to_be_bytes()) && key[8] == b'_') {
                page[at + 12..at + 16].fill(0);
                found += 1;
            }
        }
    }
    assert_eq!(found, revisions.len());
    bytes
}

async fn all(connection: &Connection, revision: i64) -> Result<pb::RangeResponse, tonic::Status> {
    let all = pb::RangeRequest { revision, ..range("\0", "\0") };
    connection.kv().range(all).await.map(tonic::Response::into_inner)
}

#[test]
fn markers_of_earlier_bumps_are_not_keys() {
    let (snapshot, _) = example();
    let dir = import(&with_markers(&snapshot, &[10, 20]), true, 0).expect("bumped twice");
    served_with(settings(dir.path()), dir, async |running| {
        let all = all(&running.connect().await, 0).await.unwrap();
        assert_eq!((all.count, all.header.unwrap().revision), (47, 50));
    });
    let error = import(&with_markers(&snapshot, &[21]), true, 0).expect_err("etcdutl compacts to its marker");
    assert!(error.contains("has no key"), "{error}");
}

/// The first response with events, or the one that cancels the watch.
async fn watch(connection: &Connection, start_revision: i64) -> pb::WatchResponse {
    let mut responses =
        open_watch(connection, pb::WatchCreateRequest { start_revision, ..watch_of("\0", "\0") }).await;
    loop {
        let response = soon(responses.message()).await.unwrap().unwrap();
        if response.canceled || !response.events.is_empty() {
            return response;
        }
    }
}

#[test]
fn a_bump_raises_the_revision_and_compacts_the_history() {
    let (snapshot, _) = example();
    for bump in [1, 1_000_000_000_i64] {
        let bumped = 50 + bump;
        let dir = import(&snapshot, false, bump.cast_unsigned()).expect("imported");
        served_with(settings(dir.path()), dir, async |running| {
            assert_eq!(put(&running.client, "new", "new".repeat(100)).await, bumped + 1);
            running.restart().await;
            let connection = running.connect().await;
            let pairs = all(&connection, bumped).await.unwrap().kvs;
            assert!(pairs.iter().map(|pair| pair.mod_revision).eq(2..=50), "keys keep their revisions");
            assert!(pairs.iter().all(|pair| pair.value == pair.key.repeat(100)));
            assert!(all(&connection, bumped - 1).await.unwrap_err().message().contains("compacted"));
            assert_eq!(watch(&connection, 50).await.compact_revision, bumped);
            for start in [bumped, bumped + 1] {
                let events = watch(&connection, start).await.events;
                assert_eq!(events[0].kv.as_ref().unwrap().mod_revision, bumped + 1, "from {start}");
            }
            connection.revoke(7).await;
            assert_eq!(all(&connection, 0).await.unwrap().count, 49, "the lease still held its key");
        });
    }
    let error = import(&snapshot, false, u64::MAX).expect_err("no revision is that high");
    assert!(error.contains("exceeds"), "{error}");
}
