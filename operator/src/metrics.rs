//! Prometheus metrics: counters of the operator's actions, and the state of each pool. There are no per-node
//! or per-pod series.

use std::cell::RefCell;

use jiff::{SignedDuration, Timestamp};
use prometheus::core::Collector;
use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};

use crate::api::{NodeDrain, NodeDrainStatus, Phase};
use crate::cluster::Cluster;
use crate::drain::Action;
use crate::hands::Answer;
use crate::plan::{Plan, Turn, replacement};

const HOUR: SignedDuration = SignedDuration::from_hours(1);

/// The label values of a metric without labels. Such a metric is declared as a vector, so that it exports no
/// series until it is set.
const UNLABELED: &[&str] = &[];

/// The operator's metrics. As usual in Prometheus, counters reset when the process restarts.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    drains: IntCounterVec,
    drain_seconds: IntCounterVec,
    evictions: IntCounterVec,
    forced_deletions: IntCounterVec,
    /// 1 if this replica is the leader.
    leader: IntGauge,
    plan: PlanGauges,
    /// The end time and policy name of each drain that reached `Done` in the last hour.
    recycled: RefCell<Vec<(Timestamp, String)>>,
}

/// Gauges that describe the latest plan. Each plan replaces all their series.
#[derive(Debug)]
struct PlanGauges {
    pods_blocked: IntGaugeVec,
    due: IntGaugeVec,
    blocked: IntGaugeVec,
    draining: IntGaugeVec,
    expiring: IntGaugeVec,
    recycled: IntGaugeVec,
    missing: IntGaugeVec,
    next_deadline: IntGaugeVec,
    planned_at: IntGaugeVec,
    /// All of the above.
    all: Vec<IntGaugeVec>,
}

impl Default for Metrics {
    fn default() -> Self {
        let registry = Registry::new();
        let counter =
            |name, labels: &[&str], help| register(&registry, IntCounterVec::new(opts(name, help), labels));
        let gauges = RefCell::new(Vec::new());
        let gauge = |name, labels: &[&str], help| {
            let gauge = register(&registry, IntGaugeVec::new(opts(name, help), labels));
            gauges.borrow_mut().push(gauge.clone());
            gauge
        };
        let pool = |name, help| gauge(name, &["policy"], help);
        Self {
            drains: counter("drains_total", &["cause", "result"], "Drains that ended, by cause and result."),
            drain_seconds: counter(
                "drain_seconds_total",
                &["cause", "result"],
                "Total duration of the drains that ended.",
            ),
            evictions: counter("evictions_total", &["result"], "Eviction requests, by result."),
            forced_deletions: counter(
                "forced_deletions_total",
                &["result"],
                "Pods deleted at a deadline, regardless of disruption budgets.",
            ),
            leader: register(&registry, IntGauge::with_opts(opts("leader", "1 on the active replica."))),
            plan: PlanGauges {
                pods_blocked: gauge("pods_blocked", &["class"], "Pods that block a drain, by reason."),
                due: pool("nodes_due", "Nodes that are due and wait to be drained."),
                blocked: pool("nodes_blocked", "Nodes that are due and cannot be drained."),
                draining: pool("nodes_draining", "Nodes that are being drained."),
                expiring: pool("nodes_expiring", "Nodes that are due within an hour."),
                recycled: pool("nodes_recycled", "Nodes that were replaced within the last hour."),
                missing: pool(
                    "replacements_missing",
                    "Removed nodes whose replacements are overdue and hold the budget.",
                ),
                next_deadline: gauge(
                    "next_deadline_seconds",
                    &[],
                    "Time until the next undrained machine is reclaimed.",
                ),
                planned_at: gauge("last_plan_timestamp_seconds", &[], "Time of the last plan."),
                all: gauges.take(),
            },
            recycled: RefCell::default(),
            registry,
        }
    }
}

fn opts(name: &str, help: &str) -> Opts {
    Opts::new(name, help).namespace("keelson_operator")
}

fn register<M: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<M>) -> M {
    let metric = metric.expect("its name and labels are valid");
    registry.register(Box::new(metric.clone())).expect("its name is unique");
    metric
}

fn encode(registry: &Registry) -> String {
    TextEncoder::new().encode_to_string(&registry.gather()).expect("a registry gathers only valid families")
}

/// Encodes the remaining error budget of each named scope.
pub(crate) fn error_budgets(left: impl Iterator<Item = (String, u32)>) -> String {
    let registry = Registry::new();
    let opts = opts("error_budget", "Consecutive errors that are still tolerated; at 0, retries slow down.");
    let gauge = register(&registry, IntGaugeVec::new(opts, &["scope"]));
    for (scope, left) in left {
        gauge.with_label_values(&[scope]).set(left.into());
    }
    encode(&registry)
}

impl Metrics {
    /// Whether this replica is the leader.
    pub(crate) fn leads(&self) -> bool {
        self.leader.get() == 1
    }

    /// Records whether this replica leads, and clears the pool gauges, which only the current leader reports.
    pub(crate) fn lead(&self, does: bool) {
        self.leader.set(does.into());
        self.plan.all.iter().for_each(IntGaugeVec::reset);
    }

    /// Counts the outcome of an action.
    pub(crate) fn acted(&self, action: &Action, answer: &Answer) {
        let result = match answer {
            Answer::Accepted => "accepted",
            Answer::Gone => "gone",
            Answer::Refused(_) => "refused",
            Answer::Denied(_) => "denied",
            Answer::Failed(_) => "failed",
        };
        match action {
            Action::Evict(_) => self.evictions.with_label_values(&[result]).inc(),
            Action::Delete(..) => self.forced_deletions.with_label_values(&[result]).inc(),
            Action::Lock(_) | Action::Unlock(_) | Action::Remove => {}
        }
    }

    /// Counts a drain that has ended or was rolled back.
    pub(crate) fn moved(&self, drain: &NodeDrain, new: &NodeDrainStatus) {
        let (progress, old) = (new.progress, drain.status.as_ref().map(|status| status.progress.phase));
        if old == Some(progress.phase) || !(progress.phase.is_final() || progress.phase == Phase::Undone) {
            return;
        }
        let cause = drain.spec.causes.first().map(|cause| format!("{:?}", cause.kind)).unwrap_or_default();
        let result = format!("{:?}", progress.phase).to_lowercase();
        let labels = [cause, result];
        let lasted =
            progress.since.zip(progress.begun_at).map_or(0, |(to, from)| to.duration_since(from).as_secs());
        self.drains.with_label_values(&labels).inc();
        self.drain_seconds.with_label_values(&labels).inc_by(lasted.try_into().unwrap_or(0));
        if let Some(at) = progress.since.filter(|_| progress.phase == Phase::Done) {
            self.recycled.borrow_mut().push((at, new.policy.clone().unwrap_or_default()));
        }
    }

    /// Updates the pool gauges from a plan.
    pub(crate) fn planned(&self, cluster: &Cluster, plan: &Plan, now: Timestamp) {
        let gauges = &self.plan;
        gauges.all.iter().for_each(IntGaugeVec::reset);
        self.recycled.borrow_mut().retain(|(at, _)| now.duration_since(*at) < HOUR);
        for (_, policy) in self.recycled.borrow().iter() {
            gauges.recycled.with_label_values(&[policy]).inc();
        }
        for drain in cluster.drains.iter().filter(|drain| replacement::missing(cluster, drain, now).is_some())
        {
            let policy = drain.status.as_ref().and_then(|status| status.policy.as_deref());
            gauges.missing.with_label_values(&[policy.unwrap_or_default()]).inc();
        }
        for node in &plan.nodes {
            let policy = [node.policy.as_deref().unwrap_or_default()];
            let count = |gauge: &IntGaugeVec, is: bool| gauge.with_label_values(&policy).add(is.into());
            count(&gauges.due, matches!(node.turn, Turn::Now | Turn::Next { .. }));
            count(&gauges.blocked, node.turn == Turn::Blocked);
            count(&gauges.draining, matches!(node.turn, Turn::Running { .. }));
            count(&gauges.expiring, matches!(node.turn, Turn::Later { at } if at.duration_since(now) < HOUR));
            if node.turn == Turn::Blocked {
                for pod in node.pods.iter().filter(|pod| pod.fate.bars_node()) {
                    gauges.pods_blocked.with_label_values(&[crate::text::word(pod.fate)]).inc();
                }
            }
        }
        let waiting = plan.nodes.iter().filter(|node| !matches!(node.turn, Turn::Running { .. }));
        if let Some(next) = waiting.filter_map(|node| node.at_latest).min() {
            gauges.next_deadline.with_label_values(UNLABELED).set(next.duration_since(now).as_secs());
        }
        gauges.planned_at.with_label_values(UNLABELED).set(now.as_second());
    }

    /// All series, in Prometheus' text format.
    #[must_use]
    pub fn text(&self) -> String {
        encode(&self.registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output with one series of each metric.
    fn all_series() -> String {
        let metrics = Metrics::default();
        for counter in [&metrics.drains, &metrics.drain_seconds] {
            counter.with_label_values(&["Age", "done"]).inc();
        }
        for counter in [&metrics.evictions, &metrics.forced_deletions] {
            counter.with_label_values(&["accepted"]).inc();
        }
        let plan = &metrics.plan;
        for gauge in [
            &plan.pods_blocked,
            &plan.due,
            &plan.blocked,
            &plan.draining,
            &plan.expiring,
            &plan.recycled,
            &plan.missing,
        ] {
            gauge.with_label_values(&["a"]).inc();
        }
        for gauge in [&plan.next_deadline, &plan.planned_at] {
            gauge.with_label_values(UNLABELED).set(1_800_000_000);
        }
        let text = metrics.text();
        metrics.lead(false);
        assert_eq!(
            metrics.text().matches(" gauge\n").count(),
            1,
            "a standby reports only that it does not lead"
        );
        text + &error_budgets([("provider \"a\"\n".to_owned(), 3)].into_iter())
    }

    #[test]
    fn names_and_labels_are_stable() {
        let text = all_series();
        let series: Vec<&str> =
            text.lines().filter_map(|line| line.strip_prefix("keelson_operator_")).collect();
        let want = [
            r#"drain_seconds_total{cause="Age",result="done"} 1"#,
            r#"drains_total{cause="Age",result="done"} 1"#,
            r#"evictions_total{result="accepted"} 1"#,
            r#"forced_deletions_total{result="accepted"} 1"#,
            "last_plan_timestamp_seconds 1800000000",
            "leader 0",
            "next_deadline_seconds 1800000000",
            r#"nodes_blocked{policy="a"} 1"#,
            r#"nodes_draining{policy="a"} 1"#,
            r#"nodes_due{policy="a"} 1"#,
            r#"nodes_expiring{policy="a"} 1"#,
            r#"nodes_recycled{policy="a"} 1"#,
            r#"pods_blocked{class="a"} 1"#,
            r#"replacements_missing{policy="a"} 1"#,
            r#"error_budget{scope="provider \"a\"\n"} 3"#,
        ];
        assert_eq!(series, want);
    }

    #[test]
    fn docs_list_all_metrics() {
        let mut page = "# Metrics of keelson-operator\n\n\
                        Generated from `/metrics`, which `keelson-operator run` serves at `--listen`. See also the [guide](guide.md).\n\n\
                        | Name | Type | Labels | Description |\n| --- | --- | --- | --- |\n".to_owned();
        for family in all_series().split("# HELP ").skip(1) {
            let [help, kind, series] = family.lines().collect::<Vec<_>>()[..] else { panic!("{family}") };
            let ((name, help), (_, kind)) = (help.split_once(' ').unwrap(), kind.rsplit_once(' ').unwrap());
            let labels = series.split(['{', ',']).filter_map(|pair| pair.split_once('='));
            let labels: Vec<String> = labels.map(|(label, _)| format!("`{label}`")).collect();
            page += &format!("| `{name}` | {kind} | {} | {help} |\n", labels.join(", "));
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/node-operator/metrics.md");
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        assert_eq!(std::fs::read_to_string(path).unwrap(), page, "run with UPDATE_GOLDENFILES=1");
    }

    #[test]
    fn alerts_ask_for_metrics_that_there_are() {
        let alerts = include_str!("../../charts/keelson-operator/files/alerts.yaml");
        let mut asked = 0;
        for after in alerts.split("keelson_operator_").skip(1) {
            let name = after
                .split(|c: char| !c.is_ascii_lowercase() && c != '_')
                .next()
                .expect("it has a first part");
            assert!(all_series().contains(&format!("# TYPE keelson_operator_{name} ")), "{name}");
            asked += 1;
        }
        assert!(asked > 5, "only {asked}");
    }
}
