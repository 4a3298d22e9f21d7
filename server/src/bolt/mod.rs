//! bbolt's file format: what etcd keeps its database in, and what backups of it are.
//!
//! A file is written once, from front to back, and its first page names the last. So a tree is planned before it is
//! written: [`Plan`] hears how long each item will be, [`Layout`] knows where each page will stand.
//!
//! LAYOUT, in pages of 4 KiB and little endian: two copies of `meta`, a free list (empty), the planned tree, the trees of
//! the other buckets, and last the leaf that names all buckets. An item longer than a page has a leaf of its own that goes
//! on over the pages behind it; so does a branch with long keys.
//!
//! SOURCE: go.etcd.io/bbolt, internal/common (page.go, meta.go, bucket.go), version 2 of the format.

mod file;
#[cfg(test)]
mod fuzz;
mod layout;
mod reader;
#[cfg(test)]
mod writer_tests;

pub(crate) use file::{Bucket, Database};
pub(crate) use layout::{Layout, Plan};
pub(crate) use reader::{Items, ReadError, Reader};

/// Bytes of a page.
pub(crate) const PAGE_BYTES: usize = 4096;
/// Longest key that bbolt accepts, bytes.
pub(crate) const KEY_BYTES_MAX: usize = 32_768;
/// Bytes before the items of a page.
const HEAD_BYTES: usize = 16;
/// Bytes that an item has beside its key and value.
const ITEM_BYTES: usize = 16;

/// What a page is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Branch = 0x01,
    Leaf = 0x02,
    Meta = 0x04,
    FreeList = 0x10,
}

/// The head of page `id`, which goes on over `overflow` pages behind it.
fn head(id: u64, kind: Kind, items: usize, overflow: usize) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[..8].copy_from_slice(&id.to_le_bytes());
    head[8..10].copy_from_slice(&(kind as u16).to_le_bytes());
    head[10..12].copy_from_slice(&u16::try_from(items).expect("a page has few items").to_le_bytes());
    let overflow = u32::try_from(overflow).expect("an item of less than 16 TiB");
    head[12..].copy_from_slice(&overflow.to_le_bytes());
    head
}
