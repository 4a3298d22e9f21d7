//! A second log that begins as this one is now, without copying it: full segments get a second name, the newest one is copied.
//!
//! INVARIANT Nobody writes to a file that has two names, but bytes that are there already (`mend`). So footers are written before,
//! and the pool (`pool`) takes no such file.

use super::checkpoint::LogCheckpoint;
use super::format::{FRAME_HEADER, FrameHeader, SEAL_AT, Seal};
use super::segment::{Segment, Segments};
use super::{Log, prepare};
use crate::disk::Disk;
use crate::engine::CheckpointFile;
use crate::error::{Error, Result};
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

/// Bytes copied at once.
const COPY_BYTES: u64 = 256 << 10;

impl Log {
    /// Gives `directory`, which is at `path`, the log as far as it is durable: its segments, and the checkpoint to open them with. Those
    /// that are linked are added to `files`. The caller keeps segments from being released meanwhile, and makes the names durable.
    ///
    /// Costs a sync or two and a link for each full segment, and copies the newest one: end it before, with [`Log::end_segment`] and
    /// a record behind it.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::Full`]; what poisoned the log, if it is.
    pub(crate) fn link(
        &self,
        directory: &dyn Disk,
        path: &Path,
        files: &mut Vec<CheckpointFile>,
    ) -> Result<LogCheckpoint> {
        self.check_poison()?;
        // Held to the end: a footer in the copy would tell of a segment behind it.
        let _preparation = self.preparation.lock();
        let (checkpoint, segments) = self.with_all_footers()?;
        let uids: Vec<u32> = checkpoint.segments().collect();
        for (number, uid) in uids.iter().enumerate() {
            let segment = &segments[uid];
            if number + 1 < uids.len() {
                let (_, name) = segment.readable()?;
                let linked = self.disk.link(name, path).and_then(|()| used_bytes(segment));
                let bytes = linked.map_err(|error| Error::io(name, &error))?;
                let content = Some(format!("{:016x}-{uid:08}.seg", segment.incarnation()));
                files.push(CheckpointFile { name: name.to_owned(), bytes, content });
            } else {
                copy(segment, directory)?;
            }
        }
        Ok(checkpoint)
    }

    /// Writes the footers that are due; returns the log as it is at a moment when none is.
    fn with_all_footers(&self) -> Result<(LogCheckpoint, Arc<Segments>)> {
        loop {
            let footer = {
                let mut state = self.state.lock();
                match state.take_footer() {
                    Some(footer) => footer,
                    None => return Ok((state.checkpoint(), Arc::clone(&state.segments))),
                }
            };
            prepare::write_footer(&footer)?;
        }
    }
}

/// Bytes of a full segment up to the end of its footer; of one without a footer all of its file.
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

/// Copies a segment up to its durable end, and syncs the copy.
fn copy(segment: &Segment, directory: &dyn Disk) -> Result<()> {
    let (file, name) = segment.readable()?;
    let copied = || {
        let copy = directory.create(name)?;
        let (mut at, end) = (0, segment.durable_end());
        while at < end {
            let mut bytes = vec![0; COPY_BYTES.min(end - at) as usize];
            file.read_at(at, &mut bytes)?;
            copy.write_at(at, &[IoSlice::new(&bytes)])?;
            at += bytes.len() as u64;
        }
        copy.sync()
    };
    copied().map_err(|error| Error::io(name, &error))
}
