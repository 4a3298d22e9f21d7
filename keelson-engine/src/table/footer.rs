//! The end of a table: what it holds as a whole, and where its parts are.
//!
//! LAYOUT of the footer (numbers LEB128, signed ones zig-zag)
//! ```text
//! | uid | filter: offset, len, crc u32 | index: offset, len, crc u32 | compacted | base_versions | base_weight | keys
//! | versions | weight | value_bytes | min_rev | max_rev | newest_weight | first: space u8, len, key | last: space u8, len, key
//! | n_files | file, bytes ... | applied revision | n_groups | group, index ... | n_slices | first, offset, len, crc u32 ... |
//! | n_dictionaries | id ... |   only if a value is compressed
//! ```
//! and of the fixed trailer behind it: `| offset u64 | len u32 | crc u32 | magic u32 |`, the last bytes of the
//! file. The manifest holds the table's length and the CRC of its trailer, the trailer that of the footer,
//! the footer those of filter, index and timeline, the index those of the blocks: so every byte is covered.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes};

use super::Applied;
use super::index::{Revisions, Sums, decode_space};
use crate::batch::{put_varint, zigzag};
use crate::encoding::envelope::Section;
use crate::encoding::fields::{Fields, Reason};
use crate::types::{FileId, Space};

/// The format of a table without transfers and compressed values.
pub(crate) const FORMAT: u16 = 3;
/// The format of a table with either. A reader of [`FORMAT`] would take a transfer for a change.
pub(crate) const FORMAT_EXTENDED: u16 = 4;
/// Magic number of a table's header.
pub(crate) const MAGIC: u32 = u32::from_le_bytes(*b"KTAB");

/// A slice of the timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slice {
    /// Revision of its first change.
    pub(crate) first: i64,
    pub(crate) section: Section,
}

/// What a table says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Footer {
    /// Number of the table; its file is named after it.
    pub(crate) uid: u64,
    pub(crate) filter: Section,
    pub(crate) index: Section,
    /// Compaction revision by whose rule the table was written.
    pub(crate) compacted: i64,
    /// Versions at or below `compacted`, without tombstones and transfers exactly at it: of these, those that are not
    /// visible at `compacted` are superfluous.
    pub(crate) base_versions: u64,
    /// Sum of the weights of the versions at or below `compacted`, without transfers exactly at it.
    pub(crate) base_weight: i64,
    /// Distinct keys.
    pub(crate) keys: u64,
    pub(crate) sums: Sums,
    pub(crate) revisions: Revisions,
    pub(crate) first: (Space, Bytes),
    pub(crate) last: (Space, Bytes),
    /// Bytes of values that versions of this table point to, by the file that they lie in.
    pub(crate) files: BTreeMap<FileId, u64>,
    /// What was applied when the newest memtable in it was flushed.
    pub(crate) applied: Applied,
    /// Oldest first; empty if no weight is above `compacted`.
    pub(crate) timeline: Vec<Slice>,
    /// The dictionaries of its compressed values, with 0 if some have none.
    pub(crate) dictionaries: BTreeSet<u32>,
}

impl Applied {
    /// Appends the boundary's bytes.
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        put_varint(bytes, zigzag(self.revision));
        put_varint(bytes, self.groups.len() as u64);
        for (group, index) in &self.groups {
            put_varint(bytes, u64::from(*group));
            put_varint(bytes, *index);
        }
    }

    /// Reads a boundary.
    pub(crate) fn decode(fields: &mut Fields<'_>) -> Result<Self, Reason> {
        let mut applied = Applied { revision: fields.zigzag()?, ..Applied::default() };
        for _ in 0..fields.length()? {
            applied.groups.insert(fields.varint32()?, fields.varint()?);
        }
        Ok(applied)
    }
}

impl Footer {
    /// The footer's bytes.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_varint(&mut bytes, self.uid);
        self.filter.encode(&mut bytes);
        self.index.encode(&mut bytes);
        put_varint(&mut bytes, zigzag(self.compacted));
        put_varint(&mut bytes, self.base_versions);
        put_varint(&mut bytes, zigzag(self.base_weight));
        put_varint(&mut bytes, self.keys);
        put_varint(&mut bytes, self.sums.versions);
        put_varint(&mut bytes, zigzag(self.sums.weight));
        put_varint(&mut bytes, self.sums.value_bytes);
        put_varint(&mut bytes, zigzag(self.revisions.min));
        put_varint(&mut bytes, zigzag(self.revisions.max));
        put_varint(&mut bytes, zigzag(self.revisions.newest_weight));
        for (space, key) in [&self.first, &self.last] {
            bytes.put_u8(*space as u8);
            put_varint(&mut bytes, key.len() as u64);
            bytes.put_slice(key);
        }
        put_varint(&mut bytes, self.files.len() as u64);
        for (file, live) in &self.files {
            put_varint(&mut bytes, u64::from(file.encode()));
            put_varint(&mut bytes, *live);
        }
        self.applied.encode(&mut bytes);
        put_varint(&mut bytes, self.timeline.len() as u64);
        for slice in &self.timeline {
            put_varint(&mut bytes, zigzag(slice.first));
            slice.section.encode(&mut bytes);
        }
        if !self.dictionaries.is_empty() {
            put_varint(&mut bytes, self.dictionaries.len() as u64);
            self.dictionaries.iter().for_each(|id| put_varint(&mut bytes, u64::from(*id)));
        }
        bytes
    }

    /// Reads a footer.
    pub(crate) fn decode(whole: &Bytes) -> Result<Self, Reason> {
        let mut fields = Fields::new(whole, 0);
        let fields = &mut fields;
        let uid = fields.varint()?;
        let filter = Section::decode(fields)?;
        let index = Section::decode(fields)?;
        let compacted = fields.zigzag()?;
        let base_versions = fields.varint()?;
        let base_weight = fields.zigzag()?;
        let keys = fields.varint()?;
        let versions = fields.varint()?;
        let sums = Sums { versions, weight: fields.zigzag()?, value_bytes: fields.varint()? };
        let revisions =
            Revisions { min: fields.zigzag()?, max: fields.zigzag()?, newest_weight: fields.zigzag()? };
        let first = (decode_space(fields)?, fields.shared_string(whole)?);
        let last = (decode_space(fields)?, fields.shared_string(whole)?);
        let mut files = BTreeMap::new();
        for _ in 0..fields.length()? {
            files.insert(FileId::decode(fields.varint32()?), fields.varint()?);
        }
        let applied = Applied::decode(fields)?;
        let mut timeline = Vec::new();
        for _ in 0..fields.length()? {
            timeline.push(Slice { first: fields.zigzag()?, section: Section::decode(fields)? });
        }
        let mut dictionaries = BTreeSet::new();
        if fields.left() > 0 {
            for _ in 0..fields.length()?.max(1) {
                dictionaries.insert(fields.varint32()?);
            }
        }
        fields.end()?;
        Ok(Footer {
            uid,
            filter,
            index,
            compacted,
            base_versions,
            base_weight,
            keys,
            sums,
            revisions,
            first,
            last,
            files,
            applied,
            timeline,
            dictionaries,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::envelope::*;
    use proptest::prelude::*;

    fn footer() -> Footer {
        Footer {
            dictionaries: BTreeSet::new(),
            uid: 7,
            filter: Section { offset: 100, len: 32, crc: 1 },
            index: Section { offset: 132, len: 99, crc: 2 },
            compacted: 5,
            base_versions: 4,
            base_weight: 3,
            keys: 3,
            sums: Sums { weight: 2, versions: 9, value_bytes: 1000 },
            revisions: Revisions { min: 4, max: 20, newest_weight: 18 },
            first: (Space::Kv, Bytes::from_static(b"a")),
            last: (Space::Lease, Bytes::from_static(b"z")),
            files: BTreeMap::from([(FileId::segment(1), 500), (FileId::run(9), 500)]),
            applied: Applied { revision: 20, groups: BTreeMap::from([(0, 44), (3, 7)]) },
            timeline: vec![Slice { first: 6, section: Section { offset: 231, len: 40, crc: 3 } }],
        }
    }

    #[test]
    fn a_footer_comes_back() {
        assert_eq!(Footer::decode(&footer().encode().into()), Ok(footer()));
        let section = Section { offset: 1 << 40, len: 77, crc: 0xdead_beef };
        assert_eq!(decode_trailer(&encode_trailer(section)), Ok(section));
        assert_eq!(
            decode_header(MAGIC, &encode_header(MAGIC, FORMAT, 12)),
            Ok(Header { format: FORMAT, uid: 12 })
        );
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn any_bytes_are_refused_or_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = Footer::decode(&bytes.clone().into());
            let _ = decode_trailer(&bytes);
            let _ = super::super::index::BlockIndex::decode(&bytes.clone().into(), 0, 100);
            prop_assert!(decode_header(MAGIC, &bytes).is_err());
        }

        #[test]
        fn a_damaged_footer_is_refused_or_read_without_panic(at in any::<proptest::sample::Index>(), byte in any::<u8>()) {
            let mut bytes = footer().encode();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            let _ = Footer::decode(&bytes.into());
        }
    }
}
