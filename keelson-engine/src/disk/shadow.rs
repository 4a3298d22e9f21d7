//! A copy-on-write overlay over read-only files. Writes go to memory, and are discarded when the overlay is
//! dropped.
//!
//! Opening a store writes a little, so this is needed to open one that must not change, such as a backup.
//! Memory grows with the number of pages written, not with the size of the files.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, IoSlice};
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Disk, File};

/// The unit of copy-on-write, bytes.
const PAGE_BYTES: u64 = 4096;

/// A copy-on-write overlay over read-only files. Writes stay in memory, and are discarded on drop.
#[derive(Debug, Default)]
pub struct ShadowDisk {
    files: Mutex<BTreeMap<String, Arc<ShadowFile>>>,
}

impl ShadowDisk {
    /// Creates an overlay over `files`, which are pairs of a name and an underlying file.
    ///
    /// # Errors
    /// If a file's length cannot be read.
    pub fn new(files: impl IntoIterator<Item = (String, Arc<dyn File>)>) -> io::Result<ShadowDisk> {
        let shadow = |(name, file): (String, Arc<dyn File>)| {
            let len = file.len()?;
            let written = Mutex::new(Written { len, kept: len, pages: HashMap::new() });
            Ok((name, Arc::new(ShadowFile { below: Some(file), written })))
        };
        let files: io::Result<BTreeMap<_, _>> = files.into_iter().map(shadow).collect();
        Ok(ShadowDisk { files: Mutex::new(files?) })
    }

    fn find(&self, name: &str) -> io::Result<Arc<ShadowFile>> {
        self.files.lock().get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Disk for ShadowDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut files = self.files.lock();
        if files.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let file = Arc::new(ShadowFile::default());
        files.insert(name.to_owned(), Arc::clone(&file));
        Ok(file)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.find(name)?)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.files.lock();
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.lock().remove(name).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files.lock().keys().cloned().collect())
    }

    fn sync_dir(&self) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

/// An underlying file and the pages that were written over it.
#[derive(Default)]
struct ShadowFile {
    /// The underlying file; `None` for a file created in the overlay.
    below: Option<Arc<dyn File>>,
    written: Mutex<Written>,
}

impl std::fmt::Debug for ShadowFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShadowFile").finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
struct Written {
    len: u64,
    /// Number of leading bytes of the underlying file that survive all truncations so far. Pages in `pages`
    /// take precedence over them.
    kept: u64,
    /// Full pages, by page number.
    pages: HashMap<u64, Vec<u8>>,
}

impl ShadowFile {
    /// The underlying file, if it still has the current contents of `len` bytes at `offset`.
    fn unchanged(&self, written: &Written, offset: u64, len: usize) -> Option<&Arc<dyn File>> {
        let is_changed = pages(offset, len).any(|(number, ..)| written.pages.contains_key(&number));
        self.below.as_ref().filter(|_| offset + len as u64 <= written.kept && !is_changed)
    }

    /// The current contents of a page, padded with zeros beyond the end of the file.
    fn page(&self, written: &Written, number: u64) -> io::Result<Vec<u8>> {
        if let Some(page) = written.pages.get(&number) {
            return Ok(page.clone());
        }
        let mut page = vec![0; PAGE_BYTES as usize];
        let start = number * PAGE_BYTES;
        if let Some(below) = self.below.as_ref().filter(|_| start < written.kept) {
            let len = PAGE_BYTES.min(written.kept - start) as usize;
            below.read_at(start, &mut page[..len])?;
        }
        Ok(page)
    }
}

/// Splits a byte range at page boundaries. Yields the page number, the offset in the page, and the length.
fn pages(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, usize)> {
    let end = offset + len as u64;
    let mut at = offset;
    std::iter::from_fn(move || {
        let (number, first) = (at / PAGE_BYTES, at % PAGE_BYTES);
        let len = (PAGE_BYTES - first).min(end - at);
        at += len;
        (len > 0).then_some((number, first as usize, len as usize))
    })
}

impl File for ShadowFile {
    fn read_cached_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<bool> {
        let below = self.unchanged(&self.written.lock(), offset, buf.len());
        match below {
            Some(below) => below.read_cached_at(offset, buf),
            None => self.read_at(offset, buf).map(|()| true),
        }
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let written = self.written.lock();
        if offset + buf.len() as u64 > written.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(below) = self.unchanged(&written, offset, buf.len()) {
            drop(written);
            return below.read_at(offset, buf);
        }
        let mut filled = 0;
        for (number, first, len) in pages(offset, buf.len()) {
            let page = self.page(&written, number)?;
            buf[filled..filled + len].copy_from_slice(&page[first..first + len]);
            filled += len;
        }
        Ok(())
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let mut written = self.written.lock();
        let mut at = offset;
        for part in parts {
            let mut taken = 0;
            for (number, first, len) in pages(at, part.len()) {
                let mut page = self.page(&written, number)?;
                page[first..first + len].copy_from_slice(&part[taken..taken + len]);
                written.pages.insert(number, page);
                taken += len;
            }
            at += part.len() as u64;
        }
        // Like `pwrite`, an empty write does not extend the file.
        if at > offset {
            written.len = written.len.max(at);
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.written.lock().len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut written = self.written.lock();
        if len < written.len {
            // Truncated bytes must not reappear if the file grows again.
            written.kept = written.kept.min(len);
            written.pages.retain(|number, _| number * PAGE_BYTES < len);
            let rest = (len % PAGE_BYTES) as usize;
            if let Some(page) = written.pages.get_mut(&(len / PAGE_BYTES)) {
                page[rest..].fill(0);
            }
        }
        written.len = len;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;
    use proptest::prelude::*;

    #[derive(Debug, Clone)]
    enum Step {
        Write(u64, Vec<u8>),
        Length(u64),
        Read(u64, usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        let place = 0..20_000u64;
        prop_oneof![
            (place.clone(), proptest::collection::vec(any::<u8>(), 0..9000))
                .prop_map(|(at, bytes)| Step::Write(at, bytes)),
            place.clone().prop_map(Step::Length),
            (place, 0..9000usize).prop_map(|(at, len)| Step::Read(at, len)),
        ]
    }

    fn filled(len: usize) -> MemoryDisk {
        let below = MemoryDisk::new();
        let bytes: Vec<u8> = (0..len).map(|n| (n / 3) as u8 | 1).collect();
        below.create("a").unwrap().write_at(0, &[IoSlice::new(&bytes)]).unwrap();
        below
    }

    fn whole(file: &dyn File) -> Vec<u8> {
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_at(0, &mut bytes).unwrap();
        bytes
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn a_shadow_reads_as_a_file_that_was_written_and_what_is_below_stays(
            len in 0..15_000usize,
            steps in proptest::collection::vec(step(), 1..12),
        ) {
            let below = filled(len);
            let before = whole(&*below.open("a").unwrap());
            let shadow = ShadowDisk::new([("b".to_owned(), below.open("a").unwrap())]).unwrap();
            let (file, model) = (shadow.open("b").unwrap(), filled(len).open("a").unwrap());
            for step in steps {
                match step {
                    Step::Write(at, bytes) => {
                        let parts = [IoSlice::new(&bytes[..bytes.len() / 2]), IoSlice::new(&bytes[bytes.len() / 2..])];
                        file.write_at(at, &parts).unwrap();
                        model.write_at(at, &parts).unwrap();
                    }
                    Step::Length(len) => {
                        file.set_len(len).unwrap();
                        model.set_len(len).unwrap();
                    }
                    Step::Read(at, len) => {
                        let (mut got, mut want) = (vec![0; len], vec![0; len]);
                        let read = file.read_at(at, &mut got).map_err(|error| error.kind());
                        prop_assert_eq!(read, model.read_at(at, &mut want).map_err(|error| error.kind()));
                        prop_assert!(read.is_err() || got == want);
                    }
                }
            }
            prop_assert!(whole(&*file) == whole(&*model));
            prop_assert!(whole(&*below.open("a").unwrap()) == before);
        }
    }

    #[test]
    fn an_empty_write_beyond_the_end_does_not_extend_the_file() {
        let shadow = ShadowDisk::new([("b".to_owned(), filled(10).open("a").unwrap())]).unwrap();
        let file = shadow.open("b").unwrap();
        file.write_at(20, &[]).unwrap();
        file.write_at(20, &[IoSlice::new(&[]), IoSlice::new(&[])]).unwrap();
        assert_eq!(file.len().unwrap(), 10);
        file.write_at(20, &[IoSlice::new(&[]), IoSlice::new(&[1])]).unwrap();
        assert_eq!(file.len().unwrap(), 21);
    }

    #[test]
    fn names_are_its_own() {
        let below = filled(10);
        let shadow = ShadowDisk::new([("b".to_owned(), below.open("a").unwrap())]).unwrap();
        shadow.create("c").unwrap();
        assert_eq!(shadow.create("b").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        shadow.rename("b", "c").unwrap();
        assert_eq!(
            (shadow.list().unwrap(), shadow.open("c").unwrap().len().unwrap()),
            (vec!["c".to_owned()], 10)
        );
        shadow.remove("c").unwrap();
        assert_eq!(shadow.open("c").unwrap_err().kind(), io::ErrorKind::NotFound);
        assert_eq!(below.list().unwrap(), ["a"]);
    }
}
