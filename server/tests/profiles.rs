//! The CPU profiles of a binary with the feature `pprof`.

#![cfg(feature = "pprof")]

mod common;

use std::io::Read as _;

use bytes::Bytes;
use common::kv::range;
use common::single::Single;
use common::{Connection, exchange, soon};
use flate2::read::GzDecoder;
use http_body_util::{BodyExt as _, Empty};
use prost::Message;
use tokio::net::TcpStream;

/// Some fields of pprof's `profile.proto`.
#[derive(Message)]
struct Profile {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    sample: Vec<Bytes>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "2")]
    name: u64,
}

#[tokio::test]
async fn a_profile_names_functions() {
    let member = Single::start("--enable-pprof");
    let server = member.address;
    let busy = tokio::spawn(async move {
        let mut kv = Connection::new(server).await.kv();
        loop {
            kv.range(range("k", "")).await.expect("read");
        }
    });

    let stream = TcpStream::connect(server).await.expect("it listens");
    let path = "/debug/pprof/profile?seconds=2";
    let answer = soon(exchange(stream, "GET", path, &[("host", "localhost")], Empty::new())).await;
    assert_eq!(answer.status(), 200);
    let packed = soon(answer.into_body().collect()).await.expect("a body").to_bytes();
    busy.abort();
    let mut profile = Vec::new();
    GzDecoder::new(&packed[..]).read_to_end(&mut profile).expect("gzip");
    let profile = Profile::decode(&profile[..]).expect("a profile");
    assert!(!profile.sample.is_empty());
    let names =
        profile.function.iter().filter_map(|function| profile.string_table.get(function.name as usize));
    let names: Vec<&String> = names.collect();
    assert!(names.iter().any(|name| name.contains("tokio")), "{names:?}");
    member.process.end("TERM");
}
