//! Serves the findings of `keelson doctor` to the status page. Every member is asked for them, so one result is
//! computed at a time, and cached for all viewers.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use raft::HealthDetail;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{Context, Failure};
use crate::api::diagnose::view;
use crate::health::{Cluster, Finding, Gap, findings, needs_space};

/// How long a result is reused.
const FRESH: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct FindingsCache(Mutex<Option<(Instant, Vec<Finding>)>>);

pub(super) async fn list(
    State(Context { page, store, .. }): State<Context>,
) -> Result<Json<Vec<Finding>>, Failure> {
    let mut cache = page.findings.0.lock().await;
    if let Some((_, findings)) = cache.as_ref().filter(|(computed, _)| computed.elapsed() < FRESH) {
        return Ok(Json(findings.clone()));
    }
    let view = view(&store, HealthDetail::Findings, true).await?;
    let mut cluster = Cluster::merge(vec![view]).expect("there is a view");
    if needs_space(&cluster) {
        match page.space.usage(&store, Vec::new()).await {
            Ok(usage) => cluster.space = Some((&usage).into()),
            Err(Failure(_, cause)) => cluster.gaps.push(Gap::of_space(&cause)),
        }
    }
    Ok(Json(cache.insert((Instant::now(), findings(&cluster))).1.clone()))
}
