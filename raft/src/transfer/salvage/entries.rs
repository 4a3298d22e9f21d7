//! Reads the intact log entries of a corrupt store for a salvage, by raft group and index. One chunk of each
//! group is cached.

use std::ops::Range;

use bytes::Bytes;
use engine::Scavenged;
use engine::batch::Decoder;
use engine::log::GroupId;
use sorted::VecMap;

use crate::consensus::EntryKind;
use crate::types::Result;

pub(super) struct Entry {
    pub(super) term: u64,
    pub(super) index: u64,
    pub(super) body: Bytes,
}

#[derive(Default)]
pub(super) struct GroupLog {
    /// The highest raft index that is known to have existed.
    pub(super) last: u64,
    /// The highest home log index that the group's leaders had applied when they proposed its batches.
    pub(super) home_seen: u64,
    /// The term of the group's last known entry.
    last_term: u64,
    /// The group's entries after this raft index are read from [`Entries::later`].
    continued_after: Option<u64>,
    runs: Vec<(u64, Range<u64>)>,
    /// The bodies of consecutive entries from `chunk_start` on.
    chunk: Vec<Bytes>,
    chunk_start: u64,
}

pub(super) struct Entries {
    pub(super) files: Scavenged,
    pub(super) groups: VecMap<GroupId, GroupLog>,
    pub(super) is_end_known: bool,
    /// The old store's log, if `files` hold the raft snapshot of an unfinished rebuild. It supplies the
    /// entries that follow the snapshot.
    later: Option<Box<Entries>>,
}

impl Entries {
    /// Reads the whole log.
    pub(super) fn scan(mut files: Scavenged) -> Result<Entries> {
        let mut groups = VecMap::<GroupId, GroupLog>::new();
        let mut visit = |group, id, body: &[u8]| {
            let kind = EntryKind::of(id, body);
            if let (Some(EntryKind::Batch), Ok(batch)) = (&kind, Decoder::new(Bytes::copy_from_slice(body))) {
                let log = groups.entry(group).or_default();
                log.home_seen = log.home_seen.max(batch.header().s0_seen);
            }
            kind.is_some()
        };
        while files.scan_step(&mut visit)? {}
        let (positions, has_all_groups) = files.positions();
        for (group, position) in &positions {
            let log = groups.entry(*group).or_default();
            log.runs = files.runs(*group);
            let found = log.runs.last().filter(|_| !position.is_last_known).map_or(0, |(_, run)| run.end - 1);
            log.last = position.last.1.max(found);
            log.last_term = log.runs.last().map_or(0, |(term, _)| *term).max(position.last.0);
        }
        let is_end_known = has_all_groups && positions.values().all(|it| it.is_last_known);
        Ok(Entries { files, groups, is_end_known, later: None })
    }

    /// Extends each group's log with its log in `old`, if the log in `old` is at least as up to date.
    pub(super) fn continue_with(&mut self, old: Entries) {
        for (group, later) in &old.groups {
            let log = self.groups.entry(*group).or_default();
            if later.last_term >= log.last_term && later.last >= log.last {
                log.continued_after = Some(log.runs.last().map_or(0, |(_, run)| log.last.min(run.end - 1)));
                (log.last, log.home_seen) = (later.last, log.home_seen.max(later.home_seen));
            }
        }
        // A lost end of the old log may have been later than the image's.
        self.is_end_known = old.is_end_known;
        self.later = Some(Box::new(old));
    }

    pub(super) fn last(&self, group: GroupId) -> u64 {
        self.groups.get(&group).map_or(0, |log| log.last)
    }

    /// The first intact entry at or after `index`.
    pub(super) fn seek(&mut self, group: GroupId, mut index: u64) -> Result<Option<Entry>> {
        let Some(log) = self.groups.get_mut(&group) else { return Ok(None) };
        while let Some((term, run)) = log.runs.get(log.runs.partition_point(|(_, run)| run.end <= index)) {
            index = index.max(run.start);
            if index > log.last {
                break;
            }
            if !(log.chunk_start..log.chunk_start + log.chunk.len() as u64).contains(&index) {
                (log.chunk_start, log.chunk) = (index, self.files.entries(group, *term, index..run.end)?);
            }
            if let Some(body) = log.chunk.get((index - log.chunk_start) as usize) {
                return Ok(Some(Entry { term: *term, index, body: body.clone() }));
            }
            index += 1;
        }
        match (log.continued_after, &mut self.later) {
            (Some(last), Some(later)) => later.seek(group, index.max(last + 1)),
            _ => Ok(None),
        }
    }
}
