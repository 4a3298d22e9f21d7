//! Fuzzes the reader of etcd's write-ahead log.
//!
//! INPUT (little-endian; checksums are recomputed unless `flags` is odd)
//! ```text
//! | flags u8 | term u8 | after u64 | and for each file: | number u64 | first index u64 | len u16 | bytes |
//! ```
//! PROPERTY: if a log opens, it contains all entries up to its commit index, and reading an entry returns the
//! same bytes that were verified on opening.

use std::io::IoSlice;

use bytes::Buf as _;
use engine::disk::{Disk as _, MemoryDisk};
use prost::Message as _;

use crate::wal::{Log, LogError};
use fixture::{Record, WalFile, name};

#[path = "../../../tests/common/wal.rs"]
pub mod fixture;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut first = WalFile::after(0);
    first.entry(1, 1, b"a").entry(1, 2, b"").entry(1, 3, b"void").state(1, 2);
    let mut second = WalFile::after(first.crc());
    second.entry(2, 3, b"c").entry_of(1, 2, 4, &[0x10, 3, 0x18, 7]).state(2, 4).record(5, Some(vec![8, 2]));
    let mut torn = WalFile::after(0);
    torn.entry(1, 1, b"a").state(1, 1).entry(1, 2, &[b'x'; 1200]);
    torn.bytes[512..1024].fill(0);
    let input = |flags: u8, after: u64, files: &[(u64, &WalFile)]| {
        let mut input = [&[flags, 1][..], &after.to_le_bytes()].concat();
        for (number, (first, file)) in (0u64..).zip(files) {
            input.extend([number, *first].map(u64::to_le_bytes).concat());
            input.extend((file.bytes.len() as u16 + 16).to_le_bytes());
            input.extend([&file.bytes[..], &[0; 16]].concat());
        }
        input
    };
    vec![input(0, 0, &[(0, &first)]), input(0, 1, &[(0, &first), (4, &second)]), input(1, 0, &[(0, &torn)])]
}

pub(crate) fn check(input: &[u8]) -> bool {
    let mut rest = input;
    let (Ok(flags), Ok(term), Ok(after)) = (rest.try_get_u8(), rest.try_get_u8(), rest.try_get_u64_le())
    else {
        return false;
    };
    let (disk, mut crc) = (MemoryDisk::new(), 0);
    while rest.len() >= 18 {
        let (name, len) = (name(rest.get_u64_le(), rest.get_u64_le()), usize::from(rest.get_u16_le()));
        let (bytes, others) = rest.split_at(len.min(rest.len()));
        rest = others;
        let bytes = if flags % 2 == 0 { sealed(bytes, &mut crc) } else { bytes.to_vec() };
        let Ok(file) = disk.create(&name) else { return false };
        file.write_at(0, &[IoSlice::new(&bytes)]).expect("written");
    }
    let read = Log::open_on(&disk, after, term.into()).and_then(|log| {
        assert!(log.commit() <= log.last(), "entry {} is committed and missing", log.commit());
        assert!(log.last() - after <= input.len() as u64 / 8, "more entries than frames");
        (after + 1..=log.last()).try_for_each(|index| log.entry(index).map(drop))
    });
    match &read {
        Err(LogError::Io(error)) => panic!("a read outside the file: {error}"),
        Err(LogError::Damaged { reason, .. }) => assert!(!reason.contains("has changed"), "{reason}"),
        _ => {}
    }
    read.is_ok()
}

/// The file with correct checksums, continuing from `crc`, up to the first frame that does not decode.
fn sealed(mut bytes: &[u8], crc: &mut u32) -> Vec<u8> {
    let mut file = WalFile::empty(*crc);
    while let Some((head, rest)) = bytes.split_first_chunk() {
        let len = (u64::from_le_bytes(*head) & ((1 << 56) - 1)) as usize;
        let Some((record, rest)) = rest.split_at_checked(len.next_multiple_of(8)) else { break };
        let Ok(Record { kind: Some(kind), data, .. }) = Record::decode(&record[..len]) else { break };
        file.record(kind, data);
        bytes = rest;
    }
    *crc = file.crc();
    [&file.bytes, bytes].concat()
}

#[test]
fn mutated_etcd_logs_are_read_or_rejected() {
    crate::mutate::run(4000, &seeds(), check);
}
