//! Tells a member that is catching up from one that cannot keep up with the writes.
//!
//! A member's BACKLOG is the log that it lacks. A burst of writes builds one up, and so does a copy of the
//! store. A healthy member then reduces it. So each backlog has an ALLOWANCE, which follows the backlog for
//! [`BURST`], and from then on only shrinks with it. A member that acknowledges nothing for [`STALL`] has none,
//! except in the first [`BURST`] after a copy: it then opens its store, and the leader reads old log from its disk.
//!
//! Only a group's leader measures backlogs, and only those that exceed the limit on the retained log.

use std::time::Duration;

use engine::log::GroupId;
use parking_lot::Mutex;
use sorted::internal::VecMap;
use tokio::time::Instant;

use super::holds::Indexes;

/// How long a backlog may grow.
const BURST: Duration = Duration::from_secs(30);
/// How long a member with a backlog may acknowledge no entry.
const STALL: Duration = Duration::from_secs(10);

/// The backlogs of the other members.
#[derive(Debug, Default)]
pub struct Backlogs(Mutex<VecMap<u64, MemberBacklog>>);

#[derive(Debug, Default)]
struct MemberBacklog {
    /// The raft indexes at which the member's last copy ends.
    copied: Indexes,
    /// Whether the member has yet to catch up after that copy.
    follows_copy: bool,
    groups: VecMap<GroupId, Allowance>,
}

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
    /// Records that `member` is copying a store that ends at `copied`. Its backlog starts after the copy.
    pub(super) fn note_copy(&self, member: u64, copied: Indexes) {
        self.0.lock().insert(member, MemberBacklog { copied, follows_copy: true, groups: VecMap::new() });
    }

    pub(super) fn forget_copy(&self, member: u64) {
        self.0.lock().remove(&member);
    }

    /// The raft index at which the last copy of `member` ends; 0 if there is none.
    pub fn copied(&self, member: u64, group: GroupId) -> u64 {
        self.0.lock().get(&member).and_then(|backlog| backlog.copied.get(&group).copied()).unwrap_or(0)
    }

    /// Records that `member` has caught up in `group`, so that its next backlog gets a new allowance.
    pub fn clear(&self, member: u64, group: GroupId) {
        if let Some(backlog) = self.0.lock().get_mut(&member) {
            backlog.groups.remove(&group);
            backlog.follows_copy &= !backlog.groups.is_empty();
        }
    }

    /// Records that `member` has the log of `group` up to raft index `has`, and lacks `bytes`. Returns the bytes
    /// beyond its allowance.
    pub fn excess(&self, member: u64, (group, term): (GroupId, u64), has: u64, bytes: u64) -> u64 {
        let (mut all, now) = (self.0.lock(), Instant::now());
        let new = || Allowance { term, bytes, grows_until: now + BURST, has: (has, now) };
        let backlog = all.entry(member).or_default();
        let allowance = backlog.groups.entry(group).or_insert_with(new);
        if allowance.term != term {
            *allowance = new();
        }
        if has > allowance.has.0 {
            allowance.has = (has, now);
        }
        let is_starting = backlog.follows_copy && now < allowance.grows_until;
        if now - allowance.has.1 >= STALL && !is_starting {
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
        backlogs.note_copy(1, Indexes::from([(0, 300)]));
        assert_eq!((backlogs.copied(1, 0), backlogs.excess(1, (0, 2), 300, 900)), (300, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_backlog_after_a_copy_may_stall_for_a_whole_burst() {
        for (has_caught_up, seconds, want, why) in [
            (false, 29, 0, "it opens its store"),
            (false, 30, 50, "it has never started"),
            (true, 10, 50, "its disk hangs later"),
        ] {
            let backlogs = Backlogs::default();
            backlogs.note_copy(1, Indexes::from([(0, 100)]));
            if has_caught_up {
                backlogs.clear(1, 0);
            }
            assert_eq!(backlogs.excess(1, (0, 1), 100, 50), 0, "{why}");
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(backlogs.excess(1, (0, 1), 100, 50), want, "{why}");
        }
    }
}
