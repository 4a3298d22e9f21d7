//! Repairs the log in place: overwrites corrupt bytes in frames (checksummed writes) that are already
//! durable.
//!
//! A replacement for a record's body or for a value is written only if it matches the checksum in the
//! record's header or in the value's pointer. So any peer may supply the replacement. Corrupt record and
//! frame headers cannot be checked that way, and stay as they are.

use super::format::{Decoded, FRAME_HEADER, FrameHeader, HEADER_PAGE, RECORD_HEAD, SEAL_AT, SegmentHeader};
use super::read::Records;
use super::segment::Segment;
use super::{GroupId, Log};
use crate::error::{Error, Result};
use crate::types::Pointer;
use std::io::IoSlice;
use std::sync::Arc;

impl Log {
    /// The uid of the live segment stored in the file `name`, and whether that segment is sealed and durable.
    pub(crate) fn segment_in(&self, name: &str) -> Option<(u32, bool)> {
        self.state.lock().segment_in(name)
    }

    /// Rebuilds a corrupt segment header from the segment's first frame. Returns `false` if that frame is
    /// corrupt too. Durable on return.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the segment is gone; [`Error::Io`] and [`Error::Full`].
    pub fn repair_header(&self, uid: u32) -> Result<bool> {
        let segment = self.state.lock().segment(uid, 0)?;
        let ((file, name), incarnation) = (segment.readable()?, segment.incarnation());
        let mut page = [0; HEADER_PAGE as usize + FRAME_HEADER];
        file.read_at(0, &mut page).map_err(|source| Error::io(name, &source))?;
        if matches!(SegmentHeader::decode(&page), Decoded::Header(it) if (it.uid, it.incarnation) == (uid, incarnation))
        {
            return Ok(true);
        }
        let frame = FrameHeader::decode(&page[HEADER_PAGE as usize..]);
        let Some(frame) = frame.filter(|it| it.belongs(uid, incarnation, HEADER_PAGE)) else {
            return Ok(false);
        };
        // The rest of the page has the seal.
        let header = SegmentHeader { uid, incarnation, first_seq: frame.seq }.encode();
        self.rewrite(&segment, 0, &header[..SEAL_AT as usize]).map(|()| true)
    }

    /// Rewrites the body of a durable entry; `false` if `body` does not match its checksum, or there is no
    /// such entry. Durable on return.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a header that leads to the entry is corrupt too; [`Error::Io`] and
    /// [`Error::Full`].
    pub fn mend_entry(&self, group: GroupId, index: u64, body: &[u8]) -> Result<bool> {
        let (segment, point) = {
            let state = self.state.lock();
            let Some(run) = state.index.run(group, index) else { return Ok(false) };
            (state.segment(run.segment, 0)?, run.point(index))
        };
        let mut records = Records::new(&segment, segment.durable_end(), point)?;
        let (at, head) = loop {
            let (at, head) = records.next()?;
            if head.group == group && head.kind.is_entry() && head.index >= index {
                break (at, head);
            }
        };
        let is_it = head.index == index
            && head.body_len as usize == body.len()
            && head.body_crc == crc32fast::hash(body);
        if is_it { self.rewrite(&segment, at + RECORD_HEAD as u64, body).map(|()| true) } else { Ok(false) }
    }

    /// Rewrites a durable value; `false` if it does not match the pointer's checksum. Durable on return.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the segment is gone; [`Error::Io`] and [`Error::Full`].
    pub(crate) fn mend_value(&self, uid: u32, pointer: &Pointer, value: &[u8]) -> Result<bool> {
        let segment: Arc<Segment> = self.state.lock().segment(uid, pointer.offset)?;
        if u64::from(pointer.offset) >= segment.durable_end() || !pointer.leads_to(value) {
            return Ok(false);
        }
        self.rewrite(&segment, pointer.offset.into(), value).map(|()| true)
    }

    /// The group, term and index range of each sequence of consecutive live entries in a segment.
    #[must_use]
    pub fn entries_in(&self, uid: u32) -> Vec<(GroupId, u64, std::ops::Range<u64>)> {
        let state = self.state.lock();
        let groups = state.index.purged().map(|(group, _)| group).chain(state.index.ended());
        let runs = groups.flat_map(|group| state.index.runs(group).map(move |run| (group, run)));
        let runs = runs.filter(|(_, run)| run.segment == uid);
        runs.map(|(group, run)| (group, run.term, run.first..run.last + 1)).collect()
    }

    fn rewrite(&self, segment: &Segment, offset: u64, bytes: &[u8]) -> Result<()> {
        // A failed sync is reported once, so this one must not cover a frame that is being committed.
        let _committing = self.committing.lock();
        let (file, name) = segment.readable()?;
        let written = file.write_at(offset, &[IoSlice::new(bytes)]).and_then(|()| file.sync());
        written.map_err(|source| Error::io(name, &source))
    }
}
