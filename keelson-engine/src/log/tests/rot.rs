//! Damage: one flipped bit, and files of any bytes.

use super::crash::{Step, World, step};
use super::model::{Model, differs};
use super::{GROUPS, commit_all, entry, fresh, open};
use crate::disk::{Disk, MemoryDisk};
use crate::error::Error;
use crate::log::{Log, LogCheckpoint, Record, format};
use proptest::prelude::*;

/// Everything appended is durable, and all background work done.
fn settle(log: &Log) {
    commit_all(log);
    for _ in 0..2 {
        while log.prepare_step(1 << 20).unwrap() {}
    }
}

/// A log with some history and no faults, at rest.
fn settled(steps: &[Step]) -> World {
    let mut world = World::new();
    for step in steps {
        if !matches!(
            step,
            Step::FailSync { .. } | Step::FailWrite | Step::Pin | Step::End { power_cut: true, .. }
        ) {
            world.run(step);
        }
    }
    settle(&world.log);
    world
}

fn reopen(world: &World) -> crate::error::Result<Log> {
    let checkpoint = world.manifest.as_ref().map(|bytes| LogCheckpoint::decode(bytes).unwrap());
    open(&world.disk, 5, checkpoint.as_ref())
}

/// Somewhere in a file, often in its headers.
fn place() -> impl Strategy<Value = (usize, u64)> {
    (any::<usize>(), prop_oneof![1 => 0u64..600, 2 => 4096u64..4300, 6 => 0u64..32_000])
}

proptest! {
    #![proptest_config(tiers::proptest(600))]

    #[test]
    fn a_flipped_bit_is_reported_with_its_file_or_does_no_harm(
        steps in proptest::collection::vec(step(), 1..50),
        (file, offset) in place(),
        bit in 0u8..8,
    ) {
        let world = settled(&steps);
        let names = world.disk.list().unwrap();
        prop_assume!(!names.is_empty());
        let name = &names[file % names.len()];
        world.disk.flip_bit(name, offset, bit);
        let before = world.disk.contents();
        let model = Model::of(&world.records);
        match reopen(&world) {
            Err(Error::Corrupt { file, .. }) => {
                prop_assert_eq!(&file, name);
                prop_assert!(world.disk.contents() == before, "a refused log is left as it is");
            }
            Err(error) => return Err(TestCaseError::fail(format!("not a report of damage: {error}"))),
            Ok(log) => {
                if let Err(text) = differs(&log, &model) {
                    prop_assert!(text.contains("corrupt data") && text.contains(name), "{} {offset}: {}", name, text);
                }
            }
        }
    }

    #[test]
    fn files_of_any_bytes_are_no_log_or_refused(
        contents in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..6000), 1..4),
        headers in proptest::collection::vec(any::<bool>(), 3),
    ) {
        let disk = MemoryDisk::new();
        let mut begins = false;
        for (slot, (mut content, begin)) in (0..).zip(contents.into_iter().zip(headers)) {
            if begin && content.len() > 4096 {
                begins = true;
                let header = format::SegmentHeader { uid: slot + 1, incarnation: 7, first_seq: 1 }.encode();
                content[..header.len()].copy_from_slice(&header);
            }
            disk.put_file(&format!("{slot:08}.seg"), content);
        }
        match open(&disk, 1, None) {
            Err(Error::Corrupt { file, .. }) => prop_assert!(begins && file.ends_with(".seg"), "{}", file),
            Err(error) => return Err(TestCaseError::fail(format!("not a report of damage: {error}"))),
            Ok(log) => prop_assert_eq!(differs(&log, &Model::default()), Ok(()), "garbage is no log"),
        }
    }

    #[test]
    fn damaged_files_give_nothing_that_was_not_written(
        steps in proptest::collection::vec(step(), 1..50),
        damage in proptest::collection::vec((place(), proptest::collection::vec(any::<u8>(), 1..700)), 1..4),
        cut in proptest::option::of(place()),
    ) {
        let world = settled(&steps);
        let names = world.disk.list().unwrap();
        prop_assume!(!names.is_empty());
        for ((file, offset), bytes) in damage {
            world.disk.edit_file(&names[file % names.len()], |content| {
                content.iter_mut().skip(offset as usize).zip(bytes).for_each(|(old, new)| *old = new);
            });
        }
        if let Some((file, len)) = cut {
            world.disk.edit_file(&names[file % names.len()], |content| content.truncate(len as usize));
        }
        if let Ok(log) = reopen(&world) {
            for group in GROUPS {
                let first = log.bounds(group).map_or(0, |bounds| bounds.purged.1 + 1);
                for found in log.entries(group, first, u64::MAX, usize::MAX).unwrap_or_default() {
                    let same = |record: &Record| {
                        (record.group, record.kind, record.term, record.index, &record.body)
                            == (found.group, found.kind, found.term, found.index, &found.body)
                    };
                    prop_assert!(world.records.iter().any(same), "{:?} was never written", found);
                }
            }
        }
    }
}

#[test]
fn rot_in_the_last_frame_is_told_from_a_torn_write_by_the_mark() {
    for (marked, reopened, why) in [
        (true, false, "the mark proves that it was synced"),
        (false, true, "so does the mark that opening leaves"),
        (false, false, "nothing does: it is cut"),
    ] {
        let (disk, log) = fresh();
        for index in 1..=3 {
            log.append([entry(0, 1, index, vec![1; 100])]).unwrap();
            commit_all(&log);
        }
        if marked {
            settle(&log);
        }
        if reopened {
            open(&disk, 2, None).unwrap();
        }
        let last = log.entries(0, 3, 4, 0).unwrap().remove(0);
        disk.flip_bit("00000001.seg", u64::from(last.body_offset) + 50, 3);
        match open(&disk, 3, None) {
            Err(Error::Corrupt { file, offset, .. }) => {
                assert!(marked || reopened, "{why}");
                let frame = u64::from(last.body_offset) - (format::RECORD_HEAD + format::FRAME_HEADER) as u64;
                assert_eq!((file.as_str(), offset), ("00000001.seg", frame));
            }
            Ok(log) => {
                assert!(!marked && !reopened, "{why}");
                assert_eq!(log.bounds(0).unwrap().last, (1, 2));
                assert!(log.torn_tail().is_some());
            }
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn a_discarded_last_write_is_reported_once() {
    const BODY: u64 = (format::FRAME_HEADER + format::RECORD_HEAD) as u64;
    for (len, file, flipped, has_header, why) in [
        (100, "00000001.seg", None, false, "an intact log without a mark"),
        (100, "00000001.seg", Some(BODY + 50), true, "the body"),
        (100, "00000001.seg", Some(BODY - 20), true, "the record header"),
        (100, "00000001.seg", Some(20), false, "the frame header"),
        (9000, "00000002.seg", Some(BODY + 50), true, "the first frame of a segment"),
        (9000, "00000002.seg", Some(20), false, "its header"),
    ] {
        let (disk, log) = fresh();
        for (index, len) in [(1, 9000), (2, len)] {
            log.append([entry(0, 1, index, vec![1; len])]).unwrap();
            log.commit_step().unwrap();
        }
        let offset = u64::from(log.entries(0, 2, 3, 0).unwrap()[0].body_offset) - BODY;
        if let Some(at) = flipped {
            disk.flip_bit(file, offset + at, 3);
        }
        let log = open(&disk, 2, None).unwrap();
        let got = log.torn_tail().map(|tail| (tail.file.as_str(), tail.offset, tail.bytes.is_some()));
        assert_eq!(got, flipped.map(|_| (file, offset, has_header)), "{why}");
        assert_eq!(open(&disk, 3, None).unwrap().torn_tail(), None, "{why}");
    }
}
