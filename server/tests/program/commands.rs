//! What all subcommands share: help, endpoints and `ETCDCTL_*` variables, and errors that name endpoint and
//! cause. And what a member or a command says when it meets an etcd.

use std::net::TcpListener;

use axum::Router;
use axum::routing::{get, post};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;

use crate::common::authority::Authority;
use crate::common::block_on;
use crate::common::program::{Running, keelson, member, outcome, port};

/// Runs the binary to its end; returns whether it succeeded, and all its output.
pub(crate) fn run(args: &[&str], variables: &[(&str, &str)]) -> (bool, String) {
    outcome(keelson(&[]).args(args).envs(variables.iter().copied()).output())
}

/// Serves `router` over HTTP/1.1 and HTTP/2 until the tests end.
#[expect(clippy::disallowed_methods, reason = "the mock runs beside the test")]
pub(crate) fn mock(router: Router) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    listener.set_nonblocking(true).expect("a socket");
    let port = listener.local_addr().expect("bound").port();
    std::thread::spawn(move || {
        block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
            while let Ok((stream, _)) = listener.accept().await {
                let service = TowerToHyperService::new(router.clone());
                tokio::spawn(async move {
                    let _ = auto::Builder::new(TokioExecutor::new())
                        .serve_connection(TokioIo::new(stream), service)
                        .await;
                });
            }
        });
    });
    port
}

#[test]
fn help_lists_every_command_and_each_has_its_own() {
    let (succeeded, help) = run(&["help"], &[]);
    assert!(succeeded && help == run(&["--help"], &[]).1, "{help}");
    for (name, _) in server_base::config::COMMANDS {
        assert!(help.contains(&format!("\n  {name} ")), "{name}");
        let (succeeded, text) = run(&["help", name], &[]);
        assert!(succeeded && text.contains(&format!("keelson {name}")), "{name}: {text}");
    }
    let (succeeded, text) = run(&["help", "bakcup"], &[]);
    assert!(!succeeded && text.contains("backup"), "{text}");
}

#[test]
fn endpoints_and_variables_are_read_as_etcdctl_reads_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let authority = Authority::new("ours");
    std::fs::write(path("ca.crt"), &authority.pem).expect("written");
    std::fs::write(path("other.crt"), Authority::new("other").pem).expect("written");
    authority.issue("", "127.0.0.1", |_| {}).write(dir.path(), "server");
    authority.issue("alice", "alice", |_| {}).write(dir.path(), "alice");
    Authority::new("other").issue("bob", "bob", |_| {}).write(dir.path(), "bob");
    let ports = [port(), port(), port(), port(), port()];
    let [secure, plain, peer, metrics, closed] = ports.map(|port| format!("127.0.0.1:{port}"));
    let socket = format!("unix://{}", path("socket"));
    let mut args = member(dir.path(), ports[1], ports[2]);
    args.extend([
        format!("--listen-client-urls=https://{secure},http://{plain},{socket}"),
        format!("--listen-metrics-urls=http://{metrics}"),
        format!("--cert-file={}", path("server.crt")),
        format!("--key-file={}", path("server.key")),
        format!("--trusted-ca-file={}", path("ca.crt")),
        "--client-cert-auth".to_owned(),
    ]);
    let (running, _lines) = Running::ready(&mut keelson(&args));

    let files = ["ca.crt", "other.crt", "alice.crt", "alice.key", "bob.crt", "bob.key"].map(path);
    let ca = ("ETCDCTL_CACERT", files[0].as_str());
    let other_ca = ("ETCDCTL_CACERT", files[1].as_str());
    let (cert, key) = (("ETCDCTL_CERT", files[2].as_str()), ("ETCDCTL_KEY", files[3].as_str()));
    let (bad_cert, bad_key) = (("ETCDCTL_CERT", files[4].as_str()), ("ETCDCTL_KEY", files[5].as_str()));
    let empty = ["ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_USER"].map(|name| (name, ""));
    for (endpoints, variables, failure, why) in [
        (&secure, &[ca, cert, key][..], None, "no scheme means TLS if there are certificates"),
        (&secure, &[("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "true"), cert, key], None, "no verification"),
        (&format!("http://{plain}"), &[ca, cert, key], None, "the scheme wins"),
        (&plain, &empty, None, "empty variables set nothing"),
        (&plain, &[("ETCDCTL_PASSWORD", "x")], None, "a password without a user is not used"),
        (&format!("{closed}, {peer}, {plain}"), &[], None, "spaces after commas; the first usable one"),
        (&socket, &[], None, "a Unix socket"),
        (&secure, &[ca], Some("requires a client certificate"), "no client certificate"),
        (&secure, &[ca, bad_cert, bad_key], Some("rejected the client certificate"), "one of another CA"),
        (&secure, &[other_ca, cert, key], Some("--cacert names the trusted CA file"), "the wrong CA"),
        (&secure, &[], Some("expect TLS"), "no TLS where it is needed"),
        (&plain, &[ca], Some("does not speak TLS"), "TLS where there is none"),
        (&peer, &[], Some("peer, metrics"), "a peer port"),
        (&metrics, &[], Some("peer, metrics"), "a metrics port"),
        (&closed, &[], Some("refused"), "nothing listens"),
    ] {
        let (succeeded, text) =
            run(&["groups"], &[variables, &[("ETCDCTL_ENDPOINTS", endpoints.as_str())]].concat());
        assert_eq!(succeeded, failure.is_none(), "{why}: {text}");
        assert!(
            failure.is_none_or(|cause| text.contains(cause) && text.contains(endpoints)),
            "{why}: {text}"
        );
    }
    let variables = [("ETCDCTL_ENDPOINTS", closed.as_str()), other_ca, cert, key];
    let (succeeded, text) = run(&["groups", "--endpoints", &secure, "--cacert", ca.1], &variables);
    assert!(succeeded, "flags override variables: {text}");
    running.end("TERM");
}

#[test]
fn a_command_that_needs_keelson_says_so_to_an_etcd() {
    let unknown = async || {
        [
            ("content-type", "application/grpc"),
            ("grpc-status", "12"),
            ("grpc-message", "unknown service keelsonpb.Groups"),
        ]
    };
    let endpoint = format!("127.0.0.1:{}", mock(Router::new().route("/{*call}", post(unknown))));
    let dir = tempfile::tempdir().expect("a directory");
    for command in [&["groups"][..], &["ranges"], &["backup", "--to", dir.path().to_str().expect("UTF-8")]] {
        let (succeeded, text) = run(&[command, &["--endpoints", &endpoint]].concat(), &[]);
        assert!(!succeeded && text.contains(&format!("{endpoint} is not a Keelson")), "{command:?}: {text}");
    }
}

#[test]
#[ignore = "slow"]
fn joining_an_etcd_cluster_ends_with_one_message() {
    let members = async || ([("x-etcd-cluster-id", "c1")], "[]");
    let etcd = mock(Router::new().route("/members", get(members)));
    for state in ["existing", "new"] {
        let (dir, peer) = (tempfile::tempdir().expect("a directory"), port());
        let mut args = member(dir.path(), port(), peer);
        args.extend([
            format!("--initial-cluster-state={state}"),
            format!("--initial-cluster=a=http://127.0.0.1:{etcd},default=http://127.0.0.1:{peer}"),
            "--log-level=fatal".to_owned(),
        ]);
        let (succeeded, text) = run(&args.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
        assert!(!succeeded && text.lines().count() == 1, "{state}: {text}");
        assert!(
            text.contains(&format!(":{etcd} is a member of an etcd")) && text.contains("keelson migrate"),
            "{text}"
        );
        assert!(!dir.path().join("data").exists(), "{state}: nothing is left behind");
    }
}
