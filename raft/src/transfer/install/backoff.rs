//! Delays the rebuild of a member that cannot keep up with the writes, so that it does not copy the store
//! continuously. Its peers determine the pause (`replica::rebuilds`).
//!
//! INVARIANT: a member does not pause while a quorum needs it.

use tokio::time::{Instant, sleep, timeout};

use super::POLL_INTERVAL;
use super::peers::RebuildPort;
use super::promises::lost_quorums;
use super::sources::{Local, Sources};
use crate::replica::STALL;

/// Waits until this member, which has fallen behind the log, may copy the store. Returns whether it has paused,
/// which outdates `sources`.
pub(super) async fn back_off(port: &RebuildPort, sources: &Sources<'_>) -> bool {
    let pause = sources.backoff().await;
    if pause.is_zero() || is_needed(sources) {
        return false;
    }
    tracing::warn!(
        pause_ms = pause.as_millis(),
        "member cannot keep up with the writes; pausing before the next snapshot. Check its disk and network"
    );
    let _ = timeout(pause, until_needed(port, true)).await;
    true
}

/// Waits until a quorum needs this member or, if the wait `ends_with_writes`, until the peers have applied nothing
/// for a while. Either the writes have then stopped, so that a copy can succeed, or they wait for this member.
pub(super) async fn until_needed(port: &RebuildPort, ends_with_writes: bool) {
    let (old, mut newest, mut advanced_at) = (port.old(), None, Instant::now());
    while !ends_with_writes || advanced_at.elapsed() < STALL {
        sleep(POLL_INTERVAL).await;
        let sources = Sources::survey(&port.links, Local::Stopped(&old), &port.peers()).await;
        if is_needed(&sources) {
            return;
        }
        let applied = sources.inventories.values().filter_map(|it| it.applied).max();
        if applied > newest {
            (newest, advanced_at) = (applied, Instant::now());
        }
    }
}

/// Whether this member votes in a group whose running voters are no majority, while any member runs.
fn is_needed(sources: &Sources<'_>) -> bool {
    let (me, inventories) = (sources.me(), &sources.inventories);
    let lost = lost_quorums(me, inventories).unwrap_or_default();
    inventories.values().any(|it| it.is_running) && lost.iter().any(|voters| voters.contains(&me))
}
