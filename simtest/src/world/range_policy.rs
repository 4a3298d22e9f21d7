//! The range policy of worlds with several groups. Its thresholds are tiny and its periods short, so that the
//! reconciler splits, merges and moves ranges all the time, beside the [`super::mover`].

use std::time::Duration;

use raft::Store;
use raft::ranges::RangePolicy;
use server_base::util::flag::Flag;

use super::dice::Dice;

/// The coverage key of each kind of action, in the order of [`actions`].
pub(super) const COVERAGE: [&str; 4] = ["auto_splits", "auto_merges", "auto_moves", "auto_leads"];

/// How often a leader checks that the cluster has a policy.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// Runs in a member's process until it stops: sets a policy if the member leads and the cluster has none.
/// With replica sets the home group owns no keys, so nothing is pinned to it.
pub(super) async fn set(store: Store, mut dice: Dice, has_sets: bool, mut stop: Flag) {
    let mut policy = draw(&mut dice);
    policy.pins.retain(|_| !has_sets);
    while tokio::time::timeout(CHECK_EVERY, stop.raised()).await.is_err() {
        if store.status().leader == store.member_id() && *store.range_policy() == RangePolicy::default() {
            // After a failure the next check tries again.
            let _ = store.set_range_policy(&policy).await;
        }
    }
}

/// The actions that a member has taken since it started.
pub(super) fn actions(store: &Store) -> [u64; COVERAGE.len()] {
    let counts = store.range_action_counts();
    std::array::from_fn(|kind| counts[kind].done)
}

fn draw(dice: &mut Dice) -> RangePolicy {
    let (bytes, writes): (u64, u64) = (dice.pick(&[100, 1000, 10_000]), dice.pick(&[10, 40, 200]));
    let pins = [serde_json::json!({"prefix": "/registry/leases/", "group": 0})];
    let policy = serde_json::json!({
        "split_bytes": bytes,
        "merge_bytes": bytes / 2,
        "split_writes_per_second": writes,
        "merge_writes_per_second": writes / 2,
        "move_writes_per_second": 1,
        "move_above_mean_percent": 10,
        "split_after_seconds": dice.between(0, 1),
        "merge_after_seconds": dice.between(0, 1),
        "move_after_seconds": dice.between(0, 1),
        "rest_seconds": dice.between(1, 2),
        "load_window_seconds": 2,
        "ranges_max": 48,
        "pins": pins[..dice.between(0, 1) as usize],
    });
    serde_json::from_value(policy).expect("the fields of a policy")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_policy_is_valid() {
        (0..50).for_each(|seed| assert_eq!(draw(&mut Dice::new(seed)).check(), Ok(())));
    }
}
