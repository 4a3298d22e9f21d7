//! Checks a backup without restoring it: whether corruption would affect a restore, and whether two backups
//! would restore the same data.

use std::collections::BTreeSet;

use engine::compression::Compression;
use engine::{Engine, KeyMeta, KeyRange, LostValues, PageStep, Place, Pointer, Sorter, Value};

use super::Archive;
use crate::read::STEP_VERSIONS;
use crate::types::{Error, Result, codec};

/// Number of keys, with their values, that a check reads from each archive at a time.
const PAGE_KEYS: usize = 64;

impl Archive {
    /// Checks that no restore reads the corrupt part of the file `name`. The corruption can be harmless: a
    /// segment or run also holds compacted values and purged entries, which members do not repair. `store` is
    /// the index of the file's replica set in the archive.
    ///
    /// # Errors
    /// [`Error::Storage`] if a restore would fail.
    pub fn check_unaffected(&self, store: usize, name: &str) -> Result<()> {
        let needed = || Error::Storage(format!("a restore needs the corrupt data in {name}"));
        let engine: &Engine = self.engines().nth(store).ok_or_else(needed)?;
        let Place::Values(file) = engine.place_of(name) else { return Err(needed()) };
        let mut after = None;
        loop {
            let LostValues { values, next } = engine.lost_values(file, after.as_deref(), STEP_VERSIONS)?;
            for lost in values {
                if engine.value_at(&lost.key, lost.revision)?.is_some() {
                    return Err(needed());
                }
            }
            if next.is_none() {
                break;
            }
            after = next;
        }
        if store == 0 && file.as_segment().is_some() { self.walk(drop) } else { Ok(()) }
    }

    /// Reads the values that a restore would read from `store`. A value can fail its own checksum in a file
    /// that passes all others. Skips the values up to `verified_revision` that are in `verified_files`.
    ///
    /// # Errors
    /// [`Error::Storage`] if a restore would fail.
    pub fn check_values(&self, store: usize, verified_files: &[&str], verified_revision: i64) -> Result<()> {
        let engine = self
            .engines()
            .nth(store)
            .ok_or_else(|| Error::Storage(format!("the archive has no store {store}")))?;
        let verified = BTreeSet::from_iter(verified_files.iter().filter_map(|name| engine.values_in(name)));
        let (mut pages, mut sorter) =
            (engine.history_pages(self.at(self.revision()))?, Sorter::new(engine.scratch()));
        loop {
            let page = match pages.step(STEP_VERSIONS)? {
                PageStep::Sorting => continue,
                PageStep::Page(page) => page,
                PageStep::End => break,
            };
            for KeyMeta { modified, value, .. } in page.into_iter().map(|change| change.meta) {
                if let Some(Value::Pointer(pointer)) = value
                    && (modified.main > verified_revision || !verified.contains(&pointer.file))
                {
                    let compression = pointer.compression.map(|it| (it.original_len(), it.dictionary()));
                    let record = codec::encode(&(pointer.len, pointer.crc, compression));
                    sorter.push((pointer.location(), 0), |out| out.extend_from_slice(&record))?;
                }
            }
        }
        drop(pages);
        // In file order, so that the disk reads ahead.
        let (mut sorted, mut values) = (sorter.finish()?, Vec::new());
        while let Some(((location, _), record)) = sorted.pop()? {
            let (len, crc, compression): (_, _, Option<(u32, u32)>) =
                codec::decode(&record).expect("it was just encoded");
            let compression =
                compression.and_then(|(len, dictionary)| Compression::new(len.into(), dictionary));
            values.push(Value::Pointer(Pointer::at(location, len, crc).with_compression(compression)));
            if values.len() == PAGE_KEYS || sorted.peek().is_none() {
                engine.values(std::mem::take(&mut values).iter())?;
            }
        }
        Ok(())
    }

    /// Whether both archives have the same users and roles, and the same keys and values at `revision`.
    ///
    /// # Errors
    /// As [`Archive::keys`].
    pub fn agrees_with(&self, other: &Archive, revision: i64) -> Result<bool> {
        if self.stored.home.auth.accounts() != other.stored.home.auth.accounts() {
            return Ok(false);
        }
        let mut rest = KeyRange::all();
        loop {
            let page = self.keys(&rest, revision, PAGE_KEYS)?;
            if page != other.keys(&rest, revision, PAGE_KEYS)? {
                return Ok(false);
            }
            let Some(last) = page.last() else { return Ok(true) };
            rest.start = [&last.key[..], b"\0"].concat().into();
        }
    }
}
