//! Serves space usage by prefix, as in `keelson du`, to the status page. A result can cost half a second of
//! CPU, so one is computed at a time, and cached for all viewers.

use std::collections::VecDeque;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use raft::Store;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{Context, Failure, ROWS, make_readable};
use crate::protocol::limits::check_usage_prefix;
use crate::protocol::pb::keelsonpb::{SpaceUsageRequest, SpaceUsageResponse};
use crate::protocol::space::{unescape, usage_json};

/// How long a result is reused.
const FRESH: Duration = Duration::from_secs(15);
/// Maximum number of prefixes whose results are cached.
const ENTRIES_MAX: usize = 16;

/// The newest results by prefix, oldest first.
#[derive(Default)]
pub(super) struct SpaceCache(Mutex<VecDeque<(Vec<u8>, Instant, SpaceUsageResponse)>>);

#[derive(Deserialize)]
pub(super) struct SpaceQuery {
    /// The key prefix to measure, escaped like the row names of the response.
    #[serde(default)]
    prefix: String,
}

pub(super) async fn usage(
    State(Context { page, store, .. }): State<Context>,
    Query(SpaceQuery { prefix }): Query<SpaceQuery>,
) -> Result<Json<Value>, Failure> {
    let prefix = unescape(prefix.as_bytes()).ok_or_else(|| {
        Failure::bad_request(r"invalid escape in the prefix; write a byte as \xNN, and a backslash as \\")
    })?;
    check_usage_prefix(&prefix).map_err(|exceeded| Failure::bad_request(exceeded.to_string()))?;
    let mut usage = usage_json(&page.space.usage(&store, prefix).await?);
    make_readable(&mut usage);
    Ok(Json(usage))
}

impl SpaceCache {
    pub(super) async fn usage(&self, store: &Store, prefix: Vec<u8>) -> Result<SpaceUsageResponse, Failure> {
        let mut cache = self.0.lock().await;
        cache.retain(|(_, computed, _)| computed.elapsed() < FRESH);
        if let Some((.., usage)) = cache.iter().find(|(known, ..)| *known == prefix) {
            return Ok(usage.clone());
        }
        let request = SpaceUsageRequest { prefix: prefix.clone().into(), limit: ROWS, ..Default::default() };
        let usage = crate::protocol::space::usage(store, &request).await?;
        if cache.len() == ENTRIES_MAX {
            cache.pop_front();
        }
        cache.push_back((prefix, Instant::now(), usage.clone()));
        Ok(usage)
    }
}
