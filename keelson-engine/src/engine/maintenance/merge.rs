//! Schedules and runs table merges (LSM compactions). A merge also moves live values out of the segments and
//! runs that were chosen for reclamation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::super::{Engine, Work};
use super::flush::rows;
use super::reclaim::{Marks, occupied};
use super::staging::VictimStaging;
use super::{Maintenance, commit, erase};
use crate::error::{Error, Result};
use crate::manifest::Edit;
use crate::merge::moving::Mover;
use crate::merge::{Input, Merge, MergePlan, Merged};
use crate::space::{Bounds, has_leftover_tombstones, small_tables, victims};
use crate::table::choice::{Job, choose, exhaustive};
use crate::table::levels::{BOTTOM, Levels};
use crate::table::reader::Table;
use crate::table::writer::{TableRecord, file_name};

/// Maximum bytes of values to move before their old files are freed. The limit is lower on a nearly full
/// disk.
const MOVED_BYTES_MAX: u64 = 1 << 30;

/// A table merge in progress.
#[derive(Debug)]
pub(super) struct TableMerge {
    pub(super) merge: Merge,
    inputs: Vec<Arc<Table>>,
}

/// Does one bounded step of a table merge; `None` if there is nothing to merge.
pub(super) fn step(engine: &Engine, maintenance: &mut Maintenance, budget: u64) -> Result<Option<Work>> {
    if let Some(mut staging) = maintenance.staging.take() {
        match staging.step(engine) {
            Ok(None) => maintenance.staging = Some(staging),
            Ok(staged) => maintenance.staged = staged,
            // The merges report a corrupt table.
            Err(error) => {
                ::log::warn!("failed to reorder values in temporary files; moving them one by one: {error}")
            }
        }
        return Ok(Some(Work::More));
    }
    let TableMerge { mut merge, inputs } = match maintenance.merge.take() {
        Some(merge) => merge,
        None => {
            let Some(job) = next_job(engine, maintenance)? else { return Ok(None) };
            if maintenance.staging.is_some() {
                // The job is chosen again afterwards.
                return Ok(Some(Work::More));
            }
            if job.is_descent() && !names_any(job.tables(), &maintenance.victims) {
                return descend(engine, maintenance, &job).map(Some);
            }
            let inputs: Vec<_> = job.tables().cloned().collect();
            match Merge::start(plan(engine, maintenance, job)) {
                Ok(merge) => TableMerge { merge, inputs },
                Err(error) => return give_up(maintenance, &inputs, error).map(Some),
            }
        }
    };
    let done = merge
        .step(budget, &mut maintenance.output(engine))
        .and_then(|ended| if ended { merge.finish().map(Some) } else { Ok(None) });
    match done {
        Ok(None) => maintenance.merge = Some(TableMerge { merge, inputs }),
        Ok(Some(merged)) => end(engine, maintenance, merge.compacted(), &inputs, merged)?,
        Err(error) => {
            merge.abort(&*engine.disk);
            return give_up(maintenance, &inputs, error).map(Some);
        }
    }
    Ok(Some(Work::More))
}

fn end(
    engine: &Engine,
    maintenance: &mut Maintenance,
    compacted: i64,
    inputs: &[Arc<Table>],
    merged: Merged,
) -> Result<()> {
    let Merged { tables, runs, moved } = merged;
    let edit = Edit {
        removed: inputs.iter().map(|table| table.record().uid).collect(),
        added: tables,
        added_runs: runs,
        next_uid: maintenance.next_uid,
        compacted,
        ..Edit::default()
    };
    commit(engine, maintenance, &edit, &[])?;
    let counters = &engine.counters;
    counters.merges.fetch_add(1, Ordering::Relaxed);
    counters.merged_bytes.fetch_add(edit.added.iter().map(|table| table.len).sum(), Ordering::Relaxed);
    counters.moved_bytes.fetch_add(moved.bytes, Ordering::Relaxed);
    if !moved.damaged.is_empty() {
        // Unreadable values cannot be moved, so these files never become empty. Stop trying to empty them.
        maintenance.damaged_files.extend(moved.damaged.keys());
        let rest = maintenance.victims.difference(&maintenance.damaged_files).copied().collect();
        maintenance.victims = Arc::new(rest);
    }
    for error in moved.damaged.into_values() {
        let _ = engine.damages.noted::<()>(Err(error));
    }
    Ok(())
}

/// Handles a failed merge. If an input table is corrupt, excludes it from later merges. Any other error is
/// returned, and a later step retries.
fn give_up(maintenance: &mut Maintenance, inputs: &[Arc<Table>], error: Error) -> Result<Work> {
    let (Error::Corrupt { file, .. } | Error::Io { file, .. }) = &error else { return Err(error) };
    let table = inputs.iter().find(|table| file_name(table.record().uid) == *file);
    let Some(table) = table.filter(|_| error.is_corruption()) else { return Err(error) };
    maintenance.damaged_tables.insert(table.record().uid);
    Ok(Work::Damaged(error))
}

/// Moves tables to a lower level without rewriting them.
fn descend(engine: &Engine, maintenance: &mut Maintenance, job: &Job) -> Result<Work> {
    let records = || job.tables().map(|table| table.record());
    let edit = Edit {
        removed: records().map(|record| record.uid).collect(),
        added: records().map(|record| TableRecord { level: job.level, ..record }).collect(),
        next_uid: maintenance.next_uid,
        ..Edit::default()
    };
    commit(engine, maintenance, &edit, &[])?;
    Ok(Work::More)
}

/// Chooses the next merge, either to maintain the index or to garbage-collect value files.
fn next_job(engine: &Engine, maintenance: &mut Maintenance) -> Result<Option<Job>> {
    let marks = Marks::now(engine, maintenance);
    if maintenance.contented.as_ref() == Some(&marks) && engine.erasure.lock().is_none() {
        return Ok(None);
    }
    let levels = engine.view().tables.clone();
    let is_usable =
        |job: &Job| !job.tables().any(|table| maintenance.damaged_tables.contains(&table.record().uid));
    if let Some(job) = choose(&levels, engine.compacted(), engine.options.table_bytes, &is_usable) {
        return Ok(Some(job));
    }
    if let Some(job) = emptying_job(&levels, &maintenance.victims, &is_usable) {
        return Ok(Some(job));
    }
    if let Some(job) = erase::next_job(engine, maintenance, &is_usable) {
        return Ok(Some(job));
    }
    if let Some(job) = idle_job(engine, maintenance, &levels, &is_usable) {
        return Ok(Some(job));
    }
    if let Some(job) = small_tables(&levels, engine.options.table_bytes, &is_usable) {
        return Ok(Some(job));
    }
    let free = engine.disk.free_bytes().map_err(|source| Error::io("data directory", &source))?;
    let segment_bytes = u64::from(engine.options.log.segment_bytes);
    let is_idle = engine.shrinking().is_some();
    let slack = if is_idle { engine.idle_slack_bytes() } else { segment_bytes };
    let bounds = Bounds {
        is_idle,
        slack: (!engine.is_saving()).then_some(slack),
        moved_max: MOVED_BYTES_MAX.min(free / 2),
        run_bytes: segment_bytes,
        tables: levels.iter().filter(|table| !table.footer().files.is_empty()).count() as u64,
    };
    let files = occupied(engine, maintenance, &levels);
    let mut chosen = victims(&files, bounds);
    if chosen.is_empty() {
        chosen = erase::victims(engine, &files, bounds.moved_max)?;
    }
    let job = emptying_job(&levels, &chosen, &is_usable);
    maintenance.victims = Arc::new(chosen);
    maintenance.staged = None;
    maintenance.staging =
        job.as_ref().and_then(|_| VictimStaging::start(engine, &files, &maintenance.victims));
    if job.is_none() {
        maintenance.contented = Some(marks);
    }
    Ok(job)
}

/// The next merge requested by [`Engine::merge_compacted`]; `None` until the compaction revision has been
/// flushed.
fn idle_job(
    engine: &Engine,
    maintenance: &Maintenance,
    levels: &Levels,
    is_usable: &dyn Fn(&Job) -> bool,
) -> Option<Job> {
    let mut idle = engine.idle.lock();
    let upto = &mut idle.shrinking.as_mut()?.merge_upto;
    let revision = upto.filter(|upto| *upto <= maintenance.manifest.state().applied.revision)?;
    let job = exhaustive(levels, revision, engine.options.table_bytes, is_usable).or_else(|| {
        let released = engine.tombstones_held_above().min(revision);
        // If the table cannot be read, its merge reports that and excludes it.
        let is_due = |job: &Job| has_leftover_tombstones(&job.rows[0][0], released).unwrap_or(true);
        levels.level(BOTTOM).iter().map(Job::anew).filter(is_usable).find(is_due)
    });
    if job.is_none() {
        *upto = None;
    }
    job
}

/// A job that rewrites a table with pointers into one of `files`.
fn emptying_job(
    levels: &Levels,
    files: &BTreeSet<crate::types::FileId>,
    is_usable: &dyn Fn(&Job) -> bool,
) -> Option<Job> {
    if files.is_empty() {
        return None;
    }
    let named = levels.iter().filter(|table| names_any(std::iter::once(*table), files));
    named.map(Job::anew).find(is_usable)
}

fn names_any<'a>(
    mut tables: impl Iterator<Item = &'a Arc<Table>>,
    files: &BTreeSet<crate::types::FileId>,
) -> bool {
    tables.any(|table| table.footer().files.keys().any(|file| files.contains(file)))
}

fn plan(engine: &Engine, maintenance: &mut Maintenance, job: Job) -> MergePlan {
    let levels = engine.view().tables.clone();
    let inputs: Vec<u64> = job.tables().map(|table| table.record().uid).collect();
    let newest = levels.level(0);
    let behind = newest.iter().rposition(|table| inputs.contains(&table.record().uid)).map_or(0, |at| at + 1);
    let applied = job.tables().map(|table| &table.footer().applied).max_by_key(|applied| applied.revision);
    MergePlan {
        level: job.level,
        // The remaining level 0 tables count as older only if the output stays in level 0.
        older: rows(&levels, if job.level == 0 { &newest[behind..] } else { &[] }, job.level + 1),
        compacted: engine.compacted(),
        tombstones_held_above: engine.tombstones_held_above(),
        keeps_last_tombstones: engine.keeps_last_tombstones,
        table_bytes_max: engine.options.table_bytes,
        block_entries: engine.block_entries,
        mover: Mover::new(
            engine.values.clone(),
            Arc::clone(&maintenance.victims),
            u64::from(engine.options.log.segment_bytes),
        )
        .with_staged(job.tables(), maintenance.staged.as_mut()),
        applied: applied.expect("a job has tables").clone(),
        inputs: job.rows.into_iter().map(Input::Tables).collect(),
    }
}
