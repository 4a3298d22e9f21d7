//! Reads a log that may be too corrupt to open. It recovers every intact entry, and each group's vote and
//! last entry where they are certain. Nothing is written.
//!
//! A GAP is a record whose header is lost. It may have been any group's vote, entry or truncation. A
//! reclaimed segment counts as one too.
//!
//! INVARIANTS
//! * A vote or a last entry is reported as known only if no gap follows it, or if the summary in `LOG-END`
//!   covers every gap.
//! * An entry before a gap may have been truncated. So entries are looked up only by term and index together,
//!   which identify the same entry on every member.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::checkpoint::LogCheckpoint;
use super::format::{
    Decoded, FRAME_HEADER, FrameHeader, HEADER_PAGE, MARK, RecordHead, SEAL_AT, Seal, SegmentHeader,
    align_frame, record_len,
};
use super::index::{Index, Place, Summary};
use super::intact::{IntactRecords, Tolerant, read_run, read_unverified};
use super::pool::{PoolFile, slot_of};
use super::positions::{EndSummary, Positions};
use super::window::Window;
use super::witness;
use super::{GroupId, Kind, LogOptions, recover, scan};
use crate::disk::{Disk, File};
use crate::error::{Error, Result};
use crate::types::Pointer;

/// Receives the group, the term and index, and the body of an intact entry. Returns whether it is a valid
/// entry.
pub type EntryVisitor<'a> = &'a mut dyn FnMut(GroupId, (u64, u64), &[u8]) -> bool;

/// How the last segment that was read ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The segment ends with an intact frame, perhaps followed by a torn one.
    Frame,
    /// The segment ends with an end marker, so nothing was written after it.
    Mark,
    /// The segment ends with a footer or with corruption, so more frames may have followed.
    Open,
}

#[derive(Debug, Clone)]
struct FoundFile {
    place: PoolFile,
    header: SegmentHeader,
    is_sealed: bool,
}

/// A read-only scan of a log that may be too corrupt to open.
#[derive(Debug)]
pub(crate) struct ScavengedLog {
    segments: BTreeMap<u32, FoundFile>,
    /// The segments up to this uid have been read.
    scanned: u32,
    /// Indexes the entries that have an intact header.
    index: Index,
    /// The index according to normal recovery; `None` if the log does not open.
    recovered: Option<Index>,
    groups: Positions,
    /// For each group, the index of its first entry after the last lost record. From that entry on, `index`
    /// matches the log exactly.
    exact_from: BTreeMap<GroupId, u64>,
    next_seq: u64,
    /// Sequence number of the last frame in which a record was lost.
    gap_seq: u64,
    end: End,
    /// Sequence number of the last frame that `LOG-END` or the log checkpoint proves durable.
    durable_seq: u64,
    /// Whether all files that `LOG-END` lists have their recorded length; `None` without `LOG-END`.
    has_all_files: Option<bool>,
    summary: Option<EndSummary>,
    /// Whether the log was closed cleanly, so that nothing was written after the summary in `LOG-END`.
    is_closed: bool,
}

impl ScavengedLog {
    /// Identifies the segments. `checkpoint` is the newest log checkpoint found; `is_current` says whether it
    /// is from an intact manifest.
    pub(crate) fn open(
        disk: &dyn Disk,
        checkpoint: Option<&LogCheckpoint>,
        is_current: bool,
    ) -> Result<Self> {
        let (mut segments, mut lengths) = (BTreeMap::new(), BTreeMap::new());
        for name in disk.list().map_err(|error| Error::io("data directory", &error))? {
            let Some(slot) = slot_of(&name) else { continue };
            let found = identify(disk, slot, &name).map_err(|error| Error::io(&name, &error));
            let Some((len, found)) = unless_corrupt(found)? else { continue };
            lengths.insert(slot, len);
            let Some(found) = found else { continue };
            // Of two files with one uid, the first write of one was torn.
            if !segments.contains_key(&found.header.uid)
                || scan::has_first_frame(&found.place, &found.header)?
            {
                segments.insert(found.header.uid, found);
            }
        }
        let witness = unless_corrupt(witness::read(disk))?.flatten();
        let summary = witness::read_summary(disk);
        let recovered = is_current.then(|| recover::judge(disk, &LogOptions::default(), checkpoint));
        let recovered = recovered.map(unless_corrupt).transpose()?.flatten();
        let proofs = [witness.as_ref().map(|it| it.facts.durable_seq), checkpoint.map(|it| it.durable_seq)];
        Ok(ScavengedLog {
            segments,
            scanned: 0,
            index: Index::default(),
            recovered: recovered.map(recover::Judged::into_index),
            groups: Positions::new(),
            exact_from: BTreeMap::new(),
            next_seq: 1,
            gap_seq: 0,
            end: End::Frame,
            durable_seq: proofs.into_iter().flatten().max().unwrap_or(0),
            has_all_files: witness
                .as_ref()
                .map(|it| witness::check_files(&it.facts, |slot| lengths.get(&slot).copied()).is_ok()),
            is_closed: witness.zip(summary.as_ref()).is_some_and(|(it, summary)| it.is_closed_by(summary)),
            summary,
        })
    }

    /// Skips the leading segments that have no entry after its group's index in `applied`, unless the log does
    /// not open.
    pub(crate) fn skip_applied(&mut self, applied: &BTreeMap<GroupId, u64>) {
        let Some(index) = &self.recovered else { return };
        let first_needed = index.positions().into_keys().filter_map(|group| {
            let applied = applied.get(&group).copied().unwrap_or(0);
            index.runs(group).filter(|run| run.last > applied).map(|run| run.segment).min()
        });
        let last = self.segments.keys().next_back().copied().unwrap_or(0);
        self.scanned = self.scanned.max(first_needed.min().map_or(last, |uid| uid - 1));
    }

    /// Reads the next segment; `false` if none is left.
    pub(crate) fn step(&mut self, visit: EntryVisitor<'_>) -> Result<bool> {
        let Some((_, found)) = self.segments.range(self.scanned + 1..).next() else { return Ok(false) };
        let FoundFile { place, header, is_sealed } = found.clone();
        self.scanned = header.uid;
        self.continue_at(header.first_seq);
        let mut from = (HEADER_PAGE, header.first_seq);
        loop {
            let scanned = scan::frames_from(&place, &header, from, u64::MAX, |seq, record| {
                self.record((seq, record.offset), record.head, Some(record.body), visit);
            })?;
            if scanned.last.is_some() {
                self.end = End::Frame;
            }
            if scanned.marked {
                self.end = End::Mark;
            }
            let (at, seq) = (scanned.end, scanned.next_seq);
            self.next_seq = seq;
            if scanned.marked || scanned.footer {
                if scanned.footer {
                    self.end = End::Open;
                }
                break;
            }
            let later = scan::find(&place, (header.uid, header.incarnation), at, |it| it.synced_seq >= seq)?;
            let next = self.segments.range(header.uid + 1..).next();
            let durable_seq = next.map_or(self.durable_seq, |(_, next)| next.header.first_seq - 1);
            if later.is_none() && seq > durable_seq {
                break;
            }
            self.end = End::Open;
            let until = later.map_or(place.len, |frame| frame.offset.into());
            let read = self.corrupt_frames(&*place.file, &header, at..until, visit);
            read.map_err(|error| Error::io(&place.name, &error))?;
            let Some(later) = later else { break };
            from = (until, later.synced_seq + 1);
            self.continue_at(from.1);
        }
        if is_sealed {
            self.end = End::Open;
        }
        Ok(true)
    }

    /// The state of each group after the scan, and whether the list surely includes every group that had a
    /// record.
    pub(crate) fn positions(&self) -> (Positions, bool) {
        if let Some(recovered) = &self.recovered {
            return (recovered.positions(), true);
        }
        let last_seq = self.next_seq - 1;
        let has_end = last_seq >= self.durable_seq
            && matches!(
                (self.has_all_files, self.end),
                (Some(true), End::Frame | End::Mark) | (None, End::Mark)
            );
        let mut groups = self.groups.clone();
        for position in groups.values_mut().filter(|_| !has_end) {
            (position.is_vote_known, position.is_last_known) = (false, false);
        }
        let Some(summary) = &self.summary else { return (groups, false) };
        let is_final = self.is_closed && last_seq <= summary.seq;
        let covers_gaps = is_final || has_end && self.gap_seq <= summary.seq;
        for (group, saved) in &summary.groups {
            let position = groups.entry(*group).or_default();
            saved.terms.iter().for_each(|(term, it)| position.note_entry((*term, it.first), it.previous));
            if !position.is_vote_known && (covers_gaps || position.vote.is_none()) {
                position.vote.clone_from(&saved.vote);
            }
            if !position.is_last_known {
                position.last = if covers_gaps { saved.last } else { saved.last.max(position.last) };
            }
        }
        for position in groups.values_mut().filter(|_| covers_gaps) {
            (position.is_vote_known, position.is_last_known) = (true, true);
        }
        (groups, covers_gaps)
    }

    /// The group's entries as sequences of consecutive indexes, in order: the term and index range of each.
    /// The entries' bodies may be corrupt.
    pub(crate) fn runs(&self, group: GroupId) -> Vec<(u64, Range<u64>)> {
        self.index.runs(group).map(|run| (run.term, run.first..run.last + 1)).collect()
    }

    /// Reads entry bodies from the start of the index range `wanted`, for as long as the entries are intact
    /// and have `term`.
    pub(crate) fn entries(&self, group: GroupId, term: u64, wanted: Range<u64>) -> Result<Vec<Bytes>> {
        let Some(run) = self.index.run(group, wanted.start).filter(|run| run.term == term) else {
            return Ok(Vec::new());
        };
        let FoundFile { place, header, .. } = &self.segments[&run.segment];
        read_run((&*place.file, header.incarnation), (group, run), wanted)
            .map_err(|error| Error::io(&place.name, &error))
    }

    /// The CRC-32 that an entry's body should have, and the stored body, which may be corrupt. `None` if its
    /// header is missing or corrupt.
    pub(crate) fn unverified_entry(
        &self,
        group: GroupId,
        term: u64,
        index: u64,
    ) -> Result<Option<(u32, Bytes)>> {
        let Some(run) = self.index.run(group, index).filter(|run| run.term == term) else { return Ok(None) };
        let FoundFile { place, header, .. } = &self.segments[&run.segment];
        read_unverified((&*place.file, header.incarnation), (group, run), index)
            .map_err(|error| Error::io(&place.name, &error))
    }

    /// The file that holds a value, if it was found.
    pub(crate) fn file_of(&self, pointer: &Pointer) -> Option<Arc<dyn File>> {
        Some(Arc::clone(&self.segments.get(&pointer.file.as_segment()?)?.place.file))
    }

    /// Processes the records of `part`, which starts with the corrupt frame `next_seq` and contains no later
    /// frame header.
    fn corrupt_frames(
        &mut self,
        file: &dyn File,
        header: &SegmentHeader,
        part: Range<u64>,
        visit: EntryVisitor<'_>,
    ) -> io::Result<()> {
        // Where the next head is if none is lost.
        let mut expected = Some(part.start + FRAME_HEADER as u64);
        let mut records = IntactRecords::new(file, header.incarnation, part)?;
        while let Some((at, head, body)) = records.next()? {
            let seq = self.next_seq;
            if expected == Some(at) {
                self.record((seq, at), head, body, visit);
                expected = Some(at + record_len(head.body_len as usize)).filter(|_| !head.last);
                self.next_seq += u64::from(head.last);
                continue;
            }
            // It may be left from a torn write, so it replaces no newer entry, and proves nothing.
            let last = self.index.bounds(head.group).unwrap_or_default().last;
            if body.is_some() && head.kind.is_entry() && (head.term, head.index) > last {
                self.gap(seq);
                self.record((seq, at), head, body, visit);
                self.gap(seq);
            }
        }
        Ok(())
    }

    fn record(
        &mut self,
        (seq, offset): (u64, u64),
        head: RecordHead,
        body: Option<&[u8]>,
        visit: EntryVisitor<'_>,
    ) {
        let RecordHead { kind, group, term, index, .. } = head;
        let position = self.groups.entry(group).or_default();
        if kind == Kind::Vote {
            let Some(body) = body else { return self.gap(seq) };
            (position.vote, position.is_vote_known) = (Some(Bytes::copy_from_slice(body)), true);
            return;
        }
        if kind.is_entry() && body.is_some_and(|body| !visit(group, (term, index), body)) {
            return;
        }
        let exact_from = self.exact_from.entry(group).or_insert(index);
        let previous = (*exact_from < index).then(|| self.index.term_at(group, index - 1)).flatten();
        *exact_from = index.min(*exact_from);
        if kind.is_entry() {
            position.note_entry((term, index), previous);
            (position.last, position.is_last_known) = ((term, index), true);
        } else if let Some(previous) = previous {
            position.last = (previous, index - 1);
        }
        let place = Place { segment: self.scanned, seq, offset };
        self.index.record(&mut Summary::default(), place, (kind, group, term, index), &[]);
    }

    /// Resumes the scan at frame `seq`, and records any skipped frames as lost.
    fn continue_at(&mut self, seq: u64) {
        if seq > self.next_seq {
            self.gap(seq - 1);
        }
        self.next_seq = seq;
    }

    fn gap(&mut self, seq: u64) {
        self.gap_seq = self.gap_seq.max(seq);
        self.exact_from.clear();
        for position in self.groups.values_mut() {
            (position.is_vote_known, position.is_last_known) = (false, false);
        }
    }
}

/// Maps a corruption error to `Ok(None)`. Other errors pass through.
pub(crate) fn unless_corrupt<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(error) if error.is_corruption() => Ok(None),
        read => read.map(Some),
    }
}

/// Returns the file's length and the segment that it holds, if any. The segment is identified by its header,
/// or else by its first intact frame header.
fn identify(disk: &dyn Disk, slot: u32, name: &str) -> io::Result<(u64, Option<FoundFile>)> {
    let file: Arc<dyn File> = Arc::new(Tolerant(disk.open(name)?));
    let len = file.len()?;
    let mut window = Window::new(&*file, len, HEADER_PAGE as usize, 1 << 20);
    let Some(page) = window.get(0, HEADER_PAGE as usize)? else { return Ok((len, None)) };
    let seal = Seal::decode(&page[SEAL_AT as usize..]);
    let (mut header, mut at) = (SegmentHeader::decode(page), HEADER_PAGE);
    let header = loop {
        if let Decoded::Header(header) = header {
            break header;
        }
        let Some(bytes) = window.get(at, FRAME_HEADER)? else { return Ok((len, None)) };
        if let Some(frame) = FrameHeader::decode(bytes).filter(|it| u64::from(it.offset) == at && it.uid > 0)
        {
            // If frames before it are lost, this is the last of them.
            let first_seq =
                if at == HEADER_PAGE && frame.flags != MARK { frame.seq } else { frame.synced_seq };
            let FrameHeader { uid, incarnation, .. } = frame;
            header = Decoded::Header(SegmentHeader { uid, incarnation, first_seq: first_seq.max(1) });
        }
        at = align_frame(at + 1);
    };
    let is_sealed = seal.is_some_and(|seal| (seal.uid, seal.incarnation) == (header.uid, header.incarnation));
    let name = name.to_owned();
    let place = PoolFile { slot, name, file, len, synced_len: 0, name_durable: false, is_blank: false };
    Ok((len, Some(FoundFile { place, header, is_sealed })))
}
