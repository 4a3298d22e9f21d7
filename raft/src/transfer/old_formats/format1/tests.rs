//! The reader and the conversion on directories that release c6e6d92 wrote, under crashes and corruption. The
//! server's tests compare the converted data with what that release served.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::Read as _;
use std::sync::Arc;

use engine::disk::{Disk, MemoryDisk};
use engine::log::LogOptions;
use engine::{Engine, KeyRange, Options, Space};

use super::convert::{Conversion, Outcome, convert};
use super::fields::OldFile;
use super::reader::{Reader, SORT_BYTES};
use super::segment::{FIRST_FRAME, Segment};
use super::{Stage, Summary, check, stage};
use crate::consensus::StoredState;
use crate::local::STAGED_SUFFIX;
use crate::local::identity::Identity;
use crate::transfer::import::ImportedChange;
use crate::types::request::Member;
use crate::types::{Error, Result};

/// Tables, reused segments, and entries after the last flush.
const LARGE: &[u8] = include_bytes!("../../../../../simtest/compat/releases/c6e6d92/one-member.tar.gz");
/// One segment, whose log is complete, and one flush.
const SMALL: &[u8] = include_bytes!("../../../../../simtest/compat/releases/c6e6d92/small.tar.gz");
const SEGMENT: &str = "00000001.seg";

type Files = BTreeMap<String, Vec<u8>>;

fn unpack(archive: &[u8]) -> Files {
    let (mut tar, mut files) = (Vec::new(), Files::new());
    flate2::read::GzDecoder::new(archive).read_to_end(&mut tar).unwrap();
    let mut rest = &tar[..];
    while rest[0] != 0 {
        let text =
            |from: usize, to: usize| std::str::from_utf8(&rest[from..to]).unwrap().trim_end_matches('\0');
        let (path, len) = (text(0, 100), usize::from_str_radix(text(124, 136), 8).unwrap());
        if let Some(name) = path.strip_prefix("m1/").filter(|name| !["", "LOCK"].contains(name)) {
            files.insert(name.to_owned(), rest[512..512 + len].to_vec());
        }
        rest = &rest[512 + len.next_multiple_of(512)..];
    }
    files
}

fn disk_of(files: &Files) -> MemoryDisk {
    let disk = MemoryDisk::new();
    files.iter().for_each(|(name, bytes)| disk.put_file(name, bytes.clone()));
    disk
}

fn shared(disk: &MemoryDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn options() -> Options {
    let log = LogOptions { segment_bytes: 1 << 20, reserve_bytes: 4096, ..LogOptions::default() };
    Options { log, memtable_bytes_max: 128 << 10, ..Options::default() }
}

fn run(disk: &MemoryDisk) -> Result<Outcome> {
    convert(&shared(disk), &options(), Member::default(), 7, &|| false)
}

fn has(disk: &MemoryDisk, files: &Files) -> bool {
    files.iter().all(|(name, bytes)| disk.file_bytes(name).as_ref() == Some(bytes))
}

fn has_only(disk: &MemoryDisk, files: &Files) -> bool {
    has(disk, files) && disk.list().unwrap().len() == files.len()
}

/// Everything in a converted directory.
fn converted(disk: &MemoryDisk) -> impl PartialEq + use<> {
    assert_eq!(stage(disk), None);
    assert!(!disk.list().unwrap().iter().any(|name| name.ends_with(STAGED_SUFFIX)));
    assert_eq!(engine::check::check(&shared(disk), &mut |_| {}).unwrap().damages, []);
    let opened = Engine::open(shared(disk), options()).unwrap();
    let history = opened.engine.history(Space::Kv, &KeyRange::all(), 0, i64::MAX).unwrap();
    (Identity::load(disk).unwrap(), StoredState::open(opened.state.as_deref()).unwrap().home, history)
}

fn changes(disk: &MemoryDisk, sort_bytes: usize) -> engine::Result<Vec<ImportedChange>> {
    let mut all = Vec::new();
    Reader::open(disk)?.changes(sort_bytes, |change, _| {
        all.push(change);
        engine::Result::Ok(())
    })?;
    Ok(all)
}

/// The file that the reader reports as corrupt.
fn corrupt_file(files: &Files) -> Option<String> {
    match check(&shared(&disk_of(files))) {
        Ok(_) => None,
        Err(engine::Error::Corrupt { file, .. }) => Some(file),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn the_fixture_has_tables_a_tail_and_reclaimed_segments() {
    let disk = disk_of(&unpack(LARGE));
    let reader = Reader::open(&disk).unwrap();
    assert!(reader.tables.len() > 1 && !reader.log.tail.is_empty());
    let first = Segment::of(&OldFile::open(&disk, SEGMENT).unwrap()).unwrap();
    assert!(reader.log.file(1).is_none() && first[0].uid > 1, "the first file was reused");
}

#[test]
fn little_memory_gives_the_same_order() {
    let disk = disk_of(&unpack(LARGE));
    let all = changes(&disk, SORT_BYTES).unwrap();
    assert!(all.is_sorted_by(|a, b| a.revision < b.revision));
    assert!(changes(&disk, 20_000).unwrap() == all);
}

#[test]
fn a_crash_at_any_sync_loses_nothing() {
    for (archive, seeds) in [(SMALL, 4), (LARGE, 1)] {
        let files = unpack(archive);
        let foreign = Files::from([("notes.staged".to_owned(), b"not ours".to_vec())]);
        let reference = disk_of(&files);
        run(&reference).unwrap();
        let (want, mut stages) = (converted(&reference), Vec::new());
        for syncs in 0.. {
            let disk = disk_of(&files);
            disk.put_file("notes.staged", foreign["notes.staged"].clone());
            disk.fail_sync_after(syncs);
            if run(&disk).is_ok() {
                break;
            }
            // Power cuts, and the end of the process alone.
            let images = (0..seeds).map(|seed| disk.crash(u64::from(syncs) * 16 + seed));
            for image in images.collect::<Vec<_>>().into_iter().chain((seeds > 1).then_some(disk)) {
                stages.push(stage(&image));
                assert!(stage(&image) != Some(Stage::Unconverted) || has(&image, &files), "sync {syncs}");
                assert_eq!(run(&image), Ok(Outcome::Current), "sync {syncs}");
                assert!(has(&image, &foreign), "sync {syncs}");
                image.remove("notes.staged").unwrap();
                assert!(converted(&image) == want, "sync {syncs}");
            }
        }
        assert!(stages.contains(&Some(Stage::Unconverted)) && stages.contains(&Some(Stage::Switching)));
    }
}

/// A directory whose switch is committed and has not begun.
fn committed(files: &Files) -> MemoryDisk {
    let disk = disk_of(files);
    let (old, options) = (Reader::open(&disk).unwrap(), options());
    let staged = Arc::new(super::staging::Staged(shared(&disk)));
    Conversion::new(&old, Arc::clone(&staged) as _, &options, Member::default(), 7).write(&|| false).unwrap();
    super::staging::commit(&staged).unwrap();
    disk
}

#[test]
fn the_switch_resumes_from_any_of_its_steps() {
    let disk = committed(&unpack(LARGE));
    let start: Files = disk
        .list()
        .unwrap()
        .into_iter()
        .map(|name| (name.clone(), disk.file_bytes(&name).unwrap()))
        .collect();
    run(&disk).unwrap();
    let want = converted(&disk);
    for seed in 0..24 {
        let disk = disk_of(&start);
        // The sync after the removals and renames; a crash keeps some of them.
        disk.fail_sync_after(1);
        run(&disk).unwrap_err();
        let image = disk.crash(seed);
        run(&image).unwrap();
        assert!(converted(&image) == want, "seed {seed}");
    }
}

#[test]
fn no_old_file_is_removed_if_a_staged_one_is_missing() {
    let mut files = unpack(LARGE);
    let disk = committed(&files);
    disk.remove("MANIFEST-00000002.staged").unwrap();
    let error = run(&disk).unwrap_err().to_string();
    assert!(error.contains("MANIFEST-00000002.staged of the converted store is missing"), "{error}");
    files.remove("IDENTITY");
    assert!(has(&disk, &files));
}

#[test]
fn a_full_disk_or_a_stop_leaves_the_old_store_alone() {
    let files = unpack(LARGE);
    let disk = disk_of(&files);
    disk.set_room(100_000);
    assert_eq!(run(&disk), Err(Error::NoSpace));
    assert!(has_only(&disk, &files));
    let (disk, polls) = (disk_of(&files), Cell::new(0));
    let is_stopped = || polls.replace(polls.get() + 1) == 500;
    assert_eq!(convert(&shared(&disk), &options(), Member::default(), 7, &is_stopped), Ok(Outcome::Stopped));
    assert!(has_only(&disk, &files));
}

#[test]
fn verification_rejects_a_store_that_differs() {
    let (disk, options) = (disk_of(&unpack(LARGE)), options());
    let old = Reader::open(&disk).unwrap();
    let mut lacking = Reader::open(&disk).unwrap();
    lacking.state.leases.pop_first();
    let mut shorter = Reader::open(&disk).unwrap();
    shorter.log.tail.truncate(shorter.log.tail.len() / 2);
    for (written, difference) in [(&lacking, "leases"), (&shorter, "the revision")] {
        let new = shared(&MemoryDisk::new());
        Conversion::new(written, Arc::clone(&new), &options, Member::default(), 7).write(&|| false).unwrap();
        let verified = Conversion::new(&old, new, &options, Member::default(), 7).verify(&|| false);
        assert!(verified.unwrap_err().to_string().ends_with(difference));
    }
}

#[test]
fn a_flipped_bit_is_named_or_changes_nothing() {
    let files = unpack(LARGE);
    let disk = disk_of(&files);
    let want = changes(&disk, SORT_BYTES).unwrap();
    for (name, bytes) in files.iter().filter(|(name, _)| *name != "IDENTITY") {
        let offsets = (0..bytes.len() as u64).step_by(bytes.len() / 7 + 1);
        for offset in offsets.chain([9, FIRST_FRAME + 9, FIRST_FRAME + 70, bytes.len() as u64 - 1]) {
            disk.flip_bit(name, offset, 2);
            match changes(&disk, SORT_BYTES) {
                Ok(got) => {
                    assert!(got == want, "{name} at {offset}");
                    assert!(!name.ends_with(".tab") || offset >= bytes.len() as u64, "{name} at {offset}");
                }
                Err(error) => {
                    assert!(error.to_string().starts_with(&format!("corrupt data in {name} at")), "{error}");
                }
            }
            disk.flip_bit(name, offset, 2);
        }
    }
}

#[test]
fn a_missing_file_is_reported_and_nothing_is_converted() {
    let files = unpack(LARGE);
    let reader = Reader::open(&disk_of(&files)).unwrap();
    let segments = (1..100).filter_map(|uid| reader.log.file(uid));
    let needed = segments.chain(reader.tables.iter().map(|table| &table.file)).map(|file| file.name.as_str());
    for name in needed.chain(["CURRENT", "LOG-END"]) {
        let mut rest = files.clone();
        rest.remove(name);
        let disk = disk_of(&rest);
        let error = run(&disk).unwrap_err().to_string();
        assert!(error.contains("corrupt data in") && error.contains("missing"), "{name}: {error}");
        assert!(has_only(&disk, &rest), "{name}");
    }
}

#[test]
fn the_log_replaces_a_flush_that_was_torn() {
    let mut files = unpack(SMALL);
    let read = |files: &Files| {
        let disk = disk_of(files);
        let Summary { revision, compacted, keys, leases, alarms, tables, .. } =
            check(&shared(&disk)).unwrap();
        let mut history = changes(&disk, SORT_BYTES).unwrap();
        history.retain(|change| change.revision.main >= compacted);
        assert_eq!(run(&disk), Ok(Outcome::Current));
        (tables, (revision, compacted, keys, leases, alarms, history))
    };
    let (tables, want) = read(&files);
    assert_eq!(tables, 1);
    let manifest = files.get_mut("MANIFEST-00000001").unwrap();
    let flush = (21..manifest.len()).find(|at| manifest[*at..].starts_with(b"EDIT")).unwrap();
    manifest[flush + 30] ^= 1;
    assert_eq!(corrupt_file(&files).as_deref(), Some("MANIFEST-00000001"), "its seal follows it");
    files.get_mut("MANIFEST-00000001").unwrap().truncate(flush + 40);
    assert_eq!(read(&files), (0, want));
}

fn seal(bytes: &mut [u8]) {
    let (covered, crc) = bytes.split_last_chunk_mut().unwrap();
    *crc = crc32fast::hash(covered).to_le_bytes();
}

#[test]
fn a_bad_last_frame_is_cut_unless_it_was_durable() {
    let mut files = unpack(SMALL);
    let disk = disk_of(&files);
    let segment = Segment::of(&OldFile::open(&disk, SEGMENT).unwrap()).unwrap().remove(0);
    let end = segment.scan(u64::MAX, |_| {}).unwrap();
    let (last_seq, revision) = (end.next_seq - 1, check(&shared(&disk)).unwrap().revision);
    let last = segment.scan(last_seq - 1, |_| {}).unwrap().offset as usize;
    let mark = end.offset as usize..end.offset as usize + 64;
    let note = |files: &mut Files, durable_seq: u64| {
        for record in files.get_mut("LOG-END").unwrap().chunks_mut(4096) {
            record[16..24].copy_from_slice(&durable_seq.to_le_bytes());
            let len = 48 + 16 * usize::from(record[40]);
            seal(&mut record[..len]);
        }
    };
    files.get_mut(SEGMENT).unwrap()[last + 110] ^= 1;
    note(&mut files, last_seq - 1);
    assert_eq!(corrupt_file(&files).as_deref(), Some(SEGMENT), "a mark follows it");
    files.get_mut(SEGMENT).unwrap()[mark].fill(0);

    let mut noted = files.clone();
    note(&mut noted, last_seq);
    assert_eq!(corrupt_file(&noted).as_deref(), Some(SEGMENT), "LOG-END covers it");

    // The header of a second segment, whose first frame never arrived.
    let begun = |first_seq: u64| {
        let mut header = files[SEGMENT][..36].to_vec();
        header[8] = 2;
        header[24..32].copy_from_slice(&first_seq.to_le_bytes());
        seal(&mut header);
        files.clone().into_iter().chain([("00000009.seg".to_owned(), header)]).collect::<Files>()
    };
    assert_eq!(corrupt_file(&begun(last_seq + 1)).as_deref(), Some(SEGMENT), "a segment was begun after it");
    for torn in [begun(last_seq), files.clone()] {
        let disk = disk_of(&torn);
        assert_eq!(run(&disk), Ok(Outcome::Current));
        assert_eq!(Engine::open(shared(&disk), options()).unwrap().engine.revision(), revision - 1);
    }
}
