//! Reads the intact records of a corrupt segment. Each record header has its own checksum, so reading resumes
//! after a gap.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::format::{RECORD_ALIGN, RECORD_HEAD, RecordHead, record_len};
use super::index::Run;
use super::window::Window;
use super::{GroupId, Log};
use crate::disk::File;
use crate::error::{Error, Result};

/// Approximate limit on the total size of the entry bodies that one read returns, bytes. At least one body is
/// returned, whatever its size.
const READ_BYTES_MAX: usize = 1 << 20;
const PAGE: u64 = 4096;

/// A read-only file wrapper that returns zeros for bad sectors, so that only the records in those sectors
/// fail their checksums.
#[derive(Debug)]
pub(super) struct Tolerant(pub(super) Arc<dyn File>);

impl File for Tolerant {
    fn read_at(&self, mut offset: u64, mut buf: &mut [u8]) -> io::Result<()> {
        if self.0.read_at(offset, buf).is_ok() {
            return Ok(());
        }
        while !buf.is_empty() {
            let (page, rest) = buf.split_at_mut(buf.len().min((PAGE - offset % PAGE) as usize));
            match self.0.read_at(offset, page) {
                Err(error) if crate::error::is_corruption(&error) => page.fill(0),
                read => read?,
            }
            (offset, buf) = (offset + page.len() as u64, rest);
        }
        Ok(())
    }

    fn write_at(&self, _: u64, _: &[IoSlice<'_>]) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

/// An iterator over the records with an intact header in a byte range of a segment file.
pub(super) struct IntactRecords<'a> {
    window: Window<'a>,
    incarnation: u64,
    at: u64,
}

/// A record's offset, its header, and its body if that is intact too.
pub(super) type Found<'a> = (u64, RecordHead, Option<&'a [u8]>);

impl<'a> IntactRecords<'a> {
    pub(super) fn new(file: &'a dyn File, incarnation: u64, part: Range<u64>) -> io::Result<Self> {
        let window = Window::new(file, part.end.min(file.len()?), 64 << 10, 1 << 20);
        Ok(IntactRecords { window, incarnation, at: part.start })
    }

    pub(super) fn next(&mut self) -> io::Result<Option<Found<'_>>> {
        loop {
            let at = self.at;
            let Some(bytes) = self.window.get(at, RECORD_HEAD)? else { return Ok(None) };
            let Some(head) = RecordHead::decode(bytes, self.incarnation) else {
                self.at += RECORD_ALIGN as u64;
                continue;
            };
            let body = self.window.get(at + RECORD_HEAD as u64, head.body_len as usize)?;
            let body = body.filter(|body| crc32fast::hash(body) == head.body_crc);
            // A head without its body may be left from a torn write, and its length would then skip later
            // records.
            self.at += record_len(body.map_or(0, <[u8]>::len));
            return Ok(Some((at, head, body)));
        }
    }
}

/// Reads the bodies of the entries of `run` with indexes in `wanted`. Stops at the first corrupt entry, or
/// after `READ_BYTES_MAX`.
pub(super) fn read_run(
    (file, incarnation): (&dyn File, u64),
    (group, run): (GroupId, &Run),
    wanted: Range<u64>,
) -> io::Result<Vec<Bytes>> {
    let mut records = IntactRecords::new(file, incarnation, run.point(wanted.start).offset.into()..u64::MAX)?;
    let (mut bodies, mut bytes, mut next) = (Vec::new(), 0, wanted.start);
    while next < wanted.end && next <= run.last && bytes < READ_BYTES_MAX {
        let Some((_, head, body)) = records.next()? else { break };
        let Some(body) = body.filter(|_| head.group == group && head.kind.is_entry() && head.index >= next)
        else {
            continue;
        };
        if (head.term, head.index) != (run.term, next) {
            break;
        }
        bodies.push(Bytes::copy_from_slice(body));
        (bytes, next) = (bytes + body.len(), next + 1);
    }
    Ok(bodies)
}

/// The checksum and the unverified body of an entry in `run`, if its record header is intact.
pub(super) fn read_unverified(
    (file, incarnation): (&dyn File, u64),
    (group, run): (GroupId, &Run),
    index: u64,
) -> io::Result<Option<(u32, Bytes)>> {
    let mut records = IntactRecords::new(file, incarnation, run.point(index).offset.into()..u64::MAX)?;
    while let Some((at, head, _)) = records.next()? {
        if head.kind.is_entry() && (head.group, head.term, head.index) == (group, run.term, index) {
            let body = records.window.get(at + RECORD_HEAD as u64, head.body_len as usize)?;
            return Ok(body.map(|body| (head.body_crc, Bytes::copy_from_slice(body))));
        }
    }
    Ok(None)
}

impl Log {
    /// Reads the bodies of the entries in `wanted`, stopping at the first entry that is corrupt or not of
    /// `term`. May return fewer. Unlike [`Log::entries`], it tolerates corruption that precedes those
    /// entries.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn intact_entries(&self, group: GroupId, term: u64, wanted: Range<u64>) -> Result<Vec<Bytes>> {
        match self.entries(group, wanted.start, wanted.end, READ_BYTES_MAX) {
            Ok(read) => Ok(read.into_iter().take_while(|it| it.term == term).map(|it| it.body).collect()),
            Err(error) if error.is_corruption() => self.stored_entries(group, term, wanted),
            Err(error) => Err(error),
        }
    }

    /// Reads entry bodies like [`Log::intact_entries`], but only from the file: a copy in memory would hide
    /// the file's corruption.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn stored_entries(&self, group: GroupId, term: u64, wanted: Range<u64>) -> Result<Vec<Bytes>> {
        self.read_in_run(group, (term, wanted.start), |file, run| read_run(file, run, wanted))
    }

    /// The CRC-32 that an entry's body should have, and the stored body, which may be corrupt. `None` if the
    /// entry's header is missing or corrupt.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn unverified_entry(&self, group: GroupId, term: u64, index: u64) -> Result<Option<(u32, Bytes)>> {
        self.read_in_run(group, (term, index), |file, run| read_unverified(file, run, index))
    }

    /// Finds the entry `(term, index)`, and calls `read` with its segment file and the sequence of
    /// consecutive entries that contains it. Returns `T::default()` if no file has the entry.
    fn read_in_run<T: Default>(
        &self,
        group: GroupId,
        (term, index): (u64, u64),
        read: impl FnOnce((&dyn File, u64), (GroupId, &Run)) -> io::Result<T>,
    ) -> Result<T> {
        let (segment, run) = {
            let state = self.state.lock();
            let Some(run) = state.index.run(group, index).filter(|run| run.term == term) else {
                return Ok(T::default());
            };
            (state.segment(run.segment, 0)?, run.clone())
        };
        let Some(place) = segment.place() else { return Ok(T::default()) };
        let file: &dyn File = &Tolerant(Arc::clone(&place.file));
        read((file, segment.incarnation()), (group, &run)).map_err(|error| Error::io(&place.name, &error))
    }
}
