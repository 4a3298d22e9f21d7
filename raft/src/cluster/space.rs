//! Raises and clears the NOSPACE alarm of this member.
//!
//! A leader raises the alarm when it rejects a write (see `leader::admission`). Beside that, each member
//! checks its own space: a follower that exceeds its quota raises the alarm in its own name. A full disk
//! raises it only if the cluster cannot go on without the member (see `disk_guard`). A standby never raises it.
//!
//! While its alarm is on, a member closes its log segment and flushes its memtable early after a compaction,
//! so that space is freed even if the quota is small. It clears the alarm once a tenth of the quota has been
//! free for some seconds. An alarm that an operator raised stays until it is disarmed. With several replica
//! sets, all members of the alarmed member's set free space in this way, because a set can receive ranges
//! only if its fullest member has room.

use std::sync::Arc;
use std::time::Duration;

use engine::{Engine, Saving};
use sorted::VecMap;
use tokio::time::Instant;

use super::router::Router;
use crate::consensus::GroupSet;
use crate::local::StoreConfig;
use crate::replica::{AppliedState, Availability, HOME_SHARD, size_for_quota};
use crate::types::Command;
use crate::types::request::{Alarm, AlarmKind};

/// Interval between checks of this member's space.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long the cause of a NOSPACE alarm must stay absent before the alarm is cleared, so that monitoring
/// sees the alarm and it does not flap. This is a duration rather than a number of checks, since a stalled
/// process or a slow commit delays the checks.
const CLEAR_AFTER: Duration = Duration::from_secs(5);

/// Raises and clears this member's NOSPACE alarm.
pub(crate) struct SpaceMonitor {
    pub(crate) config: Arc<StoreConfig>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) availability: Arc<Availability>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) router: Arc<Router>,
}

impl SpaceMonitor {
    /// Checks this member's space for ever.
    pub(crate) async fn run(&self) {
        // Held while space is freed early.
        let mut saving: Option<Saving> = None;
        let mut ended_at = 0;
        // An alarm from before the start need not wait, or a member that keeps restarting would block all
        // writes.
        let mut clear_at = self.is_alarm_on().then(Instant::now);
        let mut inactive = VecMap::new();
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            self.engine.tick();
            if self.availability.participation().is_withdrawn() {
                continue;
            }
            let (is_on, compacted) = (self.is_alarm_on(), self.applied.compacted());
            self.clear_for_inactive(&mut inactive).await;
            clear_at = (is_on && self.has_room()).then(|| clear_at.unwrap_or(Instant::now() + CLEAR_AFTER));
            let is_set_full = self.is_set_full();
            if !is_on {
                // The leader of the only group admits every write itself.
                let admits_all_writes =
                    self.groups.home.leads_in().is_some() && self.groups.others.is_empty();
                if !admits_all_writes && self.is_over_quota() {
                    self.raise_alarm().await;
                }
                if !is_set_full {
                    saving = None;
                    // Only an entry starts a flush. A compaction during the last one would otherwise free
                    // nothing until the next write.
                    if self.engine.wants_flush() && self.groups.home.status().leader != 0 {
                        let _ = self.router.submit(Command::Mark, HOME_SHARD).await;
                    }
                    continue;
                }
            }
            if saving.is_none() {
                saving = Some(self.engine.save_space());
                // Class `system` keeps writing, so no compaction is at the newest revision, and the later
                // history pins its segment. That must not be the segment with the data to be freed. A full
                // disk has no such writes, and no segment to spare.
                if !self.engine.is_short_of_space() {
                    self.engine.end_early();
                    // If it fails, the space is freed by a later compaction.
                    let _ = self.router.submit(Command::Mark, HOME_SHARD).await;
                }
            }
            if let Some(at) = clear_at {
                if at <= Instant::now() && self.clear_alarm().await {
                    clear_at = None;
                    tracing::info!("space is available again; cleared NOSPACE alarm");
                }
                if !is_set_full {
                    continue;
                }
            }
            if compacted > ended_at {
                ended_at = compacted;
                self.engine.end_early();
            }
            if self.engine.wants_flush() {
                // The entry starts the next segment, and the flush. If it fails, the next check retries.
                let _ = self.router.submit(Command::Mark, HOME_SHARD).await;
            }
        }
    }

    /// Raises this member's NOSPACE alarm, unless it is already active. If that fails, the caller's next
    /// check retries.
    pub(super) async fn raise_alarm(&self) {
        if !self.is_alarm_on() && !self.applied.is_standby(self.config.member.id) {
            let _ = self.router.submit(Command::Short(self.config.member.id), HOME_SHARD).await;
        }
    }

    /// Clears this member's alarm if only its full disk caused it, since the cluster continues without the
    /// member. If that fails, the leader clears it later.
    pub(super) async fn withdraw_alarm(&self) {
        if self.has_quota_left() && self.clear_alarm().await {
            tracing::info!("a majority of members has free space; cleared NOSPACE alarm");
        }
    }

    /// Clears this member's NOSPACE alarm, unless an operator raised it or automatic clearing is disabled.
    /// Returns whether it was cleared.
    async fn clear_alarm(&self) -> bool {
        let me = self.config.member.id;
        self.applied.out_of_space().contains(&me)
            && self.config.clears_alarms
            && self.clear_alarm_of(me).await
    }

    async fn clear_alarm_of(&self, member: u64) -> bool {
        self.router
            .submit(Command::AlarmClear(Alarm { member, kind: AlarmKind::NoSpace }), HOME_SHARD)
            .await
            .is_ok()
    }

    /// On a leader with free space, clears the alarms of members that are down: they write nothing, and a
    /// member that returns without space raises its alarm again. `inactive` records since when each such
    /// member has been down at every check.
    async fn clear_for_inactive(&self, inactive: &mut VecMap<u64, Instant>) {
        let home = &self.groups.home;
        if home.leads_in().is_none() || !self.config.clears_alarms || !self.has_room() {
            inactive.clear();
            return;
        }
        let is_down = |member: &u64| {
            *member != home.member() && home.progress(*member).is_some_and(|progress| !progress.is_active)
        };
        let down_since = |member: u64| (member, inactive.get(&member).copied().unwrap_or_else(Instant::now));
        *inactive = self.applied.out_of_space().into_iter().filter(is_down).map(down_since).collect();
        for (&member, _) in inactive.iter().filter(|(_, since)| since.elapsed() >= CLEAR_AFTER) {
            if self.clear_alarm_of(member).await {
                tracing::info!(member = %format_args!("{member:x}"), "member without free space is unavailable; cleared its NOSPACE alarm");
            }
        }
    }

    fn is_alarm_on(&self) -> bool {
        self.applied.alarms().contains(&Alarm { member: self.config.member.id, kind: AlarmKind::NoSpace })
    }

    /// Whether the cluster has several sets, and a member of this member's set has run out of space.
    fn is_set_full(&self) -> bool {
        let (placement, full) = (self.applied.placement(), self.applied.out_of_space());
        placement.sets.is_divided()
            && placement.members(placement.own_set).iter().any(|member| full.contains(member))
    }

    /// The backend quota in bytes; 0 for none.
    fn quota(&self) -> u64 {
        u64::try_from(self.config.quota_bytes).unwrap_or(0)
    }

    fn is_over_quota(&self) -> bool {
        self.quota() > 0 && size_for_quota(&self.engine) >= self.quota()
    }

    /// Whether a tenth of the quota is free.
    fn has_quota_left(&self) -> bool {
        let quota = self.quota();
        quota == 0 || self.engine.retained_bytes() < quota - quota / 10
    }

    fn has_room(&self) -> bool {
        self.has_quota_left() && !self.engine.is_short_of_space()
    }
}
