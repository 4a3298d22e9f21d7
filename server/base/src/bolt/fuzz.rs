//! Fuzzes the bbolt reader. The input is used as a bbolt file. Unless its first byte is odd, the checksums of
//! its meta pages are recomputed first, so that mutated files get past that check.
//!
//! PROPERTY: every bucket that the reader lists can be found by name, and yields no more bytes than the file
//! has.
//!
//! This module builds its own test pages, because the crate's writer cannot produce other page sizes, inline
//! buckets or invalid trees.

use std::io::IoSlice;

use engine::disk::{Disk as _, MemoryDisk};

use crate::bolt::{ReadError, Reader};

/// Buckets of one input that are read: each costs a walk of the root.
const BUCKETS_MAX: usize = 16;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let inline = [bucket(0), leaf(&[(b"term", b"7")])].concat();
    let pages = [
        leaf(&[(b"key", &bucket(3)), (b"lease", &bucket(7)), (b"meta", &inline)]),
        branch(&[4, 5]),
        branch(&[6]),
        branch(&[8]),
        leaf(&[(b"a", b"1"), (b"b", b"")]),
        leaf(&[]),
        leaf(&[(b"c", &[3; 1500])]),
    ];
    vec![file(1024, &pages), file(4096, &[leaf(&[(b"meta", &inline)])])]
}

pub(crate) fn check(input: &[u8]) -> bool {
    let mut bytes = input.to_vec();
    if input.first().is_some_and(|first| first % 2 == 0) {
        for at in [0, 1024, 2048, 4096] {
            if let Some(meta) = bytes.get_mut(at..at + 80).filter(|meta| meta[16..20] == MAGIC) {
                seal(meta);
            }
        }
    }
    let walk = || -> Result<(), ReadError> {
        let reader = open(&bytes)?;
        let names = reader.buckets()?.into_iter().filter_map(|name| String::from_utf8(name).ok());
        for name in names.take(BUCKETS_MAX) {
            let (mut items, mut total) = (reader.bucket(&name)?.expect("it was listed"), 0);
            while let Some((key, value)) = items.next_item()? {
                total += 16 + key.len() + value.len();
                assert!(total <= bytes.len(), "{total} bytes from a file of {}", bytes.len());
            }
        }
        Ok(())
    };
    let walked = walk();
    assert!(!matches!(walked, Err(ReadError::Io(_))), "a read outside the file: {walked:?}");
    walked.is_ok()
}

pub(crate) fn open(bytes: &[u8]) -> Result<Reader, ReadError> {
    let file = MemoryDisk::new().create("db").expect("an empty disk");
    file.write_at(0, &[IoSlice::new(bytes)]).expect("written");
    Reader::open(file, bytes.len() as u64)
}

const MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();

/// A file with `pages` from page 2 on, the first of which lists the buckets. One that is too long overflows.
pub(crate) fn file(page_bytes: usize, pages: &[Vec<u8>]) -> Vec<u8> {
    let mut file = vec![0; 2 * page_bytes];
    for page in pages {
        let (at, len) = (file.len(), page.len().next_multiple_of(page_bytes));
        file.extend_from_slice(page);
        file.resize(at + len, 0);
        file[at..at + 8].copy_from_slice(&((at / page_bytes) as u64).to_le_bytes());
        file[at + 12..at + 16].copy_from_slice(&((len / page_bytes - 1) as u32).to_le_bytes());
    }
    for copy in 0..2 {
        let meta = meta(page_bytes, 2, (file.len() / page_bytes) as u64, copy as u64);
        file[copy * page_bytes..][..meta.len()].copy_from_slice(&meta);
    }
    file
}

pub(crate) fn meta(page_bytes: usize, root: u64, pages: u64, transaction: u64) -> Vec<u8> {
    let mut meta = [&header(4, 0)[..], &MAGIC, &2u32.to_le_bytes()].concat();
    meta.extend([page_bytes as u64, root, 0, u64::MAX, pages, transaction, 0].map(u64::to_le_bytes).concat());
    seal(&mut meta);
    meta
}

pub(crate) fn branch(children: &[u64]) -> Vec<u8> {
    let mut page = header(1, children.len());
    page.extend(children.iter().flat_map(|child| [0, *child]).flat_map(u64::to_le_bytes));
    page
}

pub(crate) fn leaf(items: &[(&[u8], &[u8])]) -> Vec<u8> {
    let (mut page, mut data) = (header(2, items.len()), Vec::new());
    for (number, (key, value)) in items.iter().enumerate() {
        let offset = (items.len() - number) * 16 + data.len();
        page.extend([0, offset, key.len(), value.len()].map(|field| (field as u32).to_le_bytes()).concat());
        data.extend([*key, *value].concat());
    }
    [page, data].concat()
}

/// The value that stands for a bucket whose tree begins at page `root`.
pub(crate) fn bucket(root: u64) -> Vec<u8> {
    [root, 0].map(u64::to_le_bytes).concat()
}

pub(crate) fn header(kind: u16, items: usize) -> Vec<u8> {
    [&[0; 8][..], &kind.to_le_bytes(), &(items as u16).to_le_bytes(), &[0; 4]].concat()
}

/// Sets the FNV-1a checksum of a meta page.
fn seal(meta: &mut [u8]) {
    let step = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let sum = meta[16..72].iter().fold(0xcbf2_9ce4_8422_2325, step);
    meta[72..80].copy_from_slice(&sum.to_le_bytes());
}

#[test]
fn mutated_bbolt_files_are_read_or_rejected() {
    crate::mutate::run(4000, &seeds(), check);
}
