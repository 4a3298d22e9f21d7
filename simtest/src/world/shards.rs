//! Simulates a member's shards other than home. They share the world's one thread, and start some tasks late.
//!
//! So a write can wait for its compression across a change of dictionaries, permissions or the leader, and a
//! shard can be slow enough that its work is taken back.

use std::time::Duration;

use parking_lot::Mutex;
use raft::Spawner;

use super::dice::Dice;
use super::network::Host;
use super::plan::Plan;

/// The longest delay before a task starts, milliseconds: twice the time after which work is taken back.
const DELAY_MS_MAX: u64 = 40;

/// A member's number of shards. Only worlds with compression have several, and their members differ.
pub(super) fn count(plan: &Plan, host: Host) -> usize {
    if plan.compresses { [1, 2, 4, 8][((plan.seed % 4) as usize + host) % 4] } else { 1 }
}

/// The spawners of a member with `count` shards. Without `dice`, every task starts at once.
pub(super) fn spawners(count: usize, dice: Option<Dice>) -> Vec<Spawner> {
    let dice = dice.map(Mutex::new);
    let spawner = Spawner::new(move |task| {
        let delay_ms = dice.as_ref().and_then(|dice| {
            let mut dice = dice.lock();
            dice.one_in(2).then(|| dice.between(1, DELAY_MS_MAX))
        });
        tokio::spawn(async move {
            if let Some(delay_ms) = delay_ms {
                tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            }
            task.await;
        });
    });
    vec![spawner; count - 1]
}
