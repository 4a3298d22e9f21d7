//! Delays the rebuild of a member that cannot keep up with the writes, so that it does not copy the store
//! continuously. Its peers determine the pause (`replica::rebuilds`).
//!
//! INVARIANT: a member does not pause while a quorum needs it.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::peers::RebuildPort;
use super::promises::Promises;
use super::sources::{Local, Sources};
use crate::types::is_majority;

/// How often the peers are surveyed during a pause.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);
/// A pause ends once the peers have applied nothing for this long. Either the writes have stopped, so that a
/// copy can succeed, or they wait for this member.
const QUIET: Duration = Duration::from_secs(10);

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
    let _ = timeout(pause, until_needed_or_quiet(port)).await;
    true
}

async fn until_needed_or_quiet(port: &RebuildPort) {
    let (old, mut newest, mut advanced_at) = (port.old(), None, Instant::now());
    while advanced_at.elapsed() < QUIET {
        sleep(SURVEY_INTERVAL).await;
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

/// Whether this member votes in a group whose running voters are no majority.
fn is_needed(sources: &Sources<'_>) -> bool {
    let (me, inventories) = (sources.me(), &sources.inventories);
    let is_running = |voter: u64| inventories.get(&voter).is_some_and(|it| it.is_running);
    let groups = inventories.values().flat_map(|it| it.groups.keys());
    let mut configs = groups.flat_map(|&group| Promises { me, group, inventories }.voters().configs);
    configs.any(|voters| voters.contains(&me) && !is_majority(&voters, is_running))
}
