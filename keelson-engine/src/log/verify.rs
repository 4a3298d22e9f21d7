//! Verifies every frame of every segment, for the offline check and the scrub. It writes nothing.
//!
//! Opening a log reads only the footers of sealed segments and the frames of the newest one. Verification
//! reads all frames, and resumes at the next valid frame after a corrupt one, so that it reports every
//! corruption. It uses recovery's own logic to decide whether the log would open.

use super::checkpoint::{CheckpointSegment, LogCheckpoint};
use super::footer;
use super::format::{HEADER_PAGE, RECORD_HEAD, SegmentHeader};
use super::index::{Index, Place, Run, Summary};
use super::pool::PoolFile;
use super::recover::{judge, read_footer};
use super::scan;
use super::survey::{self, FoundSegment, corrupt};
use super::{Bounds, GroupId, Log, LogOptions};
use crate::disk::{Disk, File};
use crate::error::{Error, Result};
use crate::types::Pointer;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A summary of one segment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SegmentContent {
    /// The segment's uid, which changes each time the file is reused.
    pub uid: u32,
    /// Name of the file.
    pub file: String,
    /// Length of the file, bytes.
    pub file_bytes: u64,
    /// Bytes that the segment's header and frames occupy.
    pub used_bytes: u64,
    /// Sequence number of the segment's first frame.
    pub first_seq: u64,
    /// Number of frames that were read; 0 if only the footer was read.
    pub frames: u64,
    /// Number of records in the frames that were read.
    pub records: u64,
    /// `(group, first index, last index)` for each group that has entries in the segment.
    pub groups: Vec<(GroupId, u64, u64)>,
}

/// A summary of the log.
#[derive(Debug, Clone, Default)]
pub struct LogContent {
    /// The live segments, oldest first.
    pub segments: Vec<SegmentContent>,
    /// Spare segment files, with their lengths.
    pub free: Vec<(String, u64)>,
    /// The bounds of each group's log; empty if recovery would fail.
    pub groups: Vec<(GroupId, Bounds)>,
    /// Sequence number of the last frame that `LOG-END` records as durable.
    pub noted_seq: u64,
}

/// Describes the log as recovery would find it.
///
/// # Errors
/// Those of [`Log::open`].
pub(crate) fn content(disk: &dyn Disk, checkpoint: Option<&LogCheckpoint>) -> Result<LogContent> {
    let judged = judge(disk, &LogOptions::default(), checkpoint)?;
    let (segments, index) = judged.segments();
    let mut content = LogContent { noted_seq: judged.noted_seq(), ..LogContent::default() };
    for (uid, segment) in segments {
        let place = segment.place().expect("a segment that was found has a file");
        content.segments.push(SegmentContent {
            uid: *uid,
            file: place.name.clone(),
            file_bytes: place.len,
            used_bytes: segment.durable_end(),
            groups: segment.sealed().map(|sealed| sealed.groups.clone()).unwrap_or_default(),
            ..SegmentContent::default()
        });
    }
    content.free = judged.free.iter().map(|place| (place.name.clone(), place.len)).collect();
    content.groups = index.purged().filter_map(|(group, _)| Some((group, index.bounds(group)?))).collect();
    Ok(content)
}

/// Verifies every frame, and adds errors to `found`. Calls `progress` with the bytes done, the total bytes
/// and the current file.
///
/// # Errors
/// [`Error::Io`] if the directory cannot be read, [`Error::Refused`] for another format.
pub(crate) fn verify(
    disk: &dyn Disk,
    checkpoint: Option<&LogCheckpoint>,
    progress: &mut dyn FnMut(u64, u64, &str),
    found: &mut Vec<Error>,
) -> Result<(LogContent, SegmentFiles)> {
    let (live, others) = survey::segments(disk, checkpoint)?;
    let total = live.iter().map(|segment| segment.place.len).sum();
    let mut content = match content(disk, checkpoint) {
        Ok(content) => LogContent { segments: Vec::new(), ..content },
        Err(refused @ Error::Refused(_)) => return Err(refused),
        Err(error) => {
            found.push(error);
            let free = others.into_iter().map(|place| (place.name, place.len)).collect();
            LogContent { free, ..LogContent::default() }
        }
    };
    let mut files = SegmentFiles::default();
    let mut done = 0;
    for (at, segment) in live.iter().enumerate() {
        progress(done, total, &segment.place.name);
        let uid = segment.header.uid;
        let known = match live.get(at + 1).map(|next| next.header) {
            Some(next) if next.uid == uid + 1 => next.first_seq - 1,
            // The segments in between were reclaimed, so this one was full; the checkpoint has its last
            // frame.
            Some(_) => checkpoint.map_or(0, |checkpoint| checkpoint.last_seq(uid)),
            None => content.noted_seq,
        };
        let mut scan = SegmentScan::new(segment, known);
        loop {
            match scan.step(4 << 20, found) {
                Ok(true) => break,
                Ok(false) => progress(done + scan.position(), total, &segment.place.name),
                Err(error) => {
                    found.push(error);
                    break;
                }
            }
        }
        done += segment.place.len;
        // After a failed read, the end of the frames is unknown.
        let is_unreadable =
            matches!(found.last(), Some(Error::Io { file, .. }) if *file == segment.place.name);
        let end = if is_unreadable { segment.place.len } else { scan.content.used_bytes };
        files.0.insert(uid, (segment.place.file.clone(), segment.place.name.clone(), end));
        content.segments.push(scan.content);
    }
    // Recovery's check also reports a segment's first bad frame.
    dedup(found);
    Ok((content, files))
}

/// Removes duplicate corruption errors for the same file and offset.
fn dedup(found: &mut Vec<Error>) {
    let mut seen = std::collections::BTreeSet::new();
    found.retain(|error| match error {
        Error::Corrupt { file, offset, .. } => seen.insert((file.clone(), *offset)),
        _ => true,
    });
}

/// Files of segments by uid: handle, name, and where the frames end.
#[derive(Debug, Default)]
pub(crate) struct SegmentFiles(BTreeMap<u32, (Arc<dyn File>, String, u64)>);

impl SegmentFiles {
    /// Reads and verifies the values, and adds errors to `found`.
    pub(crate) fn verify_values(&self, pointers: &mut Vec<Pointer>, found: &mut Vec<Error>) {
        pointers.sort_by_key(|pointer| (pointer.file, pointer.offset));
        for pointer in pointers.drain(..) {
            if let Err(error) = self.verify_value(pointer) {
                found.push(error);
            }
        }
    }

    fn verify_value(&self, pointer: Pointer) -> Result<()> {
        let offset = u64::from(pointer.offset);
        let uid = super::read::segment_of(&pointer)?;
        let Some((file, name, end)) = self.0.get(&uid) else {
            return Err(super::segment::missing(uid, offset));
        };
        let bad = |reason| Error::Corrupt { file: name.clone(), offset, reason };
        if offset + u64::from(pointer.len) > *end {
            return Err(bad("value is beyond the last frame"));
        }
        let mut bytes = vec![0; pointer.len as usize];
        file.read_at(offset, &mut bytes).map_err(|error| Error::io(name, &error))?;
        if crc32fast::hash(&bytes) == pointer.crc { Ok(()) } else { Err(bad("value")) }
    }
}

/// A segment as a checkpoint lists it.
#[derive(Debug)]
pub(crate) struct ListedSegment {
    listed: CheckpointSegment,
    /// The segment must extend at least to this frame.
    known: u64,
}

impl ListedSegment {
    pub(crate) fn all(checkpoint: &LogCheckpoint) -> impl Iterator<Item = ListedSegment> {
        checkpoint.segments.iter().map(|listed| {
            let is_newest = listed.uid + 1 == checkpoint.next_uid;
            let known = if is_newest { checkpoint.durable_seq } else { listed.last_seq };
            ListedSegment { listed: listed.clone(), known }
        })
    }

    pub(crate) fn name(&self) -> String {
        super::pool::file_name(self.listed.slot)
    }

    pub(crate) fn uid(&self) -> u32 {
        self.listed.uid
    }

    /// Reads the frames of `file` up to the first corruption, which goes to `found`.
    pub(crate) fn verify(&self, file: Arc<dyn File>, found: &mut Vec<Error>) -> Result<()> {
        let segment = self.open(file)?;
        let mut scan = SegmentScan::new(&segment, self.known);
        while !scan.step(segment.place.len, found)? && found.is_empty() {}
        Ok(())
    }

    /// Passes the entries of `file` to `visit`, up to the first corrupt frame: the group and index of each, the
    /// offset of its body, and the body.
    pub(crate) fn entries(
        &self,
        file: Arc<dyn File>,
        mut visit: impl FnMut((GroupId, u64), u64, &[u8]),
    ) -> Result<()> {
        let FoundSegment { place, header, .. } = self.open(file)?;
        let scanned = scan::frames(&place, &header, |_, record| {
            if record.head.kind.is_entry() {
                visit(
                    (record.head.group, record.head.index),
                    record.offset + RECORD_HEAD as u64,
                    record.body,
                );
            }
        });
        scanned.map(drop)
    }

    fn open(&self, file: Arc<dyn File>) -> Result<FoundSegment> {
        let (name, CheckpointSegment { uid, slot, incarnation, .. }) = (self.name(), self.listed.clone());
        let len = file.len().map_err(|error| Error::io(&name, &error))?;
        let place = PoolFile { slot, name, file, len, synced_len: 0, name_durable: false, is_blank: false };
        let segment = survey::found(place)?;
        if (segment.header.uid, segment.header.incarnation) != (uid, incarnation) {
            return Err(corrupt(&segment.place, 0, "file holds another segment"));
        }
        Ok(segment)
    }
}

/// An incremental scan of one segment's frames.
#[derive(Debug)]
pub(super) struct SegmentScan {
    place: PoolFile,
    header: SegmentHeader,
    /// The segment's header page.
    page: Vec<u8>,
    /// Sequence number of the last frame that the segment is known to contain. An earlier end is corruption.
    known: u64,
    /// The expected offset and sequence number of the next frame.
    next: (u64, u64),
    /// An entry index rebuilt from the scanned records, to compare with the one in the footer.
    index: Index,
    summary: Summary,
    /// Whether frames are missing, in which case the footer is not compared.
    damaged: bool,
    pub(super) content: SegmentContent,
}

impl SegmentScan {
    pub(super) fn new(FoundSegment { place, page, header }: &FoundSegment, known: u64) -> Self {
        SegmentScan {
            place: place.clone(),
            header: *header,
            page: page.clone(),
            known,
            next: (HEADER_PAGE, header.first_seq),
            index: Index::default(),
            summary: Summary::default(),
            damaged: false,
            content: SegmentContent {
                uid: header.uid,
                file: place.name.clone(),
                file_bytes: place.len,
                used_bytes: HEADER_PAGE,
                first_seq: header.first_seq,
                ..SegmentContent::default()
            },
        }
    }

    pub(super) fn position(&self) -> u64 {
        self.next.0
    }

    /// Reads about `budget` bytes, and adds corruption to `found`. Returns `true` at the end.
    pub(super) fn step(&mut self, budget: u64, found: &mut Vec<Error>) -> Result<bool> {
        let limit = self.next.0 + budget.max(1);
        let (content, index, summary) = (&mut self.content, &mut self.index, &mut self.summary);
        let scanned = scan::frames_from(&self.place, &self.header, self.next, limit, |seq, record| {
            let place = Place { segment: content.uid, seq, offset: record.offset };
            let head = record.head;
            index.record(summary, place, (head.kind, head.group, head.term, head.index), record.body);
            content.records += 1;
        })?;
        content.frames += scanned.next_seq - self.next.1;
        content.used_bytes = scanned.last.map_or(content.used_bytes, |(_, end)| end);
        self.next = (scanned.end, scanned.next_seq);
        if scanned.end >= limit {
            return Ok(false);
        }
        let last = scanned.next_seq - 1;
        let identity = (self.header.uid, self.header.incarnation);
        let later = if scanned.footer || scanned.marked {
            None
        } else {
            scan::find(&self.place, identity, scanned.end, |frame| frame.synced_seq > last)?
        };
        if last >= self.known && later.is_none() {
            self.end(scanned.footer, found)?;
            return Ok(true);
        }
        self.damaged = true;
        found.push(corrupt(&self.place, scanned.end, "invalid frame"));
        match later.filter(|frame| frame.flags == 0) {
            Some(frame) => {
                self.next = (u64::from(frame.offset), frame.seq);
                Ok(false)
            }
            None => Ok(true),
        }
    }

    /// Finishes the scan after the last frame, and checks that the footer matches the frames.
    fn end(&mut self, has_footer: bool, found: &mut Vec<Error>) -> Result<()> {
        let groups = footer::gather(self.header.uid, &self.index, &self.summary);
        self.content.groups = super::state::ranges(&groups);
        if self.damaged || !has_footer {
            return Ok(());
        }
        let Some((offset, last_seq, told)) = read_footer(&self.place, &self.page, &self.header)? else {
            // Without a readable footer, recovery reads the frames instead.
            return Ok(());
        };
        let shape = |runs: &[Run]| -> Vec<_> {
            runs.iter().map(|run| (run.first, run.last, run.term, run.points.clone())).collect()
        };
        let told: BTreeMap<_, _> =
            told.iter().filter(|it| !it.runs.is_empty()).map(|it| (it.group, shape(&it.runs))).collect();
        let read: BTreeMap<_, _> =
            groups.iter().filter(|it| !it.runs.is_empty()).map(|it| (it.group, shape(&it.runs))).collect();
        if told != read || offset != self.next.0 || last_seq + 1 != self.next.1 {
            found.push(corrupt(&self.place, offset, "footer does not match the records in the frames"));
        }
        Ok(())
    }
}

impl Log {
    /// The uids of the segments with a durable frame, newest first.
    pub(crate) fn durable_segments(&self) -> Vec<u32> {
        let state = self.state.lock();
        state.segments.range(..=state.durable.uid).rev().map(|(uid, _)| *uid).collect()
    }

    /// The names of the files of the segments with a durable frame, and of `LOG-END` if it was written.
    pub(crate) fn needed_files(&self) -> Vec<String> {
        let end = self.has_written_end().then(|| super::LOG_END.to_owned());
        let state = self.state.lock();
        let places = state.segments.range(..=state.durable.uid).filter_map(|(_, segment)| segment.place());
        places.map(|place| place.name.clone()).chain(end).collect()
    }

    /// The name of the newest durable segment, if its file is deleted and another has taken the name.
    pub(crate) fn replaced_segment(&self) -> Option<String> {
        let segment = Arc::clone(self.state.lock().segments.values().rfind(|it| it.place().is_some())?);
        let PoolFile { name, file, .. } = segment.place()?;
        // Some file systems report no links for any file.
        let is_replaced = file.links().ok()? == 0 && self.disk.open_sealed(name).ok()?.links().ok()? > 0;
        is_replaced.then(|| name.clone())
    }

    /// Starts a scan of a segment's durable frames, past the page cache; `None` if the segment was released.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`] if its file is missing, or holds no segment.
    pub(crate) fn scan_segment(&self, uid: u32) -> Result<Option<LiveScan>> {
        let Some((segment, last_seq, end)) = self.state.lock().durable_part(uid) else { return Ok(None) };
        let place = segment.place().expect("a durable segment has a file").clone();
        let opened = self.disk.open_uncached(&place.name).and_then(|file| Ok((file.len()?, file)));
        let (len, file) = opened.map_err(|error| Error::io(&place.name, &error))?;
        let found = survey::found(PoolFile { file, len: len.min(end), ..place })?;
        if (found.header.uid, found.header.incarnation) != (uid, segment.incarnation()) {
            return Err(corrupt(&found.place, 0, "file holds another segment"));
        }
        Ok(Some(LiveScan { scan: SegmentScan::new(&found, last_seq), _segment: segment }))
    }
}

/// The scan of a segment of an open log.
#[derive(Debug)]
pub(crate) struct LiveScan {
    scan: SegmentScan,
    /// Prevents reuse of the segment's file during the scan.
    _segment: Arc<super::segment::Segment>,
}

impl LiveScan {
    /// Reads about `budget` bytes, and adds corruption to `found`. Returns `true` at the end of the segment.
    pub(crate) fn step(&mut self, budget: u64, found: &mut Vec<Error>) -> Result<bool> {
        self.scan.step(budget, found)
    }

    pub(crate) fn position(&self) -> u64 {
        self.scan.position()
    }
}
