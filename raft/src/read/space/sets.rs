//! Collects space usage and key histories from all replica sets. Each set reads its own index, and the
//! results are added.
//!
//! The sets are not read at one moment, so keys that move between sets meanwhile may be counted twice or not
//! at all.

use std::sync::Arc;

use bytes::Bytes;
use engine::KeyRange;
use futures_util::future::try_join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use super::usage;
use crate::admission::Pacer;
use crate::read::key_history;
use crate::remote::Remote;
use crate::transport::kinds;
use crate::types::sets::SetId;
use crate::types::space::{KeyHistory, Usage, UsageQuery};
use crate::types::{Boxed, Error, Result, boxed, codec};

/// Maximum number of concurrent measurements; others wait. Each holds a few MiB, and pins the tables that
/// existed at its start.
const MEASUREMENTS_MAX: usize = 4;

/// The arguments of a key history query: the key, the highest revision to return (0: the newest), and the
/// maximum number of versions.
pub(crate) type HistoryQuery = (Bytes, i64, usize);

/// Reads space usage and key histories from all replica sets.
pub(crate) struct SpaceReader {
    remote: Arc<Remote>,
    /// Creates the pacer for a peer's request.
    new_pacer: Box<dyn Fn() -> Pacer + Send + Sync>,
    measurements: Semaphore,
}

impl SpaceReader {
    pub(crate) fn new(remote: Arc<Remote>, new_pacer: impl Fn() -> Pacer + Send + Sync + 'static) -> Self {
        SpaceReader { remote, new_pacer: Box::new(new_pacer), measurements: Semaphore::new(MEASUREMENTS_MAX) }
    }

    pub(crate) fn usage<'a>(&'a self, query: &'a UsageQuery, pacer: &'a Pacer) -> Boxed<'a, Result<Usage>> {
        boxed(async move {
            let (mut usage, others) =
                tokio::try_join!(self.own_usage(query, pacer), self.ask_others(kinds::USAGE, query))?;
            others.into_iter().for_each(|other| usage.merge(other, query.limit));
            Ok(usage)
        })
    }

    pub(crate) fn own_usage<'a>(
        &'a self,
        query: &'a UsageQuery,
        pacer: &'a Pacer,
    ) -> Boxed<'a, Result<Usage>> {
        boxed(async move {
            let _permit = self.measurements.acquire().await.map_err(|_| Error::Stopped)?;
            usage((&self.remote.engine, &self.remote.disk), pacer, query, &[KeyRange::all()]).await
        })
    }

    pub(crate) fn history<'a>(
        &'a self,
        query: HistoryQuery,
        pacer: &'a Pacer,
    ) -> Boxed<'a, Result<KeyHistory>> {
        boxed(async move {
            let mut history = self.own_history(&query, pacer).await?;
            let query = (query.0, if query.1 > 0 { query.1 } else { history.revision }, query.2);
            for other in self.ask_others(kinds::KEY_HISTORY, &query).await? {
                history.merge(other, query.2);
            }
            Ok(history)
        })
    }

    /// Serves a peer's usage query; `None` if the peer should try another member.
    pub(crate) async fn serve_usage(&self, query: UsageQuery) -> Option<Usage> {
        self.own_usage(&query, &(self.new_pacer)()).await.ok()
    }

    /// Serves a peer's key history query; `None` if the peer should try another member.
    pub(crate) async fn serve_history(&self, query: HistoryQuery) -> Option<KeyHistory> {
        self.remote.catch_up(query.1, 0).await.ok()?;
        self.own_history(&query, &(self.new_pacer)()).await.ok()
    }

    async fn own_history(&self, (key, revision, limit): &HistoryQuery, pacer: &Pacer) -> Result<KeyHistory> {
        key_history((&self.remote, pacer), (key, *revision, *limit), &[KeyRange::all()]).await
    }

    /// Sends `query` to each other replica set that has a group, and returns one response per set. There is
    /// no timeout, since an exact measurement can take long; only a lost connection ends the wait.
    async fn ask_others<T: DeserializeOwned>(
        &self,
        kind: u8,
        query: &(impl Serialize + Sync),
    ) -> Result<Vec<T>> {
        let placement = &self.remote.applied.placement();
        let ask = |set: SetId| async move {
            for member in placement.members(set) {
                let response = self.remote.link(*member).call(kind, vec![codec::encode(query)]).await;
                if let Some(Some(response)) = response.ok().and_then(|response| codec::decode(&response)) {
                    return Ok(response);
                }
            }
            Err(Error::SetUnavailable(set))
        };
        let has_group = |set: &SetId| {
            *set == crate::types::sets::FIRST_SET || placement.sets.groups.values().any(|of| of == set)
        };
        let others: Vec<SetId> =
            placement.sets.ids().filter(|set| *set != placement.own_set).filter(has_group).collect();
        try_join_all(others.into_iter().map(ask)).await
    }
}
