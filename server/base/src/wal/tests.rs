//! What is found in logs that are whole, and what is said of others.

use super::fuzz::fixture::{WalFile, name};
use super::*;

/// Opens a log of these files after entry `after` of term 1.
fn open(files: &[(String, Vec<u8>)], after: u64) -> Result<Log> {
    open_at(files, after, 1)
}

fn open_at(files: &[(String, Vec<u8>)], after: u64, term: u64) -> Result<Log> {
    let folder = tempfile::tempdir().expect("a directory");
    for (name, bytes) in files {
        std::fs::write(folder.path().join(name), bytes).expect("written");
    }
    Log::open(folder.path(), after, term)
}

/// The contents of a log's entries.
fn texts(log: &Log) -> Vec<String> {
    let entries = (log.after + 1..=log.last()).map(|index| match log.entry(index).expect("as it was") {
        Logged::Request(data) => String::from_utf8(data).expect("text"),
        Logged::Member { kind, member, .. } => format!("{kind:?} {member}"),
    });
    entries.collect()
}

#[test]
fn entries_are_found_over_files_and_those_written_anew_count() {
    let mut first = WalFile::after(0);
    first.entry(1, 1, b"a").entry(1, 2, b"b").entry(1, 3, b"void").entry(1, 4, b"void").state(1, 2);
    let mut second = WalFile::after(first.crc());
    // A change of a member: add a learner, number 7.
    second.state(1, 2).entry(2, 3, b"c").entry_of(1, 2, 4, &[0x10, 3, 0x18, 7]).state(2, 4);
    second.record(5, Some(vec![8, 2])).entry(2, 5, &[7; 3000].map(|_| b'x'));
    let files =
        [(name(0, 0), first.bytes), (name(1, 5), second.allocated()), ("0.tmp".to_owned(), vec![1; 99])];
    let log = open(&files, 1).expect("whole");
    assert_eq!((log.commit(), log.last()), (4, 5));
    assert_eq!(texts(&log)[..3], ["b", "c", "AddLearner 7"], "what was written anew counts");
    assert_eq!(texts(&log)[3].len(), 3000);
    assert_eq!(texts(&open_at(&files, 4, 2).expect("whole")).len(), 1, "the second file is enough");
    let nothing = open_at(&files, 5, 2).expect("whole");
    assert_eq!((nothing.last(), texts(&nothing)), (5, vec![]), "all is in the database");
}

#[test]
fn the_databases_last_entry_may_have_been_written_anew() {
    let mut file = WalFile::after(0);
    // A deposed leader wrote the first one.
    file.entry(1, 1, b"a").entry(1, 2, b"void").entry(2, 2, b"b").entry(2, 3, b"c").state(2, 3);
    let log = open_at(&[(name(0, 0), file.allocated())], 2, 2).expect("whole");
    assert_eq!(texts(&log), ["c"]);
}

#[test]
fn what_is_missing_is_said() {
    let mut first = WalFile::after(0);
    first.entry(1, 1, b"a").entry(1, 2, b"b").state(1, 2);
    let mut third = WalFile::after(first.crc());
    third.state(1, 2).entry(1, 3, b"c");
    let mut early = WalFile::after(0);
    early.entry(1, 1, b"a").state(1, 9);
    let mut gap = WalFile::after(0);
    gap.entry(1, 1, b"a").entry(1, 3, b"c");
    let file = |number, index, file: &WalFile| (name(number, index), file.allocated());
    for (files, after, want) in [
        (vec![], 1, "no WAL file found"),
        (vec![file(4, 9, &third)], 7, "begins with entry 9, and the database ends at 7"),
        (vec![(name(0, 0), first.bytes.clone()), file(2, 3, &third)], 1, "a file is missing between"),
        (vec![file(0, 0, &early)], 1, "ends at entry 1, but the commit index is 9"),
        (vec![file(0, 0, &gap)], 1, "preceding entries are missing"),
        (
            vec![(name(0, 0), third.bytes.clone()), file(1, 9, &first)],
            2,
            "does not continue from the previous file",
        ),
    ] {
        let error = open(&files, after).map(|log| log.last()).expect_err(want).to_string();
        assert!(error.contains(want), "{error}");
    }
    let folder = tempfile::tempdir().expect("a directory");
    std::fs::write(folder.path().join(name(0, 0)), first.allocated()).expect("written");
    let error = Log::open(folder.path(), 2, 5).map(|log| log.last()).expect_err("another term").to_string();
    assert!(error.contains("does not belong to this WAL"), "{error}");
}

#[test]
fn a_torn_end_is_left_out_and_damage_is_named() {
    let mut file = WalFile::after(0);
    file.entry(1, 1, b"a").entry(1, 2, b"b").state(1, 2);
    let whole = file.bytes.len();
    file.entry(1, 3, &[b'x'; 2000]);
    let end = file.bytes.len();
    let mut torn = file.allocated();
    torn[whole + 600..end].fill(0);
    assert_eq!(texts(&open(&[(name(0, 0), torn.clone())], 1).expect("its end is torn")), ["b"]);
    let reason = |bytes: Vec<u8>| match open(&[(name(0, 0), bytes)], 1) {
        Err(LogError::Damaged { at, reason, .. }) => (at as usize, reason),
        other => panic!("not found damaged: {:?}", other.map(|log| log.last())),
    };
    assert_eq!(reason(file.bytes[..end - 700].to_vec()), (whole, "file is truncated"));
    let mut flipped = file.allocated();
    flipped[end - 20] ^= 1;
    assert_eq!(reason(flipped), (whole, "checksum mismatch"), "the last record, and no sector is empty");
    // A sector was lost, and what came after it is there.
    file.entry(1, 4, b"d").entry(1, 5, b"e");
    let mut lost = file.allocated();
    lost[whole + 600..end].fill(0);
    assert_eq!(reason(lost), (whole, "data is missing here, but intact records follow"));
    let mut lost = file.allocated();
    lost[whole..whole + 600].fill(0);
    assert_eq!(reason(lost), (whole, "data is missing here, but intact records follow"));
    let followed = [(name(0, 0), torn), (name(1, 3), WalFile::after(0).allocated())];
    assert!(open(&followed, 1).is_err(), "only the last file can have a torn end");
}

#[test]
fn any_bytes_are_read_or_refused() {
    let mut file = WalFile::after(0);
    for index in 1..60 {
        file.entry(1, index, &vec![index as u8; index as usize * 7]);
    }
    let bytes = file.allocated();
    let mut refused = 0;
    for n in 0..400usize {
        let mut bytes = bytes.clone();
        let at = n * 7919 % file.bytes.len();
        bytes[at] = bytes[at].wrapping_add(n as u8 | 1);
        match open(&[(name(0, 0), bytes)], 0) {
            Err(_) => refused += 1,
            // Padding, or a length that ends in the same frame: nothing else may pass, and not one entry may
            // be lost.
            Ok(log) => assert_eq!(log.last(), 59, "byte {at}"),
        }
    }
    assert!(refused > 350, "only {refused} were found damaged");
}

#[test]
fn the_largest_numbers_are_rejected() {
    let file = WalFile::after(0).allocated();
    let error =
        open(&[(name(0, 0), file.clone())], u64::MAX).map(|log| log.last()).expect_err("no next index");
    assert!(error.to_string().contains("no entry can follow"), "{error}");
    let twice = [(name(u64::MAX, 0), file.clone()), (name(u64::MAX, 9), file)];
    assert!(matches!(open(&twice, 1), Err(LogError::Gap(_))), "two files have the last number");
}

#[test]
fn the_fields_of_a_record_may_come_in_any_order() {
    let mut file = WalFile::after(0);
    let at = file.bytes.len();
    file.entry(1, 1, b"a");
    // Moves the first field, the kind, to the end.
    let len = usize::from(file.bytes[at]);
    file.bytes[at + 8..][..len].rotate_left(2);
    assert_eq!(texts(&open(&[(name(0, 0), file.allocated())], 0).expect("intact")), ["a"]);
}

#[test]
fn the_search_behind_the_end_is_complete_or_fails() {
    // A zeroed frame header, `count` frames of `len` bytes that only begin like records, and perhaps real
    // ones.
    let log = |count: usize, len: u64, has_records: bool| {
        let mut file = WalFile::after(0);
        file.entry(1, 1, b"a");
        file.bytes.extend([0; 8]);
        file.bytes
            .extend([len.to_le_bytes(), [8, 2, 0x10, 0, 0xff, 0xff, 0xff, 0xff]].concat().repeat(count));
        if has_records {
            file.entry(1, 3, b"c").entry(1, 4, b"d");
        }
        open(&[(name(0, 0), file.allocated())], 0).map(|log| log.last()).map_err(|error| error.to_string())
    };
    assert_eq!(log(20_000, 8, false), Ok(1), "a torn end");
    let error = log(20_000, 8, true).expect_err("records behind many false starts");
    assert!(error.contains("data is missing here"), "{error}");
    let error = log(200_000, 1 << 20, false).expect_err("each false start covers a MiB");
    assert!(error.contains("too much record-like data follows"), "{error}");
}
