//! Comparing: whether all members have the same.
//!
//! Now and then the leader makes a sum of its history (`engine::Digest`) and has the others make theirs, of the same revision. Who
//! differs from the majority is wrong: it is told, and gets a copy of what the others have (`repair`). If there is no
//! majority, nobody knows who is right: the alarm CORRUPT stops all writes, as in etcd.
//!
//! Sums of different compactions cannot be compared. That is for the next time.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::eval::Ask;
use crate::install::{Piece, Want};
use crate::repair::ask_within;
use crate::request::{Alarm, AlarmKind};
use crate::route::Router;
use crate::shared::{Counters, Shared};

/// Versions taken into a sum before other tasks have their turn.
const STEP_VERSIONS: usize = 1024;
/// How long a member may take to have the revision that is compared.
const BEHIND_MAX: Duration = Duration::from_secs(10);
/// How long a member may take for its sum.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Compares what members have, whenever this one leads, for as long as it lives.
pub(crate) async fn keep(router: Router, shard: usize) {
    let every = Duration::from_millis(router.shared.config.compare_ms);
    if every.is_zero() {
        return;
    }
    let comparing = async {
        loop {
            tokio::time::sleep(every).await;
            if router.group.leads_in().is_some()
                && let Err(error) = compare(&router, shard).await
            {
                tracing::debug!(%error, "members could not be compared");
            }
        }
    };
    tokio::select! {
        biased;
        () = router.shared.until_stopped() => {}
        () = comparing => {}
    }
}

async fn compare(router: &Router, shard: usize) -> Result<()> {
    let shared = &router.shared;
    let me = router.group.member();
    let all: Vec<u64> = shared.members().into_iter().map(|member| member.id).collect();
    let others: Vec<u64> = all.iter().copied().filter(|id| *id != me).collect();
    if others.is_empty() {
        return Ok(());
    }
    let revision = shared.engine.revision();
    let compacted = shared.engine.compacted();
    let want = Want::Digest { revision, compacted };
    let asked = join_all(others.iter().map(|other| ask_within(router, *other, &want, TIMEOUT)));
    let (own, asked) = tokio::join!(digest(shared, revision, compacted), asked);
    let mut sums = BTreeMap::from([(me, own?)]);
    sums.extend(others.into_iter().zip(asked).filter_map(|(id, answer)| match answer {
        Some(Piece::Digest(sum)) => Some((id, sum)),
        _ => None,
    }));
    let right = sums.values().find(|sum| sums.values().filter(|other| other == sum).count() > all.len() / 2);
    let Some(right) = right.copied() else {
        if sums.values().all(|sum| *sum == sums[&me]) {
            return Ok(());
        }
        tracing::error!(revision, ?sums, "members differ, and no majority has the same");
        for id in sums.keys().filter(|id| sums[id] != sums[&me]) {
            router.ask(Ask::AlarmRaise(Alarm { member: *id, kind: AlarmKind::Corrupt }), shard).await?;
        }
        return Ok(());
    };
    for (id, sum) in sums.into_iter().filter(|(_, sum)| *sum != right) {
        tracing::error!(member = %format_args!("{id:x}"), revision, sum, right, "a member differs from the others");
        Counters::add(&shared.counters.members_differ, 1);
        if id == me {
            shared.damaged.add_all();
        } else {
            ask_within(router, id, &Want::Renew, TIMEOUT).await;
        }
    }
    Ok(())
}

/// This member's sum of the history up to `revision`, after a compaction at `compacted`; waits until it has that.
///
/// # Errors
/// [`Error::Compacted`] if it was compacted elsewhere; [`Error::FutureRevision`] if it is too far behind; [`Error::Storage`].
pub(crate) async fn digest(shared: &Shared, revision: i64, compacted: i64) -> Result<u32> {
    let begun = Instant::now();
    while shared.engine.revision() < revision {
        if begun.elapsed() > BEHIND_MAX {
            return Err(Error::FutureRevision);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut digest = shared.engine.digest(revision)?;
    if digest.compacted() != compacted {
        return Err(Error::Compacted);
    }
    loop {
        if let Some(sum) = digest.step(STEP_VERSIONS)? {
            return Ok(sum);
        }
        tokio::task::yield_now().await;
    }
}
