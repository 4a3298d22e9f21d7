//! `keelson sets`, run against processes: three members grow to six, and shrink again.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use server_base::protocol::pb::etcdserverpb::{CompactionRequest, PutRequest};

use crate::common::hosts::Hosts;
use crate::common::kv::range;
use crate::common::program::{keelson, outcome};
use crate::common::scrape::Scrape;
use crate::common::{Connection, soon, within};

/// What a command prints on stdout and stderr, as `Ok` if it succeeds.
fn run(endpoint: SocketAddr, words: &str) -> Result<String, String> {
    let (succeeded, text) =
        outcome(keelson(&[]).args(words.split(' ')).arg(format!("--endpoints={endpoint}")).output());
    if succeeded { Ok(text) } else { Err(text) }
}

/// Each command must succeed or fail as it says, and print its text.
fn check(endpoint: SocketAddr, steps: &[(&str, Result<&str, &str>)]) {
    for (words, want) in steps {
        match (run(endpoint, words), want) {
            (Ok(text), Ok(part)) | (Err(text), Err(part)) if text.contains(part) => {}
            (outcome, _) => panic!("{words}: expected {want:?}, got {outcome:?}"),
        }
    }
}

/// Repeats a command until it succeeds and prints `part`.
async fn until(endpoint: SocketAddr, words: &str, part: &str) -> String {
    let attempt = async || match run(endpoint, words) {
        Ok(text) if text.contains(part) => Ok(text),
        outcome => Err(format!("{words} does not print {part}: {outcome:?}")),
    };
    within(Duration::from_secs(30), attempt).await
}

#[tokio::test]
#[ignore = "slow"]
async fn three_members_grow_to_six_and_shrink_again() {
    let mut members = Hosts::with_topology("").found(3);
    let (old, new) = (members.address(0), members.address(4));
    let mut kv = Connection::new(old).await.kv();
    let put = |key: String| PutRequest { key: key.into(), value: vec![7; 600].into(), ..Default::default() };
    for key in (0..10).flat_map(|n| [format!("a{n}"), format!("m{n}")]) {
        soon(kv.put(put(key))).await.expect("a put");
    }
    let all = range("a", "z");
    let before = soon(kv.range(all.clone())).await.expect("a list").into_inner().kvs;

    until(old, "sets pause", "Moves are paused").await;
    let [d, e, f, g] = [3, 4, 5, 6].map(|n| members.peer_url(n));
    let add = format!("sets add m3={d} m4={e} m5={f}");
    check(
        old,
        &[
            ("sets", Ok("of 2.0 GiB (0 %)  active")),
            (&format!("sets add m3={d} m4={e}"), Err("3 or 5 members, not 2")),
            (&format!("sets add m3={d},m4={e},m5={f}"), Err("separate members with spaces")),
            (&format!("sets add m3={d} m0={e} m5={f}"), Err("two members would be named m0")),
            (&format!("sets add m3={d} m4={d} m5={f}"), Err("URLs already exists")),
            (&format!("sets add {d}"), Err("expected a name")),
            ("sets rate 5", Err("at least 1024 bytes")),
            ("sets drain 1", Err("no replica set 1")),
        ],
    );
    // The command fails until the members have been connected for a while.
    until(old, &add, "added to set 1").await;
    let added: Value = serde_json::from_str(&until(old, &format!("{add} --json"), "").await).expect("JSON");
    check(old, &[("sets", Ok("Set 1 gets its first group once"))]);
    let flags = |n: usize| {
        serde_json::from_value::<Vec<String>>(added["members"][n]["flags"].clone()).expect("flags").join(" ")
    };
    for n in 3..6 {
        let flags = format!("{} {}", members.local_flags(n), flags(n - 3));
        members.spawn_command(n, &mut members.keelson(&flags));
    }
    members.until_serving(&[3, 4, 5]);
    until(old, "sets --json", r#""groups":[2]"#).await;

    check(new, &[("ranges split --at m", Ok("m              the end  1"))]);
    // The count comes from a member of set 0, which may apply the split later.
    until(new, "ranges", "m              the end  1      10").await;
    check(
        new,
        &[
            ("ranges move m --to 2", Ok("is queued; follow it with: keelson sets moves --wait")),
            ("sets moves", Ok("m     the end  0           1           2      0")),
        ],
    );
    let scrape = Scrape::of(new).await;
    for name in ["keelson_set_id", "keelson_set_moves", "keelson_set_moves_paused"] {
        assert_eq!(scrape.value(name), 1.0, "{name}");
    }
    assert!(scrape.select(r#"keelson_group_bytes{group="1"}"#).is_empty(), "it is in the other set");
    check(
        old,
        &[
            ("sets cancel", Ok("No moves.")),
            ("sets rate 4KiB", Ok("their limit is 4.0 KiB/s")),
            ("sets resume", Ok("limited to 4.0 KiB/s")),
            ("ranges move m --to 2 --wait", Ok("m              the end  2      10")),
            ("sets moves --wait", Ok("No moves.")),
            ("groups --json", Ok(r#""group":2,"keys":10"#)),
            ("sets remove 1", Err("drain it first")),
            ("sets rate 1MiB", Ok("1.0 MiB/s")),
        ],
    );
    until(old, "sets add-group 1", "Group 3 added to set 1").await;
    until(old, &format!("sets add-member 1 m6={g} --learner"), "--name=m6").await;
    check(
        old,
        &[
            ("sets drain 1 --wait", Ok("can be removed after a compaction at revision 22")),
            ("sets remove 1", Err("etcdctl compact 22")),
        ],
    );
    let listed = soon(Connection::new(new).await.kv().range(all.clone())).await;
    assert_eq!(listed.expect("a list").into_inner().kvs, before);

    soon(kv.put(put("z".to_owned()))).await.expect("a put");
    soon(kv.compact(CompactionRequest { revision: 22, physical: false })).await.expect("a compaction");
    check(old, &[("sets", Ok("removable"))]);
    assert_eq!(until(old, "sets remove 1 --json", r#""keys":21"#).await.lines().count(), 1);
    assert_eq!(soon(kv.range(all)).await.expect("a list").into_inner().kvs, before);
}
