//! Migration from a running store, mirroring, and diffs between revisions.

#![allow(clippy::disallowed_methods, reason = "servers beside the test, whose start blocks")]

use std::collections::BTreeSet;
use std::future::pending;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use server_base::client::{Client, ClientOptions};
use server_base::import;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::etcdserverpb::alarm_request::AlarmAction;
use server_base::protocol::pb::etcdserverpb::request_op::Request;
use server_base::settings::Settings;
use server_member::serve::Server;
use server_tools::diff::{Change, Counts, diff};
use server_tools::migrate::{self, Cutover, MigrateError, Migrated, Progress};
use server_tools::mirror::{self, MirrorError};

use crate::common::bolt::{saved, seen};
use crate::common::kv::{
    deletion, grant, op, put, put_leased, put_op, put_request, txn_of, watch_of, watch_request,
};
use crate::common::{Connection, Running, block_on, served, served_with, settings, soon, until};

const CONFIRMED: Cutover = Cutover { at_once: false, stop_writes: true };
const AT_ONCE: Cutover = Cutover { at_once: true, stop_writes: true };

fn source(running: &Running) -> ClientOptions {
    // Nothing listens at the first endpoint.
    let endpoints =
        vec![format!("http://127.0.0.1:{}", crate::common::program::port()), running.client.to_string()];
    ClientOptions { endpoints, ..ClientOptions::default() }
}

/// Migrates to the data directory `target`, and cuts over without a confirmation.
async fn at_once(
    source: &ClientOptions,
    target: &Path,
    told: &mut dyn FnMut(Progress),
) -> Result<Migrated, MigrateError> {
    soon(migrate::run(source, &settings(target), AT_ONCE, pending(), pending(), told)).await
}

/// Writes a history with puts, a lease, a deletion and a compaction.
async fn live(connection: &Connection) {
    grant(connection, 7, 1000).await;
    for n in 0..60usize {
        put_leased(connection, format!("k{:02}", n % 13), "v".repeat(n * 9), if n % 5 == 0 { 7 } else { 0 })
            .await;
    }
    connection.delete("k03", "k05").await;
    connection.compact(25).await;
}

#[test]
fn a_store_moves_while_it_is_written_to() {
    let target = tempfile::tempdir().expect("a directory");
    let new = settings(target.path());
    let mut before = Vec::new();
    let mut migrated = None;
    served(async |running| {
        let connection = running.connect().await;
        live(&connection).await;
        let is_over = Arc::new(AtomicBool::new(false));
        let writer = tokio::spawn({
            let (connection, is_over) = (connection.clone(), Arc::clone(&is_over));
            async move {
                let (mut count, mut last) = (0, 0);
                while !is_over.load(Ordering::Relaxed) || count < 100 {
                    last = put_leased(&connection, format!("w{:02}", count % 31), "v".repeat(count % 700), 7)
                        .await;
                    if count % 10 == 9 {
                        connection.delete("w05", "w09").await;
                    }
                    count += 1;
                }
                last
            }
        });
        let (in_step, is_in_step) = tokio::sync::oneshot::channel();
        let mut in_step = Some(in_step);
        let mut told = |progress| {
            if let Progress::InStep(revision) = progress {
                in_step.take().expect("told once").send(revision).expect("awaited");
            }
        };
        // Stop writing to the source before requesting the cutover.
        let asked = async {
            let revision = is_in_step.await.expect("it comes to be in step");
            is_over.store(true, Ordering::Relaxed);
            assert!(writer.await.expect("it writes") >= revision);
        };
        let source = source(running);
        let run = migrate::run(&source, &new, CONFIRMED, asked, pending(), &mut told);
        migrated = Some(soon(run).await.expect("migrated"));
        before = seen(connection).await;
    });
    let Migrated { revision, .. } = migrated.expect("just set");
    served_with(new, target, async |running| {
        let connection = running.connect().await;
        assert_eq!(seen(connection.clone()).await, before);
        assert_eq!(put(&connection, "new", "v").await, revision + 1);
    });
}

#[test]
fn a_migration_that_was_cut_off_leaves_no_member_and_the_next_one_starts_over() {
    let target = tempfile::tempdir().expect("a directory");
    let new = settings(target.path());
    served(async |running| {
        let connection = running.connect().await;
        live(&connection).await;
        let source = source(running);
        let (in_step, is_in_step) = tokio::sync::oneshot::channel();
        let mut in_step = Some(in_step);
        let mut told = |progress| {
            if let Progress::InStep(_) = progress {
                in_step.take().expect("told once").send(()).expect("awaited");
            }
        };
        tokio::select! {
            ended = migrate::run(&source, &new, CONFIRMED, pending(), pending(), &mut told) => {
                panic!("nobody asked for its end: {ended:?}");
            }
            told = soon(is_in_step) => told.expect("it comes to be in step"),
        }
        let start = settings(target.path());
        let started = tokio::task::spawn_blocking(move || Server::start(start).map(drop)).await;
        started.expect("no panic").expect_err("it is no member's");
        let again = soon(migrate::run(&source, &new, AT_ONCE, pending(), pending(), &mut |_| ())).await;
        assert_eq!(again.expect("migrated").revision, 62);
        disarm(&Client::connect(&source).await.expect("connected")).await;
        let once_more = migrate::run(&source, &new, AT_ONCE, pending(), pending(), &mut |_| ()).await;
        assert!(matches!(once_more, Err(MigrateError::Target(_))), "a member's directory: {once_more:?}");
    });
}

#[test]
fn a_source_that_was_just_compacted_to_its_newest_revision_moves() {
    let target = tempfile::tempdir().expect("a directory");
    served(async |running| {
        let connection = running.connect().await;
        live(&connection).await;
        // The source remembers this hash, as etcd does the one that it computes while it compacts.
        connection.hash(62).await;
        connection.compact(62).await;
        at_once(&source(running), target.path(), &mut |_| ()).await.expect("migrated");
    });
}

#[test]
fn a_migrated_source_rejects_every_write_until_it_is_disarmed() {
    let (target, second) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    served(async |running| {
        live(&running.connect().await).await;
        let source = source(running);
        at_once(&source, target.path(), &mut |_| ()).await.expect("migrated");
        let again = at_once(&source, second.path(), &mut |_| ()).await;
        assert!(matches!(again, Err(MigrateError::Alarmed)), "a second copy is a second writer: {again:?}");

        let client = Client::connect(&source).await.expect("connected");
        let (mut kv, mut leases) = (client.kv(), client.lease());
        let delete = deletion("k00", "");
        let txn = txn_of([op(Request::RequestDeleteRange(delete.clone()))]);
        for (what, error) in [
            ("put", kv.put(put_request("late", "v")).await.err()),
            ("deletion", kv.delete_range(delete).await.err()),
            ("transaction", kv.txn(txn).await.err()),
            ("compaction", kv.compact(pb::CompactionRequest { revision: 62, physical: false }).await.err()),
            ("grant", leases.lease_grant(pb::LeaseGrantRequest { id: 8, ttl: 60 }).await.err()),
            ("revocation", leases.lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await.err()),
        ] {
            assert_eq!(
                error.as_ref().map(tonic::Status::message),
                Some("etcdserver: corrupt cluster"),
                "{what}"
            );
        }
        disarm(&client).await;
        assert_eq!(put(&client, "late", "v").await, 63);
    });
}

#[test]
#[ignore = "slow"]
fn a_lease_that_runs_out_during_the_cutover_expires_only_where_writes_are_accepted() {
    let target = tempfile::tempdir().expect("a directory");
    let new = settings(target.path());
    served(async |running| {
        let source = source(running);
        let mut told = |progress| match progress {
            Progress::StoppingWrites => meanwhile(&source, async |client| {
                for (id, ttl) in [(7, 3), (8, 5)] {
                    client.lease().lease_grant(pb::LeaseGrantRequest { id, ttl }).await.expect("granted");
                }
                put_leased(&client, "lock", "v", 7).await;
            }),
            Progress::Verifying(_) => meanwhile(&source, async |client| {
                // In the last second of lease 8, lease 7 is overdue.
                let request = pb::LeaseTimeToLiveRequest { id: 8, keys: false };
                let ttl =
                    async || client.lease().lease_time_to_live(request).await.expect("read").get_ref().ttl;
                until(async || ttl().await <= 0).await;
            }),
            _ => {}
        };
        let migrated = at_once(&source, target.path(), &mut told).await;
        let client = Client::connect(&source).await.expect("connected");
        assert_eq!(migrated.expect("migrated").revision, client.revision().await.expect("read"));
        disarm(&client).await;
        until(async || client.revision().await.expect("read") == 3).await;
    });
    served_with(new, target, async |running| {
        let client = Client::connect(&source(running)).await.expect("connected");
        until(async || client.revision().await.expect("read") == 3).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_cutover_that_fails_leaves_the_source_as_the_only_writer() {
    served(async |running| {
        live(&running.connect().await).await;
        let source = source(running);
        let client = Client::connect(&source).await.expect("connected");
        let other = pb::AlarmMember { member_id: 0, alarm: pb::AlarmType::Corrupt as i32 };
        for cause in ["users or roles changed", "interrupted", "was disarmed", "has a CORRUPT alarm"] {
            let (target, interrupt) = (tempfile::tempdir().expect("a directory"), tokio::sync::Notify::new());
            let mut told = |progress| {
                if let Progress::Verifying(_) = progress {
                    meanwhile(&source, async |client| match cause {
                        "interrupted" => interrupt.notify_one(),
                        "was disarmed" => disarm(&client).await,
                        "has a CORRUPT alarm" => set_alarm(&client, AlarmAction::Activate, other).await,
                        _ => {
                            let role = pb::AuthRoleAddRequest { name: "late".into() };
                            client.auth().role_add(role).await.expect("added");
                        }
                    });
                }
            };
            let new = settings(target.path());
            let failed =
                soon(migrate::run(&source, &new, AT_ONCE, pending(), interrupt.notified(), &mut told));
            let error = failed.await.expect_err(cause).to_string();
            assert!(error.contains(cause), "{cause}: {error}");
            assert!(!target.path().join("IDENTITY").exists(), "{cause}");
            if cause == "has a CORRUPT alarm" {
                assert_eq!(alarms(&client).await, [other], "it clears only its own");
            } else {
                put(&client, "after", "v").await;
            }
        }
    });
}

async fn alarms(client: &Client) -> Vec<pb::AlarmMember> {
    client.maintenance().alarm(pb::AlarmRequest::default()).await.expect("listed").into_inner().alarms
}

async fn set_alarm(client: &Client, action: AlarmAction, alarm: pb::AlarmMember) {
    let request = pb::AlarmRequest { action: action as i32, member_id: alarm.member_id, alarm: alarm.alarm };
    client.maintenance().alarm(request).await.expect("set");
}

/// As `etcdctl alarm disarm`.
async fn disarm(client: &Client) {
    for alarm in alarms(client).await {
        set_alarm(client, AlarmAction::Deactivate, alarm).await;
    }
}

/// Runs `requests` to their end, from a callback of the migration.
fn meanwhile(source: &ClientOptions, requests: impl AsyncFnOnce(Client) + Send) {
    let run = || block_on(async { requests(Client::connect(source).await.expect("connected")).await });
    std::thread::scope(|scope| _ = scope.spawn(run));
}

#[test]
fn a_copy_outlasts_a_compaction() {
    let target = tempfile::tempdir().expect("a directory");
    served(async |running| {
        live(&running.connect().await).await;
        let (source, mut compacted) = (source(running), 0);
        let mut told = |progress| {
            if matches!(progress, Progress::Copying(..)) && compacted == 0 {
                meanwhile(&source, async |client| {
                    for _ in 0..5 {
                        put(&client, "late", "").await;
                    }
                    compacted = client.revision().await.expect("a revision");
                    let compact = pb::CompactionRequest { revision: compacted, physical: true };
                    client.kv().compact(compact).await.expect("compacted");
                });
            }
        };
        let migrated = at_once(&source, target.path(), &mut told).await;
        assert_eq!(migrated.expect("migrated").revision, compacted);
    });
}

#[test]
fn a_write_to_a_writable_source_during_the_comparison_is_migrated_too() {
    let target = tempfile::tempdir().expect("a directory");
    served(async |running| {
        live(&running.connect().await).await;
        let source = source(running);
        let mut told = |progress| {
            if progress == Progress::Verifying(62) {
                let delete = deletion("k00", "");
                meanwhile(&source, async |client| {
                    _ = client.kv().delete_range(delete).await.expect("deleted")
                });
            }
        };
        let (new, writable) = (settings(target.path()), Cutover { stop_writes: false, ..AT_ONCE });
        let migrated = soon(migrate::run(&source, &new, writable, pending(), pending(), &mut told)).await;
        assert_eq!(migrated.expect("migrated").revision, 63);
    });
}

#[test]
#[ignore = "slow"]
fn leases_that_end_during_the_cutover_leave_no_key_behind_and_are_no_writes() {
    let target = tempfile::tempdir().expect("a directory");
    let new = settings(target.path());
    served(async |running| {
        let connection = running.connect().await;
        let (kv, mut leases) = (connection.kv(), connection.lease());
        for id in 1..=100 {
            leases.lease_grant(pb::LeaseGrantRequest { id, ttl: 1000 }).await.expect("granted");
            put_leased(&kv, format!("lock{id}"), "v", id).await;
        }
        let source = source(running);
        let mut told = |progress| {
            if let Progress::Verifying(_) = progress {
                meanwhile(&source, async |client| {
                    _ = client.lease().lease_revoke(pb::LeaseRevokeRequest { id: 100 }).await
                });
            }
        };
        let ending = async move {
            for id in 1..99 {
                leases.lease_revoke(pb::LeaseRevokeRequest { id }).await.expect("revoked");
            }
        };
        let asked = async { drop(tokio::spawn(ending)) };
        let writable = Cutover { stop_writes: false, ..CONFIRMED };
        soon(migrate::run(&source, &new, writable, asked, pending(), &mut told)).await.expect("migrated");
    });
    served_with(new, target, async |running| {
        let connection = running.connect().await;
        let keys = connection.read("\0", "\0").await.kvs;
        let leases = connection.lease().lease_leases(pb::LeaseLeasesRequest {}).await;
        let leases =
            BTreeSet::from_iter(leases.expect("listed").into_inner().leases.iter().map(|lease| lease.id));
        assert_eq!(BTreeSet::from_iter(keys.iter().map(|pair| pair.lease)), leases);
        assert!(leases.contains(&99), "{leases:?}");
    });
}

/// Starts a second server, which runs until the returned sender is dropped.
fn beside(
    new: Settings,
    dir: tempfile::TempDir,
) -> (SocketAddr, tokio::sync::oneshot::Sender<()>, std::thread::JoinHandle<()>) {
    let (tell, told) = std::sync::mpsc::channel();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let run = move || {
        served_with(new, dir, async |running| {
            tell.send(running.client).expect("awaited");
            let _ = stopped.await;
        });
    };
    let thread = std::thread::spawn(run);
    (told.recv().expect("it starts"), stop, thread)
}

#[test]
#[ignore = "slow"]
fn a_copy_follows_revision_by_revision_until_somebody_else_writes_there() {
    let folder = tempfile::tempdir().expect("a directory");
    served(async |running| {
        let connection = running.connect().await;
        live(&connection).await;
        let copy = folder.path().join("copy.db");
        std::fs::write(&copy, saved(connection.clone()).await).expect("written");
        let dir = tempfile::tempdir().expect("a directory");
        import::run(&copy, &settings(dir.path()), Default::default(), &mut |_| ()).expect("imported");
        let new = settings(dir.path());
        let (address, stop, thread) = beside(new, dir);
        let target = ClientOptions { endpoints: vec![address.to_string()], ..ClientOptions::default() };

        let mut kv = connection.kv();
        grant(&connection, 8, 500).await;
        for n in 0..40usize {
            put_leased(&kv, format!("m{:02}", n % 17), "v".repeat(n * 9), if n % 3 == 0 { 8 } else { 7 })
                .await;
        }
        // A range deletion and a lease revocation, each of more keys than the target allows operations.
        connection.delete("m02", "m09").await;
        connection.revoke(8).await;
        let txn = [put_op("z", ""), op(Request::RequestDeleteRange(deletion("k00", ""))), put_op("a", "")];
        kv.txn(txn_of(txn)).await.expect("done");
        connection.compact(45).await;
        let source = source(running);
        let now = std::future::ready(());
        let mirrored =
            soon(mirror::run(&source, &target, three_ops(), now, &mut |_| ())).await.expect("followed");
        assert_eq!(
            mirrored.revision,
            Client::connect(&source).await.expect("there").revision().await.expect("told")
        );
        let there = Connection::new(address).await;
        assert_eq!(seen(there.clone()).await, seen(connection.clone()).await);
        let all = pb::LeaseLeasesRequest {};
        let left = there.lease().lease_leases(all).await.expect("told").into_inner().leases;
        assert_eq!(left.iter().map(|lease| lease.id).collect::<Vec<_>>(), [7]);

        put(&there, "stray", "v").await;
        let ahead = soon(mirror::run(&source, &target, three_ops(), pending(), &mut |_| ())).await;
        assert!(matches!(ahead, Err(MirrorError::Ahead { .. })), "{ahead:?}");
        put(&kv, "other", "v").await;
        let strayed = soon(mirror::run(&source, &target, three_ops(), pending(), &mut |_| ())).await;
        assert!(matches!(strayed, Err(MirrorError::NoCopy { .. })), "{strayed:?}");
        drop(stop);
        thread.join().expect("it ends well");
    });
}

#[test]
#[ignore = "slow"]
fn two_revisions_are_compared_key_by_key() {
    served(async |running| {
        let connection = running.connect().await;
        let kv = connection.kv();
        // More keys than fit in one page.
        for n in 0..1200 {
            put(&kv, format!("a{n:04}"), "v").await;
        }
        let mut from = 0;
        for key in ["b/gone", "b/new again", "b/same", "b/written"] {
            from = put(&kv, key, "v").await;
        }
        connection.delete("b/gone", "").await;
        connection.delete("b/new again", "").await;
        connection.delete("a0000", "a1150").await;
        for key in ["b/new", "b/new again", "b/written", "c"] {
            put(&kv, key, "v").await;
        }
        let client = Client::connect(&source(running)).await.expect("connected");
        let to = client.revision().await.expect("told");
        let mut told = Vec::new();
        let mut each = |change: &Change| {
            told.push(match change {
                Change::Created(after) => format!("+{}", after.key.escape_ascii()),
                Change::Changed(before, after) => {
                    format!("~{} {}", after.key.escape_ascii(), after.version - before.version)
                }
                Change::Deleted(before) => format!("-{}", before.key.escape_ascii()),
            });
        };
        let counts = diff(&client, b"b/", (from, to), &mut each).await.expect("compared");
        assert_eq!(told, ["-b/gone", "+b/new", "~b/new again 0", "~b/written 1"]);
        assert_eq!(counts, Counts { created: 1, changed: 2, deleted: 1 });
        let all = diff(&client, b"", (from, to), &mut |_| ()).await.expect("compared");
        assert_eq!(all, Counts { created: 2, changed: 2, deleted: 1151 });
        let back = diff(&client, b"", (to, from), &mut |_| ()).await.expect("compared");
        assert_eq!(back, Counts { created: 1151, changed: 2, deleted: 2 }, "the same the other way round");
        let error = diff(&client, b"", (from, to + 1), &mut |_| ()).await.expect_err("to come");
        assert!(error.to_string().contains("future revision"), "{error}");
    });
}

/// The unread events exceed the flow-control window.
#[test]
fn a_watch_that_nobody_reads_holds_nothing_else_up() {
    served(async |running| {
        let client = Client::connect(&source(running)).await.expect("there");
        let asked = futures_util::stream::once(std::future::ready(watch_request(watch_of("k", ""))));
        let mut unread = client.watch().watch(asked).await.expect("watched").into_inner();
        unread.message().await.expect("created");
        let kv = running.connect().await.kv();
        for _ in 0..8 {
            put(&kv, "k", "v".repeat(1 << 20)).await;
        }
        assert_eq!(soon(client.revision()).await.expect("told"), 9);
        drop(unread);
    });
}

fn three_ops() -> mirror::MirrorOptions {
    mirror::MirrorOptions { ops_max: 3, ..Default::default() }
}
