//! A read view over key-value pairs that were fetched from the replica sets that store them, for evaluating
//! requests that span sets.
//!
//! A read of data that is not fetched yet records a [`Need`] and returns nothing, so that one evaluation
//! discovers many needs. Its result is discarded, the missing data is fetched, and the evaluation is repeated
//! until nothing is missing.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use engine::KeyRange;
use parking_lot::Mutex;

use super::allowance::Allowance;
use super::view::{Row, RowValue, View};
use crate::types::Result;
use crate::types::sets::SentRow;

/// The revision at which to read: a past revision, or `None` for the view's current revision.
pub(crate) type When = Option<i64>;

/// The start and end of a [`KeyRange`].
type Bounds = (Bytes, Option<Bytes>);

/// The data that an evaluation needed and did not have.
#[derive(Debug, Default)]
pub(crate) struct Needs {
    /// The keys whose rows and values must be fetched, by revision.
    pub(crate) keys: BTreeMap<When, BTreeSet<Bytes>>,
    pub(crate) ranges: Vec<(When, KeyRange, Need)>,
}

/// The data needed from a key range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Count,
    /// The first rows up to this limit, without values.
    Rows(usize),
    /// Whether any key in the range has changed since the given past revision.
    Changed,
}

/// A read view over rows fetched from the replica sets that hold them. It records any data that a read needs
/// but that has not been fetched.
#[derive(Debug)]
pub(crate) struct Fetched {
    revision: i64,
    keys: BTreeMap<When, BTreeMap<Bytes, Option<Row>>>,
    counts: BTreeMap<(When, Bounds), i64>,
    /// For each revision and key range, whether the range has changed since that revision; an error if the
    /// revision is compacted.
    changed: BTreeMap<(When, Bounds), Result<bool>>,
    /// The fetched rows of each range, with the limit that they were fetched with.
    rows: BTreeMap<(When, Bounds), (usize, Vec<Row>)>,
    /// The key of each [`RowValue::Elsewhere`].
    slots: Vec<(When, Bytes)>,
    needs: Mutex<Needs>,
    /// Limits the total bytes of values fetched for ranges, including values that are needed only for a sort
    /// or a compare.
    allowance: Mutex<Allowance>,
}

impl Fetched {
    pub(crate) fn new(revision: i64, value_bytes_max: usize) -> Fetched {
        let (keys, counts, changed, rows, slots, needs) = Default::default();
        Fetched {
            revision,
            keys,
            counts,
            changed,
            rows,
            slots,
            needs,
            allowance: Mutex::new(Allowance::new(value_bytes_max)),
        }
    }

    /// Returns and clears the record of data that reads needed but did not find. `None` means that no data
    /// was missing since the last call, so the reads' results are valid.
    pub(crate) fn take_needs(&self) -> Option<Needs> {
        Some(std::mem::take(&mut *self.needs.lock()))
            .filter(|needs| !needs.keys.is_empty() || !needs.ranges.is_empty())
    }

    pub(crate) fn add_key(&mut self, when: When, key: Bytes, row: Option<SentRow>) {
        let row = row.map(|row| Row::sent(&row, RowValue::Memory(row.value.clone())));
        self.keys.entry(when).or_default().insert(key, row);
    }

    /// Replaces a key's newest row with one that was written after the fetch.
    pub(crate) fn patch(&mut self, key: Bytes, row: Option<Row>) {
        self.keys.entry(None).or_default().insert(key, row);
    }

    pub(crate) fn add_count(&mut self, when: When, keys: &KeyRange, count: i64) {
        self.counts.insert((when, bounds(keys)), count);
    }

    pub(crate) fn add_changed(&mut self, since: When, keys: &KeyRange, changed: Result<bool>) {
        self.changed.insert((since, bounds(keys)), changed);
    }

    pub(crate) fn add_rows(&mut self, when: When, keys: &KeyRange, limit: usize, rows: &[SentRow]) {
        let rows = rows.iter().map(|row| {
            self.slots.push((when, row.key.clone()));
            Row::sent(row, RowValue::Elsewhere { slot: self.slots.len() - 1, len: row.value_bytes })
        });
        self.rows.insert((when, bounds(keys)), (limit, rows.collect()));
    }

    fn when(&self, revision: i64) -> When {
        (revision < self.revision).then_some(revision)
    }

    fn key(&self, when: When, key: &[u8]) -> Option<Row> {
        let known = self.keys.get(&when).and_then(|keys| keys.get(key)).cloned();
        known.unwrap_or_else(|| {
            self.needs.lock().keys.entry(when).or_default().insert(Bytes::copy_from_slice(key));
            None
        })
    }

    fn need(&self, when: When, keys: &KeyRange, need: Need) {
        let (need, mut needs) = ((when, keys.clone(), need), self.needs.lock());
        if !needs.ranges.contains(&need) {
            needs.ranges.push(need);
        }
    }
}

impl View for Fetched {
    fn revision(&self) -> i64 {
        self.revision
    }

    fn get(&self, key: &[u8], revision: i64) -> Result<Option<Row>> {
        Ok(self.key(self.when(revision), key))
    }

    fn rows(&self, range: &KeyRange, revision: i64, limit: usize, out: &mut Vec<Row>) -> Result<()> {
        let when = self.when(revision);
        match self.rows.get(&(when, bounds(range))) {
            Some((fetched, rows)) if *fetched >= limit || rows.len() < *fetched => {
                out.extend(rows.iter().take(limit).cloned());
            }
            _ => self.need(when, range, Need::Rows(limit)),
        }
        Ok(())
    }

    fn count(&self, range: &KeyRange, revision: i64) -> Result<i64> {
        let when = self.when(revision);
        Ok(self.counts.get(&(when, bounds(range))).copied().unwrap_or_else(|| {
            self.need(when, range, Need::Count);
            0
        }))
    }

    fn has_changed(&self, range: &KeyRange, since: i64) -> Result<bool> {
        let when @ Some(_) = self.when(since) else { return Ok(false) };
        self.changed.get(&(when, bounds(range))).cloned().unwrap_or_else(|| {
            self.need(when, range, Need::Changed);
            Ok(false)
        })
    }

    fn load(&self, value: &RowValue) -> Result<Bytes> {
        match value {
            RowValue::Memory(bytes) => Ok(bytes.clone()),
            RowValue::Elsewhere { slot, .. } => {
                let (when, key) = &self.slots[*slot];
                let is_charged = self.keys.get(when).is_some_and(|keys| keys.contains_key(key))
                    || self.needs.lock().keys.get(when).is_some_and(|keys| keys.contains(key));
                if !is_charged {
                    self.allowance.lock().charge([value.len()])?;
                }
                self.key(*when, key).map_or(Ok(Bytes::new()), |row| self.load(&row.value))
            }
            RowValue::Stored(_) => unreachable!("no fetched row points into the engine"),
        }
    }

    fn load_all(&self, rows: &[Row]) -> Result<Vec<Bytes>> {
        rows.iter().map(|row| self.load(&row.value)).collect()
    }
}

fn bounds(keys: &KeyRange) -> Bounds {
    (keys.start.clone(), keys.end.clone())
}
