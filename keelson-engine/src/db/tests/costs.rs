//! The memory that results hold and the work that reads do, counted by the allocator. Each short value that a
//! scan decodes, and each buffered key that it passes, is one allocation.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;

use super::{open_with, put_all, unthreaded};
use crate::db::{Db, DbOptions};
use crate::disk::MemoryDisk;

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
    static FREED_BYTES: Cell<usize> = const { Cell::new(0) };
    /// The bytes that this thread has allocated and not freed since the last reset, and their maximum.
    static HELD_BYTES: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

fn hold(bytes: isize) {
    let (held, peak) = HELD_BYTES.get();
    HELD_BYTES.set((held + bytes, peak.max(held + bytes)));
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: every call goes to the system's allocator unchanged, and the counters do not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        hold(layout.size().cast_signed());
        // SAFETY: the caller's contract is the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        FREED_BYTES.set(FREED_BYTES.get() + layout.size());
        hold(-layout.size().cast_signed());
        // SAFETY: the caller's contract is the same.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        hold(size.cast_signed() - layout.size().cast_signed());
        // SAFETY: the caller's contract is the same.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

fn allocations(work: impl FnOnce()) -> usize {
    let before = ALLOCATIONS.get();
    work();
    ALLOCATIONS.get() - before
}

fn peak_bytes(work: impl FnOnce()) -> usize {
    HELD_BYTES.set((0, 0));
    work();
    HELD_BYTES.get().1.cast_unsigned()
}

fn open(tail_bytes: usize) -> Db {
    let mut options = unthreaded();
    options.engine.log.tail_bytes = tail_bytes as _;
    open_with(&MemoryDisk::new(), options)
}

fn fill(db: &Db, keys: u32, value: &[u8]) {
    put_all(db, (0..keys).map(|key| (key.to_be_bytes(), value)));
}

fn flush(db: &Db) {
    super::flush(db);
    assert_eq!(db.stats().memtable_bytes, 0);
}

#[test]
fn a_kept_key_or_value_holds_only_its_own_memory() {
    for (tail_bytes, len) in
        [0, 8 << 20].into_iter().flat_map(|tail| [20, 150, 1000, 5000].map(|len| (tail, len)))
    {
        let (db, value, key) = (open(tail_bytes), vec![1; len], 299u32.to_be_bytes());
        fill(&db, 300, &value);
        let mut transaction = db.begin();
        (0..300u32).for_each(|key| transaction.put(key.to_be_bytes(), &value));
        let mut kept: Vec<(&str, Bytes)> =
            vec![("get", db.get(key).unwrap().unwrap()), ("own get", transaction.get(key).unwrap().unwrap())];
        for (source, scan) in [("scan", db.range(..)), ("own scan", transaction.range(..))] {
            kept.extend(scan.map(Result::unwrap).flat_map(|(key, value)| [(source, key), (source, value)]));
        }
        for change in db.changes_after(0).unwrap().next_within(Duration::ZERO).unwrap().unwrap().keys {
            kept.extend([("feed", change.key), ("feed", change.value.unwrap())]);
        }
        drop((transaction, db));
        for (source, bytes) in kept {
            let (before, len) = (FREED_BYTES.get(), bytes.len());
            drop(bytes);
            let held = FREED_BYTES.get() - before;
            assert!(held <= len + 64, "{source}, tail of {tail_bytes}: {len} bytes held {held}");
        }
    }
}

#[test]
fn a_scan_does_not_walk_hidden_versions() {
    let db = open(0);
    (1..=3000i64).for_each(|revision| fill(&db, 20, &revision.to_be_bytes()));
    flush(&db);
    for revision in (1..=3000i64).rev().step_by(37).chain([1]) {
        let snapshot = db.snapshot_at(revision).unwrap();
        let work = allocations(|| {
            let values = snapshot.range(..).map(|pair| pair.unwrap().1);
            assert!(values.eq([&revision.to_be_bytes()[..]; 20]), "at {revision}");
        });
        assert!(work < 20 * 120, "{work} allocations at {revision}");
    }
}

#[test]
#[ignore = "slow"]
fn draining_a_queue_in_one_transaction_is_linear() {
    let db = open(0);
    fill(&db, 4000, b"job");
    flush(&db);
    for (is_forward, kept) in [(true, 0), (false, 0), (true, 1), (false, 1)] {
        let mut transaction = db.begin_serializable();
        let quarters = [(); 4].map(|()| {
            allocations(|| {
                for _ in 0..999 {
                    let mut keys = transaction.keys(..);
                    let key = if is_forward { keys.nth(kept) } else { keys.nth_back(kept) };
                    drop(keys);
                    transaction.delete(key.unwrap().unwrap());
                }
            })
        });
        assert!(quarters[3] < 2 * quarters[0], "{quarters:?}");
        assert_eq!(transaction.keys(..).count(), 4);
    }
}

#[test]
fn last_and_count_do_not_walk_the_range() {
    let db = open(0);
    fill(&db, 4000, b"job");
    flush(&db);
    let work = allocations(|| {
        assert_eq!(Iterator::last(db.range(..)).unwrap().unwrap().0, 3999u32.to_be_bytes()[..]);
        assert_eq!(Iterator::last(db.keys(..)).unwrap().unwrap(), 3999u32.to_be_bytes()[..]);
        assert_eq!((db.range(..).count(), db.keys(..).count()), (4000, 4000));
    });
    assert!(work < 400, "{work}");
}

#[test]
fn lending_cached_rows_allocates_nothing_per_row() {
    let db = open(0);
    fill(&db, 4000, &[7; 150]);
    let scan = || {
        let (mut rows, mut count) = (db.range(..), 0);
        while let Some(row) = rows.next_ref() {
            count += usize::from(row.unwrap().1 == [7; 150]);
        }
        assert_eq!(count, 4000);
    };
    scan();
    let gets = || (0..4000u32).for_each(|key| db.get_with(key.to_be_bytes(), |_| ()).unwrap().unwrap());
    assert_eq!(allocations(gets), 0, "in the memtable");
    flush(&db);
    scan();
    let work = allocations(scan);
    assert!(work < 100, "{work}");
}

#[test]
#[ignore = "slow"]
fn deleting_a_keyspace_takes_little_more_memory_than_its_log_entry() {
    const ROWS: usize = 60_000;
    // On files, because a `MemoryDisk` would count too.
    let (directory, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut options = DbOptions { threads: false, recent_changes_max: 1000, ..DbOptions::default() };
    (options.engine.memtable_bytes_max, options.engine.table_bytes) = (1 << 20, 256 << 10);
    let db = Db::open(directory.path(), options.clone()).unwrap();
    let (rows, mut transaction) = (db.keyspace("rows").unwrap(), db.begin());
    (0..ROWS as u64).for_each(|row| transaction.put_in(&rows, row.to_be_bytes(), [1; 40]));
    transaction.commit().unwrap();
    // Once maintenance has written the segment's footer, a start does not read the load's frame.
    db.sequencer().end_segment().unwrap();
    flush(&db);
    let deleting = peak_bytes(|| {
        rows.delete_range(..).unwrap();
        for file in directory.path().read_dir().unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), crashed.path().join(file.file_name())).unwrap();
        }
        flush(&db);
    });
    let recovering = peak_bytes(|| {
        let db = Db::open(crashed.path(), options).unwrap();
        assert!(db.stats().memtable_bytes > 0 && db.keyspace_names().unwrap().is_empty());
        flush(&db);
    });
    // 50 bytes a row are 143 MiB for three million.
    assert!(deleting.max(recovering) < 50 * ROWS, "{deleting} and {recovering} bytes");
}

#[test]
fn a_transaction_writes_while_it_scans_without_copying_its_buffer() {
    let db = open(0);
    let (from, to) = (db.keyspace("from").unwrap(), db.keyspace("to").unwrap());
    let mut transaction = db.begin_serializable();
    (0..10_000u32).for_each(|key| transaction.put_in(&from, key.to_be_bytes(), "old"));
    let bytes = peak_bytes(|| {
        for (at, row) in (0..10u32).zip(transaction.range_in(&from, ..)) {
            let (key, value) = row.unwrap();
            assert_eq!(
                (&key[..], &value[..]),
                (&at.to_be_bytes()[..], &b"old"[..]),
                "later writes are hidden"
            );
            transaction.put_in(&to, &key, value);
            transaction.put_in(&from, [&key[..], b"+"].concat(), "new");
            transaction.delete_in(&from, (at + 1).to_be_bytes());
        }
    });
    assert!(bytes < 32 << 10, "{bytes} bytes");
    transaction.commit().unwrap();
    assert_eq!((from.keys(..).count(), to.keys(..).count()), (10_000, 10));
}
