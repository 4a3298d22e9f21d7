//! Replacing a corrupt store needs the consent of every other member of its replica set, so that it is never the last copy of anything.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::disk::Disk;
use engine::{Engine, Options};
use futures_util::future::join_all;

use super::join::{HOLD_INTERVAL, join_links};
use super::plan::{Plan, Reach};
use super::{Piece, Want};
use crate::consensus::StoredState;
use crate::local::Versions;
use crate::local::identity::Identity;
use crate::transport::{Lane, Links, kinds};
use crate::types::{Dialer, Result, codec};

/// Pause before the others are asked again whether they agree to a new store.
const PAUSE_WITHOUT_CONSENT: Duration = Duration::from_secs(1);

/// Has the store in `disk`, which cannot be opened for `reason`, made anew by [`super::join()`], once all other members agree: each
/// has everything that this one has. `false` if that is no way out: `reason` is no damage, the log is damaged too, or too few others
/// are there to keep what there is. Waits for as long as they do not agree; nothing is changed before.
///
/// # Errors
/// [`crate::Error::Storage`] if it cannot be written down.
pub async fn renew_damaged(
    disk: &Arc<dyn Disk>,
    options: &Options,
    identity: &Identity,
    dialer: Dialer,
    election_ms: u64,
    reason: &engine::Error,
) -> Result<bool> {
    if !matches!(reason, engine::Error::Corrupt { .. }) {
        return Ok(false);
    }
    let Ok(remains) = Engine::salvage(disk, options) else { return Ok(false) };
    let Ok(stored) = StoredState::open(remains.state.as_deref()) else { return Ok(false) };
    let mut members: Vec<_> = stored.home.members.values().cloned().collect();
    if members.is_empty() {
        members.clone_from(&identity.origin.members);
    }
    let me = identity.origin.member_id;
    let set = identity.stored_set(&**disk)?;
    let mut others: Vec<u64> = if stored.home.members.is_empty() && identity.origin.founds {
        identity
            .founding_sets()
            .filter(|(of, _)| *of == set)
            .flat_map(|(_, members)| members)
            .map(|member| member.id)
            .collect()
    } else {
        members.iter().map(|member| member.id).filter(|id| stored.home.sets.of_member(*id) == set).collect()
    };
    others.retain(|id| *id != me);
    if others.len() < 2 {
        return Ok(false);
    }
    let plan = Plan::keeping_to(&remains.log, members);
    let versions = Arc::new(Versions::open(&**disk, dialer.build())?);
    let links = join_links(identity, &plan, (dialer, versions), election_ms, Arc::default());
    tracing::error!(%reason, "failed to open the store; installing a snapshot once all peers agree");
    while !all_agree(&links, &others, &plan.reach).await {
        tokio::time::sleep(PAUSE_WITHOUT_CONSENT).await;
    }
    plan.store(&**disk)?;
    Ok(true)
}

/// Whether all of these members agree that this one gives its store up, which reaches so far, for a copy of theirs.
pub(crate) async fn all_agree(links: &Links, others: &[u64], reach: &Reach) -> bool {
    let want = codec::encode(&Want::Renewal { reach: reach.clone() });
    let ask = |other: &u64| {
        let (link, want) = (links.to(*other, Lane::Control), want.clone());
        async move { link.call(kinds::IMAGE, vec![want]).await }
    };
    let asked = tokio::time::timeout(HOLD_INTERVAL, join_all(others.iter().map(ask))).await;
    let agrees = |answer: Bytes| codec::decode::<Result<Piece>>(&answer) == Some(Ok(Piece::Held));
    asked.is_ok_and(|answers| answers.into_iter().all(|answer| answer.is_ok_and(agrees)))
}
