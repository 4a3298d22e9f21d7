//! Builds a new store from the intact parts of one stopped member's store, without a peer. The old store is
//! only read.
//!
//! * `entries` reads the intact log entries.
//! * `rows` tracks the newest known version of each key, starting from the tables.
//! * `replay` applies the home group's log to those versions, and skips lost entries. `groups` does the same
//!   for the other groups' logs.
//! * `report` lists the recovered and the lost data.
//!
//! INVARIANTS
//! * Every value that is written has passed its checksum. A key whose newest value is lost is left out, and
//!   reported.
//! * A key is reported as possibly stale if a lost entry or a lost part of the index may have changed it
//!   later.
//! * The result depends only on the old files, so members that salvage copies of them form a cluster.

mod entries;
mod groups;
mod replay;
mod report;
mod rows;

use std::sync::Arc;

use engine::disk::Disk;
use engine::{CompressionOptions, Options, Revision, Scavenged};

use super::import::{FinishOptions, Import, ImportedChange};
use super::install::{Stores, stores};
use crate::consensus::StoredState;
use crate::local::CommitFile;
use crate::local::identity::Identity;
use crate::read::GrantedLease;
use crate::types::request::KeyValue;
use crate::types::sets::SetId;
use crate::types::{Error, HOME, Result};
use entries::Entries;
use replay::Replay;
pub use report::Salvaged;
use rows::{Row, Rows};

/// The recoverable content of a store. It keeps all keys in memory, but not their values.
pub struct Salvage(Replay);

impl Salvage {
    /// Reads the tables and the log of `store`, which is `directory` or its diverged store.
    ///
    /// # Errors
    /// [`Error::Version`] for a later format; [`Error::Storage`] if nothing is intact, or for a failure other
    /// than corruption.
    pub fn read(directory: &dyn Disk, store: &Arc<dyn Disk>) -> Result<Salvage> {
        Salvage::read_continued(directory, store, None)
    }

    /// Reads the newest data in `directory`. If a rebuild has left a complete raft snapshot, this reads the
    /// snapshot, and takes only later log entries from the old store. If the snapshot is corrupt too, this
    /// reads whichever store has more intact keys.
    ///
    /// # Errors
    /// As [`Salvage::read`].
    pub fn read_newest(directory: &Arc<dyn Disk>) -> Result<Salvage> {
        let Stores { new, old } = stores(directory).map_err(|error| Error::Storage(error.to_string()))?;
        // Only an image's last flush has a state.
        let is_complete = |new: &Arc<dyn Disk>| {
            Scavenged::open(Arc::clone(new))
                .is_ok_and(|files| files.state().is_some_and(|state| !state.is_empty()))
        };
        let Some(new) = new.filter(is_complete) else { return Salvage::read(&**directory, directory) };
        let Some(old) = old else { return Salvage::read(&**directory, &new) };
        let Ok(mut image) = Salvage::read_continued(&**directory, &new, Some(&old)) else {
            return Salvage::read(&**directory, &old);
        };
        let (current, readable) = image.count_intact()?;
        if image.0.holes.is_empty()
            && readable == image.0.rows.values().filter(|row| row.value.is_some()).count()
        {
            return Ok(image);
        }
        let Ok(mut old) = Salvage::read(&**directory, &old) else { return Ok(image) };
        Ok(if old.count_intact()? > (current, readable) { old } else { image })
    }

    /// Reads all values. Returns how many keys are certainly current, and how many are readable at all.
    fn count_intact(&mut self) -> Result<(usize, usize)> {
        let Replay { entries, index, rows, holes, .. } = &mut self.0;
        let mut live: Vec<_> = rows.iter().collect();
        // In the order of the files, and of the log, of which one chunk is cached.
        live.sort_by_key(|(_, row)| (row.indexed_pointer().map(|it| it.location()), row.modified()));
        let (mut current, mut readable) = (0, 0);
        for (key, row) in live {
            if row.read(entries, index, None)?.is_some() {
                readable += 1;
                current += usize::from(!holes.iter().any(|hole| hole.may_supersede(key, row)));
            }
        }
        Ok((current, readable))
    }

    fn read_continued(
        directory: &dyn Disk,
        store: &Arc<dyn Disk>,
        old: Option<&Arc<dyn Disk>>,
    ) -> Result<Salvage> {
        let set = match Identity::load(directory) {
            Err(Error::Storage(_)) => None,
            loaded => loaded?.map(|identity| identity.set()),
        };
        let mut replay = replay_as(store, old, set.unwrap_or_default())?;
        // Without an identity, the groups in the log show the member's set.
        let found = replay.entries.groups.keys().map(|group| replay.home.sets.of_group(*group)).max();
        if let Some(found) = found.filter(|found| set.is_none() && *found != replay.home.own_set) {
            drop(replay);
            replay = replay_as(store, old, found)?;
        }
        if replay.home.sets.is_divided() || replay.home.own_set != SetId::default() {
            replay.report.set = Some(replay.home.own_set);
            let others: Vec<_> =
                replay.home.ranges.all().filter(|(_, group)| !replay.is_own(*group)).collect();
            for (keys, _) in others {
                replay.report.other_sets.push(keys.clone());
                replay.lose_changes(keys);
            }
        }
        Ok(Salvage(replay))
    }

    /// Whether the new store would serve without authentication, although the lost data may have enabled it.
    #[must_use]
    pub fn may_lose_auth(&self) -> bool {
        self.0.report.is_state_incomplete && !self.0.home.auth.is_enabled()
    }

    /// Writes a new store without history into an empty directory. `set_quota_bytes` is as in
    /// [`Import::with_set_quota`]. `progress` receives the number of keys written.
    ///
    /// # Errors
    /// Those of [`Import`].
    pub fn write(
        self,
        (disk, options, identity): (Arc<dyn Disk>, Options, Identity),
        compression: CompressionOptions,
        set_quota_bytes: i64,
        finish: FinishOptions,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Salvaged> {
        let Replay { mut entries, index, mut home, rows, holes, mut report, mut revision, .. } = self.0;
        let mut live: Vec<_> = rows.iter().filter(|(_, row)| row.value.is_some()).collect();
        live.sort_by_key(|(_, row)| row.modified());
        for (_, row) in &live {
            revision = revision.max(row.modified().main);
            if row.lease != 0 && home.leases.get(row.lease).is_none() {
                home.leases.start(row.lease, Salvaged::LOST_LEASE_SECONDS, 0);
                report.lost_leases.push(row.lease);
            }
        }
        let leases = home.leases.iter().map(|(id, lease)| GrantedLease {
            id,
            ttl_seconds: lease.ttl_seconds,
            left_seconds: lease.ttl_seconds,
        });
        let (leases, accounts) = (leases.collect::<Vec<_>>(), home.auth.accounts());
        (report.leases, report.users, report.roles) =
            (leases.len(), accounts.users.len(), accounts.roles.len());
        report.is_auth_enabled = accounts.enabled;
        let import = Import::begin(disk, options, identity, revision, &leases, accounts)?;
        let mut import = import.compressing(compression).with_set_quota(set_quota_bytes);
        import.expect_compacted_keys_once();
        import.inherit(&home);
        let pointers = Vec::from_iter(live.iter().filter_map(|(_, row)| row.indexed_pointer()));
        let mut ordered = entries.files.values_in_order(&pointers, import.scratch());
        drop(pointers);
        let mut last = Revision::default();
        for (key, row) in live {
            let Some(value) = row.read(&mut entries, &index, Some(&mut ordered))? else {
                report.lost_values.push(key.clone());
                continue;
            };
            if holes.iter().any(|hole| hole.may_supersede(key, row)) {
                report.possibly_stale.push(key.clone());
            }
            last = row.modified().max(Revision { sub: last.sub + 1, ..last });
            let pair = KeyValue {
                key: key.clone(),
                value,
                create_revision: row.create.unwrap_or(last.main),
                mod_revision: last.main,
                version: row.version,
                lease: row.lease,
            };
            import.add(ImportedChange { revision: last, pair, deleted: false })?;
            report.keys += 1;
            progress(report.keys);
        }
        report.revision = import.finish(finish)?;
        report.lost_values.sort();
        report.possibly_stale.sort();
        Ok(report)
    }
}

/// Replays `store` on the assumption that its member belongs to `set`. If `old` is given, later log entries
/// are read from it.
fn replay_as(store: &Arc<dyn Disk>, old: Option<&Arc<dyn Disk>>, set: SetId) -> Result<Replay> {
    let files = Scavenged::open(Arc::clone(store))?;
    // The flushes of an unfinished bulk load have no state.
    let mut home = StoredState::open(files.state().map(|it| &it[..]).filter(|it| !it.is_empty()))?.home;
    home.own_set = set;
    let mut rows = Rows::new();
    let index = files.scan_index(&mut |meta, position, depth| {
        if rows.get(&meta.key).is_none_or(|row| row.position <= position) {
            rows.insert(meta.key.clone(), Row::indexed(meta, position, depth));
        }
    })?;
    let mut entries = Entries::scan(files)?;
    if rows.is_empty()
        && home.index == 0
        && entries.groups.keys().all(|it| entries.files.runs(*it).is_empty())
    {
        return Err(Error::Storage("no table and no log entry is intact; restore a backup".to_owned()));
    }
    if let Some(old) = old {
        entries.continue_with(Entries::scan(Scavenged::open(Arc::clone(old))?)?);
    }
    let log = entries.groups.entry(HOME).or_default();
    log.last = log.last.max(CommitFile::open(Arc::clone(old.unwrap_or(store))).position().1);
    Replay::run(entries, index, home, rows)
}
