//! Every setting that protects something, given empty, twice, quoted, as a bundle, unreadable, and at a
//! reload. `guards.txt` has the table, with etcd's outcomes beside Keelson's. To check those instead, set
//! `GUARDS_ETCD` to the directory of `etcd` and `etcdctl`.

#![allow(clippy::disallowed_methods, reason = "the real program, seen from outside")]

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::StreamExt as _;
use server_base::config::Invocation;
use server_base::tls::{AllowedNames, Audience, Certificate, PemFiles, Protocol, Tls, TlsSettings};
use testbed::Process;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::DEFAULT_VERSIONS;
use tokio_rustls::rustls::version::TLS12;

use crate::common::authority::{Authority, Client, Pair};
use crate::common::program::{member, port};
use crate::common::{page_with, soon, until};

#[tokio::test]
#[ignore = "slow"]
async fn no_guard_fails_open() {
    let (fixtures, etcd) = (Fixtures::new(), std::env::var("GUARDS_ETCD").ok());
    let lines = include_str!("guards.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let checks = futures_util::stream::iter(lines).map(async |line| {
        let [probe, setting, ours, theirs, message] = line.split('|').map(str::trim).collect::<Vec<_>>()[..]
        else {
            panic!("not a row: {line}")
        };
        let (want, message) = match (&etcd, theirs) {
            (None, _) => (ours, message),
            (_, "-") => return None,
            (_, "same") => (ours, ""),
            _ => (theirs, ""),
        };
        let (setting, changes) = setting.split_once("=>").unwrap_or((setting, ""));
        let row = Row { probe, setting: setting.trim().replace("\\n", "\n"), changes, want, message };
        let (got, log) = row.run(&fixtures, etcd.as_deref()).await;
        (!row.holds(&got, &log)).then(|| format!("{line}\n    got {got}: {:?}", log.lines().last()))
    });
    let wrong: Vec<String> = checks.buffer_unordered(8).filter_map(async |wrong| wrong).collect().await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

struct Row<'a> {
    probe: &'a str,
    setting: String,
    changes: &'a str,
    want: &'a str,
    message: &'a str,
}

impl Row<'_> {
    fn holds(&self, outcome: &str, log: &str) -> bool {
        outcome == self.want && log.contains(self.message)
    }

    /// Runs the case, and returns its outcome and the process's log.
    async fn run(&self, fixtures: &Fixtures, etcd: Option<&str>) -> (String, String) {
        let (temporary, port) = (tempfile::tempdir().expect("a directory"), port());
        let dir = temporary.path();
        for (name, bytes) in &fixtures.files {
            std::fs::write(dir.join(name), bytes).expect("written");
        }
        let mut command = self.command(dir, port, etcd);
        let listener = match self.probe {
            "exclude" => return excluded(&command),
            "command" | "discovery" => Some(TcpListener::bind(("127.0.0.1", port)).await.expect("reserved")),
            _ => None,
        };
        command.stdout(Stdio::null()).stderr(std::fs::File::create(dir.join("log")).expect("created"));
        let mut process = Process::spawn(&mut command).expect("it runs");
        let mut has_ended = || process.exit_status().is_some();
        let log = || std::fs::read_to_string(dir.join("log")).expect("text");
        if let Some(listener) = listener {
            let outcome = tokio::select! {
                biased;
                accepted = listener.accept() => soon(transport(accepted.expect("accepted").0, dir)).await,
                () = until(async || has_ended()) => "refused",
            };
            return (outcome.to_owned(), log());
        }
        until(async || has_ended() || log().contains("serving client traffic")).await;
        if has_ended() {
            return ("refused".to_owned(), log());
        }
        for change in self.changes.split_whitespace() {
            match change.split_once('=').expect("FILE=SOURCE") {
                (file, "") => std::fs::remove_file(dir.join(file)).expect("removed"),
                (file, source) => drop(std::fs::copy(dir.join(source), dir.join(file)).expect("copied")),
            }
        }
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            // Read the log first, so that the outcome is from after the reload that it reports.
            let (log, outcome) = (log(), soon(self.admitted(fixtures, dir, port)).await);
            if self.changes.is_empty() || self.holds(&outcome, &log) || Instant::now() > deadline {
                return (outcome, log);
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }

    /// The process with the setting, on top of what the probe needs at `probed`.
    fn command(&self, dir: &Path, probed: u16, etcd: Option<&str>) -> Command {
        let name = if self.probe == "command" { "etcdctl" } else { "etcd" };
        let mut command =
            Command::new(etcd.map_or(env!("CARGO_BIN_EXE_keelson").into(), |dir| format!("{dir}/{name}")));
        command.current_dir(dir).env_clear().stdin(Stdio::null());
        let (mut args, address) = (member(dir, port(), port()), format!("127.0.0.1:{probed}"));
        let mut tls = &["cert-file=server.crt", "key-file=server.key", "trusted-ca-file=both.crt"][..];
        match self.probe {
            "client" | "tls12" => args.push(format!("--listen-client-urls=https://{address}")),
            "peer" | "metrics" | "status" => {
                args.push(format!("--listen-{}-urls=https://{address}", self.probe))
            }
            other => {
                tls = &[];
                if other == "command" {
                    let words = if etcd.is_some() { "member list" } else { "versions" };
                    args = format!("{words} --endpoints={address}").split(' ').map(str::to_owned).collect();
                } else if other == "discovery" {
                    args.retain(|flag| !flag.starts_with("--initial-cluster="));
                    args.extend([
                        "--discovery-token=t".to_owned(),
                        format!("--discovery-endpoints={address}"),
                    ]);
                } else {
                    args.push(format!("--listen-client-urls=http://{address}"));
                }
            }
        }
        let (section, prefix) = if self.probe == "peer" { ("peer", "peer-") } else { ("client", "") };
        if let Some(yaml) = self.setting.strip_prefix("file ") {
            let key = |flag: &str| flag.trim_start_matches('-').replacen('=', ": ", 1) + "\n";
            let mut text: String = args.iter().map(|flag| key(flag)).collect();
            text += &format!("{section}-transport-security:\n");
            text.extend(tls.iter().map(|flag| format!("  {}", key(flag))));
            std::fs::write(dir.join("config"), text + yaml).expect("written");
            command.arg("--config-file").arg(dir.join("config"));
            return command;
        }
        command.args(args).args(tls.iter().map(|flag| format!("--{prefix}{flag}")));
        match self.setting.strip_prefix("env ") {
            Some(variable) => command.envs(variable.split_once('=')),
            None => command
                .args(format!(" {}", self.setting).split(" --").skip(1).map(|flag| format!("--{flag}"))),
        };
        command
    }

    /// Which of the probe's clients get a response at `port`.
    async fn admitted(&self, fixtures: &Fixtures, dir: &Path, port: u16) -> String {
        until(async || TcpStream::connect(("127.0.0.1", port)).await.is_ok()).await;
        let mut admitted = Vec::new();
        if matches!(self.probe, "host" | "origin") {
            for name in ["a", "b"] {
                let stream = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
                let (origin, is_page) = (format!("http://{name}:1"), self.probe == "origin");
                let headers = [("host", name), ("origin", &origin)];
                let page = page_with(stream, "GET", "/version", &headers[..=usize::from(is_page)]).await;
                let is_allowed = page.status == 200
                    && (!is_page || page.headers.contains_key("access-control-allow-origin"));
                admitted.extend(is_allowed.then_some(name));
            }
        } else {
            let generated = std::fs::read_to_string(dir.join("data/fixtures/client/cert.pem"));
            let versions = if self.probe == "tls12" { &[&TLS12][..] } else { DEFAULT_VERSIONS };
            for (name, pair) in &fixtures.clients {
                let client = Client::new(generated.as_ref().unwrap_or(&fixtures.ca), pair.as_ref(), versions);
                let response = async {
                    let mut stream = client.connect(port, "http/1.1").await?;
                    stream.write_all(b"GET /version HTTP/1.1\r\nhost: a\r\n\r\n").await?;
                    stream.read_u8().await
                };
                admitted.extend(response.await.is_ok().then_some(*name));
            }
        }
        if admitted.is_empty() { "nobody".to_owned() } else { admitted.join(" ") }
    }
}

/// Which of three keys the configuration of `command` excludes from compression, and its notices.
fn excluded(command: &Command) -> (String, String) {
    let variables = command.get_envs().filter_map(|(name, value)| Some((name.into(), value?.into())));
    let config = match server_base::config::load(command.get_args().map(Into::into), variables) {
        Ok(Invocation::Serve(config)) => config,
        other => return ("refused".to_owned(), format!("{other:?}")),
    };
    let prefixes = &config.compression.excluded_prefixes;
    let is_excluded =
        |name: &&str| prefixes.iter().any(|prefix| format!("/{name}/x").as_bytes().starts_with(prefix));
    let names: Vec<&str> = ["a", "b", "c"].into_iter().filter(is_excluded).collect();
    (names.join(" "), format!("{:?}", config.notices))
}

/// How the client at the other end of `stream` treats a server with `server.crt`.
async fn transport(stream: TcpStream, dir: &Path) -> &'static str {
    const HANDSHAKE: u8 = 0x16;
    let mut first = [0];
    stream.peek(&mut first).await.expect("a byte");
    if first != [HANDSHAKE] {
        return "plain";
    }
    let tls = Tls::open(TlsSettings {
        audience: Audience::Clients,
        certificate: Certificate::Files(PemFiles {
            certificate: dir.join("server.crt"),
            key: dir.join("server.key"),
        }),
        shown_to_servers: None,
        trusted_ca: None,
        revoked: None,
        allowed: AllowedNames::All,
        names_users: false,
        checks_origin: false,
        protocol: Protocol::default(),
    });
    tls.expect("usable").accept(stream, "client", None).await.map_or("untrusted", |_| "trusted")
}

struct Fixtures {
    ca: String,
    clients: [(&'static str, Option<Pair>); 3],
    files: Vec<(&'static str, Vec<u8>)>,
}

impl Fixtures {
    fn new() -> Fixtures {
        let (ca, second) = (Authority::new("ca"), Authority::new("second"));
        let issue = |ca: &Authority, name: &str, serial: u64| {
            ca.issue(name, name, |params| {
                params.serial_number = Some(serial.into());
                params.subject_alt_names.push(rcgen::SanType::IpAddress([127, 0, 0, 1].into()));
            })
        };
        let pem = |der: &[u8]| {
            format!("-----BEGIN X509 CRL-----\n{}\n-----END X509 CRL-----\n", BASE64_STANDARD.encode(der))
        };
        let (server, other, b) = (issue(&ca, "server", 1), ca.revoke(9), second.revoke(0xbb));
        let (other_pem, b_pem) = (pem(&other), pem(&b));
        // The tag of the revocation date follows the serial number.
        let mut corrupt = b.clone();
        corrupt[b.windows(4).position(|bytes| bytes == [2, 2, 0, 0xbb]).expect("the serial") + 4] = 4;
        let files = vec![
            ("server.crt", server.certificate.into()),
            ("server.key", server.key.into()),
            ("ca.crt", ca.pem.clone().into()),
            ("second.crt", second.pem.clone().into()),
            ("both.crt", format!("{}{}", second.pem, ca.pem).into()),
            ("empty", Vec::new()),
            ("newline", "\n".into()),
            ("two.pem", format!("# lists\n{other_pem}{}{b_pem}", ca.pem).into()),
            ("windows.pem", format!("\u{feff}{other_pem}\u{feff}{b_pem}").replace('\n', "\r\n").into()),
            ("indented.pem", format!("{other_pem}  {}", b_pem.replace('\n', "\n  ")).into()),
            ("joined.pem", format!("{}{b_pem}", other_pem.trim_end()).into()),
            ("cut.pem", format!("{other_pem}{}", &b_pem[..60]).into()),
            ("headless.pem", format!("{other_pem}{}", &b_pem[1..]).into()),
            ("two.der", [&other[..], &b].concat()),
            ("cut.der", [&other[..], &b[..60]].concat()),
            ("der-pem", [&other, b_pem.as_bytes()].concat()),
            ("pem-der", [other_pem.as_bytes(), &b].concat()),
            ("corrupt.der", corrupt),
            ("other.der", other),
            ("b.der", b),
        ];
        let clients =
            [("a", Some(issue(&ca, "a", 0xaa))), ("b", Some(issue(&second, "b", 0xbb))), ("anonymous", None)];
        Fixtures { ca: ca.pem, clients, files }
    }
}
