//! Writes a raft snapshot (image) into the new store: keys first, then the log, then the state.

use std::sync::Arc;

use bytes::Bytes;
use engine::compression::{Compression, Dictionary};
use engine::disk::Disk;
use engine::log::{Entry, GroupId, Kind, Record};
use engine::{Applied, Engine, Options, Revision, Sorted, Sorter, Space, Work, Write};
use parking_lot::Mutex;

use super::io::{Io, STEP_BYTES};
use super::partial::{self, VALUES_TERM};
use super::plan::Reach;
use super::rows::range_after;
use super::{Failure, IndexRow, Row, files, malformed};
use crate::consensus::StoredState;
use crate::local::COPY_SUFFIX;
use crate::replica::{Indexes, position_of};
use crate::state::{BodyAt, Effects, attachment};
use crate::transfer::loader::{Loader, append_entries, append_records, apply_effects, without_preallocation};
use crate::types::{HOME, codec};

type Result<T> = std::result::Result<T, Failure>;

/// The engine options for a new store that is built next to the old store: no reserved space, and small
/// caches.
pub(super) fn options_beside(options: &Options) -> Options {
    let mut options = options.clone();
    (options.log.reserve_bytes, options.log.prepare_after_bytes) = (0, u64::MAX);
    // Its segments must not be taken for the old store's.
    options.log.seed = !options.log.seed;
    options.log.tail_bytes = options.log.tail_bytes.min(STEP_BYTES);
    options.block_cache_bytes = options.block_cache_bytes.min(STEP_BYTES);
    options
}

/// The new store, while a raft snapshot is written into it.
pub(super) struct Target {
    engine: Arc<Engine>,
    io: Io,
    /// The compaction revision, 0 if there was none.
    compacted: i64,
    loader: Loader,
    /// Number of log entries that hold the values of loaded keys.
    value_entries: u64,
    /// Term and raft index of the first entry of each group's log.
    first: Reach,
    /// Whether the store has keys from an earlier attempt.
    is_resumed: bool,
    /// The rows whose values are to be fetched in file order, and their merge once it has begun.
    deferred: Arc<Mutex<(Sorter, Option<Sorted>)>>,
}

impl Target {
    /// Starts the new store in `disk`, for a raft snapshot with this compaction revision and these encoded
    /// dictionaries. It replaces an earlier attempt's store, unless it `may_resume` that one and can.
    pub(super) async fn open(
        disk: &Arc<dyn Disk>,
        options: &Options,
        io: Io,
        (compacted, dictionaries): (i64, &[Bytes]),
        may_resume: bool,
    ) -> Result<Self> {
        let (disk, options, listed) =
            (Arc::clone(disk), without_preallocation(options.clone()), dictionaries.to_vec());
        let open = move || {
            let failed = |error| engine::Error::io("data directory", &error);
            if may_resume && files::store_bytes(&*disk, COPY_SUFFIX).map_err(failed)? > 0 {
                if let Ok(opened) = Engine::open(files::new_store(&disk), options.clone())
                    && partial::is_resumable(&opened, compacted, &listed)
                {
                    return Ok((opened.engine, true));
                }
                tracing::info!(
                    "discarding an interrupted copy of the store: it has no checkpoint at the cluster's compaction revision"
                );
            }
            files::remove_store(&*disk, COPY_SUFFIX).map_err(failed)?;
            Engine::open(files::new_store(&disk), options).map(|opened| (opened.engine, false))
        };
        let (engine, is_resumed) = io.run(open).await.map_err(Failure::Here)??;
        let target = Target {
            io,
            compacted,
            loader: Loader::default(),
            value_entries: engine.log().bounds(HOME).map_or(0, |bounds| bounds.last.1),
            first: Reach::new(),
            is_resumed,
            deferred: Arc::new(Mutex::new((Sorter::new(engine.scratch()), None))),
            engine: Arc::new(engine),
        };
        if is_resumed {
            tracing::info!(bytes = target.resumed_bytes(), "resuming an interrupted copy of the store");
        }
        target.add_dictionaries(&dictionaries[target.engine.dictionaries().len()..])?;
        Ok(target)
    }

    /// About how many bytes an earlier attempt has copied. Call it before any key is added.
    pub(super) fn resumed_bytes(&self) -> u64 {
        self.engine.value_bytes()
    }

    fn add_dictionaries(&self, encoded: &[Bytes]) -> Result<()> {
        for bytes in encoded {
            let dictionary = Dictionary::decode(bytes).map_err(|error| malformed(error.0))?;
            if self.engine.dictionaries().iter().any(|added| added.id() == dictionary.id()) {
                return Err(malformed("dictionary id is used twice"));
            }
            self.engine.add_dictionary(Arc::new(dictionary));
        }
        Ok(())
    }

    /// Removes the rows that an earlier attempt has copied from `rows`, which are all of the source's after the
    /// key `after` and up to the key `last`. `None` if that attempt has copied a different row there.
    pub(super) async fn without_copied(
        &self,
        rows: Vec<IndexRow>,
        (after, last): (Option<Bytes>, Option<Bytes>),
    ) -> Result<Option<Vec<IndexRow>>> {
        if !self.is_resumed {
            return Ok(Some(rows));
        }
        let mut range = range_after(after.as_ref());
        range.end = last.map(|last| range_after(Some(&last)).start);
        self.on_disk(move |engine| partial::without_copied(engine, rows, &range)).await
    }

    /// Sets aside rows that `holder` has listed, for [`Target::next_deferred`].
    pub(super) async fn defer(&self, holder: u64, rows: Vec<IndexRow>) -> Result<()> {
        let deferred = Arc::clone(&self.deferred);
        let push = move |_: &Engine| {
            let (sorter, _) = &mut *deferred.lock();
            rows.iter().try_for_each(|row| {
                let encode = |out: &mut Vec<u8>| {
                    *out = postcard::to_extend(row, std::mem::take(out)).expect("plain data");
                };
                sorter.push((holder, row.location.map_or(0, |it| it.at)), encode)
            })
        };
        self.on_disk(push).await
    }

    /// The next `count` deferred rows, each with its holder, sorted by holder and location; `None` at the end.
    pub(super) async fn next_deferred(&self, count: usize) -> Result<Option<Vec<(u64, IndexRow)>>> {
        let deferred = Arc::clone(&self.deferred);
        let take = move |_: &Engine| {
            let ((sorter, sorted), mut rows) = (&mut *deferred.lock(), Vec::new());
            let sorted = match sorted {
                Some(sorted) => sorted,
                None => sorted.insert(sorter.finish()?),
            };
            while rows.len() < count
                && let Some(((holder, _), record)) = sorted.pop()?
            {
                rows.push((holder, codec::decode(&record).expect("the sort has verified its checksum")));
            }
            Ok(Some(rows).filter(|rows| !rows.is_empty()))
        };
        self.on_disk(take).await
    }

    /// Makes the keys so far durable, so that a later attempt can continue with them.
    pub(super) async fn save(&mut self) -> Result<()> {
        self.write_keys().await?;
        if self.has_keys() { self.flush(Indexes::new(), Bytes::new()).await } else { Ok(()) }
    }

    /// Whether a copy that starts over would lose anything.
    pub(super) fn has_keys(&self) -> bool {
        self.value_entries > 0
    }

    /// Adds a key as of the compaction revision. For a compressed value, `compression` is its original length
    /// and its dictionary ID.
    pub(super) async fn add(&mut self, row: Row, compression: Option<(u32, u32)>) -> Result<()> {
        let checked = |(len, dictionary): (u32, u32)| {
            Compression::new(len.into(), dictionary).ok_or_else(|| malformed("original length out of range"))
        };
        let compression = compression.map(checked).transpose()?;
        let Row { key, revision: (main, sub), create, version, lease, value } = row;
        if main > self.compacted {
            return Err(malformed("key is newer than the requested revision"));
        }
        let (revision, weight) = (Revision { main, sub }, i8::from(value.is_some()));
        if lease != 0 {
            self.loader.add(attachment(lease, &key, revision, 1), None).map_err(Failure::There)?;
        }
        let write = Write { space: Space::Kv, key, revision, create, version, lease, weight, value: None };
        self.loader.add(write, value.map(|value| (value, compression))).map_err(Failure::There)?;
        if self.loader.is_full() { self.write_keys().await } else { Ok(()) }
    }

    /// Finishes loading the keys, and truncates the log entries that only stored their values, so that real
    /// entries can use those raft indexes.
    pub(super) async fn end_keys(&mut self) -> Result<()> {
        self.deferred.lock().1 = None;
        self.write_keys().await?;
        self.engine.compact(self.compacted);
        if self.has_keys() {
            let truncate =
                Record { group: HOME, kind: Kind::Truncate, term: 0, index: 1, body: Bytes::new() };
            self.on_disk(|engine| append_records(engine.log(), [truncate])).await?;
        }
        Ok(())
    }

    /// Appends entries to a group's log at `index`; the first call for a group sets the start of its log.
    /// Returns the entries with their positions.
    pub(super) async fn continue_log(
        &mut self,
        group: GroupId,
        index: u64,
        entries: Vec<(u64, Bytes)>,
    ) -> Result<Vec<Entry>> {
        let Some((term, _)) = entries.first() else { return Err(malformed("response has no log entries")) };
        self.first.entry(group).or_insert((*term, index));
        self.on_disk(move |engine| append_entries(engine.log(), group, index, entries)).await
    }

    /// Applies the effects of an entry; `revision` is the store's revision after it. Skips changes up to the
    /// compaction revision, which are already indexed.
    pub(super) async fn apply(&mut self, revision: i64, effects: Effects) -> Result<()> {
        apply_effects(&self.engine, effects, revision, self.compacted);
        self.flush_if_due().await
    }

    /// Completes the new store: sets the start of each log, and flushes the index with `stored` as the
    /// applied state.
    pub(super) async fn finish(self, stored: &StoredState) -> Result<()> {
        let (home, log) = (&stored.home, self.engine.log());
        let image = position_of(home);
        for (&group, &last) in &image {
            // Raft's log starts after this entry.
            let (term, index) = self.first.get(&group).copied().unwrap_or(last);
            if index > 0 {
                log.purge(group, term, index);
            }
        }
        for (group, floor) in home.history_floors() {
            self.engine.set_history_floor(group, floor);
        }
        self.engine.apply(&[], home.revision);
        let current = home.dictionaries.current_in(&self.engine);
        current.map_err(|_| malformed("a current dictionary is missing"))?;
        home.dictionaries.retire_in(&self.engine);
        self.flush(image.iter().map(|(group, last)| (*group, last.1)).collect(), stored.encode()).await?;
        self.on_disk(|engine| engine.rewrite_manifest().and_then(|()| engine.log().note_end())).await
    }

    async fn write_keys(&mut self) -> Result<()> {
        let (mut loader, mut index, compacted) =
            (std::mem::take(&mut self.loader), self.value_entries, self.compacted);
        let write = move |engine: &Engine| {
            let writes = loader.take(|values| {
                index += 1;
                append_entries(engine.log(), HOME, index, vec![(VALUES_TERM, values)])
                    .map(|written| BodyAt::of(&written[0]))
            })?;
            engine.apply(&writes, compacted);
            Ok(index)
        };
        self.value_entries = self.on_disk(write).await?;
        self.flush_if_due().await
    }

    async fn flush_if_due(&self) -> Result<()> {
        // No member starts on an unfinished store, so this flush needs no state.
        if self.engine.wants_flush() { self.flush(Indexes::new(), Bytes::new()).await } else { Ok(()) }
    }

    async fn flush(&self, groups: Indexes, state: Bytes) -> Result<()> {
        let applied = Applied { revision: self.engine.revision(), groups: groups.into() };
        assert!(self.engine.freeze(applied, state), "the last flush has ended, and no part is staged");
        loop {
            match self.on_disk(|engine| engine.maintain_step(STEP_BYTES)).await? {
                Work::Idle => return Ok(()),
                Work::Damaged(error) => return Err(error.into()),
                Work::More | Work::Flushed(_) => {}
            }
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        step: impl FnOnce(&Engine) -> engine::Result<T> + Send + Sync + 'static,
    ) -> Result<T> {
        let engine = Arc::clone(&self.engine);
        Ok(self.io.run(move || step(&engine)).await.map_err(Failure::Here)??)
    }
}
