//! Reads the keys that are attached to a lease from the replica sets that store them. The errors are those of
//! `gather`.

use bytes::Bytes;
use engine::{Direction, KeyRange};

use super::Remote;
use super::query::{Found, Subject};
use crate::eval::after;
use crate::replica::LeaseView;
use crate::types::sets::SentRow;
use crate::types::{Error, Result};

impl Remote {
    /// Fetches the first page of a lease's keys within `keys`, as rows that have only a key and the lease. Also
    /// returns the key range that is still unread, which may be `Some` even if the page is empty.
    pub(crate) async fn attached_page(
        &self,
        lease: i64,
        keys: &KeyRange,
        revision: i64,
    ) -> Result<(Vec<SentRow>, Option<KeyRange>)> {
        loop {
            let (placement, sets) = (self.placement_at(revision)?, self.applied.lease_view(lease).sets);
            let mut parts = placement.holders(keys, revision).into_iter();
            let Some((part, set)) = parts.find(|(_, set)| sets.contains(set)) else {
                return Ok((Vec::new(), None));
            };
            let subject = Subject::Attached { lease, from: part.start.clone() };
            let found =
                self.unless_lost(&[set], self.query(set, revision, placement.sets.epoch, subject)).await?;
            let Some(Found::Attached(found, may_go_on)) = found else { continue };
            let rest = match found.last().filter(|last| may_go_on && part.contains(last)) {
                Some(last) => Some(keys.after(last, Direction::Forward)),
                None => part.end.clone().map(|start| KeyRange { start, end: keys.end.clone() }),
            };
            // The set's later keys follow those of other sets.
            let found = found.into_iter().take_while(|key| part.contains(key));
            return Ok((found.map(|key| SentRow { key, lease, ..SentRow::default() }).collect(), rest));
        }
    }

    /// The keys of a lease, in order. If there are more than `most`, returns only some, but more than `most`.
    pub(crate) async fn attached_up_to(&self, lease: i64, most: usize) -> Result<Vec<Bytes>> {
        self.attached_in_sets(lease, false, most).await.map(|(_, keys)| keys)
    }

    /// A lease as of this member's newest state, with its keys in order.
    pub(crate) async fn attached(&self, lease: i64) -> Result<(LeaseView, Vec<Bytes>)> {
        self.attached_in_sets(lease, false, usize::MAX).await
    }

    /// The keys attached to `lease`, omitting those in replica sets that cannot be reached.
    pub(crate) async fn reachable_attached(&self, lease: i64) -> Result<Vec<Bytes>> {
        self.attached_in_sets(lease, true, usize::MAX).await.map(|(_, keys)| keys)
    }

    async fn attached_in_sets(
        &self,
        lease: i64,
        skips_lost: bool,
        most: usize,
    ) -> Result<(LeaseView, Vec<Bytes>)> {
        'state: loop {
            let view = self.applied.lease_view(lease);
            self.catch_up(view.revision, view.epoch).await?;
            let mut keys = Vec::new();
            for set in &view.sets {
                let mut from = Some(Bytes::new());
                while let Some(start) = from.filter(|_| keys.len() <= most) {
                    // This member's own index is read without waiting.
                    if !start.is_empty() {
                        tokio::task::yield_now().await;
                    }
                    let query =
                        self.query(*set, view.revision, view.epoch, Subject::Attached { lease, from: start });
                    let found = if skips_lost { self.unless_lost(&[*set], query).await } else { query.await };
                    match found {
                        Err(Error::SetUnavailable(_)) if skips_lost => break,
                        Ok(Some(Found::Attached(found, may_go_on))) => {
                            from = found.last().filter(|_| may_go_on).map(|last| after(last));
                            keys.extend(found);
                        }
                        Ok(_) => continue 'state,
                        Err(Error::Compacted) => {
                            self.catch_up(view.revision + 1, 0).await?;
                            continue 'state;
                        }
                        Err(error) => return Err(error),
                    }
                }
            }
            // The stable sort only has to merge the sets' lists.
            keys.sort();
            return Ok((view, keys));
        }
    }
}
