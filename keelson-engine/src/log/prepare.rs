//! Work that nobody waits for: files written ahead, footers of sealed segments, marks of the durable end.
//!
//! A mark is an empty frame where the next one will go, which says that all before it was synced. It costs
//! one small write when the log has fallen idle, needs no sync, and takes no space, since the next frame
//! replaces it in place. It is what tells rot in the very last frame from a write torn by a power cut.

use super::Log;
use super::format::{FOOTER, FRAME_HEADER, FrameHeader, MARK, SEAL_AT, Seal};
use super::pool::{PoolFile, READY};
use super::segment::Segment;
use super::state::PendingFooter;
use super::trim::FILES_PER_STEP;
use crate::error::{Error, Result};
use std::collections::VecDeque;
use std::io::{ErrorKind, IoSlice};
use std::sync::{Arc, Weak};

/// Maximum number of zero bytes per preallocation write.
pub(super) const AHEAD_BYTES: u64 = 256 << 10;

/// Maximum bytes of zeros that are preallocated between two syncs. Syncing a whole segment would delay the log's own syncs by hundreds of
/// milliseconds.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// `len` zeros in short slices. Longer ones create larger page cache folios, which make later frame writes more expensive.
pub(super) fn zeros<'a>(len: u64) -> impl Iterator<Item = IoSlice<'a>> {
    static ZEROS: [u8; 32 << 10] = [0; 32 << 10];
    (0..len).step_by(ZEROS.len()).map(move |at| IoSlice::new(&ZEROS[..ZEROS.len().min((len - at) as usize)]))
}

/// The state of the log's background maintenance between steps.
#[derive(Debug, Default)]
pub(super) struct Preparation {
    /// The file that is being preallocated. Its `len` is the number of bytes written so far.
    filling: Option<PoolFile>,
    /// Sequence number of the last durable frame at the previous step. If it is unchanged, the log is idle.
    seen_seq: u64,
    /// Sequence number of the frame that the end marker on disk records as synced.
    marked_seq: u64,
    /// Segments with a footer whose files may be too long; see `trim`.
    pub(super) untrimmed: VecDeque<Weak<Segment>>,
}

impl Preparation {
    /// The initial state, after recovery has written an end marker for frame `marked_seq`.
    pub(super) fn new(marked_seq: u64, untrimmed: VecDeque<Weak<Segment>>) -> Self {
        Preparation { marked_seq, untrimmed, ..Preparation::default() }
    }
}

impl Log {
    /// Does one step of background work: removes or trims a file, writes a footer, marks the end, or preallocates at most `budget` bytes
    /// for the next segments or the reserve. Returns `true` while there is more to do.
    ///
    /// # Errors
    /// [`Error::Full`] if there is no space to preallocate; the log stays usable. [`Error::Io`] if a file operation failed; that poisons
    /// the log only if the file is the active segment.
    pub fn prepare_step(&self, budget: u64) -> Result<bool> {
        let mut preparation = self.preparation.lock();
        if self.poison.get().is_some() {
            return Ok(false);
        }
        self.note_step()?;
        if self.clean_up_step(&mut preparation)? {
            return Ok(true);
        }
        self.mark_if_idle(&mut preparation)?;
        let is_small = self.is_small();
        Ok(self.write_ahead(&mut preparation, budget)? || self.reserve.step(budget, is_small)?)
    }

    /// Frees disk space without allocating any: removes a spare file that the next segments do not need, or trims a segment's file. `false`
    /// if there is no such file.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(crate) fn give_up_file(&self) -> Result<bool> {
        let mut preparation = self.preparation.lock();
        if self.poison.get().is_some() {
            return Ok(false);
        }
        // First assigns files to the next segments, so that those are kept.
        self.note_step()?;
        let free = self.free_bytes()?;
        if let Some(file) = preparation.filling.take_if(|file| !self.has_room_ahead(free + file.len)) {
            self.pool.put(file);
        }
        self.pool.condemn_free();
        Ok(self.remove_condemned()? || self.trim_step(&mut preparation, FILES_PER_STEP)?)
    }

    /// Removes a file, writes a footer or trims a file; `false` if none of that is due.
    pub(super) fn clean_up_step(&self, preparation: &mut Preparation) -> Result<bool> {
        if self.remove_condemned()? {
            return Ok(true);
        }
        let footer = self.state.lock().take_footer();
        match footer {
            Some(footer) => self.finish_segment(preparation, footer).map(|()| true),
            None => self.trim_step(preparation, FILES_PER_STEP),
        }
    }

    /// Writes a footer, and queues its segment for trimming. Without a free descriptor, the footer stays due.
    pub(super) fn finish_segment(&self, preparation: &mut Preparation, footer: PendingFooter) -> Result<()> {
        let written = write_footer(&footer);
        match &written {
            Ok(()) => preparation.untrimmed.push_back(Arc::downgrade(&footer.segment)),
            Err(error) if error.is_descriptor_shortage() => self.state.lock().requeue_footer(footer),
            Err(_) => {}
        }
        written
    }

    /// Whether the next segment should start in a short file, because the last segment ended nearly empty. Otherwise each checkpoint of a
    /// quiet store would use up a preallocated segment. Always `false` on a nearly full disk, where the preallocated files are used first.
    pub(super) fn prefers_short_file(&self) -> bool {
        let newest = self.state.lock().newest_segment().map(|segment| segment.durable_end());
        newest.is_some_and(|bytes| bytes < u64::from(self.options.segment_bytes) / 64)
            && self.is_prepared()
            && self.free_bytes().is_ok_and(|free| self.has_room_ahead(free))
    }

    /// Abandons the current preallocation, so that work that frees space runs first. Called when the disk is full, even if it still reports
    /// free space.
    pub(crate) fn stop_filling(&self) {
        if let Some(file) = self.preparation.lock().filling.take() {
            self.pool.put(file);
        }
    }

    fn remove_condemned(&self) -> Result<bool> {
        let Some(file) = self.take_condemned()? else { return Ok(false) };
        let removed = match self.disk.remove(&file.name) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(|error| Error::io(&file.name, &error)),
        };
        if removed.as_ref().is_err_and(Error::is_descriptor_shortage) {
            self.pool.condemn(file);
        }
        removed.map(|()| true)
    }

    /// Whether the next segments' files and the reserve are fully preallocated.
    #[must_use]
    pub fn is_prepared(&self) -> bool {
        let is_small = self.is_small();
        self.reserve.is_whole(is_small) && (!self.wants_files() || self.pool.ready() >= READY)
    }

    /// Whether `bytes` more fit into the free space plus the reserve and the preallocated files. Nothing is reserved: other writers can
    /// still take the space.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn has_room_for(&self, bytes: u64) -> Result<bool> {
        let free = self.free_bytes()?;
        if free >= bytes {
            return Ok(true);
        }
        let unused = self.state.lock().unused_bytes();
        let ahead = self.pool.ready() as u64 * u64::from(self.options.segment_bytes);
        Ok(free + unused + ahead + self.reserve.bytes() >= bytes)
    }

    /// Whether `free` bytes suffice to preallocate the next segments' files and the rest of the reserve.
    pub(crate) fn can_prepare(&self, free: u64) -> bool {
        let is_small = self.is_small();
        let filled = self.preparation.lock().filling.as_ref().map_or(0, |file| file.len);
        self.reserve.has_room(is_small, free)
            && (!self.wants_files() || self.pool.ready() >= READY || self.has_room_ahead(free + filled))
    }

    /// Whether the next segments should get preallocated files, which is the case while the log is busy with short frames. A pool
    /// without room would discard each such file as soon as it is filled.
    fn wants_files(&self) -> bool {
        self.options.pool_files > 0
            && !self.is_small()
            && self
                .state
                .lock()
                .bytes_since_bulk
                .is_none_or(|bytes| bytes >= self.options.prepare_after_bytes)
    }

    fn is_small(&self) -> bool {
        let state = self.state.lock();
        let appended = state.appended_bytes();
        state.paused_at.map_or(state.live_bytes().max(appended), |at| appended - at)
            < self.options.prepare_after_bytes
    }

    /// Writes an end marker, which records that the last frame was synced, unless another frame is pending.
    pub(super) fn mark_end(&self) -> Result<()> {
        let mut preparation = self.preparation.lock();
        preparation.seen_seq = self.state.lock().durable.seq;
        self.mark_if_idle(&mut preparation)
    }

    fn mark_if_idle(&self, preparation: &mut Preparation) -> Result<()> {
        // A committer at work is not idle, and must not be waited for.
        let Some(_committing) = self.committing.try_lock() else { return Ok(()) };
        let (idle_end, seq) = {
            let state = self.state.lock();
            (state.idle_end(), state.durable.seq)
        };
        let idle = std::mem::replace(&mut preparation.seen_seq, seq) == seq;
        let Some((segment, offset)) = idle_end else { return Ok(()) };
        if !idle || preparation.marked_seq == seq || self.poison.get().is_some() {
            return Ok(());
        }
        match write_mark(&segment, offset, seq) {
            Err(error) if error.is_descriptor_shortage() => return Err(error),
            Err(error @ Error::Io { .. }) => return Err(self.poison_with(error)),
            // A full disk can do without.
            Err(_) | Ok(()) => preparation.marked_seq = seq,
        }
        Ok(())
    }

    /// Whether preallocating one more segment file out of `free` bytes would leave at least twice the low-space threshold.
    fn has_room_ahead(&self, free: u64) -> bool {
        free >= 2 * self.options.low_bytes() + u64::from(self.options.segment_bytes)
    }

    pub(super) fn free_bytes(&self) -> Result<u64> {
        self.disk.free_bytes().map_err(|source| Error::io("data directory", &source))
    }

    fn write_ahead(&self, preparation: &mut Preparation, budget: u64) -> Result<bool> {
        preparation.filling =
            preparation.filling.take().and_then(|file| self.pool.unless_lost(&*self.disk, file));
        if preparation.filling.is_none() {
            if !self.wants_files() || !self.has_room_ahead(self.free_bytes()?) {
                return Ok(false);
            }
            preparation.filling =
                match self.pool.take_unready().and_then(|file| self.pool.unless_lost(&*self.disk, file)) {
                    Some(file) => Some(file),
                    None if self.pool.ready() < READY => Some(self.pool.create(self.disk.as_ref())?),
                    None => return Ok(false),
                };
        }
        let Some(file) = &mut preparation.filling else { return Ok(false) };
        let name = file.name.clone();
        let failed = |error| Error::io(&name, &error);
        let target = u64::from(self.options.segment_bytes);
        let (start, mut left) = (file.len, budget.max(1));
        while file.len < target && left > 0 {
            let len = left.min(target - file.len).min(AHEAD_BYTES);
            file.file.write_at(file.len, &zeros(len).collect::<Vec<_>>()).map_err(failed)?;
            file.len += len;
            left -= len;
        }
        if file.len < target && file.len / UNSYNCED_BYTES_MAX == start / UNSYNCED_BYTES_MAX {
            return Ok(true);
        }
        if let Err(error) = file.file.sync() {
            // After a failed sync, no later sync proves that the earlier writes are durable.
            file.len = file.synced_len;
            return Err(failed(error));
        }
        if file.len < target {
            // Its name may not be durable yet, so it does not count as synced.
            return Ok(true);
        }
        file.synced_len = file.len;
        if !file.name_durable {
            self.sync_dir()?;
            file.name_durable = true;
        }
        if let Some(file) = preparation.filling.take() {
            self.pool.put(file);
            self.note_step()?;
        }
        Ok(self.pool.ready() < READY)
    }
}

/// Writes an end marker, which records that frame `seq` was synced, at `offset`. The segment's next frame overwrites it.
pub(super) fn write_mark(segment: &Segment, offset: u64, seq: u64) -> Result<()> {
    let Some(place) = segment.place() else { return Ok(()) };
    let mark = frame_header(segment, MARK, offset, seq, &[]).encode();
    place.file.write_at(offset, &[IoSlice::new(&mark)]).map_err(|error| Error::io(&place.name, &error))
}

/// Writes a sealed segment's footer, records the footer's offset at the start of the file, and syncs.
fn write_footer(footer: &PendingFooter) -> Result<()> {
    let PendingFooter { segment, offset, last_seq, bytes } = footer;
    let place = segment.place().expect("a durable segment has a file");
    let failed = |error| Error::io(&place.name, &error);
    let header = frame_header(segment, FOOTER, *offset, *last_seq, bytes).encode();
    let seal = Seal { uid: segment.uid(), incarnation: segment.incarnation(), footer_at: *offset }.encode();
    place.file.write_at(*offset, &[IoSlice::new(&header), IoSlice::new(bytes)]).map_err(failed)?;
    place.file.write_at(SEAL_AT, &[IoSlice::new(&seal)]).map_err(failed)?;
    place.file.sync().map_err(failed)
}

fn frame_header(segment: &Segment, flags: u16, offset: u64, seq: u64, bytes: &[u8]) -> FrameHeader {
    let small = |number: u64| u32::try_from(number).expect("segments are below 4 GiB");
    assert!(offset.is_multiple_of(FRAME_HEADER as u64));
    FrameHeader {
        flags,
        uid: segment.uid(),
        offset: small(offset),
        incarnation: segment.incarnation(),
        seq,
        synced_seq: seq,
        len: small(bytes.len() as u64),
        records: 0,
        records_crc: crc32fast::hash(bytes),
    }
}
