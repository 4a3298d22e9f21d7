//! Reads the backups of all replica sets, one store each, as a single archive.
//!
//! The stores were copied at slightly different moments. The archive takes its replicated state and its
//! revision from the earliest copy, so every store has reached that revision. All stores are read as if
//! compacted at the highest of their compaction revisions. If that is not above the archive's revision, each
//! change is in exactly one store ([`engine::HistoryPages`]).
//!
//! INVARIANT: a read at revision R ignores the moves of keys between sets that took place at R, because one
//! store may have applied such a move and another not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use engine::compression::Compression;
use engine::disk::Disk;
use engine::{Engine, HistoryPages, KeyRange, Options, PastVersion, Scratch, Value};
use sorted::{VecMap, VecSet};

use super::Archive;
use crate::consensus::StoredState;
use crate::local::identity::Identity;
use crate::read::{PastChange, STEP_VERSIONS, StoredRow, next_rows, past_change};
use crate::state::HomeState;
use crate::transfer::import::{Import, ImportedChange};
use crate::types::sets::{FIRST_SET, SetId};
use crate::types::{Error, Result};

/// The replica set of a member whose directory has only that set's keys; `None` if it has all keys. `state`
/// is the state that the engine stored at its last flush. If it does not decode, a state with a single set is
/// assumed.
#[must_use]
pub fn partial_set(identity: &Identity, state: Option<&[u8]>) -> Option<SetId> {
    let sets = StoredState::open(state).unwrap_or_default().home.sets;
    let is_founding = identity.replication_factor().is_some() && sets.highest == FIRST_SET;
    (identity.set() != FIRST_SET || sets.is_divided() || is_founding).then_some(identity.set())
}

impl Archive {
    /// Opens an archive like [`Archive::open`], but from one store of each replica set that has keys or their
    /// history. All stores must belong to one cluster.
    ///
    /// # Errors
    /// [`Error::SetChange`] if a set is missing, or if a compaction has left them no revision in common;
    /// [`Error::Storage`].
    pub fn open_sets(disks: BTreeMap<SetId, Arc<dyn Disk>>, options: &Options) -> Result<Archive> {
        let open = |(set, disk)| Ok((set, Archive::open_part(disk, options.clone())?));
        Archive::combine(disks.into_iter().map(open).collect::<Result<_>>()?)
    }

    /// Makes one archive of those of the single sets.
    pub(super) fn combine(mut parts: VecMap<SetId, Archive>) -> Result<Archive> {
        let missing = |set| Error::SetChange(format!("there is no checkpoint of replica set {set}"));
        let Archive { engine, mut stored, .. } =
            parts.remove(&FIRST_SET).ok_or_else(|| missing(FIRST_SET))?;
        let (history, mut others) = (stored.home.history.clone(), VecMap::new());
        for (set, part) in parts {
            if part.stored.home.index < stored.home.index {
                stored = part.stored;
            }
            others.insert(set, part.engine);
        }
        let home = &mut stored.home;
        if let Some(set) = holding_sets(home).find(|set| *set != FIRST_SET && !others.contains_key(set)) {
            return Err(missing(set));
        }
        let compacted = others.values().map(Engine::compacted).fold(engine.compacted(), i64::max);
        if compacted > home.revision {
            return Err(Error::SetChange(format!(
                "the checkpoint of one replica set ends with revision {}, but another is compacted at {compacted}",
                home.revision
            )));
        }
        if compacted > 0 {
            home.compacted = compacted;
        }
        home.history = history;
        let archive = Archive {
            engine,
            others: others.into_values().collect(),
            stored,
            set_quota_bytes: 0,
            compression: Default::default(),
        };
        archive.engines().for_each(|engine| engine.compact(compacted));
        Ok(archive)
    }

    pub(super) fn engines(&self) -> impl Iterator<Item = &Engine> {
        std::iter::once(&self.engine).chain(&self.others)
    }

    /// The IDs of the leases that had an attached key at `revision`, in any replica set. Scans all keys,
    /// since the lease index cannot be read at revisions before a move between sets.
    pub(super) fn holders_in_sets(&self, revision: i64) -> Result<BTreeSet<i64>> {
        let mut holders = BTreeSet::new();
        for engine in self.engines() {
            let mut rest = KeyRange::all();
            loop {
                let keys = engine.keys_before_transfers(&rest, revision, STEP_VERSIONS)?;
                holders.extend(keys.iter().map(|meta| meta.lease).filter(|lease| *lease != 0));
                let Some(last) = keys.last() else { break };
                rest.start = [&last.key[..], b"\0"].concat().into();
            }
        }
        Ok(holders)
    }
}

/// The replica sets that hold keys or their history. A set may be yielded more than once.
pub(super) fn holding_sets(home: &HomeState) -> impl Iterator<Item = SetId> {
    let owners = home.ranges.owners().map(|group| home.sets.of_group(group));
    owners.chain(home.sets.moved.iter().flat_map(|moved| [moved.from, moved.to]))
}

/// The replica sets that an archive needs, ascending: the first, and those that hold keys or their history.
pub(crate) fn stored_sets(home: &HomeState) -> Vec<SetId> {
    VecSet::from_iter(holding_sets(home).chain([FIRST_SET])).into_iter().collect()
}

/// A value as a store has compressed it.
pub(super) type Frame = (Bytes, Compression);

/// Adds the changes of all `engines` up to `revision` to `import`, oldest first, by calling `add`. That also
/// receives the index of each change's engine, and its value if that engine has compressed it.
pub(super) fn merge_histories<'a>(
    engines: impl Iterator<Item = &'a Engine>,
    revision: i64,
    import: &mut Import,
    mut add: impl FnMut(&mut Import, usize, ImportedChange, Option<Frame>) -> Result<()>,
) -> Result<()> {
    import.expect_compacted_keys_once();
    // An engine's own directory may be read-only, with an overlay in memory.
    let open = |engine| Changes::open(engine, revision, import.scratch());
    let mut stores: Vec<_> = engines.map(open).collect::<Result<_>>()?;
    loop {
        let unfinished = stores.iter_mut().enumerate().filter(|(_, store)| !store.page.is_empty());
        let Some((source, store)) = unfinished.min_by_key(|(_, store)| store.page[0].0.meta.modified) else {
            return Ok(());
        };
        let (past, row) = store.page.pop_front().expect("it is not empty");
        let frame =
            past.meta.value.as_ref().and_then(Value::compression).map(|it| (row.stored().clone(), it));
        let PastChange { revision, pair, deleted, .. } = past_change(store.engine, (past, row))?;
        add(import, source, ImportedChange { revision, pair, deleted }, frame)?;
        store.fill()?;
    }
}

/// A paged reader of one store's change history.
struct Changes<'a> {
    engine: &'a Engine,
    pages: HistoryPages,
    /// The store's next changes; empty only at the end of its history.
    page: VecDeque<(PastVersion, StoredRow)>,
}

impl<'a> Changes<'a> {
    fn open(engine: &'a Engine, revision: i64, scratch: Scratch) -> Result<Changes<'a>> {
        let pages = engine.history_pages_in(revision, scratch)?;
        let mut changes = Changes { engine, pages, page: VecDeque::new() };
        changes.fill()?;
        Ok(changes)
    }

    fn fill(&mut self) -> Result<()> {
        while self.page.is_empty()
            && let Some(rows) = next_rows(self.engine, &mut self.pages)?
        {
            self.page = rows.into();
        }
        Ok(())
    }
}
