//! The world's side of a noisy world: the policy, the conditions of the storm, and what members report of
//! their admission. The clients are in `workload::noise`.
//!
//! The policy is set until one member has acknowledged it, and not again before the faults are over: it must
//! survive restarts and installs.
//!
//! Such a world excludes `--sets`, `--compression` and the recovery scenario. The write window and the queues
//! are small, one prefix has a rate limit, and another a hard quota. It adds these requirements, by their
//! names in reports:
//! * `order` and the lease checkers: `too many requests` means no effect. In other worlds it is an unknown
//!   outcome.
//! * `heartbeats`: heartbeats, grants and keep-alives are never shed. In the storm, heartbeats do not queue
//!   behind the flood.
//! * `modest_client`: it is never shed, and its latency in the storm is bounded too.
//! * `space`: a full disk may reject heartbeats, the store's quota never.
//! * `quota`: outside recounts, no write exceeds the hard quota; with groups, by at most one write window per
//!   member.
//!
//! Every member must also keep the policy, and its final quota usage must equal a full scan.

use std::collections::BTreeMap;
use std::ops::Range as Span;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft::Store;
use raft::policy::{ClassStats, Policy, QuotaUsage};
use server_base::util::flag::Flag;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::coverage::Coverage;
use super::network::{Delays, Host};
use super::plan::{Plan, Times};
use super::{ALIKE_MS, system};
use crate::checkers;
use crate::client::Client;
use crate::history::{History, Operation, Outcome};
use crate::model::refuse;
use crate::op::{Answer, KeyValue, Range, Request};
use crate::workload::noise::{
    FLOOD_PREFIX, HEARTBEAT_PREFIX, LIMITED_PREFIX, QUOTA_PREFIX, Stage, puts_under,
};

/// The disk latency during the storm. It dwarfs all other delays, so a latency counts the syncs that a
/// request has waited for.
pub(super) const STORM_DISK: Times = Times { min_ms: 100, max_ms: 100 };
/// The network latency during the storm, which is negligible.
pub(super) const STORM_NETWORK: Delays = Delays { min_ms: 1, max_ms: 1, lost_one_in: 0 };
/// A further boundary between raft groups, in the middle of the hard quota's keys.
pub(super) const BOUNDARY: &str = "noise/quota/5";

/// The write window, and the queue of each class before the storm.
const WINDOW_BYTES: u64 = 64 << 10;
/// The queue size during the storm. A queue of one window would be admitted all at once, so its last write
/// would be no slower than a heartbeat.
const STORM_QUEUE_BYTES: u64 = 4 * WINDOW_BYTES;
/// The overhead of an operation in the write window, in addition to its key and value.
const OPERATION_BYTES: u64 = 256;
const HARD_BYTES: u64 = 12 << 10;
const HARD_KEYS: u64 = 5;
/// How often a member reports.
const REPORT_PERIOD: Duration = Duration::from_millis(50);

/// The state of the noise, shared by the world, its members and its clients.
#[derive(Debug)]
pub(super) struct Noise {
    pub(super) stage: watch::Sender<Stage>,
    observed: Mutex<Observed>,
}

#[derive(Debug, Default)]
struct Observed {
    /// The last report of each member.
    usage: BTreeMap<Host, Vec<QuotaUsage>>,
    /// The periods in which a member may have lacked the policy or an exact count.
    recounts: Vec<Span<Duration>>,
    /// Whether a member had no policy after the faults.
    has_lost_policy: bool,
    /// The period of the storm; empty until it is over.
    storm: Span<Duration>,
    coverage: Coverage,
}

impl Noise {
    pub(super) fn new() -> Arc<Noise> {
        Arc::new(Noise { stage: watch::Sender::new(Stage::NoPolicy), observed: Mutex::default() })
    }

    /// Runs in a member's process until it stops: sets the policy of a stage if no member has yet.
    pub(super) async fn set_policy(self: Arc<Self>, store: Store, mut stop: Flag) {
        while timeout(REPORT_PERIOD, stop.raised()).await.is_err() {
            let (queue_bytes, next) = match *self.stage.borrow() {
                Stage::NoPolicy => (WINDOW_BYTES, Stage::Bursts),
                Stage::Settling => (STORM_QUEUE_BYTES, Stage::Settled),
                _ => continue,
            };
            if next == Stage::Settled && store.policy().quotas.is_empty() {
                self.observed.lock().has_lost_policy = true;
            }
            // Setting the policy fails while there is no leader.
            if store.set_policy(&policy(queue_bytes)).await.is_ok() {
                self.stage.send_modify(|stage| *stage = next.max(*stage));
            }
        }
    }

    /// Runs in a member's process until it stops: reports its quota usage and what it has rejected.
    pub(super) async fn report(self: Arc<Self>, store: Store, host: Host, mut stop: Flag) {
        let (mut last_report, mut counted) = (now(), (0, 0));
        // Assume that the initial recount lasts until the first report. Record that now, since the member may
        // be killed before then.
        self.observed.lock().recounts.push(now()..now() + REPORT_PERIOD);
        let mut was_exact = false;
        while timeout(REPORT_PERIOD, stop.raised()).await.is_err() {
            let (usage, stats) = (store.quota_usage(), store.class_stats());
            let sum = |count: fn(&ClassStats) -> u64| stats.iter().map(count).sum::<u64>();
            let (shed, rate_limited) = (sum(|class| class.shed), sum(|class| class.rate_limited));
            let is_exact = !usage.is_empty() && usage.iter().all(|usage| usage.is_exact);
            let mut observed = self.observed.lock();
            if !(was_exact && is_exact) {
                observed.recounts.push(last_report..if is_exact { now() } else { now() + REPORT_PERIOD });
            }
            observed.usage.insert(host, usage);
            observed.coverage.count_many("shed", shed - counted.0);
            observed.coverage.count_many("rate_limited", rate_limited - counted.1);
            (last_report, counted, was_exact) = (now(), (shed, rate_limited), is_exact);
        }
    }

    pub(super) fn begin_storm(&self) {
        self.observed.lock().storm = now()..now();
    }

    pub(super) fn end_storm(&self) {
        self.observed.lock().storm.end = now();
    }

    /// Waits until every member's usage of every quota is exact and equals a full scan. Leases still expire,
    /// so a single comparison may fail; a wrong count stays wrong.
    ///
    /// # Errors
    /// The last difference, if that takes too long; or that a member has lost the policy.
    pub(super) async fn compare_usage(&self, mut client: Client, members: usize) -> Result<(), String> {
        if self.observed.lock().has_lost_policy {
            return Err("a member has lost the policy".to_owned());
        }
        let deadline_ms = system::now_ms() + ALIKE_MS;
        loop {
            let compared = match client.ask(&Request::Range(Range::everything())).await {
                Ok(Answer::Range(scan)) => {
                    let usage = &self.observed.lock().usage;
                    (1..=members).try_for_each(|host| {
                        compare(usage.get(&host).map_or(&[], Vec::as_slice), &scan.kvs).map_err(
                            |difference| format!("quota usage is wrong on member {}: {difference}", host - 1),
                        )
                    })
                }
                failed => Err(format!("the scan for quota usage failed: {failed:?}")),
            };
            if compared.is_ok() || system::now_ms() > deadline_ms {
                return compared;
            }
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// What the checkers need to know, once the world has ended.
    pub(super) fn facts(&self, plan: &Plan) -> checkers::Noise {
        let observed = self.observed.lock();
        // A quota may be exceeded by the writes in flight in other groups.
        let error_bytes = if plan.groups > 1 { plan.members as u64 * WINDOW_BYTES } else { 0 };
        let limits = (HARD_BYTES + error_bytes, HARD_KEYS + error_bytes / OPERATION_BYTES);
        checkers::Noise::new(observed.storm.clone(), heartbeat_max(plan), limits, observed.recounts.clone())
    }

    /// Counts the overload conditions that the members and clients encountered.
    pub(super) fn coverage(&self, plan: &Plan, history: &History) -> Coverage {
        let observed = self.observed.lock();
        let mut coverage = observed.coverage.clone();
        let puts = |prefix| history.operations.iter().filter(move |put| puts_under(&put.request, prefix));
        let has_succeeded = |put: &&Operation| matches!(put.outcome, Outcome::Answered(_));
        let lacked_space = |put: &&Operation| matches!(&put.outcome, Outcome::Refused(reason) if *reason == refuse::no_space());
        let flood: Vec<&Operation> = puts(FLOOD_PREFIX).collect();
        for heartbeat in puts(HEARTBEAT_PREFIX).filter(has_succeeded) {
            let overlaps =
                |put: &&Operation| put.invoked < heartbeat.completed && heartbeat.invoked < put.completed;
            coverage.count_if("heartbeats_in_a_flood", flood.iter().any(overlaps));
            coverage.count_if(
                "heartbeats_in_the_reserve",
                flood.iter().any(|put| overlaps(put) && lacked_space(put)),
            );
        }
        // Slow flood puts show that a heartbeat would miss its bound behind the flood.
        for put in
            puts(FLOOD_PREFIX).filter(has_succeeded).filter(|put| observed.storm.contains(&put.invoked.time))
        {
            coverage.count_if(
                "flood_puts_over_the_heartbeat_bound",
                put.completed.time - put.invoked.time > heartbeat_max(plan),
            );
        }
        // The store's quota and a full disk give the same error.
        if plan.quota_bytes.is_none() && plan.full().is_empty() {
            coverage.count_many(
                "rejected_by_prefix_quota",
                puts(QUOTA_PREFIX).filter(lacked_space).count() as u64,
            );
        }
        coverage
    }
}

/// The default rules, with limits that a small flood reaches. The quotas without a limit count the keys of
/// all clients.
fn policy(queue_bytes: u64) -> Policy {
    let policy = serde_json::json!({
        "write_window_bytes": WINDOW_BYTES,
        "queue_bytes": queue_bytes,
        "rate_limits": [{ "prefix": LIMITED_PREFIX, "requests_per_second": 20, "burst": 4 }],
        "quotas": [
            { "prefix": "" },
            { "prefix": "/registry/" },
            { "prefix": "a/" },
            { "prefix": QUOTA_PREFIX, "hard_bytes": HARD_BYTES, "hard_keys": HARD_KEYS },
        ],
    });
    serde_json::from_value(policy).expect("the fields of a policy")
}

/// How long a heartbeat may take in the storm: the disk steps of the commit under way and of its own, and
/// half a step for the network. Followers do not sync in step with the leader, and several groups add a cut
/// to each commit. Behind the flood it would take five commits.
fn heartbeat_max(plan: &Plan) -> Duration {
    let steps = match (plan.members, plan.groups) {
        (1, 1) => 2,
        (_, 1) => 3,
        _ => 8,
    };
    Duration::from_millis(steps * STORM_DISK.max_ms + STORM_DISK.max_ms / 2)
}

/// Compares one member's usage with all live keys.
fn compare(usage: &[QuotaUsage], pairs: &[KeyValue]) -> Result<(), String> {
    for quota in policy(WINDOW_BYTES).quotas {
        let Some(usage) = usage.iter().find(|usage| usage.quota == quota) else {
            return Err(format!("it lacks {quota:?}"));
        };
        let pairs = pairs.iter().filter(|pair| pair.key.starts_with(quota.prefix.as_bytes()));
        let sizes = pairs.map(|pair| (pair.key.len() + pair.value.len()) as u64);
        let (bytes, keys) = sizes.fold((0, 0), |(bytes, keys), size| (bytes + size, keys + 1));
        if !usage.is_exact || (usage.bytes, usage.keys) != (bytes, keys) {
            return Err(format!("a scan finds {bytes} bytes in {keys} keys, but it reports {usage:?}"));
        }
    }
    Ok(())
}

/// The world's time, which is the history's too.
fn now() -> Duration {
    Duration::from_millis(system::now_ms())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_policy_is_valid() {
        assert_eq!(super::policy(super::WINDOW_BYTES).check(), Ok(()));
    }
}
