//! Extends a backup by the pages of the log that were copied after it. The result is the archive that a later
//! backup would have been, but with all revisions in between.
//!
//! INVARIANTS
//! * Pages may overlap each other and the backup: an entry is taken only if it is the next of its group.
//! * The result depends on the backup and on the [`LogLimit`], not on how the log is divided into pages. So
//!   members that restore the same revision get the same data.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use engine::Options;
use engine::disk::Disk;
use engine::log::GroupId;
use sorted::VecMap;

use super::Archive;
use super::replay::{Ahead, Replay};
use super::sets::stored_sets;
use crate::read::{LogPosition, decode_page};
use crate::state::HomeState;
use crate::transfer::loader::append_entries;
use crate::types::sets::SetId;
use crate::types::{Error, HOME, Result};

/// How far a backup is extended.
#[derive(Debug, Clone, Copy)]
pub struct LogLimit {
    /// The last entry of the home log to apply.
    pub index: u64,
    /// The replay ends earlier, with the first entry that exceeds this revision.
    pub revision: i64,
    /// Whether the archive is compacted as the cluster was at `revision`. Otherwise it begins where the backup does.
    pub compacts: bool,
}

impl Archive {
    /// Where the log must continue to extend this archive, and the replica sets whose logs that takes. `None` if it
    /// cannot be extended, because a compaction overtook the checkpoint.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn log_end(&self) -> Result<Option<(LogPosition, Vec<SetId>)>> {
        let home = &self.stored.home;
        let position = LogPosition::find(&self.engine, home.index)?;
        Ok(position.filter(|_| self.engine.compacted() <= home.revision).map(|it| (it, stored_sets(home))))
    }

    /// Opens an archive like [`Archive::open_sets`], also of a single set, and applies `pages` to it. They are
    /// appended to the logs in `disks`, and their index is kept in memory.
    ///
    /// # Errors
    /// As [`Archive::open_sets`]; [`Error::Storage`] also if the pages do not reach `limit`.
    pub fn open_extended(
        disks: BTreeMap<SetId, Arc<dyn Disk>>,
        options: &Options,
        pages: Vec<Bytes>,
        limit: LogLimit,
    ) -> Result<Archive> {
        let open = |(set, disk)| Extension::begin(set, Archive::open_part(disk, options.clone())?);
        let mut parts: Vec<Extension> = disks.into_iter().map(open).collect::<Result<_>>()?;
        for page in pages {
            let entries = decode_page(page)?;
            parts.iter_mut().try_for_each(|part| part.add(&entries, limit))?;
        }
        Archive::combine(parts.into_iter().map(|part| part.finish(limit)).collect::<Result<_>>()?)
    }
}

/// The store of one replica set, while pages are applied to it.
struct Extension {
    archive: Archive,
    /// The state that is being advanced. That of `archive` is still the backup's.
    state: HomeState,
    ahead: Ahead,
    /// The raft index of each group's last entry that was taken from the pages.
    appended: VecMap<GroupId, u64>,
    /// The last compaction up to the limit's revision.
    compacted: i64,
}

impl Extension {
    fn begin(set: SetId, archive: Archive) -> Result<Extension> {
        let mut state = archive.stored.home.clone();
        if archive.engine.compacted() > state.revision {
            return Err(Error::Storage("the checkpoint is compacted past its revision".to_owned()));
        }
        // The engine may have a compaction that the pages repeat.
        let compacted = std::mem::replace(&mut state.compacted, -1);
        state.own_set = set;
        Ok(Extension { archive, state, ahead: Ahead::new(), appended: VecMap::new(), compacted })
    }

    fn is_at(&self, limit: LogLimit) -> bool {
        self.state.index >= limit.index || self.state.revision > limit.revision
    }

    /// Appends the new entries of a page to the log, and applies those of the home group.
    fn add(&mut self, entries: &[(GroupId, u64, u64, Bytes)], limit: LogLimit) -> Result<()> {
        if self.is_at(limit) {
            return Ok(());
        }
        let mut new: VecMap<GroupId, (u64, Vec<(u64, Bytes)>)> = VecMap::new();
        for (group, term, index, body) in entries {
            // The checkpoint's own later entries may not have been committed, and are replaced.
            let flushed = if *group == HOME { self.state.index } else { self.state.last_cut(*group) };
            let last = self.appended.entry(*group).or_insert(flushed);
            // A group that is created within the page is not known yet.
            let is_known = self.state.groups.contains_key(group);
            if *index == *last + 1 && (!is_known || self.state.is_local(*group)) {
                *last = *index;
                new.entry(*group).or_insert_with(|| (*index, Vec::new())).1.push((*term, body.clone()));
            }
        }
        let (engine, mut home) = (&self.archive.engine, Vec::new());
        for (group, (first, entries)) in new {
            let written = append_entries(engine.log(), group, first, entries)?;
            if group == HOME {
                home = written;
            }
        }
        for entry in home {
            if self.is_at(limit) {
                break;
            }
            let (engine, state, ahead) = (&self.archive.engine, &mut self.state, &mut self.ahead);
            if !(Replay { engine, state, ahead }).apply(&entry)? {
                return Err(Error::Storage(format!(
                    "the writes that entry {} orders are missing",
                    entry.index
                )));
            }
            if self.state.compacted <= limit.revision {
                self.compacted = self.compacted.max(self.state.compacted);
            }
        }
        Ok(())
    }

    fn finish(self, limit: LogLimit) -> Result<(SetId, Archive)> {
        if !self.is_at(limit) {
            return Err(Error::Storage(format!("entry {} of the log is missing", self.state.index + 1)));
        }
        let Extension { mut archive, mut state, compacted, .. } = self;
        let backup = &mut archive.stored.home;
        let compacted = if limit.compacts { compacted } else { backup.compacted };
        if std::mem::replace(&mut state.compacted, compacted) != compacted || !limit.compacts {
            // The replay has shortened it too far.
            state.history = std::mem::take(&mut backup.history);
        }
        archive.engine.compact(state.compacted);
        let set = state.own_set;
        archive.stored.home = state;
        Ok((set, archive))
    }
}
