//! Zeroes the parts of a retired dictionary that no stored value refers to.
//!
//! This applies to a dictionary that [may quote values](Dictionary::may_quote_values). It cannot be dropped while a
//! value uses it, and members compare the stored bytes of their values, so none may compress a value again.
//!
//! To find the parts, each value is decompressed with two PROBES: copies of the dictionary whose bytes together
//! encode their own position, and differ at each. Where the two results differ, the byte is from the dictionary.

use super::codec::decompress;
use super::dictionary::Dictionary;

/// The last bytes of the header that zstd's trainer writes: the offsets 1, 4 and 8.
const HEADER_END: [u8; 12] = [1, 0, 0, 0, 4, 0, 0, 0, 8, 0, 0, 0];

/// The parts of a dictionary that the values seen so far refer to.
#[derive(Debug)]
pub(crate) struct Usage {
    probes: [Dictionary; 2],
    header_bytes: usize,
    /// For each byte after the header.
    is_used: Vec<bool>,
}

impl Usage {
    /// Starts with no part in use. `None` unless zstd has trained `dictionary`.
    pub(crate) fn of(dictionary: &Dictionary) -> Option<Usage> {
        let content = dictionary.content();
        let header_bytes =
            content.windows(HEADER_END.len()).position(|it| it == HEADER_END)? + HEADER_END.len();
        let probe = |byte: fn(usize) -> usize| {
            let positions = (0..content.len() - header_bytes).map(|at| byte(at) as u8);
            dictionary.with_content(&Vec::from_iter(content[..header_bytes].iter().copied().chain(positions)))
        };
        let probes = [probe(|at| at)?, probe(|at| at + 1 + (at >> 8))?];
        Some(Usage { probes, header_bytes, is_used: vec![false; content.len() - header_bytes] })
    }

    /// Marks the parts that `frame` refers to. `None` unless it decompresses to `len` bytes.
    pub(crate) fn add(&mut self, frame: &[u8], len: usize) -> Option<()> {
        let [first, second] = self.probes.each_ref().map(|probe| decompress(frame, len, Some(probe)));
        for (low, other) in first?.iter().zip(&second?).filter(|(low, other)| low != other) {
            let high = other.wrapping_sub(*low) - 1;
            *self.is_used.get_mut(usize::from(u16::from_le_bytes([*low, high])))? = true;
        }
        Some(())
    }

    /// Returns `dictionary` with zeros in the parts that are not marked.
    pub(crate) fn trim(&self, dictionary: &Dictionary) -> Dictionary {
        let mut content = dictionary.content().to_vec();
        let parts = content[self.header_bytes..].iter_mut().zip(&self.is_used);
        parts.filter(|(_, is_used)| !**is_used).for_each(|(byte, _)| *byte = 0);
        dictionary.with_content(&content).expect("the header is the same").decompressing_like(dictionary)
    }
}
