//! Extends each backup by its *tail*: the increments that continue it without a hole, up to the next backup of
//! the same chain. The rest of the catalogue then sees a backup that ends later, and selects and prunes as ever.
//!
//! INVARIANTS
//! * A backup has no tail if the next one has all revisions from its own on.
//! * An increment is removed only if no tail has it, in a listing that has all backups.
//! * Increments that lie beyond a hole in the newest tail are reported, never passed over.

use std::collections::HashSet;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use engine::disk::{Disk as _, LOCK, MemoryDisk};
use raft::{Clocks, LogPosition};
use sorted::DynSort as _;

use super::super::entry::{Backup, LogStart};
use super::super::names::{FOLLOWER, PART, is_removable};
use super::super::storage::{Storage, Upload, corrupt};
use super::super::{BackupError, Result};
use super::{Catalogue, Increment};

/// What a follower has added to a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct Tail {
    /// The backup's own `revision`, `changed_ms` and `clocks`, which its entry has.
    own: (i64, u64, Option<Clocks>),
    pub(super) increments: Vec<Increment>,
    /// The last home entry.
    end: LogPosition,
    /// It has every write that was acknowledged before this time, in Unix milliseconds.
    end_ms: u64,
    /// A member's clock at that time, unless it ends with the next backup.
    member_ms: Option<u64>,
    /// Whether an increment is missing between its end and later ones.
    is_broken: bool,
}

impl Backup {
    /// The time up to which the backup has every acknowledged write, in Unix milliseconds: that of its start,
    /// unless a follower has extended it.
    #[must_use]
    pub fn end_ms(&self) -> u64 {
        self.tail.as_ref().map_or(self.made_ms, |tail| tail.end_ms)
    }

    /// What the cluster's clock showed at [`Backup::end_ms`], if that is known.
    pub(in super::super) fn cluster_end_ms(&self) -> Option<u64> {
        self.tail.as_ref().and_then(|tail| tail.member_ms).or(self.clocks.map(|clocks| clocks.wall_ms))
    }

    /// The chain and the last home entry of the backup with its tail; `None` unless a follower took it.
    pub(in super::super) fn log_end(&self) -> Option<(u64, LogPosition)> {
        let LogStart { chain, position, .. } = self.log.as_ref()?;
        Some((*chain, self.tail.as_ref().map_or(*position, |tail| tail.end)))
    }

    /// Whether increments extend the backup.
    pub(crate) fn has_increments(&self) -> bool {
        !self.increments().is_empty()
    }

    /// The increments of its tail, oldest first.
    pub(super) fn increments(&self) -> &[Increment] {
        self.tail.as_ref().map_or(&[], |tail| &tail.increments)
    }

    /// The backup as its entry describes it.
    pub(super) fn without_tail(mut self) -> Backup {
        if let Some(tail) = self.tail.take() {
            (self.revision, self.changed_ms, self.clocks) = tail.own;
        }
        self
    }

    /// Extends the backup by those of the `stored` increments that continue it, up to `next`. `idle` is where the
    /// follower last found the log to end.
    fn extend(&mut self, stored: &[Increment], next: Option<&Backup>, idle: Option<&Increment>) {
        let Some(LogStart { chain, position, .. }) = self.log else { return };
        if next.is_some_and(|next| next.oldest <= self.revision) {
            return;
        }
        let goal = next.and_then(Backup::log_end).map(|(_, goal)| goal);
        let (mut end, mut increments) = (position, Vec::new());
        let mut rest =
            stored.iter().filter(|it| it.chain == chain && it.end.index > position.index).peekable();
        while goal.is_none_or(|goal| end.index < goal.index) {
            let begun = std::iter::from_fn(|| rest.next_if(|it| it.after <= end.index));
            let Some(best) = begun.max_by_key(|it| it.end.index).filter(|it| it.end.index > end.index) else {
                break;
            };
            end = best.end;
            increments.push(*best);
        }
        let (own, is_broken) =
            ((self.revision, self.changed_ms, self.clocks), next.is_none() && rest.peek().is_some());
        let idle = idle.filter(|it| (it.chain, it.end) == (chain, end) && next.is_none());
        let last = increments.last().into_iter().chain(idle).max_by_key(|it| it.made_ms);
        let (end_ms, member_ms) = match (next.zip(goal).filter(|(_, goal)| goal.index <= end.index), last) {
            (Some((next, goal)), _) => {
                (self.revision, self.changed_ms, self.clocks, end) =
                    (next.revision, next.changed_ms, next.clocks, goal);
                (next.made_ms, None)
            }
            (None, Some(last)) => {
                (self.revision, self.clocks) = (last.revision, Some(last.clocks));
                self.changed_ms = self.changed_ms.max(last.clocks.wall_ms);
                (last.made_ms, Some(last.member_ms))
            }
            (None, None) if is_broken => (self.made_ms, None),
            (None, None) => return,
        };
        self.tail = Some(Box::new(Tail {
            own,
            increments,
            end,
            end_ms: end_ms.max(self.made_ms),
            member_ms,
            is_broken,
        }));
    }
}

impl Catalogue {
    /// Gives the backups their tails, from the increments among the location's `names`.
    pub(super) fn attach(&mut self, names: &[String]) {
        self.increments = increments_in(names);
        self.backups = std::mem::take(&mut self.backups).into_iter().map(Backup::without_tail).collect();
        let idle = self.follower.as_ref().and_then(|it| it.followed.as_deref());
        let chain = |backup: &Backup| backup.log.as_ref().map(|log| log.chain);
        let mut rest = &mut self.backups[..];
        while let Some((backup, later)) = rest.split_first_mut() {
            if backup.log.is_some() {
                let next = later.iter().find(|it| chain(it) == chain(backup));
                backup.extend(&self.increments, next, idle);
            }
            rest = later;
        }
    }

    /// Takes in the increments that were stored since the catalogue was read.
    pub(in super::super) fn refresh(&mut self) -> Result<()> {
        self.names().map(|names| self.attach(&names))
    }

    /// The chain of the new backup `next`, whose log ends at raft index `index`: that of the newest backup if it
    /// continues that, or else a new one. Call it before `concealed`.
    pub(in super::super) fn chain_of(&self, next: &Backup, index: u64) -> u64 {
        let newest = self.newest_readable().filter(|it| next.clone().concealed().is_in_history_of(it));
        let end = newest.and_then(Backup::log_end).filter(|(_, end)| end.index <= index);
        end.map_or(next.made_ms, |(chain, _)| chain)
    }

    /// Fails if the location has later increments of `backup` than a restore can reach.
    pub(super) fn check_unbroken(&self, backup: &Backup) -> Result<()> {
        if backup.tail.as_ref().is_none_or(|tail| !tail.is_broken) {
            return Ok(());
        }
        let reason =
            format!("an increment of its log is missing; --at {} restores what precedes it", backup.revision);
        Err(self.damaged(&backup.entry_name(), &reason))
    }

    /// Reads the pages of the log that extend `backup` beyond `revision`, or as far as its tail goes.
    pub(super) fn read_tail(&self, backup: &Backup, revision: i64) -> Result<Vec<Bytes>> {
        let (mut pages, mut reached) = (Vec::new(), backup.tail.as_ref().map_or(0, |tail| tail.own.0));
        for increment in backup.increments() {
            let before = std::mem::replace(&mut reached, increment.revision);
            if before > revision {
                break;
            }
            let name = increment.name();
            let read = self.read_increment(increment).map_err(|error| match error {
                BackupError::Damaged { file, reason } => BackupError::Damaged {
                    file,
                    reason: format!("{reason}; without this file, --at {before} restores what precedes it"),
                },
                error => error,
            });
            for page in read?.1 {
                let plain =
                    self.decrypted_page(increment, page).map_err(|error| self.unread(&name, &error))?;
                pages.push(plain.ok_or_else(|| self.no_identity(backup))?);
            }
        }
        Ok(pages)
    }

    /// Reads and verifies an increment. Returns its content, and the pages in that.
    pub(super) fn read_increment(&self, increment: &Increment) -> Result<(Bytes, Vec<Bytes>)> {
        let name = increment.name();
        let read = self.storage.open(&name).and_then(|file| read_all(&*file));
        read.and_then(|content| Ok((content.clone(), increment.pages(content)?))).map_err(|error| match error
            .kind()
        {
            io::ErrorKind::NotFound => BackupError::NotThere(format!(
                "{}/{name} was folded into a new backup while it was being read; try again",
                self.path
            )),
            _ => self.unread(&name, &error),
        })
    }

    /// The plaintext of a page; `None` if no identity matches.
    fn decrypted_page(&self, increment: &Increment, page: Bytes) -> io::Result<Option<Bytes>> {
        if !increment.is_encrypted {
            return Ok(Some(page));
        }
        let identities =
            self.identities.as_ref().ok_or_else(|| corrupt("it is encrypted, but its backup is not"))?;
        let file = MemoryDisk::new().create("page")?;
        file.write_at(0, &[IoSlice::new(&page)])?;
        identities.decrypt(file)?.map(|plain| read_all(&*plain)).transpose()
    }

    /// Folds the increments: merges the tail of each backup but the newest into one file, and removes those that
    /// no backup needs. A corrupt tail is left as it is.
    pub(in super::super) fn fold(&mut self) -> Result<()> {
        self.refresh()?;
        let newest = self.newest_readable();
        for backup in self.backups.iter().filter(|it| Some(*it) != newest) {
            let all @ [first, .., last] = backup.increments() else { continue };
            let (writer, name) = (self.log_writer(), Increment { after: first.after, ..*last }.name());
            let merge = || {
                let mut upload = writer.create(&name)?;
                for increment in all {
                    let content = self.read_increment(increment)?.0;
                    upload.write(&content).map_err(|error| writer.failed(&name, &error))?;
                }
                writer.finish(&name, upload)
            };
            match merge().inspect_err(|_| writer.discard(&name)) {
                Err(error @ BackupError::Damaged { .. }) => eprintln!("keelson: warning: {error}"),
                merged => merged?,
            }
        }
        self.refresh()?;
        self.remove_unused_increments()
    }

    /// Removes the increments that are in no tail. It leaves those that were stored since the last listing.
    pub(super) fn remove_unused_increments(&mut self) -> Result<()> {
        if !self.unreadable.is_empty() {
            return Ok(());
        }
        let broken = self.newest_readable().filter(|it| self.check_unbroken(it).is_err());
        let broken = broken.and_then(Backup::log_end).map(|(chain, _)| chain);
        let used: HashSet<String> =
            self.backups.iter().flat_map(Backup::increments).map(Increment::name).collect();
        let is_kept = |it: &Increment| Some(it.chain) == broken || used.contains(&it.name());
        for name in self.increments.iter().filter(|it| !is_kept(it)).map(Increment::name) {
            self.storage.remove(&name).map_err(|error| self.unwritten(&name, &error))?;
        }
        self.increments.retain(is_kept);
        Ok(())
    }

    /// Removes the increments that an interrupted follower has left incomplete. In a directory that has a backup, also
    /// removes the files of a failed one: they may have filled the disk, and increments need that room more.
    /// Call it only on a catalogue that was just read, since a failed change can leave entries that it does not know.
    pub(in super::super) fn remove_leftovers(&self) -> Result<()> {
        if self.storage.is_local() && !self.backups.is_empty() {
            self.remove_unknown(is_removable)?;
        }
        let names = self.names()?;
        let partial = names.iter().filter_map(|name| name.strip_suffix(PART));
        partial
            .filter(|name| Increment::parse(name).is_some())
            .for_each(|name| self.log_writer().discard(name));
        Ok(())
    }

    /// A handle that stores increments under this catalogue's lock, while the catalogue takes a backup.
    pub(in super::super) fn log_writer(&self) -> LogWriter {
        LogWriter { storage: Arc::clone(&self.storage), path: self.path.clone() }
    }
}

/// Stores increments, and the follower's sign of life.
pub(in super::super) struct LogWriter {
    storage: Arc<dyn Storage>,
    path: String,
}

impl LogWriter {
    pub(in super::super) fn create(&self, name: &str) -> Result<Box<dyn Upload>> {
        self.storage.create(name).map_err(|error| self.failed(name, &error))
    }

    /// Makes an increment durable under its name.
    pub(in super::super) fn finish(&self, name: &str, upload: Box<dyn Upload>) -> Result<()> {
        upload.finish().and_then(|()| self.storage.sync()).map_err(|error| self.failed(name, &error))
    }

    /// Removes what a failed upload has left in a directory. If that fails too, the next follower does.
    pub(in super::super) fn discard(&self, name: &str) {
        if self.storage.is_local() {
            _ = self.storage.remove(&format!("{name}{PART}"));
        }
    }

    /// Whether a listing is cheap.
    pub(in super::super) fn is_local(&self) -> bool {
        self.storage.is_local()
    }

    /// Checks that the location still has its lock, the files of `backup`, and the increments from there to the
    /// home entry `index`. It reads none of them.
    pub(in super::super) fn check_present(&self, backup: &Backup, index: u64) -> Result<()> {
        let names = self.storage.list_again(&self.path).map_err(|error| self.failed("", &error))?;
        let (present, entry) =
            (HashSet::<&str>::from_iter(names.iter().map(String::as_str)), backup.entry_name());
        let mut needed = backup.files.iter().map(|file| &*file.stored).chain([&*entry, FOLLOWER]);
        let mut extended = backup.clone().without_tail();
        extended.extend(&increments_in(&names), None, None);
        let missing = match needed.find(|name| !present.contains(name)) {
            Some(name) => name,
            // A directory does not list it. In S3, each change checks the lock.
            None if self.is_local() && !Path::new(&self.path).join(LOCK).exists() => LOCK,
            None if extended.log_end().is_some_and(|(_, end)| end.index < index) => "an increment",
            None => return Ok(()),
        };
        Err(BackupError::NotThere(format!(
            "{missing} has vanished from {}, so a new backup is needed",
            self.path
        )))
    }

    /// Replaces the follower's sign of life; see [`Backup::sign_of_life`].
    pub(in super::super) fn store_sign(&self, sign: &Backup) -> Result<()> {
        self.storage.store(FOLLOWER, sign).map_err(|error| self.failed(FOLLOWER, &error))
    }

    pub(in super::super) fn failed(&self, name: &str, error: &io::Error) -> BackupError {
        BackupError::Folder(format!("{}/{name}: {error}", self.path))
    }
}

/// The increments among `names`, by the raft index that they follow.
fn increments_in(names: &[String]) -> Vec<Increment> {
    let mut increments = Vec::from_iter(names.iter().filter_map(|name| Increment::parse(name)));
    increments.dyn_sort_by_key(|it| it.after);
    increments
}

fn read_all(file: &dyn engine::disk::File) -> io::Result<Bytes> {
    let mut content = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_at(0, &mut content)?;
    Ok(content.into())
}

#[cfg(test)]
mod tests {
    use super::super::super::entry::empty;
    use super::super::increment::add_frame;
    use super::super::increment::tests::increment;
    use super::*;

    /// Makes a location of backups `OLDEST:INDEX` and increments `AFTER-INDEX`.
    fn location(text: &str) -> (tempfile::TempDir, Catalogue) {
        let dir = tempfile::tempdir().unwrap();
        let mut catalogue = Catalogue::open(dir.path()).unwrap();
        for (number, item) in (1..).zip(text.split(' ')) {
            let (first, index) = item.split_once([':', '-']).unwrap();
            let (first, index): (u64, u64) = (first.parse().unwrap(), index.parse().unwrap());
            if item.contains('-') {
                let mut content = Vec::new();
                add_frame(&mut content, index, item.as_bytes());
                std::fs::write(dir.path().join(increment(first, index).name()), content).unwrap();
                continue;
            }
            let log = Some(LogStart { chain: 1, position: increment(0, index).end, sets: vec![0] });
            let (oldest, revision) = (first.cast_signed(), index.cast_signed());
            let backup =
                Backup { oldest, revision, log, confirmed: Some(true), ..empty(number, index * 1000, 1) };
            catalogue.add(backup).unwrap();
        }
        catalogue.refresh().unwrap();
        (dir, catalogue)
    }

    #[test]
    fn a_backup_reaches_as_far_as_its_increments_before_and_after_they_are_folded() {
        for (made, revisions, left, gaps, why) in [
            ("1:5 5-7 7-9", &[9][..], "5-7 7-9", 0, "the newest tail stays as it is"),
            ("1:5 3-7 5-6 6-9", &[9], "3-7 6-9", 0, "increments overlap after a takeover"),
            ("1:5 5-7 7-9 4:8", &[5, 9], "7-9", 0, "the next backup has the revisions"),
            ("1:5 5-7 7-9 8:8 9-11", &[8, 11], "5-9 7-9 9-11", 0, "a compaction has passed the first backup"),
            ("1:5 5-7 7-9 5-9 8:8", &[8, 9], "5-9 7-9", 0, "a fold was interrupted"),
            ("1:5 5-6 6-7 12:14 14-15", &[7, 15], "5-7 14-15", 1, "the follower fell behind"),
            ("1:5 5-7 8:14", &[7, 14], "5-7", 0, "and the next backup begins just in time"),
        ] {
            let (dir, mut catalogue) = location(made);
            let ends = |it: &Catalogue| Vec::from_iter(it.backups().iter().map(|it| it.revision));
            assert_eq!(ends(&catalogue), revisions, "{why}");
            catalogue.fold().unwrap();
            let folded = Catalogue::open_read_only(dir.path()).unwrap();
            assert_eq!((&ends(&folded)[..], folded.gaps().len()), (revisions, gaps), "{why}");
            assert_eq!(folded.newest().unwrap().revision, *revisions.last().unwrap(), "{why}");
            let names = folded.increments.iter().map(|it| format!("{}-{}", it.after, it.end.index));
            assert_eq!(Vec::from_iter(names).join(" "), left, "{why}");
            folded.increments.iter().for_each(|it| drop(folded.read_increment(it).unwrap()));
        }
    }

    #[test]
    fn pruning_takes_the_tail_along_and_a_hole_is_reported() {
        let (dir, mut catalogue) = location("1:5 5-7 7-9 8:8 9-11 13-15");
        assert_eq!(catalogue.prune(1, None).unwrap(), 1);
        let pruned = Catalogue::open_read_only(dir.path()).unwrap();
        assert!(pruned.newest().unwrap_err().to_string().contains("--at 11 restores"));
        std::fs::remove_file(dir.path().join(increment(13, 15).name())).unwrap();
        catalogue.refresh().unwrap();
        catalogue.prune(1, None).unwrap();
        assert_eq!(catalogue.increments, [increment(7, 9), increment(9, 11)]);
    }
}
