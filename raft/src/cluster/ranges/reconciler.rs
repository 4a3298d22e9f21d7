//! Runs the loop that checks the ranges periodically and, on the home leader, takes the plan's actions one at
//! a time.
//!
//! Each plan replaces the last. An action that failed waits in the queue with backoff, and is retried only if
//! the newest plan still has it. Once a plan is carried out the next is made at once, so a large range is
//! halved again and again without a pause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use workqueue::{Limits, Queue};

use super::RangeManager;
use super::load::PERIODS;
use super::survey::Survey;
use crate::replica::HOME_SHARD;
use crate::types::ranges::Step;
use crate::types::sets::FIRST_SET;
use crate::types::{Command, Error};

/// Number of least recently measured ranges that each periodic check measures again. Ranges that are too
/// large, or whose key count has changed much, are measured in addition.
const CHECK_MEASUREMENTS: usize = 4;
/// A new policy takes effect after this time at the latest.
const POLICY_POLL: Duration = Duration::from_secs(1);
const RETRIES: Limits = Limits {
    delay_min: Duration::from_millis(200),
    delay_max: Duration::from_secs(60),
    retries_per_second: 10,
    burst: 10,
};

/// The steps of the newest plan that are still to be taken, with their reasons.
type Wanted = BTreeMap<Step, String>;

impl RangeManager {
    /// Runs on the home shard, and never returns. With one group, it only waits until there is a second
    /// group.
    pub(crate) async fn run(&self) {
        loop {
            while !self.has_groups() {
                self.io.load.until_used().await;
            }
            self.reconcile().await;
            *self.survey.lock().await = Survey::default();
            *self.last_stats.lock() = Arc::default();
        }
    }

    /// The reconciliation loop. It runs while the cluster has several groups.
    async fn reconcile(&self) {
        let (queue, mut wanted) = (Queue::new(RETRIES), Wanted::new());
        let (mut checked, mut checked_version, mut has_acted) = (Instant::now(), 0, false);
        while self.has_groups() {
            let (window, version) = {
                let automatic = &self.io.applied.ranges().automatic;
                (Duration::from_secs(automatic.policy().load_window_seconds), automatic.policy_version)
            };
            let (now, due) = (Instant::now(), checked + window / PERIODS);
            if now >= due {
                self.survey.lock().await.load.add_period(self.io.load.take(), now, window);
                wanted = self.replan(&queue, CHECK_MEASUREMENTS).await;
                (checked, checked_version, has_acted) = (Instant::now(), version, false);
            } else if version != checked_version || has_acted && queue.is_empty() {
                wanted = self.replan(&queue, 0).await;
                (checked_version, has_acted) = (version, false);
            } else if let Ok(Some(step)) =
                tokio::time::timeout_at(due.min(now + POLICY_POLL), queue.get()).await
            {
                has_acted |= self.attempt(&step, &queue, &mut wanted).await;
                queue.done(&step);
            }
        }
    }

    /// Computes a new plan, and queues its steps if this member executes the plans of its set.
    async fn replan(&self, queue: &Queue<Step>, measurements: usize) -> Wanted {
        let mut wanted = Wanted::new();
        let report = match self.report(measurements).await {
            Ok(report) => report,
            Err(error) => {
                // The engine reports corruption by itself.
                tracing::debug!(%error, "failed to measure the ranges; retrying");
                return wanted;
            }
        };
        let placement = self.io.applied.placement();
        *self.last_stats.lock() =
            report.stats.into_iter().filter(|stats| placement.is_own(stats.group)).collect();
        if self.leads() {
            let mut actions = if report.policy.paused { Vec::new() } else { report.plan.actions };
            if self.io.applied.own_set() == FIRST_SET {
                actions.extend(self.plan_between_sets(&report.policy, report.own).await.actions);
            }
            for planned in actions {
                let span = (planned.span.start, planned.span.end);
                let step = Step { action: planned.action, span, policy_version: report.policy_version };
                if queue.num_requeues(&step) == 0 {
                    queue.add(step.clone());
                }
                wanted.insert(step, planned.reason);
            }
        }
        wanted
    }

    /// Takes a step if it is still wanted; returns whether it took effect.
    async fn attempt(&self, step: &Step, queue: &Queue<Step>, wanted: &mut Wanted) -> bool {
        let Some(reason) = wanted.get(step).filter(|_| self.leads()) else {
            queue.forget(step);
            return false;
        };
        let action = &step.action;
        let result = self.io.router.submit(Command::RangeStep(Box::new(step.clone())), HOME_SHARD).await;
        let mut counts = self.counts.lock();
        let counts =
            counts.iter_mut().find(|counts| counts.kind == action.kind()).expect("one for each kind");
        match &result {
            Ok(_) => {
                counts.done += 1;
                tracing::info!(%action, %reason, "range action done");
            }
            Err(Error::RangeNotFound) => {
                counts.stale += 1;
                tracing::info!(%action, %reason, "range action skipped; the ranges or the policy have changed");
            }
            Err(error) => {
                counts.failed += 1;
                if matches!(error, Error::Stopped | Error::LeaderChanged | Error::NoLeader) {
                    tracing::info!(%action, %reason, %error, "range action was interrupted; retrying");
                } else {
                    tracing::warn!(%action, %reason, %error, "range action failed; retrying");
                }
                queue.add_rate_limited(step.clone());
                return false;
            }
        }
        queue.forget(step);
        wanted.remove(step);
        result.is_ok()
    }

    /// Whether this member executes the plans of its replica set. In the first set the home leader does; in
    /// other sets, the leader of the set's first group.
    fn leads(&self) -> bool {
        if self.io.applied.own_set() == FIRST_SET {
            return self.io.groups.home.leads_in().is_some();
        }
        self.io.groups.others.all().first().is_some_and(|(_, group)| group.leads_in().is_some())
    }
}
