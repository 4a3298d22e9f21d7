//! Walking the keys of a range, from both ends if need be.
//!
//! Keys come in pages, short ones first, so memory is bounded by a page at each end, and who looks at the first key only does
//! not pay for a thousand. The values of a page are read together.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;

use super::effects::Writes;
use super::reads::Reads;
use super::snapshot::Snapshot;
use crate::error::Result;
use crate::table::{Direction, KeyMeta, KeyRange};
use crate::types::{Space, Value};

/// Keys of the first page and of the longest.
const PAGE_KEYS: (usize, usize) = (8, 1024);
/// Bytes of the values of a page, but for a single longer one.
const PAGE_BYTES: usize = 1 << 20;

/// Keys of a range with their values, in order; [`Iterator::rev`] walks down. Ends after an error.
#[derive(Debug)]
pub struct Iter<'t> {
    snapshot: Snapshot,
    /// What the transaction has changed itself.
    writes: Option<&'t Writes>,
    /// Where a serializable transaction keeps what it has read.
    reads: Option<&'t Mutex<Reads>>,
    /// What the caller has not been told of.
    untold: KeyRange,
    /// What is not fetched yet.
    rest: KeyRange,
    /// Fetched from the start, first key first.
    front: VecDeque<(Bytes, Bytes)>,
    /// Fetched from the end, last key first.
    back: VecDeque<(Bytes, Bytes)>,
    page_keys: usize,
}

impl<'t> Iter<'t> {
    pub(super) fn new(
        snapshot: Snapshot,
        range: KeyRange,
        writes: Option<&'t Writes>,
        reads: Option<&'t Mutex<Reads>>,
    ) -> Self {
        let (front, back) = (VecDeque::new(), VecDeque::new());
        Iter {
            snapshot,
            writes,
            reads,
            untold: range.clone(),
            rest: range,
            front,
            back,
            page_keys: PAGE_KEYS.0,
        }
    }

    fn take(&mut self, direction: Direction) -> Option<Result<(Bytes, Bytes)>> {
        loop {
            let (near, far) = match direction {
                Direction::Forward => (&mut self.front, &mut self.back),
                Direction::Backward => (&mut self.back, &mut self.front),
            };
            let found = near.pop_front().or_else(|| if self.rest.is_empty() { far.pop_back() } else { None });
            if found.is_some() || self.rest.is_empty() {
                self.tell(found.as_ref().map(|(key, _)| key), direction);
                return found.map(Ok);
            }
            if let Err(error) = self.fetch(direction) {
                self.tell(None, direction);
                self.rest = KeyRange::nothing();
                self.front.clear();
                self.back.clear();
                return Some(Err(error));
            }
        }
    }

    /// Notes that the caller knows all up to `key` now; without one, all there is.
    fn tell(&mut self, key: Option<&Bytes>, direction: Direction) {
        let Some(reads) = self.reads else { return };
        let (told, untold) = match key {
            Some(key) => (self.untold.up_to(key, direction), self.untold.after(key, direction)),
            None => (self.untold.clone(), KeyRange::nothing()),
        };
        self.untold = untold;
        reads.lock().add(told);
    }

    /// Fetches the next page from one end of the rest.
    fn fetch(&mut self, direction: Direction) -> Result<()> {
        let engine = &self.snapshot.db.sequencer().engine;
        let (view, revision) = (self.snapshot.view(), self.snapshot.revision);
        let mut found = Vec::new();
        let limit = self.page_keys;
        engine.noted(view.scan(Space::Kv, &self.rest, revision, direction, limit, &mut found))?;
        let is_last = found.len() < limit;
        let fitting = fitting(&found);
        let covered = if is_last && fitting == found.len() {
            std::mem::replace(&mut self.rest, KeyRange::nothing())
        } else {
            found.truncate(fitting);
            let last = &found.last().expect("a page that is not the last has keys").key;
            let covered = self.rest.up_to(last, direction);
            self.rest = self.rest.after(last, direction);
            covered
        };
        self.page_keys = (2 * limit).min(PAGE_KEYS.1);
        let page = self.with_own(self.with_values(found)?, &covered);
        match direction {
            Direction::Forward => self.front.extend(page),
            Direction::Backward => self.back.extend(page.into_iter().rev()),
        }
        Ok(())
    }

    /// The keys with their values, which are read together.
    fn with_values(&self, found: Vec<KeyMeta>) -> Result<BTreeMap<Bytes, Bytes>> {
        let values = found.iter().map(|meta| meta.value.as_ref().expect("a scan finds what exists"));
        let values = self.snapshot.db.sequencer().engine.values(values)?;
        Ok(found.into_iter().map(|meta| meta.key).zip(values).collect())
    }

    /// The page with the changes that the transaction has made in `covered`.
    fn with_own(&self, mut page: BTreeMap<Bytes, Bytes>, covered: &KeyRange) -> BTreeMap<Bytes, Bytes> {
        for (key, value) in self.writes.into_iter().flat_map(|writes| covered.within(writes)) {
            match value {
                Some(value) => page.insert(key.clone(), value.clone()),
                None => page.remove(key),
            };
        }
        page
    }
}

/// How many of the keys make a page.
fn fitting(found: &[KeyMeta]) -> usize {
    let mut bytes = 0;
    let fits = |meta: &&KeyMeta| {
        bytes += meta.value.as_ref().map_or(0, Value::len);
        bytes <= PAGE_BYTES
    };
    found.iter().take_while(fits).count().max(1).min(found.len())
}

impl Iterator for Iter<'_> {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.take(Direction::Forward)
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.take(Direction::Backward)
    }
}
