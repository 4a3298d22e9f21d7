//! Random histories of overlapping transactions, checked against a model with one map per revision. Power
//! cuts can hit any disk operation. The recovered store must equal one of the maps, no older than the last
//! acknowledged commit. Range deletions and clean restarts come in between.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::{open, open_with, small};
use crate::db::effects::encode_deletions;
use crate::db::key_set::KeySet;
use crate::db::sequencer::Durability;
use crate::db::{Commit, Db, DbOptions, KeyVersion, Snapshot, Transaction};
use crate::disk::MemoryDisk;
use crate::disk::cut::{CutDisk, Dice};
use crate::error::Error;
use crate::table::KeyRange;
use crate::types::Space;

/// The histories of a full run.
const HISTORIES: u64 = 40;

type Content = BTreeMap<String, String>;

/// The expected state of the store.
struct Model {
    /// The content at each revision.
    contents: Vec<Content>,
    /// The keys that each revision changed.
    changes: Vec<BTreeSet<String>>,
}

/// An open transaction, with the model's record of its reads and writes.
struct Open {
    transaction: Transaction,
    is_serializable: bool,
    writes: BTreeMap<String, Option<String>>,
    /// The read set.
    relies_on: BTreeSet<String>,
}

/// Counts events, to show that the random histories reach each of them.
#[derive(Debug, Default)]
struct Coverage {
    commits: u64,
    conflicts: u64,
    compactions: u64,
    /// Range deletions with more keys than the recent changes hold.
    large_deletions: u64,
    /// Crash images from while the store was closing.
    closing: u64,
    images: u64,
    /// Crash images in which unacknowledged commits survived.
    ahead: u64,
    /// Crash images with flushed tables.
    flushed: u64,
}

fn key(dice: &mut Dice) -> String {
    format!("{:02}", dice.below(30))
}

fn keys() -> impl Iterator<Item = String> {
    (0..30).map(|number| format!("{number:02}"))
}

fn range(dice: &mut Dice) -> KeyRange {
    let (start, end) = (key(dice), key(dice));
    if dice.below(4) == 0 { KeyRange::all() } else { KeyRange::from(start..end) }
}

fn copied(row: crate::error::Result<(&[u8], &[u8])>) -> crate::error::Result<(Bytes, Bytes)> {
    row.map(|(key, value)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)))
}

impl Open {
    fn begin(db: &Db, dice: &mut Dice) -> Self {
        let is_serializable = dice.below(2) == 0;
        let transaction = if is_serializable { db.begin_serializable() } else { db.begin() };
        Open { transaction, is_serializable, writes: BTreeMap::new(), relies_on: BTreeSet::new() }
    }

    /// The content that the transaction should see: its snapshot plus its own writes.
    fn content(&self, model: &Model) -> Content {
        let mut content = model.contents[self.transaction.revision() as usize].clone();
        for (key, value) in &self.writes {
            match value {
                Some(value) => content.insert(key.clone(), value.clone()),
                None => content.remove(key),
            };
        }
        content
    }

    fn step(&mut self, model: &Model, dice: &mut Dice) {
        match dice.below(10) {
            0..3 => {
                let key = key(dice);
                let want = self.content(model).remove(&key);
                let got = match dice.below(2) {
                    0 => self.transaction.get(&key),
                    _ => self.transaction.get_with(&key, Bytes::copy_from_slice),
                };
                assert_eq!(got.unwrap(), want.map(Into::into));
                if !self.writes.contains_key(&key) {
                    self.relies_on.insert(key);
                }
            }
            3..6 => self.walk(model, dice),
            6..9 => {
                let value = format!("{} {}", dice.below(1000), "v".repeat(dice.below(300) as usize));
                let key = key(dice);
                self.transaction.put(&key, &value);
                self.writes.insert(key, Some(value));
            }
            _ => {
                let key = key(dice);
                self.transaction.delete(&key);
                self.writes.insert(key, None);
            }
        }
    }

    /// Scans a random range from both ends, and sometimes stops early. Other reads, writes and scans of the
    /// transaction come in between, and must not affect it.
    fn walk(&mut self, model: &Model, dice: &mut Dice) {
        let range = range(dice);
        let mut want = self.content(model);
        want.retain(|key, _| range.contains(key.as_bytes()));
        let mut untold: BTreeSet<String> = keys().filter(|key| range.contains(key.as_bytes())).collect();
        let mut walk = self.transaction.range(range);
        for _ in 0..dice.below(40) {
            if !want.is_empty() && dice.below(6) == 0 {
                self.step(model, dice);
            }
            let is_forward = dice.below(3) > 0;
            let want = if is_forward { want.pop_first() } else { want.pop_last() };
            let got = match (is_forward, dice.below(2) == 0) {
                (true, false) => walk.next(),
                (false, false) => walk.next_back(),
                (true, true) => walk.next_ref().map(copied),
                (false, true) => walk.next_back_ref().map(copied),
            };
            let got = got.transpose().unwrap();
            assert_eq!(got, want.clone().map(|(key, value)| (key.into(), value.into())));
            let is_told = |key: &String| match &want {
                None => true,
                Some((last, _)) if is_forward => key <= last,
                Some((last, _)) => key >= last,
            };
            self.relies_on.extend(untold.extract_if(.., is_told));
        }
    }

    /// Commits, and checks that there is a conflict exactly if the model predicts one.
    fn commit(self, model: &mut Model, coverage: &mut Coverage) -> Option<Commit> {
        let mut relies_on: BTreeSet<String> = self.writes.keys().cloned().collect();
        if self.is_serializable && !relies_on.is_empty() {
            relies_on.extend(self.relies_on.iter().cloned());
        }
        let later = &model.changes[self.transaction.revision() as usize + 1..];
        let is_void = later.iter().any(|changed| !changed.is_disjoint(&relies_on));
        let commit = match self.transaction.submit() {
            Err(Error::Conflict) => {
                assert!(is_void, "conflict without a concurrent change");
                coverage.conflicts += 1;
                return None;
            }
            committed => committed.unwrap(),
        };
        assert!(!is_void, "somebody changed what it relies on");
        let mut content = model.contents.last().unwrap().clone();
        let mut changed = BTreeSet::new();
        for (key, value) in self.writes {
            let before = match value {
                Some(value) => Some(content.insert(key.clone(), value).unwrap_or_default()),
                None => content.remove(&key),
            };
            changed.extend(before.map(|_| key));
        }
        if !changed.is_empty() {
            model.contents.push(content);
            model.changes.push(changed);
            assert_eq!(commit.revision() as usize, model.contents.len() - 1);
            coverage.commits += 1;
        }
        Some(commit)
    }
}

/// Deletes a random range, and returns the number of its keys. Half of the time the deletion is not applied
/// yet, as other threads find it while it is being synced.
fn delete_range(db: &Db, model: &mut Model, dice: &mut Dice) -> usize {
    let range = if dice.below(2) == 0 { KeyRange::all() } else { range(dice) };
    let revision = if dice.below(2) == 0 {
        db.delete_range(range.clone()).unwrap()
    } else {
        let (basis, mut keys) = (db.sync().unwrap(), KeySet::default());
        keys[Space::Kv].add(range.clone());
        let deletions = encode_deletions(Space::Kv, db.keys(range.clone())).unwrap();
        let deletions = deletions.map(|deletions| (Space::Kv, deletions));
        let submitted =
            db.sequencer().submit_deletions(deletions, (&Arc::new(keys), basis), Durability::Synced);
        submitted.unwrap().revision
    };
    let mut content = model.contents.last().unwrap().clone();
    let deleted = content.extract_if(.., |key, _| range.contains(key.as_bytes()));
    let changed: BTreeSet<String> = deleted.map(|(key, _)| key).collect();
    let count = changed.len();
    if count > 0 {
        model.contents.push(content);
        model.changes.push(changed);
    }
    assert_eq!(revision as usize, model.contents.len() - 1);
    count
}

/// Compares the history of `key` with the model, from random ends.
fn check_history(snapshot: &Snapshot, oldest: i64, key: &str, model: &Model, dice: &mut Dice) {
    let (mut want, mut version) = (VecDeque::new(), 0);
    for revision in 1..=snapshot.revision() {
        if model.changes[revision as usize].contains(key) {
            let value = model.contents[revision as usize].get(key).cloned().map(Bytes::from);
            version = if value.is_some() { version + 1 } else { 0 };
            if revision <= oldest {
                want.clear();
            }
            if revision > oldest || value.is_some() {
                want.push_back(KeyVersion { revision, value, version });
            }
        }
    }
    let mut history = snapshot.history(key);
    for _ in 0..=want.len() {
        let (got, want) = match dice.below(3) {
            0 => (history.next_back(), want.pop_back()),
            _ => (history.next(), want.pop_front()),
        };
        assert_eq!(got.transpose().unwrap(), want, "{key} from {oldest} to {}", snapshot.revision());
    }
}

/// Compares the whole store with the model, at the latest revision or a random retained one.
fn check(db: &Db, model: &Model, dice: &mut Dice) {
    let (oldest, latest) = (db.compacted(), db.revision());
    let back = if dice.below(3) == 0 { 0 } else { dice.below((latest - oldest + 1).cast_unsigned()) };
    let revision = latest - back.cast_signed();
    let snapshot = db.snapshot_at(revision).unwrap();
    let want = &model.contents[revision as usize];
    let text = |bytes: Bytes| String::from_utf8(bytes.into()).unwrap();
    let pair = |pair: crate::error::Result<(_, _)>| pair.map(|(key, value)| (text(key), text(value)));
    let (mut rows, is_lending) = (snapshot.range(..), dice.below(2) == 0);
    let rows = std::iter::from_fn(|| if is_lending { rows.next_ref().map(copied) } else { rows.next() });
    assert_eq!(&rows.map(pair).collect::<crate::error::Result<Content>>().unwrap(), want, "at {revision}");
    let key = key(dice);
    let value = snapshot.get_with(&key, |value| String::from_utf8(value.into()).unwrap()).unwrap();
    assert_eq!(value.as_ref(), want.get(&key), "{key} at {revision}");
    assert_eq!(snapshot.count(..).unwrap(), want.len() as u64);
    check_history(&snapshot, oldest, &key, model, dice);
}

fn history(seed: u64, coverage: &mut Coverage) {
    let mut dice = Dice(seed);
    let disk = CutDisk::new(MemoryDisk::new(), !seed);
    let recent_changes_max = if seed.is_multiple_of(2) { 4 } else { small().recent_changes_max };
    let start = || open_with(&disk, DbOptions { recent_changes_max, ..small() });
    let mut db = start();
    let mut model = Model { contents: vec![Content::new()], changes: vec![BTreeSet::new()] };
    let mut under_way: Vec<Open> = Vec::new();
    let mut unsettled = Vec::new();
    for step in 1..=700 {
        let (compacted, restarts) = (db.compacted(), step % 350 == 0);
        match dice.below(12) {
            _ if restarts => {
                under_way.clear();
                unsettled.clear();
                db.close().unwrap();
                disk.acknowledge(model.contents.len() as u64 - 1);
                db = start();
                assert_eq!(db.revision() as usize, model.contents.len() - 1);
            }
            0 if under_way.len() < 6 => under_way.push(Open::begin(&db, &mut dice)),
            0 | 1 if !under_way.is_empty() => {
                let at = dice.below(under_way.len() as u64) as usize;
                unsettled.extend(under_way.swap_remove(at).commit(&mut model, coverage));
            }
            2 => {
                for commit in unsettled.drain(..) {
                    let revision = commit.wait().unwrap();
                    disk.acknowledge(revision.cast_unsigned());
                }
            }
            3 if dice.below(8) == 0 => {
                let (oldest, latest) = (db.compacted(), db.revision());
                db.compact(oldest + (latest - oldest) * dice.below(5).cast_signed() / 4).unwrap();
                coverage.compactions += u64::from(db.compacted() > oldest);
            }
            3 => drop(db.upkeep_step(1 + dice.below(40_000)).unwrap()),
            4 if dice.below(16) == 0 => {
                coverage.large_deletions +=
                    u64::from(delete_range(&db, &mut model, &mut dice) > recent_changes_max);
            }
            _ => {
                let count = under_way.len().max(1) as u64;
                if let Some(open) = under_way.get_mut(dice.below(count) as usize) {
                    open.step(&model, &mut dice);
                }
            }
        }
        check(&db, &model, &mut dice);
        for image in disk.take_images() {
            if dice.below(6) > 0 {
                continue;
            }
            let found = open(&image.disk);
            let latest = found.revision();
            assert!(latest >= image.acked.cast_signed(), "{}: {latest} < {}", image.operation, image.acked);
            assert!(found.compacted() >= compacted, "{}: what was compacted is back", image.operation);
            check(&found, &model, &mut dice);
            coverage.images += 1;
            coverage.closing += u64::from(restarts);
            coverage.ahead += u64::from(latest > image.acked.cast_signed());
            coverage.flushed += u64::from(found.stats().tables > 0);
        }
    }
}

#[test]
fn overlapping_transactions_do_what_a_plain_map_does_and_a_power_cut_leaves_whole_ones() {
    let seeds = tiers::seeds(1..HISTORIES + 1);
    let histories = seeds.end - seeds.start;
    let mut coverage = Coverage::default();
    for seed in seeds {
        let run = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| history(seed, &mut coverage)));
        if let Err(panic) = run {
            eprintln!("history {seed}");
            std::panic::resume_unwind(panic);
        }
    }
    let Coverage { commits, conflicts, compactions, large_deletions, closing, images, ahead, flushed } =
        coverage;
    assert!(large_deletions * 4 > histories && closing > histories, "{coverage:?}");
    assert!(commits > 8 * histories && conflicts > 2 * histories && compactions > histories, "{coverage:?}");
    assert!(images > 3 * histories && ahead * 10 > images && flushed * 20 > images, "{coverage:?}");
    println!("{coverage:?}");
}
