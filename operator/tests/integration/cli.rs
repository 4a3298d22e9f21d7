//! Runs the binary, with an empty environment apart from what a test sets, against stubs on loopback.

use std::process::Stdio;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::post;
use http::StatusCode;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

const KERNEL: &str = "migrate --pool web --trait kernel --operator ge --target 6.8.0-101";

/// Runs the operator. Returns its exit code, and standard output followed by standard error.
async fn run(arguments: &str, environment: &[(&str, &str)]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keelson-operator"));
    command.args(arguments.split(' ')).env_clear().envs(environment.iter().copied()).stdin(Stdio::null());
    let output = command.kill_on_drop(true).output().await.expect("it runs");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    (output.status.code().expect("it exits"), text)
}

fn file(text: &str) -> (NamedTempFile, String) {
    let file = NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("written");
    let path = file.path().to_str().expect("UTF-8").to_owned();
    (file, path)
}

#[test]
fn subcommands_and_flags_of_the_releases_exist() {
    compat::surface::assert_commands_exist("keelson-operator", |words| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_keelson-operator"));
        String::from_utf8(command.args(&words[1..]).env_clear().output().expect("it runs").stdout)
            .expect("UTF-8")
    });
}

#[tokio::test]
async fn migrate_builds_the_same_migration_from_flags_as_from_a_manifest() {
    let (_file, path) = file(
        "{apiVersion: clusterman.yelp.com/v1, kind: NodeMigration, metadata: {name: m}, spec: {pool: web, \
         label_selectors: [zone=a], condition: {trait: kernel, operator: ge, target: 6.8.0-101}}}",
    );
    let from_flags = run(&format!("{KERNEL} --name m --label-selector zone=a --pool-label pool"), &[]).await;
    assert_eq!(from_flags, run(&format!("migrate --from {path} --pool-label pool"), &[]).await);
    assert!(from_flags.0 == 0 && from_flags.1.contains("pool: web"), "{from_flags:?}");
    for (arguments, code, want) in [
        ("--pool My_Pool --trait uptime --operator lt --target 30d", 0, "name: my-pool-2"),
        (
            "--pool p --condition-trait label:a --condition-operator NotIn --condition-target b,c",
            0,
            "- b\n    - c",
        ),
        ("--pool p --trait mood --operator eq --target good", 2, "unknown trait"),
        ("--pool p --trait kernel --operator above --target 6", 2, "unknown operator"),
        ("--pool p --trait uptime --operator eq --target 30d", 2, "lt, le, gt or ge"),
        ("--pool p --trait instance_type --operator gt --target m5", 2, "has no order"),
        ("--pool p --trait kernel --operator eq --target=", 2, "empty value"),
        ("--pool p --trait kernel --operator eq --target 6 --name A", 2, "not a valid name"),
        ("--pool p --trait kernel --operator eq", 2, "--target"),
        ("--pool p --trait kernel --operator eq --target 6 --from x", 2, "cannot be used with"),
        ("--pool-label pool", 2, "--from"),
    ] {
        let result = run(&format!("migrate {arguments}"), &[]).await;
        assert!(result.0 == code && result.1.contains(want), "{arguments}: {result:?}");
    }
}

#[tokio::test]
async fn plan_rejects_a_pdb_of_a_removed_api_version() {
    let pdb = json!({ "apiVersion": "policy/v1beta1", "kind": "PodDisruptionBudget", "metadata": { "name": "web" } });
    let typed_list = json!({
        "apiVersion": "policy/v1beta1", "kind": "PodDisruptionBudgetList", "items": [{ "metadata": { "name": "web" } }],
    });
    for manifest in [json!({ "apiVersion": "v1", "kind": "List", "items": [pdb] }), typed_list, pdb] {
        let (_file, path) = file(&manifest.to_string());
        let (code, text) = run(&format!("plan -f {path}"), &[]).await;
        assert!(
            code == 1 && text.contains("PodDisruptionBudget web: write apiVersion: policy/v1 "),
            "{text}"
        );
    }
}

/// A proxy that tunnels every connection to `server`. Returns its URL and the request lines.
async fn proxy(server: std::net::SocketAddr) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let requests = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut client, mut head) = (BufReader::new(stream), String::new());
            while client.read_line(&mut head).await.expect("a line") > 2 {}
            log.lock().expect("no panic").extend(head.lines().next().map(str::to_owned));
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("sent");
            let _ = copy_bidirectional(&mut client, &mut TcpStream::connect(server).await.expect("the stub"))
                .await;
        }
    });
    (url, requests)
}

#[tokio::test]
async fn migrate_creates_a_migration_whatever_the_proxy_settings() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let server = listener.local_addr().expect("bound");
    let create = async |axum::Json(migration): axum::Json<Value>| {
        assert_eq!(migration["spec"]["desired"][0]["values"][0], "6.8.0-101");
        (StatusCode::CREATED, axum::Json(migration))
    };
    let app = Router::new().route("/apis/ops.keelson.dev/v1alpha1/nodemigrations", post(create));
    tokio::spawn(async move { axum::serve(listener, app).await });
    let (proxy, requests) = proxy(server).await;
    for (https_proxy, no_proxy, proxy_url) in [
        (proxy.as_str(), "", None),
        (&proxy, "127.0.0.1", None),
        (&proxy, ",127.0.0.0/8,, <local>,", None),
        (proxy.trim_start_matches("http://"), "", None),
        ("", "", Some(&proxy)),
    ] {
        let kubeconfig = json!({
            "current-context": "c",
            "contexts": [{ "name": "c", "context": { "cluster": "c" } }],
            "clusters": [{ "name": "c", "cluster": { "server": format!("http://{server}"), "proxy-url": proxy_url } }],
        });
        let (_file, path) = file(&kubeconfig.to_string());
        let environment =
            [("KUBECONFIG", path.as_str()), ("HTTPS_PROXY", https_proxy), ("NO_PROXY", no_proxy)];
        let result = run(&format!("{KERNEL} --name m --create"), &environment).await;
        assert_eq!(result, (0, "nodemigration/m created\n".to_owned()), "{environment:?}");
        let want = proxy_url.map(|_| format!("CONNECT {server} HTTP/1.1"));
        assert_eq!(requests.lock().expect("no panic").pop(), want, "{environment:?}");
    }
}
