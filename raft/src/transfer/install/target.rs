//! The store that a member builds from a peer's image: keys first, then the log, then the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use engine::compression::{Compression, Dictionary};
use engine::log::{Entry, GroupId, Kind, Record};
use engine::{Applied, Engine, Revision, Space, Write};

use super::Row;
use super::copy::{Failure, malformed};
use super::kept::Kept;
use super::plan::Reach;
use crate::consensus::{StoredState, vote_record};
use crate::replica::{Indexes, position_of};
use crate::state::{Effects, attachment};
use crate::transfer::loader::{Loader, append_entries, append_records, apply_effects, body_at, flush_steps};
use crate::types::HOME;

type Result<T> = std::result::Result<T, Failure>;

/// See the module's text.
pub(super) struct Target {
    engine: Engine,
    /// The compaction revision, 0 if there was none.
    compacted: i64,
    loader: Loader,
    /// Log entries that hold the values of loaded keys.
    value_entries: u64,
    /// Term and raft index of the first entry of each group's log.
    first: Reach,
}

impl Target {
    pub(super) fn new(engine: Engine, compacted: i64) -> Self {
        Target { engine, compacted, loader: Loader::default(), value_entries: 0, first: Reach::new() }
    }

    /// Adds the encoded dictionaries of the image, before any key.
    pub(super) fn add_dictionaries(&self, encoded: &[Bytes]) -> Result<()> {
        for bytes in encoded {
            let dictionary = Dictionary::decode(bytes).map_err(|error| malformed(error.0))?;
            if self.engine.dictionaries().iter().any(|added| added.id() == dictionary.id()) {
                return Err(malformed("dictionary id is used twice"));
            }
            self.engine.add_dictionary(Arc::new(dictionary));
        }
        Ok(())
    }

    /// Adds a key as of the compaction revision; `compression` is the original length and the dictionary of its value.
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

    /// Ends the keys, and frees the raft indexes that their values have taken in the log.
    pub(super) async fn end_keys(&mut self) -> Result<()> {
        self.write_keys().await?;
        self.engine.compact(self.compacted);
        if self.value_entries > 0 {
            let truncate =
                Record { group: HOME, kind: Kind::Truncate, term: 0, index: 1, body: Bytes::new() };
            append_records(self.engine.log(), [truncate])?;
        }
        Ok(())
    }

    /// Appends the next entries of a group's log, which starts with the first that is given. Returns them with their positions.
    pub(super) fn continue_log(
        &mut self,
        group: GroupId,
        index: u64,
        entries: Vec<(u64, Bytes)>,
    ) -> Result<Vec<Entry>> {
        let Some((term, _)) = entries.first() else { return Err(malformed("response has no log entries")) };
        self.first.entry(group).or_insert((*term, index));
        Ok(append_entries(self.engine.log(), group, index, entries)?)
    }

    /// Applies the effects of an entry; `revision` is the one after it. Changes up to the compaction revision are in the index already.
    pub(super) async fn apply(&mut self, revision: i64, effects: Effects) -> Result<()> {
        apply_effects(&self.engine, effects, revision, self.compacted);
        self.flush_if_due().await
    }

    /// Makes it the store of a member that has applied the logs up to `stored`, has cast these votes, and has `kept` entries after them.
    pub(super) async fn finish(
        self,
        stored: &StoredState,
        votes: &BTreeMap<GroupId, Bytes>,
        kept: Option<&Kept>,
    ) -> Result<()> {
        let (home, log) = (&stored.home, self.engine.log());
        let image = position_of(home);
        for (&group, &last) in &image {
            // Raft's log starts behind this entry.
            let (term, index) = self.first.get(&group).copied().unwrap_or(last);
            if index > 0 {
                log.purge(group, term, index);
            }
        }
        for (group, floor) in home.history_floors() {
            self.engine.set_history_floor(group, floor);
        }
        for (group, vote) in votes {
            append_records(log, [vote_record(*group, vote.clone()).map_err(Failure::Here)?])?;
        }
        if let Some(kept) = kept {
            let entries = kept.restore(&**self.engine.disk(), log, &image, |group| home.has_ended(group))?;
            tracing::info!(entries, "kept the log entries that follow the snapshot");
        }
        self.engine.apply(&[], home.revision);
        home.dictionaries
            .current_in(&self.engine)
            .map_err(|_| malformed("a current dictionary is missing"))?;
        home.dictionaries.retire_in(&self.engine);
        self.flush(image.iter().map(|(group, last)| (*group, last.1)).collect(), stored.encode()).await?;
        Ok(log.note_end()?)
    }

    async fn write_keys(&mut self) -> Result<()> {
        let writes = self.loader.take(|values| {
            self.value_entries += 1;
            append_entries(self.engine.log(), HOME, self.value_entries, vec![(1, values)])
                .map(|written| body_at(&written[0]))
        })?;
        self.engine.apply(&writes, self.compacted);
        self.flush_if_due().await
    }

    async fn flush_if_due(&self) -> Result<()> {
        // An unfinished store is never opened, so this flush needs no state.
        if self.engine.wants_flush() { self.flush(Indexes::new(), Bytes::new()).await } else { Ok(()) }
    }

    async fn flush(&self, groups: Indexes, state: Bytes) -> Result<()> {
        for step in flush_steps(&self.engine, Applied { revision: self.engine.revision(), groups }, state) {
            step?;
            // The peers must be reminded meanwhile to keep their logs.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
