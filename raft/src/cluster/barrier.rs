//! Waits until other members have applied an entry of the home log.

use std::time::Duration;

use futures_util::future::join_all;

use super::leaders::ReachabilityProbe;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until each of `members` has applied the home log up to `index`, for an election timeout at most. The
/// entry is committed already, so a member that lags must not fail the request. A member that is unreachable,
/// or has withdrawn from replication because its disk is full, is skipped.
pub(crate) async fn until_applied_by(probe: &ReachabilityProbe, members: Vec<u64>, index: u64) {
    let limit = probe.links.silence;
    let wait = |member: u64| async move {
        let applied = async {
            while probe
                .remote(member, limit)
                .await
                .is_some_and(|peer| !peer.is_withdrawn() && peer.applied < index)
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(limit, applied).await.is_err() {
            tracing::warn!(member = %format_args!("{member:x}"), index, "timed out waiting for a member to apply an entry");
        }
    };
    join_all(members.into_iter().map(wait)).await;
}
