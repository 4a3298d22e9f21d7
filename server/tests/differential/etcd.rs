//! Runs a real etcd as a child process.

use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use sha1::{Digest as _, Sha1};

/// A single etcd member on an empty directory. It is killed on drop.
pub(crate) struct Etcd {
    process: Child,
    pub(crate) address: SocketAddr,
    _dir: tempfile::TempDir,
}

/// The etcd binary that `ETCD` names, if any.
pub(crate) fn program() -> Option<PathBuf> {
    std::env::var_os("ETCD").map(PathBuf::from)
}

impl Etcd {
    pub(crate) fn start(program: &PathBuf) -> Etcd {
        let dir = tempfile::tempdir().expect("a directory");
        let client = free_address();
        let client_url = format!("http://{client}");
        let peer_url = loop {
            let url = format!("http://{}", free_address());
            if numbers_requests_at_length(&url) {
                break url;
            }
        };
        let process = Command::new(program)
            .arg("--data-dir")
            .arg(dir.path())
            .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
            .arg(format!("--initial-cluster=default={peer_url}"))
            // The comparison does not depend on durability.
            .args(["--unsafe-no-fsync", "--log-level", "error", "--bcrypt-cost", "4"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("etcd starts");
        let mut etcd = Etcd { process, address: client, _dir: dir };
        for _ in 0..2400 {
            if let Some(status) = etcd.process.try_wait().expect("its state") {
                panic!("etcd ended: {status}");
            }
            if TcpStream::connect(client).is_ok() {
                return etcd;
            }
            std::thread::sleep(Duration::from_millis(25));
        }
        panic!("etcd does not listen");
    }
}

fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], crate::common::program::port()).into()
}

/// Whether a member with this peer URL encodes its request ids in ten bytes rather than nine. They start with
/// the last two bytes of the member id, and count towards the request size limit.
fn numbers_requests_at_length(peer_url: &str) -> bool {
    let id = Sha1::digest(format!("{peer_url}etcd-cluster"));
    id[6] & 0x80 != 0
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
