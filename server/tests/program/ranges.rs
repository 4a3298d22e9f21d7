//! `keelson ranges` and `keelson groups`, run against a member with three raft groups.

use std::time::Duration;

use raft::Division;
use serde_json::Value;

use crate::common::kv::put;
use crate::common::program::run_at;
use crate::common::scrape::Scrape;
use crate::common::{Running, served_with, settings, soon, within};

/// Runs the command. With `Ok(part)` it must succeed and have `part` in stdout; with `Err(part)` it must fail
/// and have `part` in stderr.
fn check(running: &Running, words: &str, want: Result<&str, &str>) {
    match (run_at(running.client, &Vec::from_iter(words.split(' '))), want) {
        (Ok(text), Ok(part)) | (Err(text), Err(part)) if text.contains(part) => {}
        (outcome, _) => panic!("{words}: expected {want:?}, got {outcome:?}"),
    }
}

/// Repeats the command until it succeeds and prints `part`.
async fn until(running: &Running, words: &str, part: &str) -> String {
    let attempt = async || match run_at(running.client, &Vec::from_iter(words.split(' '))) {
        Ok(text) if text.contains(part) => Ok(text),
        outcome => Err(format!("{words} does not print {part}: {outcome:?}")),
    };
    within(Duration::from_secs(30), attempt).await
}

#[test]
fn ranges_are_shown_and_changed_by_hand() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut settings = settings(dir.path());
    let origin = settings.bootstrap.as_mut().expect("it founds a cluster");
    origin.division = Division { groups: 3, boundaries: ["b", "c", "d"].map(str::to_owned).into() };
    served_with(settings, dir, async |running| {
        for (words, want) in [
            ("ranges move b --to 2", Ok("b              c        2      0")),
            ("ranges merge --at c", Ok("b              d        2      0")),
            ("ranges split --at bb", Ok("bb             d        2      0")),
            ("ranges", Ok("the beginning  b        0      0")),
            ("ranges --json", Ok(r#""group":2,"key":"bb","keys":0,"pinned_to":null,"range_end":"d""#)),
            ("ranges merge --at b", Err("belongs to another raft group")),
            ("ranges move b --to 7", Err("no such raft group")),
            ("groups", Ok("GROUP  LEADER")),
            ("groups lead --group 1 --to 0", Ok("GROUP  LEADER")),
            ("groups lead --group 0 --to 0", Err("etcdctl move-leader")),
            ("groups lead --group 1 --to 99", Err("member")),
            ("groups lead --group 1 --to x", Err("hexadecimal")),
        ] {
            check(running, words, want);
        }
    });
}

#[test]
#[ignore = "slow"]
fn the_policy_is_changed_and_the_reconciler_follows_its_plan() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = tempfile::tempdir().expect("a directory");
    let set_file = |name: &str, text: &str| {
        std::fs::write(files.path().join(name), text).expect("written");
        format!("ranges policy set {}", files.path().join(name).display())
    };
    let mut settings = settings(dir.path());
    let origin = settings.bootstrap.as_mut().expect("it founds a cluster");
    origin.division = Division { groups: 3, boundaries: vec!["z".to_owned()] };
    served_with(settings, dir, async |running| {
        until(running, "ranges pause", "+ paused: true").await;
        let tenants = "paused: false\nsplit_bytes: 1MiB\nmerge_bytes: 0\nboundaries:\n- segments: {prefix: /t/, count: 2}\n";
        for (words, want) in [
            ("ranges pause", Ok("No changes.")),
            (
                "ranges policy set --rest-seconds 90m --dry-run",
                Ok("- rest_seconds: 30m\n+ rest_seconds: 90m\nDry run"),
            ),
            ("ranges policy --json", Ok(r#""rest_seconds":1800"#)),
            ("ranges policy set --rest-seconds 45", Ok("+ rest_seconds: 45s\nThe policy was changed.")),
            ("ranges policy set --merge-bytes 1MiB", Ok("+ merge_bytes: 1MiB")),
            ("ranges policy", Ok("rest_seconds: 45s")),
            ("ranges policy set --merge-bytes 1GiB", Err("merge_bytes")),
            ("ranges policy set --split-bytes 8x", Err("invalid size")),
            ("ranges policy set", Err("required")),
            (&set_file("pin", "pins: [{prefix: /a/, group: 7}]"), Err("group 7")),
            (&set_file("typo", "split_byte: 1"), Err("unknown field `split_byte`")),
            ("ranges policy reset", Ok("+ rest_seconds: 30m")),
            (&set_file("tenants", tenants), Ok("+ boundaries: {segments: {prefix: \"/t/\", count: 2}}")),
            ("ranges policy", Ok("paused: true")),
        ] {
            check(running, words, want);
        }

        for key in ["/t/a/1", "/t/a/2", "/t/b/1", "/t/b/2"] {
            soon(put(&running.client, key, vec![0; 400 << 10])).await;
        }
        let plan: Value =
            serde_json::from_str(&until(running, "ranges plan --json", "split").await).expect("JSON");
        assert!(plan["inactive"].as_str().is_some_and(|reason| reason.contains("paused")), "{plan}");
        check(running, "ranges plan", Ok("split at \"/t/"));
        assert!(
            run_at(running.client, &["ranges"]).is_ok_and(|text| !text.contains("automatic")),
            "nothing is done while paused"
        );

        check(running, "ranges resume", Ok("+ paused: false"));
        let listed = until(running, "ranges --json", r#""automatic":true"#).await;
        let ranges: Vec<Value> =
            listed.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        for range in &ranges[..2] {
            let bytes = range["bytes"].as_u64().expect("a size");
            assert!(range["keys"] == 2 && (700 << 10..1 << 20).contains(&bytes), "{listed}");
        }
        check(running, "ranges plan", Ok("No actions."));
        let scrape = Scrape::of(running.client).await;
        assert_eq!(scrape.value(r#"keelson_range_actions_total{kind="split",outcome="done"}"#), 1.0);
        assert_eq!(scrape.select("keelson_raft_entries_total").len(), 3);
        assert!(scrape.select("keelson_range_bytes").is_empty(), "keys are exported only on request");
    });
}
