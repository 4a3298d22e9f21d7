//! Assembles a bbolt file: the meta pages, one large bucket that is streamed leaf by leaf, and small buckets
//! that are built in memory.

use super::layout::{fill, write_item_heads};
use super::{HEAD_BYTES, KEY_BYTES_MAX, Kind, Layout, PAGE_BYTES, Plan, head};

/// The magic number of a meta page.
pub(super) const MAGIC: u32 = 0xED0C_DAED;
pub(super) const VERSION: u32 = 2;
/// The page number of the free list. Pages 0 and 1 are the meta pages, and the trees start at `FIRST_TREE`.
const FREE_LIST: u64 = 2;
const FIRST_TREE: u64 = 3;
/// The flag of an item that is a bucket.
const IS_BUCKET: u32 = 0x01;

/// A bucket with all of its items, by key.
#[derive(Debug, Clone)]
pub struct Bucket {
    pub name: &'static str,
    pub items: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Bucket {
    /// Whether a key exceeds bbolt's limit for writes. bbolt can still read and delete such a key.
    pub fn has_oversized_key(&self) -> bool {
        self.items.iter().any(|(key, _)| key.len() > KEY_BYTES_MAX)
    }
}

/// The layout of a bbolt file with one large bucket, which is written leaf by leaf. Holds the encoded pages
/// before and after those leaves.
#[derive(Debug)]
pub struct Database {
    /// The pages before the large bucket's leaves.
    pub head: Vec<u8>,
    /// The page layout of the large bucket, which is streamed leaf by leaf.
    pub large: Layout,
    /// The pages after the large bucket's last leaf.
    pub tail: Vec<u8>,
    /// Bytes of the whole file.
    pub len: u64,
}

impl Database {
    /// Lays out a file with the large bucket `name`, whose leaves are given by `plan`, followed by the
    /// buckets in `others`.
    pub fn new(name: &'static str, plan: Plan, others: Vec<Bucket>) -> Self {
        let large = plan.place(FIRST_TREE);
        let mut tail = Vec::new();
        large.write_branches(&mut tail);
        let (mut next, mut roots) = (large.end(), vec![(name, large.root())]);
        for Bucket { name, items } in others {
            let mut plan = Plan::default();
            items.iter().for_each(|(key, value)| plan.add(key, value.len()));
            let tree = plan.place(next);
            tree.write_leaves(&items, &mut tail);
            tree.write_branches(&mut tail);
            roots.push((name, tree.root()));
            next = tree.end();
        }
        roots.sort_unstable();
        let buckets: Vec<(&str, [u8; 16])> =
            roots.iter().map(|(name, root)| (*name, bucket(*root))).collect();
        let begin = tail.len();
        tail.extend_from_slice(&head(next, Kind::Leaf, buckets.len(), 0));
        write_item_heads(IS_BUCKET, buckets.iter().map(|(name, value)| (name.len(), value.len())), &mut tail);
        tail.extend(buckets.iter().flat_map(|(name, value)| name.as_bytes().iter().chain(value)));
        fill(begin, 1, &mut tail);
        let pages = next + 1;
        let mut front = Vec::with_capacity(3 * PAGE_BYTES);
        for id in 0..2 {
            front.extend_from_slice(&head(id, Kind::Meta, 0, 0));
            front.extend_from_slice(&meta(next, pages, id));
            fill(id as usize * PAGE_BYTES, 1, &mut front);
        }
        front.extend_from_slice(&head(FREE_LIST, Kind::FreeList, 0, 0));
        fill(2 * PAGE_BYTES, 1, &mut front);
        Database { head: front, large, tail, len: pages * PAGE_BYTES as u64 }
    }
}

/// Encodes a bucket header: its root page, and a sequence number that etcd does not use.
fn bucket(root: u64) -> [u8; 16] {
    let mut value = [0; 16];
    value[..8].copy_from_slice(&root.to_le_bytes());
    value
}

/// Encodes a meta page, which has the root leaf that lists the buckets, and the page count.
fn meta(root: u64, pages: u64, transaction: u64) -> Vec<u8> {
    let mut meta = Vec::with_capacity(PAGE_BYTES - HEAD_BYTES);
    let page_bytes = u32::try_from(PAGE_BYTES).expect("4096");
    for number in [MAGIC, VERSION, page_bytes, 0] {
        meta.extend_from_slice(&number.to_le_bytes());
    }
    meta.extend_from_slice(&bucket(root));
    for number in [FREE_LIST, pages, transaction] {
        meta.extend_from_slice(&number.to_le_bytes());
    }
    let sum = fnv(&meta);
    meta.extend_from_slice(&sum.to_le_bytes());
    meta
}

/// 64-bit FNV-1a, the checksum of a meta page.
pub(super) fn fnv(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
