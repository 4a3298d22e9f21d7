//! How the home group's leader raises the cluster version to the lowest maximum of all members.
//!
//! 1. Every member, also a learner, must be connected and have announced a higher maximum. One that is not counts as too old.
//! 2. Each is asked to mark its directory ([`wire::PREPARE_VERSION`]). An announcement alone is no promise: the member could be
//!    restarted with an older binary a moment later.
//! 3. The evaluator proposes the note, unless a member was added meanwhile.
//!
//! Every step can be repeated, so a new leader simply starts over. If an attempt ends between 2 and 3, the cluster goes on at its old
//! version, with any binary on the members that are not marked.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};

use super::FormatVersion;
use crate::error::{Error, Result};
use crate::eval::Ask;
use crate::members;
use crate::peer::Lane;
use crate::route::Router;
use crate::shared::Shared;
use crate::wire;

/// Pause after an attempt that failed.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Logs the cluster version, and raises it whenever this member leads, until the store stops.
pub(crate) async fn keep(router: Router, shard: usize) {
    tokio::select! {
        biased;
        () = router.shared.until_stopped() => {}
        _ = join(log_changes(&router.shared), raise(&router, shard)) => {}
    }
}

async fn log_changes(shared: &Shared) {
    let mut cluster = shared.versions.subscribe();
    loop {
        let cluster_version = cluster.borrow_and_update().number();
        tracing::info!(cluster_version, "cluster version in use");
        if cluster.changed().await.is_err() {
            return;
        }
    }
}

async fn raise(router: &Router, shard: usize) {
    let versions = &router.shared.versions;
    let mut group = router.group.clone();
    while !versions.allows(versions.build().max_version()) {
        group.until_leader().await;
        let pause = match try_raise(router, shard).await {
            // The next leader goes on.
            Ok(()) | Err(Error::NoLeader | Error::LeaderChanged | Error::Stopped) => {
                Duration::from_millis(router.shared.config.heartbeat_ms)
            }
            Err(error) => {
                tracing::warn!(%error, "failed to raise the cluster version; retrying");
                RETRY_AFTER
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// Raises the cluster version if this member leads and all members allow a higher one; otherwise does nothing.
///
/// # Errors
/// [`Error::Version`] if a member did not mark its directory; those of the evaluator.
pub(crate) async fn try_raise(router: &Router, shard: usize) -> Result<()> {
    if next_version(router).is_none() {
        return Ok(());
    }
    // Marks cannot be taken back, so they are not based on an outdated list of members.
    router.group.confirm().await?;
    let Some((version, members)) = next_version(router) else { return Ok(()) };
    let marks = members.iter().map(|&member| async move {
        let marked = request_mark(router, member, version).await;
        marked.map_err(|error| {
            Error::Version(format!("member {member:x} is not prepared for version {version}: {error}"))
        })
    });
    join_all(marks).await.into_iter().collect::<Result<()>>()?;
    router.ask_here(Ask::RaiseVersion { version, prepared: members }, shard).await.map(drop)
}

/// The version to raise the cluster to, if there is one, and all members that receive entries of any group.
fn next_version(router: &Router) -> Option<(FormatVersion, BTreeSet<u64>)> {
    let (versions, me) = (&router.shared.versions, router.group.member());
    let mut members: BTreeSet<u64> = router.shared.state.lock().members.keys().copied().collect();
    if !members.contains(&me) {
        return None;
    }
    members.extend(members::groups(router).iter().flat_map(|group| group.configuration().members()));
    let mut version = versions.build().max_version();
    for &member in members.iter().filter(|member| **member != me) {
        router.links.connected_since(member)?;
        version = version.min(versions.build_of(member)?.max_version());
    }
    (!versions.allows(version)).then_some((version, members))
}

async fn request_mark(router: &Router, member: u64, version: FormatVersion) -> Result<()> {
    if member == router.group.member() {
        return prepare(&router.shared, version);
    }
    let link = router.links.to(member, Lane::Control);
    let time = Duration::from_millis(router.shared.config.request_ms());
    let response =
        tokio::time::timeout(time, link.call(wire::PREPARE_VERSION, vec![wire::encode(&version)])).await;
    let response = response.ok().and_then(|response| wire::decode(&response.ok()?));
    response.unwrap_or(Err(Error::Timeout))
}

/// Marks this member's directory for a leader that is about to raise the cluster version. Syncs the disk.
///
/// # Errors
/// [`Error::Version`] if this member does not allow `version`; [`Error::Storage`].
pub(crate) fn prepare(shared: &Shared, version: FormatVersion) -> Result<()> {
    shared.versions.mark(&**shared.engine.disk(), &shared.config.identity, version)
}
