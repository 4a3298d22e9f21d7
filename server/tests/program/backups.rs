//! `backup`, `restore` and `check` from the command line, on a directory and on a mock of S3.
//! `scripts/tests/compat/s3.sh` uses a real server.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, get};
use parking_lot::Mutex;

use crate::commands::{mock, run};
use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::program::keelson;
use crate::common::{served, soon};
use crate::encrypted_backups::{contains, keygen};

type Objects = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

async fn list(State(objects): State<Objects>, Query(query): Query<HashMap<String, String>>) -> String {
    let prefix = query.get("prefix").map_or("", String::as_str);
    let entry = |(key, bytes): (&String, &Vec<u8>)| {
        let (len, time) = (bytes.len(), "2026-01-01T00:00:00.000Z");
        format!(
            "<Contents><Key>{key}</Key><Size>{len}</Size><LastModified>{time}</LastModified><ETag>{}</ETag>\
             <StorageClass>STANDARD</StorageClass></Contents>",
            crc32fast::hash(bytes)
        )
    };
    let entries: String =
        objects.lock().iter().filter(|(key, _)| key.starts_with(prefix)).map(entry).collect();
    format!("<ListBucketResult>{entries}</ListBucketResult>")
}

async fn object(
    State(objects): State<Objects>,
    method: Method,
    Path(key): Path<String>,
    Query(query): Query<HashMap<String, String>>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    if !headers["authorization"].to_str().unwrap().contains("Credential=good/") {
        return (StatusCode::FORBIDDEN, "InvalidAccessKeyId").into_response();
    }
    let mut objects = objects.lock();
    let part = |number: &str| format!("parts/{key}/{number:0>5}");
    match method {
        Method::PUT => {
            _ = objects.insert(query.get("partNumber").map_or(key.clone(), |n| part(n)), body.to_vec())
        }
        Method::POST if query.contains_key("uploads") => {
            return "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>"
                .into_response();
        }
        Method::POST => {
            let whole =
                (1..).map_while(|n| objects.remove(&part(&n.to_string()))).collect::<Vec<_>>().concat();
            objects.insert(key, whole);
            return "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>"
                .into_response();
        }
        Method::DELETE if key.starts_with("undeletable/") => return StatusCode::FORBIDDEN.into_response(),
        Method::DELETE => _ = objects.remove(&key),
        _ => {
            let Some(bytes) = objects.get(&key) else { return StatusCode::NOT_FOUND.into_response() };
            let Some(range) = headers.get("range") else { return bytes.clone().into_response() };
            let (first, last) = range.to_str().unwrap().trim_start_matches("bytes=").split_once('-').unwrap();
            let range = [("content-range", format!("bytes {first}-{last}/{}", bytes.len()))];
            let bytes = bytes[first.parse().unwrap()..=last.parse().unwrap()].to_vec();
            return (StatusCode::PARTIAL_CONTENT, range, bytes).into_response();
        }
    }
    [("etag", "1")].into_response()
}

/// A mock of S3 with one bucket, `bucket`.
fn s3(objects: &Objects) -> Router {
    let routes = Router::new().route("/bucket", get(list)).route("/bucket/{*key}", any(object));
    routes.layer(DefaultBodyLimit::disable()).with_state(Arc::clone(objects))
}

#[track_caller]
pub(crate) fn expect((succeeded, text): (bool, String), want: Result<&str, &str>) {
    assert!(succeeded == want.is_ok() && text.contains(want.unwrap_or_else(|want| want)), "{want:?}: {text}");
}

#[test]
fn backups_go_to_s3_and_come_back() {
    let objects = Objects::default();
    let port = mock(s3(&objects));
    let (dir, endpoint) = (tempfile::tempdir().unwrap(), format!("http://127.0.0.1:{port}"));
    let with_key = |id: &str, args: &str| {
        let variables = [
            ("AWS_ENDPOINT_URL", &*endpoint),
            ("AWS_METADATA_ENDPOINT", &*endpoint),
            ("AWS_ACCESS_KEY_ID", id),
            ("AWS_SECRET_ACCESS_KEY", id),
            // This simulates a machine without CA certificates.
            ("SSL_CERT_FILE", "/dev/null"),
        ];
        run(&args.split(' ').collect::<Vec<_>>(), &variables)
    };
    let keelson = |args: &str| with_key("good", args);
    let named =
        |part: &str| objects.lock().keys().filter(|key| key.contains(part)).cloned().collect::<Vec<_>>();
    objects.lock().insert("main/notes.txt".to_owned(), Vec::new());
    served(async |running| {
        let connection = running.connect().await;
        let backup = format!("backup --to s3://bucket/main --keep 2 --endpoints {}", running.client);
        expect(with_key("wrong", &backup), Err("InvalidAccessKeyId"));
        expect(with_key("", &backup), Err("no AWS credentials found"));
        for (key, want) in [("a", "to 2,"), ("b", "to 3,"), ("c", "old backups removed: 1\n")] {
            soon(put(&connection, key, "v".repeat(500))).await;
            expect(keelson(&backup), Ok(want));
        }
        assert_eq!((named(".backup").len(), named("LOCK").len(), named("notes").len()), (2, 0, 1));

        let lock = format!("main/LOCK-{:032}", 0);
        objects.lock().insert(lock.clone(), Vec::new());
        expect(keelson(&backup), Err("another backup is running"));
        assert_eq!(named("LOCK"), [lock]);

        connection.delete("b", "").await;
        let put_back = format!("restore --from s3://bucket/main --endpoints {} --prefix", running.client);
        expect(keelson(&format!("{put_back} b")), Ok("1 recreated"));
        expect(keelson(&format!("{put_back} /b")), Err("no key with the prefix \"/b\""));

        keygen(dir.path(), "key");
        let key = dir.path().join("key").display().to_string();
        let encrypted = format!("{} --recipients-file {key}.pub", backup.replace("main", "enc"));
        expect(keelson(&encrypted), Ok("encrypted"));
        let shared = named("Z.age");
        expect(keelson(&encrypted), Ok("removed: 0"));
        expect(keelson(&encrypted), Ok("removed: 1"));
        assert!(named("Z.age").iter().any(|name| shared.contains(name)), "files of the first are reused");
        assert!(named("enc/").iter().all(|name| !contains(&objects.lock()[name], "vvvvvvvv")));
        expect(
            keelson(&format!("backup --to s3://bucket/enc --check --identity {key}")),
            Ok("no corruption"),
        );
        expect(
            keelson(&format!("restore --from s3://bucket/enc --identity {key} --data-dir {key}.data")),
            Ok("up to revision 6"),
        );
    });
    objects.lock().retain(|name, _| !name.contains("LOCK"));
    served(async |emptied| {
        let before = named("main/");
        let backup = format!("backup --to s3://bucket/main --keep 1 --endpoints {}", emptied.client);
        expect(keelson(&backup), Err("does not continue the data"));
        assert_eq!(named("main/"), before);
    });
    let data = dir.path().join("new/data").display().to_string();
    expect(
        keelson(&format!("restore --from s3://bucket/main --at 3 --data-dir {data}")),
        Ok("2 changes up to revision 3"),
    );
    expect(keelson(&format!("check {data}")), Ok("revision 3"));
    expect(keelson(&format!("restore --from s3://bucket/other --data-dir {data}2")), Err("no backup found"));
    expect(keelson("check s3://bucket/main"), Ok("all intact"));
    let corrupted = named(".tab").remove(0);
    objects.lock().get_mut(&corrupted).unwrap()[20] ^= 1;
    expect(keelson("check s3://bucket/main"), Err(&corrupted["main/".len()..]));
    expect(keelson("backup --to gs://bucket/main"), Err("unsupported URL scheme"));
    assert!(!std::path::Path::new("s3:").exists() && !std::path::Path::new("gs:").exists());
}

/// Starts a mock of S3 that reports each request's method and path. Returns the variables that select it.
fn observed_s3(objects: &Objects) -> ([(&'static str, String); 4], crossbeam_channel::Receiver<String>) {
    let (sender, requests) = crossbeam_channel::unbounded();
    let observe = axum::middleware::map_request(move |request: axum::extract::Request| {
        _ = sender.send(format!("{} {}", request.method(), request.uri().path()));
        async { request }
    });
    let port = mock(s3(objects).layer(observe));
    let variables = [
        ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{port}")),
        ("AWS_ACCESS_KEY_ID", "good".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "good".to_owned()),
        ("SSL_CERT_FILE", "/dev/null".to_owned()),
    ];
    (variables, requests)
}

#[test]
#[ignore = "slow"]
fn a_backup_reads_neither_each_entry_nor_each_shared_file_in_s3() {
    let (objects, dir) = (Objects::default(), tempfile::tempdir().unwrap());
    let (variables, requests) = observed_s3(&objects);
    let variables = variables.each_ref().map(|(name, value)| (*name, value.as_str()));
    keygen(dir.path(), "key");
    served(async |running| {
        let connection = running.connect().await;
        for to in ["plain".to_owned(), format!("enc --recipients-file {}/key.pub", dir.path().display())] {
            let backup = format!("backup --keep 100 --endpoints {} --to s3://bucket/{to}", running.client);
            let backup: Vec<_> = backup.split(' ').collect();
            objects.lock().clear();
            soon(put(&connection, "a", "v".repeat(500))).await;
            expect(run(&backup, &variables), Ok("removed: 0"));
            let entry = objects.lock().clone().into_iter().find(|(name, _)| name.ends_with(".backup"));
            let (name, entry) = entry.unwrap();
            objects.lock().extend((1..100).map(|n| (format!("{name}.{n}.backup"), entry.clone())));
            let mut sent = Vec::new();
            for _ in 0..2 {
                soon(put(&connection, "b", "v".repeat(500))).await;
                expect(run(&backup, &variables), Ok("removed: 1"));
                sent = requests.try_iter().collect();
            }
            // Two listings, the index, the last entry, and one shared file.
            let reads = sent.iter().filter(|request| request.starts_with("GET")).count();
            assert!(reads <= 5 && sent.len() < 50, "{sent:#?}");
        }
    });
}

#[test]
fn the_lock_in_s3_is_removed_after_a_signal_or_else_reported() {
    let objects = Objects::default();
    let (variables, requests) = observed_s3(&objects);
    let variables = variables.each_ref().map(|(name, value)| (*name, value.as_str()));
    served(async |running| {
        let endpoints = format!("--endpoints={}", running.client);
        for (signal, code) in [("-INT", 130), ("-TERM", 143)] {
            // A request of the previous process must not pass for this one's.
            requests.try_iter().for_each(drop);
            let slow = ["backup", "--to=s3://bucket/main", "--rate=1KiB", &endpoints];
            let mut child = keelson(&[]).args(slow).envs(variables).spawn().unwrap();
            let next = || requests.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
            while !next().starts_with("PUT /bucket/main/LOCK") {}
            std::process::Command::new("kill").args([signal, &child.id().to_string()]).status().unwrap();
            // The backup may also notice first that its lock is gone.
            assert!([Some(code), Some(1)].contains(&child.wait().unwrap().code()));
            assert!(!objects.lock().keys().any(|name| name.contains("LOCK")));
        }
        let backup = ["backup", "--to=s3://bucket/undeletable", &endpoints];
        expect(run(&backup, &variables), Ok("warning: cannot remove the lock"));
    });
}

#[test]
fn check_reads_every_backup_in_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    served(async |running| {
        for key in ["a", "b"] {
            soon(put(&running.client, key, "v".repeat(500))).await;
            expect(
                run(&["backup", "--to", path, "--endpoints", &running.client.to_string()], &[]),
                Ok("copied"),
            );
        }
    });
    expect(run(&["check", path], &[]), Ok("backups: 2,"));
    let target = tempfile::tempdir().unwrap();
    let [file, data, other] =
        ["member.yaml", "data", "other"].map(|it| target.path().join(it).display().to_string());
    std::fs::write(&file, format!("data-dir: {data}\n")).unwrap();
    let restore = ["restore", "--from", path, "--at", "now", "--config-file", &file, "--data-dir", &other];
    expect(run(&restore, &[]), Ok("warning: ignoring --data-dir,"));
    expect(run(&["check", &data], &[]), Ok("revision 3"));
    expect(run(&["inspect", path], &[]), Err("keelson backup --list"));

    // A file that only the older backup has.
    let names =
        std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let older = names.filter(|name| name.ends_with("-CURRENT")).min().unwrap();
    std::fs::remove_file(dir.path().join(&older)).unwrap();
    expect(run(&["backup", "--to", path, "--check"], &[]), Ok("no corruption found"));
    expect(run(&["check", path], &[]), Err(&format!("corrupt: {older}")));
    expect(run(&["check", path, "--json"], &[]), Err("\"whole\": false"));
}

#[test]
fn errors_show_no_credentials() {
    let reject = async |Path(bucket): Path<String>, headers: HeaderMap| {
        let token = headers["x-amz-security-token"].to_str().unwrap();
        let body = if bucket.starts_with("xml") {
            format!(
                "<Error><Code>Expired</Code><Message>bad {token}</Message><Token-0>{token}</Token-0></Error>"
            )
        } else {
            format!("Expired: {}", token.replace('/', "%2F"))
        };
        (StatusCode::FORBIDDEN, body)
    };
    let endpoint =
        format!("http://id:HIDDEN@127.0.0.1:{}", mock(Router::new().route("/{*bucket}", any(reject))));
    let variables = [
        ("AWS_ENDPOINT_URL", &*endpoint),
        ("AWS_METADATA_ENDPOINT", &*endpoint),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "HIDDEN-KEY"),
        ("AWS_SESSION_TOKEN", "a/HIDDEN-TOKEN"),
        ("ETCDCTL_ENDPOINTS", &*endpoint),
    ];
    for (args, want) in [
        ("backup --to s3://xml/x", "Expired: bad ***"),
        ("check s3://text/x", "Expired: ***"),
        ("backup --to id:HIDDEN@127.0.0.1/x", "remote location"),
        ("backup --help", "ETCDCTL_ENDPOINTS"),
        ("versions", "invalid endpoint"),
        ("versions --endpoints id:HIDDEN@127.0.0.1:1", "invalid endpoint"),
        (&format!("--listen-client-urls {endpoint}/path"), "listen-client-urls"),
    ] {
        let (_, text) = run(&args.split(' ').collect::<Vec<_>>(), &variables);
        assert!(text.contains(want) && !text.contains("HIDDEN"), "{args}: {text}");
    }
}

#[test]
fn an_s3_prefix_with_a_comment_is_rejected_unless_it_has_backups() {
    let objects = Objects::default();
    let url = format!("http://127.0.0.1:{}", mock(s3(&objects)));
    let variables = [
        ("AWS_ENDPOINT_URL", &*url),
        ("AWS_ACCESS_KEY_ID", "good"),
        ("AWS_SECRET_ACCESS_KEY", "made-up"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    let members = Hosts::with_topology("").found(1);
    let endpoints = format!("--endpoints={}", members.address(0));
    let backup = |to| run(&["backup", &endpoints, "--to", to], &variables);
    expect(backup("s3://bucket/main # offsite"), Err("comment"));
    assert!(objects.lock().is_empty());

    expect(backup("s3://bucket/main"), Ok("revisions"));
    let stored = std::mem::take(&mut *objects.lock());
    objects
        .lock()
        .extend(stored.into_iter().map(|(key, bytes)| (key.replacen("main", "main # offsite", 1), bytes)));
    expect(backup("s3://bucket/main # offsite"), Ok("revisions"));
}
