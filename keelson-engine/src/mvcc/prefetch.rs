//! Reads the values of a history ahead in large pieces, once they miss the page cache.
//!
//! While the values are cached, the reader follows each pointer, which costs least. A sample of the remaining
//! values is tested now and then, since the job itself may evict them. Once they are cold, the rest of the
//! history is staged (`bulk`), in windows of revisions.

use bytes::Bytes;

use super::record::{decode, sort_key};
use crate::bulk::{PROBES, Permit, SortKey, Sorted, Staging, ValueFiles, Windows, is_cold};
use crate::error::Result;
use crate::table::Version;
use crate::types::{Pointer, Value};

/// Number of versions that one step lists for staging.
const STEP_VERSIONS: usize = 4096;
/// Number of versions that are returned between two tests of the page cache.
const VERSIONS_PER_TEST: u64 = 2048;

/// The read-ahead of one history.
#[derive(Debug, Default)]
pub(super) struct Prefetch {
    /// Every `2^sample_shift`th pointer of the history, with its position.
    sample: Vec<(SortKey, Pointer)>,
    sample_shift: u32,
    /// Number of pointers in the history, and the bytes of their values.
    pointers: u64,
    bytes: u64,
    state: State,
    /// Held while values are staged.
    permit: Option<Permit>,
}

#[derive(Debug)]
enum State {
    /// At the last test the values were cached, or other readers were staging theirs. The next is due after this many versions.
    Cached(u64),
    /// The remaining pointers are being listed, from a second cursor.
    Listing(Box<Staging<SortKey>>, Sorted),
    Staging(Box<Staging<SortKey>>),
    Staged(Windows<SortKey>),
    /// Staging has failed.
    Failed,
}

impl Default for State {
    fn default() -> Self {
        State::Cached(0)
    }
}

impl Prefetch {
    /// Counts a version of the history. The order does not matter.
    pub(super) fn note(&mut self, version: &Version) {
        let Some(Value::Pointer(pointer)) = &version.value else { return };
        if self.pointers.trailing_zeros() >= self.sample_shift {
            self.sample.push((sort_key(version.modified()), *pointer));
            if self.sample.len() == 8 * PROBES {
                self.sample = self.sample.iter().copied().step_by(2).collect();
                self.sample_shift += 1;
            }
        }
        self.pointers += 1;
        self.bytes += u64::from(pointer.len);
    }

    /// Notes that the reader has taken `versions` more versions.
    pub(super) fn advance(&mut self, versions: usize) {
        if let State::Cached(left) = &mut self.state {
            *left = left.saturating_sub(versions as u64);
        }
    }

    pub(super) fn restart(&mut self) {
        (self.state, self.permit) = (State::default(), None);
    }

    /// The position at which the loaded values end; `None` if there is no such limit.
    pub(super) fn loaded_until(&self) -> Option<SortKey> {
        if let State::Staged(windows) = &self.state { windows.next_label().copied() } else { None }
    }

    pub(super) fn get(&self, pointer: &Pointer) -> Option<Bytes> {
        if let State::Staged(windows) = &self.state { windows.get(pointer) } else { None }
    }

    /// Does a bounded part of the work for the values from `cursor` on. Returns whether the next ones are ready.
    pub(super) fn step(&mut self, files: &dyn ValueFiles, cursor: &Sorted) -> bool {
        self.try_step(files, cursor).unwrap_or_else(|error| {
            ::log::warn!("failed to reorder values in temporary files; reading them one by one: {error}");
            (self.state, self.permit) = (State::Failed, None);
            true
        })
    }

    fn try_step(&mut self, files: &dyn ValueFiles, cursor: &Sorted) -> Result<bool> {
        let Some(next) = cursor.peek() else { return Ok(true) };
        self.state = match &mut self.state {
            State::Cached(1..) | State::Failed => return Ok(true),
            State::Staged(windows) => return Ok(windows.load_step(files, |first| *first <= next)),
            State::Cached(0) => {
                let rest = self.sample.iter().filter(|(position, _)| *position >= next);
                let is_cold = is_cold(files, &Vec::from_iter(rest.map(|(_, pointer)| *pointer)));
                self.permit = is_cold.then(|| cursor.scratch().permit()).flatten();
                if self.permit.is_none() {
                    self.state = State::Cached(VERSIONS_PER_TEST);
                    return Ok(true);
                }
                let staging = Staging::new(cursor.scratch().clone(), self.bytes, self.pointers);
                State::Listing(Box::new(staging), cursor.clone())
            }
            State::Listing(staging, ahead) => {
                if !list(staging, ahead)? {
                    return Ok(false);
                }
                let State::Listing(staging, _) = std::mem::take(&mut self.state) else { unreachable!() };
                State::Staging(staging)
            }
            State::Staging(staging) => match staging.step(files)? {
                Some(windows) => State::Staged(windows),
                None => return Ok(false),
            },
        };
        Ok(false)
    }
}

/// Adds the next pointers at `cursor` to `staging`. Returns `true` at the end.
fn list(staging: &mut Staging<SortKey>, cursor: &mut Sorted) -> Result<bool> {
    for _ in 0..STEP_VERSIONS {
        let Some((position, record)) = cursor.pop()? else { return Ok(true) };
        let version = decode(position, &record).map_err(|reason| cursor.scratch().corrupt(reason))?;
        if let Some(Value::Pointer(pointer)) = version.meta.value {
            if staging.is_window_full() {
                staging.start_window(position);
            }
            staging.add(&pointer)?;
        }
    }
    Ok(false)
}
