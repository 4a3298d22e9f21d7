//! Implements the engine's methods for adding and retiring compression dictionaries, and for decompressing
//! values. See [`crate::compression`].

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Engine;
use crate::compression::{Dictionary, DictionaryId, Prepared, StoredValue};
use crate::error::{Error, Result};
use crate::types::{Compression, Value};

impl Engine {
    /// Adds a dictionary, before the first write that uses it. It is durable with the next flush at the
    /// latest; until then the caller adds it again after a restart.
    ///
    /// # Panics
    /// If the store has another dictionary with its id.
    pub fn add_dictionary(&self, dictionary: Arc<Dictionary>) {
        self.values.dictionaries.add(dictionary);
    }

    /// Declares that no write applied from now on uses dictionary `id`, which is dropped once no version uses
    /// it. Requests a flush, which makes the retirement durable.
    pub fn retire_dictionary(&self, id: DictionaryId) {
        let _applying = self.applying.lock();
        if self.values.dictionaries.retire(id) {
            self.flush_asked.store(true, Ordering::Release);
        }
    }

    /// The dictionaries that the store keeps, oldest first.
    #[must_use]
    pub fn dictionaries(&self) -> Vec<Arc<Dictionary>> {
        self.values.dictionaries.live()
    }

    /// If the file `name` holds a dictionary, schedules rewriting it from memory to a new file, and returns
    /// `true`.
    pub fn rewrite_dictionary_in(&self, name: &str) -> bool {
        let maintenance = self.maintenance.lock();
        let records = &maintenance.manifest.state().dictionaries;
        let found = records.iter().find(|record| crate::run::file_name(record.run) == name);
        found.inspect(|record| self.values.dictionaries.set_saved(record.id, false)).is_some()
    }

    /// Reads a value without decompressing it. Returns the stored bytes, which its checksum covers.
    ///
    /// # Errors
    /// As [`Engine::value`].
    pub fn stored_value(&self, value: &Value) -> Result<Bytes> {
        self.damages.noted(self.values.stored(value))
    }

    /// Reads a value like [`Engine::value`], for writing it again. If it is compressed, its frame spares that
    /// write the compression.
    ///
    /// # Errors
    /// As [`Engine::value`].
    pub fn value_with_frame(&self, value: &Value) -> Result<(Bytes, Option<Prepared>)> {
        let stored = self.stored_value(value)?;
        let Some(compression) = value.compression() else { return Ok((stored, None)) };
        let original = self.noted(self.values.dictionaries.decompress(&stored, compression, &mut None))?;
        Ok((original.clone(), Some(Prepared::of_stored(original, compression.dictionary(), stored))))
    }

    /// Reads many values like [`Engine::values`], but leaves decompression to [`Engine::append_value`].
    ///
    /// # Errors
    /// As [`Engine::value`].
    pub fn stored_values<'v>(
        &self,
        values: impl Iterator<Item = &'v Value> + Clone,
    ) -> Result<Vec<StoredValue>> {
        let count = values.clone().count();
        let (mut pointers, mut read) = (Vec::with_capacity(count), Vec::with_capacity(count));
        pointers.extend(values.clone().filter_map(|value| match value {
            Value::Inline(_) => None,
            Value::Pointer(pointer) => Some(*pointer),
        }));
        self.damages.noted(self.values.many(&pointers, &mut read))?;
        let (mut read, mut dictionary, mut stored) = (read.into_iter(), None, Vec::with_capacity(count));
        for value in values {
            let bytes = match value {
                Value::Inline(bytes) => bytes.clone(),
                Value::Pointer(_) => read.next().expect("one for each pointer"),
            };
            stored.push(match value.compression() {
                None => StoredValue::plain(bytes),
                Some(compression) => self.damages.noted(self.values.dictionaries.stored(
                    bytes,
                    compression,
                    &mut dictionary,
                ))?,
            });
        }
        Ok(stored)
    }

    /// Pairs a compressed value from the log with its dictionary, for [`Engine::append_value`].
    ///
    /// # Errors
    /// As [`Engine::decompress`], if the store lacks the dictionary.
    pub fn logged_value(
        &self,
        revision: i64,
        stored: Bytes,
        compression: Compression,
    ) -> Result<StoredValue> {
        self.unless_compacted(revision, self.values.dictionaries.stored(stored, compression, &mut None))
    }

    /// Appends a value to `out`, decompressing it if necessary. It needs no [`crate::Pin`], and reads no
    /// file.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if it does not decompress to its recorded length.
    pub fn append_value(&self, value: &StoredValue, out: &mut Vec<u8>) -> Result<()> {
        self.damages.noted(value.append_to(out))
    }

    /// Decompresses a value from the log that was written at `revision`. It needs no [`crate::Pin`].
    ///
    /// # Errors
    /// [`Error::Compacted`] if the value's dictionary was dropped after a compaction; otherwise
    /// [`Error::Corrupt`].
    pub fn decompress(&self, revision: i64, stored: &[u8], compression: Compression) -> Result<Bytes> {
        self.unless_compacted(revision, self.values.dictionaries.decompress(stored, compression, &mut None))
    }

    /// Reports the failure to decode a value of `revision` as corruption, unless a compaction explains it.
    fn unless_compacted<T>(&self, revision: i64, value: Result<T>) -> Result<T> {
        match self.compacted() {
            oldest if value.is_err() && revision <= oldest => Err(Error::Compacted { oldest }),
            _ => self.damages.noted(value),
        }
    }

    /// The dictionary registry, for the embedded store.
    pub(crate) fn registry(&self) -> &crate::compression::Registry {
        &self.values.dictionaries
    }
}
