//! Opening a store: everything is read and judged first, and only then anything is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};

use parking_lot::{Mutex, RwLock};

use super::maintenance::Maintenance;
use super::{Counters, Engine, Opened, Options, Remains};
use crate::compression::Registry;
use crate::damages::Damages;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::file_names::{is_data_file, number_of, table_or_run_uid};
use crate::log::{GroupId, Log, SegmentInfo};
use crate::manifest::{self, CURRENT, CURRENT_NEW, Manifest};
use crate::mvcc::view::View;
use crate::run::{Run, Runs};
use crate::table::Applied;
use crate::table::levels::Levels;
use crate::table::memtable::Memtable;
use crate::table::reader::{Table, new_cache};
use crate::table::writer::file_name;
use crate::values::Values;

/// Name of the subdirectory in which etcd keeps its data.
const ETCD_FOLDER: &str = "member";

pub(super) fn open(disk: Arc<dyn Disk>, mut options: Options) -> Result<Opened> {
    let total = disk.total_bytes().map_err(|source| Error::io("data directory", &source))?;
    super::fit::fit(&mut options, total);
    let names = disk.list().map_err(|source| Error::io("data directory", &source))?;
    refuse_foreign(&names)?;
    let mut manifest = match Manifest::open(Arc::clone(&disk), &names)? {
        Some(manifest) => manifest,
        None => {
            Log::create(&*disk)?;
            Manifest::create(Arc::clone(&disk), &names)?
        }
    };
    let state = manifest.state().clone();
    let cache = new_cache(options.block_cache_bytes);
    let mut tables = Vec::with_capacity(state.tables.len());
    for record in &state.tables {
        tables.push(Arc::new(Table::open(&*disk, *record, Arc::clone(&cache))?));
    }
    let tables = Levels::new(tables).map_err(|table| overlap(&table))?;
    let pointed_to = tables.pointed_to();
    let runs = Runs::default();
    for record in &state.runs {
        let is_dictionary = state.dictionaries.iter().any(|dictionary| dictionary.run == record.uid);
        runs.add([Run::open(&*disk, *record).map_err(|error| match error {
            Error::Corrupt { file, offset, .. } if is_dictionary => {
                Error::Corrupt { file, offset, reason: "dictionary file is missing or corrupt" }
            }
            error => error,
        })?]);
    }
    let dictionaries = Registry::default();
    for record in &state.dictionaries {
        dictionaries.add(Arc::new(record.load(&runs)?));
        dictionaries.set_saved(record.id, true);
        if record.is_retired {
            dictionaries.retire(record.id);
        }
    }
    let checkpoint = manifest.log_checkpoint()?;
    crate::mixture::check(&*disk, &names, &manifest, checkpoint.as_ref())?;
    let log = Log::open(Arc::clone(&disk), options.log.clone(), checkpoint.as_ref())?;
    remove_unborn(&*disk, state.next_uid)?;
    let settled = match manifest.settle() {
        Err(Error::Full(_)) if log.release_reserve() => manifest.settle(),
        settled => settled,
    };
    match settled {
        Ok(()) => remove_orphans(&*disk, &manifest)?,
        // The first merge or flush that has space settles the manifest. The files that it replaces are kept until then.
        Err(Error::Full(_)) => {}
        Err(error) => return Err(error),
    }
    let flush_due_at = options.log_bytes_max_since_flush.saturating_sub(bytes_behind(&log, &state.applied));
    let view = View { active: Arc::new(Memtable::default()), waiting: Vec::new(), tables };
    let log = Arc::new(log);
    let engine = Engine {
        disk,
        options,
        values: Values { log: Arc::clone(&log), runs: Arc::new(runs), dictionaries: Arc::new(dictionaries) },
        log,
        cache,
        value_cache: super::value_cache::ValueCache::default(),
        view: RwLock::new(Arc::new(view)),
        revision: AtomicI64::new(state.applied.revision),
        compacted: AtomicI64::new(state.compacted),
        applying: Mutex::new(()),
        staged: Mutex::new(None),
        frozen: Mutex::new(None),
        flush_due_at: AtomicU64::new(flush_due_at),
        compacted_at_freeze: AtomicI64::new(state.compacted),
        history: Mutex::default(),
        keeps_last_tombstones: true,
        block_entries: usize::MAX,
        filters_memtables: false,
        tombstone_holds: Arc::default(),
        maintenance: Mutex::new(Maintenance::new(manifest)),
        idle: Mutex::default(),
        readers: super::readers::Readers::default(),
        scrub: Mutex::default(),
        pointed_to: AtomicU64::new(pointed_to),
        held_bytes: AtomicU64::new(0),
        damages: Damages::default(),
        mended: Mutex::default(),
        flush_asked: AtomicBool::new(false),
        is_short: AtomicBool::new(false),
        erasure: Mutex::default(),
        run_bytes_less_dead: AtomicI64::new(state.runs.iter().map(|run| run.len.cast_signed()).sum()),
        reclaimed_upto: AtomicI64::new(0),
        savers: Arc::default(),
        sums_wrong: AtomicBool::new(false),
        counters: Counters::default(),
    };
    Ok(Opened { engine, state: state.state, applied: state.applied })
}

pub(super) fn overlap(table: &Table) -> Error {
    let reason = "key range overlaps another table of its level";
    Error::Corrupt { file: file_name(table.record().uid), offset: 0, reason }
}

/// Bytes of the segments with entries after `flushed`, which every restart reads until they are flushed.
fn bytes_behind(log: &Log, flushed: &Applied) -> u64 {
    let places = |group| Some((group, (log.bounds(group)?.last.1, flushed.groups.get(&group).copied())));
    let places: BTreeMap<GroupId, (u64, Option<u64>)> = log.groups().into_iter().filter_map(places).collect();
    if places.values().all(|(last, flushed)| *last <= flushed.unwrap_or(0)) {
        return 0;
    }
    let flushed = places.into_iter().map(|(group, (_, flushed))| (group, flushed.unwrap_or(0))).collect();
    let sealed: u64 = log.sealed().iter().map(|segment| segment.bytes).sum();
    log.live_bytes() - sealed + sealed_bytes_behind(log, &flushed)
}

/// Bytes of the sealed segments that have entries of these groups after the given indexes.
pub(super) fn sealed_bytes_behind(log: &Log, indexes: &BTreeMap<GroupId, u64>) -> u64 {
    let is_behind = |segment: &&SegmentInfo| {
        segment.groups.iter().any(|(group, _, last)| indexes.get(group).is_some_and(|index| last > index))
    };
    log.sealed().iter().filter(is_behind).map(|segment| segment.bytes).sum()
}

/// Opens only the manifest and the log; implements [`Engine::salvage`].
pub(super) fn salvage(disk: &Arc<dyn Disk>, options: &Options) -> Result<Remains> {
    let names = disk.list().map_err(|source| Error::io("data directory", &source))?;
    let manifest = Manifest::open(Arc::clone(disk), &names)?.ok_or_else(|| Error::Corrupt {
        file: CURRENT.to_owned(),
        offset: 0,
        reason: "file is missing",
    })?;
    let log = Log::open(Arc::clone(disk), options.log.clone(), manifest.log_checkpoint()?.as_ref())?;
    Ok(Remains { state: manifest.state().state.clone(), log })
}

fn refuse_foreign(names: &[String]) -> Result<()> {
    if names.iter().any(|name| name == ETCD_FOLDER) {
        return Err(Error::refused(format!(
            "the data directory contains \"{ETCD_FOLDER}\": it belongs to etcd; choose another directory, or \
             import a snapshot of it"
        )));
    }
    match names.iter().find(|name| is_data_file(name)) {
        Some(name) if !names.iter().any(|name| name == CURRENT) => Err(Error::Corrupt {
            file: CURRENT.to_owned(),
            offset: 0,
            reason: match &name[name.len() - 4..] {
                ".tab" => "file is missing, but tables exist",
                ".run" => "file is missing, but value runs exist",
                _ => "file is missing, but log segments exist",
            },
        }),
        _ => Ok(()),
    }
}

/// Removes temporary sort files, and the tables and runs numbered `next_uid` or higher. The manifest never listed those, and new files will
/// reuse their names.
fn remove_unborn(disk: &dyn Disk, next_uid: u64) -> Result<()> {
    for name in disk.list().map_err(|source| Error::io("data directory", &source))? {
        let is_unborn = table_or_run_uid(&name).is_some_and(|uid| uid >= next_uid);
        if is_unborn || number_of(&name, crate::bulk::FILE_END).is_some() {
            disk.remove(&name).map_err(|source| Error::io(&name, &source))?;
        }
    }
    Ok(())
}

/// Removes the files left behind by an interrupted flush, merge or manifest switch.
fn remove_orphans(disk: &dyn Disk, manifest: &Manifest) -> Result<()> {
    let state = manifest.state();
    let tables = state.tables.iter().map(|table| file_name(table.uid));
    let known: BTreeSet<String> =
        tables.chain(state.runs.iter().map(|run| crate::run::file_name(run.uid))).collect();
    let current = manifest.name();
    for name in disk.list().map_err(|source| Error::io("data directory", &source))? {
        let orphan = table_or_run_uid(&name).is_some() && !known.contains(&name)
            || manifest::is_file_name(&name) && name != current
            || name == CURRENT_NEW;
        if orphan {
            disk.remove(&name).map_err(|source| Error::io(&name, &source))?;
        }
    }
    Ok(())
}
