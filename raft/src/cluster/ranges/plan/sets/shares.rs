//! Computes each replica set's fair share of the live bytes or writes, and the thresholds at which ranges
//! move.
//!
//! Shares are equal, except that no set's share may exceed a certain fraction of its capacity, the FILL. The
//! fill is 50 %, or the utilization of all sets together if that is higher. Sets with more capacity take the
//! excess.

use sorted::{DynSort as _, VecMap};

use super::{Measure, SetView};
use crate::types::ranges::RangePolicy;
use crate::types::sets::SetId;

/// Lower bound on the fill level from which the sets' limits are computed, as a fraction of capacity.
const FILL_MIN: f64 = 0.5;
/// How far a set's limit may exceed the common fill level, as a fraction of its capacity.
const FILL_MARGIN: f64 = 0.1;

/// The balancing thresholds of one replica set, for either bytes or write rate. Invariant: even <= aim <=
/// limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    pub(super) even: u64,
    /// The balancing target: ranges move out until the set's total is down to this, and move in only up to
    /// it.
    pub(super) aim: u64,
    /// The total above which ranges start to move out of the set.
    pub(super) limit: u64,
    /// The total up to which the set is not rebalanced, however uneven the sets are.
    pub(super) floor: u64,
    /// The total above which rebalancing is urgent: ranges move out without delay, even below `floor`.
    pub(super) urgent: u64,
}

/// Computes the balancing thresholds in `measure` for each replica set that may receive ranges.
pub(super) fn shares(
    policy: &RangePolicy,
    sets: &VecMap<SetId, SetView<'_>>,
    measure: Measure,
) -> VecMap<SetId, Share> {
    let active = || sets.iter().filter(|(_, view)| !view.is_draining && !view.groups.is_empty());
    let mut capacities =
        Vec::from_iter(active().map(|(set, view)| match (measure, view.summary.quota_bytes) {
            (Measure::Bytes, bytes @ 1..) => (*set, bytes as f64),
            _ => (*set, f64::INFINITY),
        }));
    capacities.dyn_sort_by(|a, b| b.1.total_cmp(&a.1));
    let mut left =
        active().flat_map(|(_, view)| &view.summary.ranges).map(|range| measure.of(range)).sum::<u64>()
            as f64;
    let fill = FILL_MIN.max(left / capacities.iter().map(|(_, capacity)| capacity).sum::<f64>());
    let floor = if measure == Measure::Bytes { policy.split_bytes } else { policy.move_writes_per_second };
    let mut shares = VecMap::new();
    while let Some((set, capacity)) = capacities.pop() {
        let even = (left / (capacities.len() + 1) as f64).min(capacity * fill);
        left -= even;
        let ceiling = |margins: f64| (capacity * (fill + FILL_MARGIN * margins)) as u64;
        let above = |margins: f64| {
            ceiling(margins)
                .min((even * (1.0 + f64::from(policy.move_above_mean_percent) / 100.0 * margins)) as u64)
        };
        let urgent = (capacity * (FILL_MIN + FILL_MARGIN)) as u64;
        shares.insert(
            set,
            Share {
                even: even as u64,
                aim: above(0.5),
                limit: above(1.0),
                floor: floor.min(ceiling(0.5)),
                urgent,
            },
        );
    }
    shares
}
