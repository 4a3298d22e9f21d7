//! Tracks each raft group's vote, last log entry and newest terms, and encodes a copy of them (the SUMMARY)
//! for the file `LOG-END`.
//!
//! Normal recovery does not use the summary. If the log is corrupt, it shows which votes and acknowledged
//! entries the unreadable frames may have contained (see `scavenge`).
//!
//! LAYOUT (little-endian), at offset 512 of `LOG-END`
//! ```text
//! | "KSUM" | seq u64 | closed_in u64 | groups u32 | group ... | crc u32 |
//! group: | group u32 | last term u64 | last index u64 | vote_len u32 | terms u32 | vote | term u64, first u64, previous u64 ... |
//! ```

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::{GroupId, Log};

/// Offset of the summary in `LOG-END`: between the file's two records, in sectors of its own.
pub(super) const SUMMARY_AT: u64 = 512;
pub(super) const SUMMARY_BYTES_MAX: usize = 3584;
const MAGIC: u32 = u32::from_le_bytes(*b"KSUM");
/// Maximum number of terms per group whose first index the `LOG-END` summary records. With this limit, the
/// summary has room for sixteen groups.
const TERMS_MAX: usize = 4;

/// The lowest known entry of a term. Every log with an entry of that term agrees on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TermStart {
    /// The index of the term's lowest known entry.
    pub first: u64,
    /// The term of the entry before `first`; `None` unless `first` is known to be the term's first entry.
    pub previous: Option<u64>,
}

/// The state of one group's log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct GroupPosition {
    /// The last vote that was found.
    pub vote: Option<Bytes>,
    /// Whether `vote` is certainly the latest: corruption cannot have hidden a later one.
    pub is_vote_known: bool,
    /// Term and index of the last entry that was found.
    pub last: (u64, u64),
    /// Whether `last` is certainly the last entry: corruption cannot have hidden a later one.
    pub is_last_known: bool,
    /// The lowest known entry of each term.
    pub terms: BTreeMap<u64, TermStart>,
}

/// The state of each group's log, by group.
pub type Positions = BTreeMap<GroupId, GroupPosition>;

impl GroupPosition {
    /// Records that the entry `(term, index)` exists. `previous` is the term of the entry before it, if
    /// known.
    pub(super) fn note_entry(&mut self, (term, index): (u64, u64), previous: Option<u64>) {
        let start = TermStart { first: index, previous: previous.filter(|previous| *previous < term) };
        let known = self.terms.entry(term).or_insert(start);
        if known.previous.is_none() && index <= known.first {
            *known = start;
        }
    }
}

/// A summary of each group's vote, last entry and terms, stored in `LOG-END`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EndSummary {
    /// Sequence number of the last frame that `groups` reflects.
    pub(super) seq: u64,
    /// The generation of the `LOG-END` record with which the log was closed; 0 while it is open.
    pub(super) closed_in: u64,
    pub(super) groups: Positions,
}

impl EndSummary {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u32_le(MAGIC);
        out.put_u64_le(self.seq);
        out.put_u64_le(self.closed_in);
        out.put_u32_le(self.groups.len() as u32);
        for (group, position) in &self.groups {
            let vote = position.vote.clone().unwrap_or_default();
            let starts = position.terms.iter().rev();
            let starts = starts.filter_map(|(term, start)| Some([*term, start.first, start.previous?]));
            let starts: Vec<_> = starts.take(TERMS_MAX).collect();
            out.put_u32_le(*group);
            out.put_u64_le(position.last.0);
            out.put_u64_le(position.last.1);
            out.put_u32_le(vote.len() as u32);
            out.put_u32_le(starts.len() as u32);
            out.put_slice(&vote);
            starts.into_iter().flatten().for_each(|number| out.put_u64_le(number));
        }
        out.put_u32_le(crc32fast::hash(&out));
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut at = bytes.strip_prefix(&MAGIC.to_le_bytes())?;
        let (seq, closed_in) = (at.try_get_u64_le().ok()?, at.try_get_u64_le().ok()?);
        let mut groups = Positions::new();
        for _ in 0..at.try_get_u32_le().ok()? {
            let position = groups.entry(at.try_get_u32_le().ok()?).or_default();
            (position.is_vote_known, position.is_last_known) = (true, true);
            position.last = (at.try_get_u64_le().ok()?, at.try_get_u64_le().ok()?);
            let (vote_len, terms) = (at.try_get_u32_le().ok()?, at.try_get_u32_le().ok()?);
            let vote = at.split_off(..vote_len as usize)?;
            position.vote = (!vote.is_empty()).then(|| Bytes::copy_from_slice(vote));
            for _ in 0..terms {
                let entry = (at.try_get_u64_le().ok()?, at.try_get_u64_le().ok()?);
                position.note_entry(entry, Some(at.try_get_u64_le().ok()?));
            }
        }
        let crc = crc32fast::hash(&bytes[..bytes.len() - at.len()]);
        (at.try_get_u32_le().ok()? == crc).then_some(EndSummary { seq, closed_in, groups })
    }
}

impl Log {
    /// The log state of each group that has not ended, including records that are not durable yet. Does no
    /// I/O.
    #[must_use]
    pub fn positions(&self) -> Positions {
        self.state.lock().index.positions()
    }

    /// The term of an entry, unless it is missing or reclaimed. Reads no disk.
    #[must_use]
    pub fn term_at(&self, group: GroupId, index: u64) -> Option<u64> {
        self.state.lock().index.term_at(group, index)
    }
}
