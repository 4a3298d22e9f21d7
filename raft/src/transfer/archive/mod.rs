//! Reads a backup or another inactive store (an ARCHIVE), as the source of a restore.
//!
//! The store is read as of its last flush. Later log entries are ignored, since it is unknown which of them
//! were committed. Any revision from the compaction revision on can be restored into a new store, which gets:
//! * the keys and history as of that revision;
//! * the users, roles and policies as of the end of the archive, and its lineage;
//! * the leases that had keys at that revision, or that were granted by then and still exist at the end.
//!
//! A cluster with several replica sets is read from one store of each: see `sets`. Data directories are
//! replayed first: see `offline` and `replay`. `extend` adds the log that was copied after a backup.

mod extend;
mod offline;
mod orphans;
mod replay;
mod sets;
mod times;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use engine::batch::{Decoder, Item, Malformed};
use engine::disk::Disk;
use engine::{CompressionOptions, Direction, Engine, KeyMeta, KeyRange, Opened, Options, Space};

use super::import::{FinishOptions, Import};
use crate::consensus::StoredState;
use crate::local::identity::Identity;
use crate::read::GrantedLease;
use crate::state::{Cut, Note, Predecessor, attachments, holder, is_fork_id};
use crate::types::request::KeyValue;
use crate::types::{Error, HOME, Result};

pub use extend::LogLimit;
pub use offline::{RecoverOptions, Recovered, Recovery, Survivors};
pub use sets::partial_set;
pub(crate) use sets::stored_sets;
use times::Timeline;
pub use times::{Clocks, RevisionAt};

/// Bytes of the log read at once.
const READ_BYTES: usize = 4 * 1024 * 1024;
/// Revisions whose versions a search for deletions holds in memory at once.
const READ_REVISIONS: i64 = 1 << 20;
/// The TTL, in seconds, for a restored lease whose TTL is unknown: it ended before the archive was made, and
/// its grant is purged from the log.
const TTL_SECONDS: i64 = 3600;

/// A backup or another inactive store, opened as the source of a restore.
pub struct Archive {
    /// The store of the first set, whose log is the one that is read.
    engine: Engine,
    /// The stores of the other sets, at the same compaction revision.
    others: Vec<Engine>,
    stored: StoredState,
    /// The compression options for a restore.
    compression: CompressionOptions,
    set_quota_bytes: i64,
}

impl std::fmt::Debug for Archive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Archive").field("revision", &self.revision()).finish_non_exhaustive()
    }
}

/// The deletion of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deletion {
    /// The deleted key.
    pub key: Bytes,
    /// The first revision without the key.
    pub revision: i64,
    /// When it was proposed, by the leader's clock, in Unix milliseconds; 0 if unknown.
    pub time_ms: u64,
}

/// The effects of one batch of the log.
struct Step {
    /// The batch's raft term.
    term: u64,
    /// Whether the batch records a forced new cluster.
    forks: bool,
    /// When the batch was proposed, in Unix milliseconds.
    wall_time_ms: u64,
    lease_time_ms: u64,
    /// The store's revision after the batch.
    revision: i64,
    /// The leases that the batch granted, each with its TTL in seconds.
    granted: Vec<(i64, i64)>,
}

impl Archive {
    /// Opens the store in `disk` as an archive. Opening writes to `disk`, so do not pass the only copy.
    ///
    /// # Errors
    /// [`Error::Storage`] if it is not a store, or is corrupt; [`Error::SetChange`] if it has the keys of
    /// only one of several replica sets.
    pub fn open(disk: Arc<dyn Disk>, options: Options) -> Result<Archive> {
        let archive = Archive::open_part(disk, options)?;
        if archive.stored.home.sets.is_divided() {
            let reason = "the checkpoint has the keys of only one of several replica sets";
            return Err(Error::SetChange(reason.to_owned()));
        }
        Ok(archive)
    }

    fn open_part(disk: Arc<dyn Disk>, options: Options) -> Result<Archive> {
        let Opened { engine, state, .. } = Engine::open(disk, options)?;
        let mut stored = StoredState::open(state.as_deref())?;
        let home = &mut stored.home;
        engine.compact(home.compacted);
        // A compaction after the last flush may have removed versions from the tables, possibly all but those
        // of the newest revision.
        if engine.compacted() > 0 {
            home.compacted = engine.compacted().min(home.revision);
        }
        engine.apply(&[], home.revision.max(engine.compacted()));
        Ok(Archive {
            engine,
            others: Vec::new(),
            stored,
            compression: CompressionOptions::default(),
            set_quota_bytes: 0,
        })
    }

    /// Makes a restore compress values, as [`Import::compressing`] does.
    #[must_use]
    pub fn compressing(self, compression: CompressionOptions) -> Archive {
        Archive { compression, ..self }
    }

    /// Makes a restore check that each replica set has room, as [`Import::with_set_quota`] does.
    #[must_use]
    pub fn with_set_quota(self, set_quota_bytes: i64) -> Archive {
        Archive { set_quota_bytes, ..self }
    }

    /// The engine revision at which to read `revision`. It is raised to the compaction revision, which may
    /// lie above the archive's newest revision with no change in between.
    fn at(&self, revision: i64) -> i64 {
        revision.max(self.engine.compacted())
    }

    /// The newest revision in the archive.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.stored.home.revision
    }

    /// The oldest revision that can be restored.
    #[must_use]
    pub fn oldest(&self) -> i64 {
        self.stored.home.compacted.max(1)
    }

    /// The latest time at which a change was proposed, by the leader's wall clock, in Unix milliseconds.
    #[must_use]
    pub fn wall_time_ms(&self) -> u64 {
        self.stored.home.wall_time_ms
    }

    /// The members that have ever started, each with its store ID. A member that starts with a new store is a
    /// different member, and a restored cluster has none of them.
    #[must_use]
    pub fn stores(&self) -> BTreeMap<u64, u64> {
        self.stored.home.member_stores().into()
    }

    /// Whether the cluster began with a restore or an import. Releases up to 5bcff03 neither record nor keep
    /// that.
    #[must_use]
    pub fn was_imported(&self) -> bool {
        self.stored.home.imported
    }

    /// Each `--force-new-cluster` since the cluster was founded or restored: a random ID, and the last
    /// revision that it certainly shares with the earlier history. Releases up to 26ac069 record none.
    #[must_use]
    pub fn forks(&self) -> BTreeMap<u64, i64> {
        self.stored.home.forks().into()
    }

    /// The clusters that recoveries have replaced since this one's data was founded or imported, oldest
    /// first. Releases up to 0.1.4 neither record nor keep them, and a restore by 0.1.5 drops them.
    #[must_use]
    pub fn predecessors(&self) -> &[Predecessor] {
        &self.stored.home.predecessors
    }

    /// The leader's clock readings at the last batch, or the highest recorded readings if that batch was
    /// purged.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn clocks(&self) -> Result<Clocks> {
        let (home, log) = (&self.stored.home, self.engine.log());
        let mut clocks = Clocks { wall_ms: home.wall_time_ms, lease_ms: home.lease_time_ms };
        for index in (1..=home.index).rev() {
            let Some(entry) = log.entries(HOME, index, index + 1, READ_BYTES)?.pop() else { break };
            if let Ok(batch) = Decoder::new(entry.body) {
                clocks.wall_ms = batch.header().wall_time_ms;
                break;
            }
        }
        Ok(clocks)
    }

    /// Finds the revision that was the newest at `wall_time_ms`, in milliseconds since 1970, in a store
    /// that was copied at `copied_ms`. Changes with a timestamp after the copy show that a clock was wrong.
    /// Reads the log.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn find_time(&self, wall_time_ms: u64, copied_ms: u64) -> Result<RevisionAt> {
        Ok(match self.find_time_after(None, wall_time_ms, copied_ms)? {
            RevisionAt::BeforeFork(revision) | RevisionAt::AfterLog(revision) => {
                RevisionAt::Exactly(revision)
            }
            at => at,
        })
    }

    /// Finds the revision at `wall_time_ms` like [`Archive::find_time`], but also uses the revision and
    /// clocks of an `earlier` copy of the same history. Between a compaction and the next write, a store
    /// purges its log entries as they are applied, so only the earlier copy shows how long the revision had
    /// been the newest. Only this method returns [`RevisionAt::BeforeFork`] and [`RevisionAt::AfterLog`].
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn find_time_after(
        &self,
        earlier: Option<(i64, Clocks)>,
        wall_time_ms: u64,
        copied_ms: u64,
    ) -> Result<RevisionAt> {
        let start = self.stored.home.history.front().map(|start| start.point.revision);
        let (mut timeline, mut term) = (Timeline::default(), 0);
        self.walk(|step| {
            if std::mem::replace(&mut term, step.term) != step.term {
                timeline.begin_term();
            }
            timeline.add(step.wall_time_ms, step.lease_time_ms, step.revision);
            if step.forks {
                timeline.fork();
            }
        })?;
        if term == 0 {
            let last = self.clocks()?;
            timeline.add(last.wall_ms, last.lease_ms, self.revision());
        }
        if let Some((revision, clocks)) = earlier.filter(|(revision, _)| Some(*revision) == start) {
            timeline.extend_back(clocks, revision);
        }
        let is_in_log = timeline.passes(wall_time_ms);
        Ok(match timeline.find(wall_time_ms, copied_ms, self.oldest()) {
            RevisionAt::Exactly(revision) if !is_in_log => RevisionAt::AfterLog(revision),
            at => at,
        })
    }

    /// Creates a store in the empty `disk` with this archive's data at `revision`. `told` is called for each
    /// change. The same archive and revision give the same log, so several members that restore them form a
    /// cluster. A founder of several replica sets gets only the keys of its set, and no history: see
    /// [`Import`].
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::FutureRevision`]; those of [`Import`], after which `disk` has an
    /// incomplete store.
    pub fn restore(
        &self,
        revision: i64,
        finish: FinishOptions,
        (disk, options, identity): (Arc<dyn Disk>, Options, Identity),
        told: &mut dyn FnMut(),
    ) -> Result<i64> {
        if revision < self.oldest() {
            return Err(Error::Compacted);
        }
        if revision > self.revision() {
            return Err(Error::FutureRevision);
        }
        let compacted = self.stored.home.compacted.max(0);
        let (leases, accounts) = (self.leases(revision)?, self.stored.home.auth.accounts());
        let mut import = Import::begin(disk, options, identity, compacted, &leases, accounts)?
            .compressing(self.compression.clone())
            .with_set_quota(self.set_quota_bytes);
        import.inherit(&self.stored.home);
        sets::merge_histories(self.engines(), self.at(revision), &mut import, |import, _, change, _| {
            told();
            import.add(change)
        })?;
        import.finish(finish)
    }

    /// Up to `limit` keys from the start of `range`, as of `revision`.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::Storage`].
    pub fn keys(&self, range: &KeyRange, revision: i64, limit: usize) -> Result<Vec<KeyValue>> {
        let mut found = Vec::new();
        for engine in self.engines() {
            let own = engine.keys_before_transfers(range, self.at(revision), limit)?;
            found.extend(own.into_iter().map(|meta| (engine, meta)));
        }
        found.sort_by(|(_, a), (_, b)| a.key.cmp(&b.key));
        let pair = |(engine, meta): (&Engine, KeyMeta)| {
            let value = meta.value.as_ref().map_or(Ok(Bytes::new()), |value| engine.value(value))?;
            let KeyMeta { key, create, modified, version, lease, .. } = meta;
            let (create_revision, mod_revision) = (create, modified.main);
            Ok(KeyValue { key, create_revision, mod_revision, version, value, lease })
        };
        found.into_iter().take(limit).map(pair).collect()
    }

    /// The deletions in `range` after the oldest revision and up to `revision`, oldest first. Reads the whole
    /// log, if there are any.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn deletions(&self, range: &KeyRange, revision: i64) -> Result<Vec<Deletion>> {
        let mut deletions = Vec::new();
        for engine in self.engines() {
            for from in (self.oldest() + 1..=revision).step_by(READ_REVISIONS as usize) {
                let versions =
                    engine.history(Space::Kv, range, from, revision.min(from + READ_REVISIONS - 1))?;
                let tombstones = versions.into_iter().filter(|meta| meta.value.is_none());
                deletions.extend(tombstones.map(|it| Deletion {
                    key: it.key,
                    revision: it.modified.main,
                    time_ms: 0,
                }));
            }
        }
        deletions.sort_by_key(|deletion| deletion.revision);
        let before_log = self.stored.home.history.front().map_or(0, |start| start.point.revision);
        let mut untimed = deletions.iter_mut().skip_while(|it| it.revision <= before_log).peekable();
        if untimed.peek().is_some() {
            self.walk(|step| {
                while let Some(deletion) = untimed.next_if(|it| it.revision <= step.revision) {
                    deletion.time_ms = step.wall_time_ms;
                }
            })?;
        }
        Ok(deletions)
    }

    /// The leases at `revision`, each with its full TTL.
    fn leases(&self, revision: i64) -> Result<Vec<GrantedLease>> {
        // The leases granted after `revision`, and the TTL of each lease whose grant is in the log.
        let (mut later, mut seconds) = (BTreeSet::new(), BTreeMap::new());
        self.walk(|step| {
            for (id, ttl_seconds) in step.granted {
                seconds.insert(id, ttl_seconds);
                if step.revision > revision {
                    later.insert(id);
                }
            }
        })?;
        let mut leases = BTreeMap::new();
        for (id, lease) in self.stored.home.leases.iter() {
            seconds.insert(id, lease.ttl_seconds);
            if !later.contains(&id) {
                leases.insert(id, lease.ttl_seconds);
            }
        }
        for id in self.holders(revision)? {
            leases.insert(id, seconds.get(&id).copied().unwrap_or(TTL_SECONDS));
        }
        let whole = |(id, ttl_seconds)| GrantedLease { id, ttl_seconds, left_seconds: ttl_seconds };
        Ok(leases.into_iter().map(whole).collect())
    }

    /// The IDs of the leases that had an attached key at `revision`.
    fn holders(&self, revision: i64) -> Result<BTreeSet<i64>> {
        if self.stored.home.sets.is_divided() {
            return self.holders_in_sets(revision);
        }
        let (mut holders, mut found) = (BTreeSet::new(), Vec::new());
        let mut rest = KeyRange::all();
        loop {
            self.engine.scan(Space::Lease, &rest, self.at(revision), Direction::Forward, 1, &mut found)?;
            let Some(first) = found.pop() else { return Ok(holders) };
            let lease = holder(&first.key)
                .ok_or_else(|| Error::Storage("malformed key in the lease index".to_owned()))?;
            holders.insert(lease);
            let Some(next) = attachments(lease).end else { return Ok(holders) };
            rest.start = next;
        }
    }

    /// Calls `each` for every valid batch of the log, oldest first.
    fn walk(&self, mut each: impl FnMut(Step)) -> Result<()> {
        let home = &self.stored.home;
        let Some(mut at) = home.history.front().map(|start| start.point) else { return Ok(()) };
        while at.index <= home.index {
            let entries = self.engine.log().entries(HOME, at.index, home.index + 1, READ_BYTES)?;
            if entries.first().is_none_or(|entry| entry.index != at.index) {
                return Err(Error::Storage(format!("log entry {} is missing", at.index)));
            }
            for entry in entries {
                at.index = entry.index + 1;
                let Ok(decoder) = Decoder::new(entry.body) else { continue };
                let header = decoder.header();
                if !at.order.admit(&header, entry.term) {
                    continue;
                }
                let damaged =
                    |error: Malformed| Error::Storage(format!("log entry {}: {error}", entry.index));
                let mut step = Step {
                    term: entry.term,
                    forks: false,
                    wall_time_ms: header.wall_time_ms,
                    lease_time_ms: header.lease_time_ms,
                    revision: at.revision,
                    granted: Vec::new(),
                };
                count(decoder, &mut step).map_err(damaged)?;
                at.revision = step.revision;
                each(step);
            }
        }
        Ok(())
    }
}

/// Adds the effects of a valid batch to `step`.
fn count(mut batch: Decoder, step: &mut Step) -> std::result::Result<(), Malformed> {
    let (mut ops, Step { revision, granted, forks, .. }) = (Vec::new(), step);
    while let Some(item) = batch.next_stored(&mut ops)? {
        let Item::Note(bytes) = item else {
            *revision += 1;
            continue;
        };
        match Note::decode(&bytes)? {
            // Its changes get their revision with the end of all parts.
            Note::Part => break,
            Note::PartsEnd { .. } => *revision += 1,
            Note::Cuts(cuts) => *revision += cuts.iter().map(Cut::revisions).sum::<i64>(),
            Note::LeaseGrant { id, ttl_seconds } => granted.push((id, ttl_seconds)),
            Note::MemberStore { member, .. } => *forks |= is_fork_id(member),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use engine::{Applied, Revision, Work};

    use super::*;
    use crate::local::Origin;
    use crate::transfer::ImportedChange;
    use crate::types::request::Member;

    /// A disk, and who a store in it is.
    fn target() -> (Arc<dyn Disk>, Options, Identity) {
        let origin = Origin::alone(7 << 32, Member { id: 1, ..Member::default() });
        (Arc::new(MemoryDisk::new()), Options::default(), Identity::new(origin, 1))
    }

    /// Revisions 2 to 9: `a` and `b` in turn.
    fn filled(last: &'static str) -> Arc<dyn Disk> {
        let (disk, options, identity) = target();
        let mut import = Import::begin(
            Arc::clone(&disk),
            options,
            identity,
            0,
            &[],
            crate::types::auth::Accounts::default(),
        )
        .expect("begun");
        for main in 2..10 {
            let (key, value) = (if main % 2 == 0 { "a" } else { "b" }, if main == 9 { last } else { "x" });
            let (create_revision, version) = (2 + main % 2, main / 2);
            let pair = KeyValue {
                key: key.into(),
                create_revision,
                mod_revision: main,
                version,
                value: value.into(),
                lease: 0,
            };
            let change = ImportedChange { revision: Revision { main, sub: 0 }, pair, deleted: false };
            import.add(change).expect("taken in");
        }
        import.finish(FinishOptions::default()).expect("ended");
        disk
    }

    #[test]
    fn a_compaction_after_the_last_flush_leaves_what_it_left() {
        for (compacted, oldest, why) in
            [(6, 6, "of an older revision"), (9, 9, "of the newest"), (12, 9, "of one that came later")]
        {
            let disk = filled("x");
            let Opened { engine, state, applied } =
                Engine::open(Arc::clone(&disk), Options::default()).expect("opens");
            let state = state.expect("a state");
            assert!(engine.freeze(Applied { ..applied }, state), "{why}: the flush begins");
            engine.apply(&[], 15);
            engine.compact(compacted);
            while !matches!(engine.maintain_step(u64::MAX).expect("done"), Work::Idle) {}
            drop(engine);
            let archive = Archive::open(disk, Options::default()).expect("opens");
            assert_eq!((archive.oldest(), archive.revision()), (oldest, 9), "{why}");
            let keys = archive.keys(&KeyRange::all(), 9, 10).expect(why);
            assert_eq!(keys.iter().map(|pair| pair.mod_revision).collect::<Vec<_>>(), [8, 9], "{why}");
            assert_eq!(archive.restore(9, Default::default(), target(), &mut || ()), Ok(9), "{why}");
        }
    }

    #[test]
    fn who_begins_with_the_same_data_is_of_the_same_cluster() {
        let cluster = |last, revision| {
            let archive = Archive::open(filled(last), Options::default()).expect("opens");
            let target = target();
            let disk = Arc::clone(&target.0);
            archive.restore(revision, Default::default(), target, &mut || ()).expect("restored");
            Identity::load(&*disk).expect("read").expect("there").origin.cluster_id
        };
        let id = cluster("x", 9);
        assert_eq!(id, cluster("x", 9), "the same moment");
        assert_eq!(id >> 32, 7, "the flags are the same");
        assert_ne!(id, 7 << 32, "not that of a member without data");
        assert_ne!(id, cluster("x", 8), "another moment");
        assert_ne!(id, cluster("y", 9), "another value");
    }
}
