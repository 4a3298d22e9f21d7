//! The settings of a pool, as plain numbers for the checker and as resources for the operator. Times are Unix
//! seconds.

use fastrand::Rng;
use serde_json::{Value, json};

pub(super) const HOUR: i64 = 3_600;
pub(super) const DAY: i64 = 24 * HOUR;

/// `lifetime.max` and `lifetime.startAfter` of a preemptible pool.
pub(super) const LIFETIME: i64 = 11 * DAY;
pub(super) const START_AFTER: i64 = 8 * DAY;

/// The ages from which a preemptible node ignores windows, and all budgets, with the default
/// `deadline.after`.
pub(super) const MUST_GO: i64 = LIFETIME - 2 * HOUR;
pub(super) const LAST_CALL: i64 = LIFETIME - 600;

/// The default `settle`.
pub(super) const SETTLE: i64 = 600;

pub(super) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    Nodes(usize),
    Percent(usize),
}

impl Limit {
    fn draw(rng: &mut Rng) -> Self {
        pick(
            rng,
            &[
                Self::Nodes(1),
                Self::Nodes(2),
                Self::Nodes(5),
                Self::Percent(25),
                Self::Percent(50),
                Self::Percent(100),
            ],
        )
    }

    pub(super) fn of(self, nodes: usize) -> usize {
        match self {
            Self::Nodes(limit) => limit,
            Self::Percent(percent) => (nodes * percent / 100).max(1),
        }
    }

    pub(super) fn json(self) -> Value {
        match self {
            Self::Nodes(limit) => json!(limit),
            Self::Percent(percent) => json!(format!("{percent}%")),
        }
    }
}

/// A daily window in UTC.
#[derive(Debug, Clone)]
struct Window {
    hour: i64,
    hours: i64,
    limit: Option<Limit>,
}

#[derive(Debug, Clone)]
pub(super) struct Policy {
    pub(super) pause: bool,
    pub(super) limit: Limit,
    pub(super) per_zone: usize,
    pub(super) min_ready: usize,
    expire_after: Option<i64>,
    jitter_percent: i64,
    windows: Vec<Window>,
}

impl Policy {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let mut windows = Vec::new();
        if rng.u8(..3) == 0 {
            let hour = rng.i64(0..24);
            windows.push(Window {
                hour,
                hours: rng.i64(8..=24),
                limit: rng.bool().then(|| Limit::draw(rng)),
            });
            let limit =
                pick(rng, &[Some(Limit::Nodes(0)), Some(Limit::Nodes(0)), Some(Limit::Nodes(1)), None]);
            windows.push(Window { hour: (hour + rng.i64(22..26)) % 24, hours: rng.i64(3..12), limit });
            rng.shuffle(&mut windows);
        }
        Self {
            pause: rng.u8(..8) == 0,
            limit: Limit::draw(rng),
            per_zone: pick(rng, &[1, 5, 5]),
            min_ready: pick(rng, &[0, 0, 2]),
            expire_after: rng.bool().then(|| rng.i64(10..20) * DAY),
            jitter_percent: pick(rng, &[0, 20]),
            windows,
        }
    }

    /// The ages at which a node may be due, and at which it certainly is.
    pub(super) fn expiry(&self) -> Option<(i64, i64)> {
        self.expire_after.map(|age| (age - age * self.jitter_percent / 100, age))
    }

    fn open_windows(&self, now: i64) -> impl Iterator<Item = &Window> {
        self.windows.iter().filter(move |window| (now - window.hour * HOUR) % DAY < window.hours * HOUR)
    }

    pub(super) fn is_open(&self, now: i64) -> bool {
        self.windows.is_empty() || self.open_windows(now).next().is_some()
    }

    pub(super) fn limit_at(&self, now: i64, nodes: usize) -> usize {
        let limits = self.open_windows(now).map(|window| window.limit.unwrap_or(self.limit).of(nodes));
        limits.min().unwrap_or(self.limit.of(nodes))
    }

    /// The next opening and closing of each window.
    pub(super) fn edges(&self, now: i64) -> impl Iterator<Item = i64> {
        let hours = self.windows.iter().flat_map(|window| [window.hour, window.hour + window.hours]);
        hours.map(move |hour| now + DAY - (now - hour * HOUR) % DAY)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Migration {
    pub(super) pause: bool,
    pub(super) limit: Option<Limit>,
    release: u32,
    operator: &'static str,
}

impl Migration {
    pub(super) fn draw(rng: &mut Rng, release: u32) -> Self {
        let operator = pick(rng, &["Eq", "In", "Ge"]);
        Self { pause: false, limit: rng.bool().then(|| Limit::draw(rng)), release, operator }
    }

    pub(super) fn rejects(&self, release: u32) -> bool {
        release < self.release || release > self.release && self.operator != "Ge"
    }
}

#[derive(Debug, Clone)]
pub(super) struct Pool {
    pub(super) name: &'static str,
    /// The size that the pool's node group maintains.
    pub(super) size: usize,
    pub(super) is_autoscaled: bool,
    pub(super) is_preemptible: bool,
    pub(super) policy: Policy,
    pub(super) migration: Option<Migration>,
    version_suffix: &'static str,
}

impl Pool {
    pub(super) fn draw(rng: &mut Rng, name: &'static str) -> Self {
        Self {
            name,
            size: rng.usize(2..=5),
            is_autoscaled: rng.u8(..4) == 0,
            is_preemptible: rng.u8(..4) == 0,
            policy: Policy::draw(rng),
            migration: None,
            version_suffix: pick(rng, &["", "-gke.1023000", "-eks-473151a", "+k3s1"]),
        }
    }

    /// The version as users write it. A kubelet reports it with a leading `v`.
    pub(super) fn version(&self, release: u32) -> String {
        format!("1.31.{release}{}", self.version_suffix)
    }

    /// A merge patch for the NodePolicy.
    pub(super) fn policy_patch(&self) -> Value {
        let (policy, span) = (&self.policy, |seconds: i64| format!("{}h", seconds / HOUR));
        let windows = policy.windows.iter().map(|Window { hour, hours, limit }| {
            json!({ "schedule": format!("0 {hour} * * *"), "duration": span(hours * HOUR), "maxUnavailable": limit.map(Limit::json) })
        });
        json!({
            "metadata": { "annotations": { "ops.keelson.dev/autoscaled": self.is_autoscaled.to_string() } },
            "spec": {
                "nodes": { "matchLabels": { "pool": self.name } },
                "provider": "cloud",
                "pause": policy.pause,
                "budget": { "maxUnavailable": policy.limit.json(), "maxPerZone": policy.per_zone, "minReady": policy.min_ready },
                "expireAfter": policy.expire_after.map(span),
                "jitterPercent": policy.jitter_percent,
                "lifetime": self.is_preemptible.then(|| json!({ "max": span(LIFETIME), "startAfter": span(START_AFTER) })),
                "windows": windows.collect::<Vec<_>>(),
            },
        })
    }

    /// A merge patch for the NodeMigration.
    pub(super) fn migration_patch(&self) -> Option<Value> {
        let Migration { pause, limit, release, operator } = self.migration.as_ref()?;
        let desired =
            json!([{ "trait": "kubeletVersion", "operator": operator, "values": [self.version(*release)] }]);
        Some(
            json!({ "spec": { "policy": self.name, "pause": pause, "maxUnavailable": limit.map(Limit::json), "desired": desired } }),
        )
    }
}
