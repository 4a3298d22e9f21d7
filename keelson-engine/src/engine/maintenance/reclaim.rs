//! Releases the log segments and value runs that are no longer needed.
//!
//! A segment is released once it is sealed, no table or memtable points to a value in it, and every entry in
//! it, of every raft group, is:
//! * at or below the flushed index, so recovery does not replay it;
//! * at or below the index up to which raft has purged its log, so no follower needs it;
//! * below the history floor, the lowest index at which a watch can start. This applies to the current floor,
//!   and to the floor of each retained raft snapshot ([`super::super::Image`]).
//!
//! The entries of a retired raft group all count as flushed and purged. A run is released once its values, or
//! the compression dictionary that it stores, are no longer needed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use super::super::Engine;
use super::super::idle::Shrinking;
use super::Maintenance;
use super::dictionaries::is_needed;
use crate::error::Result;
use crate::log::{GroupId, SegmentInfo};
use crate::manifest::{DictionaryRecord, Edit};
use crate::space::{Occupied, live_bytes};
use crate::table::levels::Levels;
use crate::types::FileId;

/// The inputs that determine which files are needed and which to garbage-collect. Maintenance repeats those
/// decisions only if the inputs change.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Marks {
    /// The uid and level of each table.
    tables: Vec<(u64, u8)>,
    compacted: i64,
    /// Whether maintenance reclaims all the space that it can.
    is_saving: bool,
    shrinking: Option<Shrinking>,
    /// The uid of the newest sealed segment.
    sealed: Option<u32>,
    groups: BTreeMap<GroupId, GroupMarks>,
}

/// The raft indexes that determine which log entries of a group must be kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct GroupMarks {
    purged: u64,
    flushed: u64,
    /// First index that watches need.
    history: u64,
    /// First log index that raft snapshots need.
    images: u64,
}

impl Marks {
    pub(super) fn now(engine: &Engine, maintenance: &Maintenance) -> Self {
        let state = maintenance.manifest.state();
        let history = engine.history.lock();
        let of_group = |group: GroupId| {
            let purged = engine.log.bounds(group).map_or(0, |bounds| bounds.purged.1);
            let flushed = state.applied.groups.get(&group).copied().unwrap_or(0);
            let (history, images) = (history.floor(group), history.image_floor(group));
            (group, GroupMarks { purged, flushed, history, images })
        };
        let of_ended =
            |group| (group, GroupMarks { purged: u64::MAX, flushed: u64::MAX, ..of_group(group).1 });
        let running = engine.log.groups().into_iter().map(of_group);
        Marks {
            tables: state.tables.iter().map(|table| (table.uid, table.level)).collect(),
            compacted: engine.compacted(),
            is_saving: engine.is_saving(),
            shrinking: engine.shrinking(),
            sealed: engine.log.last_sealed(),
            groups: running.chain(engine.log.ended_groups().into_iter().map(of_ended)).collect(),
        }
    }

    /// Whether the segment's log entries are needed, regardless of its values.
    fn need(&self, segment: &SegmentInfo) -> bool {
        self.need_here(segment) || self.may_be_lacked(segment)
    }

    /// Whether this member needs the segment for recovery or for watches.
    pub(super) fn need_here(&self, segment: &SegmentInfo) -> bool {
        segment.groups.iter().any(|(group, _, last)| {
            let marks = self.groups.get(group).copied().unwrap_or_default();
            *last > marks.flushed || *last >= marks.history
        })
    }

    /// Whether the segment has entries that another member may lack.
    pub(super) fn may_be_lacked(&self, segment: &SegmentInfo) -> bool {
        segment.groups.iter().any(|(group, _, last)| {
            let marks = self.groups.get(group).copied().unwrap_or_default();
            *last > marks.purged || *last >= marks.images
        })
    }
}

/// Records how many log bytes are kept only because another member may lack them. Live values do not count,
/// since they are kept anyway.
pub(super) fn note_held(engine: &Engine, marks: &Marks, levels: &Levels) {
    let sealed = engine.log.sealed();
    let held = sealed.iter().filter(|segment| marks.may_be_lacked(segment) && !marks.need_here(segment));
    let mut held = held.peekable();
    let live = if held.peek().is_some() { pointed_to(levels) } else { BTreeMap::new() };
    let live = |uid| live.get(&FileId::segment(uid)).copied().unwrap_or(0);
    let bytes = held.map(|segment| segment.bytes.saturating_sub(live(segment.uid))).sum();
    engine.held_bytes.store(bytes, Ordering::Relaxed);
}

/// Updates [`Engine::retained_bytes`]. Call it before [`note_held`]: a purged segment's bytes change from
/// held to dead, and would otherwise briefly count as retained.
pub(super) fn note_dead(engine: &Engine, maintenance: &Maintenance, levels: &Levels) {
    let files = occupied(engine, maintenance, levels);
    let dead: u64 = files.iter().map(|file| file.bytes.saturating_sub(file.live)).sum();
    let rest = engine.values.runs.bytes().cast_signed() - dead.cast_signed();
    engine.run_bytes_less_dead.store(rest, Ordering::Relaxed);
}

/// For each segment and run, the total size of the values that tables point to, bytes.
fn pointed_to(levels: &Levels) -> BTreeMap<FileId, u64> {
    live_bytes(levels.iter().map(|table| &table.footer().files))
}

/// The candidates for garbage collection: segments and runs that are kept only for their values. Excludes
/// corrupt files and dictionaries.
pub(super) fn occupied(engine: &Engine, maintenance: &Maintenance, levels: &Levels) -> Vec<Occupied> {
    let marks = Marks::now(engine, maintenance);
    let live = pointed_to(levels);
    let sealed = engine.log.sealed();
    let segments = sealed.iter().rev().enumerate().filter(|(_, segment)| !marks.need(segment));
    let segments = segments.map(|(age, segment)| (FileId::segment(segment.uid), segment.bytes, age));
    let runs = engine.values.runs.live();
    let runs = runs.iter().rev().enumerate();
    let runs = runs.map(|(age, run)| (FileId::run(run.record().uid), run.value_bytes(), age));
    let dictionaries = &maintenance.manifest.state().dictionaries;
    let is_dictionary = |file: FileId| dictionaries.iter().any(|record| file.as_run() == Some(record.run));
    segments
        .chain(runs)
        .filter(|(file, _, _)| !maintenance.damaged_files.contains(file) && !is_dictionary(*file))
        .map(|(file, bytes, age)| Occupied {
            file,
            bytes,
            live: live.get(&file).copied().unwrap_or(0),
            age: age as u64,
        })
        .collect()
}

/// Releases the segments and runs that are no longer needed; `false` if there are none.
pub(super) fn step(engine: &Engine, maintenance: &mut Maintenance) -> Result<bool> {
    let marks = Marks::now(engine, maintenance);
    if maintenance.reclaimed.as_ref() == Some(&marks) {
        return Ok(false);
    }
    let view = engine.view();
    note_dead(engine, maintenance, &view.tables);
    note_held(engine, &marks, &view.tables);
    let mut referenced: BTreeSet<FileId> = pointed_to(&view.tables).into_keys().collect();
    for memtable in view.memtables() {
        memtable.add_files(&mut referenced);
    }
    let (kept, dropped): (Vec<DictionaryRecord>, Vec<_>) =
        maintenance.manifest.state().dictionaries.iter().partition(|record| is_needed(record, &view.tables));
    referenced.extend(kept.iter().map(|record| FileId::run(record.run)));
    let is_free =
        |segment: &SegmentInfo| !referenced.contains(&FileId::segment(segment.uid)) && !marks.need(segment);
    let segments: Vec<u32> =
        engine.log.sealed().iter().filter(|segment| is_free(segment)).map(|segment| segment.uid).collect();
    let runs = engine.values.runs.live().into_iter().map(|run| run.record().uid);
    let runs: Vec<u32> = runs.filter(|uid| !referenced.contains(&FileId::run(*uid))).collect();
    if segments.is_empty() && runs.is_empty() {
        maintenance.reclaimed = Some(marks);
        return Ok(false);
    }
    engine.keep_for_readers(&segments, &runs)?;
    let mut checkpoint = engine.log.checkpoint();
    checkpoint.remove_segments(&segments);
    let edit = Edit {
        next_uid: maintenance.next_uid,
        log: Some(checkpoint.encode().into()),
        removed_runs: runs,
        dictionaries: (!dropped.is_empty()).then_some(kept),
        ..Edit::default()
    };
    maintenance.manifest.commit(&edit)?;
    engine.values.dictionaries.drop_all(&dropped.iter().map(|record| record.id).collect::<Vec<_>>());
    engine.log.release(&segments)?;
    maintenance.retired_runs.extend(engine.values.runs.give_up(&edit.removed_runs));
    note_dead(engine, maintenance, &view.tables);
    engine.counters.segments_released.fetch_add(segments.len() as u64, Ordering::Relaxed);
    Ok(true)
}
