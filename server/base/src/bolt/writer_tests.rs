//! Written files against bbolt's structural rules, checked by a reader that shares no code with the writer.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::file::fnv;
use super::{Bucket, Database, HEAD_BYTES, ITEM_BYTES, KEY_BYTES_MAX, PAGE_BYTES, Plan};

type Items = Vec<(Vec<u8>, Vec<u8>)>;

/// Ascending items with these lengths of key (at least 4) and value.
fn items(sizes: impl IntoIterator<Item = (usize, usize)>) -> Items {
    let item = |(n, (key_len, value_len)): (u32, _)| {
        let mut key = vec![b'k'; key_len];
        key[..4].copy_from_slice(&n.to_be_bytes());
        (key, vec![n as u8; value_len])
    };
    (0..).zip(sizes).map(item).collect()
}

/// `count` items that each fill a leaf.
fn full_leaves(key_len: usize, count: usize) -> Items {
    let used = HEAD_BYTES + ITEM_BYTES + key_len;
    items(vec![(key_len, used.next_multiple_of(PAGE_BYTES) - used); count])
}

fn write(large: &Items, small: &Items) -> Vec<u8> {
    let mut plan = Plan::default();
    large.iter().for_each(|(key, value)| plan.add(key, value.len()));
    let others =
        vec![Bucket { name: "aside", items: small.clone() }, Bucket { name: "z", items: Vec::new() }];
    let file = Database::new("large", plan, others);
    let mut bytes = file.head;
    file.large.write_leaves(large, &mut bytes);
    bytes.extend_from_slice(&file.tail);
    assert_eq!(bytes.len() as u64, file.len, "the announced length");
    bytes
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> usize {
    let mut number = [0; 8];
    number[..N].copy_from_slice(&bytes[at..at + N]);
    u64::from_le_bytes(number) as usize
}

struct Checker<'a> {
    file: &'a [u8],
    /// Whether each page is referenced.
    used: Vec<bool>,
}

impl<'a> Checker<'a> {
    /// Page `id` with its overflow, so that reading beyond it panics.
    fn page(&mut self, id: usize) -> &'a [u8] {
        let rest = &self.file[id * PAGE_BYTES..];
        assert_eq!(number::<8>(rest, 0), id, "a page has its own id");
        let pages = 1 + number::<4>(rest, 12);
        for id in id..id + pages {
            assert!(!std::mem::replace(&mut self.used[id], true), "page {id} is referenced twice");
        }
        &rest[..pages * PAGE_BYTES]
    }

    /// Appends the items below page `id`, which must all have `flags`; returns the height of that tree.
    fn tree(&mut self, id: usize, flags: usize, out: &mut Items) -> usize {
        let page = self.page(id);
        let count = number::<2>(page, 10);
        let elements = (0..count).map(|n| 16 + n * 16);
        match number::<2>(page, 8) {
            0x01 => {
                assert!(count >= 2, "branch {id} has {count} children");
                let mut heights = Vec::new();
                for at in elements {
                    let key = &page[at + number::<4>(page, at)..][..number::<4>(page, at + 4)];
                    let before = out.len();
                    heights.push(self.tree(number::<8>(page, at + 8), flags, out));
                    assert!(out.len() > before, "only a root may be empty");
                    assert!(out[before].0 == key, "branch {id} has the first key of each child");
                }
                assert!(heights.iter().all(|height| *height == heights[0]), "leaves are at one depth");
                heights[0] + 1
            }
            0x02 => {
                for at in elements {
                    assert_eq!(number::<4>(page, at), flags);
                    let (key, rest) =
                        page[at + number::<4>(page, at + 4)..].split_at(number::<4>(page, at + 8));
                    assert!(out.last().is_none_or(|(last, _)| &last[..] < key), "keys ascend");
                    out.push((key.to_vec(), rest[..number::<4>(page, at + 12)].to_vec()));
                }
                1
            }
            kind => panic!("page {id} of kind {kind} is in a tree"),
        }
    }
}

/// Writes a file, checks it and compares its content; returns the height of the large tree.
fn check(large: &Items, small: &Items) -> usize {
    let file = write(large, small);
    let mut checker = Checker { file: &file, used: vec![false; file.len() / PAGE_BYTES] };
    let metas = [0, 1].map(|id| &checker.page(id)[16..]);
    for meta in metas {
        assert_eq!(number::<8>(meta, 56) as u64, fnv(&meta[..56]), "the checksum");
        assert_eq!(number::<8>(meta, 40) * PAGE_BYTES, file.len(), "the high-water mark");
        assert_eq!(meta[..48], metas[0][..48], "both describe the same database");
    }
    let free_list = checker.page(number::<8>(metas[0], 32));
    assert_eq!((number::<2>(free_list, 8), number::<2>(free_list, 10)), (0x10, 0), "an empty free list");
    let (mut buckets, mut found) = (Vec::new(), BTreeMap::new());
    checker.tree(number::<8>(metas[0], 16), 1, &mut buckets);
    for (name, value) in buckets {
        let mut items = Vec::new();
        let height = checker.tree(number::<8>(&value, 0), 0, &mut items);
        found.insert(String::from_utf8(name).expect("a name"), (items, height));
    }
    assert!(
        found["large"].0 == *large && found["aside"].0 == *small && found["z"].0.is_empty(),
        "the content"
    );
    assert!(checker.used.iter().all(|used| *used), "every page is referenced");
    found["large"].1
}

/// One item a leaf. A branch page holds 123 of etcd's 17-byte keys, four of 1,004 bytes, three of 1,344, two
/// of 2,024, one of 4,064.
#[test]
fn every_count_of_leaves_gives_a_valid_tree() {
    for (key_len, leaves_max) in [
        (17, 250),
        (1004, 70),
        (1344, 30),
        (2024, 20),
        (2025, 20),
        (2100, 20),
        (4064, 10),
        (4065, 10),
        (KEY_BYTES_MAX, 10),
    ] {
        for leaves in 0..=leaves_max {
            let items = full_leaves(key_len, leaves);
            check(&items, &items);
        }
    }
}

#[test]
fn a_leftover_child_in_the_second_row_of_branches() {
    assert_eq!(check(&full_leaves(17, 123 * 123 + 1), &Vec::new()), 4);
}

#[test]
fn leaves_are_short_and_have_little_padding() {
    for (value_len, want, why) in [
        (100, (30, 1), "short items fill one page"),
        (2100, (7, 4), "a page would be half empty"),
        (4096, (7, 8), "so would the second page"),
        (100_000, (1, 25), "a long item leaves little of its pages"),
    ] {
        let mut plan = Plan::default();
        (0..100).for_each(|n| plan.add(&[n; 17], value_len));
        let layout = plan.place(0);
        assert_eq!((layout.items(0), layout.bytes(0) / PAGE_BYTES), want, "{why}");
    }
}

#[test]
fn a_key_above_bbolts_limit_is_written_and_reported() {
    for (key_len, want) in [(KEY_BYTES_MAX, false), (KEY_BYTES_MAX + 1, true)] {
        let bucket = Bucket { name: "users", items: items(vec![(key_len, 0); 3]) };
        assert_eq!(bucket.has_oversized_key(), want, "{key_len}");
        check(&Vec::new(), &bucket.items);
    }
}

/// Runs of items of one size, from tiny to several pages.
fn sizes() -> impl Strategy<Value = Vec<(usize, usize)>> {
    let key =
        prop_oneof![4 => 4..40usize, 3 => 40..2000usize, 2 => 2000..4200usize, 1 => 4200..=KEY_BYTES_MAX];
    let value = prop_oneof![0..20usize, 20..1500usize, 1500..4200usize, 4200..13_000usize];
    let run = (key, value, prop_oneof![1..4usize, 4..200usize]);
    prop::collection::vec(run, 0..6)
        .prop_map(|runs| runs.into_iter().flat_map(|(key, value, count)| vec![(key, value); count]).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_counts_and_sizes_give_a_valid_file(large in sizes(), small in sizes()) {
        check(&items(large), &items(small));
    }
}
