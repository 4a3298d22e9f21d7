//! The index: one object that caches the catalogue entries, so that a backup need not request each of them.
//!
//! LAYOUT: gzip of JSON. Consecutive entries list mostly the same files, so their text is cut after each `{`,
//! and each distinct fragment is stored once. The index thus knows nothing of an entry's fields, and keeps
//! its checksum.
//!
//! INVARIANT: an entry is taken from the index only if the listing shows that its object is unchanged. So the
//! index may be outdated or missing, and older releases, which ignore it, can write to the same location.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Read as _, Write as _};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

use super::client::Version;

pub(super) const NAME: &str = "keelson-index.json.gz";
/// Maximum size of the index, before and after decompression.
pub(super) const BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Index {
    fragments: Vec<String>,
    /// By the entry's name: the version of its object, and its text as positions in `fragments`.
    entries: BTreeMap<String, (Version, Vec<usize>)>,
    /// The inverse of `fragments`, in an index that is being built.
    #[serde(skip)]
    positions: HashMap<String, usize>,
}

impl Index {
    /// Decodes an index that the storage lists as written at `written_ms`.
    pub(super) fn decode(bytes: &[u8], written_ms: i64) -> io::Result<Index> {
        let mut json = Vec::new();
        GzDecoder::new(bytes).take(BYTES_MAX).read_to_end(&mut json)?;
        let mut index: Index = serde_json::from_slice(&json)?;
        // Without an ETag, a change within the same tick of the storage's clock would not show.
        index.entries.retain(|_, (version, _)| version.etag.is_some() || version.modified_ms < written_ms);
        Ok(index)
    }

    pub(super) fn encode(&self) -> io::Result<Vec<u8>> {
        let json = serde_json::to_vec(self)?;
        if json.len() as u64 >= BYTES_MAX {
            return Err(io::Error::other("it would exceed 256 MiB; keep fewer backups"));
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&json)?;
        encoder.finish()
    }

    /// The text of an entry, if the index has the `listed` version of it.
    pub(super) fn get(&self, name: &str, listed: &Version) -> Option<String> {
        let (_, positions) = self.entries.get(name).filter(|(version, _)| version == listed)?;
        positions.iter().try_fold(String::new(), |mut text, position| {
            text.push_str(self.fragments.get(*position)?);
            (text.len() as u64 <= listed.bytes).then_some(text)
        })
    }

    pub(super) fn insert(&mut self, name: &str, version: &Version, text: &str) {
        let position = |fragment: &str| {
            self.positions.get(fragment).copied().unwrap_or_else(|| {
                self.positions.insert(fragment.to_owned(), self.fragments.len());
                self.fragments.push(fragment.to_owned());
                self.fragments.len() - 1
            })
        };
        let positions = text.split_inclusive('{').map(position).collect();
        self.entries.insert(name.to_owned(), (version.clone(), positions));
    }
}
