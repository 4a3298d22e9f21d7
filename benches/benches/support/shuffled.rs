//! A reproducible order of numbers that defeats caches and prefetching.

/// Yields the numbers below `count` in a fixed, scattered order.
pub(crate) struct Shuffled {
    count: u64,
    at: u64,
}

impl Shuffled {
    /// Each number appears once in every `count` steps, unless 2,654,435,761 divides `count`.
    pub(crate) fn below(count: u64) -> Self {
        Shuffled { count, at: 0 }
    }

    pub(crate) fn step(&mut self) -> u64 {
        self.at = (self.at + 2_654_435_761) % self.count;
        self.at
    }
}
