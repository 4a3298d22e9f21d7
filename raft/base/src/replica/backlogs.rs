//! Tells a member that is catching up from one that cannot keep up with the writes.
//!
//! A member's BACKLOG is the log that it lacks. A burst of writes builds one up, and a healthy member then
//! reduces it. So each backlog has an ALLOWANCE, which follows the backlog for [`BURST`], and from then on only
//! shrinks with it. A member that acknowledges nothing for [`STALL`] has none. After a copy of the store, its
//! hold applies instead (see `holds`).
//!
//! Only a group's leader measures backlogs, and only those that exceed the limit on the retained log.

use std::time::Duration;

use engine::log::GroupId;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::time::Instant;

/// How long a backlog may grow.
const BURST: Duration = Duration::from_secs(30);
/// How long a member may make no progress, or send no request, before it counts as having stopped.
pub const STALL: Duration = Duration::from_secs(10);

/// The backlogs of the other members.
#[derive(Debug, Default)]
pub struct Backlogs(Mutex<VecMap<(u64, GroupId), Allowance>>);

#[derive(Debug)]
struct Allowance {
    /// The term in which the backlog is measured.
    term: u64,
    bytes: u64,
    grows_until: Instant,
    /// The highest raft index that the member has, and since when.
    has: (u64, Instant),
}

impl Backlogs {
    /// Records that `member` has caught up in `group`, so that its next backlog gets a new allowance.
    pub fn clear(&self, member: u64, group: GroupId) {
        self.0.lock().remove(&(member, group));
    }

    /// Records that `member` has the log of `group` up to raft index `has`, and lacks `bytes`. Returns the bytes
    /// beyond its allowance.
    pub fn excess(&self, member: u64, (group, term): (GroupId, u64), has: u64, bytes: u64) -> u64 {
        let (mut all, now) = (self.0.lock(), Instant::now());
        let new = || Allowance { term, bytes, grows_until: now + BURST, has: (has, now) };
        let allowance = all.entry((member, group)).or_insert_with(new);
        if allowance.term != term {
            *allowance = new();
        }
        if has > allowance.has.0 {
            allowance.has = (has, now);
        }
        if now - allowance.has.1 >= STALL {
            return bytes;
        }
        allowance.bytes = if now < allowance.grows_until { bytes } else { bytes.min(allowance.bytes) };
        bytes - allowance.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_backlog_may_grow_during_a_burst_and_must_then_shrink() {
        let backlogs = Backlogs::default();
        for (seconds, term, has, bytes, want, why) in [
            (0, 1, 100, 50, 0, "a burst begins"),
            (29, 1, 110, 90, 0, "it goes on"),
            (1, 1, 120, 100, 10, "it lasts too long"),
            (5, 1, 190, 40, 0, "the member catches up"),
            (5, 1, 200, 70, 30, "it may not fall back again"),
            (10, 1, 200, 70, 70, "it has stalled"),
            (0, 2, 0, 500, 0, "a new leader does not know its progress yet"),
            (10, 2, 0, 500, 500, "it stalls during a burst"),
        ] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(backlogs.excess(1, (0, term), has, bytes), want, "{why}");
        }
    }
}
