//! Trees and meta pages that bbolt never writes.

use super::*;
use crate::bolt::fuzz::{branch, bucket, file, header, leaf, meta, open};

/// A file with pages of 1 KiB whose bucket `key` has `pages`, from page 3 on.
fn tree(pages: &[Vec<u8>]) -> Vec<u8> {
    file(1024, &[&[leaf(&[(b"key", &bucket(3))])], pages].concat())
}

/// How many items the bucket `key` has.
fn count(file: &[u8]) -> Result<usize> {
    let (mut items, mut count) = (open(file)?.bucket("key")?.expect("it is there"), 0);
    while items.next_item()?.is_some() {
        count += 1;
    }
    Ok(count)
}

/// `levels` of branches, each with `fan_out` references to the next, above one leaf.
fn chain(levels: u64, fan_out: usize) -> Vec<u8> {
    let branches = (0..levels).map(|level| branch(&vec![4 + level; fan_out]));
    tree(&branches.chain([leaf(&[(b"a", b"1")])]).collect::<Vec<_>>())
}

#[test]
fn invalid_trees_are_rejected_at_the_first_bad_page() {
    const TWICE: &str = "it is referenced twice, or overlaps another page";
    let one = leaf(&[(b"a", b"1")]);
    let mut overlapping_pages = tree(&[branch(&[5, 4]), one.clone(), one.clone()]);
    overlapping_pages[4 * 1024 + 12] = 1;
    // The value of the first item covers that of the second.
    let mut overlapping_items = leaf(&[(b"a", b""), (b"b", &[7; 900])]);
    overlapping_items[28..32].copy_from_slice(&900u32.to_le_bytes());
    let mut long_branch = branch(&[3]);
    long_branch.resize(BRANCH_BYTES_MAX as usize + 1, 0);
    let inline_branch = file(1024, &[leaf(&[(b"key", &[bucket(0), branch(&[3])].concat())]), one.clone()]);
    for (file, page, reason, why) in [
        (tree(&[branch(&[4, 4]), one.clone()]), 4, TWICE, "a shared leaf"),
        (tree(&[branch(&[3])]), 3, TWICE, "a branch that is its own child"),
        (tree(&[branch(&[4, 5]), one, branch(&[3])]), 3, TWICE, "a longer cycle"),
        (chain(30, 60), 33, TWICE, "60^30 paths to one leaf, in 34 KiB"),
        (overlapping_pages, 4, TWICE, "a leaf that overflows into another"),
        (chain(32, 1), 35, "the tree exceeds the limit of 32 levels", "one level too many"),
        (tree(&[long_branch]), 3, "a branch exceeds the limit of 16 MiB", "one byte too many"),
        (tree(&[overlapping_items]), 3, "its items overlap", "more bytes than the page has"),
        (tree(&[branch(&[])]), 3, "a branch has no children", "it is not an empty bucket"),
        (tree(&[header(0x10, 0)]), 3, "it is neither branch nor leaf", "nor is an empty free list"),
        (inline_branch, 2, "an inline bucket is not a leaf", "bbolt inlines only leaves"),
    ] {
        assert_eq!(count(&file), Err(ReadError::Damaged { page, reason }), "{why}");
    }
    assert_eq!(count(&chain(31, 1)), Ok(1), "as deep as allowed");
}

#[test]
fn a_value_that_looks_like_a_meta_page_is_not_one() {
    // The leaf is on pages 3 and 4, so page 4 begins inside the value.
    let mut value = vec![0; 4096 - (HEAD_BYTES + ITEM_BYTES + 1)];
    value.extend(meta(4096, 5, 6, 99));
    let pages = [leaf(&[(b"key", &bucket(3))]), leaf(&[(b"a", &value)]), leaf(&[])];
    let mut file = file(4096, &pages);
    assert_eq!(count(&file), Ok(1));
    file[20] ^= 1;
    assert_eq!(count(&file), Ok(1), "also if the first copy is corrupt");
}

#[test]
fn the_newer_intact_meta_page_counts_at_every_page_size() {
    for page_bytes in [1024, 2048, 4096, 65_536] {
        for (transactions, corrupt, want) in
            [([5, 4], None, "a"), ([4, 5], None, "b"), ([5, 4], Some(0), "b"), ([4, 5], Some(1), "a")]
        {
            let mut file = file(page_bytes, &[leaf(&[(b"a", &bucket(0))]), leaf(&[(b"b", &bucket(0))])]);
            for (copy, transaction) in transactions.into_iter().enumerate() {
                let mut meta = meta(page_bytes, 2 + copy as u64, 4, transaction);
                meta[40] ^= u8::from(corrupt == Some(copy));
                file[copy * page_bytes..][..meta.len()].copy_from_slice(&meta);
            }
            let names = open(&file).and_then(|reader| reader.buckets());
            assert_eq!(names, Ok(vec![want.into()]), "{page_bytes}: {transactions:?}, corrupt: {corrupt:?}");
        }
    }
}
