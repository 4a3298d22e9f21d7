//! The first phase of rebuilding a running member's store: it copies a raft snapshot (image) in the
//! background, while the member still serves clients.

use std::sync::Arc;

use super::consent::Verifiers;
use super::copy::Bases;
use super::plan::{Reach, reach_of};
use super::source::ImageSource;
use super::sources::Sources;
use super::{Attempt, Failure, PAUSE, failed, files, target};
use crate::local::COPY_SUFFIX;
use crate::local::identity::Identity;
use crate::types::Error;

/// Prepares the replacement of a running store. Returns whether a raft snapshot was copied; if not, the peers
/// have consented to discarding the store.
pub(in crate::transfer) async fn prepare(
    own: &ImageSource,
    identity: &Identity,
    sources: &Sources<'_>,
) -> Attempt<bool> {
    let engine = &own.engine;
    let margin = engine.options().log.reserve_bytes;
    let lacks = |bytes| {
        engine.is_short_of_space() || engine.disk().free_bytes().is_ok_and(|free| free < bytes + margin)
    };
    let until_full = async {
        let mut needed = engine.retained_bytes();
        while !lacks(std::mem::take(&mut needed)) {
            tokio::time::sleep(PAUSE).await;
        }
    };
    let failure = tokio::select! {
        biased;
        () = until_full => Failure::Here(Error::NoSpace),
        copied = copy(own, identity, sources) => match copied {
            Ok(()) => return Ok(true),
            Err(failure) => failure,
        },
    };
    let disk = Arc::clone(engine.disk());
    let removed = own.io().run(move || files::remove_store(&*disk, COPY_SUFFIX).map_err(failed)).await;
    removed.flatten().map_err(Failure::Here)?;
    let reach = reach_of(engine.log());
    if matches!(failure, Failure::Here(Error::NoSpace))
        && let Some(verifiers) = Verifiers::find(sources, &reach, &own.keeping.members())
        && verifiers.consent().await
    {
        return Ok(false);
    }
    sources.release().await;
    Err(failure)
}

async fn copy(own: &ImageSource, identity: &Identity, sources: &Sources<'_>) -> Attempt<()> {
    let (disk, options) = (own.engine.disk(), target::options_beside(own.engine.options()));
    // The old log has the entries after this.
    let purged = |group| Some((group, own.engine.log().bounds(group)?.purged));
    let floor: Reach = own.engine.log().groups().into_iter().filter_map(purged).collect();
    let (mut bases, mut failure) = (Bases::new(sources, identity), Failure::There(Error::NoLeader));
    while let Some(base) = bases.next().await {
        let copied = match base.and_then(|base| bases.check(&base, &floor).map(|()| base)) {
            Ok(base) => base.copy(sources, disk, &options, own.io()).await,
            Err(failure) => Err(failure),
        };
        let Err(next) = copied else { return Ok(()) };
        failure = failure.or_next(next)?;
    }
    Err(failure)
}
