//! The planner of sets against a plain model, which takes each plan and is planned for again.

use engine::KeyRange;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;
use crate::cluster::ranges::summary::GroupSummary;

const LONG: Duration = Duration::from_secs(1_000_000);

/// A range of keys from `start` to `end` with a set, and the bytes and writes of each key. Set N has group
/// N + 1.
type Model = Vec<(u8, u8, SetId, u64, u64)>;

fn plan_for(model: &Model, capacities: &[u64], draining: Option<SetId>, age: Duration) -> Plan {
    let key = |number: u8| Bytes::copy_from_slice(&[number]);
    let summary = |set: SetId| {
        let ranges: Vec<_> = (model.iter().filter(|range| range.2 == set))
            .map(|&(start, end, _, bytes, writes)| {
                let (count, middle) =
                    (u64::from(end - start), (end - start > 1).then(|| key(start.midpoint(end))));
                RangeSummary {
                    keys: KeyRange { start: key(start), end: Some(key(end)) },
                    group: set + 1,
                    count,
                    bytes: bytes * count,
                    writes_per_second: writes * count,
                    write_bytes_per_second: 0,
                    owner_age: age,
                    split_keys: (middle.clone(), middle),
                }
            })
            .collect();
        let groups =
            [(set + 1, GroupSummary { leader: 1, term: 1, voters: Vec::new(), committed: 0 })].into();
        SetSummary {
            db_bytes: ranges.iter().map(|range| range.bytes).sum(),
            ranges,
            groups,
            quota_bytes: capacities[set as usize],
        }
    };
    let summaries: Vec<_> = (0..capacities.len() as SetId).map(summary).collect();
    let view = |(set, summary)| {
        (set, SetView { summary, groups: vec![set + 1], is_draining: draining == Some(set) })
    };
    let held = [Measure::Bytes, Measure::Writes].map(|measure| (Condition::UnevenSets(measure), age)).into();
    let mut policy = RangePolicy::default();
    (policy.split_bytes, policy.move_writes_per_second) = (100, 100);
    plan_sets(&policy, &(0..).zip(&summaries).map(view).collect(), &held)
}

/// Takes plans until one is empty; returns the keys of each set.
fn settle(model: &mut Model, capacities: &[u64], draining: Option<SetId>, age: Duration) -> Vec<u8> {
    for _ in 0..1000 {
        let actions = plan_for(model, capacities, draining, age).actions;
        if actions.is_empty() {
            let keys = |set| model.iter().filter(|range| range.2 == set).map(|range| range.1 - range.0).sum();
            return (0..capacities.len() as SetId).map(keys).collect();
        }
        for Planned { action, span, .. } in actions {
            let at = model.iter().position(|range| range.0 == span.start[0]).unwrap();
            match action {
                RangeAction::Move { to, .. } => model[at].2 = to - 1,
                RangeAction::Split { at: key } => {
                    model.insert(at, model[at]);
                    (model[at].1, model[at + 1].0) = (key[0], key[0]);
                }
                other => panic!("{other}"),
            }
        }
    }
    panic!("it never settles: {model:?}");
}

#[test]
fn sets_even_out_and_then_nothing_moves() {
    for (bytes, writes, why) in [(10, 0, "by size"), (0, 10, "by load"), (10, 10, "by both")] {
        let keys = settle(&mut vec![(0, 240, 0, bytes, writes)], &[0; 3], None, LONG);
        assert!(keys.iter().all(|keys| *keys <= 90), "{why}: {keys:?}");
    }
}

#[test]
fn size_and_load_do_not_undo_each_other() {
    let keys = settle(&mut vec![(0, 100, 0, 100, 1), (100, 200, 1, 1, 100)], &[0; 2], None, LONG);
    assert_eq!(keys, [100, 100]);
}

#[test]
fn moves_wait_for_a_reason_and_for_room() {
    let (now, one) = (Duration::ZERO, |bytes| vec![(0, 100, 0, bytes, 0)]);
    let two = vec![(0, 50, 0, 10, 0), (50, 100, 1, 10, 0)];
    for (mut model, draining, quota, age, want, why) in [
        (one(1), None, 0, LONG, [100, 0], "below split_bytes"),
        (one(10), None, 0, now, [100, 0], "the condition has not held yet"),
        (one(10), None, 1500, now, [50, 50], "above 60 % of the quota nothing waits"),
        (two.clone(), Some(1), 0, now, [100, 0], "a draining set is emptied at once"),
        (two, Some(1), 1100, now, [50, 50], "the receiver would be above 80 % of its quota"),
    ] {
        assert_eq!(settle(&mut model, &[quota; 2], draining, age), want, "{why}");
    }
}

#[test]
fn ranges_leave_a_small_set_that_holds_no_more_than_a_large_one() {
    let keys = settle(
        &mut vec![(0, 100, 0, 270, 0), (100, 200, 1, 270, 0)],
        &[32_000, 1_000_000],
        None,
        Duration::ZERO,
    );
    assert!(u64::from(keys[0]) * 270 <= 32_000 * 60 / 100, "{keys:?}");
}

/// Four ranges grow at their own rates until 60 % of the capacity is used, not counting a set that is then
/// drained.
#[test]
fn no_set_fills_and_no_drain_stops_while_there_is_room() {
    for seed in 0..100 {
        let mut random = SmallRng::seed_from_u64(seed);
        let sets: SetId = random.random_range(2..=5);
        let capacities = Vec::from_iter((0..sets).map(|_| 200_000 << random.random_range(0..3)));
        let draining = random.random_bool(0.5).then_some(sets - 1);
        let staying: u64 = capacities.iter().take(draining.unwrap_or(sets) as usize).sum();
        let mut model = Vec::from_iter((0..4).map(|n| {
            (
                n * 60,
                n * 60 + 60,
                random.random_range(0..sets),
                random.random_range(20..100),
                random.random_range(0..3) * 20,
            )
        }));
        let bytes = |model: &Model, set: Option<SetId>| -> u64 {
            let ranges = model.iter().filter(|range| set.is_none_or(|set| set == range.2));
            ranges.map(|range| u64::from(range.1 - range.0) * range.3).sum()
        };
        while bytes(&model, None) * 6 / 5 <= staying * 60 / 100 {
            model.iter_mut().for_each(|range| range.3 = range.3 * 6 / 5);
            settle(
                &mut model,
                &capacities,
                None,
                if random.random_bool(0.3) { LONG } else { Duration::ZERO },
            );
            for (set, capacity) in (0..).zip(&capacities) {
                assert!(
                    bytes(&model, Some(set)) <= capacity * 70 / 100,
                    "seed {seed}: set {set} of {capacities:?}: {model:?}"
                );
            }
        }
        let keys = settle(&mut model, &capacities, draining, LONG);
        assert!(draining.is_none_or(|set| keys[set as usize] == 0), "seed {seed}: {keys:?}");
    }
}
