//! Three members whose files a test corrupts, and the data that they must serve.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use engine::disk::{DirDisk, Disk};

use crate::common::hosts::Hosts;
use crate::common::kv::range;
use crate::common::{Connection, eventually};

const FLAGS: &str = "--log-segment-bytes=1MiB --quota-backend-bytes=64MiB --log-tail-bytes=0 \
                     --block-cache-bytes=0 --scrub-interval=0s";

pub(super) struct Cluster {
    pub(super) hosts: Hosts,
    pub(super) written: BTreeMap<Bytes, Bytes>,
    revision: i64,
}

impl Cluster {
    /// Starts all members, without a scrub.
    pub(super) fn found() -> Cluster {
        Cluster { hosts: Hosts::new(FLAGS).found(3), written: BTreeMap::new(), revision: 0 }
    }

    /// Members scrub their files from their next start on.
    pub(super) fn enable_scrub(&mut self) {
        self.hosts.shared_flags += " --scrub-interval=200ms";
    }

    /// Puts a key with retries, since the leader may change.
    pub(super) async fn put(&mut self, n: usize, key: String, value: String) {
        self.revision = self.hosts.put(n, &key, &value).await;
        self.written.insert(key.into(), value.into());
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
        self.hosts.compact(0, self.revision).await;
        for n in 0..3 {
            self.serves_all(n).await;
            self.hosts.connect(n).await.defragment().await;
        }
    }

    /// Waits for a linearizable read to succeed. It must then have exactly the written keys.
    pub(super) async fn serves_all(&self, n: usize) {
        let read = async || {
            let stream = tokio::net::TcpStream::connect(self.hosts.address(n)).await.ok()?;
            // A restart resets the connection, which the client reports by a panic.
            tokio::spawn(async { Connection::over(stream).await.kv().range(range("/", "0")).await.ok() })
                .await
                .ok()?
        };
        let found = eventually("a read", read).await.into_inner().kvs;
        assert!(
            found.iter().map(|kv| (&kv.key, &kv.value)).eq(&self.written),
            "member {n} serves other data"
        );
    }

    pub(super) fn disk(&self, n: usize) -> Arc<dyn Disk> {
        Arc::new(DirDisk::open_unlocked(&self.hosts.dir(n)).unwrap())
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
        names.iter().filter(|name| name.contains(part)).map(|name| self.hosts.dir(n).join(name)).collect()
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
