//! The file format of a value run.
//!
//! LAYOUT (little-endian; every crc is CRC-32 IEEE)
//! ```text
//! | magic "KRUN" | format u16 | 0 u16 | uid u64 | crc u32 |              header
//! | value | value | ... |                                                 nothing between them
//! | n_blocks u32 | block: len u32, crc u32 ... |                          footer
//! | offset u64 | len u32 | crc u32 | magic |                              trailer: where the footer is
//! ```
//! The values are divided into blocks of [`BLOCK_BYTES`] or a little more, which end at value boundaries.
//! Full scans verify the blocks' checksums. A read of one value verifies the checksum in its pointer. The
//! manifest holds the run's length and the CRC of its trailer, so every byte is covered.

use bytes::BufMut;

use crate::encoding::fields::{Fields, Reason};

/// Target size of a checksummed block of values, bytes.
pub(super) const BLOCK_BYTES: u64 = 64 << 10;
/// The format version that this binary writes and reads.
pub(super) const FORMAT: u16 = 1;
/// Magic number of a run's header.
pub(super) const MAGIC: u32 = u32::from_le_bytes(*b"KRUN");

/// A run's record in the manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunRecord {
    /// The run's file number. Tables and runs share one sequence.
    pub(crate) uid: u32,
    /// Length of the run's file, bytes.
    pub(crate) len: u64,
    /// CRC-32 of the run's trailer.
    pub(crate) crc: u32,
}

/// Name of the file of run `uid`.
pub(crate) fn file_name(uid: u32) -> String {
    format!("{uid:08}.run")
}

/// The length and checksum of one block of a run's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) len: u32,
    pub(super) crc: u32,
}

pub(super) fn encode_footer(blocks: &[Block]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(4 + 8 * blocks.len());
    bytes.put_u32_le(u32::try_from(blocks.len()).expect("a run is below 4 GiB"));
    for block in blocks {
        bytes.put_u32_le(block.len);
        bytes.put_u32_le(block.crc);
    }
    bytes
}

pub(super) fn decode_footer(bytes: &[u8]) -> Result<Vec<Block>, Reason> {
    let mut fields = Fields::new(bytes, 0);
    let count = fields.u32()? as usize;
    let mut blocks = Vec::with_capacity(count.min(bytes.len() / 8));
    for _ in 0..count {
        blocks.push(Block { len: fields.u32()?, crc: fields.u32()? });
    }
    fields.end()?;
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_footer_comes_back_and_not_if_cut_short() {
        let blocks = vec![Block { len: 7, crc: 1 }, Block { len: 70_000, crc: 2 }];
        let bytes = encode_footer(&blocks);
        assert_eq!(decode_footer(&bytes), Ok(blocks));
        for len in 0..bytes.len() {
            assert!(decode_footer(&bytes[..len]).is_err(), "cut to {len}");
        }
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn any_bytes_are_refused_or_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = decode_footer(&bytes);
        }
    }
}
