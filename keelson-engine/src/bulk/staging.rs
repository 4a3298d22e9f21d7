//! Reorders values from file order into the order in which a job wants them.
//!
//! 1. The job lists its pointers in its own order. Consecutive ones form a WINDOW, whose values fit in memory.
//! 2. The pointers are sorted by location, and each file is read once, in order. Each value is STAGED: appended
//!    to its window's blocks in a temporary file.
//! 3. The job loads one window after the other (`windows`), which frees the temporary files as it goes.
//!
//! Staging writes and reads a value once more. So a file is staged only if that costs less than reading it
//! DIRECTLY, a part for each window. A log segment is in revision order, for example, and so the history needs
//! each part of it once. Files for which the disk has no room are read directly too.
//!
//! With N bytes of values and windows of W bytes, the buffer of W bytes spills blocks of W²/N bytes. So
//! windows grow with the square root of N, which keeps the blocks large: 36 MiB for 10 GB.
//!
//! INVARIANT: staging only supplies values that have passed their checksums. The job reads any other value
//! itself, so a failure here makes it slow, and changes no result.

use std::collections::{BTreeMap, VecDeque};

use bytes::BufMut as _;

use super::files::{ALIGN, ValueFiles, read_in_order};
use super::scratch::{Block, Scratch, ScratchFile};
use super::sort::{Sorted, Sorter};
use super::windows::{Window, Windows, put_record};
use crate::encoding::fields::Fields;
use crate::error::Result;
use crate::types::{FileId, Pointer};

/// Bytes of memory that a window needs for each value, besides the value itself.
const VALUE_OVERHEAD_BYTES: u64 = 56;
/// The least window is this many times the target size of a block: 128 KiB by default.
const BLOCKS_PER_WINDOW: u64 = 96;
/// Maximum number of temporary files. Each holds adjacent windows, and takes a descriptor.
const FILES_MAX: usize = 16;
/// A step reads values until it has passed this many bytes of their files.
pub(super) const STEP_BYTES: u64 = 2 << 20;

/// Collects a job's pointers, and then stages their values. `L` labels a position in the job's order.
#[derive(Debug)]
pub(crate) struct Staging<L> {
    scratch: Scratch,
    window_bytes: u64,
    /// The label of each window's first value.
    labels: Vec<L>,
    /// Bytes of memory that the last window needs.
    last_bytes: u64,
    costs: BTreeMap<FileId, Cost>,
    /// Sorts the pointers by location.
    sorter: Sorter,
    /// The state of step 2; `None` before it.
    distribution: Option<Distribution>,
}

/// What it costs to read the wanted values of one file, in bytes from the disk.
#[derive(Debug, Default)]
struct Cost {
    /// Bytes that staging would write.
    staged_bytes: u64,
    all: Span,
    /// The last window with a value of this file, and its values there.
    window: (usize, Span),
    /// The cost of reading the values of all earlier windows directly.
    earlier_bytes: u64,
}

/// A set of values in one file.
#[derive(Debug, Default)]
struct Span {
    start: u64,
    end: u64,
    /// The cost of reading each value by itself.
    separate_bytes: u64,
}

#[derive(Debug)]
struct Distribution {
    pointers: Sorted,
    /// Whether each file is staged.
    is_staged: BTreeMap<FileId, bool>,
    /// For each window, the records that are not spilled yet, and its blocks.
    windows: Vec<(Vec<u8>, VecDeque<Block>)>,
    buffered_bytes: u64,
    /// The temporary files; empty until the first spill.
    files: Vec<ScratchFile>,
}

impl<L> Staging<L> {
    /// Starts the list for about `bytes` of values in about `count` pointers.
    pub(crate) fn new(scratch: Scratch, bytes: u64, count: u64) -> Self {
        let (least, total) = (scratch.memory_bytes as u64, bytes + count * VALUE_OVERHEAD_BYTES);
        Staging {
            window_bytes: total.saturating_mul(least / BLOCKS_PER_WINDOW).isqrt().max(least),
            sorter: Sorter::new(scratch.clone()),
            scratch,
            labels: Vec::new(),
            last_bytes: 0,
            costs: BTreeMap::new(),
            distribution: None,
        }
    }

    /// Whether the next value should start a window.
    pub(crate) fn is_window_full(&self) -> bool {
        self.labels.is_empty() || self.last_bytes >= self.window_bytes
    }

    /// Starts a window at `label`.
    pub(crate) fn start_window(&mut self, label: L) {
        self.labels.push(label);
        self.last_bytes = 0;
    }

    /// Adds a value to the last window.
    ///
    /// # Errors
    /// Those of [`Sorter::push`].
    pub(crate) fn add(&mut self, pointer: &Pointer) -> Result<()> {
        let window = self.labels.len().checked_sub(1).expect("a window was started");
        let bytes = u64::from(pointer.len) + VALUE_OVERHEAD_BYTES;
        self.last_bytes += bytes;
        let cost = self.costs.entry(pointer.file).or_default();
        if cost.window.0 != window {
            cost.earlier_bytes += std::mem::replace(&mut cost.window, (window, Span::default())).1.cost();
        }
        cost.window.1.add(pointer);
        cost.all.add(pointer);
        cost.staged_bytes += u64::from(pointer.len) + 16;
        self.sorter.push((pointer.location(), window as u64), |out| {
            out.put_u32_le(pointer.len);
            out.put_u32_le(pointer.crc);
        })
    }

    /// Stages some values, after the last call of [`Staging::add`]. Returns the windows once all are staged.
    ///
    /// # Errors
    /// [`Error::Full`](crate::Error::Full), and errors from the temporary files. The staging is then unusable.
    pub(crate) fn step(&mut self, files: &dyn ValueFiles) -> Result<Option<Windows<L>>> {
        if self.distribution.is_none() {
            self.distribution = Some(self.start_distribution()?);
        }
        let (scratch, distribution) = (&self.scratch, self.distribution.as_mut().expect("it has started"));
        let is_done = distribution.step(files)?;
        if distribution.buffered_bytes > self.window_bytes || is_done && !distribution.files.is_empty() {
            distribution.spill(scratch)?;
        }
        if !is_done {
            return Ok(None);
        }
        let windows = distribution.windows.drain(..).map(|(buffer, mut blocks)| {
            blocks.push_back(Block::Memory(buffer.into()));
            Window::new(blocks)
        });
        Ok(Some(Windows::new(scratch.clone(), self.labels.drain(..).zip(windows).collect())))
    }

    fn start_distribution(&mut self) -> Result<Distribution> {
        let (pointers, mut room_bytes) = (self.sorter.finish()?, self.scratch.room_bytes()?);
        let (mut is_staged, mut unstaged_bytes) = (BTreeMap::new(), 0);
        for (file, cost) in std::mem::take(&mut self.costs) {
            let pays = cost.all.cost() + 2 * cost.staged_bytes < cost.earlier_bytes + cost.window.1.cost();
            let fits = cost.staged_bytes <= room_bytes;
            match (pays, fits) {
                (true, true) => room_bytes -= cost.staged_bytes,
                (true, false) => unstaged_bytes += cost.staged_bytes,
                (false, _) => {}
            }
            is_staged.insert(file, pays && fits);
        }
        if unstaged_bytes > 0 {
            ::log::warn!(
                "too little free disk space to reorder {unstaged_bytes} bytes of values; reading them is slower"
            );
        }
        let windows = self.labels.iter().map(|_| Default::default()).collect();
        Ok(Distribution { pointers, is_staged, windows, buffered_bytes: 0, files: Vec::new() })
    }
}

impl Span {
    fn add(&mut self, pointer: &Pointer) {
        let (start, len) = (u64::from(pointer.offset), u64::from(pointer.len));
        self.start = if self.separate_bytes == 0 { start } else { self.start.min(start) };
        self.end = self.end.max(start + len);
        self.separate_bytes += len + ALIGN;
    }

    fn cost(&self) -> u64 {
        self.separate_bytes.min(self.end - self.start + ALIGN)
    }
}

/// The bytes from the disk that `pointer` adds to a read in file order, after `previous`.
pub(super) fn added_bytes(previous: Option<&Pointer>, pointer: &Pointer) -> u64 {
    let end = previous.map_or(0, |previous| previous.location() + u64::from(previous.len));
    pointer.location().saturating_sub(end).min(ALIGN) + u64::from(pointer.len)
}

impl Distribution {
    /// Appends the next values to their windows' buffers. Returns `true` at the end.
    fn step(&mut self, files: &dyn ValueFiles) -> Result<bool> {
        let (mut staged, mut windows, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < STEP_BYTES
            && let Some(((location, window), record)) = self.pointers.pop()?
        {
            let mut fields = Fields::new(&record, 0);
            let decoded = fields.u32().and_then(|len| Ok(Pointer::at(location, len, fields.u32()?)));
            let pointer = decoded.map_err(|reason| self.pointers.scratch().corrupt(reason))?;
            if self.is_staged[&pointer.file] {
                bytes += added_bytes(staged.last(), &pointer);
                staged.push(pointer);
                windows.push(window as usize);
            } else {
                bytes += VALUE_OVERHEAD_BYTES;
                self.put(window as usize, &pointer, None);
            }
        }
        read_in_order(files, &staged, |at, stored| self.put(windows[at], &staged[at], Some(stored)));
        Ok(self.pointers.peek().is_none())
    }

    fn put(&mut self, window: usize, pointer: &Pointer, stored: Option<&[u8]>) {
        let buffer = &mut self.windows[window].0;
        let before = buffer.len();
        put_record(buffer, pointer, stored);
        self.buffered_bytes += (buffer.len() - before) as u64;
    }

    /// Writes every window's buffer as a block.
    fn spill(&mut self, scratch: &Scratch) -> Result<()> {
        scratch.require_free(scratch.margin_bytes + std::mem::take(&mut self.buffered_bytes))?;
        let per_file = self.windows.len().div_ceil(FILES_MAX);
        for (number, windows) in self.windows.chunks_mut(per_file).enumerate() {
            if number == self.files.len() {
                self.files.push(scratch.create()?);
            }
            let mut filled: Vec<_> = windows.iter_mut().filter(|(buffer, _)| !buffer.is_empty()).collect();
            let parts: Vec<_> = filled.iter().map(|(buffer, _)| &buffer[..]).collect();
            let written = scratch.append(&mut self.files[number], &parts)?;
            for ((buffer, blocks), block) in filled.iter_mut().zip(written) {
                *buffer = Vec::new();
                blocks.push_back(block);
            }
        }
        Ok(())
    }
}
