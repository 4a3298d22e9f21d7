//! Three members whose files a test corrupts, and the data that they must serve.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use engine::disk::{DirDisk, Disk};
use server::pb::etcdserverpb::{CompactionRequest, DefragmentRequest, PutRequest, RangeRequest};

use crate::common::Connection;
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::clients::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::common::program::{Lines, Running, keelson, port};

pub(super) const READY: &str = "ready to serve client requests";
const DEADLINE: Duration = Duration::from_secs(60);

pub(super) struct Cluster {
    running: [Option<(Running, Lines)>; 3],
    ports: [[u16; 2]; 3],
    pub(super) scrub_interval: &'static str,
    pub(super) written: BTreeMap<Bytes, Bytes>,
    revision: i64,
    root: tempfile::TempDir,
}

impl Cluster {
    /// Starts all members, without a scrub.
    pub(super) fn found() -> Cluster {
        let mut cluster = Cluster {
            running: Default::default(),
            ports: [(); 3].map(|()| [port(), port()]),
            scrub_interval: "0s",
            written: BTreeMap::new(),
            revision: 0,
            root: tempfile::tempdir().unwrap(),
        };
        cluster.start(&[0, 1, 2]);
        cluster
    }

    /// Starts a member without waiting for it.
    pub(super) fn spawn(&mut self, n: usize) {
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let all: Vec<_> = (0..3).map(|n| format!("m{n}={}", url(self.ports[n][1]))).collect();
        let ([client, peer], all, scrub) = (self.ports[n].map(url), all.join(","), self.scrub_interval);
        let flags = format!(
            "--name=m{n} --listen-client-urls={client} --advertise-client-urls={client} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --initial-cluster={all} --scrub-interval={scrub} --log-segment-bytes=1MiB \
             --quota-backend-bytes=64MiB --log-tail-bytes=0 --block-cache-bytes=0"
        );
        let mut command = keelson(&[format!("--data-dir={}", self.dir(n).display())]);
        self.running[n] = Some(Running::begin(command.args(flags.split(' '))));
    }

    pub(super) fn start(&mut self, members: &[usize]) {
        members.iter().for_each(|n| self.spawn(*n));
        members.iter().for_each(|n| drop(self.logs(*n, READY)));
    }

    /// Stops a member, which must not have exited.
    pub(super) fn stop(&mut self, n: usize) {
        self.running[n].take().unwrap().0.end("TERM");
    }

    pub(super) fn kill(&mut self, n: usize) {
        self.running[n] = None;
    }

    /// Waits for a line of a member's log.
    pub(super) fn logs(&self, n: usize, part: &str) -> String {
        self.running[n].as_ref().unwrap().1.find(part)
    }

    pub(super) fn address(&self, n: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[n][0]).into()
    }

    /// Puts a key with retries, since the leader may change.
    pub(super) async fn put(&mut self, n: usize, key: String, value: String) {
        let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        let mut kv = KvClient::new(Connection::new(self.address(n)).await);
        let response = eventually("a put", async || kv.put(put.clone()).await.ok()).await;
        self.revision = response.into_inner().header.unwrap().revision;
        self.written.insert(put.key, put.value);
    }

    /// Writes values of 12 KiB that [`Cluster::place`] finds: secrets are not compressed.
    pub(super) async fn put_secrets(&mut self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            let filler: String = (0..1024).map(|at| format!("{number:05}.{at:05} ")).collect();
            self.put(0, format!("/secrets/{number}"), format!("<{number:05}>{filler}")).await;
        }
    }

    /// Moves all values to runs, and the index to tables.
    pub(super) async fn defragment(&self) {
        let compact = CompactionRequest { revision: self.revision, physical: true };
        KvClient::new(Connection::new(self.address(0)).await).compact(compact).await.unwrap();
        for n in 0..3 {
            self.serves_all(n).await;
            MaintenanceClient::new(Connection::new(self.address(n)).await)
                .defragment(DefragmentRequest {})
                .await
                .unwrap();
        }
    }

    /// Waits for a linearizable read to succeed. It must then have exactly the written keys.
    pub(super) async fn serves_all(&self, n: usize) {
        let read = async || {
            let stream = tokio::net::TcpStream::connect(self.address(n)).await.ok()?;
            let all = RangeRequest { key: "/".into(), range_end: "0".into(), ..RangeRequest::default() };
            // A restart resets the connection, which the client reports by a panic.
            tokio::spawn(async { KvClient::new(Connection::over(stream).await).range(all).await.ok() })
                .await
                .ok()?
        };
        let found = eventually("a read", read).await.into_inner().kvs;
        assert!(
            found.iter().map(|kv| (&kv.key, &kv.value)).eq(&self.written),
            "member {n} serves other data"
        );
    }

    pub(super) fn dir(&self, n: usize) -> PathBuf {
        self.root.path().join(format!("m{n}"))
    }

    pub(super) fn disk(&self, n: usize) -> Arc<dyn Disk> {
        Arc::new(DirDisk::open_unlocked(&self.dir(n)).unwrap())
    }

    /// Whether the checks of `keelson check` pass. During a repair they may fail for any reason.
    pub(super) fn is_intact(&self, n: usize) -> bool {
        let disk = self.disk(n);
        engine::check::check(&disk, &mut |_| {}).is_ok_and(|report| report.damages.is_empty())
            && matches!(raft::Identity::load(&*disk), Ok(Some(_)))
            && raft::check_member_files(&*disk).is_empty()
    }

    /// The files whose names contain `part`.
    pub(super) fn files(&self, n: usize, part: &str) -> Vec<PathBuf> {
        let names = self.disk(n).list().unwrap();
        names.iter().filter(|name| name.contains(part)).map(|name| self.dir(n).join(name)).collect()
    }

    /// File and offset of a secret's value, in the files whose names contain `part`.
    pub(super) fn place(&self, n: usize, part: &str, number: usize) -> (PathBuf, u64) {
        let find = |path: PathBuf| {
            let at = memchr::memmem::find(&std::fs::read(&path).ok()?, format!("<{number:05}>").as_bytes())?;
            Some((path, at as u64))
        };
        self.files(n, part)
            .into_iter()
            .find_map(find)
            .unwrap_or_else(|| panic!("no {part} has secret {number}"))
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    FlippedBit,
    ZeroedPage,
    Truncated,
    Deleted,
}

impl Fault {
    pub(crate) fn inject(self, (path, offset): &(PathBuf, u64)) {
        let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
        let (page, mut byte) = (offset / 4096 * 4096, [0]);
        match self {
            Fault::FlippedBit => file
                .read_exact_at(&mut byte, *offset)
                .and_then(|()| file.write_all_at(&[byte[0] ^ 4], *offset)),
            Fault::ZeroedPage => {
                file.write_all_at(&vec![0; (file.metadata().unwrap().len() - page).min(4096) as usize], page)
            }
            Fault::Truncated => file.set_len(*offset),
            Fault::Deleted => std::fs::remove_file(path),
        }
        .unwrap();
    }
}

pub(crate) async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Ok(Some(done)) = tokio::time::timeout(DEADLINE, attempt()).await {
            return done;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
