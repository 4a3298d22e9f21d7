//! Reads and writes bbolt's file format, which etcd uses for its database and snapshots.
//!
//! A file is written sequentially, but its first page refers to its last. So a tree is laid out before it is
//! written: [`Plan`] collects the length of each item, and [`Layout`] assigns the page numbers.
//!
//! LAYOUT (4 KiB pages, little-endian): two copies of `meta`, an empty free list, the planned tree, the trees
//! of the other buckets, and the root leaf that lists all buckets. A leaf with long items has overflow
//! pages, and so has a branch with long keys.
//!
//! SOURCE: go.etcd.io/bbolt, internal/common (page.go, meta.go, bucket.go), version 2 of the format.

mod file;
#[cfg(test)]
mod fuzz;
mod layout;
mod reader;
#[cfg(test)]
mod writer_tests;

pub use file::{Bucket, Database};
pub use layout::{Layout, Plan};
pub use reader::Reader;
pub(crate) use reader::{Items, ReadError};

/// The page size.
pub(crate) const PAGE_BYTES: usize = 4096;
/// Longest key that bbolt accepts, bytes.
pub const KEY_BYTES_MAX: usize = 32_768;
/// Length of a page header.
const HEAD_BYTES: usize = 16;
/// Length of an item's header.
const ITEM_BYTES: usize = 16;

/// The type in a page header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Branch = 0x01,
    Leaf = 0x02,
    Meta = 0x04,
    FreeList = 0x10,
}

/// Encodes the header of page `id`, which is followed by `overflow` overflow pages.
fn head(id: u64, kind: Kind, items: usize, overflow: usize) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[..8].copy_from_slice(&id.to_le_bytes());
    head[8..10].copy_from_slice(&(kind as u16).to_le_bytes());
    head[10..12].copy_from_slice(&u16::try_from(items).expect("a page has few items").to_le_bytes());
    let overflow = u32::try_from(overflow).expect("an item of less than 16 TiB");
    head[12..].copy_from_slice(&overflow.to_le_bytes());
    head
}
