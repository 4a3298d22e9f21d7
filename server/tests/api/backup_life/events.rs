//! The random events of a run. Each begins and ends with all members serving.

use std::num::NonZeroUsize;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use server_base::client::ClientOptions;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::etcdserverpb::request_op::Request;
use server_tools::backup::{
    At, Backup, BackupError, Catalogue, DataDirs, OfflineMode, Progress, Recipients, SaveOptions, restore,
    save_cluster,
};

use super::Life;
use super::checks::files;
use super::cluster::{HOST_SKEW_MS, MEMBER_SKEW_MS, eventually, now_ms};
use super::model::{Moment, Taken};
use crate::common::kv::{op, put_request, txn_of};

impl Life {
    pub(super) async fn next_event(&mut self) {
        let (n, count) = (self.any_member(), self.random.usize(1..6));
        let has_peers = self.cluster.all().len() > 1;
        match self.random.u32(..108) {
            0..22 => self.write(count).await,
            22..44 => self.backup_any().await,
            44..52 => {
                let newest = self.model.revision();
                let revision =
                    if self.random.bool() { newest } else { self.random.i64(self.model.compacted..=newest) };
                self.compact(revision).await;
            }
            52..55 => {
                println!("defragment m{n}");
                self.cluster
                    .call(n, async |client| client.maintenance().defragment(pb::DefragmentRequest {}).await)
                    .await;
            }
            55..62 => {
                println!("restart m{n}");
                self.stop_current(n).await;
                if self.random.bool() {
                    self.backup_offline(n).await;
                }
                self.cluster.start_all().await;
            }
            62..65 if has_peers => {
                println!("replace m{n}");
                self.cluster.stop(n).await;
                self.cluster.replace(n).await;
            }
            65..72 if has_peers => self.lose_majority(n).await,
            62..72 => self.roll_back_and_force().await,
            72..80 => self.rot_member(n).await,
            80..83 => self.rot_location(),
            83..88 => self.interrupt_backup(n).await,
            88..95 => {
                self.check_location();
                self.prune(count);
            }
            95..100 => self.restore_cluster().await,
            100..105 => self.start_other_cluster(n, false).await,
            _ => self.start_other_cluster(n, true).await,
        }
    }

    fn any_member(&mut self) -> usize {
        // Mostly choose the same member, so that backups share files.
        let ready = self.cluster.ready();
        if self.random.bool() { ready[0] } else { self.random.choice(ready).unwrap() }
    }

    /// Sometimes sets or corrects the members' clock, the backup host's, or both.
    fn maybe_step_clock(&mut self) {
        let is_right = [&MEMBER_SKEW_MS, &HOST_SKEW_MS].iter().all(|skew| skew.load(Ordering::Relaxed) == 0);
        if self.has_clock_steps && self.random.u32(..if is_right { 12 } else { 4 }) == 0 {
            let skew =
                self.random.choice([5, -5, 30, -30, 3600, -3600]).unwrap() * 1000 * i64::from(is_right);
            let (member, host) = self.random.choice([(skew, 0), (skew, skew), (0, skew)]).unwrap();
            println!("clocks are off by {member} ms (members) and {host} ms (host)");
            MEMBER_SKEW_MS.store(member, Ordering::Relaxed);
            HOST_SKEW_MS.store(host, Ordering::Relaxed);
        }
    }

    pub(super) async fn write(&mut self, count: usize) {
        for _ in 0..count {
            let key = Bytes::from(format!("k{}", self.random.u32(..30)));
            let len = self.random.choice([0, 20, 300, 300, 6000]).unwrap();
            let deletes = len == 0 && self.model.keys().contains_key(&key);
            self.write_key(key, (!deletes).then_some(len)).await;
        }
    }

    /// Puts a random value of `len` bytes, or deletes the key.
    pub(super) async fn write_key(&mut self, key: Bytes, len: Option<usize>) {
        self.maybe_step_clock();
        let value = len.map(|len| Bytes::from_iter((0..len).map(|_| self.random.u8(..))));
        let request = match &value {
            Some(value) => Request::RequestPut(put_request(&key, value)),
            None => {
                Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() })
            }
        };
        // The comparison makes retries idempotent.
        let unchanged = pb::Compare {
            key: key.clone(),
            target: pb::compare::CompareTarget::Mod.into(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(
                self.model.keys().get(&key).map_or(0, |it| it.1),
            )),
            ..Default::default()
        };
        let txn = pb::TxnRequest { compare: vec![unchanged], ..txn_of([op(request)]) };
        let n = self.any_member();
        let response = self.cluster.call(n, async |client| client.kv().txn(txn.clone()).await).await;
        self.model.write(key, value);
        let moment = Moment {
            history: self.model.history(),
            revision: self.model.revision(),
            time_ms: now_ms(&MEMBER_SKEW_MS),
        };
        println!("write: {moment:?}");
        assert_eq!(response.header.unwrap().revision, moment.revision);
        if MEMBER_SKEW_MS.load(Ordering::Relaxed) == 0 {
            self.model.moments.push(moment);
        }
        while now_ms(&MEMBER_SKEW_MS) <= moment.time_ms {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub(super) async fn compact(&mut self, revision: i64) {
        println!("compact at {revision}");
        self.model.compacted = revision;
        let n = self.any_member();
        let compact = async |client: server_base::client::Client| match client
            .kv()
            .compact(pb::CompactionRequest { revision, physical: false })
            .await
        {
            Err(status) if status.message().contains("has been compacted") => {
                Ok(tonic::Response::new(Default::default()))
            }
            response => response,
        };
        self.cluster.call(n, compact).await;
    }

    /// Stops a member that has all writes.
    async fn stop_current(&mut self, n: usize) {
        self.check_member(n).await;
        self.cluster.stop(n).await;
    }

    fn options(&mut self) -> SaveOptions {
        self.maybe_step_clock();
        SaveOptions {
            recipients: self.recipient.clone().map(|key| Recipients::load(&[key], &[]).unwrap()),
            is_clean: self.random.u32(..8) == 0,
            wall_clock: Some(|| now_ms(&HOST_SKEW_MS)),
            ..Default::default()
        }
    }

    async fn save(
        &self,
        n: usize,
        how: &SaveOptions,
        told: &mut dyn FnMut(Progress),
    ) -> Result<Backup, BackupError> {
        let (client, mut catalogue) = (self.cluster.connect(n).await?, Catalogue::open(&self.location())?);
        Ok(Box::pin(save_cluster(&client, &ClientOptions::default(), &mut catalogue, how, told))
            .await?
            .backup)
    }

    /// Backs up member `n`, and retries only while that is unavailable.
    async fn try_backup(&mut self, n: usize, how: &SaveOptions) -> Result<(), BackupError> {
        let attempt = async || match self.save(n, how, &mut |_| ()).await {
            Err(BackupError::Store(error)) if error.is_transient() => Err(error),
            result => Ok(result),
        };
        let backup = eventually("back up", attempt)
            .await
            .inspect_err(|error| println!("no backup of m{n}: {error}"))?;
        self.record(n, backup);
        Ok(())
    }

    pub(super) async fn backup(&mut self, n: usize) {
        let how = self.options();
        self.try_backup(n, &how).await.unwrap();
    }

    pub(super) async fn backup_any(&mut self) {
        let n = self.any_member();
        self.backup(n).await;
    }

    async fn backup_offline(&mut self, n: usize) {
        let dirs = DataDirs::open(&[self.cluster.dir(n)], &self.location()).unwrap();
        let mut catalogue = Catalogue::open(&self.location()).unwrap();
        let mut how = self.options();
        how.allows_stale = true;
        let (saved, _) = dirs.save(OfflineMode::Consistent, &mut catalogue, &how, &mut |_| ()).await.unwrap();
        self.record(n, saved.backup);
    }

    fn record(&mut self, n: usize, backup: Backup) {
        let (had_quorum, history) = (self.cluster.ready().contains(&n), self.model.history());
        let Backup { made_ms, oldest, revision, .. } = backup;
        println!(
            "backup of m{n} at {made_ms}: {oldest} to {revision}, clean: {}, quorum: {had_quorum}",
            backup.is_clean()
        );
        assert_eq!(backup.lacked_quorum(), !had_quorum);
        assert!(!had_quorum || revision == self.model.revision(), "it lacks acknowledged writes");
        self.model.taken.push(Taken {
            backup,
            history,
            had_quorum,
            was_on_time: HOST_SKEW_MS.load(Ordering::Relaxed) == 0,
        });
        self.check_last_backup();
    }

    async fn interrupt_backup(&mut self, n: usize) {
        println!("interrupt a backup of m{n}");
        let (mut how, percent, reached) =
            (self.options(), self.random.u64(..100), tokio::sync::Notify::new());
        // With a rate limit, the backup yields after each chunk.
        how.rate = Some(u64::MAX);
        let mut told = |at: Progress| {
            if at.copied * 100 >= at.new * percent {
                reached.notify_one();
            }
        };
        let finished = tokio::select! {
            biased;
            () = reached.notified() => None,
            saved = self.save(n, &how, &mut told) => saved.ok(),
        };
        if let Some(backup) = finished {
            self.record(n, backup);
        }
    }

    /// Member `n` misses writes, the others are lost, and the periodic job reaches it. Then they return, or
    /// it is forced to go on alone.
    async fn lose_majority(&mut self, n: usize) {
        println!("m{n} lags");
        let revision = self.diverge_from(n).await;
        if self.random.u32(..3) == 0 {
            self.backup_offline(n).await;
        } else {
            self.cluster.begin(n, &self.cluster.all(), "");
            let time_ms = now_ms(&HOST_SKEW_MS);
            for _ in 0..self.random.u32(1..3) {
                let mut how = self.options();
                assert!(matches!(self.try_backup(n, &how).await, Err(BackupError::NoQuorum)));
                how.allows_stale = true;
                self.try_backup(n, &how).await.unwrap();
            }
            self.check_time_without_quorum(time_ms);
        }
        let keep = self.random.usize(1..4);
        self.prune(keep);
        self.check_location();
        // A member in this process can be stopped only once it is ready.
        self.cluster.start_all().await;
        if self.random.bool() {
            self.force(n, revision).await;
        }
    }

    async fn roll_back_and_force(&mut self) {
        let revision = self.diverge_from(0).await;
        self.force(0, revision).await;
    }

    /// Saves a copy of member `n`, backs up later writes, and stops all members. Returns the copy's revision.
    async fn diverge_from(&mut self, n: usize) -> i64 {
        self.stop_current(n).await;
        let (revision, copy) = (self.model.revision(), self.survivor());
        _ = std::fs::remove_dir_all(&copy);
        std::fs::create_dir(&copy).unwrap();
        for (path, _) in files(&self.cluster.dir(n)) {
            std::fs::copy(&path, copy.join(path.file_name().unwrap())).unwrap();
        }
        if self.cluster.ready().is_empty() {
            self.cluster.start_all().await;
        }
        self.write(3).await;
        self.backup_any().await;
        self.write(1).await;
        self.cluster.stop_all().await;
        revision
    }

    fn survivor(&self) -> PathBuf {
        self.dir.path().join("survivor")
    }

    /// Forces a new cluster from the copy of member `n`, which is at `revision`.
    async fn force(&mut self, n: usize, revision: i64) {
        println!("force a new cluster from m{n} at {revision}");
        self.cluster.stop_all().await;
        std::fs::remove_dir_all(self.cluster.dir(n)).unwrap();
        std::fs::rename(self.survivor(), self.cluster.dir(n)).unwrap();
        self.model.branch(self.model.history(), revision, 0);
        self.cluster.begin(n, &self.cluster.all(), "--force-new-cluster");
        self.cluster.until_ready().await;
        self.stop_current(n).await;
        self.cluster.begin(n, &[n], "");
        self.cluster.until_ready().await;
        for other in self.cluster.all().into_iter().filter(|other| *other != n) {
            self.cluster.replace(other).await;
        }
    }

    /// An empty cluster takes the members' addresses, and the periodic job reaches its member `n`. It has
    /// their flags, unless it is foreign. Then the old directories return, or the operator restores the
    /// cluster or accepts the fresh start.
    async fn start_other_cluster(&mut self, n: usize, is_foreign: bool) {
        println!("start an empty cluster, foreign: {is_foreign}");
        self.cluster.stop_all().await;
        let (flags, reason) = if is_foreign {
            ("--initial-cluster-token=other", "holds backups of cluster")
        } else {
            ("", "does not continue the data")
        };
        for n in self.cluster.all() {
            let aside = self.cluster.dir(n).with_extension("old");
            _ = std::fs::remove_dir_all(&aside);
            std::fs::rename(self.cluster.dir(n), aside).unwrap();
            self.cluster.begin(n, &self.cluster.all(), flags);
        }
        self.cluster.until_ready().await;
        let accepts = !is_foreign && self.random.u32(..3) == 0;
        if !accepts && self.random.bool() {
            // The new cluster's revision overtakes the backups, unless their revision was bumped.
            let put = pb::PutRequest { key: "other".into(), ..Default::default() };
            for _ in 0..self.model.newest().1.min(100) {
                self.cluster.call(n, async |client| client.kv().put(put.clone()).await).await;
            }
        }
        let mut how = self.options();
        how.thin_to = NonZeroUsize::new(self.random.usize(..3));
        let error = self.try_backup(n, &how).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        self.check_location();
        if accepts {
            println!("accept the fresh start");
            self.model.branch(0, 1, 0);
            (how.accepts_fresh_start, how.thin_to) = (true, None);
            return self.try_backup(n, &how).await.unwrap();
        }
        if self.random.bool() {
            return self.restore_cluster().await;
        }
        self.cluster.stop_all().await;
        for dir in self.cluster.all().into_iter().map(|n| self.cluster.dir(n)) {
            std::fs::remove_dir_all(&dir).unwrap();
            std::fs::rename(dir.with_extension("old"), dir).unwrap();
        }
        self.cluster.start_all().await;
    }

    /// Restores the first member to any point, and the others to the point that it reports.
    async fn restore_cluster(&mut self) {
        self.cluster.stop_all().await;
        let (bump, moment) =
            (self.random.choice([0, 1000]).unwrap(), self.random.choice(self.model.moments.clone()));
        let Taken { backup, history, .. } = self.random.choice(&self.model.taken).unwrap().clone();
        let revision = self.random.i64(backup.oldest..=backup.revision);
        let (mut catalogue, mut at, (history, revision)) = match moment {
            Some(it) if self.check_time(it) => {
                (self.reader(), At::Time(it.time_ms), (it.history, it.revision))
            }
            _ if self.random.bool() => (self.reader(), At::Newest, self.model.newest()),
            _ => (self.reader().with_backup(backup.made_ms), At::Revision(revision), (history, revision)),
        };
        for n in self.cluster.all() {
            println!("restore m{n} at {at:?}: revision {revision} of history {history}, plus {bump}");
            std::fs::remove_dir_all(self.cluster.dir(n)).unwrap();
            let settings = self.cluster.settings(n, &self.cluster.all(), "");
            let point = restore(&catalogue, at, raft::Bump::By(bump), &settings, &mut |_| ()).unwrap().point;
            let mut parts = point.split('@');
            (catalogue, at) = (self.reader(), At::Revision(parts.next().unwrap().parse().unwrap()));
            if let Some(time) = parts.next() {
                catalogue =
                    catalogue.with_backup(time.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64);
            }
        }
        self.model.branch(history, revision, bump as i64);
        self.cluster.start_all().await;
        for n in self.cluster.all() {
            self.check_member(n).await;
        }
    }

    /// A value, or the header of its segment, rots on member `n`, which is backed up before and after the
    /// repair. The value may be old, or compacted.
    async fn rot_member(&mut self, n: usize) {
        let key = Bytes::from_static(b"rot");
        if self.random.u32(..4) > 0 || !self.model.keys().contains_key(&key) {
            self.write_key(key.clone(), Some(500)).await;
        }
        let value = self.model.keys()[&key].0.clone();
        if self.random.u32(..3) == 0 {
            self.write_key("neighbour".into(), Some(3000)).await;
            self.write_key(key, None).await;
            self.compact(self.model.revision()).await;
        }
        for n in self.cluster.all() {
            self.check_member(n).await;
        }
        let is_in_header = self.random.u32(..5) == 0;
        let find = |(path, _): (PathBuf, u64)| {
            Rot::new(&path, |bytes| {
                memchr::memmem::find(bytes, &value)
                    .map(|at| if is_in_header && bytes.starts_with(b"KLSG") { 10 } else { at })
            })
        };
        let mut rots: Vec<_> = files(&self.cluster.dir(n)).into_iter().filter_map(find).collect();
        let how = self.options();
        if let Err(error) = self.try_backup(n, &how).await {
            assert!(error.is_corrupt_member(), "{error}");
            // A single member has no peer to repair it from.
            rots.retain(|_| self.cluster.all().len() > 1);
            eventually("back up after the repair", async || self.try_backup(n, &how).await).await;
        }
        self.check_backup(self.model.taken.last().unwrap(), self.model.revision());
        drop(rots);
        self.backup(n).await;
    }

    /// Temporarily corrupts a random byte in the backup location.
    fn rot_location(&mut self) {
        let (mut all, (file, offset)) =
            (files(&self.location()), (self.random.usize(..), self.random.usize(..)));
        all.retain(|(_, len)| *len > 1);
        let path = &all[file % all.len()].0;
        let _rot = Rot::new(path, |bytes| Some(offset % bytes.len()));
        match &self.reader().check_all(&mut |_, _| ()).unwrap()[..] {
            [] => self.model.taken.iter().for_each(|taken| self.check_backup(taken, taken.backup.revision)),
            [(name, _)] => assert!(path.ends_with(name), "{name} is intact"),
            several => panic!("intact files are called corrupt: {several:?}"),
        }
    }
}

/// A flipped bit. When it is dropped, the bit is restored, unless that part of the file was written
/// meanwhile.
struct Rot {
    file: std::fs::File,
    offset: u64,
    /// The bytes from `offset` on, after the flip.
    rotten: Vec<u8>,
}

impl Rot {
    fn new(path: &Path, find: impl Fn(&[u8]) -> Option<usize>) -> Option<Rot> {
        let mut file = std::fs::File::options().read(true).write(true).open(path).ok()?;
        let mut bytes = Vec::new();
        std::io::Read::read_to_end(&mut file, &mut bytes).unwrap();
        let offset = find(&bytes)?;
        println!("rot in {} at {offset}", path.display());
        let mut rotten: Vec<u8> = bytes[offset..].iter().take(32).copied().collect();
        rotten[0] ^= 1;
        file.write_all_at(&rotten[..1], offset as u64).unwrap();
        Some(Rot { file, offset: offset as u64, rotten })
    }
}

impl Drop for Rot {
    fn drop(&mut self) {
        let mut found = vec![0; self.rotten.len()];
        if self.file.read_exact_at(&mut found, self.offset).is_ok() && found == self.rotten {
            self.file.write_all_at(&[found[0] ^ 1], self.offset).unwrap();
        }
    }
}
