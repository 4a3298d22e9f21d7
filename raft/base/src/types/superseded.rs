//! Counts, for a metric, the key versions that compactions have made unreadable.
//!
//! Table merges remove those versions from the index only much later. So the count comes from a running total
//! of overwritten and deleted versions by revision, and the index is not read.

use std::collections::VecDeque;

/// Maximum number of marks; beyond it, every second mark is dropped. A compaction between two marks counts
/// only up to the earlier mark, and a later compaction counts the rest.
const MARKS_MAX: usize = 4096;

/// Counts the key versions that were overwritten or deleted since the member started.
#[derive(Debug, Default)]
pub struct Superseded {
    /// Checkpoints of the count: each is a revision, and the number of versions superseded up to it.
    marks: VecDeque<(i64, u64)>,
    /// The minimum distance between consecutive marks, in revisions. The last mark may be closer.
    spacing: i64,
    /// Number of versions superseded up to the compaction revision.
    pub compacted: u64,
}

impl Superseded {
    pub fn add(&mut self, revision: i64, versions: u64) {
        let count = self.marks.back().map_or(self.compacted, |(_, count)| *count) + versions;
        let len = self.marks.len();
        if len >= 2 && self.marks[len - 1].0 - self.marks[len - 2].0 < self.spacing {
            self.marks.pop_back();
        } else if len >= MARKS_MAX {
            self.marks = self.marks.iter().copied().step_by(2).collect();
            self.spacing = (revision - self.marks[0].0) / self.marks.len() as i64;
        }
        self.marks.push_back((revision, count));
    }

    pub fn compact(&mut self, revision: i64) {
        while let Some((_, count)) = self.marks.pop_front_if(|(at, _)| *at <= revision) {
            self.compacted = count;
        }
        self.spacing /= 2;
    }
}

#[test]
fn a_long_history_is_counted_in_bounded_memory() {
    let mut superseded = Superseded::default();
    (1..=100_000).for_each(|revision| superseded.add(revision, 1));
    assert!(superseded.marks.len() <= MARKS_MAX);
    for (revision, least) in [(50_000, 49_900), (100_000, 100_000)] {
        superseded.compact(revision);
        assert!((least..=revision.cast_unsigned()).contains(&superseded.compacted), "{revision}");
    }
}
