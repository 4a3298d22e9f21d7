//! The keys of a repair world, and the check of each read against all earlier responses.
//!
//! A key is put once and deleted at most once. Its id determines its value, which starts with a tag that can
//! be found on a disk.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::op::KeyValue;
use crate::world::dice::mix;

/// The prefixes that keys get in turn. Adjacent prefixes belong to different raft groups.
pub(super) const PREFIXES: [char; 8] = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];
/// The start of every value. The id follows in [`ID_DIGITS`] digits.
pub(super) const TAG: &str = "<value ";
pub(super) const ID_DIGITS: usize = 6;

pub(super) fn key(id: usize) -> String {
    format!("{}/{id:0ID_DIGITS$}", PREFIXES[id % PREFIXES.len()])
}

/// The value of key `id`. It is too long to be stored inline in a table.
pub(super) fn value(id: usize) -> String {
    let drawn = mix(id as u64);
    format!("{TAG}{id:0ID_DIGITS$}>{}", format!("{drawn:016x}").repeat(8 + (drawn % 256) as usize))
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    records: BTreeMap<String, Record>,
    /// The value that has no intact copy, so that reads of it may fail.
    pub(super) destroyed: Option<usize>,
    /// Number of acknowledged puts.
    pub(super) puts: usize,
    /// Number of reads that were checked.
    pub(super) reads: u64,
    pub(super) violation: Option<String>,
}

#[derive(Debug, Default)]
struct Record {
    id: usize,
    /// The time of the first response that showed the key, and its revision.
    present: Option<(u64, i64)>,
    may_vanish: bool,
    /// The time of the first response that showed that the key has vanished.
    absent_ms: Option<u64>,
}

impl Ledger {
    /// Returns the id of a new key. One that `may_vanish` will be deleted or lost.
    pub(super) fn add(&mut self, may_vanish: bool) -> usize {
        let id = self.count();
        self.records.insert(key(id), Record { id, may_vanish, ..Record::default() });
        id
    }

    pub(super) fn count(&self) -> usize {
        self.records.len()
    }

    pub(super) fn note_put(&mut self, id: usize, revision: i64, now_ms: u64) {
        self.puts += 1;
        self.record(id).present.get_or_insert((now_ms, revision));
    }

    pub(super) fn note_deletion(&mut self, id: usize, now_ms: u64) {
        self.record(id).absent_ms.get_or_insert(now_ms);
    }

    /// The keys that must exist, oldest first.
    pub(super) fn live(&self) -> Vec<usize> {
        let lasting = self.records.values().filter(|record| !record.may_vanish);
        BTreeMap::from_iter(lasting.filter_map(|record| Some((record.present?.1, record.id))))
            .into_values()
            .collect()
    }

    /// Checks the pairs that a linearizable read of `keys` has `found` during `time_ms`.
    pub(super) fn note_read(
        &mut self,
        member: usize,
        keys: Range<String>,
        time_ms: Range<u64>,
        found: &[KeyValue],
    ) {
        self.reads += 1;
        let (mut found, mut problem) = (found.iter().peekable(), None);
        for (key, record) in self.records.range_mut(keys) {
            if let Err(wrong) = record.observe(found.next_if(|pair| pair.key == key), &time_ms) {
                problem.get_or_insert(format!("{key} {wrong}"));
            }
        }
        if let Some(problem) = found.next().map(|pair| format!("{pair:?} is unexpected")).or(problem) {
            self.violation.get_or_insert(format!("wrong read at member {member}, {time_ms:?} ms: {problem}"));
        }
    }

    fn record(&mut self, id: usize) -> &mut Record {
        self.records.get_mut(&key(id)).expect("ids come from the ledger")
    }
}

impl Record {
    fn observe(&mut self, pair: Option<&KeyValue>, time_ms: &Range<u64>) -> Result<(), &'static str> {
        match pair {
            Some(pair) if pair.value != value(self.id) => Err("has a wrong value"),
            Some(_) if self.absent_ms.is_some_and(|ms| ms < time_ms.start) => {
                Err("exists, but an earlier response showed it gone")
            }
            Some(pair) => {
                let (_, revision) = *self.present.get_or_insert((time_ms.end, pair.mod_revision));
                if revision == pair.mod_revision { Ok(()) } else { Err("has changed its revision") }
            }
            None if self.present.is_none_or(|(ms, _)| ms >= time_ms.start) => Ok(()),
            None if self.may_vanish => {
                self.absent_ms.get_or_insert(time_ms.end);
                Ok(())
            }
            None => Err("is lost"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_must_agree_with_earlier_responses() {
        let pair = |id, mod_revision| {
            vec![KeyValue {
                key: key(0).into(),
                value: value(id).into(),
                mod_revision,
                ..KeyValue::default()
            }]
        };
        for (may_vanish, reads, is_right, why) in [
            (false, vec![pair(0, 7)], true, "as written"),
            (false, vec![vec![]], false, "lost"),
            (false, vec![pair(1, 7)], false, "another key's value"),
            (false, vec![pair(0, 8)], false, "another revision"),
            (true, vec![pair(0, 7), vec![]], true, "deleted"),
            (true, vec![vec![], pair(0, 7)], false, "members disagree"),
        ] {
            let mut ledger = Ledger::default();
            let id = ledger.add(may_vanish);
            ledger.note_put(id, 7, 0);
            for (found, ms) in reads.iter().zip([10, 20]) {
                ledger.note_read(0, key(0)..key(1), ms..ms + 1, found);
            }
            assert_eq!(ledger.violation.is_none(), is_right, "{why}");
        }
    }
}
