//! Which reads reach the files, shown by corrupting a value or an index block there.

use super::{flush, fresh, open, open_with, put_all, unthreaded};
use crate::db::Db;
use crate::disk::{Disk, MemoryDisk};
use crate::error::Error;

/// A store whose first values have left the log's tail, and a function that flips a bit in the value of
/// key 5.
fn store() -> (Db, impl Fn()) {
    let (disk, db) = fresh();
    for number in 1..=60 {
        db.put([number], [number; 500]).unwrap();
    }
    let find = |name: String| {
        let offset = disk.file_bytes(&name)?.windows(500).position(|bytes| bytes == [5; 500])?;
        Some((name, offset as u64))
    };
    let (name, offset) = disk.list().unwrap().into_iter().find_map(find).unwrap();
    (db, move || disk.flip_bit(&name, offset + 100, 0))
}

#[test]
fn a_verified_value_is_served_from_the_cache() {
    let (db, flip) = store();
    db.get([5]).unwrap();
    flip();
    assert_eq!(db.get([5]).unwrap().unwrap(), [5; 500][..]);
    assert_eq!(db.get_with([5], |value| value == [5; 500]).unwrap(), Some(true));
    assert_eq!(db.range(..).map(Result::unwrap).nth(4).unwrap().1, [5; 500][..]);
}

#[test]
fn a_corrupt_value_is_an_error_until_the_file_is_repaired() {
    let (db, flip) = store();
    flip();
    for _ in 0..2 {
        assert!(matches!(db.get([5]), Err(Error::Corrupt { .. })));
        assert!(matches!(db.get_with([5], |_| panic!("it was lent")), Err(Error::Corrupt { .. })));
        assert!(matches!(db.range([5]..).next_ref(), Some(Err(Error::Corrupt { .. }))));
        assert!(!db.take_troubles().is_empty());
        assert_eq!(db.get([4]).unwrap().unwrap(), [4; 500][..]);
    }
    flip();
    assert_eq!(db.get([5]).unwrap().unwrap(), [5; 500][..]);
}

#[test]
fn scans_and_range_deletions_do_not_read_values_that_they_do_not_return() {
    let (db, flip) = store();
    flip();
    assert_eq!(db.snapshot().keys(..).map(Result::unwrap).filter(|key| key.len() == 1).count(), 60);
    let intact: Vec<bool> = db.snapshot().range(..).map(|pair| pair.is_ok()).collect();
    assert_eq!(intact, [true, true, true, true, false], "a scan ends at its error");
    assert_eq!(db.range(..).nth(5).unwrap().unwrap().1, [6; 500][..]);
    assert_eq!(db.range(..).nth_back(56).unwrap().unwrap().1, [4; 500][..]);
    let mut transaction = db.begin();
    assert!(matches!(transaction.retain(.., |_, _| false), Err(Error::Corrupt { .. })));
    assert_eq!(transaction.range(..).count(), 60, "a failed call removes nothing");
    assert_eq!(db.delete_range(..).unwrap(), 61);
}

#[test]
fn a_scan_verifies_the_values_that_it_reads_ahead() {
    let (db, flip) = store();
    let scan = || db.range(..).rev().collect::<Result<Vec<_>, _>>();
    flip();
    assert!(matches!(scan(), Err(Error::Corrupt { .. })));
    flip();
    assert_eq!(scan().unwrap()[55].1, [5; 500][..]);
}

#[test]
fn a_scan_reads_values_of_any_length_from_many_files() {
    let db = open(&MemoryDisk::new());
    let value = |key: u16| key.to_be_bytes().repeat([0, 10, 75, 256, 257, 1024, 1500][usize::from(key % 7)]);
    for commit in 0..70u16 {
        put_all(&db, (commit * 14..(commit + 1) * 14).map(|key| (key.to_le_bytes(), value(key))));
        db.sequencer().end_segment().unwrap();
    }
    let mut want: Vec<_> = (0..70 * 14u16).map(|key| (key.to_le_bytes().to_vec(), value(key))).collect();
    want.sort();
    let scan = || db.range(..).map(Result::unwrap).map(|(key, value)| (key.to_vec(), value.to_vec()));
    assert!(scan().eq(want.clone()));
    assert!(scan().rev().eq(want.into_iter().rev()));
}

/// A store without a cache whose 2,000 keys, with inline values, are in one table of many blocks. Also
/// returns that table's name.
fn one_table(disk: &MemoryDisk) -> (Db, String) {
    let mut options = unthreaded();
    options.engine.block_cache_bytes = 0;
    let db = open_with(disk, options);
    put_all(&db, (0..2000u16).map(|key| (key.to_be_bytes(), "value")));
    flush(&db);
    (db, disk.files(".tab").remove(0))
}

#[test]
fn a_scan_returns_all_keys_before_a_corrupt_block() {
    let disk = MemoryDisk::new();
    let (db, table) = one_table(&disk);
    let view = db.sequencer().engine.view();
    let block = &view.tables.iter().next().unwrap().index().blocks[10];
    disk.flip_bit(&table, block.offset, 0);
    let corrupt = u16::from_be_bytes(block.first_key[..].try_into().unwrap());
    for intact in [1, 2, 3, 6, 7, 40, corrupt] {
        let scan = || db.range((corrupt - intact).to_be_bytes()..);
        let mut items: Vec<_> = scan().collect();
        assert!(matches!(items.pop(), Some(Err(Error::Corrupt { .. }))));
        assert_eq!(items.len(), usize::from(intact));
        let mut skipping = scan();
        skipping.by_ref().take(2.min(items.len())).for_each(|pair| _ = pair.unwrap());
        assert!(matches!(skipping.nth(2000), Some(Err(Error::Corrupt { .. }))), "{intact}");
    }
}

#[test]
fn a_backward_scan_does_not_read_its_current_block_again() {
    let disk = MemoryDisk::new();
    let (db, table) = one_table(&disk);
    let mut scan = db.keys(..1000u16.to_be_bytes()).rev();
    assert_eq!(scan.next().unwrap().unwrap(), 999u16.to_be_bytes()[..]);
    let view = db.sequencer().engine.view();
    let block = &view.tables.iter().next().unwrap().index().blocks[10];
    assert_eq!(block.first_key, 960u16.to_be_bytes()[..]);
    disk.flip_bit(&table, block.offset, 0);
    assert_eq!(scan.map(Result::unwrap).count(), 999);
}
