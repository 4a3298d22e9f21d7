//! Reads many values of a store that may be too corrupt to open, without one disk read for each.

use bytes::Bytes;

use super::Scavenged;
use crate::bulk::{Scratch, Staging, ValueFiles, Windows, is_cold};
use crate::error::Result;
use crate::log::Location;
use crate::types::{Pointer, Value};

/// The values of a [`Scavenged`] store that a job reads in a known order.
#[derive(Debug)]
pub struct ScavengedValues {
    /// The windows, labelled by the number of their first value; `None` if the values are read one by one.
    windows: Option<Windows<usize>>,
    /// The number of the next value.
    next: usize,
}

impl ValueFiles for Scavenged {
    fn locate(&self, pointer: &Pointer) -> Option<Location> {
        let file = self.file_of(pointer)?;
        Some(Location::File { synced_len: file.len().ok()?, file })
    }
}

impl Scavenged {
    /// As [`Engine::are_cold`](super::Engine::are_cold).
    #[must_use]
    pub fn are_cold(&self, pointers: &[Pointer]) -> bool {
        is_cold(self, pointers)
    }

    /// As [`Engine::bytes_at`](super::Engine::bytes_at).
    #[must_use]
    pub fn bytes_at(&self, pointers: &[Pointer], are_cold: bool) -> Vec<Option<Bytes>> {
        super::extents::bytes_at(self, pointers, are_cold)
    }

    /// Prepares to read the values of `pointers` in that order. If they are not in the page cache, this reads
    /// the files once, and reorders the values in `scratch`.
    #[must_use]
    pub fn values_in_order(&self, pointers: &[Pointer], scratch: Scratch) -> ScavengedValues {
        let staged = self.are_cold(pointers).then(|| self.stage(pointers, scratch)).transpose();
        let warn = |error: &_| {
            ::log::warn!("failed to reorder values in temporary files; reading them one by one: {error}");
        };
        ScavengedValues { windows: staged.inspect_err(warn).unwrap_or_default(), next: 0 }
    }

    fn stage(&self, pointers: &[Pointer], scratch: Scratch) -> Result<Windows<usize>> {
        let bytes = pointers.iter().map(|pointer| u64::from(pointer.len)).sum();
        let mut staging = Staging::new(scratch, bytes, pointers.len() as u64);
        for (number, pointer) in pointers.iter().enumerate() {
            if staging.is_window_full() {
                staging.start_window(number);
            }
            staging.add(pointer)?;
        }
        loop {
            if let Some(windows) = staging.step(self)? {
                return Ok(windows);
            }
        }
    }
}

impl ScavengedValues {
    /// The stored bytes of the next value, which `pointer` must be; `None` if they are corrupt or cannot be
    /// read.
    pub fn read_next(&mut self, files: &Scavenged, pointer: &Pointer) -> Option<Bytes> {
        let number = self.next;
        self.next += 1;
        let staged = self.windows.as_mut().and_then(|windows| {
            while !windows.load_step(files, |first| *first <= number) {}
            windows.get(pointer)
        });
        staged.or_else(|| files.stored_value(&Value::Pointer(*pointer)))
    }
}
