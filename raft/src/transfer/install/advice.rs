//! Logs why a rebuild waits, with the steps that an operator can take in the cluster's present state.

use std::time::Duration;

use tokio::time::Instant;

use super::Failure;
use super::inventory::Inventories;
use super::promises::lost_quorums;
use super::sources::Sources;
use crate::types::Error;
use crate::types::sets::FIRST_SET;

/// The advice to the operator if no member has an intact copy of the data that a rebuild needs.
pub(super) const RESTORE: &str = "restore a backup, or recover the rest with `keelson salvage`";
/// How often a waiting rebuild logs the same reason again.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Rate-limits the messages that say why a rebuild is waiting. Holds the last message and when it was logged.
#[derive(Default)]
pub(super) struct WaitLog(Option<(String, Instant)>);

impl WaitLog {
    pub(super) fn report(&mut self, failure: &Failure, sources: &Sources<'_>) {
        let reason = failure.to_string();
        let advice = advice(failure, sources);
        let line = format!("{reason}{advice:?}");
        if self.0.as_ref().is_some_and(|(last, at)| *last == line && at.elapsed() < LOG_INTERVAL) {
            return;
        }
        if advice.is_none() || matches!(failure, Failure::Here(_)) {
            tracing::warn!(reason, advice, "failed to install a snapshot; retrying");
        } else {
            tracing::error!(reason, advice, "cannot rebuild the store yet");
        }
        self.0 = Some((line, Instant::now()));
    }
}

/// The advice for a failure; `None` if it resolves by itself.
fn advice(failure: &Failure, sources: &Sources<'_>) -> Option<String> {
    let (me, inventories, silent) = (sources.me(), &sources.inventories, &sources.silent);
    Some(match failure {
        Failure::Here(_) if inventories[&me].has_store => {
            "free disk space, or start the other members, so that one can verify this member's data"
                .to_owned()
        }
        Failure::Here(Error::NoSpace) => "free disk space, or enlarge the disk".to_owned(),
        Failure::Missing(_) if silent.is_empty() => RESTORE.to_owned(),
        Failure::Missing(_) => {
            format!(
                "start members {silent:x?}, which may have the data; if they are lost for good, {RESTORE}"
            )
        }
        Failure::Uncertain(_) if silent.is_empty() => without_quorum(inventories),
        Failure::Uncertain(_) if lost_quorums(me, inventories).is_some_and(|lost| lost.is_empty()) => {
            format!("start members {silent:x?}; if they are lost for good, use `etcdctl member remove`")
        }
        Failure::Uncertain(_) => format!(
            "start members {silent:x?}; if they are lost for good, the quorum is lost too: {}",
            without_quorum(inventories)
        ),
        Failure::Here(_) | Failure::There(_) | Failure::Interrupted | Failure::Moved | Failure::NewPeers => {
            return None;
        }
    })
}

fn without_quorum(inventories: &Inventories) -> String {
    let intact: Vec<_> = inventories.iter().filter(|(_, it)| it.is_running).map(|(id, _)| id).collect();
    if inventories.values().any(|it| it.set != FIRST_SET) {
        format!(
            "stop all members, and run `keelson recover` on one directory of each replica set; or {RESTORE}"
        )
    } else if intact.is_empty() {
        RESTORE.to_owned()
    } else {
        format!(
            "stop all members, keep their directories, and run `keelson recover` on one of members {intact:x?}; or {RESTORE}"
        )
    }
}
