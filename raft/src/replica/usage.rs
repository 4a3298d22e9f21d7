//! The live bytes and keys under each quota of the policy, as applied.
//!
//! Nothing of it is stored. A member counts a prefix by reading the index in steps, at a start and when a quota is added; a CURSOR says
//! how far it has come. The state machine adds the changes of keys before the cursor, which costs a lookup for each update or deletion
//! under a quota. Keys from the cursor on are left to the count.
//!
//! INVARIANT: a quota's size is exactly that of its keys before the cursor, in the engine's newest revision.

use std::collections::BTreeMap;
use std::ops::{Add, Sub};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engine::{Engine, Space, Value, Write};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::types::policy::{Quota, QuotaUsage};

/// The size of some keys, or a change of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Size {
    /// Of keys and values.
    pub(crate) bytes: i64,
    pub(crate) keys: i64,
}

/// See the module's text.
#[derive(Default)]
pub(crate) struct Usage {
    /// Whether there is a quota. Checked by every write.
    is_active: AtomicBool,
    table: Mutex<Table>,
    uncounted: Notify,
}

#[derive(Default)]
struct Table {
    /// By prefix.
    entries: Vec<Entry>,
    /// No entry before this one has a cursor.
    first_uncounted: usize,
}

struct Entry {
    quota: Quota,
    /// The entry with the longest prefix of this one's.
    parent: Option<usize>,
    size: Size,
    /// `None` once all keys are counted.
    cursor: Option<Bytes>,
}

impl Size {
    /// Of one key with a value of so many bytes; zero if it has none, and so does not exist.
    pub(crate) fn of(key: &[u8], value_bytes: Option<usize>) -> Size {
        value_bytes
            .map_or(Size::default(), |value_bytes| Size { bytes: (key.len() + value_bytes) as i64, keys: 1 })
    }

    pub(crate) fn usage_of(self, quota: Quota, is_exact: bool) -> QuotaUsage {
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
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Replaces the quotas. Prefixes that had one before keep their counts.
    pub(crate) fn set_quotas(&self, quotas: &[Quota]) {
        let mut table = self.table.lock();
        let mut before: BTreeMap<String, Entry> =
            table.entries.drain(..).map(|entry| (entry.quota.prefix.clone(), entry)).collect();
        let sorted: BTreeMap<&String, &Quota> = quotas.iter().map(|quota| (&quota.prefix, quota)).collect();
        for (prefix, quota) in sorted {
            let parent = table.covering(prefix.as_bytes()).next();
            let (size, cursor) = before
                .remove(prefix)
                .map_or_else(|| (Size::default(), Some(prefix.clone().into())), |old| (old.size, old.cursor));
            table.entries.push(Entry { quota: quota.clone(), parent, size, cursor });
        }
        table.first_uncounted = 0;
        self.is_active.store(!quotas.is_empty(), Ordering::Relaxed);
        self.uncounted.notify_one();
    }

    pub(crate) fn report(&self) -> Vec<QuotaUsage> {
        self.table
            .lock()
            .entries
            .iter()
            .map(|entry| entry.size.usage_of(entry.quota.clone(), entry.cursor.is_none()))
            .collect()
    }

    /// Calls `each` with every quota that covers `key`, and its size.
    pub(crate) fn for_quotas_of(&self, key: &[u8], mut each: impl FnMut(&Quota, Size)) {
        let table = self.table.lock();
        table.covering(key).for_each(|index| each(&table.entries[index].quota, table.entries[index].size));
    }

    /// Accounts for writes that are about to be applied to `engine`.
    pub(crate) fn add_writes(&self, engine: &Engine, writes: &[Write]) {
        // The sizes that earlier ones of these writes have left.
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
            let before = match written.insert(key, after) {
                Some(before) => Ok(before),
                None if write.weight > 0 => Ok(Size::default()),
                None => engine
                    .get(Space::Kv, key, engine.revision())
                    .map(|old| Size::of(key, old.and_then(|old| old.value).as_ref().map(Value::len))),
            };
            match before {
                Ok(before) => {
                    let mut table = self.table.lock();
                    counted.into_iter().for_each(|index| {
                        table.entries[index].size = table.entries[index].size + after - before
                    });
                }
                // The engine reports corruption by itself.
                Err(_) => self.recount(key, key),
            }
        }
    }

    /// Counts again every quota with keys from `first` to `last`, which have changed in a way that [`Usage::add_writes`] has not seen.
    pub(crate) fn recount(&self, first: &[u8], last: &[u8]) {
        let mut table = self.table.lock();
        for entry in &mut table.entries {
            let prefix = entry.quota.prefix.as_bytes();
            if first.starts_with(prefix) || (first..=last).contains(&prefix) {
                (entry.size, entry.cursor) = (Size::default(), Some(Bytes::copy_from_slice(prefix)));
            }
        }
        table.first_uncounted = 0;
        self.uncounted.notify_one();
    }

    /// A prefix that is not counted completely, and its cursor.
    pub(crate) fn next_uncounted(&self) -> Option<(String, Bytes)> {
        let mut table = self.table.lock();
        loop {
            let entry = table.entries.get(table.first_uncounted)?;
            if let Some(cursor) = &entry.cursor {
                return Some((entry.quota.prefix.clone(), cursor.clone()));
            }
            table.first_uncounted += 1;
        }
    }

    /// Adds the keys from a prefix's cursor up to `cursor`; `None`: up to its end.
    pub(crate) fn add_counted(&self, prefix: &str, size: Size, cursor: Option<Bytes>) {
        let mut table = self.table.lock();
        if let Ok(index) = table.entries.binary_search_by(|entry| entry.quota.prefix.as_str().cmp(prefix)) {
            let entry = &mut table.entries[index];
            (entry.size, entry.cursor) = (entry.size + size, cursor);
        }
    }

    /// Waits until there may be something to count. For one task only.
    pub(crate) async fn until_uncounted(&self) {
        self.uncounted.notified().await;
    }
}

impl Table {
    /// The entries whose prefix `key` has, innermost first. Each is the last entry at or before the key, or one of its ancestors.
    fn covering(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let last = self.entries.partition_point(|entry| entry.quota.prefix.as_bytes() <= key).checked_sub(1);
        let chain = std::iter::successors(last, |index| self.entries[*index].parent);
        chain.filter(move |index| key.starts_with(self.entries[*index].quota.prefix.as_bytes()))
    }
}
