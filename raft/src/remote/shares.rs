//! Fetches the other replica sets' usage (share) of each prefix quota into this member's
//! [`crate::replica::Usage`].
//!
//! Every member fetches all shares once per election timeout. A leader also fetches the shares of the quotas
//! that limit its writes, whenever it has applied an entry. Each set is polled by a separate loop, and no
//! write waits for a fetch, so an unavailable set delays nothing. Its last reported usage stays in effect.

use std::time::Duration;

use engine::KeyRange;
use futures_util::future::{join, join_all, pending};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Page, Remote};
use crate::replica::{Share, keys_under};
use crate::transport::kinds;
use crate::types::policy::QuotaUsage;
use crate::types::sets::{SentRow, SetId};
use crate::types::{Boxed, Result, boxed, codec};

/// The minimum time between two of a leader's requests to one set.
const PAUSE: Duration = Duration::from_millis(10);

/// A request for another set's usage of prefix quotas. The order of the fields is their encoding.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SharesRequest {
    /// The sender's applied revision. `epoch` and `index` are its applied placement epoch and home raft
    /// index.
    revision: i64,
    epoch: u32,
    index: u64,
    prefixes: Vec<String>,
}

impl Remote {
    /// Polls the other sets' usage of prefix quotas, for ever. `leads`: whether this member leads any group.
    pub(crate) async fn follow_shares(&self, leads: impl Fn() -> bool) {
        let mut members = self.applied.subscribe_members();
        loop {
            let following = join_all(self.other_sets().into_iter().map(|set| self.follow_set(set, &leads)));
            tokio::select! {
                biased;
                changed = members.changed() => changed.expect("the applied state has the sender"),
                _ = join(following, pending::<()>()) => {}
            }
        }
    }

    /// Fetches all other sets' usage of prefix quotas now. It takes two election timeouts at most.
    pub(crate) fn refresh_shares(&self) -> Boxed<'_, ()> {
        boxed(async move {
            join_all(self.other_sets().into_iter().map(|set| self.refresh(set, self.usage.prefixes_in(set))))
                .await;
        })
    }

    /// Fetches and records a set's usage of the quotas on `prefixes`, at least as recent as this member's
    /// state.
    ///
    /// # Errors
    /// [`crate::Error::SetUnavailable`].
    pub(crate) async fn fetch_shares(&self, set: SetId, prefixes: Vec<String>) -> Result<()> {
        if prefixes.is_empty() {
            return Ok(());
        }
        let (revision, epoch) = (self.engine.revision(), self.applied.placement().sets.epoch);
        let request = SharesRequest { revision, epoch, index: self.applied.index(), prefixes };
        let (_, shares): (_, Vec<_>) = self.call(set, kinds::QUOTA_SHARES, codec::encode(&request)).await?;
        self.usage.set_shares(set, &request.prefixes, &shares);
        Ok(())
    }

    /// Serves a peer's request for this set's usage of prefix quotas. `None` if this member is behind.
    pub(crate) async fn serve_shares(&self, request: SharesRequest) -> Option<Vec<Option<Share>>> {
        let SharesRequest { revision, epoch, index, prefixes } = request;
        let read =
            || self.usage.own_shares(&prefixes, self.engine.revision(), self.applied.placement().sets.epoch);
        let current = async {
            self.applied.until_at(&self.engine, revision, epoch).await;
            let shares = read();
            if shares.iter().all(Option::is_some) {
                return shares;
            }
            // A new policy takes no revision.
            self.applied.until_index(index).await;
            read()
        };
        timeout(self.election / 2, current).await.ok()
    }

    /// Adds the other replica sets' keys under the quota's prefix to `usage`. Scans the keys, so the quota
    /// need not be in the policy. Marks `usage` as inexact if a set fails.
    pub(crate) async fn count_other_sets(&self, usage: &mut QuotaUsage) {
        let placement = self.applied.placement();
        for (keys, set) in placement.holders(&keys_under(&usage.quota.prefix), self.engine.revision()) {
            if set != placement.own_set {
                let is_counted = !self.is_unavailable(set)
                    && self.unless_lost(&[set], self.count_into(keys, usage)).await.is_ok();
                usage.is_exact &= is_counted;
            }
        }
    }

    async fn count_into(&self, keys: KeyRange, usage: &mut QuotaUsage) -> Result<()> {
        let mut rest = Some(keys);
        while let Some(keys) = rest {
            let page = self.at_newest(|revision| self.page(&keys, revision, Page::of_keys(Page::KEYS_MAX)));
            let rows;
            (rows, rest) = page.await?.answer;
            usage.keys += rows.len() as u64;
            usage.bytes += rows.iter().map(SentRow::size).sum::<usize>() as u64;
        }
        Ok(())
    }

    async fn follow_set(&self, set: SetId, leads: &impl Fn() -> bool) {
        loop {
            self.refresh(set, self.usage.prefixes_in(set)).await;
            let all_due = Instant::now() + self.election;
            while Instant::now() < all_due {
                let contended = if leads() { self.usage.contended_prefixes_in(set) } else { Vec::new() };
                if contended.is_empty() {
                    sleep(self.election / 10).await;
                    continue;
                }
                let index = self.applied.index();
                self.refresh(set, contended).await;
                sleep(PAUSE).await;
                let _ = timeout_at(all_due, self.applied.until_index(index + 1)).await;
            }
        }
    }

    async fn refresh(&self, set: SetId, prefixes: Vec<String>) {
        // This allows for one member to time out.
        if timeout(2 * self.election, self.fetch_shares(set, prefixes.clone())).await != Ok(Ok(())) {
            self.usage.set_shares(set, &prefixes, &[]);
        }
    }

    fn other_sets(&self) -> Vec<SetId> {
        let placement = self.applied.placement();
        placement.sets.ids().filter(|set| *set != placement.own_set).collect()
    }
}
