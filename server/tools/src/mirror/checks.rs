//! Checks what equal histories do not show: that source and target are two clusters, that no other client
//! writes to the target, and that the source's writers have stopped.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use super::leases::Leases;
use super::{MirrorError, Result, source_error, target_error};
use crate::client::{ClientError, Failover};
use crate::follow::{FollowError, Follower};
use crate::leases::{are_expiries, list};
use crate::protocol::pb::etcdserverpb::RangeRequest;
use crate::util::clock;

/// How long the target may still apply the requests of an earlier mirror process.
const IN_FLIGHT_FOR: Duration = Duration::from_secs(5);
/// How often the target's revision is read.
const POLL_EVERY: Duration = Duration::from_secs(1);
const PROBE_TTL_SECONDS: i64 = 60;

/// Fails if source and target are the same cluster. Clusters with the same flags have the same ID, so this
/// grants a lease on the target and looks for it on the source. A lease without keys consumes no revision.
pub(super) async fn reject_same_cluster(source: &Failover, target: &Failover, leases: &Leases) -> Result<()> {
    if cluster_id(source).await.map_err(source_error)? != cluster_id(target).await.map_err(target_error)? {
        return Ok(());
    }
    let id = (clock::seed() >> 1).max(1).cast_signed();
    leases.grant(&[(id, PROBE_TTL_SECONDS)], target).await?;
    let (ids, _) = list(source).await.map_err(source_error)?;
    leases.revoke(&[id], 0, target).await.map_err(target_error)?;
    if ids.contains(&id) {
        let message = "it is the same cluster as the source; check --endpoints and --to";
        return Err(target_error(ClientError::Options(message.to_owned())));
    }
    Ok(())
}

/// Polls the target, and fails once it has a revision that no mirror has sent. The check does not use the
/// source, so even if the source is gone, the mirror stops renewing the leases of a target that clients now
/// write to.
pub(super) async fn reject_other_writers(
    target: Failover,
    confirmed: &watch::Sender<i64>,
    sent: &Cell<i64>,
) -> Result<Infallible> {
    sleep(IN_FLIGHT_FOR).await;
    let inherited = target.revision().await.map_err(target_error)?;
    loop {
        sleep(POLL_EVERY).await;
        let newest = target.revision().await.map_err(target_error)?;
        let known = inherited.max(sent.get()).max(*confirmed.borrow());
        if newest > known {
            return Err(MirrorError::Strayed { here: known + 1, there: newest + 1 });
        }
    }
}

/// Whether the source may have changes after `revision` other than lease expiries, which happen on the target
/// too.
pub(super) async fn is_written_since(source: &Failover, revision: i64) -> Result<bool> {
    let newest = source.revision().await.map_err(source_error)?;
    if newest == revision {
        return Ok(false);
    }
    let mut follower = Follower::start(source, revision, None)?;
    while follower.revision() < newest {
        let changes = match follower.next().await {
            Err(FollowError::Compacted(_)) => return Ok(true),
            changes => changes?,
        };
        if !are_expiries(source, &changes, revision).await.map_err(source_error)? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn cluster_id(cluster: &Failover) -> std::result::Result<u64, ClientError> {
    let no_key = RangeRequest { key: "\0".into(), count_only: true, ..RangeRequest::default() };
    Ok(cluster.range(no_key).await?.header.map_or(0, |header| header.cluster_id))
}
