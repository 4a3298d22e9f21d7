//! Parses one log segment of format 1: its header, frames and records. `log` decides which files are
//! segments.
//!
//! A segment's footer is only an optimization, so this parser ignores it and reads every frame.

use bytes::Bytes;
use crc32fast::Hasher;
use engine::Result;

use super::fields::{Extent, Fields, OldFile};

/// Offset of the first frame.
pub(super) const FIRST_FRAME: u64 = 4096;
const HEADER_LEN: usize = 36;
/// Length of a frame's header, and the alignment of frames.
const FRAME_HEADER: u64 = 64;
const RECORD_HEAD: u64 = 40;
/// Flag of a frame that is a footer.
const FOOTER: u32 = 1;
/// Size of each read in a search for frame headers, in bytes.
const SEARCH_BYTES: u64 = 1 << 20;

/// A log segment: one incarnation of a file that may be reused.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) file: OldFile,
    pub(super) uid: u32,
    pub(super) incarnation: u64,
    pub(super) first_seq: u64,
    /// Whether the header is intact. If not, `uid`, `incarnation` and `first_seq` come from the first frame.
    pub(super) has_header: bool,
}

/// A log record's header, and the location of its body.
#[derive(Debug, Clone, Copy)]
pub(super) struct Record {
    pub(super) kind: u8,
    pub(super) term: u64,
    pub(super) index: u64,
    pub(super) body: Extent,
}

/// Where the intact frames of a segment end.
pub(super) struct End {
    pub(super) offset: u64,
    /// The sequence number that the next frame would have.
    pub(super) next_seq: u64,
    pub(super) is_footer: bool,
}

struct Frame {
    flags: u32,
    uid: u32,
    incarnation: u64,
    seq: u64,
    synced_seq: u64,
    len: u64,
    records: u32,
    heads_crc: u32,
}

impl Frame {
    /// The header at the start of `bytes`, if it is intact and was written at `offset`.
    fn decode(bytes: &Bytes, offset: u64) -> Option<Frame> {
        let mut fields = Fields::sealed(bytes, b"KFRM", FRAME_HEADER as usize)?;
        let (flags, uid) = (fields.u32()?, fields.u32()?);
        fields.u32().filter(|stated| u64::from(*stated) == offset)?;
        Some(Frame {
            flags,
            uid,
            incarnation: fields.u64()?,
            seq: fields.u64()?,
            synced_seq: fields.u64()?,
            len: fields.u32()?.into(),
            records: fields.u32()?,
            heads_crc: fields.u32()?,
        })
    }

    /// Decodes this frame's records from `bytes`, read at file offset `offset`; `None` if they are truncated
    /// or corrupt.
    fn records(&self, bytes: Bytes, offset: u64) -> Option<Vec<Record>> {
        let (end, mut rest) = (offset + self.len, Fields(bytes).take(self.len).map(Fields)?);
        let (mut records, mut heads) = (Vec::new(), Hasher::new());
        for _ in 0..self.records {
            let head = rest.take(RECORD_HEAD)?;
            heads.update(&head);
            let mut fields = Fields(head);
            let kind = fields.u8()?;
            let _flags_and_group = fields.take(7)?;
            let (term, index, len, crc) = (fields.u64()?, fields.u64()?, fields.u32()?, fields.u32()?);
            let body = Extent { offset: end - rest.0.len() as u64, len: len.into(), crc };
            let padded = rest.take(body.len.next_multiple_of(8))?;
            if crc32fast::hash(&padded[..len as usize]) != crc {
                return None;
            }
            records.push(Record { kind, term, index, body });
        }
        (rest.0.is_empty() && heads.finalize() == self.heads_crc).then_some(records)
    }
}

impl Segment {
    /// The segments that a file may hold: the segment that its header names, and the segment that its first
    /// frame names, if different. After a torn first write, either may date from the file's previous use.
    pub(super) fn of(file: &OldFile) -> Result<Vec<Segment>> {
        let header = Fields::sealed(&file.read(0, HEADER_LEN as u64)?, b"KLSG", HEADER_LEN);
        let header = header.and_then(|mut it| Some((it.u32()?, it.u32()?, it.u32()?, it.u64()?, it.u64()?)));
        let mut uses = Vec::new();
        if let Some((format, uid, _, incarnation, first_seq)) = header {
            if format != 1 || first_seq == 0 {
                return Err(file.corrupt(0, "not a segment of format 1"));
            }
            uses.push(Segment { file: file.clone(), uid, incarnation, first_seq, has_header: true });
        }
        let frame = Frame::decode(&file.read(FIRST_FRAME, FRAME_HEADER)?, FIRST_FRAME);
        if let Some(frame) = frame.filter(|frame| frame.flags == 0 && !uses.iter().any(|it| it.owns(frame))) {
            let Frame { uid, incarnation, synced_seq, .. } = frame;
            let first_seq = synced_seq.saturating_add(1);
            uses.push(Segment { file: file.clone(), uid, incarnation, first_seq, has_header: false });
        }
        Ok(uses)
    }

    /// Passes the records of the first `frames_max` frames to `visit`; stops at the first frame that is
    /// missing or not intact.
    pub(super) fn scan(&self, frames_max: u64, mut visit: impl FnMut(Record)) -> Result<End> {
        let mut end = End { offset: FIRST_FRAME, next_seq: self.first_seq, is_footer: false };
        for _ in 0..frames_max {
            let frame = Frame::decode(&self.file.read(end.offset, FRAME_HEADER)?, end.offset);
            let Some(frame) = frame.filter(|frame| self.owns(frame)) else { break };
            end.is_footer = frame.flags == FOOTER;
            if frame.flags != 0 || frame.seq != end.next_seq {
                break;
            }
            let start = end.offset + FRAME_HEADER;
            let Some(records) = frame.records(self.file.read(start, frame.len)?, start) else { break };
            records.into_iter().for_each(&mut visit);
            end.offset = (start + frame.len).next_multiple_of(FRAME_HEADER);
            end.next_seq += 1;
        }
        Ok(end)
    }

    /// Whether any frame header of this segment, at or after `offset`, records that frame `seq` was synced.
    pub(super) fn proves_durable(&self, offset: u64, seq: u64) -> Result<bool> {
        for start in (offset..self.file.len).step_by(SEARCH_BYTES as usize) {
            let bytes = self.file.read(start, SEARCH_BYTES)?;
            let places = (0..bytes.len()).step_by(FRAME_HEADER as usize);
            let mut frames = places.filter_map(|at| Frame::decode(&bytes.slice(at..), start + at as u64));
            if frames.any(|frame| self.owns(&frame) && frame.synced_seq >= seq) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn owns(&self, frame: &Frame) -> bool {
        (frame.uid, frame.incarnation) == (self.uid, self.incarnation)
    }
}
