//! Loads the windows of a job's values, one at a time; see `staging`.
//!
//! LAYOUT of a window's blocks (little-endian): records in file order.
//! ```text
//! | location u64 | len u32 | 1 u8 | value |      a staged value
//! | location u64 | len u32 | 0 u8 | crc u32 |    a value to read directly
//! ```

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};

use super::files::{ValueFiles, read_in_order};
use super::scratch::{Block, Scratch};
use super::staging::{STEP_BYTES, added_bytes};
use crate::encoding::fields::{Fields, Reason};
use crate::error::Result;
use crate::types::Pointer;

/// The windows that a job has not passed yet, each with the label of its first value. Only the first one is
/// in memory.
#[derive(Debug)]
pub(crate) struct Windows<L> {
    scratch: Scratch,
    windows: VecDeque<(L, Window)>,
}

/// Values that a job needs together.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The blocks that are not loaded yet.
    blocks: VecDeque<Block>,
    /// The values to read directly that are not loaded yet, in file order.
    direct: VecDeque<Pointer>,
    /// The loaded values by location, which are sorted once `is_loaded`.
    values: Vec<(u64, Bytes)>,
    is_loaded: bool,
}

/// Appends the record of a value; `stored` is `None` if it is to be read directly.
pub(super) fn put_record(out: &mut Vec<u8>, pointer: &Pointer, stored: Option<&[u8]>) {
    out.put_u64_le(pointer.location());
    out.put_u32_le(pointer.len);
    out.put_u8(stored.is_some().into());
    out.extend_from_slice(stored.unwrap_or(&pointer.crc.to_le_bytes()));
}

impl<L> Windows<L> {
    pub(super) fn new(scratch: Scratch, windows: VecDeque<(L, Window)>) -> Self {
        Windows { scratch, windows }
    }

    /// Removes the windows whose labels satisfy `is_taken`, and returns them.
    pub(crate) fn take(&mut self, is_taken: impl Fn(&L) -> bool) -> Windows<L> {
        let (taken, rest) = self.windows.drain(..).partition(|(label, _)| is_taken(label));
        self.windows = rest;
        Windows::new(self.scratch.clone(), taken)
    }

    /// The label at which the current window ends; `None` if it is the last.
    pub(crate) fn next_label(&self) -> Option<&L> {
        self.windows.get(1).map(|(label, _)| label)
    }

    /// Advances to the last window whose label `is_reached`, and does a bounded part of loading it. Returns
    /// whether there is nothing more to load. After an error it drops all windows, and logs a warning.
    pub(crate) fn load_step(&mut self, files: &dyn ValueFiles, is_reached: impl Fn(&L) -> bool) -> bool {
        while self.next_label().is_some_and(&is_reached) {
            self.windows.pop_front();
        }
        let current =
            self.windows.front_mut().filter(|(label, window)| !window.is_loaded && is_reached(label));
        let Some((_, window)) = current else { return true };
        if let Err(error) = window.load_step(&self.scratch, files) {
            ::log::warn!("dropping the temporary files that reorder values; reading is slower: {error}");
            self.windows.clear();
        }
        false
    }

    /// The verified stored bytes of a value, if it is in the current window and that is loaded.
    pub(crate) fn get(&self, pointer: &Pointer) -> Option<Bytes> {
        let (_, window) = self.windows.front().filter(|(_, window)| window.is_loaded)?;
        let at = window.values.binary_search_by_key(&pointer.location(), |(location, _)| *location).ok()?;
        Some(window.values[at].1.clone())
    }
}

impl Window {
    pub(super) fn new(blocks: VecDeque<Block>) -> Self {
        Window { blocks, ..Window::default() }
    }

    fn load_step(&mut self, scratch: &Scratch, files: &dyn ValueFiles) -> Result<()> {
        if let Some(Block::File { .. }) = self.blocks.front() {
            // Other writers need the space more.
            scratch.require_free(scratch.margin_bytes)?;
        }
        let mut bytes = 0;
        while bytes < STEP_BYTES
            && let Some(block) = self.blocks.pop_front()
        {
            let block = scratch.read(&block)?;
            self.decode(&block).map_err(|reason| scratch.corrupt(reason))?;
            bytes += block.len() as u64;
        }
        let mut direct = Vec::new();
        while bytes < STEP_BYTES
            && let Some(pointer) = self.direct.pop_front()
        {
            bytes += added_bytes(direct.last(), &pointer);
            direct.push(pointer);
        }
        read_in_order(files, &direct, |at, stored| {
            self.values.push((direct[at].location(), Bytes::copy_from_slice(stored)));
        });
        if self.blocks.is_empty() && self.direct.is_empty() {
            self.values.sort_unstable_by_key(|(location, _)| *location);
            self.is_loaded = true;
        }
        Ok(())
    }

    fn decode(&mut self, block: &Bytes) -> std::result::Result<(), Reason> {
        let mut fields = Fields::new(block, 0);
        while fields.left() > 0 {
            let (location, len) = (fields.u64()?, fields.u32()?);
            if fields.u8()? == 0 {
                self.direct.push_back(Pointer::at(location, len, fields.u32()?));
            } else {
                self.values.push((location, block.slice_ref(fields.take(len as usize)?)));
            }
        }
        Ok(())
    }
}
