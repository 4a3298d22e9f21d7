//! One round of a cohort: a request to each source whose feed has room. It knows nothing of watchers or
//! moves.

use std::sync::Arc;

use futures_util::future::{select_all, try_join_all};
use tokio::sync::Notify;

use super::feeds::{Feed, Feeds};
use super::gateway::Gateway;
use super::scans::Scan;
use super::wants::Wants;
use super::wire::{Subject, WatchRequest};
use crate::types::{Error, Result};

/// The parameters of a round, in which a cohort reads once from its source sets.
pub(super) struct Round {
    pub(super) feeds: Feeds,
    /// The cohort's number, if it is live.
    pub(super) cohort: Option<u64>,
    /// Bytes of changes that each feed may hold.
    pub(super) bytes_max: usize,
    /// Set if the round is a long poll, which requires empty feeds. The poll ends when a source has a change,
    /// or when `hurry` is notified.
    pub(super) hurry: Option<Arc<Notify>>,
}

impl Round {
    /// Reads from the sources, and returns the feeds once this member has applied their position.
    ///
    /// # Errors
    /// As [`Gateway::ask`].
    pub(super) async fn run(self, gateway: &Gateway) -> Result<Feeds> {
        let sources = &gateway.sources;
        let Round { mut feeds, cohort, bytes_max, hurry } = self;
        if !sources.applied.event_holders().knows(feeds.after + 1) {
            return Err(Error::Compacted);
        }
        let request = |feed: &Feed, revision: i64, waits| {
            let (set, after, bytes_max) = (feed.set, feed.position, feed.room(bytes_max));
            let (revision, wants) = (revision.max(after), Arc::clone(&feeds.wants));
            async move {
                let Some(cohort) = cohort else {
                    return gateway.scans.read(set, Scan { after, revision, wants, bytes_max }).await;
                };
                let (wants, subject) = (Wants::clone(&wants), Subject::Changes { after, cohort, waits });
                gateway.ask(set, WatchRequest { revision, wants, bytes_max, subject }).await
            }
        };
        let mut revision = sources.engine.revision();
        if let Some(hurry) = hurry {
            let polls = select_all(feeds.all.iter().map(|feed| Box::pin(request(feed, revision, true))));
            revision = tokio::select! {
                biased;
                (response, at, _) = polls => {
                    feeds.all[at].add(response?);
                    feeds.all[at].position
                }
                () = hurry.notified() => sources.engine.revision(),
            };
        } else if !feeds.is_empty() {
            // The changes that are left may be ahead of this member.
            revision = revision.max(feeds.after + 1);
        }
        let behind = feeds.all.iter_mut().filter(|feed| feed.position < revision && feed.room(bytes_max) > 0);
        let requests = behind.map(|feed| {
            let response = request(feed, revision, false);
            async move { response.await.map(|response| feed.add(response)) }
        });
        try_join_all(requests).await?;
        sources.tail.until(feeds.position()).await;
        Ok(feeds)
    }
}
