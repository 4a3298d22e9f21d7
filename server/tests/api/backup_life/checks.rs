//! The properties of a location and its members. Each exception and bound here is one that
//! docs/operate/backup.md states.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::KeyRange;
use engine::disk::DirDisk;
use server_tools::backup::{At, BackupError, Catalogue, restore};

use super::cluster::{SPARE_SEGMENTS, eventually};
use super::model::{Keys, Moment, Taken};
use super::{DESCRIPTORS_MAX, Life};
use crate::common::kv::range;

/// The number of backups of a quiet member, with a put before each.
const QUIET_BACKUPS: usize = 40;
/// The most files that a small member may have after a compaction.
const FILES_MAX: usize = 100;
/// Descriptors of one store outside the cache: its directory, its lock, and files with unsynced writes.
const PINNED_MAX: usize = 8;

/// The files in a directory, with their lengths.
pub(super) fn files(directory: &Path) -> Vec<(PathBuf, u64)> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut files = Vec::from_iter(
        paths.filter_map(|path| Some((path.clone(), path.metadata().ok().filter(|it| it.is_file())?.len()))),
    );
    files.sort();
    files
}

impl Life {
    /// Asserts that the location passes its check, and that each backup, some revisions and some times
    /// restore to the model's state.
    pub(super) fn check_location(&mut self) {
        // The check has its own generator, so that the number of backups does not change later events.
        let mut random = self.random.fork();
        let (catalogue, (history, newest)) = (self.reader(), self.model.newest());
        let listed = catalogue.backups().iter().map(|it| it.made_ms);
        assert!(
            listed.eq(self.model.taken.iter().map(|it| it.backup.made_ms)),
            "a backup is listed without a report, or lost"
        );
        assert_eq!(catalogue.check_all(&mut |_, _| ()).unwrap(), []);
        catalogue.check(catalogue.newest().unwrap(), &mut |_| ()).unwrap();
        assert!(
            self.is_state(&self.restore(&catalogue, At::Newest).unwrap(), history, newest),
            "the default is not the newest data"
        );
        for taken in &self.model.taken {
            let revision = random.i64(taken.backup.oldest..=taken.backup.revision);
            self.check_backup(taken, if random.bool() { revision } else { taken.backup.revision });
            match self.restore(&catalogue, At::Revision(revision)) {
                Ok(got) => assert!(
                    self.is_state(&got, history, revision),
                    "revision {revision} is of an abandoned history"
                ),
                Err(error) => assert_ne!(taken.history, history, "revision {revision}: {error}"),
            }
        }
        let (covered, others): (Vec<_>, _) =
            self.model.moments.iter().partition(|it| self.model.covering(**it).is_some());
        for moment in [random.choose_multiple(covered, 5), random.choose_multiple(others, 2)].concat() {
            self.check_time(moment);
        }
    }

    pub(super) fn check_backup(&self, Taken { backup, history, .. }: &Taken, revision: i64) {
        let got = self.restore(&self.reader().with_backup(backup.made_ms), At::Revision(revision));
        let got =
            got.unwrap_or_else(|error| panic!("the backup at {} does not restore: {error}", backup.made_ms));
        assert!(
            self.is_state(&got, *history, revision),
            "the backup at {} has wrong keys at {revision}",
            backup.made_ms
        );
    }

    /// Asserts that a backup is reported as stale if it has older data, and never if it had a quorum.
    pub(super) fn check_last_backup(&self) {
        let (last, is_stale) = (self.model.taken.last().unwrap(), self.reader().stale_last().is_some());
        assert!(
            is_stale || (last.history, last.backup.revision) == self.model.newest(),
            "older data is stored without a warning"
        );
        assert!(!(is_stale && last.had_quorum), "a current backup is called stale");
    }

    /// Returns whether the time restores to exactly its revision.
    pub(super) fn check_time(&self, moment: Moment) -> bool {
        let covering = self.model.covering(moment);
        // A wrong clock may have shown the same time in another backup. That is noticed if the right one has
        // the right time.
        let is_excused = self.has_clock_steps && !covering.is_some_and(|it| it.was_on_time);
        match self.restore(&self.reader(), At::Time(moment.time_ms)) {
            Ok(got) if self.is_state(&got, moment.history, moment.revision) => return true,
            Ok((revision, _)) => assert!(is_excused, "{moment:?} restores revision {revision}"),
            Err(BackupError::NotThere(_)) if covering.is_none() || is_excused => {}
            Err(error) => {
                let (text, backup) = (error.to_string(), covering.expect("a rejection").backup.time());
                let includes = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
                    ["revisions", first, "to", last, ..] => {
                        (first.parse().unwrap()..=last.parse().unwrap()).contains(&moment.revision)
                    }
                    _ => false,
                };
                assert!(
                    self.has_clock_steps && text.lines().any(includes),
                    "{moment:?} is in the backup of {backup}, but: {text}"
                );
            }
        }
        false
    }

    /// Asserts that a time that only a stale backup follows is rejected, or its candidates include the newest
    /// data.
    pub(super) fn check_time_without_quorum(&self, time_ms: u64) {
        if !self.has_clock_steps {
            let text = self.restore(&self.reader(), At::Time(time_ms)).map(drop).unwrap_err().to_string();
            assert!(
                text.starts_with("no backup covers")
                    || text.contains(&format!("to {}: choose", self.model.newest().1)),
                "{text}"
            );
        }
    }

    /// Prunes the location, and asserts that the newest data stays and that only the kept backups' files
    /// remain.
    pub(super) fn prune(&mut self, keep: usize) {
        println!("keep {keep}");
        let (newest, before) = (self.model.newest(), self.model.taken.len());
        let mut catalogue = Catalogue::open(&self.location()).unwrap();
        catalogue.prune(keep, None).unwrap();
        let (kept, had_quorum) = (catalogue.backups(), self.model.taken[before - 1].had_quorum);
        self.model.taken.retain(|taken| kept.iter().any(|it| it.made_ms == taken.backup.made_ms));
        assert_eq!(self.model.newest(), newest, "pruning has deleted the newest data");
        assert!(
            (keep.min(before)..=keep + usize::from(!had_quorum)).contains(&kept.len()),
            "{} are kept",
            kept.len()
        );
        let (entries, mut bytes) = (serde_json::to_string(kept).unwrap(), 0);
        for (path, len) in files(&self.location()) {
            let name = path.file_name().unwrap().to_str().unwrap();
            if !name.ends_with(".backup") && name != "LOCK" {
                assert!(entries.contains(name), "{name} is left behind");
                bytes += len;
            }
        }
        assert!(bytes <= kept.iter().map(|it| it.bytes()).sum());
    }

    /// Asserts that member `n` serves the model's state.
    pub(super) async fn check_member(&self, n: usize) {
        let all = range("\0", "\0");
        let got = self.cluster.call(n, async |client| client.kv().range(all.clone()).await).await;
        let keys = got.kvs.into_iter().map(|pair| (pair.key, (pair.value, pair.mod_revision))).collect();
        assert!(
            self.is_state(&(got.header.unwrap().revision, keys), self.model.history(), self.model.revision()),
            "m{n} differs"
        );
    }

    pub(super) fn check_descriptors(&self) {
        let open = std::fs::read_dir("/proc/self/fd")
            .unwrap()
            .filter_map(|entry| entry.ok()?.path().read_link().ok());
        let count = open.filter(|path| path.starts_with(self.dir.path())).count();
        assert!(
            count <= DESCRIPTORS_MAX / 4 + PINNED_MAX * self.cluster.all().len(),
            "{count} files are open"
        );
    }

    /// Asserts that many backups with little between them leave no files or bytes behind, once the history is
    /// compacted.
    pub(super) async fn check_quiet_member(&mut self) {
        for number in 0..QUIET_BACKUPS {
            self.write_key(format!("quiet{number}").into(), Some(100)).await;
            self.backup(0).await;
            self.prune(1);
        }
        let written: usize = self.model.histories[self.model.history()].len() * 8000;
        let bytes: u64 = files(&self.cluster.dir(0)).iter().map(|(_, len)| len).sum();
        let spare = (SPARE_SEGMENTS as u64 + 3) * u64::from(self.cluster.segment_bytes);
        assert!(bytes <= 2 * written as u64 + spare, "the directory has {bytes} bytes");
        if self.cluster.segment_bytes < 64 << 10 {
            // Write more segments than there are descriptors for them.
            for _ in 0..DESCRIPTORS_MAX / 3 / self.cluster.all().len() {
                self.write_key("large".into(), Some(self.cluster.segment_bytes as usize / 2)).await;
            }
        }
        self.check_descriptors();
        self.compact(self.model.revision()).await;
        self.backup(0).await;
        eventually("merge small files", async || {
            let all = files(&self.cluster.dir(0));
            let count = |kind: &str| {
                all.iter().filter(|(path, _)| path.extension().is_some_and(|it| it == kind)).count()
            };
            let data: usize = self.model.keys().values().map(|(value, _)| value.len()).sum();
            let small_max = 16 + 2 * count("tab") + 2 * data.div_ceil(self.cluster.segment_bytes as usize);
            // The 2 allows for the newest segment, and for one from the backup since the compaction.
            if all.len() <= FILES_MAX && count("seg") <= small_max + SPARE_SEGMENTS + 2 {
                Ok(())
            } else {
                Err(format!("{} are left: {all:?}", all.len()))
            }
        })
        .await;
        self.backup(0).await;
        self.prune(1);
        assert!(files(&self.location()).len() <= FILES_MAX);
        self.check_location();
    }

    /// Restores a member, and reads its directory.
    fn restore(&self, catalogue: &Catalogue, at: At) -> Result<(i64, Keys), BackupError> {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = crate::common::settings(dir.path());
        (settings.engine.log.segment_bytes, settings.engine.log.reserve_bytes) = (64 << 10, 0);
        restore(catalogue, at, raft::Bump::By(0), &settings, &mut |_| ())?;
        let store =
            raft::Archive::open(Arc::new(DirDisk::open(dir.path()).unwrap()), settings.engine).unwrap();
        let pairs = store.keys(&KeyRange::all(), store.revision(), 1000).unwrap();
        Ok((
            store.revision(),
            pairs.into_iter().map(|pair| (pair.key, (pair.value, pair.mod_revision))).collect(),
        ))
    }

    fn is_state(&self, (got, keys): &(i64, Keys), history: usize, revision: i64) -> bool {
        *got == revision && self.model.histories[history].get(&revision) == Some(keys)
    }
}
