//! Reading entries by (group, index) and values by place: from the tail if they are there, else from disk.
//!
//! What to read is decided under the lock, the reading is done without it, on segments that are held
//! meanwhile. Everything from disk is checked: record heads and bodies by their own crcs, values by the
//! crc in their pointer.

use super::format::{FRAME_HEADER, FrameHeader, RECORD_HEAD, RecordHead, align_frame, record_len};
use super::index::Point;
use super::segment::Segment;
use super::state::State;
use super::tail::Tail;
use super::window::Window;
use super::{Entry, GroupId};
use crate::cached;
use crate::disk::File;
use crate::disk::near::together;
use crate::error::{Error, Result};
use crate::types::{FileId, Pointer};
use bytes::Bytes;
use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

/// Size of the first disk read for entries, bytes. Equals the spacing of the offsets in the log's sparse index.
const STEP: usize = 64 << 10;
/// Maximum read-ahead for consecutive entries, bytes.
const STEP_MAX: usize = 256 << 10;

/// Consecutive entries that are all in memory, or all in one segment (`from..=last`).
enum Piece {
    Memory(Vec<Entry>),
    Disk { segment: Arc<Segment>, end: u64, point: Point, term: u64, from: u64, last: u64 },
}

/// A read plan: the locations of consecutive entries of one group, up to the first missing one.
pub(super) struct Plan {
    group: GroupId,
    pieces: Vec<Piece>,
}

impl Plan {
    /// Locates the entries `from..to`. Takes at most `bytes_max` of those that are in memory.
    pub(super) fn new(state: &State, group: GroupId, from: u64, to: u64, bytes_max: usize) -> Result<Self> {
        let mut pieces = Vec::new();
        let mut next = from;
        while next < to {
            if let Some(entries) = recent(&state.tail, group, next, to, bytes_max) {
                // What follows an entry in memory is in memory too.
                pieces.push(Piece::Memory(entries));
                break;
            }
            let tail_first = state.tail.entries(group, next).map_or(u64::MAX, |(first, _)| first);
            if let Some(run) = state.index.run(group, next) {
                let segment = state.segment(run.segment, 0)?;
                let end = segment.durable_end();
                let last = run.last.min(to - 1).min(tail_first - 1);
                let (point, term) = (run.point(next), run.term);
                pieces.push(Piece::Disk { segment, end, point, term, from: next, last });
                next = last + 1;
            } else {
                break;
            }
        }
        Ok(Plan { group, pieces })
    }

    /// Reads the planned entries, and stops before their bodies would exceed `bytes_max`.
    pub(super) fn read(self, bytes_max: usize) -> Result<Vec<Entry>> {
        let mut out = Row { entries: Vec::new(), bytes: 0, bytes_max };
        for piece in self.pieces {
            let more = match piece {
                Piece::Memory(entries) => entries.into_iter().all(|entry| out.push(entry)),
                Piece::Disk { segment, end, point, term, from, last } => {
                    read_run(&segment, end, point, (self.group, term), (from, last), &mut out)?
                }
            };
            if !more {
                break;
            }
        }
        Ok(out.entries)
    }
}

/// Reads entries `from..to` from memory, up to `bytes_max` of bodies but at least one entry. `None` if entry `from` is not in memory.
pub(super) fn recent(
    tail: &Tail,
    group: GroupId,
    from: u64,
    to: u64,
    bytes_max: usize,
) -> Option<Vec<Entry>> {
    let (_, row) = tail.entries(group, from).filter(|(first, _)| *first == from)?;
    let mut out = Row { entries: Vec::new(), bytes: 0, bytes_max };
    for entry in row.take_while(|entry| entry.index < to) {
        if !out.push(entry.clone()) {
            break;
        }
    }
    Some(out.entries)
}

/// The log entries that a read has collected so far, with its size limit.
struct Row {
    entries: Vec<Entry>,
    bytes: usize,
    bytes_max: usize,
}

impl Row {
    /// Whether an entry with a body of `body_len` bytes fits in the size limit. The first entry always does.
    fn has_room(&self, body_len: usize) -> bool {
        self.entries.is_empty() || self.bytes + body_len <= self.bytes_max
    }

    fn push(&mut self, entry: Entry) -> bool {
        let room = self.has_room(entry.body.len());
        if room {
            self.bytes += entry.body.len();
            self.entries.push(entry);
        }
        room
    }
}

/// Reads the consecutive entries `from..=last` from one segment; `false` once `out` is full.
fn read_run(
    segment: &Segment,
    end: u64,
    point: Point,
    (group, term): (GroupId, u64),
    (from, last): (u64, u64),
    out: &mut Row,
) -> Result<bool> {
    let mut records = Records::new(segment, end, point)?;
    let mut next = point.index;
    loop {
        let (at, head) = records.next()?;
        if head.group != group || !head.kind.is_entry() {
            continue;
        }
        if (head.index, head.term) != (next, term) {
            return Err(records.corrupt(at, "entry does not match the log index"));
        }
        if next >= from {
            if !out.has_room(head.body_len as usize) {
                return Ok(false);
            }
            let body = records.body(at, &head)?;
            out.push(Entry::new(
                (head.kind, group, term, next),
                body,
                segment.uid(),
                at + RECORD_HEAD as u64,
            ));
        }
        if next == last {
            return Ok(true);
        }
        next += 1;
    }
}

/// A sequential reader of a segment's records, from a given point.
pub(super) struct Records<'a> {
    segment: &'a Segment,
    name: &'a str,
    window: Window<'a>,
    /// The offset at which reading stops.
    end: u64,
    /// File offset at which the previously read record ends.
    at: u64,
    /// Whether the previously read record ended its frame, so that a frame header comes next.
    frame_ended: bool,
}

impl<'a> Records<'a> {
    /// # Errors
    /// [`Error::Corrupt`] if the segment has no file.
    pub(super) fn new(segment: &'a Segment, end: u64, from: Point) -> Result<Self> {
        let (file, name) = segment.readable()?;
        let window = Window::new(file, end, STEP, STEP_MAX);
        Ok(Records { segment, name, window, end, at: u64::from(from.offset), frame_ended: false })
    }

    /// Returns the offset and header of the next record.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the record's header or the preceding frame header is corrupt or missing; [`Error::Io`].
    pub(super) fn next(&mut self) -> Result<(u64, RecordHead)> {
        let incarnation = self.segment.incarnation();
        if self.frame_ended {
            let at = align_frame(self.at);
            let header = self.get(at, FRAME_HEADER)?.and_then(FrameHeader::decode);
            let ok =
                header.is_some_and(|it| it.flags == 0 && it.belongs(self.segment.uid(), incarnation, at));
            if !ok {
                return Err(self.corrupt(at, "invalid frame header"));
            }
            self.at = at + FRAME_HEADER as u64;
        }
        let at = self.at;
        let head = self.get(at, RECORD_HEAD)?.and_then(|bytes| RecordHead::decode(bytes, incarnation));
        let head = head.ok_or_else(|| self.corrupt(at, "invalid record header"))?;
        self.at = at + record_len(head.body_len as usize);
        self.frame_ended = head.last;
        Ok((at, head))
    }

    /// The body of the record at `at`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if it is truncated or fails its checksum; [`Error::Io`].
    pub(super) fn body(&mut self, at: u64, head: &RecordHead) -> Result<Bytes> {
        let body = self.window.take(at + RECORD_HEAD as u64, head.body_len as usize);
        let body = body.map_err(|error| read_error(self.name, self.end, &error))?;
        let body = body.filter(|body| crc32fast::hash(body) == head.body_crc).map(Bytes::from);
        body.ok_or_else(|| self.corrupt(at, "record body is truncated or its checksum does not match"))
    }

    pub(super) fn corrupt(&self, offset: u64, reason: &'static str) -> Error {
        Error::Corrupt { file: self.name.to_owned(), offset, reason }
    }

    fn get(&mut self, at: u64, len: usize) -> Result<Option<&[u8]>> {
        self.window.get(at, len).map_err(|error| read_error(self.name, self.end, &error))
    }
}

/// Converts an I/O error from reading synced bytes. An unexpected end of file becomes `Error::Corrupt`.
fn read_error(name: &str, offset: u64, error: &std::io::Error) -> Error {
    match error.kind() {
        std::io::ErrorKind::UnexpectedEof => {
            Error::Corrupt { file: name.to_owned(), offset, reason: "file is shorter than its synced length" }
        }
        _ => Error::io(name, error),
    }
}

/// The source of a value's stored bytes: memory or a file. The checksum has not been verified.
pub(crate) enum Location {
    Memory(Bytes),
    File { file: Arc<dyn File>, synced_len: u64 },
}

/// The values to read from disk, each with its index in the caller's output.
pub(super) struct ValuePlan {
    /// Each value's pointer and output index, sorted by segment and offset.
    wanted: Vec<(Pointer, usize)>,
    /// The segments that contain the wanted values.
    segments: BTreeMap<FileId, Arc<Segment>>,
}

impl ValuePlan {
    /// Fills `out`, which is as long as `pointers`, with the values in the log's in-memory tail, and plans disk reads for the rest.
    pub(super) fn new(state: &State, pointers: &[Pointer], out: &mut [Bytes]) -> Result<Self> {
        let mut wanted = Vec::with_capacity(pointers.len());
        let mut segments = BTreeMap::new();
        for (at, pointer) in pointers.iter().enumerate() {
            let uid = segment_of(pointer)?;
            if let Some(bytes) = state.tail.bytes_at(uid, pointer.offset, pointer.len) {
                out[at] = bytes;
                continue;
            }
            if let btree_map::Entry::Vacant(unknown) = segments.entry(pointer.file) {
                unknown.insert(state.segment(uid, pointer.offset)?);
            }
            wanted.push((*pointer, at));
        }
        wanted.sort_by_key(|(pointer, _)| (pointer.file, pointer.offset));
        Ok(ValuePlan { wanted, segments })
    }

    /// Reads the planned values from disk; adjacent ones share a read. Does not verify checksums.
    pub(super) fn read(&self, out: &mut [Bytes]) -> Result<()> {
        let mut from = 0;
        while from < self.wanted.len() {
            let (first, _) = &self.wanted[from];
            let start = u64::from(first.offset);
            let same = self.wanted[from..].iter().take_while(|(next, _)| next.file == first.file);
            let together = together(same.map(|(next, _)| (next.offset.into(), next.len.into())));
            let to = from + together.count;
            let bytes = read_part(&self.segments[&first.file], start, (together.end - start) as usize)?;
            for (pointer, place) in &self.wanted[from..to] {
                let at = (u64::from(pointer.offset) - start) as usize;
                out[*place] = together.part(&bytes, at..at + pointer.len as usize);
            }
            from = to;
        }
        Ok(())
    }

    /// The name of the file that `pointer` refers to, for error messages.
    pub(super) fn file_name(&self, pointer: Pointer) -> String {
        let place = self.segments.get(&pointer.file).and_then(|segment| segment.place());
        place.map_or_else(|| format!("{:?}", pointer.file), |place| place.name.clone())
    }
}

/// The segment that holds a value.
///
/// # Errors
/// [`Error::Corrupt`] if the pointer refers to a run instead of a segment.
pub(super) fn segment_of(pointer: &Pointer) -> Result<u32> {
    pointer.file.as_segment().ok_or_else(|| Error::Corrupt {
        file: format!("{:?}", pointer.file),
        offset: u64::from(pointer.offset),
        reason: "value is not in the log",
    })
}

fn read_part(segment: &Segment, offset: u64, len: usize) -> Result<Bytes> {
    let (file, name) = segment.shared()?;
    if offset + len as u64 > segment.durable_end() {
        let reason = "value is beyond the synced end of the log";
        return Err(Error::Corrupt { file: name.to_owned(), offset, reason });
    }
    cached::read_part(file, offset, len).map(Bytes::from).map_err(|error| read_error(name, offset, &error))
}
