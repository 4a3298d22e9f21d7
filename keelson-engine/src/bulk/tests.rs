//! Tests of the sort and the staging, on a disk without a page cache.

use std::io::IoSlice;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::disk::observed::ObservedDisk;
use crate::disk::{Disk, File, MemoryDisk};
use crate::error::Error;
use crate::log::Location;
use crate::types::{FileId, Pointer};

fn scratch(disk: &(impl Disk + Clone), memory_bytes: usize) -> Scratch {
    let (disk, name) = (Arc::new(disk.clone()), "00000001.sort".to_owned());
    Scratch {
        disk,
        name,
        memory_bytes,
        free_bytes_min: 100,
        margin_bytes: 100,
        is_exclusive: false,
        readers: Arc::default(),
    }
}

proptest! {
    #![proptest_config(tiers::proptest(256))]
    #[test]
    fn records_come_back_in_order(
        records in proptest::collection::btree_map(any::<SortKey>(), any::<Vec<u8>>(), 0..200),
        memory_bytes in 1..20_000usize,
    ) {
        let disk = MemoryDisk::new();
        let mut sorter = Sorter::new(scratch(&disk, memory_bytes));
        let mut shuffled: Vec<_> = records.iter().collect();
        shuffled.sort_by_key(|(key, _)| key.1);
        for (key, record) in shuffled {
            sorter.push(*key, |out| out.extend_from_slice(record)).unwrap();
        }
        let mut sorted = sorter.finish().unwrap();
        for _ in 0..2 {
            for (key, record) in &records {
                prop_assert_eq!(sorted.clone().pop().unwrap(), Some((*key, record.clone().into())));
                prop_assert_eq!(sorted.pop().unwrap(), Some((*key, record.clone().into())));
            }
            prop_assert_eq!(sorted.pop().unwrap(), None);
            sorted.restart().unwrap();
        }
        prop_assert_eq!(disk.list().unwrap(), Vec::<String>::new());
    }
}

#[test]
fn a_sort_leaves_a_disk_without_room_alone() {
    let disk = MemoryDisk::new();
    disk.set_free_bytes(Some(105));
    let record = |out: &mut Vec<u8>| out.extend_from_slice(b"a record");
    assert!(matches!(Sorter::new(scratch(&disk, 1)).push((1, 0), record), Err(Error::Full(_))));
    assert_eq!(disk.free_bytes().unwrap(), 105);
    let mut in_memory = Sorter::new(scratch(&disk, 1000));
    in_memory.push((1, 0), record).unwrap();
    assert!(in_memory.finish().unwrap().pop().unwrap().is_some());
}

#[test]
fn two_readers_stage_at_a_time() {
    let scratch = scratch(&MemoryDisk::new(), 1);
    let permits =
        [scratch.permit(), scratch.permit(), scratch.permit(), scratch.clone().exclusive().permit()];
    assert_eq!(permits.each_ref().map(Option::is_some), [true, true, false, true]);
    drop(permits);
    assert!(scratch.permit().is_some());
}

const VALUES: u32 = 2048;
const VALUE_BYTES: u32 = 4096;
const WINDOW_BYTES: usize = 1 << 20;

/// One file of 8 MiB, in which value N consists of the number N.
struct OneFile(Arc<dyn File>);

impl ValueFiles for OneFile {
    fn locate(&self, _: &Pointer) -> Option<Location> {
        Some(Location::File { file: Arc::clone(&self.0), synced_len: self.0.len().ok()? })
    }
}

fn value(number: u32) -> Vec<u8> {
    number.to_le_bytes().repeat(VALUE_BYTES as usize / 4)
}

fn pointer(number: u32) -> Pointer {
    let crc = crc32fast::hash(&value(number));
    Pointer::new(FileId::run(1), number * VALUE_BYTES, VALUE_BYTES, crc)
}

/// Stages the values in `order` with temporary files on `temporary`. Returns the source's disk too.
fn staged(
    order: &[u32],
    temporary: &ObservedDisk,
    corrupt: Option<u32>,
) -> (ObservedDisk, OneFile, Windows<usize>) {
    let disk = ObservedDisk::cold();
    let file = OneFile(disk.create("values").unwrap());
    for number in 0..VALUES {
        let bytes = value(if corrupt == Some(number) { VALUES } else { number });
        file.0.write_at((number * VALUE_BYTES).into(), &[IoSlice::new(&bytes)]).unwrap();
    }
    let mut staging =
        Staging::new(scratch(temporary, WINDOW_BYTES), (VALUES * VALUE_BYTES).into(), VALUES.into());
    for (at, number) in order.iter().enumerate() {
        if staging.is_window_full() {
            staging.start_window(at);
        }
        staging.add(&pointer(*number)).unwrap();
    }
    let windows = std::iter::repeat_with(|| staging.step(&file).unwrap()).flatten().next().unwrap();
    (disk, file, windows)
}

/// The values of `order` that `windows` does not supply. Each of the others must be right.
fn lacking(order: &[u32], file: &OneFile, windows: &mut Windows<usize>) -> Vec<u32> {
    let lacks = |(at, number): &(usize, u32)| {
        while !windows.load_step(file, |first| first <= at) {}
        windows.get(&pointer(*number)).inspect(|got| assert!(*got == value(*number), "{number}")).is_none()
    };
    order.iter().copied().enumerate().filter(lacks).map(|(_, number)| number).collect()
}

fn scattered() -> Vec<u32> {
    (0..VALUES).map(|number| number * 757 % VALUES).collect()
}

#[test]
fn a_file_is_read_once_and_staged_only_if_that_pays() {
    for (order, room_bytes, source_reads_max, is_staged, why) in [
        (scattered(), 1 << 30, 24, true, "every window needs all parts of the file"),
        (Vec::from_iter(0..VALUES), 1 << 30, 30, false, "every window needs its own part"),
        (scattered(), 12 << 20, 200, false, "half of the free space is too little"),
    ] {
        let temporary = ObservedDisk::cold();
        temporary.memory.set_room(room_bytes);
        let (disk, file, mut windows) = staged(&order, &temporary, None);
        assert_eq!(lacking(&order, &file, &mut windows), [0; 0], "{why}");
        let (source_reads, staged_reads) = (disk.take_reads().calls, temporary.take_reads().calls);
        assert!(source_reads <= source_reads_max, "{why}: {source_reads} reads");
        assert_eq!(staged_reads > 0, is_staged, "{why}");
        assert!(staged_reads <= 80, "{why}: {staged_reads} reads");
        assert_eq!(temporary.list().unwrap(), Vec::<String>::new(), "{why}");
    }
}

#[test]
fn a_corrupt_value_is_left_to_the_job() {
    for order in [scattered(), Vec::from_iter(0..VALUES)] {
        let (_, file, mut windows) = staged(&order, &ObservedDisk::cold(), Some(7));
        assert_eq!(lacking(&order, &file, &mut windows), [7]);
    }
}

#[test]
fn staged_values_are_dropped_when_the_disk_fills() {
    let (order, temporary) = (scattered(), ObservedDisk::cold());
    let (_, file, mut windows) = staged(&order, &temporary, None);
    assert_eq!(lacking(&order[..10], &file, &mut windows), [0; 0]);
    temporary.memory.set_free_bytes(Some(50));
    assert!(lacking(&order, &file, &mut windows).len() > order.len() * 3 / 4);
    assert!(windows.next_label().is_none(), "no window holds a file");
}
