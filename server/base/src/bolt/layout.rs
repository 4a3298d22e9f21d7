//! Computes the page layout of a B+tree from its keys and value lengths, then writes its pages.
//!
//! INVARIANTS
//! * The written items have the keys and lengths that were planned, in the same order.
//! * Every branch has at least two children; it takes overflow pages if their keys need them. bbolt panics
//!   when it rebalances below a branch with one child. The minimum of two also makes each level at most half
//!   as wide as the one below, so the tree ends in one root.
//! * Every leaf but the last is at most an eighth padding.

use std::convert::Infallible;

use super::{HEAD_BYTES, ITEM_BYTES, Kind, PAGE_BYTES, head};

const BRANCH_CHILDREN_MIN: usize = 2;
/// A leaf takes overflow pages for further items while more than one in this many of its bytes would be padding.
/// So it has at most this many pages, apart from those of its last item.
const PADDING_PART: usize = 8;

/// Groups the items of a tree into leaves, given their keys and value lengths.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    leaves: Vec<Leaf>,
    /// The first key of each leaf, concatenated.
    keys: Vec<u8>,
    /// Number of bytes used in the last leaf, including its page header.
    filled: usize,
}

#[derive(Debug, Clone, Copy)]
struct Leaf {
    /// The offset in `Plan::keys` at which the leaf's first key ends.
    key_end: usize,
    items: u16,
    pages: u32,
}

impl Plan {
    /// Adds the next item. Keys must ascend.
    pub fn add(&mut self, key: &[u8], value_len: usize) {
        let len = ITEM_BYTES + key.len() + value_len;
        let bytes = self.filled.next_multiple_of(PAGE_BYTES);
        let padding = bytes - self.filled;
        if len > padding && padding * PADDING_PART <= bytes {
            self.filled = HEAD_BYTES;
            self.keys.extend_from_slice(key);
            self.leaves.push(Leaf { key_end: self.keys.len(), items: 0, pages: 0 });
        }
        self.filled += len;
        let leaf = self.leaves.last_mut().expect("the first item starts a leaf");
        leaf.items += 1;
        leaf.pages = u32::try_from(self.filled.div_ceil(PAGE_BYTES)).expect("an item of less than 16 TiB");
    }

    /// Assigns page numbers, starting at `first`.
    pub(crate) fn place(mut self, first: u64) -> Layout {
        if self.leaves.is_empty() {
            self.leaves.push(Leaf { key_end: 0, items: 0, pages: 1 });
        }
        let mut layout = Layout { plan: self, first, branches: Vec::new() };
        let mut below = layout.plan.leaves.len();
        while below > 1 {
            let row = layout.branch_row();
            below = row.len();
            layout.branches.push(row);
        }
        layout
    }
}

/// A tree with assigned page numbers: first the leaves, then each level of branches, the root last.
#[derive(Debug, Clone)]
pub struct Layout {
    plan: Plan,
    first: u64,
    /// The levels of branches, lowest first.
    branches: Vec<Vec<Branch>>,
}

#[derive(Debug, Clone, Copy)]
struct Branch {
    /// The exclusive end index of this branch's children in the level below.
    children_end: usize,
    /// The number of pages that this branch occupies, including overflow pages.
    pages: usize,
}

/// A branch's reference to a child: the child's first key and its page number.
type Child<'a> = (&'a [u8], u64);

impl Layout {
    /// The number of the tree's first page.
    pub fn first(&self) -> u64 {
        self.first
    }

    /// How many leaves there are.
    pub fn leaves(&self) -> usize {
        self.plan.leaves.len()
    }

    /// The number of items in a leaf.
    pub fn items(&self, leaf: usize) -> usize {
        usize::from(self.plan.leaves[leaf].items)
    }

    /// The length of a leaf with its overflow pages, bytes.
    pub fn bytes(&self, leaf: usize) -> usize {
        self.plan.leaves[leaf].pages as usize * PAGE_BYTES
    }

    /// The number of the page that follows a leaf which starts at `page`.
    pub fn page_after(&self, leaf: usize, page: u64) -> u64 {
        page + u64::from(self.plan.leaves[leaf].pages)
    }

    /// The page number after the tree's last page.
    pub(crate) fn end(&self) -> u64 {
        self.leaves_end() + self.branches.iter().flatten().map(|branch| branch.pages as u64).sum::<u64>()
    }

    /// The page number of the tree's root.
    pub(crate) fn root(&self) -> u64 {
        self.branches.last().map_or(self.first, |top| self.end() - top[0].pages as u64)
    }

    /// Appends leaf `at`, which starts at page `page`. `lens` has the lengths of each item's key and value, and
    /// `put_items` appends those keys and values in turn.
    ///
    /// # Errors
    /// That of `put_items`.
    ///
    /// # Panics
    /// If the items are not those that were planned.
    pub fn write_leaf<E>(
        &self,
        (at, page): (usize, u64),
        lens: impl ExactSizeIterator<Item = (usize, usize)>,
        put_items: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
        out: &mut Vec<u8>,
    ) -> Result<(), E> {
        let Leaf { items, pages, .. } = self.plan.leaves[at];
        assert_eq!(lens.len(), usize::from(items), "another number of items than planned");
        let begin = out.len();
        out.extend_from_slice(&head(page, Kind::Leaf, lens.len(), pages as usize - 1));
        let bytes = write_item_heads(0, lens, out);
        put_items(out)?;
        assert_eq!(out.len() - begin, HEAD_BYTES + bytes, "bytes that were written and announced");
        fill(begin, pages as usize, out);
        Ok(())
    }

    /// Appends all leaves, whose `items` are in memory.
    pub(super) fn write_leaves(&self, mut items: &[(Vec<u8>, Vec<u8>)], out: &mut Vec<u8>) {
        let mut page = self.first;
        for leaf in 0..self.leaves() {
            let own = items.split_off(..self.items(leaf)).expect("as many items as planned");
            let lens = own.iter().map(|(key, value)| (key.len(), value.len()));
            let put_items = |out: &mut Vec<u8>| {
                own.iter().flat_map(|(key, value)| [key, value]).for_each(|part| out.extend_from_slice(part));
                Ok::<_, Infallible>(())
            };
            let Ok(()) = self.write_leaf((leaf, page), lens, put_items, out);
            page = self.page_after(leaf, page);
        }
    }

    /// Appends all branch pages.
    pub(crate) fn write_branches(&self, out: &mut Vec<u8>) {
        let mut page = self.leaves_end();
        for row in 0..self.branches.len() {
            let children = self.children(row);
            let mut from = 0;
            for &Branch { children_end, pages } in &self.branches[row] {
                let begin = out.len();
                let children = &children[from..children_end];
                out.extend_from_slice(&head(page, Kind::Branch, children.len(), pages - 1));
                let mut at = children.len() * ITEM_BYTES;
                for (n, (key, child)) in children.iter().enumerate() {
                    out.extend_from_slice(&offset(at - n * ITEM_BYTES));
                    out.extend_from_slice(&offset(key.len()));
                    out.extend_from_slice(&child.to_le_bytes());
                    at += key.len();
                }
                children.iter().for_each(|(key, _)| out.extend_from_slice(key));
                fill(begin, pages, out);
                page += pages as u64;
                from = children_end;
            }
        }
    }

    /// The page number after the last leaf.
    fn leaves_end(&self) -> u64 {
        self.first + self.plan.leaves.iter().map(|leaf| u64::from(leaf.pages)).sum::<u64>()
    }

    /// Builds the next level of branches above the top level, which has at least two pages.
    fn branch_row(&self) -> Vec<Branch> {
        let children = self.children(self.branches.len());
        let bytes = |(key, _): &Child<'_>| ITEM_BYTES + key.len();
        let (mut row, mut rest) = (Vec::new(), &children[..]);
        while !rest.is_empty() {
            let mut filled = HEAD_BYTES;
            let fitting = rest.iter().take_while(|child| {
                filled += bytes(child);
                filled <= PAGE_BYTES
            });
            let mut count = fitting.count().max(BRANCH_CHILDREN_MIN);
            if rest.len() == count + 1 {
                // One child would be left over: leave it a sibling if this branch can spare one, else take it
                // too.
                count = if count > BRANCH_CHILDREN_MIN { count - 1 } else { count + 1 };
            }
            let (taken, behind) = rest.split_at(count);
            let pages = (HEAD_BYTES + taken.iter().map(bytes).sum::<usize>()).div_ceil(PAGE_BYTES);
            row.push(Branch { children_end: children.len() - behind.len(), pages });
            rest = behind;
        }
        row
    }

    /// The children of the branches at level `row`.
    fn children(&self, row: usize) -> Vec<Child<'_>> {
        let mut page = self.first;
        let mut begin = 0;
        let mut children: Vec<Child<'_>> = Vec::with_capacity(self.plan.leaves.len());
        for leaf in &self.plan.leaves {
            children.push((&self.plan.keys[begin..leaf.key_end], page));
            (begin, page) = (leaf.key_end, page + u64::from(leaf.pages));
        }
        for branches in &self.branches[..row] {
            let mut from = 0;
            let mut above = Vec::with_capacity(branches.len());
            for branch in branches {
                above.push((children[from].0, page));
                (from, page) = (branch.children_end, page + branch.pages as u64);
            }
            children = above;
        }
        children
    }
}

/// Writes the headers of a leaf's items, from the lengths of their keys and values. Returns the length of those
/// headers, keys and values.
pub(super) fn write_item_heads(
    flags: u32,
    lens: impl ExactSizeIterator<Item = (usize, usize)>,
    out: &mut Vec<u8>,
) -> usize {
    let mut at = lens.len() * ITEM_BYTES;
    for (n, (key, value)) in lens.enumerate() {
        let head = [flags.to_le_bytes(), offset(at - n * ITEM_BYTES), offset(key), offset(value)];
        out.extend_from_slice(head.as_flattened());
        at += key + value;
    }
    at
}

/// Pads the bytes written since `begin` with zeros to `pages` whole pages.
///
/// # Panics
/// If more than `pages` pages were written since `begin`.
pub(super) fn fill(begin: usize, pages: usize, out: &mut Vec<u8>) {
    let end = begin + pages * PAGE_BYTES;
    assert!(out.len() <= end, "a page is longer than planned");
    out.resize(end, 0);
}

fn offset(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("an item of less than 4 GiB").to_le_bytes()
}
