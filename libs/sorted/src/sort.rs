//! A stable sort whose algorithm is compiled once: it sorts positions through a trait object, and the caller
//! then moves the elements.

use std::cmp::Ordering;

/// Stable sorts with the results of the slice methods of the same names.
///
/// Each comparison is an indirect call, and unsorted input costs two words of memory per element. So a hot
/// path or a large slice should use the standard library's sorts.
pub trait DynSort<T> {
    /// Sorts in ascending order.
    fn dyn_sort(&mut self)
    where
        T: Ord,
    {
        self.dyn_sort_by(T::cmp);
    }

    /// Sorts by the result of `key`, which is called for each comparison.
    fn dyn_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.dyn_sort_by(|left, right| key(left).cmp(&key(right)));
    }

    /// Sorts by `compare`, which must be a total order.
    fn dyn_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);
}

impl<T> DynSort<T> for [T] {
    fn dyn_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_positions(self.len(), &mut |left, right| compare(&self[left], &self[right]));
        permute(order, &mut |left, right| self.swap(left, right));
    }
}

/// The positions `0..len` in stable order, or an empty vector if they are in order already.
fn sorted_positions(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    if (1..len).all(|at| compare(at - 1, at).is_le()) {
        return Vec::new();
    }
    let mut order: Vec<usize> = (0..len).collect();
    order.sort_by(|left, right| compare(*left, *right));
    order
}

/// Moves the element at `order[n]` to position `n`, for each `n`, by following the permutation's cycles.
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut at = start;
        while order[at] != start {
            let source = std::mem::replace(&mut order[at], at);
            swap(at, source);
            at = source;
        }
        order[at] = at;
    }
}
