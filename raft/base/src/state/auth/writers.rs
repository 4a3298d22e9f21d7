//! An index for checking whether every user that may write a key may also read a range around it. It stores
//! the widest such range for each key, so the check is one search instead of a scan of all users.
//!
//! The bounds of all permissions divide the keys into CELLS, numbered in order. No user's access changes
//! within a cell.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use engine::KeyRange;

use super::permissions::Intervals;

/// Maps each key to the key range around it that all its writers may read. It uses only two allocations, so
/// that dropping it is cheap for a serving thread.
#[derive(Debug, Default)]
pub(super) struct Writers {
    /// The first keys of all cells, concatenated.
    starts: Vec<u8>,
    /// The cells: consecutive key intervals within which no user's access changes. The first starts at the
    /// empty key.
    cells: Vec<Cell>,
}

#[derive(Debug)]
struct Cell {
    /// The position of the cell's first key in `starts`.
    start: Range<usize>,
    /// The range of cells around this cell that every writer of this cell may read.
    readable: Range<usize>,
}

/// A range of cells that one user may write, and the enclosing range that the user may read (`0..0` if there
/// is none).
struct Span {
    written: Range<usize>,
    readable: Range<usize>,
}

impl Writers {
    pub(super) fn new(users: &[Intervals]) -> Writers {
        let mut bounds: Vec<&[u8]> = vec![b""];
        for keys in users.iter().flat_map(|user| user.read.iter().chain(&user.write)) {
            bounds.push(&keys.start);
            bounds.extend(keys.end.as_deref());
        }
        bounds.sort_unstable();
        bounds.dedup();
        let mut spans: Vec<Span> = users.iter().flat_map(|user| spans_of(user, &bounds)).collect();
        spans.sort_unstable_by_key(|span| span.written.start);
        let mut spans = spans.into_iter().peekable();

        // The readable bounds of the spans so far, tightest first, each with the cell at which its span ends.
        let (mut lower, mut upper) = (BinaryHeap::new(), BinaryHeap::new());
        let mut writers = Writers::default();
        for (cell, key) in bounds.iter().enumerate() {
            while let Some(span) = spans.next_if(|span| span.written.start == cell) {
                lower.push((span.readable.start, span.written.end));
                upper.push((Reverse(span.readable.end), span.written.end));
            }
            let first = tightest(&mut lower, cell).unwrap_or(0);
            let end = tightest(&mut upper, cell).map_or(bounds.len(), |Reverse(end)| end);
            let offset = writers.starts.len();
            writers.starts.extend_from_slice(key);
            writers.cells.push(Cell { start: offset..offset + key.len(), readable: first..end });
        }
        writers
    }

    /// Whether every user that may write `key` may read all keys from `start` to `end`, which include `key`.
    pub(super) fn may_read(&self, key: &[u8], start: &[u8], end: Option<&[u8]>) -> bool {
        let start_of = |cell: &Cell| &self.starts[cell.start.clone()];
        let readable = &self.cells[self.cells.partition_point(|cell| start_of(cell) <= key) - 1].readable;
        start_of(&self.cells[readable.start]) <= start
            && self.cells.get(readable.end).is_none_or(|next| end.is_some_and(|end| end <= start_of(next)))
    }
}

fn spans_of(user: &Intervals, bounds: &[&[u8]]) -> Vec<Span> {
    let cell = |key: &[u8]| bounds.partition_point(|bound| *bound < key);
    let cells = |keys: &KeyRange| cell(&keys.start)..keys.end.as_deref().map_or(bounds.len(), cell);
    let read: Vec<_> = user.read.iter().map(cells).filter(|cells| !cells.is_empty()).collect();
    let mut spans = Vec::new();
    for mut rest in user.write.iter().map(cells) {
        while !rest.is_empty() {
            let (end, readable) = match read.get(read.partition_point(|read| read.end <= rest.start)) {
                Some(around) if around.start <= rest.start => (around.end, around.clone()),
                Some(next) => (next.start, 0..0),
                None => (rest.end, 0..0),
            };
            spans.push(Span { written: rest.start..end.min(rest.end), readable });
            rest.start = end;
        }
    }
    spans
}

/// The greatest bound in the heap whose span includes `cell`; each entry is a bound and the end of its span.
/// Pops ended spans off the top.
fn tightest<T: Ord + Copy>(bounds: &mut BinaryHeap<(T, usize)>, cell: usize) -> Option<T> {
    while bounds.peek()?.1 <= cell {
        bounds.pop();
    }
    bounds.peek().map(|(bound, _)| *bound)
}
