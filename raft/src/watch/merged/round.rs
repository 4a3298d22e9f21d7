//! One round of a cohort: a response from each of its sources, merged. It knows nothing of watchers or moves.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{select_all, try_join_all};
use tokio::sync::Notify;

use super::wants::Wants;
use super::wire::{End, Subject, WatchRequest, WatchResponse};
use crate::state::KeyChange;
use crate::types::sets::SetId;
use crate::types::{Error, Result};
use crate::watch::sources::Sources;

/// What a round reads.
pub(super) struct Round {
    pub(super) sets: Arc<[SetId]>,
    pub(super) wants: Arc<Wants>,
    /// The cohort's number and position.
    pub(super) cohort: u64,
    pub(super) after: i64,
    pub(super) bytes_max: usize,
    /// If set, the round waits until a source has a change, or this is notified.
    pub(super) hurry: Option<Arc<Notify>>,
}

/// What it has read.
pub(super) struct Merged {
    /// The changes up to `last`, in order.
    pub(super) changes: Vec<KeyChange>,
    /// This member has applied it.
    pub(super) last: i64,
    /// Set if revision `last` is not among the changes, and must be read in pages: the lowest and the highest key that may be in it.
    pub(super) large: Option<(Bytes, Bytes)>,
}

impl Round {
    /// # Errors
    /// As [`Sources::ask`].
    pub(super) async fn run(&self, sources: &Sources) -> Result<Merged> {
        if !sources.applied.event_holders().knows(self.after + 1) {
            return Err(Error::Compacted);
        }
        let ask = |set, revision, waits| {
            let subject = Subject::Changes { after: self.after, cohort: self.cohort, waits };
            let wants = Wants::clone(&self.wants);
            sources.ask(set, WatchRequest { revision, wants, bytes_max: self.bytes_max, subject })
        };
        let (mut sets, mut responses) = (self.sets.to_vec(), Vec::new());
        if let Some(hurry) = &self.hurry {
            let revision = sources.engine.revision();
            let polls = select_all(sets.iter().map(|set| Box::pin(ask(*set, revision, true))));
            tokio::select! {
                biased;
                (response, at, _) = polls => {
                    sets.remove(at);
                    responses.push(response?);
                }
                () = hurry.notified() => {}
            }
        }
        let revision = responses.first().map_or_else(|| sources.engine.revision(), position);
        responses.extend(try_join_all(sets.into_iter().map(|set| ask(set, revision, false))).await?);
        let merged = merge(responses);
        sources.tail.until(merged.last).await;
        Ok(merged)
    }
}

impl Merged {
    /// Drops the revisions above `last`.
    pub(super) fn truncate(&mut self, last: i64) {
        if last < self.last {
            (self.last, self.large) = (last, None);
        }
        let whole = self.last_whole();
        self.changes.truncate(self.changes.partition_point(|change| change.revision <= whole));
    }

    /// The last revision whose changes are all here.
    pub(super) fn last_whole(&self) -> i64 {
        self.last - i64::from(self.large.is_some())
    }
}

fn position(response: &WatchResponse) -> i64 {
    match response.end {
        End::At(revision) | End::Large(revision, _) => revision,
        ref end => unreachable!("{end:?} does not end a response with whole revisions"),
    }
}

fn merge(responses: Vec<WatchResponse>) -> Merged {
    let last = responses.iter().map(position).min().expect("every key has a holder");
    let (mut changes, mut bounds, mut is_large) = (Vec::new(), Vec::new(), false);
    for response in responses {
        changes.extend(response.changes);
        if let End::Large(revision, (lowest, highest)) = response.end
            && revision == last
        {
            is_large = true;
            bounds.extend([lowest, highest]);
        }
    }
    changes.sort_by_key(|change| (change.revision, change.sub));
    // The other sources may have small shares of a large revision.
    let shares = changes.iter().filter(|change| is_large && change.revision == last);
    bounds.extend(shares.map(|change| change.key.clone()));
    let large = bounds.iter().min().cloned().zip(bounds.iter().max().cloned());
    let mut merged = Merged { changes, last, large };
    merged.truncate(last);
    merged
}
