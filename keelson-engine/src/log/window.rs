//! Reading a file forwards through one buffer.

use crate::cached;
use crate::disk::File;
use std::io;

/// A part of a file in memory, moved forwards as one reads.
#[derive(Debug)]
pub(super) struct Window<'a> {
    file: &'a dyn File,
    /// Nothing is read from here on.
    end: u64,
    /// Bytes read at once; doubles with each read up to `step_max`.
    step: usize,
    step_max: usize,
    /// Bytes from here on are read only on request.
    ahead_end: u64,
    start: u64,
    bytes: Vec<u8>,
}

impl<'a> Window<'a> {
    pub(super) fn new(file: &'a dyn File, end: u64, step: usize, step_max: usize) -> Self {
        Window { file, end, step, step_max, ahead_end: end, start: 0, bytes: Vec::new() }
    }

    /// Ends the read-ahead at `offset`, where the caller will stop.
    pub(super) fn reading_ahead_to(self, offset: u64) -> Self {
        Window { ahead_end: offset.min(self.end), ..self }
    }

    /// `len` bytes at `at`; `None` if the end comes before. Buffered bytes are not read again, since the file
    /// may bypass the page cache.
    ///
    /// # Errors
    /// Whatever the file reports.
    pub(super) fn get(&mut self, at: u64, len: usize) -> io::Result<Option<&[u8]>> {
        let left = self.end.saturating_sub(at);
        if left < len as u64 {
            return Ok(None);
        }
        let within = at >= self.start && at + len as u64 <= self.start + self.bytes.len() as u64;
        if !within {
            let want = (self.step as u64).min(self.ahead_end.saturating_sub(at)).max(len as u64);
            let want = usize::try_from(want).map_err(io::Error::other)?;
            let skipped = at.checked_sub(self.start).unwrap_or(u64::MAX);
            let kept = skipped.min(self.bytes.len() as u64) as usize..self.bytes.len();
            // `resize` would copy all old bytes, and fill the rest one at a time in an unoptimized build.
            if want > self.bytes.len() {
                let old = std::mem::replace(&mut self.bytes, vec![0; want]);
                self.bytes[..kept.len()].copy_from_slice(&old[kept.clone()]);
            } else {
                self.bytes.copy_within(kept.clone(), 0);
                self.bytes.truncate(want);
            }
            self.start = at;
            if let Err(error) =
                cached::read_at(self.file, at + kept.len() as u64, &mut self.bytes[kept.len()..])
            {
                self.bytes.clear();
                return Err(error);
            }
            self.step = (self.step * 2).min(self.step_max);
        }
        let from = (at - self.start) as usize;
        Ok(Some(&self.bytes[from..from + len]))
    }

    /// As [`Window::get`], but returns owned bytes. If they fill the whole window, they are not copied.
    pub(super) fn take(&mut self, at: u64, len: usize) -> io::Result<Option<Vec<u8>>> {
        if self.get(at, len)?.is_some() && self.bytes.capacity() == len {
            return Ok(Some(std::mem::take(&mut self.bytes)));
        }
        Ok(self.get(at, len)?.map(<[u8]>::to_vec))
    }
}
