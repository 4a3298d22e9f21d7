//! Reads the items of a bbolt file in key order.
//!
//! Nothing in it is trusted: every length and page number is checked against the file, and errors name the
//! page.
//!
//! LIMITS. A walk of a bucket visits each page at most once, so it reads and returns no more bytes than the
//! file has. A cycle, a shared subtree or overlapping pages are rejected at the first repeated page. See also
//! [`DEPTH_MAX`], [`BRANCH_BYTES_MAX`] and [`LEAF_BYTES_MAX`].

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::disk::File;

use super::file::{MAGIC, VERSION, fnv};
use super::{HEAD_BYTES, ITEM_BYTES, Kind};

/// Minimum accepted bbolt page size, in bytes.
const PAGE_BYTES_MIN: u64 = 1024;
/// Maximum accepted bbolt page size, in bytes.
const PAGE_BYTES_MAX: u64 = 64 * 1024;
/// Maximum size in bytes of a leaf with its overflow pages. It leaves room for etcd's largest request.
const LEAF_BYTES_MAX: u64 = 1 << 30;
/// Maximum size in bytes of a branch with its overflow pages. Real branches are smaller: bbolt splits an
/// oversized branch once it has more than four keys, and a key is at most 32 KiB.
const BRANCH_BYTES_MAX: u64 = 16 << 20;
/// Maximum depth of a tree, including the leaves. A terabyte of etcd's keys needs six levels.
const DEPTH_MAX: usize = 32;
/// Number of bytes that are used at the start of a meta page.
const META_BYTES: u64 = 80;

/// Why a file cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// An I/O error.
    #[error("read failed: {0}")]
    Io(String),
    /// The file has no valid bbolt meta page.
    #[error("not an etcd database: {0}")]
    Foreign(&'static str),
    /// A corrupt page.
    #[error("page {page} is corrupt: {reason}")]
    Damaged {
        /// The page number.
        page: u64,
        /// A description of the corruption.
        reason: &'static str,
    },
}

type Result<T> = std::result::Result<T, ReadError>;

#[derive(Clone)]
pub struct Reader {
    file: Arc<dyn File>,
    page_bytes: u64,
    pages: u64,
    root: u64,
}

impl Reader {
    /// Opens a database in the first `len` bytes of `file`.
    ///
    /// # Errors
    /// `ReadError::Foreign` if neither meta page is intact.
    pub fn open(file: Arc<dyn File>, len: u64) -> Result<Reader> {
        let first = Meta::read(&file, len, 0)?;
        // The second copy is on page 1. Other offsets hold users' values, which may look like a meta page:
        // they are tried only if the first copy is corrupt, so that the page size is unknown.
        let sizes = match first {
            Ok(first) => first.page_bytes..=first.page_bytes,
            Err(_) => PAGE_BYTES_MIN..=PAGE_BYTES_MAX,
        };
        let mut newest = first;
        for size in (0..=PAGE_BYTES_MAX.ilog2()).map(|bits| 1 << bits).filter(|size| sizes.contains(size)) {
            if let Ok(second) = Meta::read(&file, len, size)?
                && second.page_bytes == size
            {
                if !first.is_ok_and(|first| first.transaction >= second.transaction) {
                    newest = Ok(second);
                }
                break;
            }
        }
        let Meta { page_bytes, pages, root, .. } = newest.map_err(ReadError::Foreign)?;
        Ok(Reader { file, page_bytes, pages: pages.min(len / page_bytes), root })
    }

    /// The names of all buckets.
    ///
    /// # Errors
    /// [`ReadError::Damaged`], [`ReadError::Io`].
    pub(crate) fn buckets(&self) -> Result<Vec<Vec<u8>>> {
        let (mut buckets, mut names) = (self.items(self.root), Vec::new());
        while let Some((name, _)) = buckets.next_item()? {
            names.push(name);
        }
        Ok(names)
    }

    /// The items of a bucket; `None` if it does not exist.
    ///
    /// # Errors
    /// [`ReadError::Damaged`], [`ReadError::Io`].
    pub(crate) fn bucket(&self, name: &str) -> Result<Option<Items>> {
        let mut buckets = self.items(self.root);
        while let Some((key, value)) = buckets.next_item()? {
            if key != name.as_bytes() {
                continue;
            }
            if value.len() < 16 {
                return Err(ReadError::Damaged { page: self.root, reason: "bucket has no root" });
            }
            let root = number::<8>(&value, 0);
            // A small bucket is inline: its page follows the bucket header in the value.
            return if root == 0 {
                let page = Page::new(self.root, value[16..].to_vec())?;
                if page.kind != Kind::Leaf {
                    return Err(ReadError::Damaged {
                        page: self.root,
                        reason: "an inline bucket is not a leaf",
                    });
                }
                Ok(Some(Items { next: None, path: vec![page], ..self.items(root) }))
            } else {
                Ok(Some(self.items(root)))
            };
        }
        Ok(None)
    }

    fn items(&self, root: u64) -> Items {
        Items { reader: self.clone(), next: Some(root), path: Vec::new(), visited: Visited::default() }
    }

    fn page(&self, number_of: u64, visited: &mut Visited) -> Result<Page> {
        let damaged = |reason| ReadError::Damaged { page: number_of, reason };
        if number_of >= self.pages {
            return Err(damaged("it is beyond the end of the file"));
        }
        let head = read(&self.file, number_of * self.page_bytes, HEAD_BYTES as u64)?;
        if number::<8>(&head, 0) != number_of {
            return Err(damaged("page number mismatch"));
        }
        let behind = number::<4>(&head, 12);
        let bytes = (behind + 1).saturating_mul(self.page_bytes);
        if number_of + behind >= self.pages {
            return Err(damaged("it extends beyond the end of the file"));
        }
        match kind_of(&head).map_err(damaged)? {
            Kind::Branch if bytes > BRANCH_BYTES_MAX => {
                return Err(damaged("a branch exceeds the limit of 16 MiB"));
            }
            Kind::Leaf if bytes > LEAF_BYTES_MAX => return Err(damaged("a leaf exceeds the limit of 1 GiB")),
            _ => {}
        }
        if !(number_of..=number_of + behind).all(|page| visited.insert(page)) {
            return Err(damaged("it is referenced twice, or overlaps another page"));
        }
        Page::new(number_of, read(&self.file, number_of * self.page_bytes, bytes)?)
    }
}

/// One of the file's two meta pages.
#[derive(Clone, Copy)]
struct Meta {
    page_bytes: u64,
    pages: u64,
    root: u64,
    transaction: u64,
}

impl Meta {
    /// Reads the meta page at byte `at` of a file of `len` bytes. The inner error says why it is invalid.
    fn read(file: &Arc<dyn File>, len: u64, at: u64) -> Result<std::result::Result<Meta, &'static str>> {
        if at + META_BYTES > len {
            return Ok(Err("file is too short"));
        }
        let bytes = read(file, at, META_BYTES)?;
        let meta = &bytes[HEAD_BYTES..];
        let page_bytes = number::<4>(meta, 8);
        Ok(if number::<4>(meta, 0) != u64::from(MAGIC) {
            Err("not a bbolt file")
        } else if number::<4>(meta, 4) != u64::from(VERSION) || number::<8>(meta, 56) != fnv(&meta[..56]) {
            Err("meta page is corrupt or has an unsupported version")
        } else if !page_bytes.is_power_of_two() || !(PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&page_bytes) {
            Err("page size is not a power of two from 1 to 64 KiB")
        } else {
            let (root, pages, transaction) =
                (number::<8>(meta, 16), number::<8>(meta, 40), number::<8>(meta, 48));
            Ok(Meta { page_bytes, pages, root, transaction })
        })
    }
}

/// A page on the path from the root to the next item.
struct Page {
    number: u64,
    /// Branch or leaf.
    kind: Kind,
    bytes: Vec<u8>,
    /// The number of items in the page. Their headers fit into `bytes`.
    items: usize,
    /// Index of the next item.
    at: usize,
    /// Number of page bytes left for the keys and values of the unread items. Exceeding it means that items
    /// overlap.
    room: usize,
}

impl Page {
    fn new(number_of: u64, bytes: Vec<u8>) -> Result<Page> {
        let damaged = |reason| ReadError::Damaged { page: number_of, reason };
        if bytes.len() < HEAD_BYTES {
            return Err(damaged("it is shorter than a page header"));
        }
        let (kind, items) = (kind_of(&bytes).map_err(damaged)?, number::<2>(&bytes, 10) as usize);
        if kind == Kind::Branch && items == 0 {
            return Err(damaged("a branch has no children"));
        }
        let room = bytes.len().checked_sub(HEAD_BYTES + items * ITEM_BYTES);
        let room = room.ok_or(damaged("its items exceed the page size"))?;
        Ok(Page { number: number_of, kind, bytes, items, at: 0, room })
    }
}

/// The kind of a page of a tree, from its header.
fn kind_of(head: &[u8]) -> std::result::Result<Kind, &'static str> {
    let kind = [Kind::Branch, Kind::Leaf].into_iter().find(|kind| *kind as u64 == number::<2>(head, 8));
    kind.ok_or("it is neither branch nor leaf")
}

/// A sparse bitmap of page numbers: it grows with the pages that were read, not with the size that a file
/// claims.
#[derive(Default)]
struct Visited(BTreeMap<u64, u64>);

impl Visited {
    /// Adds a page; false if it was there already.
    fn insert(&mut self, page: u64) -> bool {
        let (word, bit) = (self.0.entry(page / 64).or_default(), 1 << (page % 64));
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }
}

/// The items of a bucket, in the order of their keys.
pub(crate) struct Items {
    reader: Reader,
    /// The next page to read.
    next: Option<u64>,
    /// The pages from the root to the current leaf.
    path: Vec<Page>,
    visited: Visited,
}

impl Items {
    /// The next key and its value.
    ///
    /// # Errors
    /// [`ReadError::Damaged`], [`ReadError::Io`].
    pub(crate) fn next_item(&mut self) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        loop {
            if let Some(page) = self.next.take() {
                if self.path.len() >= DEPTH_MAX {
                    return Err(ReadError::Damaged {
                        page,
                        reason: "the tree exceeds the limit of 32 levels",
                    });
                }
                self.path.push(self.reader.page(page, &mut self.visited)?);
            }
            let Some(page) = self.path.last_mut() else { return Ok(None) };
            let (number_of, bytes) = (page.number, &page.bytes);
            let damaged = |reason| ReadError::Damaged { page: number_of, reason };
            if page.at >= page.items {
                self.path.pop();
                continue;
            }
            let item = HEAD_BYTES + page.at * ITEM_BYTES;
            page.at += 1;
            if page.kind == Kind::Branch {
                self.next = Some(number::<8>(bytes, item + 8));
                continue;
            }
            let place = |at: usize, len: u64| {
                let end = at.checked_add(usize::try_from(len).ok()?)?;
                bytes.get(at..end)
            };
            let key_at = item + number::<4>(bytes, item + 4) as usize;
            let key = place(key_at, number::<4>(bytes, item + 8));
            let value = key.and_then(|key| place(key_at + key.len(), number::<4>(bytes, item + 12)));
            let (Some(key), Some(value)) = (key, value) else {
                return Err(damaged("an item extends beyond the page"));
            };
            page.room = page.room.checked_sub(key.len() + value.len()).ok_or(damaged("its items overlap"))?;
            return Ok(Some((key.to_vec(), value.to_vec())));
        }
    }
}

fn read(file: &Arc<dyn File>, at: u64, len: u64) -> Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(len).expect("at most 1 GiB")];
    file.read_at(at, &mut bytes).map_err(|error| ReadError::Io(error.to_string()))?;
    Ok(bytes)
}

/// Reads the little-endian integer of `N` bytes at offset `at`.
fn number<const N: usize>(bytes: &[u8], at: usize) -> u64 {
    let mut number = [0; 8];
    number[..N].copy_from_slice(&bytes[at..at + N]);
    u64::from_le_bytes(number)
}

#[cfg(test)]
mod tests;
