//! Clones the log for a checkpoint: full segments are hard-linked, and only the newest one is copied.
//!
//! INVARIANT: only a repair writes to a hard-linked file, and it restores the original bytes. So a segment
//! file gets its footer and is truncated to its used length before it is linked, and it is never reused for a
//! new segment. A segment that cannot be linked is pinned instead, which also prevents its reuse.

use super::Log;
use super::checkpoint::LogCheckpoint;
use super::format::{FRAME_HEADER, FrameHeader, SEAL_AT, Seal};
use super::prepare::Preparation;
use super::segment::{Segment, Segments};
use crate::disk::Disk;
use crate::disk::sharing::{CheckpointFile, Unlinked, copy, try_link};
use crate::error::{Error, Result};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Prevents reuse of these segments' files. Unlike a [`super::SegmentPin`], it does not hold later segments.
#[derive(Debug, Default)]
pub(crate) struct HeldSegments(Vec<Arc<Segment>>);

impl Log {
    /// Clones the durable part of the log into `directory`, which is at `path`, and returns the log
    /// checkpoint with which to open it. Full segments are added to `files`, and also to `unlinked` and
    /// `held` if they cannot be linked. The caller must keep segments from being released meanwhile, and sync
    /// the directory afterwards.
    ///
    /// Costs a sync or two and a link per full segment, plus a copy of the newest segment. To keep that
    /// short, first call [`Log::end_segment`] and append a record.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::Full`]; the error that poisoned the log, if any.
    pub(crate) fn link(
        &self,
        directory: &dyn Disk,
        path: &Path,
        files: &mut Vec<CheckpointFile>,
        unlinked: &mut Unlinked,
        held: &mut HeldSegments,
    ) -> Result<LogCheckpoint> {
        self.check_poison()?;
        // Held throughout: a footer in the copied segment would imply a later segment.
        let mut preparation = self.preparation.lock();
        let (checkpoint, segments) = self.with_all_footers(&mut preparation)?;
        while self.trim_step(&mut preparation, usize::MAX)? {}
        let uids: Vec<u32> = checkpoint.segments().collect();
        for (number, uid) in uids.iter().enumerate() {
            let segment = &segments[uid];
            let (file, name) = segment.readable()?;
            let failed = |error| Error::io(name, &error);
            if number + 1 < uids.len() {
                if !try_link(&*self.disk, name, path).map_err(failed)? {
                    unlinked
                        .insert(name.to_owned(), Arc::clone(&segment.place().expect("it is readable").file));
                    held.0.push(Arc::clone(segment));
                }
                let bytes = used_bytes(segment).map_err(failed)?;
                let content = Some(format!("{:016x}-{uid:08}.seg", segment.incarnation()));
                files.push(CheckpointFile { name: name.to_owned(), bytes, content });
            } else {
                copy(file, segment.durable_end(), directory, name).map_err(failed)?;
            }
        }
        Ok(checkpoint)
    }

    /// Writes all pending segment footers, and returns the log checkpoint and the segments as of a moment
    /// when no footer is pending.
    fn with_all_footers(&self, preparation: &mut Preparation) -> Result<(LogCheckpoint, Arc<Segments>)> {
        loop {
            let footer = {
                let mut state = self.state.lock();
                match state.take_footer() {
                    Some(footer) => footer,
                    None => return Ok((state.checkpoint(), Arc::clone(&state.segments))),
                }
            };
            self.finish_segment(preparation, footer)?;
        }
    }
}

/// Bytes of a full segment up to the end of its footer, or the file's length if it has no footer.
fn used_bytes(segment: &Segment) -> io::Result<u64> {
    let Some(place) = segment.place() else { return Ok(0) };
    let (mut seal, mut header) = ([0; FRAME_HEADER], [0; FRAME_HEADER]);
    place.file.read_at(SEAL_AT, &mut seal)?;
    let is_its = |seal: &Seal| seal.uid == segment.uid() && seal.incarnation == segment.incarnation();
    let Some(Seal { footer_at, .. }) = Seal::decode(&seal).filter(is_its) else { return place.file.len() };
    place.file.read_at(footer_at, &mut header)?;
    let footer = FrameHeader::decode(&header);
    footer.map_or_else(
        || place.file.len(),
        |footer| Ok(footer_at + FRAME_HEADER as u64 + u64::from(footer.len)),
    )
}
