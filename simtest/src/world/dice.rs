//! A seeded random number generator. It is implemented here so that no dependency update can change what a
//! seed means.

/// The state increment of splitmix64.
pub(super) const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The output function of splitmix64.
pub(super) fn mix(state: u64) -> u64 {
    let mut mixed = state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// A generator of numbers (splitmix64); the same seed draws the same numbers.
#[derive(Debug, Clone)]
pub(super) struct Dice(u64);

impl Dice {
    #[must_use]
    pub(super) fn new(seed: u64) -> Dice {
        Dice(seed)
    }

    /// Derives an independent generator for `purpose`, without advancing this one.
    #[must_use]
    pub(super) fn apart(&self, purpose: u64) -> Dice {
        let mut mixed = Dice(self.0 ^ purpose.wrapping_mul(0xd6e8_feb8_6659_fd93));
        Dice(mixed.draw())
    }

    pub(super) fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        mix(self.0)
    }

    /// A number from `low` up to and including `high`.
    ///
    /// # Panics
    /// If `high` is below `low`.
    pub(super) fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "nothing to draw between {low} and {high}");
        low + self.draw() % (high - low).saturating_add(1).max(1)
    }

    /// True once in `times` draws on average.
    pub(super) fn one_in(&mut self, times: u64) -> bool {
        self.draw().is_multiple_of(times.max(1))
    }

    /// Picks a random element.
    ///
    /// # Panics
    /// If `choices` is empty.
    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        let at = self.between(0, choices.len() as u64 - 1);
        choices[usize::try_from(at).expect("an index")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_draws_the_same_for_ever() {
        let mut dice = Dice::new(7);
        assert_eq!((dice.draw(), dice.draw()), (7_191_089_600_892_374_487, 309_689_372_594_955_804));
        let apart = Dice::new(7).apart(1).draw();
        assert_ne!(apart, Dice::new(7).apart(2).draw());
        assert_ne!(apart, Dice::new(8).apart(1).draw());
    }

    #[test]
    fn draws_stay_within_their_bounds_and_reach_them() {
        let mut dice = Dice::new(1);
        let drawn: std::collections::BTreeSet<u64> = (0..200).map(|_| dice.between(3, 6)).collect();
        assert_eq!(drawn.into_iter().collect::<Vec<_>>(), [3, 4, 5, 6]);
        assert_eq!(dice.between(9, 9), 9);
        assert!((0..100).any(|_| dice.one_in(10)) && (0..100).any(|_| !dice.one_in(2)));
    }
}
