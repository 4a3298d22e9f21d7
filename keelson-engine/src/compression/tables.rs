//! Limits the memory of the match tables that zstd builds for compression with a dictionary.
//!
//! They take up to 150 KiB however small the dictionary is, so the limit on the dictionaries' bytes does not bound
//! them. A dictionary that finds the budget spent has zstd build its tables for each value.

use std::sync::atomic::{AtomicUsize, Ordering};

use zstd::zstd_safe::CDict;

use super::codec::LEVEL;

/// The budget of this process. It covers over 200 dictionaries of any size.
pub(super) static BUDGET: Budget = Budget::new(32 << 20);

/// The memory for match tables. Each thread may exceed it by those of one dictionary.
pub(super) struct Budget {
    bytes_max: usize,
    bytes: AtomicUsize,
}

/// The match tables of one dictionary.
pub(super) struct Tables {
    pub(super) prepared: CDict<'static>,
    budget: &'static Budget,
}

impl Budget {
    pub(super) const fn new(bytes_max: usize) -> Budget {
        Budget { bytes_max, bytes: AtomicUsize::new(0) }
    }

    pub(super) fn is_spent(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.bytes_max
    }

    /// Builds the tables for a dictionary's `content`. They count until they are dropped.
    pub(super) fn build(&'static self, content: &[u8]) -> Tables {
        let prepared = CDict::create(content, LEVEL);
        self.bytes.fetch_add(prepared.sizeof(), Ordering::Relaxed);
        Tables { prepared, budget: self }
    }
}

impl Drop for Tables {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(self.prepared.sizeof(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::super::codec::{compress_within, decompress};
    use super::super::dictionary::Dictionary;
    use super::super::examples::object;
    use super::*;

    #[test]
    fn dictionaries_beyond_the_budget_compress_without_keeping_tables() {
        static SMALL: Budget = Budget::new(1 << 20);
        let value = object(1);
        let dictionary = |id| Dictionary::decode(&Dictionary::encode(id, 0, b"/a/", &value)).unwrap();
        let dictionaries = Vec::from_iter((1..=200).map(dictionary));
        for dictionary in &dictionaries {
            let frame = compress_within(&SMALL, &value, Some(dictionary)).unwrap();
            assert!(frame.len() < 40, "the dictionary is used: {} bytes", frame.len());
            assert_eq!(decompress(&frame, value.len(), Some(dictionary)).unwrap(), value[..]);
        }
        assert!((1 << 20..(1 << 20) + (160 << 10)).contains(&SMALL.bytes.load(Ordering::Relaxed)));
        drop(dictionaries);
        assert_eq!(SMALL.bytes.load(Ordering::Relaxed), 0);
    }
}
