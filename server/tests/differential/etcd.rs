//! Runs a real etcd as a child process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sha1::{Digest as _, Sha1};
use testbed::{Cluster, Launch, Member, port};
use tokio::net::TcpStream;

use crate::common::{block_on, local};

const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// A single etcd member on an empty directory. It is killed on drop.
pub(crate) struct Etcd {
    _cluster: Cluster,
    pub(crate) address: SocketAddr,
    _dir: tempfile::TempDir,
}

/// The etcd binary that `ETCD` names, if any.
pub(crate) fn program() -> Option<PathBuf> {
    std::env::var_os("ETCD").map(PathBuf::from)
}

impl Etcd {
    pub(crate) fn start(program: &Path) -> Etcd {
        let (dir, address) = (tempfile::tempdir().expect("a directory"), local(port()));
        let member = || Member::new("default", dir.path().join("data"), address.port(), port());
        let member = std::iter::repeat_with(member).find(|it| numbers_requests_at_length(&it.peer_url()));
        // The comparison does not depend on durability.
        let flags = ["--unsafe-no-fsync", "--log-level=error", "--bcrypt-cost=4"].map(String::from);
        let launch = Launch {
            program: vec![program.display().to_string()],
            members: vec![(member.expect("a peer port"), flags.into())],
            logs: dir.path().to_owned(),
            sync_delay: Duration::ZERO,
        };
        let mut cluster = launch.start().expect("etcd starts");
        let listens = async || TcpStream::connect(address).await;
        block_on(async { cluster.processes[0].ready(READY_TIMEOUT, listens).await.map(drop) })
            .expect("etcd listens");
        Etcd { _cluster: cluster, address, _dir: dir }
    }
}

/// Whether a member with this peer URL encodes its request ids in ten bytes rather than nine. They start with
/// the last two bytes of the member id, and count towards the request size limit.
fn numbers_requests_at_length(peer_url: &str) -> bool {
    let id = Sha1::digest(format!("{peer_url}etcd-cluster"));
    id[6] & 0x80 != 0
}
