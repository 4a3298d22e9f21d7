//! Maintains the running total of the weights in a leaf or branch of a memtable's tree, by revision, for key
//! counts at past revisions. A creation weighs +1, and a deletion −1.
//!
//! Writes normally arrive in revision order, so the totals are an append-only list. A bulk load writes in key
//! order instead. The totals at earlier revisions are then unknown, and the caller must sum the branch's
//! leaves or the leaf's keys instead.

/// Running totals of weights (+1 per key creation, −1 per deletion), by revision.
#[derive(Debug, Default)]
pub(super) struct Totals {
    /// `(revision, running total up to and including it)` for each revision that created or deleted a key, in
    /// ascending order.
    steps: Vec<(i64, i64)>,
    /// The lowest revision at which the running total is known.
    known_from: i64,
}

impl Totals {
    /// Memory per element of `steps`, bytes.
    pub(super) const STEP_BYTES: usize = size_of::<(i64, i64)>();

    /// Builds the totals from `(revision, weight)` pairs in any order. The pairs may be incomplete below
    /// `known_from`.
    pub(super) fn of(mut weights: Vec<(i64, i64)>, known_from: i64) -> Self {
        weights.retain(|(_, weight)| *weight != 0);
        weights.sort_unstable_by_key(|(main, _)| *main);
        // A half of a split node grows to about twice its size.
        let steps = Vec::with_capacity(2 * weights.chunk_by(|a, b| a.0 == b.0).count() + 1);
        let mut totals = Totals { steps, known_from };
        weights.into_iter().for_each(|(main, weight)| totals.add(main, weight));
        totals
    }

    /// Adds up the running totals of `parts`. The result is known only at revisions where all parts are
    /// known.
    pub(super) fn joined<'t>(parts: impl Iterator<Item = &'t Totals> + Clone) -> Self {
        let known_from = parts.clone().map(|part| part.known_from).max().unwrap_or(0);
        Totals::of(parts.flat_map(Totals::weights).collect(), known_from)
    }

    /// Loads the memory that [`Totals::add`] reads into the CPU's cache.
    pub(super) fn prefetch(&self) {
        std::hint::black_box(self.steps.last().copied());
    }

    pub(super) fn add(&mut self, main: i64, weight: i64) {
        match self.steps.last_mut() {
            _ if weight == 0 => {}
            Some((newest, total)) if main <= *newest => {
                *total += weight;
                if main < *newest {
                    self.known_from = self.known_from.max(*newest);
                }
            }
            Some(&mut (_, total)) => self.steps.push((main, total + weight)),
            None => self.steps.push((main, weight)),
        }
    }

    /// The net change in key count up to and including revision `main`; `None` if `main` is below
    /// `known_from`.
    pub(super) fn at(&self, main: i64) -> Option<i64> {
        let step = match self.steps.last() {
            Some((newest, _)) if main < *newest => {
                self.steps[..self.steps.partition_point(|(at, _)| *at <= main)].last()
            }
            last => last,
        };
        (main >= self.known_from).then(|| step.map_or(0, |(_, total)| *total))
    }

    fn weights(&self) -> impl Iterator<Item = (i64, i64)> {
        self.steps
            .iter()
            .scan(0, |before, &(main, total)| Some((main, total - std::mem::replace(before, total))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weight_that_comes_late_hides_the_past_and_no_more() {
        let mut totals = Totals::of(vec![(6, -1), (2, 1), (4, 1), (4, 1), (5, 0)], 0);
        assert_eq!([1, 2, 3, 4, 6, 9].map(|main| totals.at(main)), [0, 1, 1, 3, 2, 2].map(Some));
        totals.add(3, 1);
        totals.add(8, 1);
        assert_eq!([5, 6, 8].map(|main| totals.at(main)), [None, Some(3), Some(4)]);
        let both = Totals::joined([&totals, &Totals::of(vec![(1, 1), (7, 1)], 0)].into_iter());
        assert_eq!([5, 6, 7, 8].map(|main| both.at(main)), [None, Some(4), Some(5), Some(6)]);
    }
}
