//! Tracks the live bytes and keys under each prefix quota of the admission policy, as applied.
//!
//! Usage is not persisted. A member counts a prefix by scanning the index in steps, at startup and when a
//! quota is added. A CURSOR marks the scan's progress. The state machine adds the changes of keys before the
//! cursor, which costs a lookup for each update or deletion under a quota. Keys from the cursor on are left
//! to the scan.
//!
//! The state machine does not wait for the disk. If its lookup misses the caches, it assumes a size for the old
//! value, and queues the key as [`Unread`]. The counting task corrects the usage, which is inexact until then.
//!
//! Each other replica set that owns a part of a prefix contributes a SHARE: the usage that it last reported.
//!
//! INVARIANT: once a quota has no unread keys, its locally counted usage is exactly the size of this set's keys
//! before the cursor, in the engine's newest revision.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Add, Sub};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engine::{Caches, Engine, KeyRange, Space, Value, Write};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sorted::VecMap;
use tokio::sync::Notify;

use super::disk_reads::PROBES_MAX;
use crate::state::Placement;
use crate::types::policy::{Quota, QuotaUsage};
use crate::types::sets::SetId;

/// Maximum number of unread keys of all quotas. Beyond it, a quota's count starts again.
const UNREAD_MAX: usize = 65_536;

/// A key count and a byte count, either as a total or as a delta.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Size {
    /// Bytes of keys and values.
    pub bytes: i64,
    pub keys: i64,
}

/// One replica set's usage of a prefix quota. The order of the fields is their encoding.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Share {
    /// `size` includes exactly the changes up to this revision.
    pub revision: i64,
    /// `size` includes at least the moves up to this epoch.
    epoch: u32,
    pub size: Size,
    /// Whether `size` is complete. It is `false` while the set is still counting its keys, or does not
    /// respond.
    is_exact: bool,
}

/// The quota usage of each other replica set that owns part of a prefix; `None` for a set that has not
/// responded yet.
pub type Shares = VecMap<SetId, Option<Share>>;

/// A changed key whose previous size is not known yet.
#[derive(Clone)]
pub struct Unread {
    /// Unique among all unread keys.
    number: u64,
    key: Bytes,
    /// The revision before the change.
    revision: i64,
    /// Whether the key moved to another set, which does not take a revision.
    is_transfer: bool,
    /// The size that was subtracted from the usage in place of the previous size.
    assumed: Size,
}

impl Unread {
    /// Looks up the key's previous size; `None` if it is compacted or corrupt. Blocks on the disk.
    pub fn read(&self, engine: &Engine) -> Option<Size> {
        let meta = if self.is_transfer {
            engine.keys_before_transfers(&KeyRange::single(&self.key), self.revision, 1).ok()?.pop()
        } else {
            engine.get(Space::Kv, &self.key, self.revision).ok()?
        };
        Some(Size::of(&self.key, Some(meta?.value?.len())))
    }
}

/// The usage of each prefix quota.
#[derive(Default)]
pub struct Usage {
    /// Whether there is a quota. Checked by every write.
    is_active: AtomicBool,
    table: Mutex<Table>,
    uncounted: Notify,
}

#[derive(Default)]
struct Table {
    /// The usage of each quota, by prefix.
    entries: Vec<Entry>,
    /// The index of the first entry whose keys may not all be counted yet.
    first_uncounted: usize,
    /// The revision of the last writes that were added. The engine reaches it a moment later.
    revision: i64,
    /// The number for the next [`Unread`].
    next_unread: u64,
}

struct Entry {
    quota: Quota,
    /// The entry with the longest prefix that encloses this one.
    parent: Option<usize>,
    size: Size,
    /// The key at which counting continues; `None` once all keys are counted.
    cursor: Option<Bytes>,
    /// The keys for which `size` awaits a correction, oldest first.
    unread: VecDeque<Unread>,
    shares: Shares,
    /// Whether several sets own a part of the prefix.
    spans_sets: bool,
}

/// The keys with a prefix.
pub fn keys_under(prefix: &str) -> KeyRange {
    // The last byte of UTF-8 is below 0xff.
    let end = prefix.as_bytes().split_last().map(|(last, head)| Bytes::from([head, &[last + 1]].concat()));
    KeyRange { start: Bytes::copy_from_slice(prefix.as_bytes()), end }
}

impl Size {
    /// The size of one key with a value of `value_bytes`; zero for `None`, which means that the key does not
    /// exist.
    pub fn of(key: &[u8], value_bytes: Option<usize>) -> Size {
        value_bytes
            .map_or(Size::default(), |value_bytes| Size { bytes: (key.len() + value_bytes) as i64, keys: 1 })
    }

    pub fn usage_of(self, quota: Quota, is_exact: bool) -> QuotaUsage {
        QuotaUsage {
            quota,
            bytes: self.bytes.max(0).cast_unsigned(),
            keys: self.keys.max(0).cast_unsigned(),
            is_exact,
        }
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { bytes: self.bytes + other.bytes, keys: self.keys + other.keys }
    }
}

impl Sub for Size {
    type Output = Size;

    fn sub(self, other: Size) -> Size {
        Size { bytes: self.bytes - other.bytes, keys: self.keys - other.keys }
    }
}

impl Usage {
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Replaces the quotas. A prefix that already had a quota keeps its counted usage.
    pub fn set_quotas(&self, quotas: &[Quota], placement: &Placement) {
        let mut table = self.table.lock();
        let mut before: BTreeMap<String, Entry> =
            table.entries.drain(..).map(|entry| (entry.quota.prefix.clone(), entry)).collect();
        let sorted: VecMap<&String, &Quota> = quotas.iter().map(|quota| (&quota.prefix, quota)).collect();
        for (prefix, quota) in sorted {
            let parent = table.covering(prefix.as_bytes()).next();
            let (size, cursor, unread, shares) = before.remove(prefix).map_or_else(
                || (Size::default(), Some(prefix.clone().into()), VecDeque::new(), Shares::new()),
                |old| (old.size, old.cursor, old.unread, old.shares),
            );
            table.entries.push(Entry {
                quota: quota.clone(),
                parent,
                size,
                cursor,
                unread,
                shares,
                spans_sets: false,
            });
        }
        table.first_uncounted = 0;
        table.place(placement);
        self.is_active.store(!quotas.is_empty(), Ordering::Relaxed);
        self.uncounted.notify_one();
    }

    /// Updates which sets share each quota's prefix, after ranges have changed owners.
    pub fn set_placement(&self, placement: &Placement) {
        self.table.lock().place(placement);
    }

    /// The usage of each quota, summed over all replica sets.
    pub fn report(&self) -> Vec<QuotaUsage> {
        self.table
            .lock()
            .entries
            .iter()
            .map(|entry| entry.total().usage_of(entry.quota.clone(), entry.is_exact()))
            .collect()
    }

    /// Calls `each` for every hard quota that covers `key`, with the quota, its usage summed over all sets,
    /// and the other sets' shares of that usage.
    pub fn for_hard_quotas_of(&self, key: &[u8], mut each: impl FnMut(&Quota, Size, &Shares)) {
        let table = self.table.lock();
        for entry in table.covering(key).map(|index| &table.entries[index]).filter(|entry| entry.is_hard()) {
            each(&entry.quota, entry.total(), &entry.shares);
        }
    }

    /// The quota prefixes under which the other replica set `set` owns keys.
    pub fn prefixes_in(&self, set: SetId) -> Vec<String> {
        self.prefixes(|entry| entry.shares.contains_key(&set))
    }

    /// The prefixes of the hard quotas that span several sets, including `set`. For these, the usage of `set`
    /// limits the writes to other sets.
    pub fn contended_prefixes_in(&self, set: SetId) -> Vec<String> {
        self.prefixes(|entry| entry.spans_sets && entry.is_hard() && entry.shares.contains_key(&set))
    }

    fn prefixes(&self, is_wanted: impl Fn(&&Entry) -> bool) -> Vec<String> {
        self.table.lock().entries.iter().filter(is_wanted).map(|entry| entry.quota.prefix.clone()).collect()
    }

    /// This set's usage under each of `prefixes`; `None` for a prefix without a quota. `revision` and `epoch`
    /// are the newest applied ones.
    pub fn own_shares(&self, prefixes: &[String], revision: i64, epoch: u32) -> Vec<Option<Share>> {
        let mut table = self.table.lock();
        let revision = revision.max(table.revision);
        let share =
            |entry: &mut Entry| Share { revision, epoch, size: entry.size, is_exact: entry.is_counted() };
        prefixes.iter().map(|prefix| table.entry(prefix).map(share)).collect()
    }

    /// Records a set's reported shares for `prefixes`. A share that `reported` lacks keeps its size, but is
    /// no longer exact.
    pub fn set_shares(&self, set: SetId, prefixes: &[String], reported: &[Option<Share>]) {
        let mut table = self.table.lock();
        for (index, prefix) in prefixes.iter().enumerate() {
            let Some(known) = table.entry(prefix).and_then(|entry| entry.shares.get_mut(&set)) else {
                continue;
            };
            *known = match (*known, reported.get(index).copied().flatten()) {
                (Some(old), Some(new)) if (new.revision, new.epoch) < (old.revision, old.epoch) => Some(old),
                (old, new) => new.or(old.map(|old| Share { is_exact: false, ..old })),
            };
        }
    }

    /// Accounts for writes that are about to bring `engine` to `revision`. Readers see all of them at once.
    pub fn add_writes(&self, engine: &Engine, writes: &[Write], revision: i64) {
        if !self.is_active() {
            return;
        }
        let (mut changes, mut unread, mut lost) = (Vec::new(), Vec::new(), Vec::new());
        let queued: usize = self.table.lock().entries.iter().map(|entry| entry.unread.len()).sum();
        // The size of each key after the earlier writes of this call.
        let mut written: BTreeMap<&[u8], Size> = BTreeMap::new();
        for write in writes.iter().filter(|write| write.space == Space::Kv) {
            let key = &write.key[..];
            let counted: Vec<usize> = {
                let table = self.table.lock();
                table
                    .covering(key)
                    .filter(|index| {
                        table.entries[*index].cursor.as_ref().is_none_or(|cursor| key < &cursor[..])
                    })
                    .collect()
            };
            if counted.is_empty() {
                continue;
            }
            let after = Size::of(key, write.value.as_ref().map(Value::len));
            let look_up = || engine.get(Space::Kv, key, engine.revision());
            let caches = if queued + unread.len() < PROBES_MAX { Caches::All } else { Caches::Engine };
            let before = match written.insert(key, after) {
                Some(before) => before,
                None if write.weight > 0 => Size::default(),
                None => match engine::unless_cold(caches, None, look_up) {
                    Some(Ok(old)) => Size::of(key, old.and_then(|old| old.value).as_ref().map(Value::len)),
                    None if queued + unread.len() < UNREAD_MAX => {
                        let assumed = Size::of(key, Some(write.value.as_ref().map_or(0, Value::len)));
                        unread.extend(counted.iter().map(|index| (*index, key, assumed)));
                        assumed
                    }
                    // The engine reports corruption by itself.
                    Some(Err(_)) | None => {
                        lost.push(key);
                        continue;
                    }
                },
            };
            changes.extend(counted.into_iter().map(|index| (index, after - before)));
        }
        let mut table = self.table.lock();
        for (index, change) in changes {
            table.entries[index].size = table.entries[index].size + change;
        }
        for (index, key, assumed) in unread {
            let (number, key, before) = (table.next_unread, Bytes::copy_from_slice(key), engine.revision());
            let unread = Unread { number, key, revision: before, is_transfer: before == revision, assumed };
            table.entries[index].unread.push_back(unread);
            table.next_unread += 1;
            self.uncounted.notify_one();
        }
        table.revision = revision;
        drop(table);
        lost.into_iter().for_each(|key| self.recount(key, key));
    }

    /// The prefix of the quota with the oldest unread key, and up to `limit` of its oldest unread keys.
    pub fn next_unread(&self, limit: usize) -> Option<(String, Vec<Unread>)> {
        let table = self.table.lock();
        let waiting = table.entries.iter().filter_map(|entry| Some((entry.unread.front()?.number, entry)));
        let (_, entry) = waiting.min_by_key(|(number, _)| *number)?;
        Some((entry.quota.prefix.clone(), entry.unread.iter().take(limit).cloned().collect()))
    }

    /// Corrects a quota's usage by the result of [`Unread::read`] for its oldest unread key. Does nothing if
    /// its count has started again meanwhile.
    pub fn correct(&self, prefix: &str, unread: &Unread, size: Option<Size>) {
        let mut table = self.table.lock();
        let Some(entry) = table.entry(prefix) else { return };
        if entry.unread.pop_front_if(|oldest| oldest.number == unread.number).is_none() {
            return;
        }
        match size {
            Some(size) => entry.size = entry.size + unread.assumed - size,
            None => {
                drop(table);
                self.recount(&unread.key, &unread.key);
            }
        }
    }

    /// Restarts the count of every quota with keys from `first` to `last`. Call it when those keys have
    /// changed without going through [`Usage::add_writes`].
    pub fn recount(&self, first: &[u8], last: &[u8]) {
        let mut table = self.table.lock();
        for entry in &mut table.entries {
            let prefix = entry.quota.prefix.as_bytes();
            if first.starts_with(prefix) || (first..=last).contains(&prefix) {
                (entry.size, entry.cursor) = (Size::default(), Some(Bytes::copy_from_slice(prefix)));
                entry.unread = VecDeque::new();
            }
        }
        table.first_uncounted = 0;
        self.uncounted.notify_one();
    }

    /// The first quota prefix whose keys are not all counted, and the key at which counting continues.
    pub fn next_uncounted(&self) -> Option<(String, Bytes)> {
        let mut table = self.table.lock();
        loop {
            let entry = table.entries.get(table.first_uncounted)?;
            if let Some(cursor) = &entry.cursor {
                return Some((entry.quota.prefix.clone(), cursor.clone()));
            }
            table.first_uncounted += 1;
        }
    }

    /// Adds the `size` of newly counted keys to a prefix's usage. Counting continues at `cursor`; `None`
    /// completes the count.
    pub fn add_counted(&self, prefix: &str, size: Size, cursor: Option<Bytes>) {
        if let Some(entry) = self.table.lock().entry(prefix) {
            (entry.size, entry.cursor) = (entry.size + size, cursor);
        }
    }

    /// Waits until a quota may need counting or a correction. Only one task may wait.
    pub async fn until_uncounted(&self) {
        self.uncounted.notified().await;
    }
}

impl Entry {
    fn total(&self) -> Size {
        self.shares.values().flatten().fold(self.size, |total, share| total + share.size)
    }

    fn is_counted(&self) -> bool {
        self.cursor.is_none() && self.unread.is_empty()
    }

    fn is_exact(&self) -> bool {
        self.is_counted() && self.shares.values().all(|share| share.is_some_and(|share| share.is_exact))
    }

    fn is_hard(&self) -> bool {
        self.quota.hard_bytes.or(self.quota.hard_keys).is_some()
    }
}

impl Table {
    fn entry(&mut self, prefix: &str) -> Option<&mut Entry> {
        let index = self.entries.binary_search_by(|entry| entry.quota.prefix.as_str().cmp(prefix)).ok()?;
        Some(&mut self.entries[index])
    }

    fn place(&mut self, placement: &Placement) {
        for entry in &mut self.entries {
            let parts = placement.ranges.parts(&keys_under(&entry.quota.prefix));
            let sets = parts.iter().map(|(_, group)| placement.sets.of_group(*group));
            entry.shares = sets.map(|set| (set, entry.shares.get(&set).copied().flatten())).collect();
            entry.spans_sets = entry.shares.len() > 1;
            entry.shares.remove(&placement.own_set);
        }
    }

    /// The indexes of the entries whose prefix matches `key`, longest prefix first. Each is the last entry at
    /// or before the key, or an ancestor of that entry.
    fn covering(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let last = self.entries.partition_point(|entry| entry.quota.prefix.as_bytes() <= key).checked_sub(1);
        let chain = std::iter::successors(last, |index| self.entries[*index].parent);
        chain.filter(move |index| key.starts_with(self.entries[*index].quota.prefix.as_bytes()))
    }
}
