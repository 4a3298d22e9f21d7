//! Backups from a mock endpoint that sends invalid file lists.

use std::convert::Infallible;
use std::path::Path;

use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use server_base::client::ClientOptions;
use server_base::protocol::checkpoints::{IS_CONFIRMED, IS_INTACT, VERIFIES};
use server_base::protocol::codec::CountingCodec;
use server_base::protocol::pb::keelsonpb as pb;
use server_tools::backup::{Catalogue, SaveOptions, save_cluster};
use tokio::net::TcpListener;
use tonic::{Request, Response, Status, Streaming};

use crate::common::{connect, soon};

const DATA: &[u8] = b"overwritten";

/// Serves `Backups.Checkpoint` alone.
async fn serve(
    file: pb::CheckpointFile,
    request: http::Request<Incoming>,
) -> http::Response<tonic::body::Body> {
    if request.uri().path() != "/keelsonpb.Backups/Checkpoint" {
        return Status::unimplemented("").into_http();
    }
    let service = tower::service_fn(move |request| std::future::ready(Ok(checkpoint(file.clone(), request))));
    tonic::server::Grpc::new(CountingCodec::default()).streaming(service, request).await
}

/// Lists one file, and sends [`DATA`] for it. It confirms neither the file nor a quorum.
fn checkpoint(
    file: pb::CheckpointFile,
    request: Request<Streaming<pb::CheckpointRequest>>,
) -> Response<BoxStream<'static, Result<pb::CheckpointResponse, Status>>> {
    let list = pb::CheckpointResponse { files: vec![file], ..Default::default() };
    let respond = move |request: Result<pb::CheckpointRequest, Status>| {
        let data = match request?.file {
            file if file.is_empty() => return Ok(list.clone()),
            file if file.ends_with(IS_CONFIRMED) || file.ends_with(IS_INTACT) => &[0],
            _ => DATA,
        };
        let crc = crc32fast::hash(data);
        Ok(pb::CheckpointResponse { data: data.into(), ends: true, crc, ..Default::default() })
    };
    let mut response = Response::new(request.into_inner().map(respond).boxed());
    response.metadata_mut().insert(VERIFIES, 1.into());
    response
}

/// A listed file with the length of [`DATA`].
fn file(name: &str, content: &str) -> pb::CheckpointFile {
    pb::CheckpointFile { name: name.to_owned(), bytes: DATA.len() as u64, content: content.to_owned() }
}

/// The error of a backup into `directory` from an endpoint that lists `file`.
async fn rejected(directory: &Path, file: pb::CheckpointFile) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        let (socket, _) = listener.accept().await.expect("a client");
        let service =
            hyper::service::service_fn(move |request| serve(file.clone(), request).map(Ok::<_, Infallible>));
        http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(socket), service).await
    });
    let client = connect(address).await;
    let mut catalogue = Catalogue::open(directory).expect("a directory");
    // The mock reports no quorum.
    let how = SaveOptions { allows_stale: true, ..Default::default() };
    let saved =
        soon(save_cluster(&client, &ClientOptions::default(), &mut catalogue, &how, &mut |_| ())).await;
    saved.expect_err("no backup").to_string()
}

#[tokio::test]
async fn an_endpoint_cannot_choose_which_file_is_written() {
    const OLDER: &str = "20200101T000000.000Z-CURRENT";
    let root = tempfile::tempdir().expect("a directory");
    let directory = root.path().join("backups");
    std::fs::create_dir(&directory).expect("created");
    let precious = [root.path().join("outside.txt"), directory.join("notes"), directory.join(OLDER)];
    precious.iter().for_each(|path| std::fs::write(path, "precious").expect("written"));
    for (name, content) in [
        ("a", "../outside.txt"),
        ("a", precious[0].to_str().expect("text")),
        ("../outside.txt", ""),
        ("a", "notes"),
        ("a", "LOCK"),
        ("CURRENT", OLDER),
        ("a.backup", ""),
    ] {
        let file = file(name, content);
        let error = rejected(&directory, file).await;
        assert!(error.contains("invalid file name"), "{name} as {content}: {error}");
        for path in &precious {
            assert_eq!(std::fs::read_to_string(path).expect("kept"), "precious", "{name} as {content}");
        }
        let counts = [root.path(), &directory].map(|path| std::fs::read_dir(path).expect("listed").count());
        assert_eq!(counts, [2, 3], "{name} as {content}: only the lock is new");
    }
}

#[tokio::test]
async fn a_file_must_have_its_listed_length() {
    let directory = tempfile::tempdir().expect("a directory");
    for bytes in [3, 300] {
        let file = pb::CheckpointFile { bytes, ..file("CURRENT", "") };
        let error = rejected(directory.path(), file).await;
        assert!(error.contains(&format!("is not {bytes} bytes long")), "{error}");
    }
}

#[tokio::test]
async fn a_file_of_an_older_backup_is_not_replaced_by_other_content() {
    const TABLE: &str = "0badcafe-00000012.tab";
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join(TABLE), "precious").expect("written");
    let entry = serde_json::json!({
        "format": 1, "made_ms": 0, "changed_ms": 0, "cluster_id": 0, "revision": 1, "oldest": 1,
        "files": [{"name": "00000012.tab", "stored": TABLE, "bytes": 8, "crc": crc32fast::hash(b"precious")}],
    });
    let disk = engine::disk::DirDisk::open(directory.path()).expect("opened");
    raft::sealed_json::store(&disk, "19700101T000000.000Z.backup", &entry).expect("written");
    drop(disk);
    let file = file("00000012.tab", TABLE);
    let error = rejected(directory.path(), file).await;
    assert!(error.contains("CURRENT"), "it is copied, and then found to be no store: {error}");
    assert_eq!(std::fs::read_to_string(directory.path().join(TABLE)).expect("kept"), "precious");
}
