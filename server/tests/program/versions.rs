//! `--max-cluster-version`, and every place that shows Keelson's own version.

use serde_json::{Value, json};
use server_base::config::{KEELSON_COMMIT, KEELSON_VERSION};

use crate::common::program::{Running, fails, keelson, member, port, run_at};
use crate::common::{local, page};

#[tokio::test]
async fn the_version_is_held_then_raised_and_shown_everywhere() {
    let dir = tempfile::tempdir().expect("a directory");
    let client = port();
    let (address, args) = (local(client), member(dir.path(), client, port()));
    let list = |more: &[&str]| run_at(address, &[&["versions"], more].concat()).expect("listed");
    let version = 10;
    for flag in ["10", "0"] {
        let (running, lines) = Running::ready(keelson(&args).env("KEELSON_MAX_CLUSTER_VERSION", flag));
        let first: Value = serde_json::from_str(&lines.find("")).expect("JSON");
        assert_eq!(
            json!([first["msg"], first["version"], first["commit"], first["max_cluster_version"]]),
            json!(["starting keelson", KEELSON_VERSION, KEELSON_COMMIT, version])
        );
        lines.find(&format!("\"cluster_version\":{version}"));

        let shown: Value = serde_json::from_str(&page(address, "GET", "/version").await.text).expect("JSON");
        assert_eq!(shown["etcdserver"], "3.7.3");
        assert_eq!(shown["keelsoncluster"], version.to_string());
        let metrics = page(address, "GET", "/metrics").await.text;
        for line in [
            format!("keelson_build_info{{commit=\"{KEELSON_COMMIT}\",version=\"{KEELSON_VERSION}\"}} 1"),
            format!("keelson_cluster_version {version}"),
            format!("keelson_max_cluster_version {version}"),
        ] {
            assert!(metrics.lines().any(|found| found == line), "{line}");
        }
        let table = list(&[]);
        assert!(table.starts_with(&format!("Cluster version: {version}\n")), "{table}");
        assert!(table.contains(KEELSON_COMMIT) && table.trim_end().ends_with("10"), "{table}");
        let listed: Value = serde_json::from_str(&list(&["--json"])).expect("JSON");
        assert_eq!(listed["members"][0]["max_cluster_version"], version);
        running.end("TERM");
    }
    for (flag, want) in [
        ("9", "first restart every member on that release without the flag"),
        ("11", "--max-cluster-version must be at most 10"),
    ] {
        fails(keelson(&args).args(["--max-cluster-version", flag]), want);
    }
}
