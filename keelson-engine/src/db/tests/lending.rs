//! Gets and scans that lend their rows, through every handle.

use std::sync::Arc;

use super::{open, settle, small};
use crate::compression::CompressionOptions;
use crate::db::Db;
use crate::disk::MemoryDisk;

/// Empty, inline, cached, or too long for the cache.
fn value(key: u8) -> Vec<u8> {
    vec![key; [0, 20, 300, 3000][usize::from(key % 4)]]
}

#[test]
fn every_handle_lends_the_rows_of_its_keyspace() {
    for compression in [CompressionOptions::default(), CompressionOptions::enabled()] {
        let db = Db::open_compressed_on(Arc::new(MemoryDisk::new()), small(), compression).unwrap();
        let named = db.keyspace("named").unwrap();
        for key in 0..60 {
            named.put([key], value(key)).unwrap();
            db.put([key], value(key + 1)).unwrap();
        }
        settle(&db);
        let (snapshot, mut transaction) = (db.snapshot(), db.begin());
        transaction.put_in(&named, [7], value(7));
        for mut rows in [named.range(..), snapshot.range_in(&named, ..), transaction.range_in(&named, ..)] {
            for (first, last) in (0..30).zip((30..60).rev()) {
                assert_eq!(rows.next_ref().unwrap().unwrap(), (&[first][..], &value(first)[..]));
                assert_eq!(rows.next_back_ref().unwrap().unwrap(), (&[last][..], &value(last)[..]));
            }
            assert!(rows.next_ref().is_none() && rows.next_back_ref().is_none());
        }
        let mut keys = named.keys(..);
        assert_eq!(keys.next_ref().unwrap().unwrap(), [0]);
        assert_eq!(keys.next_back_ref().unwrap().unwrap(), [59]);
        assert_eq!(keys.count(), 58);
        let copy = <[u8]>::to_vec;
        for key in 0..=60 {
            for (got, want) in [
                (named.get_with([key], copy), key),
                (snapshot.get_with_in(&named, [key], copy), key),
                (transaction.get_with_in(&named, [key], copy), key),
                (db.get_with([key], copy), key + 1),
                (snapshot.get_with([key], copy), key + 1),
                (transaction.get_with([key], copy), key + 1),
            ] {
                assert_eq!(got.unwrap(), (key < 60).then(|| value(want)), "key {key}");
            }
        }
    }
}

#[test]
fn a_lent_value_outlasts_the_removal_of_its_file() {
    let db = open(&MemoryDisk::new());
    let write = |round: u8| (0..100u8).for_each(|key| _ = db.put([key], [round; 500]).unwrap());
    write(0);
    for round in 1..6 {
        assert!(db.range(..).all(|row| row.unwrap().1 == [round - 1; 500][..]));
        let released = db.stats().segments_released;
        let is_unchanged = db.get_with([0], |value| {
            write(round);
            db.compact(db.revision()).unwrap();
            settle(&db);
            assert_eq!(db.get([0]).unwrap().unwrap(), [round; 500][..]);
            value == [round - 1; 500]
        });
        assert_eq!(is_unchanged.unwrap(), Some(true));
        assert!(db.stats().segments_released > released);
    }
}
