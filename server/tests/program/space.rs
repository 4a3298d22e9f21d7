//! `keelson du` and `keelson history`, and the metrics of space, backups and certificates.

use std::net::SocketAddr;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use server_base::protocol::pb::etcdserverpb::CompactionRequest;
use server_base::protocol::pb::keelsonpb::SpaceUsageRequest;
use server_base::settings::Settings;

use crate::common::authority::Authority;
use crate::common::bolt::saved;
use crate::common::clients::keelsonpb::space_client::SpaceClient;
use crate::common::kv::{deletion, put};
use crate::common::program::{Running, keelson, member, port, run_at};
use crate::common::{Connection, local, page, served, served_as, soon, within};

fn run_json(address: SocketAddr, words: &[&str]) -> Value {
    serde_json::from_str(&run_at(address, &[words, &["--json"]].concat()).expect("it works")).expect("JSON")
}

/// Scrapes until `series` has a value that `is_wanted`. Returns that scrape.
async fn until_metric(address: SocketAddr, series: &str, is_wanted: impl Fn(i64) -> bool) -> String {
    let attempt = async || {
        let text = page(address, "GET", "/metrics").await.text;
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        if value.is_some_and(&is_wanted) { Ok(text) } else { Err(format!("{series} is {value:?}")) }
    };
    within(Duration::from_secs(20), attempt).await
}

#[test]
fn du_lists_prefixes_resources_namespaces_and_keys() {
    served(async |running| {
        let address = running.client;
        assert_eq!(run_at(address, &["du"]).as_deref(), Ok("Revision 1: 0 keys, 0 B live, 0 B of history\n"));
        for (key, len) in [
            (&b"/registry/pods/web/a"[..], 100),
            (b"/registry/pods/web/a", 80),
            (b"/registry/deployments/bloated/d", 2017),
            (b"/registry/example.com/widgets/web/w", 5),
            (b"/registry/\x1b[2J\xff/a", 0),
            (b"flat", 6),
        ] {
            soon(put(&address, key, "v".repeat(len))).await;
        }
        let want = r"Revision 7: 5 keys, 2.2 KiB live, 120 B of history

KEYS  LIVE     HISTORY  ERROR  PREFIX
4     2.2 KiB  120 B    -      /registry/
1     10 B     0 B      -      * (no further /)

KEYS  LIVE     HISTORY  ERROR  RESOURCE
1     2.0 KiB  0 B      -      deployments.apps
1     100 B    120 B    -      pods
1     40 B     0 B      -      widgets.example.com
(smaller rows may be missing; see --limit)

KEYS  LIVE     HISTORY  ERROR  API GROUP
1     2.0 KiB  0 B      -      apps
2     117 B    120 B    -      core
1     40 B     0 B      -      example.com

KEYS  LIVE     HISTORY  ERROR  NAMESPACE
1     2.0 KiB  0 B      -      bloated
2     140 B    120 B    -      web

SIZE     VERSION  LARGEST KEYS
2.0 KiB  1        /registry/deployments/bloated/d
100 B    2        /registry/pods/web/a
40 B     1        /registry/example.com/widgets/web/w
";
        assert_eq!(run_at(address, &["du", "--limit=3"]).as_deref(), Ok(want));
        let binary = run_json(address, &["du", "--escaped", r"/registry/\x1b"]);
        assert_eq!(binary["prefixes"]["rows"][0]["name"], r"/registry/\x1b[2J\xff/");
        assert_eq!(run_json(address, &["du", "--kubernetes-prefix=/other"])["resources"]["rows"], json!([]));

        for (words, want) in [
            (&["du", "--limit=1001"][..], "1..=1000"),
            (&["du", "--escaped", r"\q"], "a backslash must begin"),
            (&["du", &"p".repeat(1025)], "the limit is 1024"),
            (&["history", ""], "keelson: KEY must not be empty"),
            (&["history", "a", "--rev=99"], "keelson: --rev 99 is a future revision; omit it"),
        ] {
            assert!(run_at(address, words).is_err_and(|text| text.contains(want)), "{want}");
        }
        let request = SpaceUsageRequest { limit: 1001, ..Default::default() };
        let rejected = soon(SpaceClient::new(Connection::new(address).await).space_usage(request)).await;
        assert_eq!(rejected.expect_err("too many rows").code(), tonic::Code::InvalidArgument);

        let text =
            until_metric(address, r#"keelson_resource_history_bytes{resource="pods"}"#, |bytes| bytes == 120)
                .await;
        let live: Vec<_> = text
            .lines()
            .filter_map(|line| line.strip_prefix("keelson_resource_live_bytes{resource="))
            .collect();
        assert_eq!(
            live,
            [
                r#""deployments.apps"} 2048"#,
                r#""other"} 27"#,
                r#""pods"} 100"#,
                r#""widgets.example.com"} 40"#
            ]
        );
    });
}

#[test]
fn history_lists_versions_with_their_times() {
    let adjust =
        |settings: &mut Settings| settings.wall_clock = || Timestamp::now().as_millisecond().cast_unsigned();
    served_as(adjust, async |running| {
        let (address, began) = (running.client, Timestamp::now().as_millisecond());
        let mut kv = Connection::new(address).await.kv();
        soon(put(&address, b"a", "v")).await;
        soon(put(&address, b"a", "v".repeat(2048))).await;
        soon(kv.delete_range(deletion("a", ""))).await.expect("deleted");
        let history = run_json(address, &["history", "a"]);
        let versions = history["versions"].as_array().expect("a list");
        let changes = versions
            .iter()
            .map(|version| json!([version["revision"], version["change"], version["value_bytes"]]));
        assert_eq!(
            Value::from_iter(changes),
            json!([[4, "delete", 0], [3, "update", 2048], [2, "create", 1]])
        );
        for version in versions {
            let time: Timestamp = version["time"].as_str().expect("a time").parse().expect("RFC 3339");
            assert!((began..=Timestamp::now().as_millisecond()).contains(&time.as_millisecond()), "{time}");
        }
        let text = run_at(address, &["history", "a", "--rev=3", "--limit=1"]).expect("it works");
        assert!(
            text.ends_with(
                "update  2        2.0 KiB  -\n(there are older versions; continue with --rev 2)\n"
            ),
            "{text}"
        );

        soon(put(&address, b"b", "v")).await;
        soon(kv.compact(CompactionRequest { revision: 5, ..Default::default() })).await.expect("compacted");
        let want = "No versions of a\n(history is compacted at revision 5)\n";
        assert_eq!(run_at(address, &["history", "a"]).as_deref(), Ok(want));
    });
}

#[test]
fn a_finished_backup_sets_its_metric() {
    served(async |running| {
        let (address, began) = (running.client, Timestamp::now().as_second());
        let series = |kind| format!("keelson_last_backup_timestamp_seconds{{kind=\"{kind}\"}}");
        until_metric(address, &series("incremental"), |time| time == 0).await;
        let dir = tempfile::tempdir().expect("a directory");
        run_at(address, &["backup", "--to", dir.path().join("backups").to_str().expect("text")])
            .expect("a backup");
        until_metric(address, &series("incremental"), |time| time >= began).await;

        until_metric(address, &series("snapshot"), |time| time == 0).await;
        saved(running.connect().await).await;
        until_metric(address, &series("snapshot"), |time| time >= began).await;
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn the_expiry_of_a_certificate_follows_its_file() {
    let (dir, client, authority) = (tempfile::tempdir().expect("a directory"), port(), Authority::new("ca"));
    let issue = |year| {
        let pair = authority
            .issue("member", "127.0.0.1", |params| params.not_after = rcgen::date_time_ymd(year, 1, 1));
        (pair.write(dir.path(), "member"), rcgen::date_time_ymd(year, 1, 1).unix_timestamp())
    };
    let ((certificate, key), expiry) = issue(2100);
    let mut command = keelson(&member(dir.path(), client, port()));
    let _running =
        Running::ready(command.arg("--peer-cert-file").arg(certificate).arg("--peer-key-file").arg(key));
    let address = local(client);
    let series = r#"keelson_certificate_expiry_timestamp_seconds{certificate="serving",port="peer"}"#;
    until_metric(address, series, |time| time == expiry).await;
    let (_, renewed) = issue(2101);
    until_metric(address, series, |time| time == renewed).await;
}
