//! Combines a shard's concurrent gets of another replica set's keys into one query.
//!
//! One read index releases many gets at the same revision, and a query costs both members more than its
//! lookup does. So the first get lets the shard's other ready tasks run, and then queries their keys along
//! with its own. A get sends a query of its own if the first one is cancelled, or the response omits its key.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::sync::oneshot;

use super::Remote;
use super::query::{Found, Subject};
use crate::types::Result;
use crate::types::sets::{SentRow, SetId};

/// Maximum number of gets that join another's query, and the maximum length of their keys. They keep the query
/// small.
const JOINED_MAX: usize = 255;
const KEY_BYTES_MAX: usize = 4096;

type RowResult = Result<Option<SentRow>>;
type Joined = Mutex<Vec<(Bytes, oneshot::Sender<RowResult>)>>;
/// A revision and a placement epoch.
type ReadAt = (i64, u32);

/// For each set, the query that further gets can still join.
#[derive(Default)]
pub(super) struct OpenQueries(Mutex<VecMap<SetId, (ReadAt, Weak<Joined>)>>);

impl OpenQueries {
    fn join(&self, set: SetId, at: ReadAt, key: &Bytes) -> Option<oneshot::Receiver<RowResult>> {
        let joined = self.0.lock().get(&set).filter(|(open_at, _)| *open_at == at)?.1.upgrade()?;
        let mut joined = Some(joined.lock()).filter(|joined| joined.len() < JOINED_MAX)?;
        let (sender, row) = oneshot::channel();
        joined.push((key.clone(), sender));
        Some(row)
    }
}

impl Remote {
    /// Queries a set for `keys`, with the results of [`Remote::query`].
    pub(super) async fn query_keys(&self, set: SetId, at: ReadAt, keys: &[Bytes]) -> Result<Option<Found>> {
        let mut others = Vec::new();
        if let [key] = keys
            && self.is_for_clients
            && key.len() <= KEY_BYTES_MAX
            && set != self.applied.own_set()
        {
            if let Some(row) = self.open_queries.join(set, at, key) {
                if let Ok(row) = row.await {
                    return Ok(Some(Found::Keys(vec![row?])));
                }
            } else {
                let joined = Arc::new(Joined::default());
                self.open_queries.0.lock().insert(set, (at, Arc::downgrade(&joined)));
                tokio::task::yield_now().await;
                others = std::mem::take(&mut *joined.lock());
            }
        }
        let all = keys.iter().chain(others.iter().map(|(key, _)| key)).cloned().collect();
        let mut found = self.query(set, at.0, at.1, Subject::Keys(all)).await;
        let others = others.into_iter().map(|(_, sender)| sender);
        match &mut found {
            Ok(Some(Found::Keys(rows))) => {
                let rows = rows.drain(keys.len().min(rows.len())..);
                others.zip(rows).for_each(|(sender, row)| drop(sender.send(Ok(row))));
            }
            Ok(_) => {}
            Err(error) => others.for_each(|sender| drop(sender.send(Err(error.clone())))),
        }
        found
    }
}
