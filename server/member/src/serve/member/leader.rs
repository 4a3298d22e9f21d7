//! Detects the loss of the leader, to end the streams whose clients require one.
//!
//! Reopening a stream costs more than waiting for an election. So, as in etcd, streams end only after three
//! consecutive checks without a leader, one election timeout apart.

use std::time::Duration;

use raft::Store;

use crate::util::flag::FlagPole;

/// Number of consecutive checks without a leader after which streams that require a leader are ended.
const CHECKS_MAX: u32 = 3;

/// Raises `leaderless` while streams that need a leader must end. Never returns.
pub(super) async fn watch(store: Store, election_ms: u64, leaderless: FlagPole) {
    let mut count = Count::default();
    loop {
        tokio::time::sleep(Duration::from_millis(election_ms)).await;
        leaderless.set(count.record(store.leader().is_some()));
    }
}

/// Counts consecutive checks without a leader.
#[derive(Debug, Default)]
struct Count(u32);

impl Count {
    /// Records one check for a leader. Returns whether the streams that require a leader must end.
    fn record(&mut self, has_leader: bool) -> bool {
        self.0 = if has_leader { 0 } else { self.0.saturating_add(1) };
        self.0 >= CHECKS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_checks_in_a_row() {
        let mut count = Count::default();
        for (has_leader, want, why) in [
            (false, false, "one"),
            (false, false, "two"),
            (true, false, "there is one again"),
            (false, false, "counted anew"),
            (false, false, "two"),
            (false, true, "three"),
            (false, true, "as long as it lasts"),
            (true, false, "over"),
        ] {
            assert_eq!(count.record(has_leader), want, "{why}");
        }
    }
}
