//! Measures how far the target is behind, and reports it to the caller, the log and the metrics.
//!
//! The lag is the time since the source was last seen at a revision that the target has. It bounds the writes
//! that a promotion would lose, so it also grows while the source is unavailable. It is infinite until this
//! process has seen such a revision.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::leases::Leases;
use super::metrics::Metrics;
use super::{MirrorError, Progress, Result, source_error};
use crate::client::Failover;

/// How often the source's revision is read, and the lag is reported.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The target has caught up once the lag is below this.
const CAUGHT_UP: Duration = Duration::from_secs(1);
/// A lag above this duration is logged as a warning. Also the interval between such warnings.
const WARN_AFTER: Duration = Duration::from_secs(10);
/// How often the state is logged while the lag causes no warning.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// Maximum number of samples of the source's revision. At the limit, a new sample replaces the newest one, so
/// the lag is overestimated.
const SAMPLES_MAX: usize = 100_000;

/// The source's revisions that the target has not reached, each with the last time that it was seen; oldest
/// first.
#[derive(Default)]
pub(super) struct Lag(Mutex<VecDeque<(i64, Instant)>>);

impl Lag {
    /// Samples the source's revision.
    pub(super) async fn poll(
        &self,
        source: Failover,
        confirmed: &watch::Sender<i64>,
        metrics: &Metrics,
    ) -> Result<Infallible> {
        loop {
            let (target, seen_at) = (*confirmed.borrow(), Instant::now());
            let source_revision = source.revision().await.map_err(source_error)?;
            if source_revision < target {
                return Err(MirrorError::Ahead { target, source_revision });
            }
            metrics.source_revision.set(source_revision);
            self.add(source_revision, seen_at);
            sleep(POLL_EVERY).await;
        }
    }

    /// Reports the lag periodically, even while both clusters are unavailable.
    pub(super) async fn report(
        &self,
        confirmed: &watch::Sender<i64>,
        (leases, metrics): (&Leases, &Metrics),
        progress: &dyn Fn(Progress),
    ) -> Infallible {
        let started = Instant::now();
        let (mut current_at, mut logged_at, mut has_caught_up) = (None, started, false);
        loop {
            let (target_revision, source_revision) = (*confirmed.borrow(), metrics.source_revision.get());
            current_at = self.take_reached(target_revision).or(current_at);
            let lag = current_at.unwrap_or(started).elapsed();
            let lag_seconds = if current_at.is_some() { lag.as_secs_f64() } else { f64::INFINITY };
            metrics.target_revision.set(target_revision);
            metrics.lag_seconds.set(lag_seconds);
            metrics.leases.set(leases.count().try_into().unwrap_or(i64::MAX));
            if source_revision > 0 {
                progress(Progress::Following(target_revision, source_revision.max(target_revision)));
            }
            if !has_caught_up && current_at.is_some() && lag < CAUGHT_UP {
                has_caught_up = true;
                progress(Progress::InStep(target_revision));
            }
            let lag_seconds = lag_seconds.floor();
            if lag > WARN_AFTER && logged_at.elapsed() >= WARN_AFTER {
                logged_at = Instant::now();
                tracing::warn!(source_revision, target_revision, lag_seconds, "the target is behind");
            } else if logged_at.elapsed() >= LOG_EVERY {
                logged_at = Instant::now();
                tracing::info!(source_revision, target_revision, lag_seconds, "mirroring");
            }
            sleep(POLL_EVERY / 2).await;
        }
    }

    fn add(&self, revision: i64, seen_at: Instant) {
        let mut samples = self.0.lock();
        if samples.len() >= SAMPLES_MAX || samples.back().is_some_and(|(last, _)| *last == revision) {
            samples.pop_back();
        }
        samples.push_back((revision, seen_at));
    }

    /// Removes the samples up to `revision`, and returns the time of the newest.
    fn take_reached(&self, revision: i64) -> Option<Instant> {
        let mut samples = self.0.lock();
        let reached = samples.partition_point(|(sampled, _)| *sampled <= revision);
        samples.drain(..reached).next_back().map(|(_, seen_at)| seen_at)
    }
}
