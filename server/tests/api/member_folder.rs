//! Import from a stopped etcd's data directory: its database, and the later entries in its WAL.

use std::path::Path;

use prost::Message;
use server_base::import::{self, Imported};
use server_base::protocol::pb::authpb::{Permission, UserAddOptions};
use server_base::protocol::pb::etcdserverpb as pb;

use crate::common::bolt::{etcd_database, saved, seen};
use crate::common::kv::{deletion, grant, op, put_leased, put_op, put_request};
use crate::common::wal::{WalFile, name};
use crate::common::{served, served_with, settings};

/// The subset of etcd's `InternalRaftRequest` that these tests use.
#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "4")]
    put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete: Option<pb::DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<pb::TxnRequest>,
    #[prost(message, optional, tag = "7")]
    compact: Option<pb::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    grant: Option<pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    revoke: Option<pb::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<pb::AlarmRequest>,
    #[prost(message, optional, tag = "1000")]
    enable: Option<pb::AuthEnableRequest>,
    #[prost(message, optional, tag = "1011")]
    disable: Option<pb::AuthDisableRequest>,
    #[prost(message, optional, tag = "1100")]
    user: Option<pb::AuthUserAddRequest>,
    #[prost(message, optional, tag = "1104")]
    user_role: Option<pb::AuthUserGrantRoleRequest>,
    #[prost(message, optional, tag = "1200")]
    role: Option<pb::AuthRoleAddRequest>,
    #[prost(message, optional, tag = "1203")]
    permission: Option<pb::AuthRoleGrantPermissionRequest>,
    #[prost(message, optional, tag = "7777")]
    unheard_of: Option<pb::AuthEnableRequest>,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    username: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

fn put_entry(key: &str, lease: i64) -> Request {
    Request { put: Some(pb::PutRequest { lease, ..put_request(key, "v") }), ..Request::default() }
}

/// Marks `request` as sent by a user who authenticated at auth revision `revision`.
fn by(username: &str, revision: u64, mut request: Request) -> Request {
    request.header = Some(Header { username: username.to_owned(), auth_revision: revision });
    request
}

/// An etcd database, with the raft index and term of its last applied entry.
struct Database {
    bytes: Vec<u8>,
    index: u64,
    term: u64,
}

/// A database with some history, and a copy of it.
fn database() -> (Database, Vec<u8>) {
    let mut copy = Vec::new();
    served(async |running| {
        let connection = running.connect().await;
        grant(&connection, 7, 1000).await;
        for n in 0..50 {
            put_leased(&connection, format!("k{:02}", n % 13), "v", if n % 5 == 0 { 7 } else { 0 }).await;
        }
        copy = saved(connection).await;
    });
    let (bytes, index, term) = etcd_database(&copy);
    (Database { bytes, index, term }, copy)
}

impl Database {
    /// Writes a data directory whose WAL has `requests` after the database's index. The first `agreed` are
    /// marked committed.
    fn with_log(&self, directory: &Path, requests: &[Vec<u8>], agreed: usize) {
        let mut log = WalFile::after(0);
        log.entry(self.term, self.index, b"in the database");
        for (place, request) in requests.iter().enumerate() {
            log.entry(self.term, self.index + 1 + place as u64, request);
        }
        log.state(self.term, self.index + agreed as u64);
        self.write(directory, &log);
    }

    fn write(&self, directory: &Path, log: &WalFile) {
        let member = directory.join("member");
        std::fs::create_dir_all(member.join("snap")).expect("made");
        std::fs::create_dir_all(member.join("wal")).expect("made");
        std::fs::write(member.join("snap").join("db"), &self.bytes).expect("written");
        std::fs::write(member.join("wal").join(name(0, 0)), log.allocated()).expect("written");
    }
}

fn requests() -> Vec<Request> {
    let txn = |version| pb::TxnRequest {
        compare: vec![pb::Compare {
            key: "k01".into(),
            target_union: Some(pb::compare::TargetUnion::Version(version)),
            ..Default::default()
        }],
        success: vec![put_op("won", "v")],
        failure: vec![
            op(pb::request_op::Request::RequestDeleteRange(deletion("k03", "k05"))),
            op(pb::request_op::Request::RequestPut(put_entry("lost", 8).put.expect("a put"))),
        ],
    };
    vec![
        put_entry("new", 0),
        put_entry("k05", 7),
        Request { delete: Some(deletion("k10", "k12")), ..Request::default() },
        Request { delete: Some(deletion("absent", "")), ..Request::default() },
        Request { grant: Some(pb::LeaseGrantRequest { ttl: 500, id: 8 }), ..Request::default() },
        Request { txn: Some(txn(4)), ..Request::default() },
        Request { txn: Some(txn(99)), ..Request::default() },
        put_entry("on no lease", 9),
        Request {
            compact: Some(pb::CompactionRequest { revision: 40, physical: true }),
            ..Request::default()
        },
        Request { revoke: Some(pb::LeaseRevokeRequest { id: 7 }), ..Request::default() },
        put_entry("k05", 7),
        put_entry("last", 8),
    ]
}

fn encoded(requests: &[Request]) -> Vec<Vec<u8>> {
    requests.iter().map(Message::encode_to_vec).collect()
}

fn import(from: &Path, to: &Path) -> Result<Imported, String> {
    import::run(from, &settings(to), Default::default(), &mut |_| ()).map_err(|error| error.to_string())
}

#[test]
fn the_end_of_the_log_is_what_clients_did() {
    let (database, copy) = database();
    let folder = tempfile::tempdir().expect("a directory");
    std::fs::write(folder.path().join("copy.db"), copy).expect("written");
    // For the expected state, send the same requests to a store imported from the snapshot.
    let dir = tempfile::tempdir().expect("a directory");
    import(&folder.path().join("copy.db"), dir.path()).expect("imported");
    let mut want = Vec::new();
    served_with(settings(dir.path()), dir, async |running| {
        let connection = running.connect().await;
        let (mut kv, mut leases) = (connection.kv(), connection.lease());
        for Request { put, delete, txn, compact, grant, revoke, .. } in requests() {
            // Some requests are meant to fail.
            if let Some(put) = put {
                _ = kv.put(put).await;
            } else if let Some(delete) = delete {
                kv.delete_range(delete).await.expect("deleted");
            } else if let Some(txn) = txn {
                kv.txn(txn).await.expect("done");
            } else if let Some(compact) = compact {
                kv.compact(compact).await.expect("compacted");
            } else if let Some(grant) = grant {
                leases.lease_grant(grant).await.expect("granted");
            } else if let Some(revoke) = revoke {
                leases.lease_revoke(revoke).await.expect("revoked");
            }
        }
        want = seen(connection).await;
    });
    let etcd = folder.path().join("etcd");
    // With a single voter, every entry in the WAL counts, whatever the recorded commit index.
    for agreed in [12, 3] {
        database.with_log(&etcd, &encoded(&requests()), agreed);
        let dir = tempfile::tempdir().expect("a directory");
        let imported = import(&etcd, dir.path()).expect("imported");
        assert_eq!((imported.entries, imported.leases), (12, 1));
        served_with(settings(dir.path()), dir, async |running| {
            let connection = running.connect().await;
            assert_eq!(seen(connection.clone()).await, want);
            running.restart().await;
            assert_eq!(seen(running.connect().await).await, want, "also after a restart");
        });
    }
}

#[test]
fn users_may_do_in_the_log_what_etcd_let_them() {
    let (database, _) = database();
    let named = |name: &str| name.to_owned();
    let user = |name: &str| {
        let options = Some(UserAddOptions { no_password: true });
        let user = pb::AuthUserAddRequest { name: named(name), options, ..Default::default() };
        Request { user: Some(user), ..Request::default() }
    };
    let grant = |user: &str, role: &str| {
        let grant = pb::AuthUserGrantRoleRequest { user: named(user), role: named(role) };
        Request { user_role: Some(grant), ..Request::default() }
    };
    let perm = Some(Permission { perm_type: 1, key: "a".into(), range_end: "b".into() });
    let permission = pb::AuthRoleGrantPermissionRequest { name: named("r"), perm };
    let enable = || Request { enable: Some(pb::AuthEnableRequest {}), ..Request::default() };
    let disable = || Request { disable: Some(pb::AuthDisableRequest {}), ..Request::default() };
    let revoke = || Request { revoke: Some(pb::LeaseRevokeRequest { id: 7 }), ..Request::default() };
    let requests = [
        enable(),
        put_entry("a0 nobody is root yet", 0),
        user("root"),
        grant("root", "root"),
        user("bob"),
        Request { role: Some(pb::AuthRoleAddRequest { name: named("r") }), ..Request::default() },
        Request { permission: Some(permission), ..Request::default() },
        grant("bob", "r"),
        enable(),
        // The auth revision is 7.
        put_entry("a! nobody", 0),
        by("bob", 7, put_entry("a1 bob", 0)),
        by("bob", 7, put_entry("c! bob may not", 0)),
        by("bob", 7, put_entry("a! bob may not touch what the lease holds", 7)),
        by("bob", 7, revoke()),
        by("bob", 7, disable()),
        by("bob", 7, user("eve")),
        by("root", 7, put_entry("c2 root", 7)),
        by("root", 2, user("eve")),
        by("root", 7, put_entry("a! root, before eve came", 0)),
        by("bob", 8, put_entry("a3 bob", 0)),
        disable(),
        by("root", 8, disable()),
        put_entry("c4 anybody", 0),
    ];
    let folder = tempfile::tempdir().expect("a directory");
    database.with_log(folder.path(), &encoded(&requests), requests.len());
    let dir = tempfile::tempdir().expect("a directory");
    import(folder.path(), dir.path()).expect("imported");
    served_with(settings(dir.path()), dir, async |running| {
        // Authentication is off.
        let found = running.connect().await.read("a", "d").await.kvs;
        let found: Vec<_> = found.iter().map(|pair| String::from_utf8_lossy(&pair.key)).collect();
        assert_eq!(found, ["a0 nobody is root yet", "a1 bob", "a3 bob", "c2 root", "c4 anybody"]);
    });
}

#[test]
#[allow(clippy::disallowed_methods, reason = "etcd's file, locked as etcd does")]
fn what_cannot_be_moved_in_is_refused_and_leaves_nothing() {
    let (database, _) = database();
    let folder = tempfile::tempdir().expect("a directory");
    let etcd = folder.path();
    let refused = |want: &str| {
        let dir = tempfile::tempdir().expect("a directory");
        let refused = import(etcd, dir.path()).expect_err(want);
        assert!(refused.contains(want), "{want}: {refused}");
        assert_eq!(std::fs::read_dir(dir.path()).expect("there").count(), 0, "{want}: nothing was written");
    };
    refused("member/snap/db is missing");

    let unheard_of = Request { unheard_of: Some(pb::AuthEnableRequest {}), ..Request::default() };
    database.with_log(etcd, &encoded(&[put_entry("a", 0), unheard_of]), 2);
    refused("is a request of an unknown type. To apply it");
    database.with_log(etcd, &[b"\x12\x03PUT\x1a\x04/1/a".to_vec()], 1);
    refused("is an etcd v2 API request");

    let add_voter = [0x10, 0, 0x18, 9];
    let mut log = WalFile::after(0);
    log.entry(database.term, database.index, b"x").entry_of(1, database.term, database.index + 1, &add_voter);
    log.entry(database.term, database.index + 2, &put_entry("a", 0).encode_to_vec());
    log.state(database.term, database.index + 1);
    database.write(etcd, &log);
    refused("is not known to be committed");
    log.state(database.term, database.index + 2);
    database.write(etcd, &log);
    let dir = tempfile::tempdir().expect("a directory");
    import(etcd, dir.path()).expect("it is agreed on");

    let full = pb::AlarmRequest { action: 1, member_id: 1, alarm: pb::AlarmType::Corrupt as i32 };
    let alarm = Request { alarm: Some(full), ..Request::default() };
    database.with_log(etcd, &encoded(&[alarm, put_entry("a", 0)]), 2);
    refused("blocked by a CORRUPT alarm");

    database.with_log(etcd, &[], 0);
    let db = etcd.join("member").join("snap").join("db");
    let running = std::fs::File::open(&db).expect("there");
    running.lock().expect("as etcd does");
    refused("in use by a running etcd");
    drop(running);

    let replaced = |from: &[u8], to: &[u8]| {
        let mut bytes = database.bytes.clone();
        let at = bytes.windows(from.len()).rposition(|window| window == from).expect("it is there");
        bytes[at..at + to.len()].copy_from_slice(to);
        std::fs::write(&db, bytes).expect("written");
    };
    replaced(b"alarm", b"alarx");
    refused("unknown bucket");
    replaced(b"storageVersion3.", b"storageVersion4.");
    refused("a version of etcd newer than 3.7");
    replaced(b"term", b"torm");
    refused("written by etcd 3.4 or older");
    std::fs::write(&db, &database.bytes[..database.bytes.len() / 2]).expect("written");
    refused("is corrupt");

    std::fs::remove_dir_all(etcd.join("member").join("wal")).expect("removed");
    std::fs::write(&db, &database.bytes).expect("written");
    refused("set --wal-dir as it was set for etcd");
}
