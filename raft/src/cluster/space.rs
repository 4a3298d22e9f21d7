//! A member's space: when it is short, when it is back, and giving back all of it at once.
//!
//! Who asks for more than the leader has, is refused by its evaluator, which raises the alarm NOSPACE. Here each member looks
//! after its own: a follower whose quota is used up raises the alarm in its own name, and the leader obeys; a full disk raises it only
//! if the cluster cannot go on without the member (see `disk_guard`). A member whose alarm is on ends log segment and memtable early
//! after a compaction, so that even a small quota comes free, and clears the alarm once a tenth of the quota has been free for some
//! seconds. An alarm that an operator raised stays until it is disarmed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine::Saving;

use crate::error::Result;
use crate::eval::Ask;
use crate::request::{Alarm, AlarmKind};
use crate::route::Router;
use crate::shared::Shared;

/// How often a member looks after its space.
const EVERY: Duration = Duration::from_secs(1);
/// Consecutive checks that must find the cause of an alarm gone, so that monitoring sees the alarm and it does not flap.
const CHECKS_BEFORE_CLEARING: u32 = 6;
/// How long to wait for a flush before it is asked for again.
const FLUSH_WAIT: Duration = Duration::from_millis(200);
/// How long to wait until all voters are known to have the log.
const FLOOR_WAIT: Duration = Duration::from_secs(2);
/// Rounds of background work without anything to do, after which all is given back that can be.
const RESTS: u64 = 4;

/// Whether the quota is used up.
fn is_over_quota(shared: &Shared) -> bool {
    let quota = u64::try_from(shared.config.quota_bytes).unwrap_or(0);
    quota > 0 && shared.engine.db_size_bytes() >= quota
}

/// Whether a tenth of the quota is free.
fn has_quota_left(shared: &Shared) -> bool {
    let quota = u64::try_from(shared.config.quota_bytes).unwrap_or(0);
    quota == 0 || shared.engine.db_size_bytes() < quota - quota / 10
}

/// Whether a tenth of the quota is free, and the disk has room.
fn has_room(shared: &Shared) -> bool {
    has_quota_left(shared) && !shared.engine.is_short_of_space()
}

fn own_alarm(shared: &Shared) -> Alarm {
    Alarm { member: shared.config.member.id, kind: AlarmKind::NoSpace }
}

/// Looks after the space of this member for as long as it lives.
pub(crate) async fn keep(shared: Arc<Shared>, router: Router, shard: usize) {
    let alarm = own_alarm(&shared);
    // Held while there is too little.
    let mut saving: Option<Saving> = None;
    let (mut ended_at, mut checks_with_room) = (0, 0);
    let mut absent = BTreeMap::new();
    while !shared.stopping.load(Ordering::SeqCst) {
        tokio::time::sleep(EVERY).await;
        if shared.availability.participation().is_withdrawn() {
            continue;
        }
        let (is_on, compacted) = {
            let state = shared.state.lock();
            (state.alarms.contains(&alarm), state.compacted)
        };
        clear_for_absent(&router, shard, &mut absent).await;
        checks_with_room = if is_on && has_room(&shared) { checks_with_room + 1 } else { 0 };
        if !is_on {
            saving = None;
            // The home leader looks before each put of its own; of others, and of a follower's space, it must be told.
            let looks_before_puts = router.group.leads_in().is_some() && shared.others.is_empty();
            if !looks_before_puts && is_over_quota(&shared) {
                raise_alarm(&router, shard).await;
            }
            continue;
        }
        saving.get_or_insert_with(|| shared.engine.save_space());
        if checks_with_room > 0 {
            if checks_with_room >= CHECKS_BEFORE_CLEARING && clear_alarm(&router, shard).await {
                checks_with_room = 0;
                tracing::info!("there is space again: alarm cleared");
            }
            continue;
        }
        if compacted > ended_at {
            ended_at = compacted;
            shared.engine.end_early();
        }
        if shared.engine.wants_flush() {
            // An entry, with which the next segment begins, and the flush. If it fails, the next look tries again.
            let _ = router.ask(Ask::Mark, shard).await;
        }
    }
}

/// Raises this member's alarm, unless it is on. If that fails, the caller's next check retries.
pub(crate) async fn raise_alarm(router: &Router, shard: usize) {
    let alarm = own_alarm(&router.shared);
    let is_on = router.shared.state.lock().alarms.contains(&alarm);
    if !is_on {
        let _ = router.ask(Ask::Short(alarm.member), shard).await;
    }
}

/// Clears this member's alarm if only its disk is to blame: the cluster goes on without it. If that fails, the leader clears it later.
pub(crate) async fn withdraw_alarm(router: &Router, shard: usize) {
    if has_quota_left(&router.shared) && clear_alarm(router, shard).await {
        tracing::info!("a majority of members has free space: alarm cleared");
    }
}

/// Clears this member's alarm if it may end by itself; whether it did.
async fn clear_alarm(router: &Router, shard: usize) -> bool {
    let alarm = own_alarm(&router.shared);
    let is_automatic = router.shared.state.lock().short.contains(&alarm.member);
    is_automatic
        && router.shared.config.clears_alarms
        && router.ask(Ask::AlarmClear(alarm), shard).await.is_ok()
}

/// Clears the alarms of other members that are down, if this one leads and has room: nothing is written there, and a member that comes back
/// without space reports it again. `absent` counts the checks in a row at which each was down.
async fn clear_for_absent(router: &Router, shard: usize, absent: &mut BTreeMap<u64, u32>) {
    let shared = &router.shared;
    if router.group.leads_in().is_none() || !shared.config.clears_alarms || !has_room(shared) {
        absent.clear();
        return;
    }
    let is_down = |member: &&u64| {
        **member != router.group.member()
            && router.group.progress(**member).is_some_and(|progress| !progress.answers)
    };
    let short = shared.state.lock().short.clone();
    let counted = |member: &u64| (*member, absent.get(member).map_or(1, |checks| checks + 1));
    *absent = short.iter().filter(is_down).map(counted).collect();
    for (&member, _) in absent.iter().filter(|(_, checks)| **checks >= CHECKS_BEFORE_CLEARING) {
        let alarm = Alarm { member, kind: AlarmKind::NoSpace };
        if router.ask(Ask::AlarmClear(alarm), shard).await.is_ok() {
            tracing::info!(member = %format_args!("{member:x}"), "a member without space is away: alarm cleared");
        }
    }
}

/// Gives back all space of this member that nobody needs, and answers when that is done.
///
/// # Errors
/// As [`flush`].
pub(crate) async fn give_back(shared: &Shared, router: &Router, shard: usize) -> Result<()> {
    let _saving = shared.engine.save_space();
    let mut rests = shared.rests.subscribe();
    let applied = flush(shared, router, shard).await?;
    if !shared.leads_alone.load(Ordering::SeqCst) {
        // The log goes once all voters are known to have it; one that is away is not waited for.
        let mut floor = shared.log_floor.subscribe();
        let _ = tokio::time::timeout(FLOOR_WAIT, floor.wait_for(|floor| *floor >= applied)).await;
    }
    let begun = *rests.borrow_and_update();
    let _ = rests.wait_for(|rests| *rests >= begun + RESTS).await;
    Ok(())
}

/// Writes all that is applied to the tables; gives the raft index up to which that holds at least. That needs nobody else. What this
/// member has of the log's newest segment ends with it, if anybody leads.
///
/// # Errors
/// [`crate::Error::Storage`] if the store has ended.
pub(crate) async fn flush(shared: &Shared, router: &Router, shard: usize) -> Result<u64> {
    let mut flushed = shared.flushed.subscribe();
    shared.engine.end_early();
    // The next segment begins with an entry.
    if router.group.status().leader != 0
        && let Err(error) = router.ask(Ask::Mark, shard).await
    {
        tracing::debug!(%error, "the log's segment has not ended");
    }
    let applied = *shared.applied.borrow();
    while *flushed.borrow_and_update() < applied {
        // Not before the flush under way has ended.
        router.group.freeze().await?;
        let _ = tokio::time::timeout(FLUSH_WAIT, flushed.changed()).await;
    }
    Ok(applied)
}
