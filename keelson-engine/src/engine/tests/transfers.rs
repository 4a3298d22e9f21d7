//! Keys that move between two engines, against one plain model that knows no moves.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use super::model::{Model, Plain};
use super::world::{key, options};
use crate::disk::MemoryDisk;
use crate::engine::{Engine, Work};
use crate::log::{Kind, Record};
use crate::mvcc::{PageStep, PastVersion};
use crate::table::{Applied, Direction, KeyRange, Write};
use crate::types::{FileId, Pointer, Revision, Space, Value};

const KEYS: u16 = 24;

#[derive(Debug, Clone)]
enum Step {
    /// A transaction: each key's number, and the length of its value; `None` deletes.
    Change(BTreeMap<u16, Option<usize>>),
    /// Moves the keys of `slots` adjacent slots to engine `to`.
    Move {
        first: u16,
        slots: u16,
        to: usize,
    },
    /// Compacts this many revisions behind the latest.
    Compact(i64),
    Flush(usize),
    Restart(usize),
}

/// An input to an engine, kept for replay. Values are inline here, whatever their length.
#[derive(Debug, Clone)]
enum Given {
    Apply(Vec<Write>, i64),
    Adopt(Vec<Write>, Revision),
    Release(Vec<Write>, Revision),
}

/// An engine with its owner, whose log has one entry for each long value.
struct Store {
    disk: MemoryDisk,
    engine: Engine,
    given: Vec<Given>,
    /// How many entries of `given` have been flushed to tables.
    flushed: usize,
    index: u64,
}

/// Two stores, and one model of both.
struct Pair {
    stores: [Store; 2],
    model: Model,
    /// For each revision, and each slot of two keys, the store that holds it after the moves at that
    /// revision.
    holders: Vec<Vec<usize>>,
    moves: u32,
}

fn flush(engine: &Engine, index: u64) {
    let applied = Applied {
        revision: engine.revision(),
        groups: BTreeMap::from_iter((index > 0).then_some((0, index))),
    };
    assert!(engine.freeze(applied, Bytes::new()));
    while !matches!(engine.maintain_step(1 << 20).unwrap(), Work::Idle) {}
}

fn slot_range(slot: u16) -> KeyRange {
    KeyRange::prefix(slot.to_be_bytes())
}

fn slot_of(key: &[u8]) -> usize {
    usize::from(u16::from_be_bytes([key[0], key[1]]))
}

fn write_of(space: Space, plain: &Plain, weight: i8) -> Write {
    let Plain { key, revision, create, version, lease, value } = plain.clone();
    Write { space, key, revision, create, version, lease, weight, value: value.map(Value::Inline) }
}

fn tombstones(writes: &[Write], revision: Revision) -> Vec<Write> {
    let tombstone = |write: &Write| Write {
        revision,
        create: 0,
        version: 0,
        lease: 0,
        weight: -1,
        value: None,
        ..write.clone()
    };
    writes.iter().map(tombstone).collect()
}

/// The entry that says that a version is attached to its lease.
fn attachment(plain: &Plain) -> Option<Plain> {
    let key = [&plain.lease.to_be_bytes()[..], &plain.key].concat().into();
    (plain.lease != 0).then(|| Plain { key, lease: 0, value: Some(Bytes::new()), ..plain.clone() })
}

impl Store {
    fn new() -> Store {
        let disk = MemoryDisk::new();
        let engine = Engine::open(Arc::new(disk.clone()), options()).unwrap().engine;
        Store { disk, engine, given: Vec::new(), flushed: 0, index: 0 }
    }

    fn give(&mut self, given: Given) {
        self.apply(given.clone());
        self.given.push(given);
    }

    fn apply(&mut self, given: Given) {
        match given {
            Given::Apply(writes, revision) => {
                let writes = self.logged(writes);
                self.engine.apply(&writes, revision);
            }
            Given::Adopt(writes, at) => {
                let writes = self.logged(writes);
                self.engine.adopt(&writes, at);
            }
            Given::Release(writes, at) => self.engine.apply(&writes, at.main),
        }
    }

    /// Appends the long values to the log, and replaces them with pointers.
    fn logged(&mut self, mut writes: Vec<Write>) -> Vec<Write> {
        let log = self.engine.log();
        for value in writes.iter_mut().filter_map(|write| write.value.as_mut()) {
            let Value::Inline(body) = value.clone() else { unreachable!("given inline") };
            if body.len() > Value::INLINE_MAX {
                self.index += 1;
                let (len, crc) = (body.len() as u32, crc32fast::hash(&body));
                log.append([Record { group: 0, kind: Kind::Entry, term: 1, index: self.index, body }])
                    .unwrap();
                while log.commit_step().unwrap().is_some() {}
                let entry = log.entries(0, self.index, u64::MAX, 1).unwrap().remove(0);
                let file = FileId::segment(entry.segment);
                *value = Value::Pointer(Pointer::new(file, entry.body_offset, len, crc));
            }
        }
        writes
    }

    /// Flushes and purges the log, so that values move to runs and segments are freed.
    fn flush(&mut self) {
        self.engine.log().purge(0, 1, self.index);
        self.engine.set_history_floor(0, self.index + 1);
        flush(&self.engine, self.index);
        self.flushed = self.given.len();
    }

    /// Reopens the engine and replays the unflushed inputs. The compaction revision is ahead of them, as
    /// after a merge.
    fn restart(&mut self) {
        let compacted = self.engine.compacted();
        self.engine = Engine::open(Arc::new(self.disk.clone()), options()).unwrap().engine;
        self.engine.compact(compacted);
        for at in self.flushed..self.given.len() {
            self.apply(self.given[at].clone());
        }
    }

    /// Builds a store from this one's image and the inputs that followed it.
    fn copy(&self) -> Store {
        let (mut copy, image) = (Store::new(), self.engine.image().unwrap());
        let compacted = image.revision();
        let mut writes = Vec::new();
        for deleted in [false, true] {
            for meta in self.engine.keys_of(&image, &KeyRange::all(), deleted, usize::MAX).unwrap() {
                let plain = Plain::read(&self.engine, &meta);
                writes.push(write_of(Space::Kv, &plain, i8::from(!deleted)));
                writes.extend(attachment(&plain).map(|entry| write_of(Space::Lease, &entry, 1)));
            }
        }
        copy.apply(Given::Apply(writes, compacted));
        copy.engine.compact(compacted);
        let is_later = |given: &&Given| match given {
            Given::Apply(_, revision) => *revision > compacted,
            Given::Adopt(_, at) | Given::Release(_, at) => at.main >= compacted,
        };
        self.given.iter().filter(is_later).for_each(|given| copy.apply(given.clone()));
        copy
    }

    fn scan(&self, space: Space, main: i64, direction: Direction) -> Vec<Plain> {
        let mut found = Vec::new();
        self.engine.scan(space, &KeyRange::all(), main, direction, usize::MAX, &mut found).unwrap();
        assert_eq!(self.engine.count(space, &KeyRange::all(), main).unwrap(), found.len() as u64);
        found.iter().map(|meta| Plain::read(&self.engine, meta)).collect()
    }

    fn digest(&self, to: i64) -> u32 {
        self.engine.digest(to).unwrap().step(usize::MAX).unwrap().unwrap()
    }

    fn pages(&self, to: i64) -> Vec<PastVersion> {
        let (mut pages, mut all) = (self.engine.history_pages(to).unwrap(), Vec::new());
        loop {
            match pages.step(7).unwrap() {
                PageStep::Sorting => {}
                PageStep::Page(page) => all.extend(page),
                PageStep::End => return all,
            }
        }
    }
}

impl Pair {
    fn new() -> Pair {
        let holders = vec![(0..usize::from(KEYS / 2)).map(|slot| slot % 2).collect()];
        Pair { stores: [Store::new(), Store::new()], model: Model::default(), holders, moves: 0 }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Change(wishes) => self.change(wishes),
            Step::Move { first, slots, to } => {
                let (main, digests) = (self.model.revision, |pair: &Pair, main| {
                    pair.stores.each_ref().map(|store| store.digest(main))
                });
                let before = digests(self, main);
                (first..(first + slots).min(KEYS / 2)).for_each(|slot| self.move_slot(slot, to));
                assert_eq!(digests(self, main), before, "the transfers at a revision are not in its digest");
            }
            Step::Compact(behind) => {
                self.model.compacted = self.model.compacted.max(self.model.revision - behind);
                self.stores.iter().for_each(|store| store.engine.compact(self.model.compacted));
            }
            Step::Flush(store) => self.stores[store].flush(),
            Step::Restart(store) => self.stores[store].restart(),
        }
    }

    fn change(&mut self, wishes: BTreeMap<u16, Option<usize>>) {
        let (main, holders) = (self.model.revision + 1, self.holders.last().unwrap().clone());
        let mut writes = [Vec::new(), Vec::new()];
        for (sub, (number, len)) in (0..).zip(wishes) {
            let (key, revision) = (key(number), Revision { main, sub });
            let old = self.model.latest(Space::Kv, &key).cloned();
            let tombstone = |key| Plain { key, revision, create: 0, version: 0, lease: 0, value: None };
            let (create, version) = old.as_ref().map_or((main, 1), |old| (old.create, old.version + 1));
            let value = len.map(|len| Bytes::from(vec![main as u8; len]));
            let new = match value {
                None if old.is_none() => continue,
                None => tombstone(key),
                value => Plain { key, revision, create, version, lease: main % 3, value },
            };
            let writes = &mut writes[holders[slot_of(&new.key)]];
            writes.push(write_of(Space::Kv, &new, i8::from(len.is_some()) - i8::from(old.is_some())));
            let detached = old.as_ref().and_then(attachment);
            writes.extend(detached.map(|entry| write_of(Space::Lease, &tombstone(entry.key), -1)));
            writes.extend(attachment(&new).map(|entry| write_of(Space::Lease, &entry, 1)));
            self.model.push(Space::Kv, new);
        }
        self.model.revision = main;
        self.holders.push(holders);
        self.stores.iter_mut().zip(writes).for_each(|(store, writes)| store.give(Given::Apply(writes, main)));
    }

    fn move_slot(&mut self, slot: u16, to: usize) {
        let main = self.model.revision;
        if std::mem::replace(&mut self.holders[main as usize][usize::from(slot)], to) == to {
            return;
        }
        let at = Revision { main, sub: Revision::FIRST_TRANSFER_SUB + self.moves };
        self.moves += 1;
        let rows = self.model.scan(Space::Kv, &slot_range(slot), main, Direction::Forward);
        let entries = rows.iter().filter_map(attachment).map(|entry| write_of(Space::Lease, &entry, 1));
        let writes: Vec<Write> = rows.iter().map(|row| write_of(Space::Kv, row, 1)).chain(entries).collect();
        self.stores[1 - to].give(Given::Release(tombstones(&writes, at), at));
        let has_keys = |store: &Store| store.engine.has_keys(&store.engine.image().unwrap(), main).unwrap();
        assert!(rows.is_empty() || self.stores.iter().any(has_keys), "keys on their way exist");
        self.stores[to].give(Given::Adopt(writes, at));
    }

    fn check(&self) {
        let Model { revision, compacted, .. } = self.model;
        let copies = self.stores.each_ref().map(Store::copy);
        for main in [compacted, compacted.midpoint(revision), revision] {
            for (number, (store, copy)) in self.stores.iter().zip(&copies).enumerate() {
                self.check_reads(store, number, main);
                self.check_reads(copy, number, main);
                assert_eq!(store.digest(main), copy.digest(main), "digest at {main}");
            }
            self.check_history(&self.stores, main);
            self.check_history(&copies, main);
        }
        for (store, copy) in self.stores.iter().zip(&copies) {
            self.check_values(store, copy);
        }
    }

    fn check_reads(&self, store: &Store, number: usize, main: i64) {
        let mut want = self.model.scan(Space::Kv, &KeyRange::all(), main, Direction::Forward);
        want.retain(|plain| self.holders[main as usize][slot_of(&plain.key)] == number);
        assert!(store.scan(Space::Kv, main, Direction::Forward) == want, "keys at {main}");
        assert!(store.scan(Space::Kv, main, Direction::Backward).iter().eq(want.iter().rev()));
        for key in (0..KEYS).map(key) {
            let meta = store.engine.get(Space::Kv, &key, main).unwrap();
            let got = meta.map(|meta| Plain::read(&store.engine, &meta));
            assert!(got.as_ref() == want.iter().find(|plain| plain.key == key), "get at {main}");
        }
        let mut entries: Vec<Plain> = want.iter().filter_map(attachment).collect();
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        assert!(store.scan(Space::Lease, main, Direction::Forward) == entries, "attachments at {main}");
    }

    /// Together the stores have the history of the model.
    fn check_history(&self, stores: &[Store; 2], main: i64) {
        let (all, compacted) = (KeyRange::all(), self.model.compacted);
        let (mut changes, mut events) = (Vec::new(), Vec::new());
        for (store, other) in [(&stores[0], &stores[1]), (&stores[1], &stores[0])] {
            let image = other.engine.image().unwrap();
            for PastVersion { meta, newest } in store.pages(main) {
                let later = other.engine.last_change(&image, &meta.key, main).unwrap() > Some(meta.modified);
                changes.push((Plain::read(&store.engine, &meta), newest && !later));
            }
            let history = store.engine.history(Space::Kv, &all, compacted, main).unwrap();
            events.extend(history.iter().map(|meta| Plain::read(&store.engine, meta)));
        }
        changes.sort_by_key(|(plain, _)| plain.revision);
        events.sort_by_key(|plain| plain.revision);
        assert!(events == self.model.history(Space::Kv, &all, compacted, main), "events up to {main}");
        let want = self.model.history(Space::Kv, &all, 0, main);
        let is_newest = |plain: &Plain| want.iter().rfind(|other| other.key == plain.key) == Some(plain);
        let want: Vec<_> = want.iter().map(|plain| (plain.clone(), is_newest(plain))).collect();
        assert!(changes == want, "history up to {main}");
        let has_keys = |store: &Store| store.engine.has_keys(&store.engine.image().unwrap(), main).unwrap();
        assert_eq!(
            stores.iter().any(has_keys),
            !self.model.scan(Space::Kv, &all, main, Direction::Forward).is_empty()
        );
    }

    /// For a repair, a store and its copy find each value that compaction leaves, by the position at which
    /// the store was given it.
    fn check_values(&self, store: &Store, copy: &Store) {
        let image = store.engine.image().unwrap();
        let base = store.engine.keys_of(&image, &KeyRange::all(), false, usize::MAX).unwrap();
        for given in &store.given {
            let (writes, at) = match given {
                Given::Apply(writes, _) => (writes, None),
                Given::Adopt(writes, at) => (writes, Some(*at)),
                Given::Release(..) => continue,
            };
            for write in writes.iter().filter(|write| write.space == Space::Kv) {
                let at = at.unwrap_or(write.revision);
                let is_left = at >= Revision::first_transfer(image.revision())
                    || base.iter().any(|meta| meta.modified == write.revision);
                for store in [store, copy] {
                    let found = store.engine.value_at(&write.key, at).unwrap();
                    let found = found.map(|value| Value::Inline(store.engine.value(&value).unwrap()));
                    assert!(found == write.value.clone().filter(|_| is_left), "value at {at:?}");
                }
            }
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let len = proptest::option::weighted(0.7, proptest::sample::select(vec![0, 9, 70, 3000]));
    prop_oneof![
        6 => proptest::collection::btree_map(0..KEYS, len, 1..8).prop_map(Step::Change),
        6 => (0..KEYS / 2, 1..KEYS / 2, 0..2usize).prop_map(|(first, slots, to)| Step::Move { first, slots, to }),
        2 => proptest::sample::select(vec![0, 0, 1, 4]).prop_map(Step::Compact),
        3 => (0..2usize).prop_map(Step::Flush),
        1 => (0..2usize).prop_map(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(tiers::proptest(64))]
    #[test]
    fn two_engines_with_transfers_are_one_store(rounds in proptest::collection::vec(proptest::collection::vec(step(), 1..16), 1..8)) {
        let mut pair = Pair::new();
        for steps in rounds {
            steps.into_iter().for_each(|step| pair.step(step));
            pair.check();
        }
        for store in &mut pair.stores {
            store.flush();
            let report = crate::check::check(store.engine.disk(), &mut |_| {}).unwrap();
            prop_assert!(report.damages.is_empty(), "{:?}", report.damages);
        }
    }
}

#[test]
fn the_space_of_released_keys_comes_back_after_a_later_compaction() {
    let mut pair = Pair::new();
    pair.step(Step::Move { first: 0, slots: KEYS, to: 0 });
    pair.step(Step::Change((0..KEYS).map(|number| (number, Some(30_000))).collect()));
    pair.step(Step::Flush(0));
    pair.step(Step::Move { first: 0, slots: KEYS, to: 1 });
    let compact = |pair: &mut Pair| {
        pair.step(Step::Compact(0));
        pair.step(Step::Flush(0));
        pair.check();
        pair.stores[0].engine.stats()
    };
    let at_the_move = compact(&mut pair);
    assert!(at_the_move.db_size_in_use_bytes > u64::from(KEYS) * 30_000, "{at_the_move:?}");
    pair.step(Step::Change(BTreeMap::from([(0, Some(1))])));
    let later = compact(&mut pair);
    assert_eq!((later.table_versions, later.run_bytes, later.sealed_segments), (0, 0, 0), "{later:?}");
}

/// The crate `compat` reads the same file by the tables of the format's description.
#[test]
fn a_table_with_transfers_has_the_golden_bytes() {
    let disk = MemoryDisk::new();
    let engine = Engine::open(Arc::new(disk.clone()), options()).unwrap().engine;
    let put = |space, key: &'static [u8], lease| Write {
        space,
        key: Bytes::from_static(key),
        revision: Revision { main: 4, sub: 2 },
        create: 3,
        version: 2,
        lease,
        weight: 1,
        value: Some(Value::Inline(Bytes::from_static(if space == Space::Kv { b"value" } else { b"" }))),
    };
    let leased = [put(Space::Kv, b"a", 7), put(Space::Lease, b"\0\0\0\0\0\0\0\x07a", 0)];
    engine.apply(&leased, 9);
    engine.compact(9);
    engine.apply(&tombstones(&leased, Revision::first_transfer(9)), 9);
    engine.adopt(&[put(Space::Kv, b"b", 0)], Revision { main: 9, sub: Revision::FIRST_TRANSFER_SUB + 1 });
    flush(&engine, 0);
    assert_eq!(engine.get(Space::Kv, b"a", 9).unwrap(), None);
    assert_eq!(engine.get(Space::Kv, b"b", 9).unwrap().unwrap().modified, Revision { main: 4, sub: 2 });

    let bytes = disk.file_bytes(&disk.files(".tab")[0]).unwrap();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/transfers.tab");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(path, &bytes).unwrap();
    }
    assert_eq!(bytes, std::fs::read(path).unwrap());
}
