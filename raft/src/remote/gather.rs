//! Reads keys from the replica sets that store them (their holders), at a revision that this member has
//! applied.
//!
//! Every function fails with [`Error::Compacted`], [`Error::SetUnavailable`], or [`Error::Storage`] from this
//! member's own index. [`Error::Timeout`] means that this member lags behind a holder.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use engine::{Direction, KeyRange};
use futures_util::future::try_join_all;
use sorted::VecMap;

use super::Remote;
use super::query::{Found, Page, Query, Subject};
use crate::eval::{Fetched, Need, Needs};
use crate::state::Placement;
use crate::transport::kinds;
use crate::types::request::At;
use crate::types::sets::{SentRow, SetId};
use crate::types::{Boxed, Error, Result, boxed, codec};

impl Remote {
    /// Runs `read` at the newest revision. While it reports missing data, fetches that data and runs it
    /// again. The second argument of `read` is the compaction revision at the moment when the read revision
    /// was chosen.
    pub(crate) async fn evaluate<T>(
        &self,
        mut read: impl FnMut(&Fetched, i64) -> Result<T>,
    ) -> Result<At<T>> {
        'newest: loop {
            // The state may be a moment ahead of the index.
            let (compacted, revision) = (self.applied.compacted(), self.engine.revision());
            let mut view = Fetched::new(revision, self.response_bytes_max);
            loop {
                let result = read(&view, compacted.min(revision));
                let Some(needs) = view.take_needs() else {
                    return result.map(|answer| At { revision, answer });
                };
                if !self.fetch(&mut view, &needs, revision).await? {
                    continue 'newest;
                }
            }
        }
    }

    /// Fetches `needs` into a view of locked keys, which cannot change at any later revision. After a
    /// compaction some data may be omitted: the next evaluation then requests it again, or rejects its
    /// revision.
    pub(crate) async fn fetch_locked(&self, view: &mut Fetched, needs: &Needs) -> Result<()> {
        // A past revision may be held by a set in which nothing is locked.
        let (placement, mut past) = (self.applied.placement(), BTreeSet::new());
        for (when, keys) in &needs.keys {
            past.extend(keys.iter().filter_map(|key| Some(placement.holder(key, (*when)?))));
        }
        for (when, keys, need) in &needs.ranges {
            match (*when, need) {
                (Some(when), Need::Changed) => past.extend(placement.holders_since(keys, when)),
                (Some(when), _) => past.extend(placement.holders(keys, when).into_iter().map(|(_, set)| set)),
                (None, _) => {}
            }
        }
        self.unless_lost(&Vec::from_iter(past), self.fetch(view, needs, self.engine.revision()))
            .await
            .map(drop)
    }

    /// Runs `read` at the newest revision, and retries at a later revision if a compaction overtakes it.
    pub(crate) async fn at_newest<T, F>(&self, read: impl Fn(i64) -> F) -> Result<At<T>>
    where
        F: Future<Output = Result<T>>,
    {
        loop {
            let revision = self.engine.revision();
            match read(revision).await {
                Err(Error::Compacted) => self.catch_up(revision + 1, 0).await?,
                result => return result.map(|answer| At { revision, answer }),
            }
        }
    }

    /// Counts `keys` at `revision`, with one query to each set that holds some of them.
    pub(crate) fn count<'a>(&'a self, keys: &'a KeyRange, revision: i64) -> Boxed<'a, Result<i64>> {
        boxed(async move {
            'placement: loop {
                let placement = self.placement_at(revision)?;
                let sets: BTreeSet<SetId> =
                    placement.holders(keys, revision).into_iter().map(|(_, set)| set).collect();
                let ask = |set| self.query(set, revision, placement.sets.epoch, Subject::Count(keys.clone()));
                let mut sum = 0;
                for found in try_join_all(sets.into_iter().map(ask)).await? {
                    let Some(Found::Count(count)) = found else { continue 'placement };
                    sum += count;
                }
                return Ok(sum);
            }
        })
    }

    /// Fetches the first page of rows in `keys`, from a single replica set. Also returns the key range that
    /// is still unread, which may be `Some` even if the page is empty.
    pub(crate) async fn page(
        &self,
        keys: &KeyRange,
        revision: i64,
        page: Page,
    ) -> Result<(Vec<SentRow>, Option<KeyRange>)> {
        loop {
            let placement = self.placement_at(revision)?;
            let mut parts = placement.holders(keys, revision).into_iter();
            let Some((part, set)) = (if page.is_descending { parts.next_back() } else { parts.next() })
            else {
                return Ok((Vec::new(), None));
            };
            let found =
                self.query(set, revision, placement.sets.epoch, Subject::Rows(part.clone(), page)).await?;
            let Some(Found::Rows(rows, may_go_on)) = found else { continue };
            let rest = match (rows.last().filter(|_| may_go_on), page.is_descending) {
                (Some(last), false) => Some(keys.after(&last.key, Direction::Forward)),
                (Some(last), true) => Some(keys.after(&last.key, Direction::Backward)),
                (None, false) => part.end.map(|start| KeyRange { start, end: keys.end.clone() }),
                (None, true) => Some(KeyRange { start: keys.start.clone(), end: Some(part.start) }),
            };
            return Ok((rows, rest.filter(|rest| !rest.is_empty())));
        }
    }

    /// The current placement, for looking up holders at `revision`. Fails if `revision` is compacted, since
    /// its moves may be forgotten.
    pub(crate) fn placement_at(&self, revision: i64) -> Result<Arc<Placement>> {
        // The engine is compacted before the placement forgets moves.
        let placement = self.applied.placement();
        if revision < self.engine.compacted() { Err(Error::Compacted) } else { Ok(placement) }
    }

    /// Waits until this member has applied `revision` and the placement epoch `epoch`.
    pub(crate) async fn catch_up(&self, revision: i64, epoch: u32) -> Result<()> {
        let applied = self.applied.until_at(&self.engine, revision, epoch);
        tokio::time::timeout(self.patience, applied).await.map_err(|_| Error::Timeout)
    }

    /// Fetches `needs` into `view`. Returns `false` if a needed revision has been compacted; this member has
    /// then applied that compaction.
    ///
    /// A compacted revision is not yet an error: `needs` came from evaluating the request on incomplete data,
    /// so the real branch may never read that revision.
    fn fetch<'a>(&'a self, view: &'a mut Fetched, needs: &'a Needs, now: i64) -> Boxed<'a, Result<bool>> {
        boxed(async move {
            let mut at = None;
            let fetched = async {
                for (when, keys) in &needs.keys {
                    at = *when;
                    for (key, row) in self.get(keys, when.unwrap_or(now)).await? {
                        view.add_key(*when, key, row);
                    }
                }
                for (when, keys, need) in &needs.ranges {
                    at = *when;
                    let revision = when.unwrap_or(now);
                    match *need {
                        Need::Count => view.add_count(*when, keys, self.count(keys, revision).await?),
                        Need::Changed => match self.has_changed(keys, revision, now).await {
                            changed @ (Ok(_) | Err(Error::Compacted)) => {
                                view.add_changed(*when, keys, changed)
                            }
                            Err(error) => return Err(error),
                        },
                        Need::Rows(limit) => {
                            view.add_rows(*when, keys, limit, &self.first_rows(keys, revision, limit).await?)
                        }
                    }
                }
                Ok(())
            };
            match fetched.await {
                Err(Error::Compacted) => {
                    let least = at.unwrap_or(now) + 1;
                    let applied = self.applied.until_compacted(least);
                    tokio::time::timeout(self.patience, applied).await.map_err(|_| Error::Timeout)?;
                    self.catch_up(least, 0).await.map(|()| false)
                }
                fetched => fetched.map(|()| true),
            }
        })
    }

    async fn get(&self, keys: &BTreeSet<Bytes>, revision: i64) -> Result<BTreeMap<Bytes, Option<SentRow>>> {
        let (mut rows, mut left) = (BTreeMap::new(), Vec::from_iter(keys.iter().cloned()));
        while !left.is_empty() {
            let placement = self.placement_at(revision)?;
            let mut by_set = VecMap::<SetId, Vec<Bytes>>::new();
            for key in left.drain(..left.len().min(Page::KEYS_MAX)) {
                by_set.entry(placement.holder(&key, revision)).or_default().push(key);
            }
            let asked = by_set
                .iter()
                .map(|(set, keys)| self.query_keys(*set, (revision, placement.sets.epoch), keys));
            for (found, keys) in try_join_all(asked).await?.into_iter().zip(by_set.into_values()) {
                let found = if let Some(Found::Keys(found)) = found { found } else { Vec::new() };
                left.extend(keys.iter().skip(found.len()).cloned());
                rows.extend(keys.into_iter().zip(found));
            }
            // This member's own index is read without waiting.
            if !left.is_empty() {
                tokio::task::yield_now().await;
            }
        }
        Ok(rows)
    }

    /// Whether one of `keys` was put or deleted after `since`, up to `revision`.
    async fn has_changed(&self, keys: &KeyRange, since: i64, revision: i64) -> Result<bool> {
        'placement: loop {
            let placement = self.placement_at(since)?;
            let ask =
                |set| self.query(set, revision, placement.sets.epoch, Subject::Changed(keys.clone(), since));
            let mut has_changed = false;
            for found in try_join_all(placement.holders_since(keys, since).into_iter().map(ask)).await? {
                let Some(Found::Changed(changed)) = found else { continue 'placement };
                has_changed |= changed;
            }
            return Ok(has_changed);
        }
    }

    async fn first_rows(&self, keys: &KeyRange, revision: i64, limit: usize) -> Result<Vec<SentRow>> {
        let (mut rows, mut rest) = (Vec::new(), Some(keys.clone()));
        while let Some(keys) = rest.filter(|_| rows.len() < limit) {
            let found;
            (found, rest) = self.page(&keys, revision, Page::of_keys(limit - rows.len())).await?;
            rows.extend(found);
            tokio::task::yield_now().await;
        }
        Ok(rows)
    }

    /// Queries a set. `None` if keys have moved since `epoch`, or the set has been removed; this member has
    /// then applied that change.
    pub(super) async fn query(
        &self,
        set: SetId,
        revision: i64,
        epoch: u32,
        subject: Subject,
    ) -> Result<Option<Found>> {
        let query = Query { revision, epoch, subject };
        let found = if set == self.applied.own_set() {
            self.read(query, None).await?
        } else {
            match self.call(set, kinds::QUERY, codec::encode(&query)).await {
                Err(_) if self.applied.placement().sets.has_removed(set) => return Ok(None),
                response => response?.1,
            }
        };
        match found {
            Found::Compacted => Err(Error::Compacted),
            Found::Moved(epoch) => self.catch_up(revision, epoch).await.map(|()| None),
            found => Ok(Some(found)),
        }
    }
}
